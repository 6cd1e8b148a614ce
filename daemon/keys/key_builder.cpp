#include "daemon/keys/key_builder.h"

#include <algorithm>

namespace raftd::daemon {
namespace {

constexpr Backoff::Limits kKeyBuildBackoff{milliseconds(50), milliseconds(3200)};
/// A read also fails if a snapshot has just replaced its file, so only this many failed passes are an obstacle.
constexpr uint32_t kFailedPassesMax = 4;

}  // namespace

void KeyBuilder::begin_erasure() {
    // The scan and the open rows may have seen the records too.
    scan_.reset();
    if (index_.ranges().end().index < index_.kept_files().base) index_.close_open_rows();
    for (const SharedKeyPart& part : index_.ranges().parts())
        if (part->is_stale(index_.kept_files())) part->rebuild = KeyPart::Rebuild::erased;

    has_erased_parts_ = true;
    idle_version_.reset();
    advance_erasure();
}

void KeyBuilder::advance_erasure() {
    if (is_awaiting_removal_ && !writer_.is_removing()) is_awaiting_removal_ = false;
    if (!has_erased_parts_) return;

    // Erasure must not depend on space or on a readable log. What cannot be replaced becomes a gap.
    has_erased_parts_ = false;
    for (const SharedKeyPart& part : index_.ranges().parts()) {
        if (part->rebuild != KeyPart::Rebuild::erased) continue;
        if (index_.obstacle.empty())
            has_erased_parts_ = true;
        else
            index_.ranges().drop(part);
    }
    if (has_erased_parts_) return;

    writer_.request_removal();
    is_awaiting_removal_ = true;
}

Instant KeyBuilder::deadline() const {
    if (scan_ || context_.stopping) return kNever;
    if (idle_version_) return *idle_version_ == index_.ranges().version() ? kNever : context_.now;
    return retry_at_ > context_.now ? retry_at_ : kNever;  // otherwise the builder waits for a job of the writer
}

void KeyBuilder::end_turn() {
    advance_erasure();
    if (index_.is_confirming_runs()) return;
    if (scan_ || context_.stopping || context_.now < retry_at_) return;
    if (weighed_files_ != reader_.files()) mark_shrunk_parts();
    if (idle_version_ == index_.ranges().version()) return;
    idle_version_.reset();

    std::optional<KeyRange> piece = choose_target();
    if (!piece) return end_pass();

    // The builder leaves the memory to the applier's rows. If the disk takes none, the builder uses that memory too, so
    // that a member with a full disk can fill the gap of a restart.
    const size_t unwritten_max = writer_.problem().empty() ? 1 : context_.options.key_index.unwritten_max;
    if (index_.ranges().count_unwritten() >= unwritten_max) {
        if (!writer_.problem().empty()) set_obstacle(writer_.problem());
        return;
    }
    if (backoff_.failures() < kFailedPassesMax) set_obstacle({});

    piece->before = choose_start(*piece);
    auto on_done = [this, scanned = *piece](KeyScan::Outcome& outcome) { on_scanned(scanned, outcome); };
    scan_ = std::make_shared<KeyScan>(context_, reader_, index_, *piece, std::move(on_done));
    scan_->start();
}

/// Selects the stale parts that have lost half of their weight. The lost records thus pay for reading the others.
void KeyBuilder::mark_shrunk_parts() {
    weighed_files_ = reader_.files();
    if (reader_.archives().empty()) return;
    for (const SharedKeyPart& part : index_.ranges().parts()) {
        if (part->rebuild != KeyPart::Rebuild::none || part->info.last() > reader_.archives().back().last()) continue;
        if (index_.stored_weight(part->range()) > part->info.weight / 2) continue;
        if (!part->is_stale(index_.kept_files())) continue;
        part->rebuild = KeyPart::Rebuild::shrunk;
        idle_version_.reset();
    }
}

/// Returns the newest gap that remains in this pass, or else the newest such range of a part that needs a rebuild.
std::optional<KeyRange> KeyBuilder::choose_target() const {
    std::optional<KeyRange> gap, outdated;
    for (KeyRange range : index_.ranges().all()) {
        if (range.part && range.part->rebuild == KeyPart::Rebuild::none) continue;
        const std::optional<LogPoint>& end = range.part ? pass_.rebuilds_end : pass_.gaps_end;
        if (end && end->index < range.last()) range.end = *end;
        if (range.first() > range.last()) continue;

        // A gap without records hides nothing. It needs a run only to let the runs on both sides merge.
        if (range.part)
            outdated = range;
        else if (range.has_records() || range.before.index != Index{})
            gap = range;
    }
    return gap ? gap : outdated;
}

/// Returns the start of the last files of `target` that have enough for one run.
LogPoint KeyBuilder::choose_start(const LogRange& target) const {
    const auto fits = [&](const LogPoint& start) {
        return target.end.lsn_next - start.lsn_next <= snapshot::PackedKeyRow::kLsnsMax;
    };

    // A scan ends at its first failure. Later passes read each file separately, so that one file hides no other.
    const bool is_retry = backoff_.failures() != 0;
    LogPoint start = target.before;
    uint64_t weight = 0;
    for (const auto* list : {&reader_.archives(), &reader_.kept_files()}) {
        const auto files = snapshot::find_overlapping(*list, target.first(), target.last());
        for (auto file = files.rbegin(); file != files.rend(); ++file) {
            if ((is_retry || !fits(file->before)) && file->last() < target.last()) return file->end;
            start = file->before.index > target.before.index ? file->before : target.before;
            weight += file->weight;
            if (is_retry || weight >= context_.options.key_index.run_bytes) return start;
        }
    }
    return fits(target.before) ? target.before : start;
}

void KeyBuilder::on_scanned(const KeyRange& piece, KeyScan::Outcome& outcome) {
    scan_.reset();
    if (!outcome.error.empty()) {
        if (piece.part)
            pass_.rebuilds_end = piece.before;
        else
            pass_.gaps_end = piece.before;
        pass_.error = outcome.error;
    }
    if (outcome.range.first() > outcome.range.last()) return;

    // If the files have changed, the rows may include removed records, so the part gets a stamp that matches nothing.
    KeyPart part{index_.describe(outcome.range, index_.kept_files()), outcome.rows};
    part.info.weight = outcome.rows->weight();
    if (outcome.have_files_changed) {
        part.info.stamp.entries_before_base = UINT64_MAX;
        weighed_files_.reset();
    }
    index_.ranges().add(std::move(part));

    if (piece.part)
        ++index_.counts.rebuilt_runs;
    else
        ++index_.counts.filled_gaps;
    if (has_erased_parts_) ++erasure_progress_;
}

void KeyBuilder::end_pass() {
    const Pass pass = std::exchange(pass_, {});
    if (pass.error.empty()) {
        backoff_.reset();
        idle_version_ = index_.ranges().version();
        return set_obstacle({});
    }

    retry_at_ = context_.now + backoff_.fail(kKeyBuildBackoff);
    if (backoff_.failures() >= kFailedPassesMax) set_obstacle(pass.error);
}

void KeyBuilder::set_obstacle(const std::string& obstacle) {
    if (index_.obstacle.empty() && !obstacle.empty())
        context_.log(LogLevel::warn, "key_index_failed")("message", obstacle);
    index_.obstacle = obstacle;
}

}  // namespace raftd::daemon
