// Online repair of local disk corruption (P5, H3). A hole in the log is refilled from memory, from local
// archives or from any other member; no leader is required. Corrupt snapshot files are handled by
// daemon/storage/file_repair.h. Fetched data is trusted only if it matches the chain or the content hash.
//
// If no member supplies a file or the entries of a hole, the others may have cleaned them. SnapshotInstaller then looks
// for a snapshot that makes them unnecessary.
//
// While the log has a hole, this member does not become leader and does not acknowledge entries from the hole
// onward. If every other member reports that it has neither the entries nor such a snapshot, the process names the
// lost entries and exits with exit code 21. Loop thread only.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/backoff.h"
#include "daemon/storage/entry_fetcher.h"
#include "daemon/storage/file_repair.h"
#include "daemon/storage/range_search.h"
#include "daemon/storage/snapshot_installer.h"

namespace raftd::daemon {

/// Sets the fields of `health` that restrict the Raft core while the log has `holes`: the first missing
/// entry, and the index from which terms are known. Clears both fields if there are no holes.
void set_hole_limits(raft::Health& health, const std::vector<wal::Hole>& holes);

/// Repairs holes (corrupt ranges of the log) and corrupt snapshot files while the member is running.
///
/// Invariants:
/// - Fetching and writing entries require a hole, and fetching is part of a round.
/// - A hole has a range for the recovered entries.
/// - Only rounds that have ended count as failed.
class Repair final : public Component {
public:
    Repair(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Peers& peers, Snapshotter& snapshotter,
           SnapshotFiles& files, WalLimiter& wal_limiter, SnapshotInstaller& installer);

    void begin_turn() override;
    void on_bulk_event(const Peers::BulkEvent& change) {
        fetcher_.on_bulk_event(change);
        file_repair_.on_bulk_event(change);
    }
    void on_receiving(io::ConnId conn) {
        fetcher_.on_receiving(conn);
        file_repair_.on_receiving(conn);
    }
    void on_frame(io::ConnId conn, const io::Frame& frame) {
        fetcher_.on_frame(conn, frame);
        file_repair_.on_frame(conn, frame);
    }
    /// Schedules the repair of the file `name` in the snapshot directory. Does nothing if the file is already
    /// scheduled or the current snapshot does not need it.
    void report_corrupt_file(const std::string& name) { file_repair_.report_corrupt(name); }
    /// Returns true if the snapshot file `name` is known to be corrupt and has not been repaired yet.
    bool is_repairing(const std::string& name) const { return file_repair_.corrupt_files().contains(name); }
    /// Returns true while a snapshot file is being fetched or verified.
    bool is_fetching_file() const { return file_repair_.is_busy(); }
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;

    /// Returns the paths, relative to the data directory, of the files that were repaired or became obsolete
    /// since the last call.
    std::vector<std::string> take_repaired_files() { return std::exchange(repaired_files_, {}); }
    bool check_invariants() const override;

private:
    enum class Stage : uint8_t { idle, reading_local, fetching, repairing };
    void scan_corruption();
    void begin(const wal::Hole& hole);
    void try_memory();
    void try_local_files();
    void on_read_done(const wal::ReadResult& result);
    void fetch_next();
    void on_fetch_done(EntryFetcher::Outcome&& outcome);
    void end_round();
    bool is_hole_obsolete() const;
    void request_rescue();
    bool may_be_rescued() const;
    void exit_with_data_loss();
    const wal::Hole* next_hole();
    void back_off();
    void write_entries(EntryRange range);  // by value, because the argument may be range_
    void on_repair_done(const wal::RepairResult& done);
    bool is_hole_unchanged() const;
    bool has_known_peers() const;
    std::string file_of(const wal::Hole& hole) const;  // relative to the data directory

    Replica& replica_;
    wal::Wal& wal_;
    LogReader& reader_;
    Peers& peers_;
    Snapshotter& snapshotter_;
    const SnapshotFiles& files_;
    WalLimiter& wal_limiter_;
    SnapshotInstaller& installer_;
    EntryFetcher fetcher_;
    FileRepair file_repair_;

    Stage stage_ = Stage::idle;
    std::optional<wal::Hole> hole_;           // the hole being repaired
    std::optional<EntryRange> range_;         // its entries recovered so far
    std::optional<RangeSearch> search_;       // the current round over all members
    bool round_conclusive_ = true;            // every source in this round has definitively refused
    LogPoint furthest_{};                     // the furthest point that any source reached
    std::map<NodeId, std::string> refusals_;  // each member's last reason for refusing
    std::set<NodeId> without_snapshot_;       // the members that have no snapshot that could replace the hole
    Backoff round_backoff_;                   // between rounds over all members
    uint32_t failed_rounds_ = 0;
    Instant retry_at_{}, scan_at_{}, started_at_{};
    std::vector<std::string> repaired_files_;
    Backoff backoff_;  // consecutive repairs that failed or lacked disk space
    bool out_of_space_ = false;
    NodeId source_{};  // 0 for a local source
};

}  // namespace raftd::daemon
