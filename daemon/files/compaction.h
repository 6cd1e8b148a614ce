// Takes a snapshot whenever the replicated state says that an archive ended (H5, H11, H13): the applier has
// saved the state there as a file; this part archives the log up to there, writes the manifest, renames
// CURRENT, and only then lets segments go, except for `wal_keep_bytes` of them. Reads through LogReader
// (H28), a piece at a time, and writes in jobs on Lane::compact. Appends wait for it only when it is far
// behind (daemon/files/compaction_pace.h). If it is behind, it still takes a snapshot at each end, so that
// segments go as it gets on, and it skips the archives that were trimmed meanwhile. A disk that fails or is
// full is an alarm, and it tries again. After a kill at any point the older snapshot is in force, and the
// next start removes what was begun. Loop thread only. Read next: snapshot/snapshot_dir.h.
#pragma once

#include <algorithm>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "daemon/files/compaction_pace.h"
#include "daemon/files/transfer_pin.h"
#include "daemon/log/apply.h"
#include "daemon/log/log_reader.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::daemon {

class Compaction final : public Part {
public:
    /// While a pin is held, more segments stay.
    Compaction(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Applier& applier,
               const TransferPin& pin);
    ~Compaction() override;

    void end_turn() override;  // begins what is due
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;

    /// The snapshot in force; nothing: the genesis.
    const std::optional<snapshot::SnapshotManifest>& newest() const { return newest_; }
    /// The snapshot in force needs this file, and nothing is about to remove it. If it is missing, that is
    /// damage.
    bool keeps(const std::string& name) const;
    /// The last tries failed: why. Empty: all is well.
    const std::string& trouble() const { return trouble_; }
    bool far_behind() const { return pace_.holds_back(); }
    /// Bytes that the log may take before more of it is archived. Unlimited unless far_behind() or
    /// needs_remaining_space().
    uint64_t room() const { return needs_remaining_space() ? 0 : pace_.room(wal_.counters().bytes_written); }
    /// Returns true if the disk is almost full and a backlog of the log is being archived. The member then
    /// accepts no entries, because they would take the space that the archives need.
    bool needs_remaining_space() const;
    /// If the open archive uses too much of this member's log files and should end, returns the index of the
    /// entry before that archive.
    std::optional<Index> oversized_after() const { return oversized_after_; }
    /// Reports that the cluster has trimmed the archives before entry `first`, although this member has not
    /// applied that trim. Its own copies of those archives are then removed.
    void note_trim(Index first) { trimmed_before_ = std::max(trimmed_before_, first); }
    /// While held nothing new is begun, and another part may rename CURRENT.
    void hold(bool held) { hold_ = held; }
    bool held() const { return hold_ && !under_way_; }
    /// A snapshot that another member took is in force. Requires: held.
    void installed(const snapshot::SnapshotManifest& manifest);
    /// The file of one of its archives was replaced: the same content, maybe packed differently.
    void repaired(const snapshot::ArchiveInfo& archive);
    uint64_t repairs() const { return repairs_; }
    /// Another part has put this file in place. If no snapshot has it, it goes again.
    void came_back(std::string name);
    /// Entries of the log up to here are lost. When the snapshot covers them and a trim has freed them, the
    /// log ends up without them, whatever was to be kept of it; false: they are needed.
    bool let_go(Index upto);
    using Pinned = std::shared_ptr<const snapshot::SnapshotManifest>;
    /// The files of the newest snapshot stay until unpin(), whatever supersedes it. Nothing while another one
    /// is being put in force, there is none, or it is released(): ask again. `holder` is any number of the
    /// caller's.
    Pinned pin(uint64_t holder);
    /// The same of its state file alone, if that has this name or is pinned already: a member fetches it on
    /// this connection. Nothing: it is no such file.
    std::optional<snapshot::StateFileInfo> pin_state(io::ConnId holder, const std::string& name);
    void unpin(uint64_t holder);
    void unpin(io::ConnId holder) { unpin(holder_of(holder)); }
    /// Archives were let go since, so a checkpoint that its state names may not be there whole. A trim
    /// follows it in the log, so another snapshot can be taken.
    bool released() const { return released_; }
    /// Of the replicated states where the newest archives ended, since the snapshot in force at the start.
    const std::map<Index, uint64_t>& state_digests() const { return digests_; }

private:
    struct Maker;
    struct Job;
    using Target = StateSaved;
    /// Another member's connection, as a holder unlike those of callers.
    static uint64_t holder_of(io::ConnId conn) { return 1ull << 63 | static_cast<uint64_t>(conn); }

    void take_saved();
    void note_state(Index at, const snapshot::StateFileInfo& state);
    void give_up(const Target& saved);
    void take_next();
    void keep_states(size_t most);
    void go_on();
    void read_more(Index first);
    void read_done(Index first, const wal::ReadResult& result);
    void archive(std::vector<Slice> entries, uint64_t log_bytes);
    void archived(Job& job);
    void commit();
    void committed(Job& job);
    bool is_disk_low() const;
    uint64_t backlog_limit() const;
    void limit_log_size();
    void check_open_archive();
    void drop_segments();
    Index first_retained() const { return std::max(applier_.state().first_index(), trimmed_before_); }
    void failed(const std::string& why);
    void complain(const std::string& why);
    snapshot::SnapshotManifest manifest() const;
    bool can_release() const;
    void release();
    void drop_trimmed(Job& job, Index first_index);
    void keep_pinned(Job& job);
    void sweep();
    std::vector<std::string> take_superseded();
    void keep_in_force();
    bool is_to_come(const std::string& name) const;
    void take_size(const snapshot::ArchiveInfo& archive);
    bool was_released(const snapshot::SnapshotManifest& manifest) const;
    LogPoint begin() const { return newest_ ? newest_->at : context_.dir.base; }
    /// What lies before is in archives, or was skipped.
    LogPoint archived_upto() const {
        const LogPoint made = made_.empty() ? begin() : made_.back().end;
        return skipped_upto_.index > made.index ? skipped_upto_ : made;
    }
    LogPoint position() const;  // after the last entry that was taken
    bool skips(Index first) const { return first > position().index + 1; }
    bool awaited() const { return begin().index < applier_.cut_at(); }
    CompactionPace::Log log_now() const;
    uint64_t waiting_bytes() const { return wal_.bytes_after(archived_upto().index); }
    void look_at_backlog();
    Instant next_at() const { return std::max(retry_at_, pace_.next_at()); }
    std::string dir() const { return context_.dir.path + "/snapshot"; }
    void submit(std::unique_ptr<Job> job);
    void ran(Job& job);

    Context& context_;
    Replica& replica_;
    wal::Wal& wal_;
    LogReader& reader_;
    Applier& applier_;

    std::optional<snapshot::SnapshotManifest> newest_;
    std::string newest_name_;                     // of its manifest
    std::optional<Target> target_;                // being taken
    std::deque<Target> next_;                     // that came meanwhile, oldest first
    std::vector<snapshot::ArchiveInfo> made_;     // after those of the newest snapshot
    LogPoint skipped_upto_{};                     // the end of the last trimmed archive that wasn't made
    std::unique_ptr<Maker> maker_;                // nothing: with a job, or not begun
    std::vector<std::string> superseded_;         // files that no manifest in force names
    std::vector<std::string> going_;              // files that the job under way removes
    std::vector<std::string> came_back_;          // files that may be such ones: sweep() looks
    std::map<uint64_t, Pinned> pinned_;           // by holder
    std::vector<snapshot::ArchiveInfo> resized_;  // repaired since the manifest under way was made
    std::map<Index, uint64_t> digests_;           // see state_digests()
    Index needed_from_{};                         // the first entry of the oldest archive that is needed
    Index trimmed_before_{};                      // see note_trim()
    std::optional<Index> oversized_after_;
    const TransferPin& pin_;
    bool under_way_ = false;   // a read or a job
    bool committing_ = false;  // it is the job that renames CURRENT
    bool released_ = false;
    uint64_t repairs_ = 0;
    bool sweep_due_ = false;      // some files may go
    uint64_t revision_free_ = 0;  // of the next manifest: no earlier try had it
    bool drop_due_ = true;
    bool drops_all_ = false;          // see let_go()
    Instant drop_again_at_ = kNever;  // the pin, which kept some, ends
    bool hold_ = false;
    Instant began_at_{}, retry_at_{};
    Instant release_at_{};  // not before: the last try failed
    CompactionPace pace_;
    uint32_t failures_ = 0;
    std::string trouble_;
};

}  // namespace raftd::daemon
