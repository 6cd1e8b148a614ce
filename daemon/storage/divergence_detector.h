// Whether the members' logs are the same, by (index, chain), which names the whole prefix (H15), and whether
// their replicated states are, where an archive ended (H13). What archives hold follows from the log, and
// each member reads its own back against the chain (daemon/storage/scrubber.h).
//
// Three places compare logs: a follower at the first new entry of each append; a member that gets an answer,
// at the point its trailer names; and a leader at its own memory, when a follower can't take what it sends. A
// mismatch is an alarm, and a leader doesn't count what such a follower acknowledges: of what its base
// covers, that one has seen no more than index and term. A leader exits with 22 when so many contradict it
// that it has no majority left, and so does a member whose own memory doesn't verify: nothing that it says
// can be trusted. Of three, one member that differs stops no other. Loop thread only.
#pragma once

#include <optional>

#include "daemon/log/replica.h"
#include "daemon/storage/compaction.h"
#include "proto/peer.h"

namespace raftd::daemon {

class DivergenceDetector final : public Component {
public:
    /// While what is committed differs, nothing is trimmed. An append that doesn't fit is no such difference:
    /// it may have been damaged on its way.
    DivergenceDetector(Context& context, Replica& replica, const Compaction& compaction)
        : Component(context), context_(context), replica_(replica), compaction_(compaction) {}

    /// An append whose first new entry doesn't fit my log, or isn't what its own checksums say: nothing of it
    /// was taken. From now on my answers say where the leader's log doesn't continue mine.
    void on_append_rejected(NodeId from, const PeerMessage& message, Replica::AcceptResult outcome);
    /// New entries of the leader were taken: there is nothing to dispute.
    void on_append_accepted() { dispute_.reset(); }

    /// What my answers say of my log: at `committed`, or where it is disputed.
    void fill_trailer(proto::Trailer& trailer, const LogPoint& committed) const;
    /// An answer of `from`, sent in `term`. `committed`: up to where my log is known to be committed. False:
    /// the other log is known to be another one.
    bool check_trailer(NodeId from, Term term, const proto::Trailer& trailer, const LogPoint& committed);

    /// Whether a snapshot that `from` offers has the history of my archives.
    bool check_snapshot(NodeId from, const snapshot::SnapshotManifest& offered);

    void add_alarms(std::vector<std::string>& alarms) const override;

private:
    /// Where a leader's entries should follow an entry of mine, and don't.
    struct Dispute {
        Term term;  // of the leader: in another one it says nothing
        LogPoint at;
    };
    void report_divergence(NodeId from, const LogPoint& local, uint64_t chain);
    void compare_states(NodeId from, const proto::Trailer& trailer);
    void check_memory(Index first, Index last, const char* reason) const;

    Context& context_;
    Replica& replica_;
    const Compaction& compaction_;
    std::optional<Dispute> dispute_;
    std::map<NodeId, Index> state_mismatches_;  // who had another one first at this entry
};

}  // namespace raftd::daemon
