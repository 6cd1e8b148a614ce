// The whole interface of the core on one screen: what goes in (Event), what comes out (Output).
// The core is a value: no I/O, threads, clock, logging, globals or payload bytes. It knows term runs and the
// sizes of in-flight entries only; what is older it asks for (Output::fetch -> ev::Fetched).
// What the caller owes, in order: raft/README.md. Who performs outputs: daemon/pump.cpp.
#pragma once

#include <optional>
#include <span>
#include <utility>
#include <variant>
#include <vector>

#include "base/configuration.h"
#include "base/entry.h"
#include "base/instant.h"
#include "raft/message.h"
#include "raft/options.h"

namespace raftd::raft {

/// What the core needs to know of an entry. `membership` is set only for entries of that kind and must
/// live until step returns.
struct EntryMeta {
    EntryId id;
    uint32_t bytes = 0;  // encoded: header and body
    const Configuration* membership = nullptr;
};
/// What this member's own disk allows it to do. hole_first 0: no hole. The terms of entries in [hole_first,
/// terms_known_from) aren't known; terms_known_from 0: all terms are known.
struct Health {
    bool can_vote = true, can_lead = true, can_ack = true;
    Index hole_first{};
    Index terms_known_from{};
    bool can_accept_appends = true;  // false if the disk is too full for clients' appends or the log is gone
    bool operator==(const Health&) const = default;
};
/// What a member finds on its disk at a start, all of it durable. `base` is the entry before the log's first
/// (genesis or snapshot); `configs` has the base's configuration, then each in the log, in order.
struct RecoveredState {
    HardState hard;
    EntryId base;
    std::span<const TermRun> runs;
    Index last;
    std::span<const ConfigEntry> configs;
    Health health;
    uint64_t boot = 0;  // this start's number: makes read ids unique over restarts
    /// The highest id that any member ever had, as far as the snapshot and the replicated state know: ids
    /// never return. The configurations of the log are counted by the core itself.
    NodeId max_member_id{};
    /// Up to here the log is known to be committed: what a snapshot covers. Below it `base` says so by
    /// itself.
    Index commit{};
};

namespace ev {
/// deadline() has passed, or may have; harmless otherwise.
struct Tick {};
/// Entries made by this leader; ids are consecutive from next_id(). Refused (Taken) when it doesn't lead.
struct Propose {
    std::span<const EntryMeta> entries;
};
/// Begins a membership change. Call check_change() first. The core requests the entries through
/// Output::proposal. If the voters change, a write check comes first, and the change is dropped if that check
/// fails.
struct ProposeMembership {
    Configuration target;
};
struct Message {
    NodeId from;
    msg::Any message;
    std::span<const EntryMeta> entries;  // of an Append: from prev.index + 1 on, consecutive
};
/// The write `id` and all before it are synced.
struct Durable {
    WriteId id;
};
enum class FetchStatus : uint8_t { ok, compacted, corrupt };
/// Answer to Output::FetchRequest: entries [first, last] of `bytes` together are at hand to be sent to `to`.
struct Fetched {
    uint64_t id;
    NodeId to;
    Index first, last;
    uint64_t bytes;
    FetchStatus status;
};
/// Bulk bytes of an install came in from a member that is in that term. If it leads, it counts as heard.
struct SnapshotProgress {
    NodeId from;
    Term term;
};
/// A snapshot was installed: CURRENT is renamed and synced. Ask Core::can_install before.
struct SnapshotInstalled {
    EntryId last_included;
    Configuration members;
    NodeId max_member_id{};  // as in Restart
};
/// The log's files up to here are about to be removed.
struct Compacted {
    EntryId upto;
};
/// The connection to a peer came up or ended. The leader's closed one is a hint to pre-vote soon.
struct LinkChanged {
    NodeId peer;
    bool up;
};
/// From the peer's answer trailers: intact, has room, disk makes progress.
struct PeerHealth {
    NodeId id;
    bool can_lead;
};
using raft::Health;  // mine has changed
/// Damaged entries [first, last] are there again: their terms, and the configurations among them. Both may
/// have been unknown until now. Live until step returns.
struct Repaired {
    Index first, last;
    std::span<const TermRun> runs;
    std::span<const ConfigEntry> configs;
};
struct TransferLeadership {
    NodeId to;
};
/// To a leader: `from` holds other bytes at `at` than this member's log, by chain and in a good frame (H15).
/// Once a majority says so, the leader steps down and Output::diverged names the entry.
struct ChainMismatch {
    NodeId from;
    Index index;
};
/// A linearizable read begins; ends in Output::reads or reads_failed.
struct Read {
    ReadId id;
};
/// Whether a reader here waits for the commit index to move (a tail at the end): then the leader is asked to
/// send it at once instead of with its next message.
struct ReadersWaiting {
    bool waiting;
};
}  // namespace ev

struct Event {
    Instant now;
    std::variant<ev::Tick, ev::Propose, ev::ProposeMembership, ev::Message, ev::Durable, ev::Fetched,
                 ev::SnapshotProgress, ev::SnapshotInstalled, ev::Compacted, ev::LinkChanged, ev::PeerHealth,
                 ev::Health, ev::TransferLeadership, ev::Read, ev::ReadersWaiting, ev::ChainMismatch,
                 ev::Repaired>
        payload;
};

/// A message to be sent once write `after` is durable (0: at once).
/// An Append's entries are [prev.index + 1, last] of the log as it is when collect returns, or what Fetched
/// named.
struct OutgoingMessage {
    NodeId to;
    msg::Any message;
    WriteId after_write;
};

/// All that is owed since the last collect. The caller performs it in the order of daemon/pump.cpp.
struct Output {
    /// Make durable: `hard`, and the entries (keep_upto, last] in place of all after keep_upto. At most one a
    /// collect; write ids rise by one. keep_upto < the end of an earlier write: a truncation.
    struct Write {
        WriteId id;
        HardState hard;
        Index keep_upto;
        Index last;
    };
    /// Build this entry and Propose it within the same turn.
    struct ProposalRequest {
        Term term;
        EntryKind kind;  // noop or membership
        Configuration membership;
    };
    /// Have entries from `first` on, at most bytes_max of them (at least one), ready for a send to `to`.
    struct FetchRequest {
        uint64_t id;
        NodeId to;
        Index first;
        uint64_t bytes_max;
    };
    struct InstallRequest {
        NodeId from;
        EntryId last_included;
    };
    struct RoleChange {
        Term term;
        NodeId leader;  // 0: not known
        bool is_leader;
    };
    enum class TransferResult : uint8_t { done, timed_out, ineligible, lost_leadership };

    std::optional<EntryId> reset;  // before write: the log was replaced and begins after this
    std::optional<Write> write;
    std::optional<ProposalRequest> proposal;
    std::vector<OutgoingMessage> send;
    std::vector<FetchRequest> fetch;
    std::optional<InstallRequest> install;
    Index commit{};   // always set
    Index durable{};  // always set; of the log as it is now. Apply only up to min(commit, durable)
    std::optional<Index> in_doubt_after;  // stepped down: own proposals after this have an unknown outcome
    std::vector<std::pair<ReadId, Index>> reads;  // answer once this much is committed and delivered here
    std::vector<ReadId> reads_failed;             // nothing was read: try again
    std::optional<ConfigEntry> membership;        // new in force: appended, rolled back, installed
    std::optional<RoleChange> role;
    std::optional<TransferResult> transfer;
    std::optional<Index> diverged;  // the leader contradicts this entry, which is committed here (H6), or, to
                                    // a leader, a majority does (H15); nothing was changed: stop (exit 22)

    void clear() {
        reset.reset(), write.reset(), proposal.reset(), install.reset(), in_doubt_after.reset();
        membership.reset(), role.reset(), transfer.reset(), diverged.reset();
        send.clear(), fetch.clear(), reads.clear(), reads_failed.clear();
    }
};

/// Why a change of membership can't begin now.
enum class ChangeRefusal : uint8_t {
    not_leader,
    no_commit_in_term,   // nothing of the present term is committed yet
    in_progress,         // another change, or a transfer of leadership
    would_lose_quorum,   // too few voters answer, of the present configuration or of the new one
    not_caught_up,       // a new voter lags, or doesn't answer
    id_reused,           // a new member's id isn't above all that were ever used
    too_many_members,    // grows beyond voters_max or members_max
    malformed,           // not in order of id, no voter, a voter to be promoted, already joint
    would_stop_appends,  // appends work now, but would depend on a voter that cannot accept them
};

}  // namespace raftd::raft
