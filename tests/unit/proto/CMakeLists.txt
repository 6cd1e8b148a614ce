raftd_add_unit_tests(proto core
    SOURCES
        key_conditions_test.cpp
        wire_test.cpp
    LINK raftd_proto)
