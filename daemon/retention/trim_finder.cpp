#include "daemon/retention/trim_finder.h"

#include <algorithm>

#include "base/check.h"
#include "base/format.h"
#include "snapshot/archive_reader.h"

namespace raftd::daemon {
namespace {

constexpr size_t kFilesPerSum = 32;
constexpr uint64_t kTrimScanBytes = 256u << 10;
constexpr uint32_t kTrimReadFailuresMax = 20;
constexpr Duration kTrimReadRetryDelay = milliseconds(50);

}  // namespace

/// Reads one topic's rows from some files, newest first, until they have `bytes` bytes.
struct TrimFinder::RowsJob {
    std::string dir;
    std::vector<snapshot::ArchiveInfo> archives;
    TopicId topic;
    uint64_t bytes;
    std::vector<snapshot::TopicRow> rows{};  // in order of position
    Index first{};                           // of the last file that was read
    bool has_failed = false;

    void run(io::Files& files) noexcept {
        uint64_t total = 0;
        for (const snapshot::ArchiveInfo& archive : archives) {
            first = archive.first();
            const Result<std::vector<snapshot::TopicRow>> found = read_rows(files, archive);
            // Skipping an unreadable file undercounts the topic, which can only keep more records.
            has_failed |= !found;
            if (!found) continue;
            rows.insert(rows.begin(), found->begin(), found->end());
            for (const snapshot::TopicRow& row : *found) total += row.bytes;
            if (total >= bytes) return;
        }
    }
    Result<std::vector<snapshot::TopicRow>> read_rows(io::Files& files, const snapshot::ArchiveInfo& archive) const {
        TRY(reader, snapshot::ArchiveReader::open(files, dir, archive));
        return reader.find_topic_rows({{topic}});
    }
};

void TrimFinder::find_position(const ClientId& client, TopicId topic, Position before, Callback done) {
    waiting_.push(client, {.topic = topic, .done = std::move(done), .cut = {before}});
}

void TrimFinder::find_size(TopicId topic, uint64_t bytes, Callback done) {
    CHECK(bytes != 0);
    waiting_.push(ClientId{}, {.topic = topic, .bytes = bytes, .done = std::move(done)});
}

bool TrimFinder::has_work() const { return !is_waiting_ && (current_ || !waiting_.empty()); }

Instant TrimFinder::deadline() const { return has_work() ? std::max(context_.now, retry_at_) : kNever; }

void TrimFinder::end_turn() {
    if (!has_work() || context_.now < retry_at_) return;

    if (!current_) current_ = waiting_.take();
    if (current_->phase != Phase::done) advance(*current_);
    if (current_->phase != Phase::done) return;
    const Search search = std::exchange(current_, std::nullopt).value();

    // A cut must leave the size to keep.
    CHECK_IMPLIES(!search.error && search.cut.before != Position{}, search.summed >= search.bytes);
    if (search.error)
        search.done(*search.error);
    else
        search.done(search.cut);
}

void TrimFinder::advance(Search& search) {
    // These checks precede every step, because the state can change between turns. Kept files that were cleaned ahead
    // of the applied state lack records that still count as live.
    const std::optional<state::NamedTopic> topic = state_.topics().describe(search.topic);
    const bool is_beyond_end = topic && search.cut.before > topic->record.next_position;
    if (!topic || is_beyond_end) search.error = error(Errc::not_found, "the topic does not have the position");
    if (context_.stopping || state_.applied() < reader_.kept_readable_at())
        search.error = error(Errc::unavailable, context_.dir.identity.name + " cannot read its log at the moment");
    if (search.error) {
        search.phase = Phase::done;
        return;
    }

    // A phase that ends without waiting falls through to the next one.
    const Lsn live_begin = state::live_range_of(topic->details, state_.trim_point()).begin;
    if (search.phase == Phase::starting) start(search, *topic);
    if (search.phase == Phase::summing) sum_files(search, live_begin);
    if (search.phase == Phase::scanning) scan(search, live_begin);
}

void TrimFinder::start(Search& search, const state::NamedTopic& topic) {
    search.last = topic.record.last_index;

    // A search by size starts at the end of the topic and moves the cut backward.
    if (search.bytes != 0) {
        search.phase = Phase::summing;
        search.cut.before = topic.record.next_position;
        search.cut.is_too_low = !index_.has_all_rows();
        search.next = search.last + 1;
        return add_rows(search, index_.find_recent_rows(search.topic));
    }

    // A trim that leaves nothing, or removes nothing, must work even if no file is readable.
    const bool has_effect = search.cut.before > state::floor_of(topic, state_.trim_point()).position;
    if (has_effect && search.cut.before != topic.record.next_position) return begin_scan(search, search.cut.before);
    search.cut.lsn = topic.details.end_lsn;
    search.phase = Phase::done;
}

/// Adds the `rows` before the cut, newest first, and starts the scan in the row that reaches the size to keep.
void TrimFinder::add_rows(Search& search, std::span<const snapshot::TopicRow> rows) {
    for (auto row = rows.rbegin(); row != rows.rend(); ++row) {
        if (row->end > search.cut.before) continue;  // memory and the newest archive can have the same records
        search.cut.before = row->position;
        if (search.summed + row->bytes >= search.bytes) return begin_scan(search, row->end);
        search.summed += row->bytes;
    }
}

/// Has a worker read the topic's rows from the next older files, to add up its size. Ends the search if no file is
/// left.
void TrimFinder::sum_files(Search& search, Lsn live_begin) {
    CHECK_LT(search.summed, search.bytes);  // otherwise the scan would have begun

    // Collect the next files before `search.next`, newest first. Files with only dead records do not count.
    auto job = std::make_unique<RowsJob>(
        RowsJob{context_.dir.path + "/snapshot", {}, search.topic, search.bytes - search.summed});
    for (const auto* files : {&reader_.archives(), &reader_.kept_files()}) {
        const auto precedes = [&](const snapshot::ArchiveInfo& file) { return file.first() < search.next; };
        auto file = std::make_reverse_iterator(std::ranges::partition_point(*files, precedes));
        for (; file != files->rend() && job->archives.size() < kFilesPerSum; ++file) {
            if (file->end.lsn_next <= live_begin) break;
            job->archives.push_back(*file);
        }
    }

    if (job->archives.empty()) {
        search.cut.before = {};  // the topic is within its limit
        search.phase = Phase::done;
        return;
    }

    is_waiting_ = true;
    context_.world.worker.submit(io::WorkQueue::read, std::move(job), [this, &search](std::unique_ptr<RowsJob> done) {
        is_waiting_ = false;
        search.next = done->first;
        search.cut.is_too_low |= done->has_failed;
        add_rows(search, done->rows);
    });
}

void TrimFinder::begin_scan(Search& search, Position end) {
    search.scan_end = end;
    search.phase = Phase::scanning;
    search.next = creation_index(search.topic);

    // The topic may have been deleted while its rows were read.
    const std::optional<state::NamedTopic> topic = state_.topics().describe(search.topic);
    if (!topic || topic->details.has_gaps == 0) return;
    // In a compacted topic, a missing position before the first certainly live one may be either dead or superseded.
    search.needs_live_batch =
        search.cut.before <= state_.topic_retention().find_start(*topic, state_.trim_point()).first_max;
}

/// Takes one step of the scan through the topic's batches: asks the index where they are, or reads the next range of
/// them.
void TrimFinder::scan(Search& search, Lsn live_begin) {
    while (!search.ranges.empty() && search.ranges.front().last < search.next) search.ranges.pop_front();

    // When no range is left, ask the index for more. The scan includes the last trimmed position, whose LSN determines
    // the cut.
    if (search.ranges.empty()) {
        search.next = index_.skip_files(std::max(search.next, search.searched + 1), live_begin);
        if (search.next > search.last) return finish_scan(search);
        is_waiting_ = true;
        const Position first = search.needs_live_batch ? Position{1} : search.cut.before - 1;
        const snapshot::TopicQuery query{search.topic, first, search.next};
        return index_.find({query}, [this, &search](TopicRanges found) {
            is_waiting_ = false;
            search.ranges = std::move(found.ranges);
            search.searched = found.upto;
        });
    }

    const IndexRange range = search.ranges.front();
    search.next = std::max(search.next, range.first);
    std::vector<Slice> entries;
    // Memory may still have records that compaction has removed, but those are at the right positions too.
    if (reader_.read_from_memory(search.next, range.last, kTrimScanBytes, entries)) {
        for (const Slice& slice : entries) scan_entries(search, slice.view());
        return;
    }

    is_waiting_ = true;
    reader_.read_from_files({wal::ReadRequest::By::index, raw(search.next), kTrimScanBytes, range.last},
                            ReadFrom::any_file,
                            [this, &search](const wal::ReadResult& result) { on_read(search, result); });
}

void TrimFinder::on_read(Search& search, const wal::ReadResult& result) {
    is_waiting_ = false;
    if (result.code == wal::ReadCode::ok) return scan_entries(search, result.entries.view());

    // Before the first archive, cleaning may have left nothing of the range.
    if (result.code == wal::ReadCode::past_end && search.next <= reader_.base().index) {
        search.next = std::min(search.ranges.front().last, reader_.base().index) + 1;
        return;
    }

    // A corrupt file is skipped, because an operator gives up a file that no member can read by trimming its topics
    // past it.
    const snapshot::ArchiveInfo* file = snapshot::find_archive(reader_.kept_files(), search.next);
    if (file == nullptr) file = snapshot::find_archive(reader_.archives(), search.next);
    if (result.code == wal::ReadCode::corrupt && file != nullptr) {
        search.has_skipped = true;
        search.next = file->last() + 1;
        return;
    }

    // Other failures may be temporary, for example if a snapshot has just replaced the file.
    retry_at_ = context_.now + kTrimReadRetryDelay;
    ++search.failures;
    if (search.failures < kTrimReadFailuresMax) return;
    search.error = error(Errc::unavailable, "cannot find the position in the log: " + result.message);
    search.phase = Phase::done;
}

void TrimFinder::scan_entries(Search& search, ByteView entries) {
    EntryCursor cursor(entries);
    while (search.phase == Phase::scanning) {
        const EntryHeader* header = cursor.next();
        if (header == nullptr) return;
        search.next = Index{header->index} + 1;
        if (header->topic == search.topic) on_batch(search, *header);
    }
}

/// Accounts for one batch of the scan, which may move the cut (where the topic will be trimmed) or supply its LSN.
void TrimFinder::on_batch(Search& search, const EntryHeader& batch) {
    TopicCut& cut = search.cut;
    const Position end = batch.position + batch.record_count;
    if (end < cut.before) return note_earlier_batch(search, batch);
    if (batch.position >= cut.before && !search.first_remaining) search.first_remaining = batch;
    if (batch.position >= search.scan_end) return finish_scan(search);

    // A batch with the last trimmed position gives the LSN of the cut, because positions and LSNs advance together
    // within a batch. Later batches count toward the size to keep.
    if (batch.position < cut.before) {
        cut.lsn = Lsn{batch.lsn_first} + (cut.before - batch.position);
        search.has_lsn = true;
    } else {
        search.scanned.push_back({end, point_after(batch).lsn_next, encoded_bytes(batch)});
        search.summed += encoded_bytes(batch);
    }

    // Move the cut past the oldest batches for as long as the rest still has the size to keep.
    while (!search.scanned.empty() && search.summed - search.scanned.front().bytes >= search.bytes) {
        const Batch& oldest = search.scanned.front();
        CHECK_LT(oldest.end, search.scan_end);  // the later rows alone are smaller than the size to keep
        cut.before = oldest.end;
        cut.lsn = oldest.end_lsn;
        search.has_lsn = true;
        search.summed -= oldest.bytes;
        search.scanned.pop_front();
    }

    if (end >= search.scan_end) finish_scan(search);
}

void TrimFinder::note_earlier_batch(Search& search, const EntryHeader& batch) {
    if (!search.needs_live_batch) return;
    const std::optional<state::NamedTopic> topic = state_.topics().describe(search.topic);
    if (!topic || state::floor_of(*topic, state_.trim_point()).count_dead(batch) == batch.record_count) return;

    search.needs_live_batch = false;
    search.ranges.clear();  // the next search omits the other earlier batches
    search.searched = {};
}

/// Ends the search. If the scan has not found the LSN of the cut, derives a safe one, or fails if corruption hides it.
void TrimFinder::finish_scan(Search& search) {
    // Only a search by size may move its cut.
    CHECK_IMPLIES(search.bytes == 0, search.cut.before == search.scan_end);
    search.phase = Phase::done;

    // A search by size trims nothing if the scan has found less than the size to keep. The row has then counted batches
    // that are gone or unreadable.
    if (search.summed < search.bytes) search.cut.before = {};
    const std::optional<state::NamedTopic> topic = state_.topics().describe(search.topic);
    if (search.has_lsn || !topic || search.cut.before == Position{}) return;

    // The scan has not met the last trimmed position. If it has skipped a file, the LSN is known only for a cut
    // directly before a readable batch or at the end of the topic.
    const std::optional<EntryHeader>& remaining = search.first_remaining;
    CHECK_IMPLIES(remaining, remaining->position >= search.cut.before);
    const Position readable = remaining ? remaining->position : topic->record.next_position;
    if (search.has_skipped && readable != search.cut.before) {
        search.error = error(
            Errc::damaged,
            fmt::format("cannot trim topic {} before position {}: that position is in a corrupt file", topic->name,
                        search.cut.before),
            fmt::format("wait for the repair, or give up the file's records by trimming before position {}", readable));
        return;
    }

    // The last trimmed position has no record. If it may have been compacted or is unreadable, earlier records may be
    // live, so the cut is placed just before the remaining records. Otherwise it was already dead, and the floor's LSN
    // stays. In both cases, each remaining position needs an LSN of its own after the cut.
    const state::TopicDetails& details = topic->details;
    const Lsn highest = details.end_lsn - (topic->record.next_position - search.cut.before);
    const Lsn readable_lsn = remaining ? Lsn{remaining->lsn_first} : details.end_lsn;
    const bool may_be_live = search.has_skipped || (details.has_gaps != 0 && !search.needs_live_batch);
    const Lsn lsn = may_be_live ? readable_lsn - (readable - search.cut.before)
                                : state::live_range_of(details, state_.trim_point()).begin;
    search.cut.lsn = std::min(lsn, highest);
}

bool TrimFinder::check_invariants() const {
    CHECK_IMPLIES(is_waiting_, current_ && current_->phase != Phase::done);
    return true;
}

}  // namespace raftd::daemon
