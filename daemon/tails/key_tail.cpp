#include "daemon/tails/key_tail.h"

#include <algorithm>

#include "base/compacted_batch.h"

namespace raftd::daemon {
namespace {

using proto::TailCode;
using proto::TailFrom;

/// A search of the index is a short job, so these limit its work. A tail with records in more topics scans them.
constexpr size_t kKeyTopicsMax = 64, kKeyRowsMax = 1024;
constexpr uint64_t kBudgetPerKeySearch = 4096;  // in bytes
/// The windows in a gap start small, because a key is often recent, and grow by a factor.
constexpr uint64_t kFirstWindowLsns = 256, kWindowGrowth = 4;
/// Limits the LSNs that a tail remembers of one window.
constexpr uint64_t kWindowRecordsMax = 8192;

/// Returns the records of a batch that have `key`, without those in the first `skipped` positions.
std::vector<BatchRecord> select_key(BatchReader& reader, std::string_view key, uint32_t skipped) {
    std::vector<BatchRecord> records;
    while (const std::optional<BatchRecord> record = reader.next()) {
        if (record->offset < skipped) continue;
        const std::optional<RecordMetadata> metadata = RecordMetadata::decode(record->metadata);
        if (metadata && metadata->key == key) records.push_back(*record);
    }
    return records;
}

}  // namespace

KeyTail::KeyTail(TailContext& shared, const TailRequest& request, Pattern pattern, const proto::PatternTailOpen& open,
                 KeySelection selection)
    : PatternTail(shared, request, std::move(pattern), open.accepted_loss, open.as_of),
      selection_(std::move(selection)) {
    sees_dead_records_ = false;
}

/// The member looks up the name for the client, so it must not be behind an earlier topic with that name either. Only a
/// read that accepts stale records may begin with such a topic.
bool KeyTail::names_unknown_topic() const {
    if (!selection_.is_one_topic) return false;
    const state::TopicRecord* topic = state_.topics().find(std::string_view(pattern_.text()));
    if (topic == nullptr || as_of_ > state_.applied()) return true;
    return selection_.topic != kNoTopic ? topic->id != selection_.topic : follows_ && as_of_ == Index{};
}

void KeyTail::seek(uint64_t& budget) {
    if (selection_.is_one_topic) {
        // A read that resumes must not continue in a newer topic with the same name.
        const state::TopicRecord* topic = state_.topics().find(std::string_view(pattern_.text()));
        if (topic == nullptr || (as_of_ != Index{} && creation_index(topic->id) > as_of_))
            return end(TailCode::no_topic);
        if (selection_.topic != kNoTopic && topic->id != selection_.topic) return end(TailCode::no_topic);

        only_topic_ = topic->id;
        if (has_lost_topic()) return;
    }

    report_at_ = context_.now + kProgressInterval;
    PatternTail::seek(budget);
    if (from_ == TailFrom::last_n) start_countdown(stop_);
}

/// Ends the tail and returns true if its one topic was deleted, or is not what the client means by the name.
bool KeyTail::has_lost_topic() {
    if (state_.topics().find(only_topic_) == nullptr)
        end(TailCode::no_topic);
    else if (selection_.is_bare_name && state_.topics().has_partitions(pattern_.text()))
        end(TailCode::partitioned);
    return is_done_;
}

bool KeyTail::check_deletions() { return selection_.is_one_topic ? !has_lost_topic() : PatternTail::check_deletions(); }

void KeyTail::Countdown::add(Lsn lsn) {
    --missing;
    found.push_front(lsn);
    if (found.size() <= kKeyRowsMax) return;
    found_end = found.back();
    found.pop_back();
}

/// Starts with an empty window at the end, so that serve() calls finish().
void KeyTail::start_countdown(Lsn stop) {
    const Lsn end = std::min(stop, state_.point().lsn_next);
    countdown_ = Countdown{
        .missing = from_value_, .stop = stop, .counted = {end, end}, .found_end = end, .window_lsns = kFirstWindowLsns};
    is_counting_ = true;
    read_window({end, end});
}

/// Ends the tail or, at the end of a window, takes the next step backward.
void KeyTail::finish(uint64_t& budget) {
    if (!countdown_) return PatternTail::finish(budget);
    if (!check_deletions()) return;
    if (shared_.has_later_files()) return end(TailCode::lagging);

    for (std::deque<Lsn>& window = countdown_->window; !window.empty(); window.pop_back())
        countdown_->add(window.back());

    // If compaction has passed the end, it may have removed the last record and left an earlier one.
    accept_losses(budget);
    if (to_ == Lsn{} && extent_.compact_before > countdown_->counted.end)
        return start_countdown(std::max(countdown_->stop, state_.point().lsn_next));

    const state::LsnRange rest{extent_.begin, countdown_->counted.begin};
    if (countdown_->missing == 0 || rest.empty()) return end_countdown();
    search_keys(rest, budget);
}

void KeyTail::count_rows(const Rows& rows) {
    Countdown& countdown = *countdown_;
    if (rows.covered.empty()) {
        // A window holds at most `missing` LSNs, so its size needs a limit only if that number is large.
        const uint64_t lsns_max = countdown.missing > kWindowRecordsMax ? kWindowRecordsMax : UINT64_MAX;
        const uint64_t lsns = std::min({countdown.window_lsns, lsns_max, rows.gap.end - rows.gap.begin});
        countdown.window_lsns = std::max(countdown.window_lsns, lsns * kWindowGrowth);
        return read_window({rows.gap.end - lsns, rows.gap.end});
    }

    // A row may outlive its record. That does not matter for the last row in a topic: if its record is gone, the key
    // has been deleted.
    const bool is_last_of_topic = selection_.is_one_topic && from_value_ == 1;
    if (rows.may_be_compacted && !is_last_of_topic) return read_window(rows.covered);
    for (const Lsn lsn : rows.lsns) countdown.add(lsn);
    countdown.counted.begin = rows.covered.begin;
}

/// Makes the tail read `lsns`, which end where the counted records begin, without sending them.
void KeyTail::read_window(const state::LsnRange& lsns) {
    countdown_->counted.begin = lsns.begin;
    restart(lsns);
    rows_.clear();
    rows_end_ = scan_end_ = Lsn{};
}

/// Starts to send the records that were found.
void KeyTail::end_countdown() {
    Countdown& countdown = *countdown_;
    restart({countdown.found.empty() ? countdown.counted.end : countdown.found.front(), countdown.stop});
    if (countdown.missing == 0) start_min_ = next_lsn_;

    rows_ = std::move(countdown.found);
    rows_end_ = countdown.found_end;
    scan_end_ = Lsn{};
    countdown_.reset();
    is_counting_ = false;
}

void KeyTail::read_next(uint64_t& budget) {
    // Only a scan finds the first LSN of the requested time.
    if (time_ms_ != 0 || next_lsn_ < scan_end_) return PatternTail::read_next(budget);
    if (next_lsn_ < rows_end_) return read_rows(budget);

    const state::LsnRange rest{next_lsn_, std::min(stop_, state_.point().lsn_next)};
    if (rest.empty()) return locate_in_memory();
    search_keys(rest, budget);
}

/// Searches `range`, backward between the windows of a countdown and otherwise forward. Calls on_matches() at once or
/// in a later turn, unless the search has to be repeated when the client may use the disk again.
void KeyTail::search_keys(const state::LsnRange& range, uint64_t& budget) {
    const bool is_backward = countdown_ && is_finished();
    const uint64_t rows_max = is_backward ? std::min<uint64_t>(countdown_->missing, kKeyRowsMax) : kKeyRowsMax;
    Search search{range, {.hashes = {}, .lsns = {}, .rows_max = rows_max, .is_newest_first = is_backward}};
    budget -= std::min(budget, kBudgetPerKeySearch);

    // Listing the topics of a pattern is too slow for a tail that follows the log, and gets a few records at a time.
    if (!selection_.is_one_topic && !countdown_ && range.end - range.begin < state_.topics().size())
        return on_matches(search, {.rows = {}, .gap = range});

    // A gap matters only where these topics have live records.
    KeyIndex& index = shared_.key_index;
    KeySearch& request = search.request;
    size_t topic_count = 0;
    visit_topics(budget, [&](const state::NamedTopic& topic) {
        const state::LsnRange live = state::live_range_of(topic.details, shared_.trim_point());
        const state::LsnRange lsns{std::max(live.begin, range.begin), std::min(live.end, range.end)};
        if (lsns.empty()) return;
        request.lsns.extend(lsns);
        ++topic_count;
        if (topic_count > kKeyTopicsMax) return;
        request.hashes.push_back(index.hash(snapshot::KeyKind::key, topic.record.id, selection_.key));
        search.topics.emplace(request.hashes.back(), topic.record.id);
    });
    if (topic_count == 0) return on_matches(search, {});
    if (topic_count > kKeyTopicsMax) return on_matches(search, {.rows = {}, .gap = request.lsns});

    if (const std::optional<KeyMatches> matches = index.find_in_memory(request)) return on_matches(search, *matches);
    if (defer_read(Phase::streaming)) return;

    // The tail may be closed during the search, but its client's share must be released in any case.
    phase_ = Phase::reading;
    const uint64_t id = shared_.disk.on_started(client());
    index.find(request, [&disk = shared_.disk, id, search, self = weak(this)](const KeyMatches& matches) {
        disk.on_finished(id);
        const std::shared_ptr<KeyTail> tail = self.lock();
        if (!tail) return;
        tail->phase_ = Phase::streaming;
        tail->on_matches(search, matches);
    });
}

void KeyTail::on_matches(const Search& search, const KeyMatches& matches) {
    const bool is_backward = search.request.is_newest_first;
    Rows rows{.covered = search.range, .gap = matches.gap.value_or(state::LsnRange{})};
    if (matches.gap)
        rows.covered = is_backward ? state::LsnRange{rows.gap.end, search.range.end}
                                   : state::LsnRange{search.range.begin, rows.gap.begin};
    else if (matches.rows.size() == search.request.rows_max)
        rows.covered = is_backward ? state::LsnRange{matches.rows.back().lsn, search.range.end}
                                   : state::LsnRange{search.range.begin, matches.rows.back().lsn + 1};

    // Only the kept files can lack a live record.
    for (const snapshot::KeyRow& row : matches.rows) {
        const std::optional<state::NamedTopic> topic = state_.topics().describe(search.topics.at(row.hash));
        if (!topic || row.lsn < state::live_range_of(topic->details, shared_.trim_point()).begin) continue;
        rows.lsns.push_back(row.lsn);
        rows.may_be_compacted |= topic->details.has_gaps != 0 && row.lsn < shared_.reader.base().lsn_next;
    }
    if (is_backward) return count_rows(rows);

    rows_.assign(rows.lsns.begin(), rows.lsns.end());
    rows_end_ = rows.covered.end;
    if (!rows.covered.empty()) return;
    scan_end_ = rows.gap.end;
    resume_scan();
}

/// Advances to the next of `rows_`, or to `rows_end_`. Requires that check_losses() has just succeeded.
void KeyTail::pass_other_keys() {
    while (!rows_.empty() && rows_.front() < next_lsn_) rows_.pop_front();
    if (next_lsn_ >= rows_end_) return;
    next_lsn_ = std::min(rows_.empty() ? rows_end_ : rows_.front(), stop_);
    locate_in_memory();
}

/// Sends one frame from the rows whose batches are in memory, or starts reading the next row from files.
void KeyTail::read_rows(uint64_t& budget) {
    const LogBuffer& buffer = shared_.replica.buffer();
    Frame frame{.bytes_max = std::min(credit_, kFrameBytesMax)};
    for (pass_other_keys(); !rows_.empty() && !is_finished() && budget != 0; pass_other_keys()) {
        const std::optional<Index> index = buffer.index_of(rows_.front());
        if (!index || is_only_in_files(*index)) {
            if (frame.batches.empty()) return read_rows_from_files();
            break;
        }

        std::vector<Slice> entries;
        buffer.slices(*index, *index, entries);
        budget -= std::min(budget, buffer.bytes_of(*index, *index));
        if (!filter(buffer.point_at(*index - 1).value(), entries, frame)) break;
    }
    if (!frame.batches.empty()) send(frame);
}

/// Reads the batch of the next row, and those of the later rows in the same file.
void KeyTail::read_rows_from_files() {
    if (defer_read(Phase::streaming)) return;
    reading_row_ = rows_.front();

    const uint64_t lsn = raw(rows_.front());
    wal::ReadRequest request{wal::ReadRequest::By::lsn, lsn, UINT64_MAX, state_.applied(), lsn};
    request.is_selective = true;
    request.later_lsns.assign(rows_.begin() + 1, std::ranges::lower_bound(rows_, stop_));
    read_any_files(request, next_);
}

void KeyTail::on_read(const wal::ReadResult& result) {
    if (!reading_row_) return PatternTail::on_read(result);
    const Lsn lsn = *reading_row_;
    reading_row_.reset();
    phase_ = Phase::streaming;
    if (!revalidate()) return;

    // The kept files may lack the record, and a log without archives has none. After any other empty read, the tail
    // tries again.
    const LogReader& reader = shared_.reader;
    const bool is_absent = result.code == wal::ReadCode::past_end || reader.archives().empty();
    if (is_absent && lsn < reader.base().lsn_next) next_lsn_ = lsn + 1;
    if (result.code != wal::ReadCode::ok) return;
    select_all_entries();  // filter_runs() stops if there are no ranges
    filter_runs(result, result.entries.size());
}

void KeyTail::on_unreadable() {
    if (!reading_row_) return PatternTail::on_unreadable();
    end(TailCode::damaged);
}

bool KeyTail::take_batch(const EntryHeader& header, ByteView entry, proto::PatternBatch description, Frame& frame) {
    const Lsn first{header.lsn_first};
    const auto lsn_of = [first](const BatchRecord& record) { return first + record.offset; };
    BatchReader reader(header, entry.subspan(sizeof header, header.body_bytes));
    std::vector<BatchRecord> records;
    if ((header.flags & kEntryHasMetadata) != 0) records = select_key(reader, selection_.key, description.skipped);

    // A row that names a record with another key may stand in for a missing row. The client tries again, and then
    // meets a gap.
    const auto row = std::ranges::lower_bound(rows_, first + description.skipped);
    const bool has_row = row != rows_.end() && *row < first + header.record_count;
    if (has_row && !is_compacted(header) && !std::ranges::binary_search(records, *row, {}, lsn_of)) {
        shared_.key_index.report_wrong_row(*row);
        frame.batches.clear();
        end(TailCode::damaged);
        return false;
    }
    if (records.empty() || lsn_of(records.front()) >= stop_) return true;

    if (countdown_) {
        std::deque<Lsn>& window = countdown_->window;
        for (const BatchRecord& record : records) {
            if (lsn_of(record) < stop_) window.push_back(lsn_of(record));
            if (window.size() > countdown_->missing) window.pop_front();
        }
        return true;
    }

    const Slice batch = Slice::copy_of(as_bytes(encode_compacted_batch(header, records, reader.base_time_ms())));
    frame.owners.push_back(batch);
    description.may_follow_gap = 1;
    return PatternTail::take_batch(header, batch.view(), description, frame);
}

/// A short read sends no frame apart from its records, because each frame wakes the client.
void KeyTail::report_progress() {
    if (follows_ && !countdown_) return PatternTail::report_progress();
    const bool is_last_frame = is_finished() && !countdown_;
    if (has_unreported_progress() && (is_last_frame || context_.now >= report_at_)) send({});
}

/// A read to the end reports the end at which it stops. A gateway takes that LSN for the end of its response, and would
/// need a second tail for the records that were appended during the read.
Lsn KeyTail::last_lsn() const { return follows_ || to_ != Lsn{} || countdown_ ? PatternTail::last_lsn() : stop_ - 1; }

/// The frame also reports the progress that needs no further read.
void KeyTail::send(const Frame& frame) {
    pass_other_keys();
    PatternTail::send(frame);
}

bool KeyTail::check_invariants() const {
    CHECK(rows_.empty() || (rows_.front() <= rows_.back() && rows_.back() < rows_end_));
    CHECK_EQ(countdown_.has_value(), is_counting_);
    return PatternTail::check_invariants();
}

}  // namespace raftd::daemon
