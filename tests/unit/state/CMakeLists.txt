raftd_add_unit_tests(state core
    SOURCES
        archive_bounds_test.cpp
        cleaning_test.cpp
        clock_history_test.cpp
        dropped_names_test.cpp
        history_id_test.cpp
        ownership_test.cpp
        partition_names_test.cpp
        position_marks_test.cpp
        producer_epochs_test.cpp
        retention_bounds_test.cpp
        retention_state_test.cpp
        loss_stamps_test.cpp
        rule_state_test.cpp
        size_marks_test.cpp
        state_load_test.cpp
        state_test.cpp
        token_rotation_test.cpp
        topic_state_test.cpp
        topic_table_test.cpp
    LINK raftd_state raftd_backup_format raftd_sim_world)
