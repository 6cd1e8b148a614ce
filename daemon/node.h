// The top-level object of a cluster member. The same code runs on lib/io/asio and in the simulator. Loop
// thread only. See also daemon/pump.h and docs/internals/tour.md.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "conf/reload.h"
#include "conf/settings.h"
#include "daemon/key_report.h"
#include "io/world.h"
#include "raftd/raft.h"
#include "snapshot/snapshot_dir.h"
#include "state/state.h"

namespace raftd::daemon {

class FaultInjector;
class KeyIndex;

/// The settings and process-level inputs of a Node.
struct NodeOptions {
    conf::NodeSettings settings;  // data_dir is the member's data directory
    /// The contents of cluster.toml, if present. The data directory must belong to this cluster.
    std::optional<conf::ClusterSpec> cluster_spec;
    std::string peer, client;                  // addresses to use until a configuration includes this member
    std::string version;                       // the program version reported in the status
    bool accepts_joins = false;                // as leader, admit blank volumes without an operator
    std::optional<Principal> principal{};      // the identity in this member's certificate; unset without TLS
    int64_t certificates_expiry_s = 0;         // the earliest certificate expiry, in Unix time
    int64_t certificates_warning_s = 0;        // when the alarm about that expiry starts, in Unix time
    std::vector<std::string> reload_errors{};  // see Node::set_reload_errors()
    bool simulated = false;                    // enables extra checks and disables the admin socket
    Duration disk_check_interval{};            // between tests of whether the disk has failed; 0 turns them off
    Duration wal_idle_time{};                  // after which an idle log releases its unneeded files; 0 keeps them
    uint64_t first_segment_bytes = 2u << 20;
    state::StoreFactory* store_factory = nullptr;  // if null, the state is kept only in memory
    state::StateLimits state_limits{};             // must be identical on all members
    bool prefer_archives = false;                  // simulator only: read archives even if segments exist
    bool rebuild_topic_rows = true;                // simulator only: if false, readers scan as they do during a rebuild
    uint32_t transfer_chunk_bytes = 1u << 20;      // bytes per request when fetching snapshot files
    /// A turn stops applying entries at this total of ApplyResult::work, which takes about 5 ms. The limit must allow
    /// io::kTurnEventsMax batches, or the state could fall behind the appends.
    uint64_t turn_work_max = 50'000;
    bool black_box = true;  // record the core's recent events; simulations can replay from a seed instead
    KeyIndexLimits key_index{};
    /// Random bits that nothing else reveals, for the secret of a new key index. If zero, only the seed determines it.
    snapshot::KeySecret key_entropy{};
};

class ConfigHistory;
struct TopicSearchCounts;

/// One cluster member. Owns all of the member's components and receives every I/O event through handle().
class Node : public io::Handler {
public:
    /// Opens the data directory and recovers the log and the state. Blocks on I/O. Fails with Errc::damaged,
    /// conflict, not_found, too_new, bad_input or io. A data directory that is rejected is left unmodified.
    static Result<std::unique_ptr<Node>> open(io::World& world, const NodeOptions& options);
    ~Node() override;

    /// Returns the peer address and the client address that start() listens on. Fails with Errc::conflict if
    /// no peer address is known, as for a removed member. Fails with Errc::bad_input for a non-loopback
    /// address without TLS, unless `[listen] exposure` is "unencrypted", and for a certificate of another host.
    Result<std::vector<std::string>> listen_addresses() const;
    /// Starts listening, records this boot in the data directory, and starts connecting to the peers. Fails
    /// with Errc::conflict if no peer address is known, Errc::bad_input if an address cannot be used, or
    /// Errc::io. A failure to listen on admin.sock is only logged.
    Result<void> start();
    /// Returns this member with the addresses that it advertises until it restarts. Requires: start() has succeeded.
    const state::MemberInfo& self() const;
    /// Applies the changed settings that can be reloaded at run time. Returns which settings were applied and
    /// which require a restart.
    conf::ReloadResult reload(const conf::NodeSettings& new_settings);
    /// Checks the identity of a reloaded certificate, and records when it expires and when to warn about that, in
    /// seconds since the Unix epoch. Fails with Errc::bad_input unless the certificate identifies this member.
    Result<void> set_certificate(const Principal& principal, int64_t expiry_s, int64_t warning_s);
    /// Sets the errors of the last reload. Each error is reported as an alarm until the next call.
    void set_reload_errors(std::vector<std::string> errors);
    const conf::NodeSettings& settings() const;
    void handle(io::Event& event) override;
    void end_turn(Instant now) override;
    /// Returns true once the shutdown requested by io::Stop has finished and the process may exit.
    bool is_stopped() const;

    /// Memory usage that grows with load, in bytes. Each value is bounded by a setting.
    struct MemoryUsage {
        uint64_t admitted;     // client appends that are awaiting a response
        uint64_t buffer;       // the log buffer; entries that are not yet durable may exceed the limit
        uint64_t not_durable;  // the part of `buffer` that is not yet durable
        uint64_t run_max;      // the chunk size, which is the unit in which the buffer frees memory
        uint64_t in_flight;    // the largest amount of unacknowledged data sent to any follower
    };
    MemoryUsage memory_usage() const;

    // Inspection, mainly for tests and the simulator's checkers.
    const raft::Core& core() const;
    /// Returns the log point after the last entry, whether or not that entry is committed.
    LogPoint log_end() const;
    /// Returns the log point up to which readers and the applier may proceed. It can lag behind the core's commit
    /// index.
    LogPoint commit_point() const;
    /// Returns the log point after entry `index`, or std::nullopt if that point is not in memory.
    std::optional<LogPoint> log_at(Index index) const;
    /// Returns the encoded entry `index`, which must be in memory.
    Slice log_entry(Index index) const;
    /// Returns the replicated state as of the last applied entry.
    const state::State& state() const;
    const ConfigHistory& config_history() const;
    /// Returns the manifest of the current snapshot, or nullptr if there is no snapshot yet.
    const snapshot::SnapshotManifest* snapshot() const;
    /// Returns an entry such that no file of this member has a record that was due for erasure as of that entry.
    Index erased_index() const;
    /// Returns true if another member's log or state has diverged, which suspends trimming.
    bool has_divergent_member() const;
    /// Returns true if the log has corrupt ranges that have not been repaired.
    bool has_holes() const;
    /// The number of log holes and snapshot files that were repaired since startup.
    struct RepairCounts {
        uint64_t holes = 0, files = 0;
        uint64_t snapshots_installed_in_place = 0, adoptions = 0;  // see daemon/storage/snapshot_installer.h
    };
    RepairCounts repair_counts() const;
    const TopicSearchCounts& topic_search_counts() const;
    KeyIndexReport key_index_report() const;
    KeyIndex& key_index();
    /// Returns the text that `raftctl debug dump` prints.
    std::string dump() const;
    /// Returns the recording of the Raft core's recent events, or an empty vector if recording is disabled.
    std::vector<std::byte> black_box() const;
    /// Returns the fault injector for peer links, even if the settings forbid faults. For the simulator.
    FaultInjector& faults();

private:
    /// Asserts the invariants of every part of the member, and returns true. They hold at the end of each turn.
    bool check_invariants() const;

    struct Impl;
    explicit Node(std::unique_ptr<Impl> impl);
    std::unique_ptr<Impl> impl_;
};

}  // namespace raftd::daemon
