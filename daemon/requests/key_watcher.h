// Follows the keys and IDs at the end of the leader's log, which the key index does not cover: the entries that are not
// applied yet, and those that arrive while a search of the index runs (docs/internals/design.md#key-conditions).
//
// The watcher reads the log buffer only while a watch exists, so other appends pay nothing. Loop thread only.
// Read next: daemon/requests/key_checker.h, which is the only user.
#pragma once

#include <deque>
#include <map>
#include <optional>
#include <vector>

#include "daemon/keys/key_index.h"
#include "daemon/log/replica.h"

namespace raftd::daemon {

/// Reports the newest row of a key among the entries that a search of the index may miss. A search that starts after
/// a watch's barrier is applied covers all other entries. The watcher must outlive its watches.
///
/// Invariant: the row in a slot is the newest row of its hash up to the last scanned entry.
class KeyWatcher {
    struct Slot {
        std::optional<snapshot::KeyRow> newest;
        Lsn previous{};           // the LSN of the row that `newest` has replaced, or 0
        uint32_t references = 0;  // from watches and from `unapplied_`
    };
    using Slots = std::map<snapshot::KeyHash, Slot>;

public:
    /// Bounds the memory for the rows of unapplied entries. Beyond it, a new watch waits until they are applied.
    static constexpr size_t kUnappliedRowsMax = 8192;

    /// Keeps one key under observation until it is destroyed.
    class Watch {
    public:
        Watch(KeyWatcher& watcher, Slots::iterator slot);
        Watch(const Watch&) = delete;
        Watch& operator=(const Watch&) = delete;
        ~Watch();

        /// Returns the entry that must be applied before the search starts. It is not before any command that the log
        /// had when the watch began, because a command can raise a floor. Later commands do not count.
        Index barrier() const { return barrier_; }
        /// Returns false if the watcher has missed entries since the watch began, as after a change of term.
        bool is_valid() const { return generation_ == watcher_.generation_; }
        /// Returns the key's newest row as of the last catch_up(), if the watcher has seen one.
        const std::optional<snapshot::KeyRow>& newest() const { return slot_->second.newest; }
        /// Returns the LSN of the row that the watcher has seen before newest(), or 0.
        Lsn previous() const { return slot_->second.previous; }

    private:
        KeyWatcher& watcher_;
        Slots::iterator slot_;
        Index barrier_;
        uint64_t generation_;
    };

    KeyWatcher(const Replica& replica, const state::State& state, const KeyIndex& index)
        : replica_(replica), state_(state), index_(index) {}

    /// Starts to watch `hash`. Requires that this member is the leader.
    std::unique_ptr<Watch> watch(const snapshot::KeyHash& hash);
    /// Scans the new entries. Requires that this member is the leader.
    void catch_up();
    /// Frees the rows of applied entries, and scans the new entries if a watch needs them. Call once per turn, so that
    /// no entry leaves the buffer unseen.
    void end_turn();

private:
    struct UnappliedRow {
        Index index;
        Slots::iterator slot;
    };

    void restart();
    void scan(const EntryHeader& header, ByteView body);
    void drop_rows_upto(Index index);
    void release(Slots::iterator slot);

    const Replica& replica_;
    const state::State& state_;
    const KeyIndex& index_;
    Slots slots_;
    /// In log order. Has every row of the scanned, unapplied entries after `barrier_`.
    std::deque<UnappliedRow> unapplied_;
    size_t watch_count_ = 0;
    Term term_{};
    Index scanned_{}, barrier_{};
    uint64_t generation_ = 0;
    std::vector<snapshot::KeyRow> rows_;  // scratch
};

}  // namespace raftd::daemon
