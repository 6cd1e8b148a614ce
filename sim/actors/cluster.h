// A simulated cluster: machines with disks and clocks, each running the real daemon::Node.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/features.h"
#include "daemon/log/topic_index.h"
#include "daemon/node.h"
#include "sim/actors/context.h"
#include "sim/checks/history_recorder.h"
#include "sim/checks/invariant_checker.h"
#include "sim/world/store.h"
#include "snapshot/datadir/data_dir.h"
#include "wal/wal.h"

namespace raftd::sim {

/// The size of a simulated cluster and the daemon settings of its members. The default sizes are much smaller
/// than in production, so that short runs reach the limits.
struct ClusterOptions {
    uint32_t members = 3;               // the initial number of members
    std::vector<uint8_t> priorities{};  // one per initial member; missing values are 0
    Duration heartbeat = milliseconds(100), election_timeout = seconds(1);
    uint64_t segment_bytes = 64u << 10;
    std::optional<uint64_t> first_segment_bytes{};  // if unset, all segments have segment_bytes
    uint64_t buffer_bytes = 256u << 10;
    uint64_t wal_keep_bytes = 64u << 20;
    uint64_t transfer_keep_bytes = 1u << 30;
    Duration wal_idle_time{};                           // see daemon::NodeOptions
    uint64_t disk_bytes = UINT64_MAX;                   // if set, free space must never fall below disk_free_reserve
    uint64_t read_bytes_per_second = 0;                 // see DiskModel
    uint64_t write_bytes_per_second = 0;                // likewise
    uint32_t disk_free_min = 2, disk_free_reserve = 1;  // in segments
    uint64_t scrub_rate = 0;
    Duration clean_delay = conf::SnapshotSettings{}.clean_delay;
    bool archives_first = false, rebuild_topic_rows = true;
    uint32_t transfer_part_bytes = 4096;
    uint64_t transfer_rate = 1u << 30;
    uint64_t batch_bytes_max = 64u << 10, in_flight_bytes_max = 256u << 10;
    uint64_t append_queue_bytes_max = 64u << 20;
    uint64_t turn_work_max = daemon::NodeOptions{}.turn_work_max;
    daemon::KeyIndexLimits key_index{};
    uint32_t feature_level = feature_level_max();  // of the genesis
    bool use_tls = false;                          // members and clients present certificates, as with TLS
    Lsn restore_lsn{};  // a restore keeps the records up to this LSN; 0 keeps the entire backup
    state::StateLimits state{.producers_max = 64,
                             .results_each_max = 128,
                             .results_total_max = 1024,
                             .producer_idle_ms = 5000,
                             .archive = {.bytes = 64u << 10, .entries = 256}};

    /// Gives batches, windows, chunks and archives the sizes that they have in production.
    void use_default_sizes() {
        const daemon::NodeOptions defaults;
        batch_bytes_max = defaults.settings.raft.batch_bytes_max;
        in_flight_bytes_max = defaults.settings.raft.in_flight_bytes_max;
        buffer_bytes = defaults.settings.log.buffer_bytes;
        transfer_part_bytes = defaults.transfer_chunk_bytes;
        state = defaults.state_limits;
        segment_bytes = 2 * batch_bytes_max;  // larger segments would only cost memory
    }
};

/// Starts, stops, kills and pauses the members of a simulated cluster, and checks them with an
/// InvariantChecker. Members are numbered from 1, and a member's ID is the number of its machine.
///
/// After kill() or cut_power(), a member stays down until it is started again. A member that exits after
/// stop() or because of an injected fault is restarted if `auto_restart` is true, unless corruption has
/// retired the member. Any other exit fails the run.
class Cluster : public SimActor {
public:
    /// Creates the data directories of a new cluster, as `raftctl init` does. No member is started.
    Cluster(SimContext& context, const ClusterOptions& options);
    /// Restores a cluster from `backup`, which was taken from a cluster with members 1 to `source_members`.
    /// The new members get the following numbers. If `other_backup` is not empty, the last member is restored
    /// from it to simulate an operator's mistake, and the other members must always reject that member.
    Cluster(SimContext& context, const ClusterOptions& options, const std::string& backup, uint32_t source_members,
            const std::string& other_backup = {});
    ~Cluster() override;

    static constexpr const char* kDataDir = "/data";
    /// Returns the number of machines ever created, including retired machines.
    uint32_t count() const { return static_cast<uint32_t>(members_.size()) - 1; }
    const ClusterId& id() const { return genesis_.cluster_id; }
    uint32_t genesis_feature_level() const { return genesis_.feature_level; }
    /// Returns the host name of a machine, such as "n3". A member that replaced another member has a
    /// different member_name().
    static std::string name_of(uint32_t member) { return "n" + std::to_string(member); }
    /// Returns the host names of all machines, except those of the source cluster of a restore.
    std::vector<std::string> names() const;
    /// Returns the number that add_member() will assign next.
    uint32_t next_number() const { return count() + 1; }
    /// Creates a machine with a data directory for a joining member and returns its number. The member is not
    /// started. `genesis` must be the genesis of this cluster.
    uint32_t add_member(const snapshot::Genesis& genesis, const std::string& member_name);
    const std::string& member_name(uint32_t member) const { return members_[member]->name; }
    /// Returns the peer address on which the member listens, or will listen after its next start.
    const std::string& peer_address(uint32_t member) const { return members_[member]->peer; }
    std::string client_address(uint32_t member) const { return name_of(member) + ":7002"; }
    /// Configures the member to listen on `peer` from its next start.
    void set_peer_address(uint32_t member, const std::string& peer);
    /// Returns true if the member's peer address matches both the committed configuration and the member's
    /// active configuration. A configuration that does not list the member is ignored.
    bool is_reachable(uint32_t member) const;
    /// Returns the configurations that can still determine a quorum: the latest committed configuration, and
    /// any later ones in the logs of machines that are not retired.
    std::vector<const Configuration*> possible_configs() const;
    /// Returns the client addresses in the latest committed configuration, as an up-to-date cluster file
    /// would list them.
    std::vector<std::string> committed_addresses() const;
    /// Returns the numbers of the machines that are not retired.
    std::vector<uint32_t> machines() const;
    InvariantChecker& checker() { return checker_; }
    /// Gives the checker a RetentionChecker. Requires that it has a TopicChecker, and that no member has started.
    void add_retention_checker();
    /// If set, is called before each start of a member's process.
    std::function<void(uint32_t member)> on_starting;
    Duration election_timeout() const { return options_.election_timeout; }

    /// Returns true if the disks have a fixed size for the whole run.
    bool has_sized_disks() const { return options_.disk_bytes != UINT64_MAX; }
    /// Stops requiring that sized disks keep their reserve free, so that the caller may fill them.
    void allow_full_disks() { options_.disk_bytes = UINT64_MAX; }
    /// Gives the member's disk its normal size and speed.
    void reset_disk(uint32_t member);

    /// Changes the member's `snapshot.clean_delay`, and reloads its settings if it is running.
    void set_clean_delay(uint32_t member, Duration delay);

    /// Starts the member's process. Does nothing if the member is running or retired.
    void start(uint32_t member);
    /// Starts the member after `wait`, provided that `auto_restart` is true at that time.
    void start_in(uint32_t member, Duration wait);
    /// Kills the member's process, like SIGKILL. Unsynced writes survive in the page cache.
    void kill(uint32_t member);
    /// Simulates a power loss on the member's machine. `policy` determines which unsynced writes survive.
    void cut_power(uint32_t member, const CrashPolicy& policy);
    /// Begins a graceful shutdown, like SIGTERM. The member stays up until the shutdown completes, and is
    /// then restarted if `auto_restart` is true. Does nothing if the member is down or already stopping.
    void stop(uint32_t member);
    /// Suspends or resumes the member's process, like SIGSTOP and SIGCONT.
    void set_paused(uint32_t member, bool paused);
    bool is_up(uint32_t member) const { return members_[member]->process != nullptr; }
    bool is_paused(uint32_t member) const;
    bool is_stopping(uint32_t member) const { return is_up(member) && members_[member]->stopping; }
    /// Returns true if the member is permanently down, for example after its removal or irreparable
    /// corruption.
    bool is_retired(uint32_t member) const { return members_[member]->retired; }
    /// Returns the member's node, or null if the member is down.
    const daemon::Node* node(uint32_t member) const;
    /// Returns the number of archives that have ended since the snapshot of a running member. Returns 0 if the member
    /// may wait for the next archive instead, as it does after starting with a long backlog, even if that is later
    /// trimmed.
    uint64_t count_overdue_snapshots(uint32_t member) const;
    /// Returns true if the member has completed startup and may have sent messages.
    bool is_serving(uint32_t member) const;
    /// Returns the options that the member is started with, without the store factory.
    daemon::NodeOptions node_options(uint32_t member) const;
    /// Returns the daemon's own injector of link faults. Requires: the member is up.
    daemon::FaultInjector& link_faults(uint32_t member);
    /// Delivers the member's events to `handler`, which must pass them on to node(). Requires: the member is serving.
    void set_handler(uint32_t member, io::Handler* handler);

    SimStorage& storage(uint32_t member) { return members_[member]->storage; }
    SimStoreDisk& store(uint32_t member) { return members_[member]->store; }
    DiskModel& disk(uint32_t member) { return members_[member]->disk; }
    ClockModel& clock(uint32_t member) { return members_[member]->clock; }
    /// Allows the member to exit with ExitCode::sync_failed from now on without failing the run.
    void expect_sync_failure(uint32_t member) { members_[member]->sync_failure_expected = true; }
    /// Returns the message of the member's most recent exit or failed start. Kills are not included.
    const std::string& last_exit_message(uint32_t member) const { return members_[member]->last_exit_message; }
    /// Marks the member's disk as corrupt, which allows the member to exit or refuse to start for that
    /// reason.
    void expect_corruption(uint32_t member) { members_[member]->corruption_expected = true; }
    /// Cuts the member's power and replaces its disk with the older `image`. The other members must reject
    /// the member every time it starts.
    void roll_back_disk(uint32_t member, const SimStorage& image);
    /// Returns true if the member's disk was corrupted, rolled back or restored from the wrong backup.
    bool is_corrupt_or_stale(uint32_t member) const {
        return members_[member]->corruption_expected || members_[member]->stale;
    }
    /// Returns true if the member's disk was rolled back or restored from the wrong backup.
    bool is_stale(uint32_t member) const { return members_[member]->stale; }
    /// Stops checking the member's state and files, and allows members to report a divergence.
    void expect_divergence(uint32_t member);
    /// Returns the running member's topic table for modification, as faulty memory or a bug might. Calls
    /// expect_divergence().
    state::TopicTable& corrupt_topics(uint32_t member);
    /// Kills the member and prevents it from starting again.
    void retire(uint32_t member);
    /// Returns the number of times the member has been started.
    uint64_t start_count(uint32_t member) const { return members_[member]->start_count; }
    /// If false, members that exit stay down. The liveness phase clears this to make faults permanent.
    bool auto_restart = true;

    /// Simulates a power loss on a copy of the member's disk and runs recovery on the copy. Throws Violation
    /// if recovery fails or loses a term, vote or entry that the member promised. Does nothing if
    /// is_corrupt_or_stale() is true for the member.
    void check_recovery(uint32_t member);
    /// Calls check_recovery() with a probability of at most `chance`. The probability decreases with the
    /// number of files, because more files make the check more expensive.
    void maybe_check_recovery(uint32_t member, double chance);
    /// Returns the total number of process starts of all members, including first starts.
    uint64_t restarts() const { return restarts_; }
    /// Returns the member's internal state as text, for failure reports.
    std::string dump(uint32_t member) const;

    void fire(uint32_t kind, uint64_t data) override;

private:
    enum Kind : uint32_t { start_member, clean_up, recovery_check, retry_listen };
    struct Process;
    struct Member {
        SimStorage storage;
        SimStoreDisk store;  // stores the replicated state
        DiskModel disk;
        ClockModel clock;
        std::unique_ptr<Process> process;
        std::string name, peer;  // the member name and the peer address
        std::string last_exit_message{};
        Incarnation incarnation;
        Duration clean_delay{};
        uint64_t start_count = 0;
        Index skipped_snapshots_upto{};  // the applied index at the latest start, if the backlog was too long to replay
        daemon::Node::RepairCounts repaired;       // by the current process
        daemon::TopicSearchCounts topic_searches;  // by the current process
        bool had_holes = false;                    // after the previous turn
        bool may_use_reserve = false;              // see check_free_space()
        bool retired = false, sync_failure_expected = false, corruption_expected = false, stopping = false;
        bool readdressed = false;       // set_peer_address() has overridden the address
        bool stale = false;             // runs on an old disk image or the wrong backup
        bool has_other_backup = false;  // was restored from the wrong backup
        uint32_t rejected_starts = 0;   // starts that were rejected because the member is stale
    };

    Cluster(SimContext& context, const ClusterOptions& options, const snapshot::Genesis& genesis,
            uint32_t source_members);
    void check_snapshot(uint32_t member, io::Files& files) const;
    void create_data_dir(uint32_t number, const snapshot::Genesis& genesis, Incarnation incarnation);
    snapshot::Genesis restore_data_dir(uint32_t number, const std::string& backup);
    void add_machine(const std::string& member_name, Incarnation incarnation);
    void issue_client_certificates();
    wal::Options wal_options(uint32_t member) const;
    static constexpr uint64_t kReplayedSnapshotsMax = 2;
    uint64_t count_due_snapshots(uint32_t member) const;
    void open_node(uint32_t number, Process& process);
    void start_node(uint32_t number, Process& process);
    bool can_listen(uint32_t number, Process& process);
    void update_peer_address(uint32_t number, const daemon::Node& node);
    void destroy_process(uint32_t number, const std::string& cause);
    void on_process_exit(uint32_t number);
    bool is_exit_expected(const Member& member, const ProcessExit& status,
                          const std::optional<Error>& start_error) const;
    void on_killed_inside_job(uint32_t number);
    void record_exit(uint32_t number, Member& member, ExitCode code);
    void check_resource_use(uint32_t number, const daemon::Node& node) const;
    void check_free_space(uint32_t number, const daemon::Node& node) const;
    void count_recoveries(Member& member, const daemon::Node& node);
    void check_topic_searches(uint32_t number, const daemon::TopicSearchCounts& counts);
    void trace(uint32_t number, std::string_view text);

    ClusterOptions options_;
    Random random_;
    snapshot::Genesis genesis_;
    uint32_t source_members_;                       // machines 1 to this number belonged to the source cluster
    std::vector<std::unique_ptr<Member>> members_;  // [0] unused
    InvariantChecker checker_;
    std::optional<HistoryRecorder> recorder_;
    uint64_t restarts_ = 0;
    bool is_divergence_expected_ = false;
};

}  // namespace raftd::sim
