raftd_add_unit_tests(conf ci
    SOURCES
        edit_test.cpp
        load_test.cpp
        origin_test.cpp
        tokens_test.cpp
        units_test.cpp
    LINK raftd_conf)
