// The order of operations within a turn, on which safety depends (thesis 10.2; hazards H4, H5, H10):
//   1. All ready events have been passed to the core (daemon/node.cpp). Collect the core's output.
//   2. Reset the log if a snapshot replaced it, then submit the log write. The slowest step starts first.
//   3. Send the messages that do not depend on a sync: the leader's entries and pre-votes.
//   4. Defer the messages that depend on this member's term, vote or entries until that write is synced.
//   5. Start reading the entries that a follower needs and that are no longer in memory.
//   6. Propose any entry that the core requests, such as a new leader's no-op. This causes another round.
//   7. After stepping down, report this member's uncommitted entries as having an unknown outcome. This
//      must precede processing the new leader's commit index.
//   8. Advance the commit index: acknowledge appends, expose the entries to readers, and complete reads.
//      Propose the appends that have waited for the room that this makes, which causes another round.
//   9. Once per turn, apply the entries that are committed and locally durable (daemon/log/applier.h).
// When a sync completes, the core is notified first. The deferred messages are sent afterward, except for
// those from an earlier term.
#include "daemon/pump.h"

#include <algorithm>

#include "base/atomic_append.h"
#include "base/check.h"
#include "base/format.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {

namespace msg = raft::msg;
constexpr int kRoundsMax = 8;
constexpr Duration kCommitReadRetryDelay = milliseconds(100);

EntryHeader first_header_of(const wal::ReadResult& result) {
    EntryCursor cursor(result.entries.view());
    const EntryHeader* header = cursor.next();
    CHECK(header != nullptr);
    return *header;
}

}  // namespace

Pump::Pump(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Applier& applier, Peers& peers,
           DivergenceDetector& divergence, AppendService& appends, TailService& tails, HealthMonitor& health,
           FollowerLatencies& latencies, SendWindows& windows)
    : context_(context),
      replica_(replica),
      wal_(wal),
      reader_(reader),
      applier_(applier),
      peers_(peers),
      divergence_(divergence),
      appends_(appends),
      tails_(tails),
      health_(health),
      latencies_(latencies),
      windows_(windows) {
    context.committed = wal.base();
}

void Pump::turn() {
    has_more_work_ = false;

    // Executing the output can give the core new input, such as a proposal, and thus produce more output. The number of
    // rounds is limited so that new events are not kept waiting. Any remaining work gets the next turn.
    bool again = true;
    for (int round = 0; again && round < kRoundsMax; ++round) {
        replica_.flush_proposals();
        replica_.collect(output_);
        again = process_output();
    }
    has_more_work_ |= again;

    // Step 9. An entry is applied only once this member has synced it, or a crash could leave the state ahead of the
    // log (H5).
    has_more_work_ |= applier_.turn(std::min(context_.committed.index, output_.durable));

    // A follower normally learns a new commit index with the leader's next message. While local readers wait for
    // entries, the core asks the leader to send each commit index at once.
    has_more_work_ |= tails_.serve(context_.committed);
    if (tails_.has_waiters() != reported_readers_) {
        reported_readers_ = tails_.has_waiters();
        replica_.step(context_.now, raft::ev::ReadersWaiting{reported_readers_});
    }

    // An entry stays in memory until it is durable, even if the buffer is over its limit.
    replica_.release(output_.durable, context_.options.settings.log.buffer_bytes);
}

/// Performs steps 2 to 8 for output_. Returns true if the core received new input and needs another round.
bool Pump::process_output() {
    // If this log contradicts the cluster's, the member stops before it writes or sends anything (H6, H15).
    if (output_.diverged)
        fatal(ExitCode::diverged,
              fmt::format("entry {} of this member's log conflicts with the cluster's log; nothing was changed",
                          *output_.diverged),
              "compare the members with raftctl verify before you continue");

    // Steps 2 to 5. The write starts first, so that the local sync overlaps with the followers' work.
    bool stepped = false;
    if (output_.reset) reset_log(*output_.reset);
    if (output_.write) write(*output_.write);
    for (const raft::OutgoingMessage& out : output_.send) send(out);
    for (const auto& request : output_.fetch) stepped |= fetch(request);

    // Pass on the core's notifications. The requests and results that are stored here are collected by other
    // components.
    if (output_.membership) context_.log_clock.set_members(output_.membership->members);
    if (output_.install) install_request_ = output_.install;
    if (output_.role) on_role_change(*output_.role);
    if (output_.transfer) transfer_result_ = output_.transfer;

    // Step 6.
    if (output_.proposal) stepped |= propose_for_core(*output_.proposal);

    // Step 7. This must precede the commit: a new leader may have replaced this member's entries and committed its own
    // at the same indexes, and clients would be told that their appends have succeeded (H10).
    if (output_.in_doubt_after) {
        for (LogListener* listener : context_.listeners) listener->on_leadership_lost(*output_.in_doubt_after);
        peers_.abort_backlogged_links();
    }

    // Step 8. A refusal that depends on the log waits for a commit and a confirmed read (H12), so it follows both.
    advance_commit(output_.commit);
    complete_reads();
    appends_.queue_ready_refusals();
    stepped |= appends_.admit_waiting(std::min(output_.commit, output_.durable));
    return stepped;
}

void Pump::complete_reads() {
    for (const auto& [read, index] : output_.reads)
        for (LogListener* listener : context_.listeners) listener->on_read_confirmed(read, index);
    for (ReadId read : output_.reads_failed)
        for (LogListener* listener : context_.listeners) listener->on_read_failed(read);
}

void Pump::write(const raft::Output::Write& write) {
    // The write continues the log after `keep_upto`, and truncates any later entries. It has no entries if only the
    // term or the vote has changed.
    std::optional<LogPoint> before = replica_.point_at(write.keep_upto);
    CHECK(before.has_value());
    slices_.clear();
    if (write.last > write.keep_upto) replica_.buffer().slices(write.keep_upto + 1, write.last, slices_);

    wal_.write({write.id, write.hard, *before, write.last, slices_});
    health_.disk().on_write_submitted(write.id);
    // The scratch vector must not keep the buffer's chunks alive.
    slices_.clear();
}

void Pump::send(const raft::OutgoingMessage& send) {
    // A message that vouches for this member's term, vote or entries must wait until they would survive a crash (H4).
    if (send.after_write > durable_)
        defer_until_durable(send);
    else
        send_now(send.to, send.message);
}

void Pump::defer_until_durable(const raft::OutgoingMessage& send) {
    // The queue is sorted by write. Messages that wait for the same write keep their order.
    auto later = [](WriteId after, const DeferredMessage& deferred) { return after < deferred.after; };
    auto at = std::upper_bound(deferred_.begin(), deferred_.end(), send.after_write, later);
    deferred_.insert(at, {send.after_write, send.to, replica_.core().term(), send.message, context_.now});
}

void Pump::on_durable(WriteId id) {
    durable_ = id;
    health_.disk().on_durable(id);
    replica_.step(context_.now, raft::ev::Durable{id});

    Term term = replica_.core().term();
    while (!deferred_.empty() && deferred_.front().after <= id) {
        DeferredMessage deferred = std::move(deferred_.front());
        deferred_.pop_front();
        // A message from an earlier term is outdated. For example, it could acknowledge entries that a new leader has
        // replaced in the meantime.
        if (deferred.term != term) continue;

        // One sync can release many acknowledgments for the same peer. Only the last one is sent, and it takes over the
        // highest match and round of the others.
        bool superseded = false;
        if (std::holds_alternative<msg::AppendAck>(deferred.message)) {
            for (DeferredMessage& other : deferred_) {
                if (other.after > id) break;
                auto* newer = std::get_if<msg::AppendAck>(&other.message);
                if (newer == nullptr || other.to != deferred.to || other.term != term) continue;
                const auto& older = std::get<msg::AppendAck>(deferred.message);
                // The leader is told how long the entry at `match` has waited for its sync.
                if (older.match >= newer->match) other.since = deferred.since;
                newer->match = std::max(newer->match, older.match);
                newer->round = std::max(newer->round, older.round);
                superseded = true;
                break;
            }
        }

        if (!superseded) send_now(deferred.to, deferred.message, context_.now - deferred.since);
    }
}

void Pump::send_now(NodeId to, const msg::Any& message, Duration held) {
    if (const auto* append = std::get_if<msg::AppendEntries>(&message)) return send_append(to, *append);

    // Responses carry this member's clock and health in a trailer. The other messages ignore that argument.
    proto::Trailer trailer = health_.trailer();
    trailer.sync_wait_us = static_cast<uint32_t>(std::min<int64_t>(held.ns / 1000, UINT32_MAX));
    peers_.send(to, encode_peer_message(message, 0, 0, trailer));
}

void Pump::send_append(NodeId to, const msg::AppendEntries& append) {
    // A heartbeat or a probe has no entries to attach.
    if (append.last <= append.prev.index) return peers_.send(to, encode_peer_message(append, 0, 0, {}));

    latencies_.on_sent(to, append.last, context_.now);

    // The core names only a range. Its entries are in the log buffer, or were fetched for this follower at the core's
    // request, or else must still be read from disk.
    Index first = append.prev.index + 1;
    slices_.clear();
    const LogBuffer& buffer = replica_.buffer();
    auto fetched = std::find_if(fetched_.begin(), fetched_.end(), [&](const FetchedRun& run) {
        return run.to == to && run.term == append.term && run.first == first;
    });
    if (buffer.contains(first) && buffer.contains(append.last)) {
        buffer.slices(first, append.last, slices_);
    } else if (fetched != fetched_.end() && fetched->last == append.last) {
        slices_.push_back(fetched->entries);
    } else {
        return defer_until_read(to, append);
    }

    // A fetched run serves one message at most.
    if (fetched != fetched_.end()) fetched_.erase(fetched);
    send_entries(to, append, slices_);
    slices_.clear();
}

void Pump::send_entries(NodeId to, const msg::AppendEntries& append, std::span<const Slice> entries) {
    const auto count = static_cast<uint32_t>(append.last - append.prev.index);
    uint64_t bytes = 0;
    for (const Slice& slice : entries) bytes += slice.size();

    windows_.on_sent(to, append.last, bytes);
    peers_.send(to, encode_peer_message(append, count, bytes, {}), entries);
}

/// Sends a message whose entries were evicted from memory after reading the entries from disk.
///
/// Only one read runs per follower. Otherwise the core's retransmissions could queue reads faster than a slow
/// disk completes them. A message that arrives during a read extends the unsent range, or replaces the range
/// if the core has gone back. Dropping the message instead could starve the follower, because a read of later
/// entries, which the follower must reject, may be in flight at every retransmission.
void Pump::defer_until_read(NodeId to, msg::AppendEntries append) {
    const auto [at, is_first] = unsent_.try_emplace(to, append);
    if (is_first) return read_unsent(to, append);

    // If the message directly follows the unsent range, the range keeps its start.
    msg::AppendEntries& unsent = at->second;
    if (unsent.term == append.term && unsent.last == append.prev.index) append.prev = unsent.prev;
    unsent = append;
}

void Pump::read_unsent(NodeId to, const msg::AppendEntries& append) {
    ++context_.counters.delayed_sends;
    const uint64_t bytes_max = std::min<uint64_t>(kChunkBytes, context_.options.settings.raft.message_bytes());
    reader_.read_whole_appends(
        {wal::ReadRequest::By::index, raw(append.prev.index + 1), bytes_max, append.last}, ReadFrom::segments,
        [this, to, append](const wal::ReadResult& result) { send_from_disk(to, append, result); });
}

bool Pump::fetch(const raft::Output::FetchRequest& fetch) {
    // Entries that are still in memory are reported at once, which gives the core input for another round.
    const LogBuffer& buffer = replica_.buffer();
    if (buffer.contains(fetch.first)) {
        const Index last =
            buffer.end_of_append(buffer.last_within(fetch.first, replica_.core().last(), fetch.bytes_max));
        replica_.step(context_.now, raft::ev::Fetched{fetch.id, fetch.to, fetch.first, last,
                                                      buffer.bytes_of(fetch.first, last), raft::ev::FetchStatus::ok});
        return true;
    }

    // The read stops where the buffer begins, because the later entries may not be on disk yet. It includes the first
    // buffered append if possible: if the earlier entries end with a torn append, followers accept that only together
    // with its remaining batches or with the entry that has taken their place.
    const Index last = std::min(reader_.end_of_append(buffer.first()), reader_.durable());
    reader_.read_whole_appends({wal::ReadRequest::By::index, raw(fetch.first), fetch.bytes_max, last},
                               ReadFrom::segments, [this, fetch, term = replica_.core().term()](const auto& result) {
                                   on_fetch_done(fetch.id, fetch.to, term, result);
                               });
    return false;
}

void Pump::on_fetch_done(uint64_t id, NodeId to, Term term, const wal::ReadResult& result) {
    const bool ok = result.code == wal::ReadCode::ok;
    auto status = ok ? raft::ev::FetchStatus::ok : raft::ev::FetchStatus::corrupt;
    if (result.code == wal::ReadCode::discarded) status = raft::ev::FetchStatus::dropped;

    // The core sees only the range and its size. The entries wait here until the core sends the message for them.
    std::erase_if(fetched_, [&](const FetchedRun& run) { return run.to == to; });
    if (ok) fetched_.push_back({to, term, result.first, result.last, result.entries});
    replica_.step(context_.now, raft::ev::Fetched{id, to, result.first, result.last, result.entries.size(), status});
}

void Pump::send_from_disk(NodeId to, msg::AppendEntries append, const wal::ReadResult& result) {
    // The log may have changed during the read. The entries are sent only if this member still leads in the same term,
    // and if they directly follow the entry that the message names as their predecessor.
    const raft::Core& core = replica_.core();
    const bool is_still_leader = core.role() == raft::Role::leader && core.term() == append.term;
    const bool follows_prev = result.first == append.prev.index + 1 && result.before.term == append.prev.term;
    if (result.code != wal::ReadCode::ok || !is_still_leader || !follows_prev) {
        unsent_.erase(to);  // the core retransmits after the follower rejects a heartbeat
        return;
    }

    // One read may return only the first part of the range.
    append.last = result.last;
    send_entries(to, append, {&result.entries, 1});

    // Continue with the rest of the range. If the range was replaced during the read, it starts elsewhere and is read
    // from there.
    msg::AppendEntries& unsent = unsent_.at(to);
    if (unsent.prev == append.prev) unsent.prev = result.after.id();
    if (unsent.prev.index < unsent.last) return read_unsent(to, unsent);
    unsent_.erase(to);
}

/// Resumes the AppendEntries message that was waiting for a log point to be read from disk.
void Pump::on_point_read(const wal::ReadResult& result) {
    // A reset of the log discards the waiting message.
    if (!waiting_append_) return;
    WaitingAppend waiting = std::move(*waiting_append_);
    waiting_append_.reset();

    // After a failed read, the message is dropped, and the leader retransmits it.
    if (result.code != wal::ReadCode::ok) return;
    replica_.provide_point(point_after(first_header_of(result)));
    on_append_entries(waiting.from, std::move(waiting.message));
}

void Pump::on_append_entries(NodeId from, PeerMessage message) {
    using AcceptResult = Replica::AcceptResult;
    // The core must know whether the entries fit on the disk before it decides to accept them (H19).
    health_.on_entries_received(message.entry_bytes.size());

    // New entries are verified against the chain of the entry before them. That entry may have left the buffer. If it
    // is the base of the log, its point is known without a read.
    AcceptResult outcome = replica_.accept_append(context_.now, from, message);
    if (outcome == AcceptResult::needs_point && replica_.needed_point() == wal_.base().index) {
        replica_.provide_point(wal_.base());
        outcome = replica_.accept_append(context_.now, from, message);
    }

    if (outcome == AcceptResult::accepted) {
        if (!message.entries.empty()) divergence_.on_append_accepted();
        return;
    }

    // Any other entry must be read from disk first, and on_point_read() then repeats this call.
    if (outcome == AcceptResult::needs_point) {
        Index index = replica_.needed_point();
        // Only one message can wait. The leader retransmits the messages that are dropped here.
        if (waiting_append_) return;
        waiting_append_ = {from, std::move(message)};
        reader_.read_from_files({wal::ReadRequest::By::index, raw(index), 1, index}, ReadFrom::segments,
                                [this](const wal::ReadResult& result) { on_point_read(result); });
        return;
    }

    // The entries do not match their checksums or this log's chain. The fault may be the leader's, so this member
    // reports it instead of stopping (H15).
    divergence_.on_append_rejected(from, message, outcome);
}

bool Pump::propose_for_core(const raft::Output::ProposalRequest& request) {
    const raft::Core& core = replica_.core();
    // The request is valid only for the leadership in which the core made it.
    if (core.role() != raft::Role::leader || core.term() != request.term) return false;

    // A note about the clocks normally precedes an entry, but the core expects the entry that it has requested to be
    // next. While a note is due, this entry therefore repeats the timestamp of the last one.
    replica_.read_clock(context_);
    const LogTime time = context_.log_clock.stamp();

    if (request.kind == EntryKind::membership) {
        replica_.propose_membership(context_.now, request.membership, time);
        return true;
    }

    // The only other kind is a no-op, which has no body.
    EntryHeader draft = make_batch_header(0, {});
    draft.kind = request.kind;
    replica_.propose(context_.now, draft, {}, time);
    return true;
}

/// Resets the log to an installed snapshot. Must precede the turn's write, which confirms the new base.
void Pump::reset_log(const EntryId& at) {
    const std::optional<LogPoint> installed = replica_.take_installed();
    CHECK(installed && installed->id() == at);
    wal_.reset(*installed);
    context_.committed = *installed;

    // Both refer to the log that was just discarded.
    fetched_.clear();
    waiting_append_.reset();
}

void Pump::advance_commit(Index commit) {
    appends_.on_committed(commit);

    // Nobody may see a part of an atomic append (H31). The appends before it have just been acknowledged, though.
    const LogBuffer& buffer = replica_.buffer();
    if (buffer.contains(commit) && batches_after(buffer.header(commit)) != 0)
        commit = buffer.start_of_append(commit) - 1;

    // Readers need the entire log point at the commit index, including its LSN and its chain.
    if (commit <= context_.committed.index) return;
    if (auto point = replica_.point_at(commit)) {  // in the buffer, or directly before it, where an append ends
        context_.committed = *point;
        return;
    }

    // After a restart, the entry at the commit index may be only on disk. Readers keep the old commit point until that
    // entry has been read. Only one such read runs at a time.
    if (context_.now < committed_read_at_) return;
    committed_read_at_ = kNever;
    auto done = [this](const wal::ReadResult& result) {
        if (result.code == wal::ReadCode::ok) expose_commit(first_header_of(result));
        // Back off if the read has not helped. Heartbeats ensure that there is a turn for the retry.
        const bool is_exposed = result.code == wal::ReadCode::ok && result.first <= context_.committed.index;
        committed_read_at_ = context_.now + (is_exposed ? Duration{} : kCommitReadRetryDelay);
    };
    reader_.read_from_files({wal::ReadRequest::By::index, raw(commit), 1, commit}, ReadFrom::segments, done);
}

/// Lets the readers and the applier proceed up to the committed entry `header`, which was read from disk.
void Pump::expose_commit(const EntryHeader& header) {
    // Nobody may see a part of an atomic append (H31). The core's commit index stops inside one only if a probe has
    // matched there, and moves on with the next message.
    if (batches_after(header) != 0) return;

    // The commit point may have passed an entry while that entry was read, and must not move back.
    if (Index{header.index} > context_.committed.index) context_.committed = point_after(header);
}

void Pump::on_role_change(const raft::Output::RoleChange& role) {
    latencies_.clear_in_flight();
    if (role.is_leader) ++context_.counters.elections;

    auto found = context_.members.find(role.leader);
    context_.log(LogLevel::info, role.is_leader ? "became_leader" : "following")("term", raw(role.term))(
        "leader", found != context_.members.end() ? found->second.name : "none")("commit", raw(output_.commit))(
        "last", raw(replica_.core().last()));
}

bool Pump::check_invariants() const {
    if (!deferred_.empty()) {
        CHECK(deferred_.front().after > durable_);
        CHECK(deferred_.front().after <= deferred_.back().after);
    }

    for (const FetchedRun& run : fetched_) {
        CHECK(std::ranges::count(fetched_, run.to, &FetchedRun::to) == 1);
        CHECK_LE(run.first, run.last);
    }
    for (const auto& [follower, unsent] : unsent_) CHECK_LT(unsent.prev.index, unsent.last);
    return true;
}

}  // namespace raftd::daemon
