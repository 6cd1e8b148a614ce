// The heart: carries out what the core asks for, once a turn, in the one safe order (numbered in pump.cpp).
// Loop thread only.
#pragma once

#include <deque>
#include <string>
#include <vector>

#include "daemon/clients/append.h"
#include "daemon/clients/tail.h"
#include "daemon/files/chain_watch.h"
#include "daemon/health.h"
#include "daemon/log/apply.h"
#include "daemon/log/log_reader.h"
#include "daemon/peers/follower_times.h"
#include "daemon/peers/peers.h"

namespace raftd::daemon {

class Pump {
public:
    Pump(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Applier& applier, Peers& peers,
         ChainWatch& chains, Appends& appends, Tails& tails, Health& health, FollowerTimes& times);

    /// Carries out all that the core asks for. Call once a turn, after every ready event has been stepped.
    void turn();
    /// The log has synced everything up to `id`: tells the core, then sends the answers that waited for it.
    void durable(WriteId id);
    /// A peer's append; parked while a point of the log is read for it.
    void append_from(NodeId from, PeerMessage message);

    /// How the last requested transfer ended; returned once.
    std::optional<raft::Output::TransferEnd> take_transfer_end() {
        return std::exchange(transfer_end_, std::nullopt);
    }
    /// The leader's log begins after the entries needed here: a snapshot must be fetched from it.
    std::optional<raft::Output::Install> take_install() { return std::exchange(install_, std::nullopt); }
    /// There is more to do: run another turn at once.
    bool more() const { return more_; }

private:
    struct Parked {
        WriteId after;
        NodeId to;
        Term term;
        raft::msg::Any message;
        Instant since;
    };
    struct FetchedRun {
        NodeId to;
        Term term;  // of the leadership that asked for it: a later one may have other entries there
        Index first, last;
        Slice entries;
    };

    bool perform();
    void write(const raft::Output::Write& write);
    void send(const raft::Send& send);
    void park(const raft::Send& send);
    void send_now(NodeId to, const raft::msg::Any& message, Duration held = {});
    void send_append(NodeId to, const raft::msg::Append& append);
    bool fetch(const raft::Output::Fetch& fetch);
    void fetched(uint64_t id, NodeId to, Term term, const wal::ReadResult& result);
    void send_late(NodeId to, raft::msg::Append append, const wal::ReadResult& result);
    void point_read(const wal::ReadResult& result);
    bool want(const raft::Output::Want& want);
    void begin_log_again(const EntryId& at);
    void advance_commit(Index commit);
    void end_reads();
    void role_changed(const raft::Output::RoleChange& role);

    Context& context_;
    Replica& replica_;
    wal::Wal& wal_;
    LogReader& reader_;
    Applier& applier_;
    Peers& peers_;
    ChainWatch& chains_;
    Appends& appends_;
    Tails& tails_;
    Health& health_;
    FollowerTimes& times_;

    raft::Output output_;
    std::optional<raft::Output::TransferEnd> transfer_end_;
    std::optional<raft::Output::Install> install_;
    WriteId durable_{};
    std::deque<Parked> parked_;  // by write id
    std::vector<FetchedRun> fetched_;
    std::set<NodeId> late_readers_;         // followers whose next message waits for a read from files
    std::vector<Slice> slices_;             // scratch
    Instant committed_read_at_{INT64_MIN};  // not before; kNever: that read is under way
    struct Waiting {
        NodeId from;
        PeerMessage message;
    };
    std::optional<Waiting> waiting_append_;
    bool readers_told_ = false;
    bool more_ = false;
};

}  // namespace raftd::daemon
