#include "snapshot/cleaning_round.h"

#include <algorithm>
#include <map>
#include <utility>

#include "base/check.h"
#include "base/checksum.h"
#include "snapshot/block_rewrite.h"
#include "snapshot/replacement_check.h"

namespace raftd::snapshot {
namespace {

/// Returns `file` as the kept file of `block`.
ArchiveInfo as_kept(ArchiveInfo file, const Block& block) {
    file.kind = ArchiveKind::kept;
    file.block = block;
    return file;
}

/// Returns the files of `manifest` before the entry `upto`, except for the last archive. Each has its block.
std::vector<ArchiveInfo> list_sources(const SnapshotManifest& manifest, Index upto) {
    std::vector<ArchiveInfo> sources;
    for (size_t at = 0; at + 1 < manifest.file_count() && manifest.file(at).last() < upto; ++at) {
        sources.push_back(manifest.file(at));
        if (at >= manifest.kept.size()) sources.back().block = {manifest.number_of(at - manifest.kept.size()), 0};
    }
    return sources;
}

}  // namespace

bool apply_replacements(SnapshotManifest& manifest, std::span<const Replacement> replacements) {
    std::map<Index, ArchiveInfo> files;
    for (size_t at = 0; at < manifest.file_count(); ++at) files.emplace(manifest.file(at).first(), manifest.file(at));

    for (const Replacement& replacement : replacements) {
        for (const ArchiveInfo& source : replacement.sources) {
            const auto listed = files.find(source.first());
            if (listed != files.end() && listed->second == source)
                files.erase(listed);
            else if (replacement.file)
                return false;
        }
        if (replacement.file && !files.emplace(replacement.file->first(), *replacement.file).second) return false;
    }

    std::vector<ArchiveInfo> kept, archives;
    for (const auto& [first, file] : files) {
        std::vector<ArchiveInfo>& list = file.kind == ArchiveKind::kept ? kept : archives;
        list.push_back(file);
    }

    // The remaining archives must be the last ones, and must follow all kept files.
    if (archives.empty() || archives.size() > manifest.archives.size()) return false;
    if (!std::ranges::equal(archives, std::span(manifest.archives).last(archives.size()))) return false;
    if (!kept.empty() && kept.back().last() >= archives.front().first()) return false;

    manifest.kept = std::move(kept);
    manifest.archives = std::move(archives);
    return true;
}

uint64_t digest_of(std::span<const ArchiveInfo> kept) {
    uint64_t digest = 0;
    for (const ArchiveInfo& file : kept) {
        const uint64_t block[] = {file.block.first, file.block.level};
        digest = checksum(std::as_bytes(std::span(block)), checksum(as_bytes(file.name()), digest));
    }
    return digest;
}

// A round has these phases:
//   1. drop:   removes the files that are dead by the floors alone, without reading them.
//   2. map:    maps keys until the map is full.
//   3. filter: replaces the files before the end of the mapped records, oldest first. If the map was full, the round
//              returns to phase 2. Files that already fit into one block are written together.
//   4. merge:  forms the blocks that have become possible now that the weights are final.
// Each phase that has replaced something is published before the next begins, so every source is in a manifest.
class CleaningRound::Impl {
public:
    Impl(CleaningOptions options, state::SharedPlan plan, const SnapshotManifest& manifest)
        : options_(std::move(options)),
          plan_(std::move(plan)),
          is_complete_(manifest.archives.back().first() >= plan_->upto.first),
          filter_(plan_, manifest.cleaning.finished, options_.keys_max),
          files_(list_sources(manifest, plan_->upto.first)) {
        CHECK_LE(manifest.cleaning.started, plan_->round);
    }

    bool is_complete() const { return is_complete_; }
    const std::optional<ArchiveInfo>& failed_source() const { return failed_source_; }
    std::optional<std::string> unverified_name() const {
        if (!check_ || !check_->replacement().file) return std::nullopt;
        return check_->replacement().file->name();
    }

    Result<Step> step(io::Files& files, const state::Floors& applied) {
        if (failure_) return *failure_;

        CleaningIo io(files, options_.dir);
        step_ = {};
        is_step_over_ = false;

        while (phase_ != Phase::done && !is_step_over_ && !io.is_spent()) {
            const Result<void> advanced = advance(io, applied);
            if (advanced) continue;

            failure_ = advanced.error();
            failed_source_ = io.failed_source();
            if (!has_unpublished_) return *failure_;
            // What precedes the failure must be published first, or a round that always fails would free nothing.
            require_publishing();
        }

        step_.is_last = phase_ == Phase::done;
        step_.read_bytes = io.read_bytes();
        return std::move(step_);
    }

private:
    enum class Phase : uint8_t { drop, map, filter, merge, done };

    Result<void> advance(CleaningIo& io, const state::Floors& applied) {
        // Finish the work on the current block before starting on another one.
        if (phase_ == Phase::map) return map_keys(io);
        if (check_) return check_block(io, applied);
        if (writer_) return write_block(io);
        if (search_) return search_block(io);

        if (phase_ == Phase::drop)
            drop_dead_files(applied);
        else if (next_ < blocks_.size())
            begin_block();
        else
            end_blocks();
        return {};
    }

    // Only a file that both the plan and the applied floors prove dead goes unread. The floors can fail to prove it if
    // a topic has grown since the plan, and the file's rows then decide.
    void drop_dead_files(const state::Floors& applied) {
        std::vector<bool> is_dead = find_dead_files(files_, applied);
        size_t dead_end = 0;
        for (size_t at = 0; at < files_.size(); ++at) {
            if (filter_.can_be_live(files_[at])) is_dead[at] = false;
            if (is_dead[at]) dead_end = at + 1;
        }

        for (size_t at = 0; at < files_.size(); ++at) {
            const ArchiveInfo& file = files_[at];
            if (is_dead[at])
                replace({{file}, std::nullopt});
            else if (at < dead_end)  // the archives must stay contiguous
                keep(file, file.block);
            else
                results_.push_back(file);
        }

        begin_phase(Phase::map);
    }

    Result<void> map_keys(CleaningIo& io) {
        // Each call reads the rows of a file or one frame. The phase ends after the last file or when the map is full.
        if (next_ == files_.size() || filter_.is_partial()) {
            filter_.end_mapping();
            frames_.reset();
            results_ = std::move(files_);
            begin_phase(Phase::filter);
        } else if (!frames_ && filter_.must_map(files_[next_])) {
            const auto must_map = [this](const TimedRow& row, Lsn frame_end) {
                return filter_.must_map(row, frame_end);
            };
            TRY(frames, io.select_frames(files_[next_], must_map));
            frames_ = std::move(frames);
        } else if (frames_ && !frames_->empty()) {
            TRY(frame, io.pop_frame(files_[next_], *frames_));
            filter_.map(frame.entries);
        } else {
            frames_.reset();
            ++next_;
        }
        return {};
    }

    void begin_block() {
        const BlockFiles& block = blocks_[next_];
        if (block.files.front().before.lsn_next >= filter_.mapped_end()) {  // left to a later pass
            results_.insert(results_.end(), block.files.begin(), block.files.end());
            ++next_;
        } else if (needs_encoding(block)) {
            begin_writing();
        } else if (phase_ == Phase::filter) {
            search_.emplace(block.files.front());
        } else {
            keep_block();
        }
    }

    Result<void> search_block(CleaningIo& io) {
        TRY(is_done, search_->advance(io, filter_));
        if (!is_done) return {};

        if (search_->has_waste())
            begin_writing();
        else
            keep_block();
        search_.reset();
        return {};
    }

    void keep_block() {
        keep(blocks_[next_].files.front(), blocks_[next_].block);
        ++next_;
    }

    void begin_writing() { writer_.emplace(blocks_[next_], options_.compression); }

    Result<void> write_block(CleaningIo& io) {
        TRY(is_done, writer_->advance(io, filter_));
        if (!is_done) return {};

        const std::span<const ArchiveInfo> sources = blocks_[next_].files;
        if (writer_->file()) step_.written_bytes += writer_->file()->content_bytes;
        check_.emplace(Replacement{{sources.begin(), sources.end()}, writer_->file()}, *plan_, filter_.keys());
        writer_.reset();
        return {};
    }

    Result<void> check_block(CleaningIo& io, const state::Floors& applied) {
        TRY(has_passed, check_->advance(io, applied));
        if (!has_passed) return {};

        replace(check_->replacement());
        check_.reset();
        ++next_;
        is_step_over_ = true;  // on a full disk, the next file needs the space of these sources
        return {};
    }

    void end_blocks() {
        const bool needs_another_pass = filter_.is_partial();
        filter_.end_pass();
        if (needs_another_pass)
            begin_phase(Phase::map);
        else if (phase_ == Phase::filter && is_complete_)
            begin_phase(Phase::merge);
        else
            phase_ = Phase::done;
    }

    void begin_phase(Phase phase) {
        phase_ = phase;
        files_ = std::exchange(results_, {});
        next_ = 0;

        // Without all archives, the weight of a block is unknown, so no block may grow.
        const BlockLimits limits{is_complete_ ? plan_->upto.number : 0, options_.block_weight_max};
        blocks_ = group_by_block(files_, limits);
        if (has_unpublished_) require_publishing();
    }

    /// Makes `file` the kept file of `block` without changing its content.
    void keep(const ArchiveInfo& file, const Block& block) {
        if (file.kind == ArchiveKind::kept && file.block == block)
            results_.push_back(file);
        else
            replace({{file}, as_kept(file, block)});
    }

    void replace(Replacement replacement) {
        if (replacement.file) results_.push_back(*replacement.file);
        step_.replacements.push_back(std::move(replacement));
        has_unpublished_ = true;
    }

    void require_publishing() {
        step_.must_publish = true;
        is_step_over_ = true;
        has_unpublished_ = false;
    }

    const CleaningOptions options_;
    const state::SharedPlan plan_;
    const bool is_complete_;
    RecordFilter filter_;
    bool has_unpublished_ = false;  // there are replacements since the last Step::must_publish
    std::optional<Error> failure_;
    std::optional<ArchiveInfo> failed_source_;

    // The current phase:
    Phase phase_ = Phase::drop;
    std::vector<ArchiveInfo> files_;    // as they were when the phase began
    std::vector<BlockFiles> blocks_;    // of `files_`
    std::vector<ArchiveInfo> results_;  // what has become of the files that are done
    size_t next_ = 0;                   // in `files_` while mapping, and otherwise in `blocks_`

    // The current file or block. At most one of these is set:
    std::optional<FrameQueue> frames_;  // to be mapped
    std::optional<WasteSearch> search_;
    std::optional<BlockWriter> writer_;
    std::optional<ReplacementCheck> check_;

    Step step_;
    bool is_step_over_ = false;
};

CleaningRound::CleaningRound(CleaningOptions options, state::SharedPlan plan, const SnapshotManifest& manifest)
    : impl_(std::make_unique<Impl>(std::move(options), std::move(plan), manifest)) {}
CleaningRound::~CleaningRound() = default;

bool CleaningRound::is_complete() const { return impl_->is_complete(); }

Result<CleaningRound::Step> CleaningRound::step(io::Files& files, const state::Floors& applied) {
    return impl_->step(files, applied);
}

const std::optional<ArchiveInfo>& CleaningRound::failed_source() const { return impl_->failed_source(); }

std::optional<std::string> CleaningRound::unverified_name() const { return impl_->unverified_name(); }

}  // namespace raftd::snapshot
