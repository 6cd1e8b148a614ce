// Repairs damage of this member's own disk while it runs (P5, H3): a hole of its log gets its entries back
// from memory, from its own archives or from any other member, no leader needed; a damaged archive or state
// file is fetched again (daemon/storage/file_repair.h). What comes is trusted only for its chain or its hash.
// While there is a hole the core knows of it: this member doesn't lead, and vouches for nothing from there
// on. When every other member has said that it can't help, the process ends with 21 and names what is lost.
// Loop thread only.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "daemon/storage/entry_fetcher.h"
#include "daemon/storage/file_repair.h"
#include "daemon/storage/range_search.h"

namespace raftd::daemon {

/// What holes forbid the core.
void set_hole_limits(raft::Health& health, const std::vector<wal::Hole>& holes);

class Repair final : public Component {
public:
    Repair(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Peers& peers,
           Compaction& compaction);

    void begin_turn() override;
    void on_bulk_event(const Peers::BulkEvent& change) {
        fetcher_.on_bulk_event(change), file_repair_.on_bulk_event(change);
    }
    void on_frame(io::ConnId conn, const io::Frame& frame) {
        fetcher_.on_frame(conn, frame), file_repair_.on_frame(conn, frame);
    }
    /// A file of the snapshot folder is damaged.
    void report_corrupt_file(const std::string& name) { file_repair_.report_corrupt(name); }
    bool is_repairing(const std::string& name) const { return file_repair_.corrupt_files().contains(name); }
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;

    /// A file of the data directory that is intact again, by its path in it.
    std::optional<std::string> take_repaired_file();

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
    void exit_with_data_loss();
    const wal::Hole* next_hole();
    void back_off();
    void write_entries(EntryRange range);  // a copy: it may be range_ itself that is given
    void on_repair_done(const wal::RepairResult& done);
    bool is_hole_unchanged() const;
    std::vector<NodeId> sources() const;
    bool has_known_peers() const;
    std::string name_of(NodeId id) const;
    std::string file_of(const wal::Hole& hole) const;  // in the data directory

    Context& context_;
    Replica& replica_;
    wal::Wal& wal_;
    LogReader& reader_;
    Peers& peers_;
    Compaction& compaction_;
    EntryFetcher fetcher_;
    FileRepair file_repair_;

    Stage stage_ = Stage::idle;
    std::optional<wal::Hole> hole_;           // being repaired
    std::optional<EntryRange> range_;         // what is there of it
    std::optional<RangeSearch> search_;       // in this round of asking all members
    bool round_conclusive_ = true;            // no member failed in it that may still have them
    LogPoint furthest_{};                     // as far as any member had them
    std::map<NodeId, std::string> refusals_;  // by their last answer: why
    uint32_t rounds_ = 0, failed_rounds_ = 0;
    Instant retry_at_{}, scan_at_{}, started_at_{};
    std::vector<std::string> repaired_files_;
    uint32_t failures_ = 0;  // in a row: repairs that failed, or weren't begun for want of room
    bool out_of_space_ = false;
    NodeId source_{};  // 0: this member itself
};

}  // namespace raftd::daemon
