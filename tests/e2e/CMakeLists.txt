# Registers each NAME_test.py in the subdirectories as the test e2e.NAME. These programs run clusters of real processes.
# Each case has a tier (tests/harness/tiers.py). If a program has cases in several tiers, e2e.NAME runs the cases of the
# smallest tier, and e2e.NAME.ci and e2e.NAME.long run the rest.

# The tests that need each group of packages from scripts/setup, in addition to `clients`.
set(groups browser clocks cow data ext4 git helm kafka network node prometheus proxies pytest s3 shells strace)
set(need_browser dashboard dashboard.long dashboard_outage dashboard_outage.long dashboard_records
    dashboard_records.long gateway_tls.ci javascript kafka_listeners.long kcat.long proxy.long timeline timeline.long)
set(need_clocks clocks disk_format.ci mixed mixed.long)
set(need_cow copy_on_write)
set(need_data import_recipe import_recipe.long transcript.ci)
set(need_ext4 failed_disk failed_disk.long full_disk full_disk.long keyed_transfers power_loss power_loss.long transfers
    why.ci)
set(need_git history.long keyed_transfers owners.long s3.long token_rotation.long transfers upgrade)
set(need_helm helm)
set(need_kafka confluent_kafka kafka kafka.long kafka_clients kafka_frameworks kafka_frameworks.long kafka_net owners
    sharing.ci sharing.long
    token_rotation)
set(need_network chaos ipv6 ipv6.long kafka_net keyed_transfers mixed mixed.long net net.long slow_link transfers)
set(need_node interfaces javascript javascript.long kafka_clients.long kafka_net)
set(need_prometheus alerts alerts.long incidents metrics running.long)
set(need_proxies proxy proxy.long)
set(need_pytest python_fixture)
set(need_s3 s3_follow s3_kill)
set(need_shells completion.ci)
set(need_strace member_mistakes.long run.long)

# Makes the requests of e2e.interfaces through the C++ client.
add_executable(client_driver gateway/client_driver.cpp)
target_link_libraries(client_driver PRIVATE raftd_client_asio raftd_view)

# Registers the cases of `module` in `tier` as the test e2e.<name>.
function(raftd_add_e2e_test name tier module)
    set(needs clients)
    foreach(group ${groups})
        if(name IN_LIST need_${group})
            list(APPEND needs ${group})
        endif()
    endforeach()

    set(programs raftd raftctl raftgate raftd_disk_shim)
    if(name MATCHES "^(help|output)($|\\.)")
        list(APPEND programs raftsim)
    elseif(name MATCHES "^timeline($|\\.)")
        list(APPEND programs raftsim raft_scenario)
    elseif(name STREQUAL interfaces)
        list(APPEND programs client_driver)
    elseif(name MATCHES "^(feature|service)($|\\.)")
        list(APPEND programs raftd_newer raftctl_newer raftgate_newer)
    endif()

    raftd_add_test(e2e.${name} ${tier} PROGRAMS ${programs} NEEDS ${needs}
                   COMMAND ${Python3_EXECUTABLE} -B -m ${module})
    set_tests_properties(e2e.${name} PROPERTIES
        ENVIRONMENT "PYTHONPATH=${PROJECT_SOURCE_DIR};RAFTD_BUILD=${PROJECT_BINARY_DIR};RAFTD_TIER=${tier}")
    # These programs take longest, so ctest starts them first.
    if(name MATCHES "^(alerts|cleaning.long|dashboard|full_disk|kafka|net|notes|recipes|run.long|upgrade)$"
       OR name MATCHES "^(member|run|status|why).ci$")
        set_tests_properties(e2e.${name} PROPERTIES COST 1000)
    endif()
    # These programs run the key-value server from examples/.
    if(name MATCHES "^(chaos|kv)($|\\.)")
        set_tests_properties(e2e.${name} PROPERTIES FIXTURES_REQUIRED examples)
    endif()
    # These programs use raftctl's default ports, as the commands in the documentation do.
    if(name MATCHES "^(identity|kv|running|sandbox|transcript)($|\\.)")
        set_tests_properties(e2e.${name} PROPERTIES RESOURCE_LOCK default_ports)
    endif()
    # These programs measure a member's memory, and the address sanitizer would retain 256 MiB of freed memory.
    if(name MATCHES "^(bounded|gateway_limits|hung_disk|limits)")
        set_tests_properties(e2e.${name} PROPERTIES
            ENVIRONMENT_MODIFICATION "ASAN_OPTIONS=string_append::quarantine_size_mb=8")
    endif()
endfunction()

file(GLOB files RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS */*_test.py)
set(find_tiers ${PROJECT_SOURCE_DIR}/tests/harness/tiers.py)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${find_tiers} ${files})
execute_process(COMMAND ${Python3_EXECUTABLE} -IB ${find_tiers} ${files} WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}
                OUTPUT_VARIABLE lines OUTPUT_STRIP_TRAILING_WHITESPACE COMMAND_ERROR_IS_FATAL ANY)
string(REPLACE "\n" ";" lines "${lines}")
foreach(line ${lines})
    string(REGEX MATCH "^(.*)/(.*)_test.py=(.*)$" line ${line})
    set(name ${CMAKE_MATCH_2})
    set(module tests.e2e.${CMAKE_MATCH_1}.${name}_test)
    string(REPLACE , ";" tiers ${CMAKE_MATCH_3})
    list(POP_FRONT tiers smallest)
    raftd_add_e2e_test(${name} ${smallest} ${module})
    foreach(tier ${tiers})
        raftd_add_e2e_test(${name}.${tier} ${tier} ${module})
    endforeach()
endforeach()

# A test is renamed when its cases move between tiers, and would then silently lose its packages.
foreach(group ${groups})
    foreach(name ${need_${group}})
        if(NOT TEST e2e.${name})
            message(FATAL_ERROR "need_${group} names the test e2e.${name}, which does not exist")
        endif()
    endforeach()
endforeach()
