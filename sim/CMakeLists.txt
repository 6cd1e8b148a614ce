# The simulated clock, disks and network. The tests of the storage code link this library without the daemon.
raftd_add_library(raftd_sim_world PCH raftd_fmt_pch
    SOURCES
        world/disk.cpp
        world/endpoint.cpp
        world/file_image.cpp
        world/files.cpp
        world/kernel.cpp
        world/machine.cpp
        world/network.cpp
        world/process_exit.cpp
        world/storage.cpp
        world/store.cpp
    LINK raftd_io raftd_proto raftd_state fmt::fmt)

raftd_add_library(raftd_sim PCH raftd_proto_pch
    SOURCES
        actors/atomic_appends.cpp
        actors/atomic_reader.cpp
        actors/backup.cpp
        actors/bit_rot.cpp
        actors/change_plan.cpp
        actors/client.cpp
        actors/cluster.cpp
        actors/commit_flood.cpp
        actors/control_client.cpp
        actors/corruption_injector.cpp
        actors/cursor_workers.cpp
        actors/fault_injector.cpp
        actors/greedy_client.cpp
        actors/key_faults.cpp
        actors/key_requests.cpp
        actors/key_workload.cpp
        actors/knobs.cpp
        actors/log_operator.cpp
        actors/member_operator.cpp
        actors/membership_churn.cpp
        actors/name_rivals.cpp
        actors/pattern_reader.cpp
        actors/rule_operator.cpp
        actors/schedule.cpp
        actors/source_cluster.cpp
        actors/topic_operator.cpp
        actors/topic_reader.cpp
        checks/atomic_checker.cpp
        checks/client_oracle.cpp
        checks/compaction_checker.cpp
        checks/config_checker.cpp
        checks/coverage.cpp
        checks/describe_frame.cpp
        checks/invariant_checker.cpp
        checks/key_checker.cpp
        checks/key_history.cpp
        checks/key_read.cpp
        checks/live_records.cpp
        checks/log_time_checker.cpp
        checks/name_checker.cpp
        checks/read_index_checker.cpp
        checks/retention_checker.cpp
        checks/topic_checker.cpp
        commands.cpp
        containers.cpp
        gateways/checker.cpp
        gateways/client.cpp
        gateways/fleet.cpp
        gateways/http_clients.cpp
        gateways/kafka_admin.cpp
        gateways/kafka_client.cpp
        gateways/kafka_consumer.cpp
        gateways/kafka_producer.cpp
        gateways/workload.cpp
        history/explain.cpp
        history/history.cpp
        monitors/erasure_waiter.cpp
        monitors/file_checker.cpp
        monitors/progress_checker.cpp
        monitors/run_checker.cpp
        revision.cpp
        shrink.cpp
        simulation.cpp
    LINK raftd_sim_world raftd_daemon raftd_backup_format raftd_bootstrap raftd_gateway raftd_client raftd_view
         fmt::fmt)
if(RAFTD_HARDEN)
    target_compile_options(raftd_sim PRIVATE -O1)  # Releases do not need a fast simulator, and -O2 compiles slower.
endif()

raftd_add_program(raftsim LINK raftd_sim raftd_argument_parser)

# A seed reproduces a run only with the same code, so raftsim reports its commit. The fixed length makes the
# abbreviation the same in every clone. The revision is empty outside a Git checkout.
execute_process(COMMAND git -C ${PROJECT_SOURCE_DIR} rev-parse --short=10 HEAD
                OUTPUT_VARIABLE revision OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
set_source_files_properties(revision.cpp PROPERTIES SKIP_PRECOMPILE_HEADERS ON
    COMPILE_DEFINITIONS "RAFTD_REVISION=\"${revision}\";RAFTD_VERSION=\"${RAFTD_VERSION}\"")
