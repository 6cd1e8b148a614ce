# Fixtures that several test programs link. The programs that need raft_script.cpp or sim_env.cpp compile those files
# themselves.

# A cluster of bare Raft cores, with invariant checks.
raftd_add_library(raftd_raft_cluster EXCLUDE_FROM_ALL PCH raftd_fmt_pch
    SOURCES
        raft_cluster.cpp
        raft_invariants.cpp
    LINK raftd_raft fmt::fmt)

# A scripted cluster for the tests of the client and the gateway.
raftd_add_library(raftd_fake_cluster EXCLUDE_FROM_ALL PCH raftd_proto_pch
    SOURCES
        fake_cluster.cpp
        fake_log.cpp
    LINK raftd_client fmt::fmt)
