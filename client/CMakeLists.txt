# The client logic, which runs on any implementation of the I/O interfaces, including the simulator.
raftd_add_library(raftd_client PCH raftd_std_pch
    SOURCES
        appender.cpp
        backup_fetcher.cpp
        batch.cpp
        client.cpp
        connection_pool.cpp
        consumer.cpp
        leader_call.cpp
        locate.cpp
        locator.cpp
        member_call.cpp
        member_list.cpp
        partitions.cpp
        producer.cpp
        requests.cpp
        sequenced_appender.cpp
        session.cpp
        tail.cpp
        tail_frames.cpp
        tail_stream.cpp
        topic_resolver.cpp
        use_check.cpp
    LINK raftd_proto raftd_io)

# What only raftctl and the tests need. This library is not part of libraftd.
raftd_add_library(raftd_client_admin PCH raftd_std_pch SOURCES admin.cpp LINK raftd_client)

# The client on the real network.
add_library(raftd_client_asio STATIC asio_runner.cpp)
target_link_libraries(raftd_client_asio PUBLIC raftd_client raftd_asio)
if(RAFTD_SANITIZE)
    target_compile_options(raftd_client_asio PRIVATE -O0)  # Optimizing instrumented Asio code is slow.
endif()
