# Tests of complete clusters in the simulator.
raftd_add_unit_tests(cluster ci START_EARLY BUSY
    SOURCES
        backup_test.cpp
        catch_up_test.cpp
        certificates_test.cpp
        client_requests_test.cpp
        clock_skew_test.cpp
        consumer_test.cpp
        corrupt_source_test.cpp
        disk_faults_test.cpp
        disk_usage_test.cpp
        durable_end_test.cpp
        gateway_test.cpp
        gateway_topics_test.cpp
        log_repair_test.cpp
        many_archives_test.cpp
        membership_change_test.cpp
        peer_address_test.cpp
        recovery_test.cpp
        rescue_test.cpp
        retention_test.cpp
        shares_test.cpp
        slow_test.cpp
        snapshot_repair_test.cpp
        snapshot_test.cpp
        state_store_test.cpp
        tail_test.cpp
        topology_test.cpp
        verify_test.cpp
    LINK raftd_sim raftd_gateway raftd_client_admin raftd_view)
# many_archives_test.cpp replaces operator new, which ThreadSanitizer also defines. The tsan preset omits these tests.
if(RAFTD_SANITIZE MATCHES thread)
    set_target_properties(test_cluster PROPERTIES EXCLUDE_FROM_ALL ON)
endif()
raftd_add_unit_tests(kafka ci
    SOURCES gateway_disconnect_test.cpp gateway_shares_test.cpp
        kafka_admin_test.cpp kafka_coordinator_test.cpp kafka_fairness_test.cpp
        kafka_fetch_test.cpp kafka_group_test.cpp kafka_offsets_test.cpp kafka_producer_test.cpp
        kafka_settings_test.cpp kafka_test.cpp revocation_test.cpp tokens_test.cpp
    LINK raftd_sim raftd_gateway)
raftd_add_unit_tests(bucket ci SOURCES bucket_check_test.cpp bucket_random_test.cpp bucket_test.cpp
    LINK raftd_backup raftd_sim)
raftd_add_unit_tests(lost_attempts ci SOURCES lost_attempts_test.cpp LINK raftd_sim raftd_gateway raftd_client_admin)
raftd_add_unit_tests(atomic_client ci SOURCES atomic_client_test.cpp LINK raftd_sim)
raftd_add_unit_tests(eraser ci SOURCES eraser_test.cpp LINK raftd_sim)
raftd_add_unit_tests(topic_retention ci SOURCES erasure_ticket_test.cpp topic_retention_test.cpp
    LINK raftd_sim)
raftd_add_unit_tests(grants ci
    SOURCES attribution_test.cpp gateway_atomic_test.cpp grants_matrix_test.cpp grants_test.cpp table_shares_test.cpp
    LINK raftd_sim raftd_gateway raftd_view)
