// The owner of the files in `snapshot/` (H11, H13). Other components write files and say which ones they no longer
// need, but only SnapshotFiles deletes a staged, live or obsolete file. The class comment lists who deletes the others.
//
// A file is *temporary* while it is written, *staged* while it waits for a manifest, and *live* while the current
// manifest lists it. It is *obsolete* after that, and a *garbage collection* deletes it once no pin covers it. After a
// crash, startup removes the files that neither CURRENT nor an unfinished installation refers to, before this class
// exists.
//
// Loop thread only. Work that takes time per archive belongs in a job (daemon/log/shared_manifest.h). See also
// daemon/storage/snapshotter.h and daemon/retention/cleaner.h, which decide when to publish and to collect garbage.
#pragma once

#include <functional>
#include <optional>

#include "daemon/log/log_reader.h"
#include "daemon/storage/manifest_change.h"
#include "daemon/storage/obsolete_files.h"
#include "daemon/storage/transfer_pin.h"
#include "state/state.h"

namespace raftd::daemon {

/// Deletes the file at `path` if it exists. Requires the name of a temporary file, which no manifest can list.
/// Blocks, so only a job may call this function. Errors: io.
Result<void> remove_temporary_file(io::Files& files, const std::string& path);

/// Calls remove_temporary_file(). If that fails, the next startup deletes the file.
struct RemoveTemporaryFileJob {
    std::string path;
    void run(io::Files& files) noexcept { (void)remove_temporary_file(files, path); }
};

/// Holds the current manifest, replaces it, and deletes the files that are no longer needed.
///
/// The rules for deletion:
/// - A live file is deleted only by publish(), after a manifest that lacks the file is durable. The exception is a disk
///   without space for that manifest, from which the files that a floor has made entirely dead are deleted first.
/// - A manifest may be current although publishing it failed, so its files stay until another manifest is published.
/// - While a round of cleaning runs, no obsolete file with records is deleted, because the round may write it again.
/// - An installation replaces CURRENT without publish(). on_installed() then makes the replaced files obsolete.
/// - A pinned file is not deleted. Backups and transfers hold pins, and erasure may revoke those of idle transfers.
/// - A staged file, or a file of a Writer, is never taken for a stray.
///
/// Other code deletes only files that the current manifest does not need. The lint rule `deletion` checks `daemon/`,
/// so it does not cover the deletions in `snapshot/` and `cli/`.
/// - Any job may call remove_temporary_file().
/// - snapshot/state_file.cpp deletes a state file that it failed to write, and snapshot/fetched_file.cpp deletes a
///   download that failed verification.
/// - snapshot/incoming.h deletes partial downloads and the file `incoming` for SnapshotInstaller.
/// - snapshot::commit_startup() and `raftctl fsck` delete leftovers.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - There is a change exactly while a manifest is being published, and a step runs only within a round.
/// - Pins, rounds and repaired files all require a current snapshot.
/// - The staged archives follow the current snapshot.
class SnapshotFiles final : public Component {
public:
    /// Protects the files of a manifest from deletion until the pin is destroyed or replaced.
    class Pin {
    public:
        Pin() = default;
        Pin(Pin&& other) noexcept : owner_(std::exchange(other.owner_, nullptr)), id_(other.id_) {}
        Pin& operator=(Pin other) noexcept;
        ~Pin();

    private:
        friend class SnapshotFiles;
        Pin(SnapshotFiles& owner, uint64_t id) : owner_(&owner), id_(id) {}
        SnapshotFiles* owner_ = nullptr;
        uint64_t id_ = 0;
    };

    /// The base class of a component that writes files into the directory on WorkQueue::snapshot.
    class Writer {
    public:
        /// Returns true if the file `name` is being written, or is complete but not staged yet.
        virtual bool is_writing(const std::string& name) const = 0;

    protected:
        explicit Writer(SnapshotFiles& owner) { owner.writers_.push_back(this); }
        ~Writer() = default;
    };

    /// The obsolete files, on loan to a job.
    class GarbageCollection {
    public:
        /// Deletes the files that are not needed. Blocks, so only a job may call this function.
        void run(io::Files& files);

    private:
        friend class SnapshotFiles;
        std::string dir_;
        NeededFiles needed_;
        ObsoleteFiles obsolete_;
    };

    /// The files with records that were on disk although the current manifest did not list them.
    struct Strays {
        std::vector<std::string> names;
        bool is_truncated = false;  // if false, all other such files are durably gone
    };

    /// Starts from the snapshot in the data directory, and keeps `reader` informed of the current manifest.
    SnapshotFiles(Context& context, LogReader& reader, const state::State& state, const TransferPin& transfer_pin);

    /// Returns the manifest of the current snapshot, or nullptr if there is only the genesis.
    const SharedManifest& current() const { return current_; }
    /// Returns true if the current snapshot needs the file `name` and no job is deleting it. A missing live
    /// file indicates corruption.
    bool is_live_file(const std::string& name) const;
    /// Returns true if archives that the current snapshot's state needs are gone. See SnapshotManifest::is_pruned.
    bool is_pruned() const { return current_ && (current_->is_pruned || has_deleted_first_); }
    snapshot::CleaningProgress cleaning() const { return current_ ? current_->cleaning : snapshot::CleaningProgress{}; }
    /// Returns how often files of another member have entered current(), by an installation, an adoption or a repair.
    uint64_t foreign_change_count() const { return replacement_count_ + repair_count_; }

    /// Pins all files of current(). Returns std::nullopt if there is no snapshot or its manifest is being replaced.
    std::optional<Pin> pin();
    /// Makes `pin` cover the current snapshot if that has the file `name`, unless `pin` already covers `name`. Without
    /// a plan, archives are not pinned, because only a trim deletes them. Returns the file's metadata if it is a state
    /// file that `pin` covers. revoke_idle_transfer_pins() may revoke the pin.
    std::optional<snapshot::StateFileInfo> pin_transfer(Pin& pin, const std::string& name);
    /// Revokes the pins of all transfers unless a snapshot installation is making progress. A paused member would
    /// otherwise keep its pin for as long as its connection lasts.
    void revoke_idle_transfer_pins();
    /// Revokes the transfers' pins on older snapshots. A transfer that then misses a file continues with the current
    /// one.
    void revoke_transfer_pins();

    /// Keeps the next archive for a future manifest. The file must be synced and have its final name.
    void stage(const snapshot::ArchiveInfo& archive) { staged_.push_back(archive); }
    const std::vector<snapshot::ArchiveInfo>& staged() const { return staged_; }

    /// Protects all files that a round of cleaning may write, until end_round(). Requires !is_busy().
    void begin_round();
    /// Makes this object busy until end_step(), so that nothing is published or deleted. Requires !is_busy().
    void begin_step();
    void end_step();
    /// Makes the round's `unpublished` files obsolete unless they are live.
    void end_round(std::list<std::string> unpublished);

    /// Returns true during a garbage collection, a step of cleaning or a replacement of the manifest, which exclude
    /// each other.
    bool is_busy() const { return activity_ != Activity::idle; }
    /// Publishes the next manifest, deletes the files that it omits, and then calls `done`. Chooses the manifest's
    /// revision. Requires !is_busy() and a change that is based on current(). After an error, current() is unchanged.
    void publish(ManifestChange change, std::function<void(const Result<void>&)> done);
    /// Adopts a snapshot that an installation has made current on disk, and drops the staged archives that it
    /// covers. Requires !is_busy().
    void on_installed(SharedManifest manifest);

    /// Notes the size of a repaired archive, which has the same content but may be compressed differently.
    void on_archive_repaired(const snapshot::ArchiveInfo& archive);
    /// Returns the number of archives repaired since startup.
    uint64_t repair_count() const { return repair_count_; }
    /// Starts copying the noted sizes, if there are any, into current(). Requires !is_busy().
    void update_sizes();

    /// Makes a file that the caller wrote for a future snapshot obsolete, unless the file is live.
    void discard(std::string name);
    /// Makes files obsolete once neither the current nor an upcoming snapshot needs them. Takes no time per file.
    void delete_if_unused(std::list<std::string> names);
    /// Makes a garbage collection due, so that obsolete files that had to wait are considered again.
    void request_garbage_collection() { is_garbage_collection_due_ = true; }
    bool is_garbage_collection_due() const { return is_garbage_collection_due_; }
    /// Returns the garbage collection that is due, if there is one and !is_busy(). Run it on WorkQueue::snapshot and
    /// then pass it to end_garbage_collection().
    std::optional<GarbageCollection> begin_garbage_collection();
    void end_garbage_collection(GarbageCollection& collection);

    /// Deletes the abandoned temporary archives, lists the directory and calls `done`. Requires a current snapshot.
    /// Errors: io.
    void find_strays(std::function<void(const Result<Strays>&)> done);
    /// Makes the strays obsolete unless they are about to be used. Returns the name of a file that has yet to go, or
    /// an empty string if there is none. No file may be arriving from another member, because it would look stray.
    std::string delete_strays(const Strays& strays);

private:
    struct PublishJob;
    enum class Activity : uint8_t { idle, collecting, cleaning, publishing, resizing };
    struct Pinned {
        SharedManifest manifest;
        bool is_transfer = false;
    };

    bool is_replacing_manifest() const { return activity_ == Activity::publishing || activity_ == Activity::resizing; }
    bool is_in_use(const std::string& name) const;
    Pin add_pin(Pinned pinned);
    NeededFiles needed_files() const;
    ObsoleteFiles take_obsolete();
    void on_publish_done(PublishJob& job);
    void set_current(SharedManifest manifest);
    std::string dir() const { return context_.dir.path + "/snapshot"; }
    bool check_invariants() const override;

    LogReader& reader_;
    const state::State& state_;
    const TransferPin& transfer_pin_;
    std::vector<const Writer*> writers_;
    Activity activity_ = Activity::idle;
    bool is_cleaning_ = false;  // a round is in progress

    // The current snapshot
    SharedManifest current_;
    std::string current_name_;        // file name of the current manifest
    bool has_deleted_first_ = false;  // a failed revision has deleted dead files to make room for its manifest
    uint64_t next_revision_ = 0;      // lowest revision that no failed attempt has used
    std::shared_ptr<const ManifestChange> change_;  // what is being published
    std::vector<snapshot::ArchiveInfo> resized_;    // repaired files whose size in `current_` may be wrong
    uint64_t repair_count_ = 0, replacement_count_ = 0;

    // All other files
    std::vector<snapshot::ArchiveInfo> staged_;  // in log order
    std::set<std::string> maybe_live_;           // see NeededFiles
    std::map<uint64_t, Pinned> pinned_;          // by Pin::id_
    uint64_t last_pin_id_ = 0;
    ObsoleteFiles obsolete_;                  // lacks the files that the running job has taken
    bool is_garbage_collection_due_ = false;  // an obsolete file may have become deletable
};

}  // namespace raftd::daemon
