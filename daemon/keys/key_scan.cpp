#include "daemon/keys/key_scan.h"

#include <algorithm>

namespace raftd::daemon {
namespace {

constexpr uint64_t kKeyScanReadBytes = 1u << 20;

}  // namespace

/// A background job for kKeyQueue that adds the rows of `entries`, until there are `rows_max`.
struct KeyScan::HashJob {
    std::shared_ptr<snapshot::KeyRows> rows;
    Slice entries;
    uint64_t rows_max;
    LogPoint end;  // after the last entry that was added
    bool is_full = false;

    void run(io::Files&) noexcept {
        EntryCursor cursor(entries.view());
        while (const EntryHeader* header = cursor.next()) {
            is_full = rows->size() >= rows_max || !rows->can_add(*header);
            if (is_full) return;
            if (header->kind == EntryKind::batch) rows->add(*header, cursor.body());
            end = point_after(*header);
        }
    }
};

KeyScan::KeyScan(Context& context, LogReader& reader, const KeyIndex& index, const LogRange& range, Callback done)
    : context_(context),
      reader_(reader),
      index_(index),
      range_(range),
      done_(std::move(done)),
      next_(range.first()),
      files_(reader.files()),
      stamp_(index.kept_files().stamp(range.before.index, range.last())),
      outcome_{{range.before, range.before},
               std::make_shared<snapshot::KeyRows>(index.secret(), range.before.lsn_next)} {}

/// Runs before each read, because an installed snapshot and the next round of cleaning can undo each other's changes.
void KeyScan::note_changed_files() {
    if (files_ == reader_.files()) return;
    files_ = reader_.files();
    if (index_.kept_files().stamp(range_.before.index, range_.last()) != stamp_) outcome_.have_files_changed = true;
}

void KeyScan::read() {
    note_changed_files();

    // Before the archives, only the kept files have entries. Each read stays within one of them.
    const snapshot::KeptFiles kept = index_.kept_files();
    const bool is_before_base = next_ <= kept.base;
    Index last = range_.last();
    if (is_before_base) {
        last = std::min(last, kept.base);
        const auto files = snapshot::find_overlapping(kept.files, next_, last);
        if (files.empty()) return hash({}, last);
        next_ = std::max(next_, files.front().first());
        last = std::min(last, files.front().last());
    }

    auto on_read = [weak = weak_from_this(), is_before_base, last](const wal::ReadResult& result) {
        const std::shared_ptr<KeyScan> self = weak.lock();
        if (!self) return;
        if (result.code == wal::ReadCode::ok) return self->hash(result.entries, result.last);
        if (result.code == wal::ReadCode::past_end && is_before_base) return self->hash({}, last);

        // Any other failure proves nothing about the entries.
        self->outcome_.error = "cannot read entry " + std::to_string(raw(self->next_));
        if (!result.message.empty()) self->outcome_.error += ": " + result.message;
        self->finish();
    };
    reader_.read_from_files({wal::ReadRequest::By::index, raw(next_), kKeyScanReadBytes, last}, ReadFrom::any_file,
                            std::move(on_read));
}

/// Adds `entries`, which are all that the files have from `next_` to `last`, and continues.
void KeyScan::hash(Slice entries, Index last) {
    auto job = std::make_unique<HashJob>(
        HashJob{outcome_.rows, std::move(entries), context_.options.key_index.run_rows, outcome_.range.end});
    auto on_done = [weak = weak_from_this(), last](std::unique_ptr<HashJob> done) {
        const std::shared_ptr<KeyScan> self = weak.lock();
        if (!self) return;
        LogRange& complete = self->outcome_.range;
        complete.end = done->end;
        self->next_ = last + 1;

        if (!done->is_full && last < self->range_.last()) return self->read();
        if (!done->is_full) complete.end = self->range_.end;
        if (complete.last() == complete.before.index) self->outcome_.error = "the range has too many LSNs for one run";
        self->finish();
    };
    context_.world.worker.submit(kKeyQueue, std::move(job), std::move(on_done));
}

void KeyScan::finish() {
    note_changed_files();
    done_(outcome_);
}

}  // namespace raftd::daemon
