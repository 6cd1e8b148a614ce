# The client logic, which runs on any implementation of the I/O interfaces, including the simulator.
raftd_add_library(raftd_client PCH raftd_std_pch
    SOURCES
        atomic_batch.cpp
        backup_fetcher.cpp
        batch.cpp
        checkpoints.cpp
        client.cpp
        consumer.cpp
        decode.cpp
        erasure.cpp
        lookups.cpp
        member_list.cpp
        operations.cpp
        part_encoder.cpp
        partitions.cpp
        requests.cpp
        retention.cpp
        session/appender.cpp
        session/atomic_topics.cpp
        session/checked_appends.cpp
        session/connection_pool.cpp
        session/endpoint_comparison.cpp
        session/leader_call.cpp
        session/locator.cpp
        session/log_clock.cpp
        session/member_call.cpp
        session/producer.cpp
        session/sequenced_appender.cpp
        session/session.cpp
        session/tail_frames.cpp
        session/tail_gaps.cpp
        session/tail_stream.cpp
        session/topic_resolver.cpp
        tail.cpp
        use_check.cpp
    LINK raftd_proto raftd_io raftd_sha256)

# What only raftctl and the tests need. This library is not part of libraftd.
raftd_add_library(raftd_client_admin PCH raftd_std_pch SOURCES admin.cpp pipeline.cpp LINK raftd_client)

# The client on the real network.
add_library(raftd_client_asio STATIC asio_runner.cpp)
target_link_libraries(raftd_client_asio PUBLIC raftd_client raftd_asio)
if(RAFTD_SANITIZE)
    target_compile_options(raftd_client_asio PRIVATE -O0)  # Optimizing instrumented Asio code is slow.
endif()
