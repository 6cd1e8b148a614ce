#include "daemon/tails/filtered_tail.h"

#include <algorithm>
#include <cstddef>
#include <cstring>

#include "base/atomic_append.h"

namespace raftd::daemon {

namespace {

constexpr size_t kLaterRangesMax = 1024;

EntryHeader header_of(ByteView entry) {
    EntryHeader header;
    std::memcpy(&header, entry.data(), sizeof header);
    return header;
}

/// Returns the index of the last entry of the append to which the entry with `header` belongs.
Index end_of_append(const EntryHeader& header) { return Index{header.index + batches_after(header)}; }

/// The last append among some entries.
struct LastAppend {
    IndexRange range{};   // from its first entry among them to its end, which may be later than all of them
    uint32_t offset = 0;  // of that first entry
};

LastAppend find_last_append(ByteView entries) {
    LastAppend append;
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
        if (Index{header->index} <= append.range.last) continue;
        append.range = {Index{header->index}, end_of_append(*header)};
        append.offset = static_cast<uint32_t>(cursor.offset() - cursor.entry().size());
    }
    return append;
}

}  // namespace

void FilteredTail::search_index(const TopicIndex::Queries& queries, Index last, std::function<void()> on_done) {
    // Only a search of files counts against the client's share of the disk.
    phase_ = Phase::reading;
    std::optional<uint64_t> id;
    if (shared_.topic_index.needs_files(next_)) id = shared_.disk.on_started(client());

    auto on_found = [&disk = shared_.disk, id, last, self = weak(this), then = std::move(on_done)](TopicRanges found) {
        if (id) disk.on_finished(*id);
        if (const std::shared_ptr<FilteredTail> tail = self.lock()) {
            found.cut_after(last);
            tail->found_ = std::move(found);
            tail->phase_ = Phase::streaming;
        }
        if (then) then();
    };

    shared_.topic_index.find(queries, std::move(on_found));
}

/// Searching a file for many topics costs up to hundreds of times as much as for one topic, and uses the thread that
/// also reads the log for other tails and for replication. Such tails therefore search one at a time, and their clients
/// take turns.
void FilteredTail::queue_file_search(std::function<bool(std::function<void()>)> start) {
    phase_ = Phase::reading;
    // The queue holds the tail's claim, so a client cannot lengthen the queue by closing tails and opening new ones.
    shared_.disk.queue_exclusive(client(), [self = weak(this), held = claim(), begin = std::move(start)] {
        const std::shared_ptr<FilteredTail> tail = self.lock();
        if (!tail) return false;
        tail->phase_ = Phase::streaming;
        return begin([&disk = tail->shared_.disk] { disk.finish_exclusive(); });
    });
}

/// Entries before the archives must come from the kept files, because memory may still have records that compaction has
/// removed, and whose tombstones are gone.
bool FilteredTail::is_only_in_files(Index index) const {
    const bool is_in_kept_files = state_.has_plan() && index <= shared_.reader.base().index;
    return is_in_kept_files || !shared_.reader.is_in_memory(index);
}

void FilteredTail::read_ranges(uint64_t& budget) {
    if (!advance_to_range()) return;

    LogReader& reader = shared_.reader;
    if (is_only_in_files(next_)) {
        if (!defer_read(Phase::streaming)) read_range_from_files(found_.ranges.front().last);
        return;
    }

    // Collect as many ranges as are in memory into one frame.
    Frame frame{.bytes_max = credit_};
    while (budget != 0 && advance_to_range()) {
        std::vector<Slice> entries;
        if (!reader.read_from_memory(next_, found_.ranges.front().last, kFrameBytesMax, entries)) break;
        for (const Slice& slice : entries) budget -= std::min<uint64_t>(budget, slice.size());
        const LogPoint before = shared_.replica.buffer().point_at(next_ - 1).value();
        if (!filter_into(before, entries, frame) || frame.bytes >= kFrameBytesMax) break;
    }

    if (!frame.batches.empty()) send(frame);
}

/// Advances the tail to the next range in `found_`. Returns false if no range remains.
bool FilteredTail::advance_to_range() {
    std::deque<IndexRange>& ranges = found_.ranges;
    while (!ranges.empty() && ranges.front().last < next_) ranges.pop_front();
    next_ = std::max(next_, ranges.empty() ? found_.upto + 1 : ranges.front().first);
    return !ranges.empty();
}

/// Calls filter(), and keeps `entries` alive as long as `frame`.
bool FilteredTail::filter_into(const LogPoint& before, const std::vector<Slice>& entries, Frame& frame) {
    frame.owners.insert(frame.owners.end(), entries.begin(), entries.end());
    return filter(before, entries, frame);
}

void FilteredTail::read_range_from_files(Index last) {
    // After an empty read the tail tries again, because the entries are only in memory. But if kept files have no
    // entries in the range, a rewrite has removed them since the search.
    const Index after_empty_read = next_ <= shared_.reader.base().index ? last + 1 : next_;

    // The read may stop short of the range's end. The credit does not limit it, because most entries may be filtered
    // out; filter() enforces the credit instead.
    wal::ReadRequest request{wal::ReadRequest::By::index, raw(next_), UINT64_MAX, last, raw(last_requested_lsn())};
    request.is_selective = true;
    for (size_t i = 1; i < found_.ranges.size() && i <= kLaterRangesMax && is_only_in_files(found_.ranges[i].first);
         ++i)
        request.later_ranges.push_back(found_.ranges[i]);
    read_any_files(request, after_empty_read);
}

void FilteredTail::read_any_files(const wal::ReadRequest& request, Index after_empty_read) {
    phase_ = Phase::reading;
    after_empty_read_ = after_empty_read;
    is_reading_append_ = false;
    read_files(request, ReadFrom::any_file);
}

void FilteredTail::on_read(const wal::ReadResult& result) {
    phase_ = Phase::streaming;
    // Floors may have risen, or topics may have been deleted, during the read.
    if (!revalidate()) return;
    if (result.code == wal::ReadCode::past_end) next_ = after_empty_read_;
    if (result.code != wal::ReadCode::ok) return;  // if the file was replaced, the tail tries again

    // A batch can be sent only once it is known whether a later batch of its append will be. If the read has stopped
    // before a possible one, that append is left to the next read.
    const LastAppend append = find_last_append(result.entries.view());
    const bool is_incomplete = !is_reading_append_ && next_candidate(result.last) <= append.range.last;
    if (is_incomplete && append.offset == 0) return read_whole_append(append.range);

    // A kept file may lack the rest of an append. In any other file, the rest is missing only if it is unreadable.
    const bool may_be_cut = is_reading_append_ && result.last > shared_.reader.base().index;
    lookahead_ = Lookahead{result.entries.view(), may_be_cut ? result.last : Index{UINT64_MAX}};
    filter_runs(result, is_incomplete ? append.offset : result.entries.size());
    lookahead_.reset();
}

/// Returns the first entry after `index` that the tail may select.
Index FilteredTail::next_candidate(Index index) const {
    const auto range = std::ranges::upper_bound(found_.ranges, index, {}, &IndexRange::last);
    return range != found_.ranges.end() ? std::max(range->first, index + 1) : index + 1;
}

void FilteredTail::read_whole_append(IndexRange append) {
    phase_ = Phase::reading;
    after_empty_read_ = next_;
    is_reading_append_ = true;
    read_files({wal::ReadRequest::By::index, raw(append.first), kAtomicBytesMax, append.last}, ReadFrom::any_file,
               kAtomicBytesMax);
}

void FilteredTail::filter_runs(const wal::ReadResult& result, uint32_t bytes) {
    Frame frame{.bytes_max = file_frame_bytes_max()};
    shared_.topic_index.counts.later_runs += result.later_runs.size();
    RunStart run{result.before, 0};
    for (size_t i = 0; i <= result.later_runs.size() && run.offset < bytes; ++i) {
        const RunStart next = i < result.later_runs.size() ? result.later_runs[i] : RunStart{{}, bytes};
        const Slice entries = result.entries.subslice(run.offset, std::min(next.offset, bytes) - run.offset);
        if (!filter_into(run.before, {entries}, frame)) break;
        // A tail that has discarded its ranges may need the entries between the runs.
        if (found_.ranges.empty()) break;
        run = next;
    }
    if (!frame.batches.empty()) send(frame);
}

/// Returns true if the batch with `header` has a live record in a topic that the tail selects.
bool FilteredTail::would_send(const EntryHeader& header) const {
    if (header.topic == kNoTopic) return selects(kNoTopic);
    const std::optional<state::NamedTopic> topic = state_.topics().describe(header.topic);
    return topic && selects(header.topic) &&
           state::floor_of(*topic, shared_.trim_point()).count_dead(header) < header.record_count;
}

/// Returns true if the tail may send another batch of the append of `batch`. `later` is the rest of the frame.
bool FilteredTail::has_later_batch(const EntryHeader& batch, std::span<const ByteView> later) const {
    const Index index{batch.index}, end = end_of_append(batch);
    if (!later.empty()) return Index{header_of(later.front()).index} <= end;

    if (lookahead_) {
        for (EntryCursor cursor(lookahead_->entries); const EntryHeader* header = cursor.next();)
            if (Index{header->index} > index && Index{header->index} <= end && would_send(*header)) return true;
        return end > lookahead_->complete_upto;
    }

    // The batch is from memory, which then also has the rest of the append, because appends are applied as a whole.
    const LogBuffer& buffer = shared_.replica.buffer();
    for (Index next = index + 1; next <= end; ++next)
        if (!buffer.contains(next) || would_send(buffer.header(next))) return true;
    return false;
}

void FilteredTail::send_batches(ByteView fixed, const Frame& frame) {
    send_prefix(fixed, frame.bytes);
    if (frame.bytes == 0) return;

    // Each description starts with the chain that the client is told precedes the batch.
    static_assert(offsetof(proto::PatternBatch, previous_chain) == 0);
    const size_t description_bytes = frame.descriptions.view().size() / frame.batches.size();
    const bool hides_chain = caller_->permissions.is_limited();  // see visible_chain()

    const Slice batches = Chunk::allocate(static_cast<uint32_t>(frame.bytes));
    std::byte* out = batches.data();
    for (size_t i = 0; i < frame.batches.size(); ++i) {
        const ByteView batch = frame.batches[i];
        std::memcpy(out, batch.data(), batch.size());  // GCC 12 compiles std::ranges::copy() to a loop over bytes

        // The client must not wait for later batches that it does not get, nor learn of those in hidden topics.
        EntryHeader header = header_of(batch);
        const bool has_count = batches_after(header) != 0;
        if (has_count) header.sequence = has_later_batch(header, std::span(frame.batches).subspan(i + 1)) ? 1 : 0;
        if (has_count || hides_chain) {
            ByteReader description(frame.descriptions.view().subspan(i * description_bytes));
            header.chain = chain_after(description.get<uint64_t>(), header);
            std::memcpy(out, &header, sizeof header);
        }
        out += batch.size();
    }
    shared_.clients.send(key_.first, batches);
}

uint64_t FilteredTail::visible_chain(uint64_t previous_chain) const {
    return caller_->permissions.is_limited() ? 0 : previous_chain;
}

bool FilteredTail::check_invariants() const {
    CHECK(!lookahead_);
    return Tail::check_invariants();
}

}  // namespace raftd::daemon
