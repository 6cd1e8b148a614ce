#include "wal/pending_entries.h"

#include "base/atomic_append.h"
#include "base/check.h"

namespace raftd::wal {
namespace {

/// Copies out the possibly unaligned header at `offset`. Returns false if the entry is incomplete.
bool load_header(const Slice& entries, uint32_t offset, EntryHeader& header) {
    if (entries.size() - offset < kEntryHeaderBytes) return false;
    std::memcpy(&header, entries.data() + offset, sizeof header);
    return entries.size() - offset >= encoded_bytes(header);
}

}  // namespace

void PendingEntries::append(const Slice& entries, uint64_t run_bytes_max) {
    EntryHeader header{};
    uint32_t start = 0, offset = 0;
    EntryRun run{};
    run.before = end_;

    auto finish_run = [&] {
        if (run.entry_count == 0) return;
        run.bytes = entries.subslice(start, offset - start);
        run.after = end_ = point_after(header);
        runs_.push_back(std::move(run));
        run = EntryRun{};
        run.before = end_;
        start = offset;
    };

    uint64_t index = raw(end_.index);
    while (offset < entries.size()) {
        EntryHeader next;
        CHECK(load_header(entries, offset, next));
        CHECK_EQ(next.index, index + 1);

        // The segment's index sees only the first entry of each run, so every entry that it must record starts a run.
        bool is_config = next.kind == EntryKind::membership;
        if (is_config || Term{next.term} != run.term) finish_run();

        // A group consists of whole runs, and a crash keeps or loses whole groups, so an atomic append stays in one run
        // (H31). It starts that run, because its size is not known yet.
        const bool fits = offset - start + encoded_bytes(next) <= run_bytes_max && batches_after(next) == 0;
        if (!fits && batches_after(header) == 0) finish_run();

        if (run.entry_count == 0) {
            run.term = Term{next.term};
            run.starts_with_config = is_config;
            DCHECK(check_continuity(end_, next) == EntryError::none);
        }

        header = next;
        ++run.entry_count;
        ++index;
        offset += static_cast<uint32_t>(encoded_bytes(next));
    }
    finish_run();
}

void PendingEntries::truncate_after(Index last) {
    CHECK_GE(last, begin_.index);
    while (!runs_.empty() && runs_.back().before.index >= last) runs_.pop_back();
    end_ = runs_.empty() ? begin_ : runs_.back().after;
    if (end_.index <= last) return;

    // The cut is inside the last run. Walk through its headers to find the end of entry `last`.
    EntryRun& run = runs_.back();
    uint32_t offset = 0;
    EntryHeader header{};
    for (run.entry_count = 0; raw(run.before.index) + run.entry_count < raw(last); ++run.entry_count) {
        CHECK(load_header(run.bytes, offset, header));
        offset += static_cast<uint32_t>(encoded_bytes(header));
    }
    run.bytes = run.bytes.subslice(0, offset);
    run.after = end_ = point_after(header);
}

void PendingEntries::reset(const LogPoint& begin) {
    runs_.clear();
    begin_ = end_ = begin;
}

uint64_t PendingEntries::bytes() const {
    uint64_t sum = 0;
    for (const EntryRun& run : runs_) sum += run.bytes.size();
    return sum;
}

EntryRun PendingEntries::pop() {
    EntryRun run = std::move(runs_.front());
    runs_.pop_front();
    begin_ = run.after;
    return run;
}

}  // namespace raftd::wal
