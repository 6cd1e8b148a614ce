raftd_add_library(raftd_cli PCH raftd_proto_pch
    SOURCES
        backup/backup_dir.cpp
        backup/backup_file.cpp
        backup/backup_session.cpp
        backup/bucket_checker.cpp
        backup/bucket_layout.cpp
        backup/bucket_reader.cpp
        backup/bucket_saver.cpp
        backup/cluster_origin.cpp
        backup/restore_source.cpp
        backup/restored_cluster.cpp
        backup/topic_losses.cpp
        cluster/confirm.cpp
        cluster/connect.cpp
        cluster/divergence.cpp
        cluster/erasure.cpp
        cluster/gateways.cpp
        cluster/latency_breakdown.cpp
        cluster/observe.cpp
        cluster/query.cpp
        cluster/retention_rules.cpp
        cluster/snapshots.cpp
        cluster/token_table.cpp
        commands/append.cpp
        commands/append_resolve.cpp
        commands/bench.cpp
        commands/checkpoint.cpp
        commands/completion.cpp
        commands/config.cpp
        commands/cursor.cpp
        commands/debug.cpp
        commands/debug_bundle.cpp
        commands/debug_metrics.cpp
        commands/debug_wal.cpp
        commands/destroy.cpp
        commands/doctor.cpp
        commands/events.cpp
        commands/fault.cpp
        commands/feature.cpp
        commands/fsck.cpp
        commands/get.cpp
        commands/group.cpp
        commands/help.cpp
        commands/init.cpp
        commands/logs.cpp
        commands/member.cpp
        commands/member_apply.cpp
        commands/probe.cpp
        commands/restart.cpp
        commands/retention.cpp
        commands/run.cpp
        commands/snapshot.cpp
        commands/snapshot_files.cpp
        commands/snapshot_restore.cpp
        commands/snapshot_save.cpp
        commands/start.cpp
        commands/status.cpp
        commands/stop.cpp
        commands/tail.cpp
        commands/tls.cpp
        commands/tls_revoke.cpp
        commands/tls_users.cpp
        commands/token.cpp
        commands/top.cpp
        commands/topic.cpp
        commands/transfer_leader.cpp
        commands/trim.cpp
        commands/verify.cpp
        commands/version.cpp
        commands/wait.cpp
        commands/why.cpp
        files/directories.cpp
        files/directory_builder.cpp
        files/disk_probe.cpp
        files/files.cpp
        files/owner.cpp
        files/shell.cpp
        files/staging_dir.cpp
        framework/aliases.cpp
        framework/command.cpp
        framework/deadline.cpp
        framework/flags.cpp
        framework/report.cpp
        framework/terminal.cpp
        fsck/check.cpp
        fsck/log.cpp
        fsck/snapshot.cpp
        local/address_check.cpp
        local/bundle.cpp
        local/credentials.cpp
        local/discover.cpp
        local/exit_reason.cpp
        local/gateways.cpp
        local/initial_members.cpp
        local/launch.cpp
        local/local_member.cpp
        local/plans.cpp
        local/ports.cpp
        local/preflight.cpp
        local/processes.cpp
        local/stop_members.cpp
        local/supervision.cpp
        local/survey.cpp
        local/systemd.cpp
        membership/change.cpp
        membership/cluster_file.cpp
        membership/member_edit.cpp
        membership/member_plan.cpp
        membership/membership.cpp
        membership/membership_text.cpp
        membership/new_member.cpp
        membership/placement.cpp
        membership/readdress.cpp
        membership/survivor.cpp
        records/exec_consumer.cpp
        records/input_files.cpp
        records/read_options.cpp
        records/record_decoder.cpp
        records/resume_skipper.cpp
        records/shell_command.cpp
        records/trim_preview.cpp
        run/environment.cpp
        run/supervisor.cpp
        run/volume.cpp
        tls/authority.cpp
        tls/permission_flags.cpp
        tls/tls_files.cpp
    LINK raftd_client_admin raftd_client_asio raftd_view raftd_conf raftd_snapshot raftd_wal raftd_asio
         raftd_bootstrap raftd_proto fmt::fmt OpenSSL::Crypto)
target_link_libraries(raftd_cli PRIVATE CLI11::CLI11 PkgConfig::ZSTD nlohmann_json::nlohmann_json)
target_compile_options(raftd_cli PRIVATE ${RAFTD_COLD_OPTIONS})
target_compile_definitions(raftd_cli PRIVATE RAFTD_VERSION="${RAFTD_VERSION}")

# These files are outside the unity batches, which keeps libcurl's macros out of other files. raftctl needs only the
# headers of libcurl, because it loads the library on first use.
target_sources(raftd_cli PRIVATE backup/s3_bucket.cpp backup/s3_credentials.cpp backup/s3_protocol.cpp)
target_include_directories(raftd_cli SYSTEM PRIVATE ${CURL_INCLUDE_DIRS})
target_link_libraries(raftd_cli PRIVATE ${CMAKE_DL_LIBS})

# This is the only file of the library that includes CLI11.
set_source_files_properties(framework/flags.cpp PROPERTIES
    COMPILE_OPTIONS "${RAFTD_CLI11_OPTIONS}" SKIP_PRECOMPILE_HEADERS ON SKIP_UNITY_BUILD_INCLUSION ON)

raftd_add_program(raftctl LINK raftd_cli)
