// Computes the rows of applied entries from this member's files, for the builder and for `raftctl verify --deep`.
// Entries before the archives come from the kept files, never from old segments, which may have erased records.
// Loop thread only. The rows are hashed on kKeyQueue.
// Read next: daemon/keys/key_builder.h.
#pragma once

#include "daemon/keys/key_index.h"

namespace raftd::daemon {

/// Runs the background work of the key index. No append, snapshot or read waits for this queue.
inline constexpr io::WorkQueue kKeyQueue = io::WorkQueue::verify;

/// Reads a range of the log from its start, until it has the rows for one run. Destroying a scan cancels it.
class KeyScan : public std::enable_shared_from_this<KeyScan> {
public:
    struct Outcome {
        LogRange range;  // the part that has been read completely
        std::shared_ptr<snapshot::KeyRows> rows;
        bool have_files_changed = false;  // records have left or entered the range during the scan
        std::string error{};              // why the entry after `range` cannot be read
    };
    using Callback = std::function<void(Outcome&)>;

    KeyScan(Context& context, LogReader& reader, const KeyIndex& index, const LogRange& range, Callback done);
    /// Starts reading. The callback runs in a later turn, and may destroy the scan.
    void start() { read(); }

private:
    struct HashJob;

    void note_changed_files();
    void read();
    void hash(Slice entries, Index last);
    void finish();

    Context& context_;
    LogReader& reader_;
    const KeyIndex& index_;
    const LogRange range_;
    Callback done_;
    Index next_;
    SharedManifest files_;       // the manifest with which `stamp_` was last compared
    snapshot::KeptStamp stamp_;  // of `range_` at the start
    Outcome outcome_;
};

}  // namespace raftd::daemon
