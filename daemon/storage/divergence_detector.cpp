#include "daemon/storage/divergence_detector.h"

#include <bit>

#include "base/check.h"
#include "base/format.h"
#include "base/uuid.h"

namespace raftd::daemon {
namespace {

// These limits keep one memory check within a few milliseconds.
constexpr uint64_t kCheckBytesMax = 4u << 20;
constexpr uint64_t kCheckEntriesMax = 4096;

}  // namespace

void DivergenceDetector::on_append_rejected(NodeId from, const PeerMessage& message, Replica::AcceptResult outcome) {
    // Only a leader with a bug, or one that was downgraded after the raise, splits an atomic append.
    const uint64_t count = ++context_.counters.chain_mismatches;
    if (outcome == Replica::AcceptResult::split_append) {
        const Index last = message.entries.back().id.index;
        if (std::has_single_bit(count))
            context_.log(LogLevel::error, "append_split")("peer", raw(from))("index", raw(last));
        return;
    }

    // The frame was intact, so either the two logs differ or one of the members has corrupt memory. Later responses
    // tell the leader which local entry its entries did not continue.
    const auto& append = std::get<raft::msg::AppendEntries>(message.message);
    std::optional<Index> keep = replica_.core().preview_append(append, message.entries);
    std::optional<LogPoint> point = keep ? replica_.point_at(*keep) : std::nullopt;
    if (point) dispute_ = Dispute{append.term, *point};

    // The leader keeps retransmitting, so only the 1st, 2nd, 4th, 8th and so on rejection is logged and investigated.
    bool chain = outcome == Replica::AcceptResult::bad_chain;
    if (!std::has_single_bit(count)) return;
    context_.log(LogLevel::error, chain ? "append_chain_mismatch" : "append_body_bad")("peer", raw(from))(
        "index", raw(append.prev.index) + 1)("my_index", point ? raw(point->index) : 0)(
        "my_chain", point ? to_hex(point->chain) : "")("seen", count);

    // The fault may be this member's, so it verifies its own entries before the disputed point.
    if (!point) return;
    Index first = replica_.buffer().first();
    if (raw(*keep) > kCheckEntriesMax) first = std::max(first, *keep - kCheckEntriesMax);
    check_memory(first, *keep, "the leader's entries did not match the local hash chain");
}

void DivergenceDetector::fill_trailer(proto::Trailer& trailer, const LogPoint& committed) const {
    bool disputed = dispute_ && dispute_->term == replica_.core().term();
    const LogPoint& at = disputed ? dispute_->at : committed;
    trailer.chain_index = raw(at.index);
    trailer.chain = at.chain;
    if (disputed) trailer.flags |= proto::kTrailerChainMismatch;

    if (const auto& digests = snapshotter_.state_digests(); !digests.empty()) {
        trailer.archive_end = raw(digests.rbegin()->first);
        trailer.state_digest = digests.rbegin()->second;
    }
}

bool DivergenceDetector::check_trailer(NodeId from, Term term, const proto::Trailer& trailer,
                                       const LogPoint& committed) {
    compare_states(from, trailer);

    const raft::Core& core = replica_.core();
    const bool disputes = (trailer.flags & proto::kTrailerChainMismatch) != 0;
    const Index at{trailer.chain_index};
    // In its own term, a leader has every committed entry and every entry that a follower can dispute, so a point
    // beyond its log proves a divergence. Any other member can compare only committed entries.
    if (core.role() != raft::Role::leader || core.term() != term) {
        if (disputes || at > committed.index) return true;  // the logs may legitimately differ
    } else if (at > core.last()) {
        report_divergence(from, replica_.buffer().end(), trailer.chain);
        return false;
    }

    // Only points in memory are compared.
    std::optional<LogPoint> local = replica_.point_at(at);
    if (!local) return true;
    if (local->chain != trailer.chain) {
        report_divergence(from, *local, trailer.chain);
        return false;
    }

    // The logs agree up to the disputed point, so the entries that the follower has rejected may be corrupt here.
    if (disputes) check_memory(at + 1, core.last(), "a follower rejected the entries");
    return true;
}

void DivergenceDetector::report_divergence(NodeId from, const LogPoint& local, uint64_t chain) {
    ++context_.counters.chain_mismatches;
    if (context_.counters.chain_mismatches == 1)
        context_.log(LogLevel::error, "history_differs")("peer", raw(from))("index", raw(local.index))(
            "chain", to_hex(local.chain))("peer_chain", to_hex(chain));
    context_.divergent.insert(from);
    if (replica_.core().role() == raft::Role::leader)
        replica_.step(context_.now, raft::ev::ChainMismatch{from, local.index});
}

/// Compares the state digests at the peer's last archive boundary. Boundaries are part of the state, so a
/// peer's boundary inside a local archive is also a mismatch.
void DivergenceDetector::compare_states(NodeId from, const proto::Trailer& trailer) {
    const Index end{trailer.archive_end};
    const auto& newest = files_.current();
    const auto* archive = newest ? snapshot::find_archive(newest->archives, end) : nullptr;
    const auto& digests = snapshotter_.state_digests();
    const auto it = digests.find(end);
    const uint64_t local = it != digests.end() ? it->second : 0;

    // A digest of 0 is unknown, and differs from nothing.
    const bool same_end = archive == nullptr || archive->last() == end;
    const bool digests_differ = local != 0 && trailer.state_digest != 0 && local != trailer.state_digest;
    if (same_end && !digests_differ) return;

    context_.divergent.insert(from);
    if (!state_mismatches_.emplace(from, end).second) return;
    context_.log(LogLevel::error, "states_differ")("peer", context_.name_of(from))("entry", raw(end))(
        "my_digest", to_hex(local))("peer_digest", to_hex(trailer.state_digest))(
        "hint", "raftctl verify --deep shows which members differ");
}

bool DivergenceDetector::check_snapshot(NodeId from, const snapshot::SnapshotManifest& offered) {
    if (!files_.current()) return true;
    const LogPoint& local = files_.current()->at;
    const auto* remote = snapshot::find_archive(offered.archives, local.index);
    if (remote == nullptr || remote->end == local) return true;
    report_divergence(from, local, remote->end.chain);
    return false;
}

void DivergenceDetector::add_alarms(std::vector<std::string>& alarms) const {
    if (context_.counters.chain_mismatches != 0) alarms.push_back(format_alarm(AlarmKind::chain_mismatch));
    for (const auto& [id, entry] : state_mismatches_)
        alarms.push_back(
            format_alarm(AlarmKind::state_mismatch, fmt::format("member={} entry={}", context_.name_of(id), entry)));
}

/// Verifies the buffered entries from `first` to `last` and exits if one is corrupt. Entries in files are
/// verified whenever they are read.
void DivergenceDetector::check_memory(Index first, Index last, const char* reason) const {
    const LogBuffer& buffer = replica_.buffer();
    first = std::max(first, buffer.first());
    last = std::min(last, buffer.last());
    if (first > last) return;
    last = buffer.last_within(first, last, kCheckBytesMax);

    if (auto bad = buffer.find_corrupt(first, last))
        fatal(ExitCode::diverged,
              fmt::format("entry {} is corrupt in this member's memory ({}); detected because {}", bad->first,
                          text_of(bad->second), reason),
              "test this machine's memory before restarting the member");
}

}  // namespace raftd::daemon
