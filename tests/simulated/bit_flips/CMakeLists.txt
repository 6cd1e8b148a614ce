# Flips single bits in a data directory.
raftd_add_test_program(test_flips BUSY
    SOURCES
        baseline.cpp
        flipper.cpp
        flipper_test.cpp
        readers.cpp
        readers_log.cpp
        readers_test.cpp
        restart_trial.cpp
        stopped_cluster.cpp
        ../../support/sim_env.cpp
    LINK raftd_sim leveldb::leveldb GTest::gtest_main)

raftd_add_cpu_test(unit.flips ci test_flips --gtest_brief=1)
raftd_add_cpu_test(sim.flips long test_flips --gtest_brief=1 --gtest_filter=*RandomBits* START_EARLY
                   PROPERTIES ENVIRONMENT RAFTD_FLIPS=10000)
