raftd_add_library(raftd_asio
    SOURCES
        access_check.cpp
        access_rules.cpp
        asio_impl.cpp
        direct_writer.cpp
        directory.cpp
        disk.cpp
        disk_request.cpp
        file_remover.cpp
        file_thread.cpp
        files.cpp
        frame_reader.cpp
        health_probe.cpp
        http_parser.cpp
        http_server.cpp
        listen_wait.cpp
        log_file.cpp
        loop.cpp
        network.cpp
        network_connect.cpp
        network_quota.cpp
        network_resolve.cpp
        network_tls.cpp
        posix.cpp
        process.cpp
        resolver.cpp
        resources.cpp
        send_queue.cpp
        server_connection.cpp
        server_limits.cpp
        socket_owners.cpp
        socket_table.cpp
        sockets.cpp
        stream_server.cpp
        stream_socket.cpp
        threads.cpp
        tls.cpp
        tls_keys.cpp
        wait_set.cpp
    LINK raftd_io raftd_proto Boost::headers Threads::Threads)
target_link_libraries(raftd_asio PRIVATE OpenSSL::SSL)
target_compile_definitions(raftd_asio PRIVATE BOOST_ASIO_SEPARATE_COMPILATION BOOST_ASIO_NO_DEPRECATED)

# These files contain the implementations of Asio and Beast, which are slow to compile and rarely change.
set_source_files_properties(asio_impl.cpp http_parser.cpp PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

if(RAFTD_SANITIZE)
    target_compile_options(raftd_asio PRIVATE -O0)  # Optimizing instrumented Asio code takes minutes.
else()
    target_precompile_headers(raftd_asio REUSE_FROM raftd_std_pch)
endif()
