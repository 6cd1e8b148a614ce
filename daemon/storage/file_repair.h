// Repairs snapshot files (P5). An archive or state file can be fetched from any member that has a file with
// the same content hash. If no member supplies an archive whose entries are intact, its index is rebuilt locally.
// The new copy is verified, synced and renamed over the corrupt file. The alarm stays until the file is repaired
// or a later manifest makes it obsolete. Loop thread only; verification runs in worker jobs. See also
// daemon/storage/repair.h.
#pragma once

#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/backoff.h"
#include "daemon/storage/file_fetcher.h"
#include "daemon/storage/snapshot_files.h"

namespace raftd::daemon {

/// Replaces corrupt archives, kept files and state files with copies from other members.
///
/// Invariants:
/// - A repair in progress has a file and a source.
/// - The fetcher works only in the stage `fetching`.
class FileRepair {
public:
    FileRepair(Context& context, Peers& peers, LogReader& reader, SnapshotFiles& files);

    /// Schedules the repair of the file `name` in the snapshot directory, unless the current snapshot does
    /// not need it.
    void report_corrupt(const std::string& name);
    /// Advances the current repair or starts the next. Call once per turn.
    void turn();
    void on_bulk_event(const Peers::BulkEvent& change) { fetcher_.on_bulk_event(change); }
    void on_receiving(io::ConnId conn) { fetcher_.on_receiving(conn); }
    void on_frame(io::ConnId conn, const io::Frame& frame) { fetcher_.on_frame(conn, frame); }
    Instant deadline() const;
    bool is_busy() const { return stage_ != Stage::idle; }
    /// Returns the names of the corrupt files that have not been repaired yet.
    const std::set<std::string>& corrupt_files() const { return corrupt_; }
    /// Returns the names of the files that were repaired or became obsolete since the last call.
    std::vector<std::string> take_repaired() { return std::exchange(repaired_, {}); }
    /// Returns the name of the file that the last round over all members failed to repair, once per round.
    std::optional<std::string> take_unavailable() { return std::exchange(unavailable_, std::nullopt); }
    /// Aborts if an invariant is violated. Otherwise returns true.
    bool check_invariants() const;

private:
    struct Job;
    enum class Stage : uint8_t { idle, dialing, fetching, checking };
    void update_corrupt_files();
    bool is_needed(const std::string& name) const;
    bool is_waiting() const { return stage_ == Stage::idle && !corrupt_.empty(); }
    void begin();
    void end_round();
    void try_next_source();
    NodeId source() const;
    void on_fetch_done(FileFetcher::Outcome&& outcome);
    void verify(std::string path);
    void submit(std::unique_ptr<Job> job);
    void on_job_done(std::unique_ptr<Job> done);
    void on_source_failed(std::string_view reason);

    Context& context_;
    Peers& peers_;
    LogReader& reader_;
    SnapshotFiles& files_;
    FileFetcher fetcher_;
    Stage stage_ = Stage::idle;
    std::set<std::string> corrupt_;
    std::string name_;        // the file being repaired
    std::set<NodeId> tried_;  // sources tried in this round
    std::optional<std::string> unavailable_;
    Backoff backoff_;
    Instant retry_at_{};
    std::vector<std::string> repaired_;
};

}  // namespace raftd::daemon
