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

# raftd_add_sim_test(<profile> FAST <seeds> [LONG <seeds> [<argument>...]])
#
# sim.<profile> runs the first FAST seeds of a simulator profile, and sim.<profile>.ci the next LONG / 10 seeds.
# sim.<profile>.long runs LONG seeds from seed 1, because coverage points and the arguments apply to a whole batch.
function(raftd_add_sim_test profile)
    cmake_parse_arguments(ARG "" FAST LONG ${ARGN})
    set(simulate raftsim --profile ${profile})
    raftd_add_cpu_test(sim.${profile} fast ${simulate} --seeds ${ARG_FAST})
    if(ARG_LONG)
        list(POP_FRONT ARG_LONG seeds)
        math(EXPR next_seed "${ARG_FAST} + 1")
        math(EXPR tenth "${seeds} / 10")
        raftd_add_cpu_test(sim.${profile}.ci ci ${simulate} --seed ${next_seed} --seeds ${tenth})
        raftd_add_cpu_test(sim.${profile}.long long ${simulate} --seeds ${seeds} ${ARG_LONG})
    endif()
endfunction()

raftd_add_sim_test(swarm FAST 12 LONG 50 START_EARLY)
raftd_add_sim_test(damage FAST 4 LONG 50)
raftd_add_sim_test(churn FAST 4 LONG 50 --changes-min 500 --ledger ${PROJECT_BINARY_DIR}/changes.ledger START_EARLY)
raftd_add_sim_test(install FAST 4 LONG 50)
raftd_add_sim_test(bounded FAST 2 LONG 40)
raftd_add_sim_test(restored FAST 3 LONG 30)
raftd_add_sim_test(kept FAST 6 LONG 200)
raftd_add_sim_test(atomic FAST 2 LONG 200)
raftd_add_sim_test(names FAST 4)
raftd_add_cpu_test(sim.names.long long raftsim --profile names --seeds 800)
raftd_add_sim_test(keys FAST 3)
raftd_add_cpu_test(sim.keys.long long raftsim --profile keys --seeds 200)
raftd_add_sim_test(bootstrap FAST 18 LONG 500)
raftd_add_sim_test(gateways FAST 2 LONG 50 START_EARLY)
raftd_add_sim_test(quiet FAST 4)
raftd_add_sim_test(slow FAST 1 LONG 30)

# These scripts build what they need, and use the dev preset. They run alone, because ninja does not lock its directory.
if(PROJECT_BINARY_DIR STREQUAL ${PROJECT_SOURCE_DIR}/build-dev)
    set(scripts ${PROJECT_SOURCE_DIR}/scripts)
    set(alone PROPERTIES RUN_SERIAL ON)
    raftd_add_test(script.demo ci NEEDS tour PROGRAMS raftd raftctl raftgate
                   COMMAND ${scripts}/demo --no-setup ${alone})
    raftd_add_test(script.changed_mutants ci NEEDS clients git PROGRAMS raftd_disk_shim
                   COMMAND ${scripts}/mutants --changed ${alone})
    raftd_add_test(script.fixed_mutants long NEEDS clients PROGRAMS raftd_disk_shim
                   COMMAND ${scripts}/mutants --always ${alone})
    raftd_add_test(script.fuzz long NEEDS clang COMMAND ${scripts}/fuzz ${alone})
endif()

# The programs in newer/ imitate a future version with feature level 8. They differ from the real programs in one object
# file.
add_library(raftd_newer_features OBJECT ${PROJECT_SOURCE_DIR}/lib/base/features.cpp)
target_compile_definitions(raftd_newer_features PRIVATE RAFTD_FEATURE_LEVEL=8)
target_link_libraries(raftd_newer_features PRIVATE raftd_base)
foreach(program raftd raftctl raftgate)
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
