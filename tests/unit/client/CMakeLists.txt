raftd_add_unit_tests(client ci
    SOURCES
        appender_test.cpp
        client_test.cpp
        control_request_test.cpp
        malformed_response_test.cpp
        named_producer_test.cpp
        producer_faults_test.cpp
        producer_test.cpp
        sequenced_appender_test.cpp
        tail_test.cpp
        topic_client_test.cpp
    LINK raftd_client_admin raftd_fake_cluster)
