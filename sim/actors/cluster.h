// The members of a simulated cluster: machines with their disks and clocks, and the real Node on each,
// started, killed, stopped, cut from power, paused. A member that goes down on purpose comes back when asked;
// one that ends itself comes back by itself when that was to be expected (an injected failed sync), else the
// run has failed. More machines can be made while it runs, as `member add` makes a new member's directory.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "daemon/node.h"
#include "sim/actors/context.h"
#include "sim/checks/history_recorder.h"
#include "sim/checks/invariant_checker.h"
#include "sim/world/store.h"
#include "snapshot/datadir/data_dir.h"
#include "wal/wal.h"

namespace raftd::sim {

struct ClusterOptions {
    uint32_t members = 3;               // at first
    std::vector<uint8_t> priorities{};  // of the first members, in order; 0 where none is given
    Duration heartbeat = milliseconds(100), election_timeout = seconds(1);
    uint64_t segment_bytes = 64u << 10;
    uint64_t buffer_bytes = 256u << 10;
    uint64_t wal_keep_bytes = 64u << 20;
    uint64_t transfer_keep_bytes = 1u << 30;
    uint64_t disk_bytes = UINT64_MAX;    // if set, free space must never fall below disk_free_reserve
    uint64_t read_bytes_per_second = 0;  // see DiskModel
    uint32_t disk_free_min = 2, disk_free_reserve = 1;  // in segments
    uint64_t scrub_rate = 0;
    bool archives_first = false;
    uint32_t transfer_part_bytes = 4096;
    uint64_t transfer_rate = 1u << 30;
    uint64_t batch_bytes_max = 64u << 10, in_flight_bytes_max = 256u << 10;
    uint64_t append_queue_bytes_max = 64u << 20;
    bool use_tls = false;  // members and clients show certificates, as with TLS
    daemon::StateLimits state{.producers_max = 64,
                              .results_each_max = 128,
                              .results_total_max = 1024,
                              .producer_idle_ms = 5000,
                              .archive = {.bytes = 64u << 10, .entries = 256}};
};

class Cluster : public SimActor {
public:
    Cluster(SimContext& context, const ClusterOptions& options);
    /// Restored from a backup of a cluster of members 1 to `former`: its own have the numbers after them. The
    /// last of them may be restored from `other_save`, by mistake: the others must refuse it for good.
    Cluster(SimContext& context, const ClusterOptions& options, const std::string& backup,
            uint32_t source_members, const std::string& other_backup = {});
    ~Cluster() override;

    static constexpr const char* kDataDir = "/data";
    uint32_t count() const { return static_cast<uint32_t>(members_.size()) - 1; }
    /// Of the machine: what its addresses begin with. Its member has another name when it replaced one.
    static std::string name_of(uint32_t member) { return "n" + std::to_string(member); }
    std::vector<std::string> names() const;
    /// The number of the next machine; a member's id is its machine's number.
    uint32_t next_number() const { return count() + 1; }
    /// A machine for a member that is to join, not started: its directory is made from the cluster's genesis.
    uint32_t add_member(const snapshot::Genesis& genesis, const std::string& member_name);
    const std::string& member_name(uint32_t member) const { return members_[member]->name; }
    /// Where it listens, or will after its next start.
    const std::string& peer_address(uint32_t member) const { return members_[member]->peer; }
    std::string client_address(uint32_t member) const { return name_of(member) + ":7002"; }
    /// From its next start on it listens there, as its settings say from now on.
    void set_peer_address(uint32_t member, const std::string& peer);
    /// It listens where the configurations that count say.
    bool is_reachable(uint32_t member) const;
    /// What decisions may have to be made under: the newest committed configuration, and later ones in any
    /// log that may still count.
    std::vector<const Configuration*> possible_configs() const;
    /// Where clients find its members by the newest configuration that is committed for good: what its file
    /// says, which is kept in step with each change.
    std::vector<std::string> committed_addresses() const;
    /// Machines that may still be used for something.
    std::vector<uint32_t> machines() const;
    InvariantChecker& checker() { return checker_; }
    Duration election_timeout() const { return options_.election_timeout; }

    /// Returns true if the disks have a fixed size for the whole run.
    bool has_sized_disks() const { return options_.disk_bytes != UINT64_MAX; }
    /// Gives the member's disk its normal size and speed.
    void reset_disk(uint32_t member);

    // Members are numbered from 1.
    void start(uint32_t member);
    void start_in(uint32_t member, Duration wait);
    void kill(uint32_t member);                                  // SIGKILL: the page cache survives
    void cut_power(uint32_t member, const CrashPolicy& policy);  // it doesn't
    void stop(uint32_t member);                                  // SIGTERM; down when it has finished
    void set_paused(uint32_t member, bool paused);
    bool is_up(uint32_t member) const { return members_[member]->process != nullptr; }
    bool is_paused(uint32_t member) const;
    bool is_stopping(uint32_t member) const { return is_up(member) && members_[member]->stopping; }
    /// Never comes back (damage that can't be repaired here).
    bool is_retired(uint32_t member) const { return members_[member]->retired; }
    const daemon::Node* node(uint32_t member) const;
    /// Its start is over, so it may have said something.
    bool is_serving(uint32_t member) const;
    /// What it is started with, but for its store.
    daemon::NodeOptions node_options(uint32_t member) const;
    daemon::FaultInjector& link_faults(uint32_t member);  // of the links of one that is up

    SimStorage& storage(uint32_t member) { return members_[member]->storage; }
    SimStoreDisk& store(uint32_t member) { return members_[member]->store; }
    DiskModel& disk(uint32_t member) { return members_[member]->disk; }
    ClockModel& clock(uint32_t member) { return members_[member]->clock; }
    /// A failed sync of this member is expected from now on: it ends with 20 and comes back.
    void expect_sync_failure(uint32_t member) { members_[member]->sync_failure_expected = true; }
    /// Why the last process that ended itself, or refused to start, did so.
    const std::string& last_exit_message(uint32_t member) const {
        return members_[member]->last_exit_message;
    }
    /// Its bits are rotten from now on: it may end with damage, now or at a later start.
    void expect_corruption(uint32_t member) { members_[member]->corruption_expected = true; }
    /// The power goes, and when it comes back there is an old image of its disk. It may start as often as it
    /// likes: the others must refuse it each time.
    void roll_back_disk(uint32_t member, const SimStorage& image);
    /// Its disk isn't what it should be: it takes no part in a healed core.
    bool is_corrupt_or_stale(uint32_t member) const {
        return members_[member]->corruption_expected || members_[member]->stale;
    }
    /// It ends and never comes back.
    void retire(uint32_t member);
    /// How many starts it has made.
    uint64_t start_count(uint32_t member) const { return members_[member]->start_count; }
    /// While off, members that end stay down (the liveness phase, where faults are permanent).
    bool auto_restart = true;

    /// What a start would find on this member's disk if its power were cut now, against what it promised.
    void check_recovery(uint32_t member);
    /// The same with this chance. The more segments there are, the smaller it is, since a look costs more.
    void maybe_check_recovery(uint32_t member, double chance);
    uint64_t restarts() const { return restarts_; }
    std::string dump(uint32_t member) const;

    void fire(uint32_t kind, uint64_t data) override;

private:
    enum Kind : uint32_t { start_member, clean_up, recovery_check, retry_listen };
    struct Process;
    struct Member {
        SimStorage storage;
        SimStoreDisk store;  // of the replicated state
        DiskModel disk;
        ClockModel clock;
        std::unique_ptr<Process> process;
        std::string name, peer;           // of the member; where it listens
        std::string last_exit_message{};  // why a process of it ended itself, or didn't start
        Incarnation incarnation;
        uint64_t start_count = 0;
        daemon::Node::RepairCounts repaired;  // by this process
        bool retired = false, sync_failure_expected = false, corruption_expected = false, stopping = false;
        bool readdressed = false;  // listens elsewhere than it was made to
        bool stale = false;        // runs on an old image of its disk, or on another backup than the others
        bool has_other_backup = false;  // that of another backup
        uint32_t rejected_starts = 0;   // of those runs
    };

    Cluster(SimContext& context, const ClusterOptions& options, const snapshot::Genesis& genesis,
            uint32_t source_members);
    void check_snapshot(uint32_t member, io::Files& files) const;
    void create_data_dir(uint32_t number, const snapshot::Genesis& genesis, Incarnation incarnation);
    snapshot::Genesis restore_data_dir(uint32_t number, const std::string& backup);
    void add_machine(const std::string& member_name, Incarnation incarnation);
    void issue_client_certificates();
    wal::Options wal_options(uint32_t member) const;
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
    void trace(uint32_t number, std::string_view text);

    ClusterOptions options_;
    Random random_;
    snapshot::Genesis genesis_;
    uint32_t source_members_;  // numbers of the former cluster: none of these machines is there
    std::vector<std::unique_ptr<Member>> members_;  // [0] unused
    InvariantChecker checker_;
    std::optional<HistoryRecorder> recorder_;
    uint64_t restarts_ = 0;
};

}  // namespace raftd::sim
