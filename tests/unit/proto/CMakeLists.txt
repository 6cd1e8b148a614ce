raftd_add_unit_tests(proto core
    SOURCES
        wire_test.cpp
    LINK raftd_proto)
