# Defines the target fast_tier, and tells ctest how to schedule the tests. A test belongs to the long tier if one of its
# labels contains `long`. This file must be included after all targets and tests have been defined.

# Everything that is built by default, except for the programs that only the long tier runs.
add_custom_target(fast_tier)
get_directory_property(targets BUILDSYSTEM_TARGETS)
list(REMOVE_ITEM targets fast_tier test_crash test_disk_calls test_flips test_sim raft_model raft_scenario)
foreach(target ${targets})
    get_target_property(is_excluded ${target} EXCLUDE_FROM_ALL)
    if(NOT is_excluded)
        add_dependencies(fast_tier ${target})
    endif()
endforeach()

# ctest starts the tests with the highest cost first. These tests take longest and would otherwise finish last.
foreach(test unit.daemon e2e.member e2e.slips e2e.life e2e.why e2e.words e2e.status
             sim.changes.long sim.swarm.long unit.sim e2e.net install.package install.machines)
    set_tests_properties(${test} PROPERTIES COST 1000)
endforeach()

# A timeout only ends a test that hangs. In the long tier, a low-priority test may wait a long time for the CPU.
get_directory_property(tests TESTS)
foreach(test ${tests})
    get_test_property(${test} LABELS labels)
    set(seconds 600)
    if(labels MATCHES long)
        set(seconds 3000)
    endif()
    math(EXPR seconds "${seconds} * ${RAFTD_SLOWER}")
    set_tests_properties(${test} PROPERTIES TIMEOUT ${seconds})
endforeach()
