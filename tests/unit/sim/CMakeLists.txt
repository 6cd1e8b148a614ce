raftd_add_unit_tests(sim ci BUSY
    SOURCES
        history_test.cpp
        network_test.cpp
        shrink_test.cpp
        storage_test.cpp
    LINK raftd_sim)
