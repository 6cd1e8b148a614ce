// Fetches damaged files of this member's snapshot again (P5): an archive, or the state at its end, from any
// other member that has the same one, by the hash of its content. The new file is checked, synced and renamed
// over the damaged one. As long as no member has it the alarm stays; a later snapshot may make the file
// unnecessary. Loop thread only; files are checked by jobs. Read next: daemon/storage/repair.h.
#pragma once

#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "daemon/storage/compaction.h"
#include "daemon/storage/file_fetcher.h"

namespace raftd::daemon {

class FileRepair {
public:
    FileRepair(Context& context, Peers& peers, LogReader& reader, Compaction& compaction);
    ~FileRepair();

    /// A file of the snapshot folder is damaged.
    void report_corrupt(const std::string& name);
    void turn();
    void on_bulk_event(const Peers::BulkEvent& change) { fetcher_.on_bulk_event(change); }
    void on_frame(io::ConnId conn, const io::Frame& frame) { fetcher_.on_frame(conn, frame); }
    Instant deadline() const;
    /// Those that aren't repaired yet.
    const std::set<std::string>& corrupt_files() const { return corrupt_; }
    /// One that is intact again.
    std::optional<std::string> take_repaired();

private:
    struct Job;
    enum class Stage : uint8_t { idle, dialing, fetching, checking };
    void update_corrupt_files();
    bool is_needed(const std::string& name) const;
    void begin();
    void try_next_source();
    void on_fetch_done(FileFetcher::Outcome&& outcome);
    void verify(std::string path);
    void submit(std::unique_ptr<Job> job);
    void on_job_done(std::unique_ptr<Job> done);
    void on_source_failed(std::string_view reason);

    Context& context_;
    Peers& peers_;
    LogReader& reader_;
    Compaction& compaction_;
    FileFetcher fetcher_;
    Stage stage_ = Stage::idle;
    std::set<std::string> corrupt_;
    std::string name_;        // being repaired
    std::set<NodeId> tried_;  // in this round
    uint32_t rounds_ = 0;
    Instant retry_at_{};
    std::vector<std::string> repaired_;
};

}  // namespace raftd::daemon
