raftd_add_library(raftd_base PCH raftd_std_pch
    SOURCES
        access_list.cpp
        atomic_append.cpp
        bare_name.cpp
        bytes.cpp
        check.cpp
        checksum.cpp
        compacted_batch.cpp
        entry.cpp
        features.cpp
        log.cpp
        os_error.cpp
        pattern.cpp
        principal.cpp
        recent_writers.cpp
        record_metadata.cpp
        shares.cpp
        shell_quote.cpp
        text.cpp
        topic.cpp
        uuid.cpp
    LINK Boost::headers PkgConfig::XXHASH)

# This library is separate because raftd_base is part of raftd::raft, which must not depend on OpenSSL.
raftd_add_library(raftd_sha256 SOURCES append_id.cpp sha256.cpp LINK raftd_base)
target_link_libraries(raftd_sha256 PRIVATE OpenSSL::Crypto)

# The upgrade tests replace this object file with a build that has a higher feature level.
set_source_files_properties(features.cpp PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
