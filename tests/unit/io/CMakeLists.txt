raftd_add_unit_tests(io ci
    SOURCES
        certificates.cpp
        disk_test.cpp
        frame_reader_test.cpp
        http_parser_test.cpp
        http_server_limits_test.cpp
        http_server_test.cpp
        loop_test.cpp
        network_quota_test.cpp
        network_test.cpp
        process_test.cpp
        remover_test.cpp
        server_limits_test.cpp
        socket_table_test.cpp
        tls_test.cpp
    LINK raftd_asio OpenSSL::SSL)
