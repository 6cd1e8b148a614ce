# The format of a backup file, and its restore into one data directory. The simulator and the fuzzers need only this.
raftd_add_library(raftd_backup_format PCH raftd_fmt_pch
    SOURCES
        altered_backup.cpp
        backup_reader.cpp
        restore.cpp
        restored_state.cpp
        tar.cpp
    LINK raftd_snapshot fmt::fmt)

raftd_add_library(raftd_backup PCH raftd_proto_pch
    SOURCES
        aws_ini.cpp
        aws_profile.cpp
        backup_dir.cpp
        backup_file.cpp
        bucket_checker.cpp
        bucket_expiry.cpp
        bucket_layout.cpp
        bucket_reader.cpp
        bucket_saver.cpp
        generations.cpp
        restore_source.cpp
        restored_cluster.cpp
    LINK raftd_backup_format raftd_client raftd_view raftd_conf raftd_wal raftd_staging_dir raftd_proto fmt::fmt)
target_link_libraries(raftd_backup PRIVATE PkgConfig::ZSTD nlohmann_json::nlohmann_json OpenSSL::Crypto)
target_compile_options(raftd_backup PRIVATE ${RAFTD_COLD_OPTIONS})

# These files are outside the unity batches, which keeps libcurl's macros out of other files. raftctl needs only the
# headers of libcurl, because it loads the library on first use.
target_sources(raftd_backup PRIVATE s3_bucket.cpp s3_credentials.cpp s3_protocol.cpp)
target_include_directories(raftd_backup SYSTEM PRIVATE ${CURL_INCLUDE_DIRS})
target_link_libraries(raftd_backup PRIVATE ${CMAKE_DL_LIBS})
