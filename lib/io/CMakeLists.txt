raftd_add_library(raftd_io PCH raftd_std_pch
    SOURCES
        files.cpp
        lookups.cpp
    LINK raftd_base)

# Only raftctl and the restore need this file, so it stays out of the installed libraries.
raftd_add_library(raftd_staging_dir PCH raftd_std_pch SOURCES staging_dir.cpp LINK raftd_io)

add_subdirectory(asio)
