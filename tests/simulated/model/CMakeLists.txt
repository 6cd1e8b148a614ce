# A bounded breadth-first model checker for up to five Raft cores.
raftd_add_library(raftd_raft_model EXCLUDE_FROM_ALL
    SOURCES
        explore.cpp
        machine.cpp
        profiles.cpp
        world.cpp
    LINK raftd_raft fmt::fmt)
add_executable(raft_model main.cpp)
target_link_libraries(raft_model PRIVATE raftd_raft_model)

raftd_add_cpu_test(scenario.raft_model ci raft_model --states 250000)
