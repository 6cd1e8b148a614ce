raftd_add_unit_tests(gateway ci
    SOURCES
        api_docs_test.cpp
        append_list_test.cpp
        append_queue_test.cpp
        append_test.cpp
        auth_test.cpp
        batch_compressor_test.cpp
        checkpoint_test.cpp
        group_listing_test.cpp
        history_test.cpp
        limits_test.cpp
        read_test.cpp
        routes_test.cpp
    LINK raftd_gateway raftd_fake_cluster)
