raftd_add_library(raftd_io PCH raftd_std_pch
    SOURCES
        files.cpp
        lookups.cpp
    PUBLIC_HEADERS
        clock.h
        disk.h
        files.h
        http.h
        lookups.h
        network.h
        worker.h
        world.h
    LINK raftd_base)

add_subdirectory(asio)
