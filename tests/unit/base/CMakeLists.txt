raftd_add_unit_tests(base core
    SOURCES
        access_list_test.cpp
        backoff_test.cpp
        checksum_test.cpp
        entry_test.cpp
        histogram_test.cpp
        principal_test.cpp
        recent_writers_test.cpp
        shares_test.cpp
        transfer_test.cpp
        types_test.cpp
    LINK raftd_base)
