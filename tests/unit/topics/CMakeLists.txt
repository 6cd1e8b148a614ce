raftd_add_unit_tests(topics LONG
    SOURCES
        ../daemon/node_harness.cpp
        keeper_test.cpp
        kept_file_test.cpp
        kept_restore_test.cpp
        key_compactor_test.cpp
        rule_state_test.cpp
        kept_tail_test.cpp
        topic_archive_test.cpp
        topic_client_test.cpp
        topic_requests_test.cpp
        topic_state_test.cpp
        topic_table_test.cpp
        topic_tail_test.cpp
    LINK raftd_daemon raftd_sim raftd_client raftd_fake_cluster PkgConfig::ZSTD)
