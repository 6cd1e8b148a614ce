raftd_add_unit_tests(proto
    SOURCES
        wire_test.cpp
    LINK raftd_proto)
