#include "daemon/log/log_buffer.h"

#include <algorithm>

#include "base/atomic_append.h"
#include "base/check.h"

namespace raftd::daemon {
namespace {

// Smaller runs of received entries are copied. Copying 16 KiB takes about 2 us, but a pinned chunk uses 1
// MiB.
constexpr uint32_t kAdoptBytesMin = 16u << 10;

}  // namespace

LogBuffer::LogBuffer(const LogPoint& end, uint32_t chunk_bytes)
    : chunk_bytes_(chunk_bytes), first_(end.index + 1), base_(end), end_(end) {}

void LogBuffer::make_room(uint32_t bytes) {
    if (open_chunk_.size() - chunk_used_ >= bytes) return;
    open_chunk_ = Chunk::allocate(std::max(bytes, chunk_bytes_));
    chunk_used_ = 0;
    open_is_last_run_ = false;
}

std::byte* LogBuffer::reserve(uint32_t bytes) {
    make_room(bytes);
    Slice space = open_chunk_.subslice(chunk_used_, bytes);
    chunk_used_ += bytes;

    // Adjacent entries share a run, so that they can be written and sent as one slice.
    if (open_is_last_run_ && !runs_.empty() && runs_.back().bytes.try_extend(space)) return space.data();
    add_run(space);
    open_is_last_run_ = true;
    return space.data();
}

void LogBuffer::add_run(const Slice& bytes) {
    runs_.push_back({bytes, end_.index + 1});
    open_is_last_run_ = false;
}

void LogBuffer::add_location(uint32_t bytes) {
    // Entries are added in order, so the new entry either follows the previous entry or starts a new run.
    uint64_t number = run_first_ + runs_.size() - 1;
    uint32_t offset = 0;
    if (!entries_.empty() && entries_.back().run == number) offset = entries_.back().offset + entries_.back().bytes;
    entries_.push_back({number, offset, bytes});
    bytes_ += bytes;
}

EntryHeader LogBuffer::append(EntryHeader draft, ByteView body, Term term, LogTime now_ms) {
    CHECK_EQ(draft.body_bytes, body.size());
    finalize_header(draft, end_, term, now_ms);

    auto bytes = static_cast<uint32_t>(encoded_bytes(draft));
    std::byte* at = reserve(bytes);
    std::memcpy(at, &draft, sizeof draft);
    if (!body.empty()) std::memcpy(at + sizeof draft, body.data(), body.size());
    add_location(bytes);
    end_ = point_after(draft);
    return draft;
}

EntryHeader LogBuffer::append_in_place(const Slice& header_and_body, EntryHeader draft, Term term, LogTime now_ms) {
    CHECK_EQ(header_and_body.size(), encoded_bytes(draft));
    finalize_header(draft, end_, term, now_ms);
    std::memcpy(header_and_body.data(), &draft, sizeof draft);
    add_run(header_and_body);
    add_location(header_and_body.size());
    end_ = point_after(draft);
    return draft;
}

void LogBuffer::adopt(const Slice& entries) {
    ByteView bytes = entries.view();
    if (entries.size() >= kAdoptBytesMin) {
        add_run(entries);
    } else if (!entries.empty()) {
        std::memcpy(reserve(entries.size()), bytes.data(), bytes.size());
    }

    EntryCursor cursor(bytes);
    while (const EntryHeader* header = cursor.next()) {
        CHECK_EQ(header->index, raw(end_.index) + 1);
        add_location(static_cast<uint32_t>(encoded_bytes(*header)));
        end_ = point_after(*header);
    }
    CHECK_EQ(cursor.remaining(), 0u);
}

void LogBuffer::truncate_after(Index index) {
    CHECK_GE(index + 1, first_);
    if (index >= last()) return;

    end_ = *point_at(index);
    while (last() > index) {
        bytes_ -= entries_.back().bytes;
        entries_.pop_back();
    }

    // Shrink the last run to the remaining entries. The bytes after them are never reused.
    while (!runs_.empty() && runs_.back().first > index) runs_.pop_back();
    if (!runs_.empty()) {
        const EntryLocation& last_entry = entries_.back();
        Run& last_run = runs_.back();
        last_run.bytes = last_run.bytes.subslice(0, last_entry.offset + last_entry.bytes);
    }
    open_is_last_run_ = false;
}

void LogBuffer::reset(const LogPoint& end) {
    run_first_ += runs_.size();
    runs_.clear();
    entries_.clear();
    first_ = end.index + 1;
    base_ = end_ = end;
    bytes_ = 0;
    open_is_last_run_ = false;
}

void LogBuffer::release(Index upto, uint64_t bytes_max) {
    while (bytes_ > bytes_max && !runs_.empty()) {
        // Memory is freed by whole runs, so a run stays if any of its entries must.
        Index run_end = runs_.size() > 1 ? runs_[1].first : last() + 1;
        if (run_end > upto + 1) return;

        base_ = *point_at(run_end - 1);
        while (first_ < run_end) {
            bytes_ -= entries_.front().bytes;
            entries_.pop_front();
            ++first_;
        }
        runs_.pop_front();
        ++run_first_;
        if (runs_.empty()) open_is_last_run_ = false;
    }
}

EntryHeader LogBuffer::header(Index index) const {
    CHECK(contains(index));
    const EntryLocation& at = location(index);
    EntryHeader header;
    std::memcpy(&header, run(at.run).bytes.data() + at.offset, sizeof header);
    return header;
}

std::optional<LogPoint> LogBuffer::point_at(Index index) const {
    if (index + 1 == first_) return base_;
    if (index == end_.index) return end_;
    if (!contains(index)) return std::nullopt;
    return point_after(header(index));
}

std::optional<std::pair<Index, EntryError>> LogBuffer::find_corrupt(Index first, Index last) const {
    CHECK(contains(first) && contains(last));
    LogPoint before = *point_at(first - 1);
    for (Index index = first; index <= last; ++index) {
        const EntryLocation& at = location(index);
        const ByteView entry = run(at.run).bytes.view().subspan(at.offset, at.bytes);
        const EntryHeader entry_header = header(index);
        EntryError fault = check_continuity(before, entry_header);
        if (fault == EntryError::none) fault = check_body(entry_header, entry.subspan(kEntryHeaderBytes));

        before = point_after(entry_header);
        // No successor vouches for the last entry, so it is compared with the recorded end of the log.
        if (fault == EntryError::none && index == end_.index && before != end_) fault = EntryError::chain_mismatch;
        if (fault != EntryError::none) return std::pair(index, fault);
    }
    return std::nullopt;
}

void LogBuffer::slices(Index first, Index last, std::vector<Slice>& out) const {
    CHECK(contains(first) && contains(last) && first <= last);
    const EntryLocation& from = location(first);
    const EntryLocation& to = location(last);
    for (uint64_t number = from.run; number <= to.run; ++number) {
        const Slice& bytes = run(number).bytes;
        uint32_t begin = number == from.run ? from.offset : 0;
        uint32_t end = number == to.run ? to.offset + to.bytes : bytes.size();
        out.push_back(bytes.subslice(begin, end - begin));
    }
}

Index LogBuffer::last_within(Index first, Index upto, uint64_t bytes_max) const {
    uint64_t total = location(first).bytes;
    while (first < upto) {
        total += location(first + 1).bytes;
        if (total > bytes_max) break;
        ++first;
    }
    return first;
}

Index LogBuffer::end_of_append(Index index) const {
    while (index < last() && batches_after(header(index)) != 0) ++index;
    return index;
}

Index LogBuffer::start_of_append(Index index) const {
    while (index > first_ && batches_after(header(index - 1)) != 0) index = index - 1;
    return index;
}

uint64_t LogBuffer::bytes_of(Index first, Index last) const {
    uint64_t total = 0;
    for (Index index = first; index <= last; ++index) total += location(index).bytes;
    return total;
}

/// Returns the first buffered index whose log point satisfies `reached`, which must be monotonic.
template <class Reached>
Index LogBuffer::first_where(Reached reached) const {
    Index low = first_, high = last() + 1;
    while (low < high) {
        Index middle{(raw(low) + raw(high)) / 2};
        if (reached(point_after(header(middle))))
            high = middle;
        else
            low = middle + 1;
    }
    return low;
}

std::optional<Index> LogBuffer::index_of(Lsn lsn) const {
    if (lsn < base_.lsn_next || lsn >= end_.lsn_next) return std::nullopt;
    return first_where([lsn](const LogPoint& point) { return point.lsn_next > lsn; });
}

std::optional<Index> LogBuffer::index_at(LogTime time_ms) const {
    if (base_.timestamp_ms >= time_ms) return std::nullopt;
    return first_where([time_ms](const LogPoint& point) { return point.timestamp_ms >= time_ms; });
}

bool LogBuffer::check_invariants() const {
    CHECK_EQ(base_.index + 1, first_);
    CHECK_EQ(end_.index, last());
    CHECK(runs_.empty() == entries_.empty());
    CHECK((bytes_ == 0) == entries_.empty());
    if (entries_.empty()) return true;
    CHECK_EQ(runs_.front().first, first_);
    CHECK(entries_.front().run == run_first_ && entries_.front().offset == 0);
    const EntryLocation& newest = entries_.back();
    CHECK_EQ(newest.run, run_first_ + runs_.size() - 1);
    CHECK_EQ(newest.offset + newest.bytes, runs_.back().bytes.size());
    return true;
}

}  // namespace raftd::daemon
