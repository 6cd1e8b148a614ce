// One member: owns everything, and everything enters by handle(). The same object code runs over lib/io/asio
// and in the simulator. Loop thread only. Read next: daemon/pump.h, docs/tour.md.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "conf/reload.h"
#include "conf/settings.h"
#include "daemon/state/state.h"
#include "io/world.h"
#include "raft/core.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::daemon {

class FaultInjector;

struct NodeOptions {
    conf::NodeSettings settings;  // data_dir is the member's data directory
    std::optional<conf::ClusterSpec>
        cluster_spec;          // cluster.toml, if there is one: the directory must belong to it
    std::string peer, client;  // this member's addresses until a configuration names it
    std::string version;       // of the program, for status
    uint64_t pid = 0;
    std::optional<Principal> principal{};      // whom this member's certificate names; nothing: no TLS
    int64_t certificates_expiry_s = 0;         // since 1970: when the first of them expires
    std::vector<std::string> reload_errors{};  // why, by Node::set_reload_errors()
    bool simulated = false;                    // small segments, no unix socket
    uint64_t first_segment_bytes = 4u << 20;
    snapshot::StoreFactory* store_factory = nullptr;  // of the replicated state; nothing: kept in memory only
    StateLimits state_limits{};                       // equal on all members
    bool prefer_archives = false;              // simulated: reads archives where segments would do as well
    uint32_t transfer_chunk_bytes = 1u << 20;  // of a snapshot's files, asked for at once
    bool black_box = true;  // keep the last events of the core; a seed repeats a simulation anyway
};

class ConfigHistory;

class Node : public io::Handler {
public:
    /// Reads the data directory and recovers the log (blocking). Errors: damaged, conflict, not_found,
    /// too_new, io; the text says what, where and what to do. A directory that is refused stays as it was.
    static Result<std::unique_ptr<Node>> open(io::World& world, const NodeOptions& options);
    ~Node() override;

    /// Returns the peer address and the client address that start() listens on. Fails with Errc::conflict if
    /// this node is no longer a member, or with Errc::bad_input if an address would be exposed without TLS.
    Result<std::vector<std::string>> listen_addresses() const;
    /// Listens, writes the boot number and dials. Errors: conflict (not a member any more), bad_input
    /// (address in use), io.
    Result<void> start();
    /// Applies those changed settings that a running member can take; returns what it did.
    conf::ReloadResult reload(const conf::NodeSettings& new_settings);
    /// Certificates were read again; see NodeOptions. Errors: bad_input (another member's).
    Result<void> set_certificate(const Principal& principal, int64_t expiry_s);
    /// Why changed files couldn't be taken, each an alarm until this is called again; none: all were.
    void set_reload_errors(std::vector<std::string> errors);
    const conf::NodeSettings& settings() const;
    void handle(io::Event& event) override;
    void end_turn(Instant now) override;
    /// A graceful stop (io::Stop) has finished: everything answered, closing marker written.
    bool is_stopped() const;

    /// Memory that grows with load, in bytes; settings bound each.
    struct MemoryUsage {
        uint64_t admitted;     // of clients' appends, not yet answered
        uint64_t buffer;       // of recent entries; those not on disk yet are kept whatever their bound
        uint64_t not_durable;  // of those
        uint64_t run_max;      // what the buffer frees at once, at most
        uint64_t in_flight;    // sent to the follower that has most and not answered
    };
    MemoryUsage memory_usage() const;

    /// For checkers and the black box.
    const raft::Core& core() const;
    LogPoint log_end() const;                            // after the last entry of the core's log
    std::optional<LogPoint> log_at(Index index) const;   // after that entry, while it is in memory
    const State& state() const;                          // the replicated state, as far as it is applied
    const ConfigHistory& config_history() const;         // the configurations of the log
    const snapshot::SnapshotManifest* snapshot() const;  // in force; nothing: the genesis
    bool has_divergent_member() const;                   // and so lets nothing be trimmed
    bool has_holes() const;                              // a range of its log is damaged
    struct RepairCounts {
        uint64_t holes = 0, files = 0;  // of its log; of its snapshot
    };
    RepairCounts repair_counts() const;  // since the start
    std::string dump() const;            // `raftctl debug dump`
    std::vector<std::byte> black_box() const;
    FaultInjector& faults();  // of its links, whatever the settings allow; for simulations

private:
    struct Impl;
    explicit Node(std::unique_ptr<Impl> impl);
    std::unique_ptr<Impl> impl_;
};

}  // namespace raftd::daemon
