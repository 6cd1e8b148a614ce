// Fills the gaps of the key index from the log, newest first, and then replaces the parts whose records have left the
// files. The same work serves the raise of the feature level, restarts, new members, installed snapshots, restores,
// corrupt runs and erasure. Each scan yields one part in memory, which KeyWriter then writes. Loop thread only.
// Read next: daemon/keys/key_scan.h.
#pragma once

#include "daemon/keys/key_writer.h"

namespace raftd::daemon {

/// Computes the rows that the applier has not provided, or that are outdated.
class KeyBuilder final : public Component {
public:
    KeyBuilder(Context& context, KeyIndex& index, LogReader& reader, KeyWriter& writer)
        : Component(context), index_(index), reader_(reader), writer_(writer) {}

    /// Makes is_erasing() true until neither memory nor keys/ has a row of a record that has left the files by now.
    /// Later changes of the files add no work, so they cannot starve a purge.
    void begin_erasure();
    bool is_erasing() const { return has_erased_parts_ || is_awaiting_removal_; }
    /// Returns a number that rises while begin_erasure() causes work.
    uint64_t erasure_progress() const { return erasure_progress_; }

    void end_turn() override;
    Instant deadline() const override;

private:
    /// The builder works through its targets in *passes*, from the end of the log to its start. A pass skips a piece
    /// that it cannot read, so that the piece blocks no other. This is what remains of the current pass.
    struct Pass {
        std::optional<LogPoint> gaps_end, rebuilds_end;  // set after a failure
        std::string error;
    };

    void mark_shrunk_parts();
    std::optional<KeyRange> choose_target() const;
    LogPoint choose_start(const LogRange& target) const;
    void on_scanned(const KeyRange& piece, KeyScan::Outcome& outcome);
    void end_pass();
    void set_obstacle(const std::string& obstacle);
    void advance_erasure();

    KeyIndex& index_;
    LogReader& reader_;
    KeyWriter& writer_;
    std::shared_ptr<KeyScan> scan_;
    Pass pass_;
    Backoff backoff_;  // of the passes with a failure
    Instant retry_at_{};
    std::optional<uint64_t> idle_version_;  // the version of the ranges at which there was no target
    SharedManifest weighed_files_;          // the manifest that mark_shrunk_parts() has last seen
    bool has_erased_parts_ = false, is_awaiting_removal_ = false;
    uint64_t erasure_progress_ = 0;
};

}  // namespace raftd::daemon
