#include "daemon/tails/log_tail.h"

#include <algorithm>

#include "proto/frame.h"

namespace raftd::daemon {

using proto::TailCode;
using proto::TailFrom;

LogTail::LogTail(TailContext& shared, const TailRequest& request, uint64_t options)
    : Tail(shared, request),
      from_(request.open.from),
      from_value_(request.open.value),
      to_(Lsn{request.open.to_lsn}),
      wants_names_((options & proto::kTailTopicNames) != 0),
      omits_deleted_((options & proto::kTailOmitDeleted) != 0) {}

Index LogTail::last_readable() const {
    // Only the applied state knows of a deletion.
    const bool needs_state = omits_deleted_ && phase_ == Phase::catching_up;
    return needs_state ? state_.applied() : shared_.committed.index;
}

/// Returns true if the tail follows the log from a future LSN or time. The client would discard every entry
/// that is committed before then.
bool LogTail::starts_in_future() const {
    const LogPoint& committed = shared_.committed;
    if (!follows_ || (to_ != Lsn{} && to_ < committed.lsn_next)) return false;
    if (from_ == TailFrom::lsn) return Lsn{from_value_} > committed.lsn_next;
    return from_ == TailFrom::time_ms && LogTime{from_value_} > committed.timestamp_ms;
}

/// Tells the client where the log ends. No further frame is sent until starts_in_future() returns false.
void LogTail::wait_for_start() {
    phase_ = Phase::awaiting_start;
    proto::TailData fixed{};
    fixed.size = sizeof fixed;
    fixed.flags = proto::kTailCaughtUp | proto::kTailWaiting;
    fixed.commit_lsn = raw(last_committed_lsn());
    fixed.commit_index = raw(shared_.committed.index);
    fixed.first_lsn = raw(shared_.trim_point());
    shared_.clients.send(key_.first,
                         proto::make_frame(proto::FrameType::tail_data, key_.second, proto::fixed_bytes(fixed)));
    ++context_.counters.tail_frames;
}

/// Returns an LSN that follows the deleted records which the client must not get, or 0 if there are none. A hold
/// promises its consumer every record, so the result never exceeds the first hold.
Lsn LogTail::find_omitted_end() const {
    const state::CleaningRecord& cleaning = state_.cleaning().record();
    if (!omits_deleted_ || cleaning.erasure.last_death == Index{}) return {};
    return state_.retention().trim_limit(state_.archives(), cleaning.dirty_end).lsn;
}

/// Resolves the requested start to an entry.
void LogTail::find_start() {
    if (shared_.has_later_files()) return end(TailCode::lagging);
    if (starts_in_future()) return wait_for_start();

    const Index end_index = shared_.committed.index + 1;
    const Lsn end_lsn = shared_.committed.lsn_next;
    const Lsn first = shared_.trim_point();
    if (!follows_) stop_at_ = shared_.committed.index;
    initial_end_ = end_lsn;
    omitted_end_ = find_omitted_end();

    // Start at once where the entry is known, because a lookup by LSN or time may have to read files.
    switch (from_) {
        case TailFrom::first:
            if (first < gapless_lsn()) return end_before_gapless(first);
            if (first == shared_.reader.base().lsn_next) return start_streaming(shared_.reader.base().index + 1);
            if (first >= end_lsn) return start_streaming(end_index);
            return start_at_lsn(first);
        case TailFrom::end: return start_streaming(end_index);
        case TailFrom::index:
            if (Index{from_value_} < state_.gapless_index()) return end_before_gapless();
            if (Index{from_value_} <= end_index || follows_) return start_streaming(Index{from_value_});
            return end_at(TailCode::beyond_end, last_committed_lsn());
        case TailFrom::time_ms: return start_at_time();
        case TailFrom::last_n:
            if (from_value_ == 0 || first >= end_lsn) return start_streaming(end_index);
            return start_at_lsn(end_lsn - std::min<uint64_t>(from_value_, end_lsn - first));
        case TailFrom::lsn: return start_at_lsn(Lsn{from_value_});
    }
}

void LogTail::start_at_lsn(Lsn lsn) {
    // A tail that follows the log may start at its end. Any other needs an existing record.
    if (lsn >= shared_.committed.lsn_next) {
        if (follows_) return start_streaming(shared_.committed.index + 1);
        return end_at(TailCode::beyond_end, last_committed_lsn());
    }

    if (lsn < gapless_lsn()) return end_before_gapless(lsn);
    if (auto index = shared_.replica.buffer().index_of(lsn)) return start_streaming(*index);
    locate(wal::ReadRequest::By::lsn, raw(lsn));
}

void LogTail::start_at_time() {
    // Search memory first, because recent entries may not be in files yet.
    const std::optional<Index> index = shared_.replica.buffer().index_at(LogTime{from_value_});
    if (!index) return locate(wal::ReadRequest::By::time_ms, from_value_);
    // Uncommitted entries may be replaced by entries with other timestamps.
    const Index start = std::min(*index, shared_.committed.index + 1);
    const auto before = shared_.replica.point_at(start - 1);
    if (before && may_start_earlier(*before)) return start_at_first();
    start_streaming(start);
}

/// Returns true if the requested time, which a lookup has found directly after `before`, may precede the complete part
/// of the log. The lookup does not see the kept files, so it cannot find an earlier point than their end.
bool LogTail::may_start_earlier(const LogPoint& before) const {
    const Lsn gapless = gapless_lsn();
    return shared_.trim_point() < gapless ? before.lsn_next <= gapless : before.lsn_next < gapless;
}

/// Starts at the oldest available record. Used when the requested time precedes the complete part of the log.
void LogTail::start_at_first() {
    from_ = TailFrom::first;
    find_start();
}

/// Looks up the first entry in files.
void LogTail::locate(wal::ReadRequest::By by, uint64_t value) {
    if (defer_read(Phase::catching_up)) return;
    phase_ = Phase::locating;
    next_ = shared_.committed.index + 1;  // used if the lookup finds no entry
    read_log_files({by, value, kFrameBytesMax, shared_.committed.index});
}

bool LogTail::serve(uint64_t& budget) {
    if (phase_ == Phase::awaiting_start && !starts_in_future()) find_start();

    // Send frames until the tail has to wait. A frame with topic names also waits until their creation is applied.
    while (is_streaming() && awaited_creation_ <= state_.applied()) {
        if (!is_announced_) announce_if_at_end();
        if (is_done_) return false;
        if (next_ > stop_at_) {
            end_at(TailCode::end, last_committed_lsn());
            return false;
        }

        if (next_ > shared_.committed.index || !can_send()) return false;
        if (is_lingering()) return false;
        if (budget == 0) return true;
        if (!send_from_memory(budget)) {
            read_next(budget);
            return false;
        }
    }
    return false;
}

/// Announces the stream's position if there are no entries to send yet. Otherwise the first frame with entries
/// announces the position. An uncommitted position is never announced, because it may be overwritten.
void LogTail::announce_if_at_end() {
    if (next_ != shared_.committed.index + 1) return;
    if (const auto before = shared_.replica.point_at(next_ - 1)) send(*before, *before, {});
}

/// Returns the last entry that a frame from memory may have.
Index LogTail::last_to_send() const {
    const Index last = std::min(shared_.committed.index, stop_at_);
    if (to_ == Lsn{}) return last;
    const std::optional<Index> index = shared_.replica.buffer().index_of(to_);
    return index && *index < last ? std::max(*index, next_) : last;
}

/// Sends one frame. Returns false if the next entry is not in memory.
bool LogTail::send_from_memory(uint64_t& budget) {
    const LogBuffer& buffer = shared_.replica.buffer();
    const uint64_t bytes_max = std::min({kFrameBytesMax, budget, credit_, send_capacity()});
    const auto before = buffer.point_at(next_ - 1);
    std::vector<Slice> entries;
    const auto last = shared_.reader.read_from_memory(next_, last_to_send(), bytes_max, entries);
    if (!last || !before) return false;

    uint64_t bytes = 0;
    for (const Slice& slice : entries) bytes += slice.size();
    send(*before, buffer.point_at(*last).value(), entries);
    budget -= std::min(budget, bytes);
    return true;
}

void LogTail::read_next(uint64_t budget) {
    if (defer_read(Phase::streaming)) return;
    phase_ = Phase::reading;
    const uint64_t bytes = std::min(std::max(budget, kFrameBytesMax), credit_);
    const Index upto = std::min(shared_.committed.index, stop_at_);
    read_log_files({wal::ReadRequest::By::index, raw(next_), bytes, upto});
}

void LogTail::read_log_files(wal::ReadRequest request) {
    request.last_lsn = raw(to_);
    read_files(request, ReadFrom::segments_or_archives);
}

void LogTail::on_read(const wal::ReadResult& result) {
    const bool is_locating = phase_ == Phase::locating;
    if (result.code == wal::ReadCode::ok) {
        const bool is_time_lookup = is_locating && from_ == TailFrom::time_ms;
        if (is_time_lookup && may_start_earlier(result.before)) return start_at_first();
        start_streaming(result.first);
        send(result.before, result.after, {result.entries});
    } else if (result.code == wal::ReadCode::past_end) {
        start_streaming(next_);  // the entry is in memory or does not exist yet
    } else if (is_locating || next_ > shared_.reader.base().index) {
        // Committed entries are never truncated, so retry a read that raced with a segment roll.
        phase_ = is_locating ? Phase::catching_up : Phase::streaming;
    } else {
        end_before_gapless();
    }
}

/// Handles entries after `before` that the gapless point has passed. They may have dead records, so they are not sent
/// even if a segment or memory still has them.
void LogTail::on_overtaken(const LogPoint& before) {
    // A tail that has not announced its start can move up to the complete log if that skips no record.
    const bool is_start_open = !is_announced_ && from_ != TailFrom::index;
    if (is_start_open && before.lsn_next >= gapless_lsn())
        return start_streaming(state_.retention().advanced_to().first);  // only internal entries are skipped
    end_before_gapless();
}

/// Ends a tail whose next entry precedes the complete part of the log. `next` is its next LSN, if that is known.
void LogTail::end_before_gapless(std::optional<Lsn> next) {
    if (shared_.has_later_files()) return end(TailCode::lagging);
    const Lsn first = shared_.trim_point();
    // The records are either trimmed, or still live in a part of the log that the client must read with a sparse tail.
    if (first == gapless_lsn() || next.value_or(first) < first) return end_at(TailCode::trimmed, first);
    end_at(TailCode::has_gaps, gapless_lsn());
}

/// Sends `entries`, which lie between the log points `before` and `after`.
void LogTail::send(const LogPoint& before, const LogPoint& after, const std::vector<Slice>& entries) {
    const LogPoint& committed = shared_.committed;

    // The requested record may have been trimmed during the lookup, and the gapless point may have passed the entries
    // during a read.
    if (!is_announced_ && from_ == TailFrom::lsn && Lsn{from_value_} < gapless_lsn())
        return end_before_gapless(Lsn{from_value_});
    if (!entries.empty() && before.index + 1 < state_.retention().advanced_to().first) return on_overtaken(before);

    uint64_t bytes = 0;
    for (const Slice& slice : entries) bytes += slice.size();
    const uint32_t flags = after.index >= committed.index ? proto::kTailCaughtUp : 0;
    // The first frame reports the end of the log as of the seek. The client counts the last N records from that
    // LSN, and the log may have grown while files were read.
    const Lsn lsn_end = is_announced_ ? committed.lsn_next : initial_end_;

    ByteWriter names;
    if (wants_names_ && !add_topic_names(entries, names)) return;
    const auto size = static_cast<uint32_t>(sizeof(proto::TailData) + names.view().size());
    ByteWriter fixed;
    fixed.put(proto::TailData{size, flags, raw(before.index), raw(before.term), before.chain, raw(before.lsn_next),
                              raw(lsn_end) - 1, raw(committed.index), raw(shared_.trim_point())});
    fixed.put_bytes(names.view());
    send_prefix(fixed.view(), bytes);
    if (!entries.empty()) context_.world.network.send(key_.first, entries);

    next_ = after.index + 1;
    on_sent(bytes + names.view().size(), next_ > committed.index);
    if (to_ != Lsn{} && after.lsn_next > to_) end_at(TailCode::end, last_committed_lsn());
}

/// Encodes the names of the topics in `entries`. Returns false if the tail has to wait until a name is applied.
bool LogTail::add_topic_names(const std::vector<Slice>& entries, ByteWriter& out) {
    std::vector<TopicId> topics;
    for (const Slice& slice : entries)
        for (EntryCursor cursor(slice.view()); const EntryHeader* header = cursor.next();)
            if (header->topic != kNoTopic && (topics.empty() || topics.back() != header->topic))
                topics.push_back(header->topic);

    if (!topics.empty()) awaited_creation_ = creation_index(std::ranges::max(topics));
    put_topic_names(std::move(topics), out);
    return awaited_creation_ <= state_.applied();
}

bool LogTail::waits_for_commit() const {
    return phase_ == Phase::awaiting_start || (follows_ && next_ > shared_.committed.index);
}

std::optional<TailWait> LogTail::find_wait() const {
    TailWait wait;

    // The tail stops waiting for its start when the log reaches that start, or passes the last requested record.
    if (phase_ == Phase::awaiting_start) {
        if (from_ == TailFrom::lsn)
            wait.lsn_next = from_value_;
        else
            wait.timestamp_ms = from_value_;
        if (to_ != Lsn{} && raw(to_) < wait.lsn_next) wait.lsn_next = raw(to_) + 1;
        return wait;
    }

    // A tail that has not announced its position can do so one entry earlier, when the log ends directly before its
    // start.
    if (!is_following_at_end()) return std::nullopt;
    wait.index = raw(is_announced_ ? next_ : next_ - 1);
    return wait;
}

void LogTail::check_parked() const {
    if (phase_ == Phase::awaiting_start) {
        CHECK(starts_in_future());
    } else {
        CHECK_GT(next_, shared_.committed.index);
    }
}

bool LogTail::check_invariants() const {
    CHECK(!follows_ || stop_at_ == kNoEnd);
    CHECK(phase_ != Phase::awaiting_start || (follows_ && (from_ == TailFrom::lsn || from_ == TailFrom::time_ms)));
    return Tail::check_invariants();
}

}  // namespace raftd::daemon
