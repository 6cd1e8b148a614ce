raftd_add_library(raftd_wal PCH raftd_fmt_pch
    SOURCES
        create.cpp
        dump.cpp
        format.cpp
        group_scanner.cpp
        offline.cpp
        pending_entries.cpp
        read_job.cpp
        recovery.cpp
        recovery_end.cpp
        recovery_tables.cpp
        scan.cpp
        segment.cpp
        segment_file.cpp
        segment_repair.cpp
        sparse_index.cpp
        wal.cpp
        wal_holes.cpp
        wal_reads.cpp
        wal_roll.cpp
    LINK raftd_io fmt::fmt)
