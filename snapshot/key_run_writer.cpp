#include "snapshot/key_run_writer.h"

#include <algorithm>
#include <deque>

#include "base/check.h"
#include "base/layout.h"
#include "snapshot/file_io.h"

namespace raftd::snapshot {
namespace {

/// The position of a merge in one of its sources, for the duration of one step.
struct MergeCursor {
    MergeCursor(io::Files& files, const SharedKeyRun& source, KeyRowSum& sum)
        : run(source), consumed(sum), reader(files, *source) {}

    /// Sets `head` to the first row that has not been consumed. After the last row, verifies the sum.
    Result<void> read_head() {
        head.reset();
        if (consumed.count == run->rows.count) {
            if (consumed != run->rows) return error(Errc::damaged, run->path + ": the rows have a wrong sum");
            return {};
        }
        TRY(row, reader.read_row(consumed.count));
        head = row.unpack(run->before.lsn_next);
        return {};
    }

    const SharedKeyRun& run;
    KeyRowSum& consumed;
    KeyRunReader reader;
    std::optional<KeyRow> head;
};

KeyRun make_unwritten_run(const std::string& dir, const KeyRunInfo& info) {
    CHECK_LT(raw(info.before.index), raw(info.end.index));
    CHECK_LE(raw(info.before.lsn_next), raw(info.end.lsn_next));
    return {info, layout::join(dir, info.name() + ".tmp"), {}, {}};
}

}  // namespace

bool can_merge_key_runs(std::span<const SharedKeyRun> runs) {
    const auto is_break = [](const SharedKeyRun& a, const SharedKeyRun& b) {
        return a->last() != b->before.index || a->end.lsn_next != b->before.lsn_next || a->secret != b->secret;
    };
    if (runs.empty() || std::ranges::adjacent_find(runs, is_break) != runs.end()) return false;
    return runs.back()->end.lsn_next - runs.front()->before.lsn_next <= PackedKeyRow::kLsnsMax;
}

KeyRunInfo describe_merge(std::span<const SharedKeyRun> runs, const KeptFiles& kept, uint64_t salt) {
    const KeyRun& first = *runs.front();
    KeyRunInfo info{first.owner, first.secret, first.before, runs.back()->end, {}, 0, salt};
    info.stamp = kept.stamp(info.before.index, info.last());
    for (const SharedKeyRun& run : runs) {
        info.weight += run->weight;
        if (run->is_stale(kept)) info.stamp.entries_before_base = UINT64_MAX;
    }
    return info;
}

KeyRunWriter::KeyRunWriter(std::string dir, const KeyRunInfo& info, std::shared_ptr<const KeyRows> rows)
    : dir_(std::move(dir)), run_(make_unwritten_run(dir_, info)), expected_(rows->sum()), memory_(std::move(rows)) {
    if (expected_.count == 0) return;
    CHECK(info.secret == memory_->secret());
    CHECK_EQ(raw(info.before.lsn_next), raw(memory_->base()));
    CHECK_LE(raw(memory_->lsn_next()), raw(info.end.lsn_next));
    CHECK_LE(info.end.lsn_next - info.before.lsn_next, PackedKeyRow::kLsnsMax);
}

KeyRunWriter::KeyRunWriter(std::string dir, const KeyRunInfo& info, std::vector<SharedKeyRun> runs)
    : dir_(std::move(dir)), run_(make_unwritten_run(dir_, info)) {
    CHECK(can_merge_key_runs(runs));
    CHECK(info.before == runs.front()->before && info.end == runs.back()->end && info.secret == runs.front()->secret);
    for (SharedKeyRun& run : runs) {
        expected_.count += run->rows.count;
        expected_.sum += run->rows.sum;
        sources_.push_back({std::move(run), {}});
    }
}

Result<SharedKeyRun> KeyRunWriter::step(io::Files& files) {
    Result<SharedKeyRun> result = write_group(files);
    if (!result) abandon(files);
    return result;
}

// A file that cannot be removed is harmless until the next start or purge, which remove it.
void KeyRunWriter::abandon(io::Files& files) { (void)files.remove(run_.path); }

Result<SharedKeyRun> KeyRunWriter::write_group(io::Files& files) {
    TRY(rows, memory_ ? Result<std::vector<PackedKeyRow>>(pop_from_memory()) : pop_from_sources(files));
    for (const PackedKeyRow& row : rows) run_.rows.add(row.unpack(run_.before.lsn_next));

    std::string bytes;
    std::vector<PackedKeyRow> fences;
    const uint64_t first_block = file_bytes_ / KeyRun::kBlockBytes;
    bytes.reserve(KeyRun::file_bytes_for(rows.size()));
    for (std::span<const PackedKeyRow> rest = rows; !rest.empty();) {
        const size_t count = std::min<size_t>(rest.size(), KeyRun::kBlockRows);
        run_.encode_block(first_block + fences.size(), rest.first(count), bytes);
        fences.push_back(rest.front());
        rest = rest.subspan(count);
    }
    if (!fences.empty()) {
        run_.encode_block(first_block + fences.size(), fences, bytes);
        run_.fences.push_back(fences.front());
    }

    // Only the last group may be incomplete, because readers compute the place of a row from its number.
    const bool is_last = rows.size() < KeyRun::kGroupRows || run_.rows.count >= expected_.count;
    if (is_last && run_.rows != expected_)
        return error(Errc::damaged, run_.path + ": the rows differ from those of the source");
    if (is_last) run_.encode_footer(bytes);
    TRY_VOID(append(files, bytes));
    if (!is_last) return SharedKeyRun();

    const std::string path = layout::join(dir_, run_.name());
    if (const int err = files.rename_no_replace(run_.path, path).error) return file_error("cannot create", path, err);
    run_.path = path;
    // Durable: the run survives a crash after this sync.
    if (const int err = files.sync_dir(dir_).error) return file_error("cannot sync", dir_, err);
    return std::make_shared<const KeyRun>(run_);
}

std::vector<PackedKeyRow> KeyRunWriter::pop_from_memory() {
    std::vector<PackedKeyRow> rows = std::exchange(sorted_, {});
    for (; rows.size() < KeyRun::kGroupRows && next_bucket_ < KeyRows::kBuckets; ++next_bucket_) {
        const std::vector<PackedKeyRow> bucket = memory_->sort_bucket(next_bucket_);
        rows.insert(rows.end(), bucket.begin(), bucket.end());
    }

    if (rows.size() <= KeyRun::kGroupRows) return rows;
    sorted_.assign(rows.begin() + KeyRun::kGroupRows, rows.end());
    rows.resize(KeyRun::kGroupRows);
    return rows;
}

Result<std::vector<PackedKeyRow>> KeyRunWriter::pop_from_sources(io::Files& files) {
    // Until the end of the function, `failed_source_` is the source to blame for an early return.
    std::deque<MergeCursor> cursors;
    for (Source& source : sources_) {
        failed_source_ = source.run;
        TRY_VOID(cursors.emplace_back(files, source.run, source.consumed).read_head());
    }

    std::vector<PackedKeyRow> rows;
    while (rows.size() < KeyRun::kGroupRows) {
        MergeCursor* least = nullptr;
        for (MergeCursor& cursor : cursors)
            if (cursor.head && (least == nullptr || *cursor.head < *least->head)) least = &cursor;
        if (least == nullptr) break;

        rows.push_back(PackedKeyRow::pack(*least->head, run_.before.lsn_next));
        least->consumed.add(*least->head);
        Result<void> advanced = least->read_head();
        if (rows.back() < last_row_) advanced = error(Errc::damaged, least->run->path + ": the rows are out of order");
        if (!advanced) {
            failed_source_ = least->run;
            return advanced.error();
        }
        last_row_ = rows.back();
    }

    failed_source_ = nullptr;
    return rows;
}

// Each step syncs what it has written. A sync through a later descriptor might not report a failed writeback, and the
// syncs of the log would have to wait for all of the data.
Result<void> KeyRunWriter::append(io::Files& files, const std::string& bytes) {
    if (file_bytes_ == 0) {
        int err = files.create_dir(dir_).error;
        if (err == 0) err = files.sync_dir(dir_.substr(0, std::max<size_t>(dir_.rfind('/'), 1))).error;
        if (err != 0 && err != EEXIST) return file_error("cannot create", dir_, err);
    }

    const io::ScopedFile file(files, run_.path, file_bytes_ == 0 ? io::OpenMode::create_new : io::OpenMode::read_write);
    if (!file) return file_error("cannot open", run_.path, file.error());
    io::FileResult result = files.write(file.id(), file_bytes_, as_bytes(bytes));
    if (result.error == 0 && result.bytes != bytes.size()) result.error = ENOSPC;
    if (result.error == 0) result = files.sync(file.id());
    if (result.error != 0) return file_error("cannot write", run_.path, result.error);

    file_bytes_ += bytes.size();
    return {};
}

}  // namespace raftd::snapshot
