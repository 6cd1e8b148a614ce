raftd_add_unit_tests(backup_format core
    SOURCES
        backup_reader_test.cpp
        kept_restore_test.cpp
        restore_test.cpp
    LINK raftd_backup_format raftd_sim_world)

raftd_add_unit_tests(backup ci
    SOURCES
        atomic_restore_test.cpp
        backup_file_test.cpp
        recover_test.cpp
        restored_cluster_test.cpp
    LINK raftd_backup raftd_sim)
