# Runs the scripts in raft/ and compares their output with the expected output
# (tests/simulated/scenarios/raft/README.md).
raftd_add_test(scenario.raft core PROGRAMS test_raft
    COMMAND $<TARGET_FILE:test_raft> --gtest_brief=1 --gtest_filter=*RaftScript*)

# Runs and displays a single script (docs/internals/raft-by-example.md).
add_executable(raft_scenario main.cpp shrink.cpp ../../support/raft_script.cpp)
target_link_libraries(raft_scenario PRIVATE raftd_raft_cluster raftd_sim)
