raftd_add_library(raftd_snapshot PCH raftd_fmt_pch
    SOURCES
        archive.cpp
        archive_info.cpp
        archive_list.cpp
        archive_reader.cpp
        block_rewrite.cpp
        blocks.cpp
        chunk_verifier.cpp
        cleaning_io.cpp
        cleaning_round.cpp
        datadir/boots.cpp
        datadir/cluster_config.cpp
        datadir/data_dir.cpp
        datadir/identity.cpp
        fetched_file.cpp
        file_names.cpp
        incoming.cpp
        key_map.cpp
        key_rows.cpp
        key_run.cpp
        key_run_writer.cpp
        leveldb_store.cpp
        record_filter.cpp
        replacement_check.cpp
        snapshot_dir.cpp
        state_file.cpp
        topic_rows.cpp
    LINK raftd_state raftd_io raftd_proto fmt::fmt nlohmann_json::nlohmann_json raftd_sha256)
target_link_libraries(raftd_snapshot PRIVATE leveldb::leveldb PkgConfig::ZSTD)

# The files that include the JSON parser form their own unity batch, with less optimization.
add_library(raftd_json OBJECT
    datadir/address_hints.cpp
    genesis.cpp
    snapshot_manifest.cpp)
raftd_unity_build(raftd_json ${RAFTD_UNITY_FILES})
target_link_libraries(raftd_json PRIVATE raftd_io fmt::fmt nlohmann_json::nlohmann_json raftd_sha256)
target_compile_options(raftd_json PRIVATE ${RAFTD_JSON_OPTIONS})
target_sources(raftd_snapshot PRIVATE $<TARGET_OBJECTS:raftd_json>)
