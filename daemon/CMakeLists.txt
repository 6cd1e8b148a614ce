raftd_add_library(raftd_daemon PCH raftd_daemon_pch
    SOURCES
        clients/append_service.cpp
        clients/authorization.cpp
        clients/backup_requests.cpp
        clients/client_dispatcher.cpp
        clients/clients.cpp
        clients/cursor_lag.cpp
        clients/deferred_refusals.cpp
        clients/fault_requests.cpp
        clients/feature_requests.cpp
        clients/gateway_service.cpp
        clients/join_service.cpp
        clients/limit_monitor.cpp
        clients/member_requests.cpp
        clients/membership_plan.cpp
        clients/pattern_tail.cpp
        clients/pending_requests.cpp
        clients/producer_service.cpp
        clients/request_router.cpp
        clients/responses.cpp
        clients/retention_requests.cpp
        clients/rule_requests.cpp
        clients/snapshot_requests.cpp
        clients/status_requests.cpp
        clients/tail_service.cpp
        clients/tail_waits.cpp
        clients/topic_service.cpp
        clients/topic_set_tail.cpp
        clients/topic_tail.cpp
        clients/verify_requests.cpp
        clients/waiting_tails.cpp
        event_log.cpp
        health.cpp
        log/age_clock.cpp
        log/applier.cpp
        log/black_box.cpp
        log/disk_monitor.cpp
        log/end_recorder.cpp
        log/load_state.cpp
        log/log_buffer.cpp
        log/log_reader.cpp
        log/replica.cpp
        log/topic_index.cpp
        log_clock.cpp
        node.cpp
        node_impl.cpp
        peers/fault_injector.cpp
        peers/handshake.cpp
        peers/peer_codec.cpp
        peers/peers.cpp
        pump.cpp
        shutdown.cpp
        startup.cpp
        state/archive_bounds.cpp
        state/command.cpp
        state/config_history.cpp
        state/deleted_topics.cpp
        state/evicted_producers.cpp
        state/gateway_registry.cpp
        state/producer_table.cpp
        state/retention.cpp
        state/state.cpp
        state/state_loader.cpp
        storage/auto_trimmer.cpp
        storage/compaction.cpp
        storage/divergence_detector.cpp
        storage/entry_fetcher.cpp
        storage/eraser.cpp
        storage/file_fetcher.cpp
        storage/file_repair.cpp
        storage/file_server.cpp
        storage/keeper.cpp
        storage/key_compaction.cpp
        storage/range_search.cpp
        storage/repair.cpp
        storage/scrubber.cpp
        storage/snapshot_installer.cpp
    LINK raftd_raft raftd_wal raftd_snapshot raftd_proto raftd_conf raftd_io raftd_sha256 fmt::fmt)

# raftctl links this library without the rest of the daemon.
raftd_add_library(raftd_bootstrap PCH raftd_fmt_pch SOURCES bootstrap/bootstrap.cpp
    LINK raftd_wal raftd_snapshot raftd_proto raftd_conf raftd_io fmt::fmt)

raftd_add_program(raftd LINK raftd_daemon raftd_asio raftd_argument_parser)
