// The safe order of one turn (thesis 10.2; hard cases H4, H5, H10):
//   1. everything ready has been stepped (daemon/node.cpp); collect says what is owed
//   2. the log follows a snapshot that replaced it; the write goes to the log: the slowest part starts first
//   3. what needs no sync leaves now: a leader's entries, pre-votes
//   4. what carries my term or my vote waits until its write is synced
//   5. entries that a follower needs and memory lacks are asked for
//   6. an entry the core wants (the no-op of a new leader) is placed, and the round begins again
//   7. stepped down: my uncommitted entries have an unknown outcome; only then is the new leader's
//      commit looked at
//   8. commit: appenders are answered, readers get what is committed; reads end
//   9. once a turn: what is committed and durable here is applied to the state (daemon/log/apply.h)
// When a sync completes, the core is stepped first. Only then are the answers sent that waited for it, except
// those of a past term.
#include "daemon/pump.h"

#include <algorithm>
#include <bit>

#include "base/check.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {

namespace msg = raft::msg;
constexpr int kRoundsMax = 8;
constexpr Duration kCommittedReadPause = milliseconds(100);

LogPoint point_of(const wal::ReadResult& result) {
    EntryCursor cursor(result.entries.view());
    const EntryHeader* header = cursor.next();
    CHECK(header != nullptr);
    return point_after(*header);
}

}  // namespace

Pump::Pump(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Applier& applier,
           Peers& peers, ChainWatch& chains, Appends& appends, Tails& tails, Health& health,
           FollowerTimes& times)
    : context_(context),
      replica_(replica),
      wal_(wal),
      reader_(reader),
      applier_(applier),
      peers_(peers),
      chains_(chains),
      appends_(appends),
      tails_(tails),
      health_(health),
      times_(times) {
    context.committed = wal.base();
}

void Pump::turn() {
    more_ = false;
    bool again = true;
    for (int round = 0; again && round < kRoundsMax; ++round) {
        replica_.flush_proposals();
        replica_.collect(output_);
        again = perform();
        ++context_.counters.rounds;
    }
    more_ |= again;
    more_ |= applier_.turn(std::min(output_.commit, output_.durable));
    more_ |= tails_.serve(context_.committed);
    if (tails_.waiting() != readers_told_) {
        readers_told_ = tails_.waiting();
        replica_.step(context_.now, raft::ev::Readers{readers_told_});
    }
    replica_.release(output_.durable, context_.options.settings.log.buffer_bytes);
}

/// Steps 2 to 8 for one output; true when the core was stepped again and owes more.
bool Pump::perform() {
    if (output_.diverged)
        fatal(ExitCode::diverged,
              "the cluster contradicts entry " + std::to_string(raw(*output_.diverged)) +
                  " of this member's log: nothing was changed",
              "compare the members with raftctl verify before going on");
    bool stepped = false;
    if (output_.reset) begin_log_again(*output_.reset);
    if (output_.write) write(*output_.write);
    for (const raft::Send& out : output_.send) send(out);
    for (const auto& wanted : output_.fetch) stepped |= fetch(wanted);
    if (output_.membership) context_.log_clock.set_members(output_.membership->members);
    if (output_.install) install_ = output_.install;
    if (output_.role) role_changed(*output_.role);
    if (output_.transfer) transfer_end_ = output_.transfer;
    if (output_.want) stepped |= want(*output_.want);
    // Before the commit: a new leader's message may replace entries of mine and commit its own there.
    if (output_.lost_after)
        for (LogListener* listener : context_.listeners) listener->lost_leadership(*output_.lost_after);
    advance_commit(output_.commit);
    end_reads();
    appends_.take_refusals();
    return stepped;
}

void Pump::end_reads() {
    for (const auto& [read, index] : output_.reads)
        for (LogListener* listener : context_.listeners) listener->read_confirmed(read, index);
    for (ReadId read : output_.reads_failed)
        for (LogListener* listener : context_.listeners) listener->read_failed(read);
}

void Pump::write(const raft::Output::Write& write) {
    std::optional<LogPoint> before = replica_.point_at(write.keep_upto);
    CHECK(before.has_value());
    slices_.clear();
    if (write.last > write.keep_upto) replica_.buffer().slices(write.keep_upto + 1, write.last, slices_);
    wal_.write({write.id, write.hard, *before, write.last, slices_});
    health_.disk().asked(write.id);
    slices_.clear();
}

void Pump::send(const raft::Send& send) {
    if (send.after > durable_)
        park(send);
    else
        send_now(send.to, send.message);
}

void Pump::park(const raft::Send& send) {
    auto later = [](WriteId after, const Parked& parked) { return after < parked.after; };
    auto at = std::upper_bound(parked_.begin(), parked_.end(), send.after, later);
    parked_.insert(at, {send.after, send.to, replica_.core().term(), send.message, context_.now});
}

void Pump::durable(WriteId id) {
    durable_ = id;
    health_.disk().durable(id);
    replica_.step(context_.now, raft::ev::Durable{id});
    Term term = replica_.core().term();
    while (!parked_.empty() && parked_.front().after <= id) {
        Parked parked = std::move(parked_.front());
        parked_.pop_front();
        if (parked.term != term) continue;
        // One answer per follower and sync: a later one of the same kind says all that this one says.
        bool superseded = false;
        if (std::holds_alternative<msg::AppendOk>(parked.message)) {
            for (Parked& other : parked_) {
                if (other.after > id) break;
                auto* newer = std::get_if<msg::AppendOk>(&other.message);
                if (newer == nullptr || other.to != parked.to || other.term != term) continue;
                const auto& older = std::get<msg::AppendOk>(parked.message);
                if (older.match >= newer->match) other.since = parked.since;
                newer->match = std::max(newer->match, older.match);
                newer->round = std::max(newer->round, older.round);
                superseded = true;
                break;
            }
        }
        if (!superseded) send_now(parked.to, parked.message, context_.now - parked.since);
    }
}

void Pump::send_now(NodeId to, const msg::Any& message, Duration held) {
    if (const auto* append = std::get_if<msg::Append>(&message)) return send_append(to, *append);
    proto::Trailer trailer = health_.trailer();
    trailer.held_us = static_cast<uint32_t>(std::min<int64_t>(held.ns / 1000, UINT32_MAX));
    peers_.send(to, encode_peer(message, 0, 0, trailer));
}

void Pump::send_append(NodeId to, const msg::Append& append) {
    if (append.last <= append.prev.index) return peers_.send(to, encode_peer(append, 0, 0, {}));
    times_.sent(to, append.last, context_.now);
    Index first = append.prev.index + 1;
    auto count = static_cast<uint32_t>(append.last - append.prev.index);
    slices_.clear();
    const LogBuffer& buffer = replica_.buffer();
    auto fetched = std::find_if(fetched_.begin(), fetched_.end(), [&](const FetchedRun& run) {
        return run.to == to && run.term == append.term && run.first == first;
    });
    if (buffer.holds(first) && buffer.holds(append.last)) {
        buffer.slices(first, append.last, slices_);
    } else if (fetched != fetched_.end() && fetched->last == append.last) {
        slices_.push_back(fetched->entries);
    } else {
        // The core counted on entries that have left memory since: the same message goes a little later.
        // Only one such read runs per follower. Otherwise the core's retransmissions could queue reads faster
        // than a slow disk completes them. The core repeats the messages that are dropped here.
        if (!late_readers_.insert(to).second) return;
        ++context_.counters.late_sends;
        return reader_.from_files(
            {wal::ReadRequest::By::index, raw(first), kChunkBytes, append.last}, ReadFrom::segments,
            [this, to, append](const wal::ReadResult& result) { send_late(to, append, result); });
    }
    if (fetched != fetched_.end()) fetched_.erase(fetched);
    uint64_t bytes = 0;
    for (const Slice& slice : slices_) bytes += slice.size();
    peers_.send(to, encode_peer(append, count, bytes, {}), slices_);
    slices_.clear();
}

bool Pump::fetch(const raft::Output::Fetch& fetch) {
    const LogBuffer& buffer = replica_.buffer();
    if (buffer.holds(fetch.first)) {
        Index last = buffer.last_within(fetch.first, replica_.core().last(), fetch.bytes_max);
        replica_.step(context_.now, raft::ev::Fetched{fetch.id, fetch.to, fetch.first, last,
                                                      buffer.bytes_of(fetch.first, last), raft::ev::Got::ok});
        return true;
    }
    reader_.from_files({wal::ReadRequest::By::index, raw(fetch.first), fetch.bytes_max, buffer.first() - 1},
                       ReadFrom::segments, [this, fetch, term = replica_.core().term()](const auto& result) {
                           fetched(fetch.id, fetch.to, term, result);
                       });
    return false;
}

void Pump::fetched(uint64_t id, NodeId to, Term term, const wal::ReadResult& result) {
    const bool ok = result.code == wal::ReadCode::ok;
    const auto got = ok                                   ? raft::ev::Got::ok
                     : result.code == wal::ReadCode::gone ? raft::ev::Got::gone
                                                          : raft::ev::Got::damaged;
    std::erase_if(fetched_, [&](const FetchedRun& run) { return run.to == to; });
    if (ok) fetched_.push_back({to, term, result.first, result.last, result.entries});
    replica_.step(context_.now,
                  raft::ev::Fetched{id, to, result.first, result.last, result.entries.size(), got});
}

void Pump::send_late(NodeId to, msg::Append append, const wal::ReadResult& result) {
    late_readers_.erase(to);
    const raft::Core& core = replica_.core();
    if (result.code != wal::ReadCode::ok || core.role() != raft::Role::leader || core.term() != append.term ||
        result.first != append.prev.index + 1 || result.before.term != append.prev.term)
        return;
    append.last = result.last;
    const auto count = static_cast<uint32_t>(append.last - append.prev.index);
    peers_.send(to, encode_peer(append, count, result.entries.size(), {}), {&result.entries, 1});
}

/// The point that an append waits for.
void Pump::point_read(const wal::ReadResult& result) {
    if (!waiting_append_) return;
    Waiting waiting = std::move(*waiting_append_);
    waiting_append_.reset();
    if (result.code != wal::ReadCode::ok) return;
    replica_.provide_point(point_of(result));
    append_from(waiting.from, std::move(waiting.message));
}

void Pump::append_from(NodeId from, PeerMessage message) {
    using Accepted = Replica::Accepted;
    Accepted accepted = replica_.accept_append(context_.now, from, message);
    if (accepted == Accepted::needs_point && replica_.wanted_point() == wal_.base().index) {
        replica_.provide_point(wal_.base());
        accepted = replica_.accept_append(context_.now, from, message);
    }
    if (accepted == Accepted::stepped) {
        if (!message.entries.empty()) chains_.append_taken();
        return;
    }
    if (accepted == Accepted::needs_point) {
        Index wanted = replica_.wanted_point();
        // One at a time; the leader sends again what is dropped here.
        if (waiting_append_) return;
        waiting_append_ = {from, std::move(message)};
        reader_.from_files({wal::ReadRequest::By::index, raw(wanted), 1, wanted}, ReadFrom::segments,
                           [this](const wal::ReadResult& result) { point_read(result); });
        return;
    }
    chains_.append_refused(from, message, accepted);
}

bool Pump::want(const raft::Output::Want& want) {
    const raft::Core& core = replica_.core();
    if (core.role() != raft::Role::leader || core.term() != want.term) return false;
    LogTime time = context_.stamp(replica_.buffer().end().timestamp_ms);
    if (want.kind == EntryKind::membership) {
        replica_.propose_membership(context_.now, want.membership, time);
        return true;
    }
    EntryHeader draft = draft_batch(0, {});
    draft.kind = want.kind;
    replica_.propose(context_.now, draft, {}, time);
    return true;
}

/// Before the write that follows: it vouches for the new beginning.
void Pump::begin_log_again(const EntryId& at) {
    const std::optional<LogPoint> installed = replica_.take_installed();
    CHECK(installed && installed->id() == at);
    wal_.reset(*installed);
    context_.committed = *installed;
    fetched_.clear();
    waiting_append_.reset();
}

void Pump::advance_commit(Index commit) {
    appends_.committed(commit);
    if (commit <= context_.committed.index) return;
    if (auto point = replica_.point_at(commit)) {
        context_.committed = *point;
        return;
    }
    // After a restart the committed end can lie in files only.
    if (context_.now < committed_read_at_) return;
    committed_read_at_ = kNever;
    auto done = [this](const wal::ReadResult& result) {
        const bool ok = result.code == wal::ReadCode::ok;
        // A disk that refuses isn't asked again at once. Heartbeats bring the turn for the next try.
        committed_read_at_ = context_.now + (ok ? Duration{} : kCommittedReadPause);
        if (ok && result.first > context_.committed.index) context_.committed = point_of(result);
    };
    reader_.from_files({wal::ReadRequest::By::index, raw(commit), 1, commit}, ReadFrom::segments, done);
}

void Pump::role_changed(const raft::Output::RoleChange& role) {
    times_.forget_sent();
    if (role.leading) ++context_.counters.elections;
    auto found = context_.members.find(role.leader);
    context_.log(LogLevel::info, role.leading ? "became_leader" : "following")("term", raw(role.term))(
        "leader", found != context_.members.end() ? found->second.name : "none")(
        "commit", raw(output_.commit))("last", raw(replica_.core().last()));
}

}  // namespace raftd::daemon
