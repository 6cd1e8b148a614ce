# Benchmark programs. scripts/bench builds them on demand.

# bench_baseline replicates records without Raft, as a baseline. bench_load generates load for raftd, etcd or NATS.
add_library(raftd_load STATIC EXCLUDE_FROM_ALL load.cpp peer_protocols.cpp)
target_link_libraries(raftd_load PUBLIC raftd_client_admin raftd_client_asio raftd_proto fmt::fmt Threads::Threads)
add_executable(bench_baseline EXCLUDE_FROM_ALL baseline.cpp)
target_link_libraries(bench_baseline PRIVATE raftd_load)
add_executable(bench_load EXCLUDE_FROM_ALL load_main.cpp)
target_link_libraries(bench_load PRIVATE raftd_load)

# Writes long logs in the real on-disk formats. test_daemon also links this library.
add_library(raftd_long_log STATIC EXCLUDE_FROM_ALL long_log.cpp)
target_link_libraries(raftd_long_log PUBLIC raftd_daemon raftd_asio)
target_precompile_headers(raftd_long_log REUSE_FROM raftd_proto_pch)
add_executable(bench_long_log EXCLUDE_FROM_ALL long_log_main.cpp)
target_link_libraries(bench_long_log PRIVATE raftd_long_log)

# Measures random reads over one client connection.
add_executable(bench_reads EXCLUDE_FROM_ALL reads_main.cpp)
target_link_libraries(bench_reads PRIVATE raftd_client_admin raftd_client_asio raftd_long_log)

# Measures the archiving throughput of one thread.
add_executable(bench_archive EXCLUDE_FROM_ALL archive.cpp)
target_link_libraries(bench_archive PRIVATE raftd_snapshot raftd_asio)

# Measures the applier's turns and the encoding of the state, with every table at its limit.
add_executable(bench_state EXCLUDE_FROM_ALL state.cpp)
target_link_libraries(bench_state PRIVATE raftd_daemon raftd_sim GTest::gtest fmt::fmt)
