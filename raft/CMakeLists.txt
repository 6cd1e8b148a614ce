raftd_add_library(raftd_raft PCH raftd_std_pch
    SOURCES
        core.cpp
        election.cpp
        invariants.cpp
        log.cpp
        membership.cpp
        progress.cpp
        quorum.cpp
        reads.cpp
        recording.cpp
        replication.cpp
        text.cpp
    PUBLIC_HEADERS
        core.h
        invariants.h
        log.h
        message.h
        options.h
        progress.h
        quorum.h
        recording.h
        ring.h
        state.h
        step.h
        text.h
    LINK raftd_base)
set_target_properties(raftd_raft PROPERTIES OUTPUT_NAME raft)
