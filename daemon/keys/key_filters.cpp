#include "daemon/keys/key_filters.h"

#include <algorithm>

#include "daemon/keys/key_scan.h"

namespace raftd::daemon {

/// A background job that adds the next group of a run to its filter.
struct KeyFilters::GroupJob {
    snapshot::SharedKeyRun source;
    std::optional<snapshot::KeyFilter> filter{};
    uint64_t next_row = 0;
    bool has_failed = false;

    void run(io::Files& files) noexcept {
        if (!filter) filter.emplace(source->rows.count);
        snapshot::KeyRunReader reader(files, *source);
        const uint64_t end = std::min(next_row + snapshot::KeyRun::kGroupRows, source->rows.count);
        for (; next_row < end && !has_failed; ++next_row) {
            const Result<snapshot::PackedKeyRow> row = reader.read_row(next_row);
            if (row) filter->add(row->hash());
            has_failed = !row;
        }
    }
};

void KeyFilters::note_miss(const SharedKeyPart& part) {
    // A miss reads two blocks, so a filter is built once the misses have read as much as the run has.
    const uint64_t misses_min = part->row_count() / (2 * snapshot::KeyRun::kBlockRows);
    ++part->misses;
    if (part->filter || building_ || part->misses < misses_min + context_.options.key_index.filter_misses) return;

    part->misses = 0;
    if (!ranges_.contains(part) || !make_room(part->row_count())) return;
    building_ = part;
    submit(std::make_unique<GroupJob>(GroupJob{part->run}));
}

/// Returns true if a filter for `row_count` rows fits, after removing those of larger runs if necessary. A miss reads
/// two blocks in any run, so the smallest runs save the most reads for their memory.
bool KeyFilters::make_room(uint64_t row_count) {
    std::vector<SharedKeyPart> parts = ranges_.parts();
    std::erase_if(parts, [](const SharedKeyPart& part) { return !part->filter; });
    std::ranges::stable_sort(parts, {}, &KeyPart::row_count);

    const uint64_t bytes_max = context_.options.key_index.filter_bytes;
    uint64_t bytes = snapshot::KeyFilter::bytes_for(row_count);
    if (bytes > bytes_max) return false;
    for (const SharedKeyPart& part : parts) {
        bytes += snapshot::KeyFilter::bytes_for(part->row_count());
        if (bytes <= bytes_max) continue;
        if (part->row_count() <= row_count) return false;
        part->filter.reset();
    }
    return true;
}

void KeyFilters::submit(std::unique_ptr<GroupJob> job) {
    context_.world.worker.submit(kKeyQueue, std::move(job), [this](std::unique_ptr<GroupJob> done) {
        // After a failure, the searches go on reading the run, and they discard it if it is corrupt.
        const SharedKeyPart part = std::exchange(building_, nullptr);
        if (done->has_failed || context_.stopping || !ranges_.contains(part)) return;
        if (done->next_row == part->row_count()) {
            part->filter = std::move(done->filter);
            return;
        }
        building_ = part;
        submit(std::move(done));
    });
}

}  // namespace raftd::daemon
