# Simulates a power loss at every disk operation of a scripted workload.
raftd_add_test_program(test_crash BUSY
    SOURCES
        crash_states.cpp
        directories_test.cpp
        enumerator.cpp
        log_test.cpp
        main.cpp
        member_test.cpp
        repair_test.cpp
        state_test.cpp
        ../../support/sim_env.cpp
    LINK raftd_backup raftd_sim leveldb::leveldb)

raftd_add_cpu_test(unit.crash ci test_crash --disks-min 2000 --gtest_brief=1 --gtest_filter=-*Slow*)
raftd_add_cpu_test(sim.crash long test_crash --disks 3000 --disks-min 20000 --gtest_brief=1 START_EARLY)
