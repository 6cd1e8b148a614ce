// Brings a member up to date with a snapshot, when the leader's log begins after what it needs: asks the
// leader for the newest manifest, fetches the state and only the archives that are missing here, checks each,
// and makes the whole count by renaming snapshot/CURRENT (H11). After any interruption (a lost connection, a
// kill of either side, another leader) it continues with what was fetched. Order:
//   manifest -> list what is here -> each file: fetch, check, sync, name (while the next ones are fetched)
//   -> state loaded -> CURRENT renamed -> the core and the log follow (daemon/pump.cpp) -> the state's store
//   is rebuilt -> the leader is answered
// Loop thread only; files are touched on Lane::transfer, Lane::download and Lane::verify. Read next:
// daemon/storage/file_fetcher.h.
#pragma once

#include <memory>
#include <optional>

#include "daemon/log/applier.h"
#include "daemon/storage/divergence_detector.h"
#include "daemon/storage/file_fetcher.h"

namespace raftd::daemon {

class SnapshotInstaller final : public Component {
public:
    SnapshotInstaller(Context& context, Replica& replica, const wal::Wal& wal, Peers& peers, Applier& applier,
                      Compaction& compaction, DivergenceDetector& divergence);
    ~SnapshotInstaller() override;

    /// The leader offers a snapshot, again and again until its log reaches this one.
    void on_snapshot_offered(const raft::Output::InstallRequest& install);
    void on_bulk_event(const Peers::BulkEvent& change) { fetcher_.on_bulk_event(change); }
    void on_frame(io::ConnId conn, const io::Frame& frame) { fetcher_.on_frame(conn, frame); }
    Instant deadline() const override;
    void begin_turn() override;  // goes on with what has become possible
    void end_turn() override;

    /// The snapshot being installed, for status; nothing when there is none.
    struct Progress {
        Index at{};
        NodeId from{};
        uint64_t files_left = 0;
        uint64_t bytes = 0, bytes_total = 0;  // of the files that were missing; 0: not known yet
        std::string last_error;               // the last try ended; empty: none did
    };
    std::optional<Progress> progress() const;

private:
    /// A file of `manifest_` is the number of its archive, or this: there may be tens of thousands, and none
    /// is looked for among the others.
    static constexpr size_t kStateFile = SIZE_MAX;
    // waiting: for a link to the source, for the time of the next try, or for what the last one left to be
    // checked. manifest: it is being fetched; reading: and parsed. checking: nothing is fetched until a file
    // that is here was checked. resetting: the snapshot is installed, but the log has not been synced since.
    enum class Stage : uint8_t {
        idle,
        waiting,
        fetching_manifest,
        parsing,
        listing,
        fetching,
        checking,
        pausing_compaction,
        committing,
        resetting
    };
    struct Job;

    void dial();
    void on_fetch_done(FileFetcher::Outcome&& outcome);
    void on_manifest_fetched(std::string text);
    void on_manifest_parsed(Job& job);
    void on_list_done(Job& job);
    void fetch_next_file();
    std::string name_of(size_t file) const;
    uint64_t bytes_of(size_t file) const;
    uint64_t bytes_to_fetch(size_t file) const;
    bool can_finish_within(uint64_t free) const;
    void remove_incoming_note();
    void on_file_fetched(std::string path);
    void on_check_done(const Job& job);
    void commit();
    void on_commit_done(Job& job);
    void retry_later(std::string_view reason);
    void cancel(std::string_view reason);
    void submit(std::unique_ptr<Job> job, Stage stage);
    void run(std::unique_ptr<Job> job);
    void on_job_done(std::unique_ptr<Job> done);
    bool is_obsolete() const { return !replica_.core().can_install(manifest_.at.id()); }
    Instant offer_expires_at() const {
        return offered_at_ + context_.options.settings.raft.election_timeout * 10;
    }
    std::string dir() const { return context_.dir.path + "/snapshot"; }

    Context& context_;
    Replica& replica_;
    const wal::Wal& wal_;
    Peers& peers_;
    Applier& applier_;
    Compaction& compaction_;
    DivergenceDetector& divergence_;
    FileFetcher fetcher_;
    Stage stage_ = Stage::idle;
    raft::Output::InstallRequest offer_{};
    Instant offered_at_{}, retry_at_{};
    uint32_t failures_ = 0;
    snapshot::SnapshotManifest manifest_;  // being brought here
    std::vector<size_t> missing_;          // files still to be fetched, the next one last
    size_t unchecked_ = 0;                 // files that are here, with a job each
    std::map<std::string, uint64_t> partials_;
    std::string state_path_;  // of the fetched state; empty: it was there under its name
    Instant started_at_{};
    Instant reset_at_ = kNever;                  // the log's writes up to this time complete the installation
    uint64_t bytes_total_ = 0, bytes_done_ = 0;  // of the missing files, and of those that are here now
    std::string last_error_;                     // of the last try
};

}  // namespace raftd::daemon
