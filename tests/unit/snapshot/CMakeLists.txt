raftd_add_unit_tests(snapshot core BATCH_SIZE 20
    SOURCES
        ../../support/sim_env.cpp
        address_hints_test.cpp
        archive_compression_test.cpp
        archive_test.cpp
        boots_test.cpp
        chunk_verifier_test.cpp
        cleaning_property_test.cpp
        cleaning_round_test.cpp
        compacted_batch_test.cpp
        crash_test.cpp
        data_dir_test.cpp
        fetched_file_test.cpp
        field_validation_test.cpp
        forged_archive_test.cpp
        key_run_test.cpp
        snapshot_dir_test.cpp
        store_test.cpp
        topic_archive_test.cpp
    LINK raftd_snapshot raftd_sim_world leveldb::leveldb PkgConfig::ZSTD)
