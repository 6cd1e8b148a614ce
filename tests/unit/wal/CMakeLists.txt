raftd_add_unit_tests(wal core BATCH_SIZE 20
    SOURCES
        concurrent_jobs_test.cpp
        crash_test.cpp
        dump_test.cpp
        erasure_test.cpp
        format_test.cpp
        offline_test.cpp
        read_test.cpp
        recovery_faults_test.cpp
        recovery_test.cpp
        repair_faults_test.cpp
        repair_job_test.cpp
        repair_test.cpp
        scan_test.cpp
        truncated_holes_test.cpp
        wal_test.cpp
        write_faults_test.cpp
    LINK raftd_wal raftd_sim_world)
