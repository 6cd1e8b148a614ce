#include "snapshot/key_run.h"

#include <algorithm>
#include <tuple>

#include "base/check.h"
#include "base/checksum.h"
#include "base/format.h"
#include "base/layout.h"
#include "snapshot/cleaning_round.h"
#include "snapshot/file_io.h"
#include "snapshot/file_names.h"

namespace raftd::snapshot {
namespace {

constexpr uint64_t kKeyRunMagic = 0x016e757279656b72;  // "rkeyrun", 1

/// The last bytes of a run.
struct KeyRunFooter {
    uint64_t magic_version = kKeyRunMagic;
    KeyRunInfo info;
    KeyRowSum rows;
    uint64_t checksum = 0;

    uint64_t compute_checksum(std::span<const PackedKeyRow> fences) const {
        const ByteView bytes = std::as_bytes(std::span(this, 1));
        return raftd::checksum(bytes.first(bytes.size() - sizeof checksum), raftd::checksum(std::as_bytes(fences)));
    }
};
static_assert(sizeof(KeyRunFooter) == 192 && std::has_unique_object_representations_v<KeyRunFooter>);

constexpr uint64_t count_parts(uint64_t rows, uint64_t part_rows) { return (rows + part_rows - 1) / part_rows; }

/// Returns the last 16 bytes of the block `slots`: its number, and the checksum of all that precedes the checksum.
PackedKeyRow make_block_trailer(std::span<const PackedKeyRow> slots, uint64_t number, uint64_t salt) {
    return {number, checksum(std::as_bytes(slots).first(KeyRun::kBlockBytes - sizeof(uint64_t)), salt)};
}

Error corrupt_run_error(const std::string& path, uint64_t offset, std::string description) {
    return error_in_file(Errc::damaged, {.path = path, .offset = offset, .description = std::move(description)});
}

Error run_read_error(const std::string& path, int err) {
    return err == ENOENT ? error(Errc::damaged, path + " is missing") : file_read_error(path, err);
}

Result<void> read_run_bytes(io::Files& files, const io::ScopedFile& file, const std::string& path, uint64_t offset,
                            MutableBytes into) {
    if (!file) return run_read_error(path, file.error());
    const io::FileResult result = files.read(file.id(), offset, into);
    if (result.error != 0) return run_read_error(path, result.error);
    if (result.bytes != into.size()) return corrupt_run_error(path, offset, "the file is truncated");
    return {};
}

bool has_valid_range(const KeyRun& run) {
    if (run.before.index >= run.end.index || run.before.lsn_next > run.end.lsn_next) return false;
    return run.rows.count == 0 || run.end.lsn_next - run.before.lsn_next <= PackedKeyRow::kLsnsMax;
}

uint64_t count_less(std::span<const PackedKeyRow> sorted, const PackedKeyRow& row) {
    return static_cast<uint64_t>(std::ranges::lower_bound(sorted, row) - sorted.begin());
}

}  // namespace

KeptStamp KeptFiles::stamp(Index before, Index last) const {
    return {digest_of(find_overlapping(files, before + 1, last)), std::clamp(base, before, last) - before};
}

std::string KeyRunInfo::name() const { return fmt::format("{}-{}-{:016x}.run", raw(first()), raw(last()), salt); }

bool KeyRun::may_match(const KeyQuery& query) const {
    const bool has_overlap = std::max(query.from, before.lsn_next) < std::min(query.before, end.lsn_next);
    return rows.count != 0 && query.rows_max != 0 && has_overlap;
}

uint64_t KeyRun::file_bytes_for(uint64_t row_count) {
    const uint64_t groups = count_parts(row_count, kGroupRows);
    return (count_parts(row_count, kBlockRows) + groups) * kBlockBytes + groups * sizeof(PackedKeyRow) +
           sizeof(KeyRunFooter);
}

void KeyRun::encode_block(uint64_t number, std::span<const PackedKeyRow> block_rows, std::string& out) const {
    CHECK_LE(block_rows.size(), kBlockRows);
    std::array<PackedKeyRow, kBlockRows + 1> slots{};
    std::ranges::copy(block_rows, slots.begin());
    slots.back().high = number;
    slots.back() = make_block_trailer(slots, number, salt);
    out += as_text(std::as_bytes(std::span(slots)));
}

void KeyRun::encode_footer(std::string& out) const {
    KeyRunFooter footer{.info = static_cast<const KeyRunInfo&>(*this), .rows = rows};
    footer.checksum = footer.compute_checksum(fences);
    out += as_text(std::as_bytes(std::span(fences)));
    out += as_text(std::as_bytes(std::span(&footer, 1)));
}

Result<SharedKeyRun> open_key_run(io::Files& files, const std::string& dir, const std::string& name) {
    const std::string path = layout::join(dir, name);
    const io::ScopedFile file(files, path, io::OpenMode::read);
    const io::FileResult size = file ? files.size(file.id()) : io::FileResult{file.error()};
    if (size.error != 0) return run_read_error(path, size.error);

    // The size of the file limits the count before anything is allocated for it.
    KeyRunFooter footer;
    const uint64_t offset = size.bytes - std::min<uint64_t>(size.bytes, sizeof footer);
    TRY_VOID(read_run_bytes(files, file, path, offset, std::as_writable_bytes(std::span(&footer, 1))));
    if (footer.magic_version != kKeyRunMagic) return corrupt_run_error(path, offset, "the format is unknown");
    if (footer.rows.count > size.bytes || KeyRun::file_bytes_for(footer.rows.count) != size.bytes)
        return corrupt_run_error(path, offset, "the size does not match the number of rows");

    KeyRun run{footer.info, path, footer.rows, {}};
    run.fences.resize(count_parts(run.rows.count, KeyRun::kGroupRows));
    const MutableBytes fences = std::as_writable_bytes(std::span(run.fences));
    if (!fences.empty()) TRY_VOID(read_run_bytes(files, file, path, offset - fences.size(), fences));
    if (footer.checksum != footer.compute_checksum(run.fences))
        return corrupt_run_error(path, offset, "the footer has a wrong checksum");
    if (!has_valid_range(run) || run.name() != name)
        return corrupt_run_error(path, offset, "the range is invalid or does not match the name");
    return std::make_shared<const KeyRun>(std::move(run));
}

Result<std::vector<KeyRow>> KeyRunReader::find(const KeyQuery& query) {
    std::vector<KeyRow> found;
    if (!run_.may_match(query)) return found;

    const Lsn base = run_.before.lsn_next;
    const auto lower = PackedKeyRow::pack({query.hash, std::max(query.from, base)}, base);
    const auto upper = PackedKeyRow::pack({query.hash, std::min(query.before, run_.end.lsn_next)}, base);
    TRY(start, count_before(query.is_newest_first ? upper : lower));

    const uint64_t available = query.is_newest_first ? start : run_.rows.count - start;
    for (uint64_t i = 0; i < std::min(available, query.rows_max); ++i) {
        TRY(row, read_row(query.is_newest_first ? start - 1 - i : start + i));
        if (row < lower || row >= upper) break;
        found.push_back(row.unpack(base));
    }
    return found;
}

Result<PackedKeyRow> KeyRunReader::read_row(uint64_t number) {
    CHECK_LT(number, run_.rows.count);
    const uint64_t in_block = number % KeyRun::kBlockRows;
    const uint64_t block = number / KeyRun::kBlockRows + number / KeyRun::kGroupRows;
    TRY_VOID(load(rows_, block, run_.rows.count - (number - in_block)));

    const PackedKeyRow row = rows_.rows[in_block];
    if (raw(row.unpack(Lsn{}).lsn) >= run_.end.lsn_next - run_.before.lsn_next)
        return corrupt_run_error(run_.path, block * KeyRun::kBlockBytes, "a row is outside the range");
    return row;
}

Result<void> KeyRunReader::verify_group(uint64_t group, KeyRowSum& sum) {
    TRY_VOID(load_fences(group));
    const uint64_t first = group * KeyRun::kGroupRows, count = std::min(KeyRun::kGroupRows, run_.rows.count - first);
    TRY(previous, read_row(first == 0 ? 0 : first - 1));

    bool is_valid = fences_.rows.front() == run_.fences[group];
    for (uint64_t i = 0; i < count; ++i) {
        TRY(row, read_row(first + i));
        if (row < previous) is_valid = false;
        if (i % KeyRun::kBlockRows == 0 && row != fences_.rows[i / KeyRun::kBlockRows]) is_valid = false;
        sum.add(row.unpack(run_.before.lsn_next));
        previous = row;
    }

    if (is_valid) return {};
    return corrupt_run_error(run_.path, fences_.number * KeyRun::kBlockBytes, "the rows or fences are out of order");
}

// `row_count` may exceed the size of a block, if further blocks follow.
Result<void> KeyRunReader::load(CachedBlock& block, uint64_t number, uint64_t row_count) {
    if (block.number == number) return {};
    if (!file_) file_.emplace(files_, run_.path, io::OpenMode::read);

    // A failure must not leave unverified bytes under the number of the previous block.
    block.number = UINT64_MAX;
    block.rows.resize(KeyRun::kBlockRows + 1);
    const uint64_t offset = number * KeyRun::kBlockBytes;
    TRY_VOID(read_run_bytes(files_, *file_, run_.path, offset, std::as_writable_bytes(std::span(block.rows))));
    if (block.rows.back() != make_block_trailer(block.rows, number, run_.salt))
        return corrupt_run_error(run_.path, offset, "a block has a wrong checksum or number");

    block.rows.resize(std::min(row_count, KeyRun::kBlockRows));
    block.number = number;
    return {};
}

Result<void> KeyRunReader::load_fences(uint64_t group) {
    CHECK_LT(group, run_.fences.size());
    const uint64_t row_count = std::min(KeyRun::kGroupRows, run_.rows.count - group * KeyRun::kGroupRows);
    const uint64_t blocks = count_parts(row_count, KeyRun::kBlockRows);
    return load(fences_, group * (KeyRun::kBlockRows + 1) + blocks, blocks);
}

// At each level, the last row before `row` is in the part that begins with the last fence before `row`.
Result<uint64_t> KeyRunReader::count_before(const PackedKeyRow& row) {
    const uint64_t groups = count_less(run_.fences, row);
    if (groups == 0) return uint64_t{0};
    TRY_VOID(load_fences(groups - 1));

    const uint64_t blocks = count_less(fences_.rows, row);
    if (blocks == 0) return corrupt_run_error(run_.path, fences_.number * KeyRun::kBlockBytes, "a fence is wrong");
    const uint64_t first = (groups - 1) * KeyRun::kGroupRows + (blocks - 1) * KeyRun::kBlockRows;
    TRY_VOID(read_row(first));
    return first + count_less(rows_.rows, row);
}

Result<KeyRunListing> list_key_runs(io::Files& files, const std::string& dir, const KeyRunOwner& owner, Index last) {
    int err = 0;
    const std::vector<std::string> names = files.list(dir, err);
    if (err != 0 && err != ENOENT) return file_error("cannot list", dir, err);

    KeyRunListing listing;
    std::vector<SharedKeyRun> candidates;
    for (const std::string& name : names) {
        if (!is_key_file_name(name)) continue;
        const Result<SharedKeyRun> run = name.ends_with(".tmp") ? SharedKeyRun() : open_key_run(files, dir, name);
        if (!run) listing.errors.push_back(run.error());
        const KeyRun* opened = run ? run->get() : nullptr;
        if (opened != nullptr && opened->owner == owner && opened->last() <= last)
            candidates.push_back(*run);
        else
            listing.unused.push_back(name);
    }

    // Any choice without overlaps is correct. A merge is preferred to its sources, and a rebuilt run to the stale one.
    std::ranges::sort(candidates, {}, [](const SharedKeyRun& run) {
        return std::tuple(run->first(), UINT64_MAX - raw(run->last()), run->weight, run->salt);
    });
    for (const SharedKeyRun& run : candidates) {
        const KeyRun* previous = listing.runs.empty() ? nullptr : listing.runs.back().get();
        if (previous == nullptr || (previous->last() < run->first() && previous->secret == run->secret))
            listing.runs.push_back(run);
        else
            listing.unused.push_back(run->name());
    }
    return listing;
}

Result<void> remove_other_key_files(io::Files& files, const std::string& dir, std::span<const SharedKeyRun> runs) {
    int err = 0;
    std::vector<std::string> names = files.list(dir, err);
    if (err == ENOENT) return {};
    if (err != 0) return file_error("cannot list", dir, err);

    for (const SharedKeyRun& run : runs) std::erase(names, run->name());
    for (const std::string& name : names) {
        if (!is_key_file_name(name)) continue;
        const std::string path = layout::join(dir, name);
        err = files.remove(path).error;
        if (err != 0 && err != ENOENT) return file_error("cannot remove", path, err);
    }

    // The sync also covers earlier removals, so it is needed even if nothing was left.
    err = files.sync_dir(dir).error;
    if (err != 0) return file_error("cannot sync", dir, err);
    return {};
}

}  // namespace raftd::snapshot
