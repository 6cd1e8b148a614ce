raftd_add_library(raftd_base PCH raftd_std_pch
    SOURCES
        bytes.cpp
        check.cpp
        checksum.cpp
        entry.cpp
        features.cpp
        log.cpp
        principal.cpp
        record_metadata.cpp
        text.cpp
        topic.cpp
        uuid.cpp
    LINK Boost::headers PkgConfig::XXHASH)

# The upgrade tests replace this object file with a build that has a higher feature level.
set_source_files_properties(features.cpp PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
