# Adds a CPU-bound test. It runs at a low priority, so that it does not delay the end-to-end tests that run beside it.
function(raftd_cpu_test name labels program)
    add_test(NAME ${name} COMMAND nice $<TARGET_FILE:${program}> ${ARGN})
    set_tests_properties(${name} PROPERTIES LABELS "${labels}")
endfunction()

# Builds tests/unit/LAYER_*_test.cpp as the program test_LAYER, and adds the test unit.LAYER. The cases that are listed
# in tests/unit/long_cases.txt become the test unit.LAYER.long instead.
set(long_cases_file ${CMAKE_SOURCE_DIR}/tests/unit/long_cases.txt)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${long_cases_file})
function(raftd_unit_tests layer)
    cmake_parse_arguments(ARG "BUSY" "LABEL" "LINK;SUPPORT" ${ARGN})
    file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/tests/unit/${layer}_*_test.cpp)
    if(NOT sources)
        return()
    endif()
    list(TRANSFORM ARG_SUPPORT PREPEND ${CMAKE_SOURCE_DIR}/tests/support/)
    add_executable(test_${layer} ${sources} ${ARG_SUPPORT})
    raftd_together(test_${layer} ${RAFTD_UNITY_TESTS})
    target_link_libraries(test_${layer} PRIVATE ${ARG_LINK} GTest::gtest_main)
    if(ARG_BUSY)
        raftd_as_test(test_${layer} BUSY)
    else()
        raftd_as_test(test_${layer})
    endif()
    target_compile_definitions(test_${layer} PRIVATE RAFTD_SOURCE_DIR="${CMAKE_SOURCE_DIR}")
    file(STRINGS ${long_cases_file} long_cases REGEX "^${layer} ")
    list(TRANSFORM long_cases REPLACE "^${layer} +" "")
    list(JOIN long_cases : long_cases)
    raftd_cpu_test(unit.${layer} "unit;${ARG_LABEL}" test_${layer} --gtest_brief=1 --gtest_filter=-${long_cases})
    if(long_cases)
        raftd_cpu_test(unit.${layer}.long "unit;long" test_${layer} --gtest_brief=1 --gtest_filter=${long_cases})
    endif()
endfunction()

raftd_unit_tests(base LINK raftd_base)
raftd_unit_tests(proto LINK raftd_proto)
add_library(raftd_raft_rig STATIC EXCLUDE_FROM_ALL ${CMAKE_SOURCE_DIR}/tests/support/raft_cluster.cpp
                                            ${CMAKE_SOURCE_DIR}/tests/support/raft_invariants.cpp)
target_link_libraries(raftd_raft_rig PUBLIC raft)
raftd_together(raftd_raft_rig)
target_precompile_headers(raftd_raft_rig REUSE_FROM raftd_std_pch)
raftd_unit_tests(raft BUSY LINK raft raftd_raft_rig SUPPORT raft_script.cpp)
raftd_unit_tests(conf LINK raftd_conf)
raftd_unit_tests(snapshot LINK raftd_snapshot raftd_sim leveldb::leveldb PkgConfig::ZSTD SUPPORT fault_env.cpp)
raftd_unit_tests(wal BUSY LINK raftd_wal raftd_sim)
# Long logs through the real formats, for a test and for scripts/bench-restart and scripts/bench-scale.
add_library(raftd_long_log STATIC EXCLUDE_FROM_ALL ${CMAKE_SOURCE_DIR}/tests/bench/long_log.cpp)
target_link_libraries(raftd_long_log PUBLIC raftd_daemon raftd_asio)
target_precompile_headers(raftd_long_log REUSE_FROM raftd_daemon_pch)
raftd_unit_tests(daemon LINK raftd_daemon raftd_sim raftd_long_log SUPPORT node_harness.cpp)
add_library(raftd_fake_cluster STATIC EXCLUDE_FROM_ALL ${CMAKE_SOURCE_DIR}/tests/support/fake_cluster.cpp
            ${CMAKE_SOURCE_DIR}/tests/support/fake_log.cpp)
target_link_libraries(raftd_fake_cluster PUBLIC raftd_client)
raftd_together(raftd_fake_cluster)
target_precompile_headers(raftd_fake_cluster REUSE_FROM raftd_daemon_pch)
raftd_unit_tests(client LINK raftd_client raftd_fake_cluster)
raftd_unit_tests(gate LINK raftd_gate raftd_fake_cluster)
raftd_unit_tests(sim BUSY LABEL long LINK raftd_sim raftd_gate)
raftd_unit_tests(asio LINK raftd_asio OpenSSL::SSL SUPPORT certificates.cpp)
raftd_unit_tests(cli LINK raftd_cli raftd_sim)

# tests/crash: power cuts at every disk call of scripted work.
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/tests/crash/*.cpp)
list(APPEND sources ${CMAKE_SOURCE_DIR}/tests/support/sim_env.cpp)
add_executable(test_crash ${sources})
raftd_together(test_crash ${RAFTD_UNITY_TESTS})
target_link_libraries(test_crash PRIVATE raftd_cli raftd_sim leveldb::leveldb GTest::gtest)
raftd_as_test(test_crash BUSY)
raftd_cpu_test(unit.crash "unit;long" test_crash --disks-min 2000 --gtest_brief=1 --gtest_filter=-*Slow*)
raftd_cpu_test(sim.crash sim-long test_crash --disks 3000 --disks-min 20000 --gtest_brief=1)
# tests/flips: single bits of a data directory rot.
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/tests/flips/*.cpp)
list(APPEND sources ${CMAKE_SOURCE_DIR}/tests/support/sim_env.cpp)
add_executable(test_flips ${sources})
raftd_together(test_flips ${RAFTD_UNITY_TESTS})
target_link_libraries(test_flips PRIVATE raftd_sim leveldb::leveldb GTest::gtest_main)
raftd_as_test(test_flips BUSY)
raftd_cpu_test(unit.flips "unit;long" test_flips --gtest_brief=1)
raftd_cpu_test(sim.flips sim-long test_flips --gtest_brief=1 --gtest_filter=*RandomBits*)
set_tests_properties(sim.flips PROPERTIES ENVIRONMENT RAFTD_FLIPS=10000)

# tests/disk_calls: the real disk held against the simulated one, and faults at its Nth call, through a preloaded
# library.
add_library(raftd_disk_shim MODULE ${CMAKE_SOURCE_DIR}/tests/disk_calls/shim.cpp)
target_compile_features(raftd_disk_shim PRIVATE cxx_std_20)
set_target_properties(raftd_disk_shim PROPERTIES LINK_OPTIONS "")  # no sanitizer: any program may load it
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/tests/disk_calls/*.cpp)
list(REMOVE_ITEM sources ${CMAKE_SOURCE_DIR}/tests/disk_calls/shim.cpp)
add_executable(test_disk_calls ${sources})
raftd_together(test_disk_calls ${RAFTD_UNITY_TESTS})
target_link_libraries(test_disk_calls PRIVATE raftd_snapshot raftd_wal raftd_asio raftd_sim GTest::gtest)
raftd_as_test(test_disk_calls)
target_compile_definitions(test_disk_calls PRIVATE RAFTD_DISK_SHIM="$<TARGET_FILE:raftd_disk_shim>")
add_dependencies(test_disk_calls raftd_disk_shim)
add_test(NAME disk.calls COMMAND test_disk_calls --gtest_brief=1)
set_tests_properties(disk.calls PROPERTIES LABELS "disk;long")

# tests/model: everything that can happen to three cores, breadth-first within bounds.
set(model ${CMAKE_SOURCE_DIR}/tests/model)
add_library(raftd_raft_model STATIC EXCLUDE_FROM_ALL ${model}/machine.cpp ${model}/world.cpp ${model}/explore.cpp
                                                     ${model}/profiles.cpp)
target_link_libraries(raftd_raft_model PUBLIC raft)
raftd_together(raftd_raft_model)
add_executable(raft_model ${model}/main.cpp)
target_link_libraries(raft_model PRIVATE raftd_raft_model)
raftd_cpu_test(scenario.raft_model "scenario;long" raft_model --states 250000)

# tests/bench: the floor (replication without Raft) and the load generator that measures both; scripts/bench runs them.
add_library(raftd_load STATIC EXCLUDE_FROM_ALL ${CMAKE_SOURCE_DIR}/tests/bench/load.cpp)
target_link_libraries(raftd_load PUBLIC raftd_proto Threads::Threads)
foreach(program floor load)
    set(source ${CMAKE_SOURCE_DIR}/tests/bench/${program}.cpp)
    if(program STREQUAL load)
        set(source ${CMAKE_SOURCE_DIR}/tests/bench/load_main.cpp)
    endif()
    add_executable(bench_${program} EXCLUDE_FROM_ALL ${source})
    target_link_libraries(bench_${program} PRIVATE raftd_load)
endforeach()

add_executable(bench_long_log EXCLUDE_FROM_ALL ${CMAKE_SOURCE_DIR}/tests/bench/long_log_main.cpp)
target_link_libraries(bench_long_log PRIVATE raftd_long_log)
# Random reads over one connection of the client's library.
add_executable(bench_reads EXCLUDE_FROM_ALL ${CMAKE_SOURCE_DIR}/tests/bench/reads_main.cpp)
target_link_libraries(bench_reads PRIVATE raftd_client_asio raftd_long_log)
# One thread's rate of archiving, for scripts/bench --what snapshots.
add_executable(bench_archive EXCLUDE_FROM_ALL ${CMAKE_SOURCE_DIR}/tests/bench/archive.cpp)
target_link_libraries(bench_archive PRIVATE raftd_snapshot raftd_asio)

# Golden scripts over bare cores: tests/scenarios/raft/README.md.
add_test(NAME scenario.raft COMMAND test_raft --gtest_brief=1 --gtest_filter=*RaftScript*)
set_tests_properties(scenario.raft PROPERTIES LABELS scenario)
# One of them, run and shown: docs/raft-by-example.md.
add_executable(raft_scenario ${CMAKE_SOURCE_DIR}/tests/scenarios/main.cpp
                             ${CMAKE_SOURCE_DIR}/tests/scenarios/shrink.cpp
                             ${CMAKE_SOURCE_DIR}/tests/support/raft_script.cpp)
target_link_libraries(raft_scenario PRIVATE raftd_raft_rig raftd_sim)

# A test may kill a process, or expect it to fail, and so miss what a sanitizer says of it. The presets therefore send
# all reports to files. After the last test they are printed, and any one of them fails the run.
if(RAFTD_SANITIZE)
    file(WRITE ${CMAKE_BINARY_DIR}/reports.sh
         "! find . -maxdepth 1 -name 'report.*' -print -exec cat {} ';' -delete | grep ^\n")
    file(WRITE ${CMAKE_BINARY_DIR}/CTestCustom.cmake "set(CTEST_CUSTOM_POST_TEST \"sh reports.sh\")\n")
endif()
