#include "daemon/keys/key_writer.h"

#include <algorithm>

#include "base/layout.h"

namespace raftd::daemon {
namespace {

constexpr Backoff::Limits kKeyWriteBackoff{milliseconds(100), milliseconds(6400)};
constexpr Duration kKeySpacePollInterval = seconds(1);
constexpr size_t kMergeRunsMin = 4, kMergeRunsMax = 16;
/// A merge has at most the size of this many full runs from memory, which bounds the work of rebuilding one run.
constexpr double kMergeSizeMax = 1024;
/// A smaller run counts as this share of a full run, so that runs without records merge too.
constexpr double kRunSizeMin = 1.0 / 1024;
/// A merge starts only if it leaves room for this many archives, so it never makes a disk tight.
constexpr uint64_t kMergeSpareArchives = 4;

double size_in_full_runs(const snapshot::KeyRun& run, const KeyIndexLimits& limits) {
    return std::max({static_cast<double>(run.rows.count) / static_cast<double>(limits.run_rows),
                     static_cast<double>(run.weight) / static_cast<double>(limits.run_bytes), kRunSizeMin});
}

}  // namespace

MergeChoice choose_key_merge(std::span<const snapshot::SharedKeyRun> runs, const KeyIndexLimits& limits) {
    MergeChoice best;
    double best_size = kMergeSizeMax;
    for (size_t first = 0; first < runs.size(); ++first) {
        double size = 0, largest = 0;
        for (size_t count = 1; count <= std::min(kMergeRunsMax, runs.size() - first); ++count) {
            const snapshot::SharedKeyRun& run = runs[first + count - 1];
            if (!run) break;
            size += size_in_full_runs(*run, limits);
            largest = std::max(largest, size_in_full_runs(*run, limits));

            // A merge at least doubles the size of each row's run. The smallest merge goes first.
            if (count < kMergeRunsMin || 2 * largest > size || size > best_size) continue;
            if (!snapshot::can_merge_key_runs(runs.subspan(first, count))) break;
            best = {first, count};
            best_size = size;
        }
    }
    return best;
}

struct KeyWriter::StepJob {
    std::shared_ptr<snapshot::KeyRunWriter> writer;
    Result<snapshot::SharedKeyRun> result{snapshot::SharedKeyRun{}};
    void run(io::Files& files) noexcept { result = writer->step(files); }
};

struct KeyWriter::RemovalJob {
    std::string dir;
    std::vector<snapshot::SharedKeyRun> used;
    Result<void> result{};
    void run(io::Files& files) noexcept { result = snapshot::remove_other_key_files(files, dir, used); }
};

KeyWriter::KeyWriter(Context& context, KeyIndex& index, const LogReader& reader, const DiskMonitor& disk,
                     const SnapshotInstaller& installer)
    : Component(context),
      index_(index),
      reader_(reader),
      disk_(disk),
      installer_(installer),
      file_count_(used_runs().size()),
      requested_removals_(index.has_leftovers() ? 1 : 0) {}

void KeyWriter::request_removal() {
    ++requested_removals_;
    wake_at_ = context_.now;
}

bool KeyWriter::flush() {
    if (!is_flushing_) {
        is_flushing_ = true;
        index_.close_open_rows();
        write_at_ = wake_at_ = context_.now;
    }
    const auto has_run = [](const SharedKeyPart& part) { return part->run != nullptr; };
    return !problem_.empty() || std::ranges::all_of(index_.ranges().parts(), has_run);
}

Instant KeyWriter::deadline() const {
    if (is_job_running_) return kNever;
    return seen_version_ == index_.ranges().version() ? wake_at_ : context_.now;
}

void KeyWriter::end_turn() {
    if (must_give_up_space())
        for (const SharedKeyPart& part : index_.ranges().parts())
            if (part->run) index_.ranges().drop(part);

    const Index archived_upto = reader_.archives().empty() ? Index{} : reader_.archives().back().last();
    if (archived_upto != archived_upto_) wake_at_ = context_.now;
    archived_upto_ = archived_upto;
    if (context_.now < deadline()) return;
    seen_version_ = index_.ranges().version();
    wake_at_ = kNever;

    if (merge_.writer && (context_.stopping || !is_merge_wanted())) {
        merge_ = {};
        ++requested_removals_;
    }

    // A removal would take the file of an unfinished task for a leftover.
    const bool has_unused_files = is_removing() || used_runs().size() < file_count_;
    if (has_unused_files && !flush_.writer && !merge_.writer) {
        if (context_.now >= remove_at_) return remove_unused();
        wake_at_ = remove_at_;
    }

    if (!flush_.writer && context_.now >= write_at_) begin_flush();
    if (flush_.writer) return step(flush_);
    if (context_.now < write_at_)
        wake_at_ = std::min(wake_at_, write_at_);
    else if (!merge_.writer && !has_unused_files && !context_.stopping)
        begin_merge();
    if (merge_.writer) step(merge_);
}

std::vector<snapshot::SharedKeyRun> KeyWriter::used_runs() const {
    std::vector<snapshot::SharedKeyRun> runs;
    for (const SharedKeyPart& part : index_.ranges().parts())
        if (part->run) runs.push_back(part->run);
    return runs;
}

/// A member can compute its runs again, but it cannot catch up or repair itself without room for a snapshot.
bool KeyWriter::must_give_up_space() const {
    const std::optional<SnapshotInstaller::Progress> installation = installer_.progress();
    return installation && installation->has_lacked_space;
}

void KeyWriter::remove_unused() {
    is_job_running_ = true;
    auto job = std::make_unique<RemovalJob>(RemovalJob{layout::keys_dir(context_.dir.path), used_runs()});
    auto on_done = [this, requested = requested_removals_](std::unique_ptr<RemovalJob> done) {
        is_job_running_ = false;
        wake_at_ = context_.now;
        if (!done->result) {
            if (removal_backoff_.failures() == 0)
                context_.log(LogLevel::warn, "key_index_failed")("message", done->result.error().message);
            remove_at_ = context_.now + removal_backoff_.fail(kKeyWriteBackoff);
            return;
        }
        removal_backoff_.reset();
        file_count_ = done->used.size();
        finished_removals_ = requested;
    };
    context_.world.worker.submit(kKeyQueue, std::move(job), std::move(on_done));
}

void KeyWriter::begin_flush() {
    const std::vector<SharedKeyPart> parts = index_.ranges().parts();
    const auto part = std::ranges::find_if(parts, [](const SharedKeyPart& each) { return !each->run; });
    if (part == parts.end()) return problem_.clear();

    // The index uses only space that clients could use too, and never the reserve (H19).
    if (must_give_up_space() || disk_.capacity() < snapshot::KeyRun::file_bytes_for((*part)->row_count())) {
        problem_ = "the disk has no room for the index";
        write_at_ = context_.now + kKeySpacePollInterval;
        return;
    }
    const std::string dir = layout::keys_dir(context_.dir.path);
    flush_ = {std::make_shared<snapshot::KeyRunWriter>(dir, (*part)->info, (*part)->rows), {*part}};
}

void KeyWriter::begin_merge() {
    // A run that ends after the snapshot may be ahead of the state after a crash, and is then discarded. Such a run
    // must stay small.
    const std::vector<KeyRange>& ranges = index_.ranges().all();
    std::vector<snapshot::SharedKeyRun> runs;
    for (const KeyRange& range : ranges) {
        if (range.last() > archived_upto_) break;
        runs.push_back(range.part && range.part->rebuild == KeyPart::Rebuild::none ? range.part->run : nullptr);
    }
    const MergeChoice choice = choose_key_merge(runs, context_.options.key_index);
    if (choice.count == 0) return;

    Task task;
    std::vector<snapshot::SharedKeyRun> sources;
    uint64_t bytes = kMergeSpareArchives * context_.options.state_limits.archive.bytes;
    for (const KeyRange& range : std::span(ranges).subspan(choice.first, choice.count)) {
        task.sources.push_back(range.part);
        sources.push_back(range.part->run);
        bytes += range.part->run->file_bytes();
    }
    if (disk_.capacity() < bytes) return;

    const snapshot::KeyRunInfo info = snapshot::describe_merge(sources, index_.kept_files(), index_.draw_salt());
    task.writer =
        std::make_shared<snapshot::KeyRunWriter>(layout::keys_dir(context_.dir.path), info, std::move(sources));
    merge_ = std::move(task);
}

/// Returns false if the merge would bring back rows that are corrupt or have to be erased, or if the disk has filled
/// up.
bool KeyWriter::is_merge_wanted() const {
    const auto is_current = [this](const SharedKeyPart& part) {
        return part->rebuild == KeyPart::Rebuild::none && index_.ranges().contains(part);
    };
    return disk_.capacity() != 0 && std::ranges::all_of(merge_.sources, is_current);
}

void KeyWriter::step(Task& task) {
    is_job_running_ = true;
    auto on_done = [this, &task](std::unique_ptr<StepJob> done) {
        is_job_running_ = false;
        wake_at_ = context_.now;
        if (!done->result) return on_step_failed(std::exchange(task, {}), done->result.error());
        const snapshot::SharedKeyRun& run = *done->result;
        if (!run) return;

        // Durable: the run has its name. If its rows are no longer wanted, the next removal deletes it.
        ++file_count_;
        write_backoff_.reset();
        problem_.clear();
        if (&task == &flush_) {
            index_.ranges().set_run(*task.sources.front(), run);
            ++index_.counts.written_runs;
        } else if (is_merge_wanted()) {
            index_.ranges().add({.info = *run, .run = run});
            ++index_.counts.merges;
        }
        task = {};
    };
    context_.world.worker.submit(kKeyQueue, std::make_unique<StepJob>(StepJob{task.writer}), std::move(on_done));
}

void KeyWriter::on_step_failed(const Task& task, const Error& error) {
    ++requested_removals_;  // the writer may have failed to remove its file
    const auto source = std::ranges::find(task.sources, task.writer->failed_source(), &KeyPart::run);
    const bool is_source_corrupt = task.writer->failed_source() && error.code == Errc::damaged;
    if (is_source_corrupt && source != task.sources.end()) return index_.drop_corrupt(*source, error.message);

    if (write_backoff_.failures() == 0) context_.log(LogLevel::warn, "key_index_failed")("message", error.message);
    problem_ = error.message;
    write_at_ = context_.now + write_backoff_.fail(kKeyWriteBackoff);
}

}  // namespace raftd::daemon
