find_package(GTest CONFIG REQUIRED)
find_package(Python3 REQUIRED COMPONENTS Interpreter)
include(${PROJECT_SOURCE_DIR}/cmake/testing.cmake)

add_subdirectory(support)
add_subdirectory(bench)
add_subdirectory(unit)
add_subdirectory(simulated/cluster)
add_subdirectory(simulated/crash_points)
add_subdirectory(simulated/bit_flips)
add_subdirectory(disk_conformance)
add_subdirectory(simulated/model)
add_subdirectory(simulated/scenarios)
add_subdirectory(meta/lint)
add_subdirectory(e2e)
add_subdirectory(fuzz)
if(RAFTD_INSTALL)
    add_subdirectory(install)
endif()

# Runs a simulator profile as the test sim.<name> in the fast tier, and with more seeds as sim.<name>.long.
function(raftd_add_sim_test name)
    cmake_parse_arguments(ARG "" "" "FAST;LONG" ${ARGN})
    if(ARG_FAST)
        raftd_add_cpu_test(sim.${name} sim-short raftsim ${ARG_UNPARSED_ARGUMENTS} ${ARG_FAST})
    endif()
    if(ARG_LONG)
        raftd_add_cpu_test(sim.${name}.long sim-long raftsim ${ARG_UNPARSED_ARGUMENTS} ${ARG_LONG})
    endif()
endfunction()

set(ledger --ledger ${PROJECT_BINARY_DIR}/changes.ledger)
raftd_add_sim_test(swarm --profile swarm FAST --seeds 12 LONG --seeds 200 START_EARLY)
raftd_add_sim_test(damage --profile damage FAST --seeds 4 LONG --seeds 200)
raftd_add_sim_test(churn --profile churn FAST --seeds 4 LONG --seeds 200 --changes-min 2000 ${ledger} START_EARLY)
raftd_add_sim_test(install --profile install FAST --seeds 4 LONG --seeds 200)
raftd_add_sim_test(bounded --profile bounded FAST --seeds 2 LONG --seeds 40)
raftd_add_sim_test(restored --profile restored FAST --seeds 3 LONG --seeds 30)
raftd_add_sim_test(kept --profile kept FAST --seeds 6 LONG --seeds 200)
raftd_add_sim_test(bootstrap --profile bootstrap FAST --seeds 20 LONG --seeds 500)
raftd_add_sim_test(gateways --profile gateways FAST --seeds 2 LONG --seeds 200 START_EARLY)
raftd_add_sim_test(quiet --profile quiet FAST --seeds 5)

# The upgrade tests run newer/raftd and newer/raftctl, which imitate a future version with feature level 4. They differ
# from the real programs in one object file.
add_library(raftd_newer_features OBJECT ${PROJECT_SOURCE_DIR}/lib/base/features.cpp)
target_compile_definitions(raftd_newer_features PRIVATE RAFTD_FEATURE_LEVEL=4)
target_link_libraries(raftd_newer_features PRIVATE raftd_base)
foreach(program raftd raftctl)
    add_executable(${program}_newer $<TARGET_OBJECTS:${program}> $<TARGET_OBJECTS:raftd_newer_features>)
    target_link_libraries(${program}_newer PRIVATE $<TARGET_PROPERTY:${program},LINK_LIBRARIES>)
    set_target_properties(${program}_newer PROPERTIES OUTPUT_NAME ${program}
                          RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/newer)
endforeach()

# A test that kills a process or expects it to fail could miss a sanitizer report, so the presets write all reports to
# files. ctest prints these files after the last test, and fails if there are any.
if(RAFTD_SANITIZE)
    file(WRITE ${PROJECT_BINARY_DIR}/reports.sh
         "! find . -maxdepth 1 -name 'report.*' -print -exec cat {} ';' -delete | grep ^\n")
    file(WRITE ${PROJECT_BINARY_DIR}/CTestCustom.cmake "set(CTEST_CUSTOM_POST_TEST \"sh reports.sh\")\n")
endif()

# The target fast_tier builds all default targets except the programs that only the long tier runs. This section must
# come after all other targets.
set(long_tier_programs test_cli test_cluster test_crash test_disk_calls test_eraser test_flips test_io test_kafka
                       test_keeping test_sim test_snapshot test_topics test_wal fuzz_replay_long raft_model
                       raft_scenario)
add_custom_target(fast_tier)
set(directories ${PROJECT_SOURCE_DIR})
while(directories)
    list(POP_FRONT directories directory)
    get_directory_property(subdirectories DIRECTORY ${directory} SUBDIRECTORIES)
    list(APPEND directories ${subdirectories})
    get_directory_property(targets DIRECTORY ${directory} BUILDSYSTEM_TARGETS)
    list(REMOVE_ITEM targets fast_tier ${long_tier_programs})
    foreach(target ${targets})
        get_target_property(is_excluded ${target} EXCLUDE_FROM_ALL)
        if(NOT is_excluded)
            add_dependencies(fast_tier ${target})
        endif()
    endforeach()
endwhile()
