// Applies the committed log to the replicated state, and writes that state to its store when an archive ends
// and at a stop. Only what is committed *and durable here* is applied (H5): from the log buffer if it holds
// the entries, else from files. A state that was lost is rebuilt the same way. The store is a cache: its
// errors are an alarm and never fatal. Loop thread only. Read next: daemon/state/state.h,
// snapshot/state/store.h.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "daemon/log/log_reader.h"
#include "daemon/state/state.h"
#include "snapshot/state_file.h"

namespace raftd::daemon {

/// The state and its store, as a start finds or makes them.
struct LoadedState {
    State state;
    std::unique_ptr<snapshot::Store> store;  // nothing: it is to be made again
    Index stored_index{};                    // up to where it holds `state`
    Index committed{};  // the store had applied the log up to here, even if it is not used
};
/// What a start has at hand before there is a node.
struct StartupContext {
    LogSink& sink;
    io::Files& files;
    const NodeOptions& options;
    const snapshot::DataDir& dir;
    LogLine log(LogLevel level, std::string_view event) const { return LogLine(sink, level, event); }
};
/// Opens the store and takes its state, if it is this directory's and fits the log. Else begins with the
/// newest snapshot's state, or that of the genesis. Logs which. Blocking. Called at a start, before there is
/// a core: member ids are never reused, and only the state knows those whose configurations have left the
/// log. Returns Errc::damaged if the store has applied an entry that the log no longer contains.
Result<LoadedState> load_state(const StartupContext& startup, wal::Wal& wal, const LogPoint& log_end);

/// The end of an archive, and what a snapshot that ends there says of the state.
struct SnapshotPoint {
    LogPoint at;
    uint32_t feature_level = 1;
    std::map<Index, std::string> configs;  // bodies of membership entries; the newest ones
    std::set<NodeId> used_ids;
    Index first_index{};    // what lies before it was trimmed
    Index archive_first{};  // where the archive that ends here begins, or an earlier one
};
/// The state there as a file, or why there is none.
struct SavedState {
    SnapshotPoint point;
    Result<snapshot::StateFileInfo> file;
};

class Applier final : public Component {
public:
    Applier(Context& context, LogReader& reader, snapshot::StoreFactory* factory, LoadedState loaded);
    ~Applier() override;

    const State& state() const { return state_; }
    /// For how long it, or a follower, has needed entries that couldn't be read from this disk.
    Duration stuck_for() const {
        return std::max(reader_.stalled_for(),
                        state_.applied() < target_ ? context_.now - last_progress_at_ : Duration{});
    }
    /// Returns true while committed entries wait to be applied, or a state is being saved.
    bool is_busy() const { return state_.applied() < target_ || pending_save_ || job_in_flight_; }
    /// Applies up to `upto` = min(committed, durable here), as far as a turn goes, and writes to the store
    /// what is due. True when there is more to do: run another turn at once.
    bool turn(Index upto);
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override {
        if (store_failures_ != 0) alarms.push_back(format_alarm(AlarmKind::state_store));
    }

    /// Takes an installed snapshot's state, which is ahead of this one.
    void replace(State state);

    /// For a stop: makes what is applied durable in the store, and from now on also what follows.
    /// is_flushed() says when it is.
    void request_flush() {
        stopping_ = true;
        if (std::exchange(save_failures_, 0) != 0)
            pending_save_.reset(), write_retry_at_ = kNever;  // nobody waits for it
        write_if_due();
    }
    /// All that request_flush() asked for is durable, or the store has failed.
    bool is_flushed() const;
    /// The file of the state at an archive's end, or why there is none. Returned once; when several came at
    /// once, only the newest.
    std::optional<SavedState> take_saved_state() { return std::exchange(saved_, std::nullopt); }
    /// While another member's state is named: one of the same entry would be written in its place.
    void skip_save_at(Index at) { skipped_save_ = at; }
    Index stored_index() const { return stored_index_; }
    /// Where an archive last ended early: for a client, which may wait for that snapshot, or for retention.
    Index awaited_boundary() const { return awaited_boundary_; }

private:
    struct StoreJob;
    /// An archive has ended: the state there goes to the store, then to a file.
    struct PendingSave {
        SnapshotPoint point;
        snapshot::StoreBatch content;
    };
    void apply_from_memory(Index upto, uint32_t entries_max);
    void apply(ByteView entries, Index upto);
    void on_archive_end(const EntryHeader& header, ByteView body);
    PendingSave capture_state() const;
    Duration stagger_delay() const;
    void check_evictions(const EntryHeader& header, ByteView body) const;
    void read(Index first, Index upto);
    void mark_caught_up();
    void on_read_done(const wal::ReadResult& result);
    snapshot::StoreBatch encode_state() const;
    Instant next_write_at() const;
    void write_if_due();
    void on_write_done(StoreJob& job);

    Context& context_;
    LogReader& reader_;
    snapshot::StoreFactory* store_factory_;
    State state_;
    std::vector<Slice> slices_;  // scratch

    Index target_{};
    Instant last_progress_at_{};  // when it last applied something, or had nothing to apply
    bool reading_ = false;
    Instant read_retry_at_{};
    bool caught_up_ = false;  // has caught up once since the start

    std::unique_ptr<snapshot::Store> store_;   // nothing: with the job, or failed
    Index stored_index_;                       // what the store has
    std::optional<Index> flushed_index_;       // the same, durable; for a stop
    std::optional<PendingSave> pending_save_;  // the newest that isn't written
    Instant save_due_at_{};
    Index awaited_boundary_{};
    std::optional<SavedState> saved_;
    bool job_in_flight_ = false;
    bool stopping_ = false;
    uint32_t store_failures_ = 0;      // one after another
    uint32_t save_failures_ = 0;       // the same of state files
    Instant write_retry_at_ = kNever;  // after a failure, or when there was no store
    Index skipped_save_{};             // an installed snapshot is put in force there
};

}  // namespace raftd::daemon
