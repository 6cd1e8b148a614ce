#include "daemon/tails/filtered_tail.h"

#include <algorithm>
#include <cstring>

#include "base/atomic_append.h"

namespace raftd::daemon {

void FilteredTail::read_ranges(uint64_t& budget) {
    if (!advance_to_range()) return;

    LogReader& reader = shared_.reader;
    // Entries before the archives must come from the kept files, even if they are in memory. Memory may still have
    // records that compaction has removed, and whose tombstones are gone.
    const bool is_in_kept_files = state_.has_plan() && next_ <= reader.base().index;
    if (is_in_kept_files || !reader.is_in_memory(next_)) {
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
    read_any_files({wal::ReadRequest::By::index, raw(next_), UINT64_MAX, last}, after_empty_read);
}

void FilteredTail::read_any_files(const wal::ReadRequest& request, Index after_empty_read) {
    phase_ = Phase::reading;
    after_empty_read_ = after_empty_read;
    read_files(request, ReadFrom::any_file);
}

void FilteredTail::on_read(const wal::ReadResult& result) {
    phase_ = Phase::streaming;
    // Floors may have risen, or topics may have been deleted, during the read.
    if (!revalidate()) return;
    if (result.code == wal::ReadCode::past_end) next_ = after_empty_read_;
    if (result.code != wal::ReadCode::ok) return;  // if the file was replaced, the tail tries again

    Frame frame{.bytes_max = file_frame_bytes_max()};
    filter_into(result.before, {result.entries}, frame);
    if (!frame.batches.empty()) send(frame);
}

void FilteredTail::send_batches(ByteView fixed, const Frame& frame) {
    send_prefix(fixed, frame.bytes);
    if (frame.bytes == 0) return;

    const bool hides_chain = caller_->permissions.is_limited();  // see visible_chain()
    const Slice batches = Chunk::allocate(static_cast<uint32_t>(frame.bytes));
    std::byte* out = batches.data();
    for (ByteView batch : frame.batches) {
        std::memcpy(out, batch.data(), batch.size());  // GCC 12 compiles std::ranges::copy() to a loop over bytes
        if (hides_chain) {
            EntryHeader header;
            std::memcpy(&header, out, sizeof header);
            if (batches_after(header) != 0) header.sequence = 0;  // the later batches may be in hidden topics
            header.chain = chain_after(0, header);
            std::memcpy(out, &header, sizeof header);
        }
        out += batch.size();
    }
    shared_.clients.send(key_.first, batches);
}

uint64_t FilteredTail::visible_chain(uint64_t previous_chain) const {
    return caller_->permissions.is_limited() ? 0 : previous_chain;
}

}  // namespace raftd::daemon
