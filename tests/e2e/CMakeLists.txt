# Registers each NAME_test.py in tests/e2e/ as the test e2e.NAME. These programs run clusters of real processes.
# If a program marks cases with @long_tier, those cases become the separate test e2e.NAME.long.

# All cases of these programs belong to the long tier.
set(long_programs bounded catch_up chaos churn clocks confluent_kafka dashboard disk_fault examples failed_disk
    full_disk greedy_queries incidents ipv6 kafka kafka_clients kafka_frameworks kafka_limits kafka_net kafka_requests
    kv large_frames mixed net notes power_loss proxy python_combining python_retention python_sharing python_topics
    recipes revocation run_hang run_retention running s3_follow s3_kill slow_member table_shares timeline tokens
    topic_counters)

function(raftd_e2e_test name module labels)
    raftd_add_test(e2e.${name} LABELS ${labels} COMMAND ${Python3_EXECUTABLE} -B -m ${module})
    set_tests_properties(e2e.${name} PROPERTIES
        ENVIRONMENT "PYTHONPATH=${PROJECT_SOURCE_DIR};RAFTD_BUILD=${PROJECT_BINARY_DIR};${ARGN}")
    # These programs take longest, so ctest starts them first.
    if(name MATCHES "^(append_tail|cleaning.long|help|member|member_mistakes|net|start|status|why)$")
        set_tests_properties(e2e.${name} PROPERTIES COST 1000)
    endif()
    # These programs run the key-value server from examples/.
    if(name MATCHES "^(chaos|kv)$")
        set_tests_properties(e2e.${name} PROPERTIES FIXTURES_REQUIRED examples)
    endif()
    # These programs run commands from the documentation, which use raftctl's default ports.
    if(name MATCHES "^(kv$|running|transcript)")
        set_tests_properties(e2e.${name} PROPERTIES RESOURCE_LOCK default_ports)
    endif()
    # These programs measure a member's memory, and the address sanitizer would retain 256 MiB of freed memory.
    if(name MATCHES "^(bounded|gateway_limits|hung_disk|limits)")
        set_tests_properties(e2e.${name} PROPERTIES
            ENVIRONMENT_MODIFICATION "ASAN_OPTIONS=string_append::quarantine_size_mb=8")
    endif()
endfunction()

# Registers the named programs of the subdirectory `directory`.
function(raftd_e2e_programs directory)
    foreach(name ${ARGN})
        set(script ${CMAKE_CURRENT_SOURCE_DIR}/${directory}/${name}_test.py)
        set(module tests.e2e.${directory}.${name}_test)
        set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${script})
        file(STRINGS ${script} long_cases REGEX "^ *@long_tier$")
        if(name IN_LIST long_programs)
            raftd_e2e_test(${name} ${module} "e2e;long")
        elseif(long_cases)
            raftd_e2e_test(${name} ${module} e2e RAFTD_TIER=fast)
            raftd_e2e_test(${name}.long ${module} "e2e;long" RAFTD_TIER=long)
        else()
            raftd_e2e_test(${name} ${module} e2e)
        endif()
    endforeach()
endfunction()

raftd_e2e_programs(cli append_tail arguments completion config confirm debug draft follow help init output run run_hang
    run_restore run_retention running slow_member start status stop_restart timeline transcript why)
raftd_e2e_programs(records checkpoint consumer data exactly_once ignored_input keys kv lag locations partitions
    patterns retention tail time topic_retention topics)
raftd_e2e_programs(membership apply churn feature member member_change member_layout member_limits
    member_mistakes readdress recover)
raftd_e2e_programs(storage backup catch_up directories disk_format erasure fsck kept_files moved_directories
    repair restore s3 s3_follow snapshot state verify)
raftd_e2e_programs(daemon alerts bounded graceful_stop hostnames incidents ipv6 limit_alarms limits metrics reload
    service)
raftd_e2e_programs(kafka confluent_kafka group_command kafka_clients kafka_frameworks kafka_limits kafka_listeners
    kafka_requests kcat)
raftd_e2e_programs(security external_ca greedy_queries large_frames malformed_input names ownership revocation sharing
    table_shares tenants tls tls_files)
raftd_e2e_programs(gateway dashboard gateway gateway_limits gateway_ops gateway_tls proxy python python_api
    python_combining python_retention python_sharing python_stream python_topics examples openapi recipes tokens)
raftd_e2e_programs(faults chaos cleaning clocks disk_fault failed_disk failover fault_command full_disk hung_disk kafka
    kafka_net kill mixed net os_limits pause power_loss s3_kill topic_counters)
