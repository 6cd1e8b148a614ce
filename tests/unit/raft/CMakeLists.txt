raftd_add_unit_tests(raft core
    SOURCES
        distant_election_test.cpp
        follower_test.cpp
        fuzz_test.cpp
        leader_test.cpp
        quorum_test.cpp
        random_schedule_test.cpp
        recording_test.cpp
        script_test.cpp
        shrink_test.cpp
        snapshot_install_test.cpp
        ../../support/raft_script.cpp
    LINK raftd_raft raftd_raft_cluster)
