// Applies committed entries to the replicated state, and writes the state to its store at archive boundaries
// and at shutdown. An entry is applied only when it is both committed and durable on this member (H5).
// Entries come from the log buffer if possible and otherwise from files, which is also how a lost state is
// rebuilt. The store is only a cache, so store errors raise an alarm and are never fatal. Loop thread only.
// See also state/state.h and state/store.h.
#pragma once

#include <algorithm>
#include <deque>
#include <memory>
#include <string>
#include <vector>

#include "base/backoff.h"
#include "base/os_error.h"
#include "daemon/log/log_reader.h"
#include "snapshot/state_file.h"
#include "state/state.h"

namespace raftd::daemon {

/// The replicated state and its store, as loaded or rebuilt at startup.
struct LoadedState {
    state::State state;
    std::unique_ptr<state::Store> store;  // null if the store must be recreated
    Index stored_index{};                 // the index up to which `store` contains `state`
    Index committed{};                    // proven committed by the old store, even if that store was discarded
};
/// The subset of Context that is available during startup, before the Node exists.
struct StartupContext {
    LogSink& sink;
    io::Files& files;
    const NodeOptions& options;
    const snapshot::DataDir& dir;
    uint64_t free_bytes = UINT64_MAX;  // on the disk of the data directory
    LogLine log(LogLevel level, std::string_view event) const { return LogLine(sink, level, event); }
};
/// Loads the replicated state from the store if the store is readable, belongs to this data directory and
/// matches the log. Otherwise, or if a missed snapshot must be taken by replaying the log, starts from the
/// latest snapshot or the genesis. Blocks on I/O. Returns Errc::damaged if the store has applied an entry
/// that the log no longer contains. Exits the process if the stored feature level is too new or a required
/// snapshot is unreadable.
///
/// Must run before the Raft core is created: member IDs are never reused, and only the state remembers the
/// IDs from configurations that are no longer in the log.
Result<LoadedState> load_state(const StartupContext& startup, wal::Wal& wal, const LogPoint& log_end);

/// Returns true if one snapshot may cover `archives` archives on a disk with `free_bytes`. The log's segments are
/// removed only when the snapshot is complete, so all of its archives must fit while clients continue to append.
inline bool can_combine_archives(const NodeOptions& options, uint64_t free_bytes, uint64_t archives) {
    const uint64_t spare_bytes = free_bytes - std::min(free_bytes, 2 * options.settings.log.disk_free_min);
    return archives <= std::max<uint64_t>(spare_bytes / options.state_limits.archive.bytes, 1);
}

/// An archive boundary, with the parts of the state that the manifest of a snapshot at that point records.
struct SnapshotPoint {
    LogPoint at;
    uint32_t feature_level = kFirstFeatureLevel;
    std::map<Index, std::string> configs;  // bodies of the most recent membership entries
    std::set<NodeId> used_ids;
    Index first_index{};    // the state's first_needed_index()
    Index archive_first{};  // first index of the archive that ends here, or of an earlier archive
    Index gapless_index{};
    uint64_t archive_count = 0, history = 0;  // see SnapshotManifest
};
/// The result of writing the state file for a snapshot. `file` holds the error if the write failed.
struct SavedState {
    SnapshotPoint point;
    Result<snapshot::StateFileInfo> file;
};

/// Owns the replicated state, applies committed entries to it, and saves it in the background.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The store and the pending saves are not ahead of the state, which is not ahead of the target.
/// - The entries that were read from files lie between the state and the target.
/// - The state does not change while it is encoded for the store.
/// - A job in flight owns the store.
/// - A failed store has a retry scheduled, except during shutdown, which is also the only time that the store is
///   flushed.
class Applier final : public Component {
public:
    /// Follows the state entry by entry. Unlike a LogListener, it sees the bodies, and its work counts toward the
    /// budget.
    class Indexer {
    public:
        /// Called for each entry, after the state and before the listeners. Returns an amount of ApplyResult::work.
        virtual uint64_t add_entry(const EntryHeader& header, ByteView body) = 0;
        /// Called after an installed snapshot has replaced the state.
        virtual void skip_to_state() = 0;

    protected:
        ~Indexer() = default;
    };

    Applier(Context& context, LogReader& reader, state::StoreFactory* factory, LoadedState loaded);
    ~Applier() override;

    const state::State& state() const { return state_; }
    void set_indexer(Indexer& indexer) { indexer_ = &indexer; }
    /// Returns the digest of state(), or std::nullopt if the state is too large to hash within a turn.
    std::optional<uint64_t> state_digest() const;
    /// Returns how long the applier has made no progress on waiting entries, or how long outstanding segment
    /// reads have made no progress, whichever is longer. Returns zero if there are no such entries or reads.
    Duration stuck_for() const {
        return std::max(reader_.stalled_for(),
                        state_.applied() < target_ ? context_.now - last_progress_at_ : Duration{});
    }
    /// Returns true while committed entries wait to be applied, or a state is being saved.
    bool is_busy() const {
        return state_.applied() < target_ || encoding_ || !pending_saves_.empty() || job_in_flight_;
    }
    /// Applies entries up to `upto` until the work since the last call reaches NodeOptions::turn_work_max, and starts
    /// any store write that is due. `upto` must be committed and durable on this member. Returns true if more entries
    /// are ready, in which case the caller should run another turn immediately.
    bool turn(Index upto);
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override {
        if (store_backoff_.failures() != 0)
            alarms.push_back(format_alarm(AlarmKind::state_store, format_errno(store_errno_)));
    }

    /// Replaces the state with that of an installed snapshot, which must not be behind the current state.
    void replace(state::State state);

    /// Starts making the applied state durable for shutdown, including any entries that are applied later.
    /// Poll is_flushed() for completion.
    void request_flush() {
        stopping_ = true;
        if (save_backoff_.failures() != 0) {
            // Shutdown does not wait for a failed state file to be retried.
            save_backoff_.reset();
            pending_saves_.clear();
            write_retry_at_ = kNever;
        }
        write_if_due();
    }
    /// Returns true if shutdown need not wait for the store: the flush has finished, the store has failed, or
    /// no flush was requested.
    bool is_flushed() const;
    /// Returns and clears the result of the most recent state file write. Returns std::nullopt if no write
    /// has finished since the last call.
    std::optional<SavedState> take_saved_state() { return std::exchange(saved_, std::nullopt); }
    /// Suppresses the state file for index `at`. Call this while installing another member's snapshot at that
    /// index, because a local save would overwrite the fetched file.
    void skip_save_at(Index at) { skipped_save_ = at; }
    /// Returns true if the entry `at` is applied and its state file may still be written, which skip_save_at() does not
    /// prevent.
    bool may_be_saving(Index at) const {
        if (state_.applied() < at) return false;
        const auto is_at = [at](const PendingSave& save) { return save.point.at.index == at; };
        return (job_in_flight_ && stored_index_ <= at) || (encoding_ && state_.applied() == at) ||
               std::ranges::any_of(pending_saves_, is_at);
    }
    /// Returns the index of the last entry whose effects were written to the state store.
    Index stored_index() const { return stored_index_; }
    /// Returns the index of the last archive boundary that a client or the retention age limit requested.
    Index awaited_boundary() const { return awaited_boundary_; }
    /// Returns the last archive boundary if no state is saved there, for example because it was passed before startup.
    std::optional<Index> missed_boundary() const { return missed_boundary_; }

    bool check_invariants() const override;

private:
    struct StoreJob;
    /// The state captured at an archive boundary, waiting to be written to the store and to a state file.
    struct PendingSave {
        SnapshotPoint point;
        state::StoreBatch content;
        uint64_t archives = 1;  // the number of archives since the previous save
    };
    bool has_budget() const { return turn_work_ < context_.options.turn_work_max; }
    bool can_apply() const { return has_budget() && !encoding_ && !store_encoding_; }
    bool can_read() const { return !reading_ && state_.applied() < target_ && context_.now >= read_retry_at_; }
    bool is_waiting_on_disk(Index index) const { return index <= target_ && !reader_.is_in_memory(index); }
    void apply_from_memory();
    void apply_from_files();
    void publish_history_id();
    void notify(const EntryHeader& header, const state::ApplyResult& effects);
    void report_anomalies(const EntryHeader& header, const state::ApplyResult& effects) const;
    uint64_t apply(ByteView entries);
    void on_archive_end(const EntryHeader& header, ByteView body);
    void continue_encoding();
    void queue_save(PendingSave save);
    Duration stagger_delay() const;
    void check_evictions(const EntryHeader& header, ByteView body) const;
    void read(Index first);
    void mark_caught_up();
    void on_read_done(const wal::ReadResult& result);
    state::StoreBatch with_identity(state::StoreBatch content) const;
    Instant next_write_at() const;
    void write_if_due();
    void on_write_done(StoreJob& job);

    LogReader& reader_;
    state::StoreFactory* store_factory_;
    state::State state_;
    const Index applied_before_start_;  // as the EndRecorder of the previous process has recorded it
    Indexer* indexer_ = nullptr;
    std::vector<Slice> slices_;  // scratch

    Index target_{};
    Instant last_progress_at_{};      // when an entry was last applied, or none was waiting
    uint64_t turn_work_ = 0;          // since the last call of turn()
    std::deque<Slice> read_entries_;  // the unapplied parts of up to two reads from files
    Index read_upto_{};               // the last entry in read_entries_
    bool reading_ = false;
    Instant read_retry_at_{};
    bool caught_up_ = false;  // has caught up at least once since startup

    std::unique_ptr<state::Store> store_;                 // null while a job owns it, or after a failure
    Index stored_index_;                                  // the last index written to the store
    std::optional<Index> flushed_index_;                  // the last index synced during shutdown
    std::optional<state::StateEncoding> encoding_;        // for a snapshot; no entry is applied until it is complete
    std::optional<state::StateEncoding> store_encoding_;  // likewise, for a write of only the store
    std::deque<PendingSave> pending_saves_;               // the states not yet written, oldest first
    Instant save_due_at_{};
    Index awaited_boundary_{};
    std::optional<Index> missed_boundary_;
    std::optional<SavedState> saved_;
    bool job_in_flight_ = false;
    bool stopping_ = false;
    Backoff store_backoff_;            // consecutive failed writes of the store
    int store_errno_ = 0;              // from the last of those writes
    Backoff save_backoff_;             // consecutive failed writes of a state file
    Instant write_retry_at_ = kNever;  // set after a failure, or if there was no store at startup
    Index skipped_save_{};             // see skip_save_at()
};

}  // namespace raftd::daemon
