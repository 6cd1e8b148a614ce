#include "daemon/storage/snapshot_installer.h"

#include <algorithm>

#include "base/check.h"
#include "base/format.h"
#include "base/layout.h"
#include "snapshot/archive_reader.h"
#include "snapshot/fetched_file.h"
#include "snapshot/incoming.h"

namespace raftd::daemon {
namespace {

constexpr Backoff::Limits kInstallBackoff{milliseconds(200), milliseconds(6400)};
constexpr uint32_t kTooSlowFailures = 2;    // failed attempts
constexpr uint32_t kRescueFailuresMax = 3;  // attempts without progress before a rescue tries the next member
constexpr size_t kUncheckedMax = 5;         // fetching pauses at this many unverified files
/// A swap of one file leaves this fraction of the reserve, for the manifest that adopts the file.
constexpr uint64_t kSwapMarginDivisor = 8;
/// The time after which Disk::free_bytes() reflects the files that an attempt has written.
constexpr Duration kFreeSpaceDelay = milliseconds(1500);
/// Files are identified by their number in SnapshotManifest::file(), or by this value for the state file.
/// Numbers avoid lookups by name among tens of thousands of archives.
constexpr size_t kStateFile = SIZE_MAX;

NodeId highest_id(const std::set<NodeId>& ids) { return ids.empty() ? NodeId{} : *ids.rbegin(); }

std::string file_name_of(const snapshot::SnapshotManifest& manifest, size_t file) {
    return file == kStateFile ? manifest.state.name : manifest.file(file).name();
}

/// Returns the size of the file on the source.
uint64_t file_bytes_of(const snapshot::SnapshotManifest& manifest, size_t file) {
    return file == kStateFile ? manifest.state.bytes : manifest.file(file).file_bytes;
}

/// Returns the size of the file, less the part of it that an earlier attempt has fetched.
uint64_t bytes_to_fetch(const snapshot::SnapshotManifest& manifest, size_t file,
                        const std::map<std::string, uint64_t>& partials) {
    const std::string prefix = file_name_of(manifest, file) + ".";
    const uint64_t bytes = file_bytes_of(manifest, file);
    const auto partial = partials.lower_bound(prefix);
    const bool is_begun = partial != partials.end() && partial->first.starts_with(prefix);
    return bytes - (is_begun ? std::min(partial->second, bytes) : 0);
}

/// Requests the small files that follow the current one, which is the last of `missing`. A large file ends the series,
/// because the source verifies the chunks of only one file at a time.
void prefetch_small_files(FileFetcher& fetcher, const snapshot::SnapshotManifest& manifest,
                          const std::vector<size_t>& missing) {
    if (!fetcher.is_small(file_bytes_of(manifest, missing.back()))) return;
    while (fetcher.prefetched_count() < std::min(FileFetcher::kPrefetchedMax, missing.size() - 1)) {
        const size_t file = missing[missing.size() - 2 - fetcher.prefetched_count()];
        if (!fetcher.is_small(file_bytes_of(manifest, file))) return;
        fetcher.prefetch(file_name_of(manifest, file));
    }
}

}  // namespace

/// One step of the installation that runs on a worker thread.
struct SnapshotInstaller::Job {
    enum class Kind : uint8_t { parse, list, check, commit, clean_up } kind = Kind::parse;
    std::string dir;
    SharedManifest manifest;  // set by parse, replaced by commit, and unused by check and clean_up
    // parse: the encoded manifest, and this member's name for the genesis.
    std::vector<std::string> chunks;
    std::string genesis_name;
    // list: the files to fetch, with the state file last, their total size with and without the parts that are on
    // disk, and the sizes of partial files.
    std::vector<size_t> missing;
    uint64_t bytes_total = 0, bytes_left = 0;
    std::map<std::string, uint64_t> partials;
    // check: the fetched file to verify. An archive is then renamed from `path` to `name`.
    std::string path, name;
    bool is_state = false;
    std::optional<snapshot::FetchedFile> fetched;
    bool finished = true;  // if false, the job must be resubmitted
    io::WorkQueue lane() const { return fetched ? fetched->queue() : io::WorkQueue::transfer; }
    // list and clean_up: files that may be obsolete.
    std::list<std::string> leftovers;
    // commit: also uses `path` and `name` if the state file was fetched.
    uint64_t revision_min = 0;
    state::StateLimits limits;
    std::optional<state::State> state;

    std::optional<Error> error;

    void run(io::Files& files) noexcept {
        Result<void> result;
        switch (kind) {
            case Kind::parse: result = parse(); break;
            case Kind::list: result = list(files); break;
            case Kind::check: result = check(files); break;
            case Kind::commit: result = commit(files); break;
            case Kind::clean_up: set_leftovers(snapshot::clear_incoming(files, dir)); break;
        }
        if (!result) error = result.error();
    }

    void set_leftovers(const std::vector<std::string>& names) { leftovers.assign(names.begin(), names.end()); }

    Result<void> parse() {
        std::string text;
        for (const std::string& chunk : std::exchange(chunks, {})) text += chunk;

        auto parsed = snapshot::parse_snapshot_manifest(text);
        if (!parsed && parsed.error().code == Errc::too_new) return parsed.error();
        if (!parsed) return raftd::error(Errc::damaged, "the source has no snapshot yet");
        // The local name of the genesis replaces the source's.
        parsed->genesis_name = genesis_name;
        manifest = share_manifest(std::move(*parsed));
        return {};
    }

    /// Records the incoming manifest on disk, and determines which of its files, and how many bytes, remain to be
    /// fetched.
    Result<void> list(io::Files& files) {
        // First free the space that earlier attempts use: the note may not fit otherwise.
        set_leftovers(snapshot::remove_stale_partial_files(files, dir, *manifest));
        TRY_VOID(snapshot::write_incoming_manifest(files, dir, *manifest));

        // Find what earlier attempts have left: complete files, and partial ones that can be resumed.
        int err = 0;
        const std::vector<std::string> names = files.list(dir, err);
        if (err != 0) return raftd::os_error(Errc::io, dir, err);
        const std::set<std::string> present(names.begin(), names.end());
        for (const std::string& filename : names) {
            if (!filename.ends_with(".part")) continue;
            io::FileId file = files.open(dir + "/" + filename, io::OpenMode::read, err);
            if (file == io::kNoFile) continue;
            partials[filename] = files.size(file).bytes;
            files.close(file);
        }

        // A file that is present must also open. It may have become corrupt since an earlier attempt, and no other
        // component checks it.
        for (size_t file = manifest->file_count(); file-- > 0;) {
            const std::string archive = manifest->file(file).name();
            if (!present.contains(archive) || !snapshot::ArchiveReader::open(files, dir + "/" + archive))
                missing.push_back(file);
        }

        // Fetch the state file first, because the source's next snapshot replaces it. A corrupt file of the
        // same name is left in place for now, because this member's own snapshot may refer to it.
        if (!present.contains(manifest->state.name) || !snapshot::StateFile::open(files, dir, manifest->state))
            missing.push_back(kStateFile);

        for (const size_t file : missing) {
            bytes_total += file_bytes_of(*manifest, file);
            bytes_left += bytes_to_fetch(*manifest, file, partials);
        }
        // The manifest needs space too. An attempt that fills the disk without it can neither commit nor make room.
        bytes_left += snapshot::encode_snapshot_manifest(*manifest).size();
        return {};
    }

    /// Verifies a fetched file. A file that does not match the manifest is deleted and fetched again.
    /// Archives are named by their content and can be renamed immediately. The state file is renamed in
    /// commit(): until Snapshotter is paused, this member's own snapshot may need another file of the same
    /// name.
    Result<void> check(io::Files& files) {
        TRY(complete, fetched->verify_step(files));
        finished = complete;
        return !complete || is_state ? Result<void>() : rename_into_place(files);
    }
    /// Gives the fetched file its final name. The directory is synced later, before CURRENT refers to the
    /// manifest.
    Result<void> rename_into_place(io::Files& files) {
        const int err = files.rename(path, dir + "/" + name).error;
        if (err != 0) return raftd::os_error(Errc::io, path, err);
        return {};
    }

    /// Publishes the manifest. Loads the state first, so that an unreadable snapshot never becomes current.
    Result<void> commit(io::Files& files) {
        if (!path.empty()) TRY_VOID(rename_into_place(files));
        TRY(file, snapshot::StateFile::open(files, dir, manifest->state));
        TRY(loaded, state::State::load(limits, file));
        if (loaded.point() != manifest->at)
            return raftd::error(Errc::damaged, fmt::format("{}/{}: the state does not match the snapshot's last entry",
                                                           dir, manifest->state.name));

        snapshot::SnapshotManifest local = *manifest;
        for (size_t number = 0; number < local.file_count(); ++number) {
            snapshot::ArchiveInfo& archive = local.file(number);
            TRY(reader, snapshot::ArchiveReader::open(files, dir + "/" + archive.name()));
            archive.file_bytes = reader.info().file_bytes;  // the local size may differ
        }

        choose_revision(files, local);
        // Durable: this is the commit point of the installation (H11).
        TRY_VOID(snapshot::publish(files, dir, local));
        manifest = share_manifest(std::move(local));
        state.emplace(std::move(loaded));
        return {};
    }
    /// Gives `local` another name than the manifest in CURRENT, which must stay intact until CURRENT is renamed. After
    /// a failed publication, that manifest may be newer than the one in memory.
    void choose_revision(io::Files& files, snapshot::SnapshotManifest& local) const {
        local.revision = std::max(local.revision, revision_min);
        std::string current;
        (void)io::read_file(files, layout::current_file(dir), 256, current);
        if (current.starts_with(local.name() + " ")) ++local.revision;
    }
};

SnapshotInstaller::SnapshotInstaller(Context& context, Replica& replica, const wal::Wal& wal, LogReader& reader,
                                     Peers& peers, Applier& applier, Snapshotter& snapshotter, SnapshotFiles& files,
                                     DivergenceDetector& divergence)
    : Component(context),
      replica_(replica),
      wal_(wal),
      reader_(reader),
      peers_(peers),
      applier_(applier),
      snapshotter_(snapshotter),
      files_(files),
      divergence_(divergence),
      fetcher_(context, peers, FileFetcher::Purpose::install) {}

void SnapshotInstaller::on_snapshot_offered(const raft::Output::InstallRequest& install) {
    // An offer takes the place of a rescue, but only between two attempts.
    if (rescue_ && stage_ != Stage::waiting) return;  // the leader repeats the offer
    offer_ = install;
    offered_at_ = context_.now;
    context_.dir.was_installing = false;

    // A repeated offer only renews the installation in progress.
    if (stage_ != Stage::idle && !rescue_) return;
    rescue_.reset();  // the leader's snapshot replaces all files
    begin();
    context_.log(LogLevel::info, "snapshot_needed")("from", raw(install.from))("at", raw(install.last_included.index))(
        "last", raw(replica_.core().last()));
}

void SnapshotInstaller::rescue(Loss loss, std::function<void(NodeId)> on_useless) {
    if (stage_ != Stage::idle) return;
    // Without a plan, no member replaces an archive. A corrupt state file ends with this member's next snapshot.
    const auto* file = std::get_if<std::string>(&loss);
    if (file != nullptr && !(applier_.state().has_plan() && snapshot::is_archive_name(*file))) return;

    const auto peers = peers_.reachable_peers();
    rescue_ = Rescue{std::move(loss), std::move(on_useless), {peers.begin(), peers.end()}};
    begin();
}

void SnapshotInstaller::begin() {
    started_at_ = context_.now;
    bytes_total_ = bytes_done_ = 0;
    last_error_.clear();
    has_lacked_space_ = false;
    missing_.clear();
    stage_ = Stage::waiting;
}

void SnapshotInstaller::begin_turn() {
    if (fetcher_.deadline() <= context_.now) fetcher_.tick(context_.now);
    // Data from the leader counts as contact, so that a long transfer does not cause an election.
    if (const std::optional<Term> term = fetcher_.take_source_term())
        replica_.step(context_.now,
                      raft::ev::SnapshotProgress{fetcher_.source(), std::max(*term, replica_.core().term())});
    while (auto outcome = fetcher_.take_outcome()) on_fetch_done(std::move(*outcome));
    count_adoption();

    if (replica_.core().leader() == NodeId{}) offered_at_ = context_.now;  // an offer cannot expire without a leader
    // If the leader stops offering a snapshot, it can replicate from its log after all.
    const bool offer_expired = context_.now >= offer_expires_at();

    switch (stage_) {
        case Stage::idle:
            if (context_.dir.was_installing && offer_expired) cancel("the leader no longer offers a snapshot");
            return;
        case Stage::waiting:
            if (!rescue_ && offer_expired) return cancel("the leader no longer offers a snapshot");
            // The next attempt lists the directory, so the jobs of the previous one must have finished.
            if (context_.now < retry_at_ || unchecked_ != 0 || fetcher_.is_writing()) return;
            if (context_.stopping) return;  // a new connection would delay the shutdown
            return begin_attempt();
        case Stage::fetching_manifest:
            if (fetcher_.is_connected() && !fetcher_.is_busy()) fetcher_.request_manifest();
            return;
        case Stage::pausing_snapshots:
            if (snapshotter_.is_paused()) commit();
            return;
        default: return;
    }
}

void SnapshotInstaller::begin_attempt() {
    if (rescue_ && (rescue_->sources.empty() || !is_still_lost())) return end_rescue();
    // A rescue moves on to another member, but an offer waits for the link to the leader.
    if (!peers_.is_connected(source())) {
        if (rescue_) next_source();
        return;
    }
    stage_ = Stage::fetching_manifest;
    fetcher_.dial(source());
}

/// The note `incoming` stays until the log has been reset to the snapshot and synced. After a crash, the note
/// is what distinguishes an interrupted installation from a log that was rolled back.
void SnapshotInstaller::end_turn() {
    if (stage_ != Stage::resetting) return;
    if (reset_at_ == kNever) reset_at_ = context_.world.clock.now();
    // The reset was submitted no later than `reset_at_`, so it is durable once no write of that age is unsynced.
    if (wal_.oldest_unsynced().value_or(kNever) > reset_at_) remove_incoming_note();
}

Instant SnapshotInstaller::deadline() const {
    Instant at = fetcher_.deadline();
    if (stage_ == Stage::idle && context_.dir.was_installing) at = std::min(at, offer_expires_at());
    if (stage_ == Stage::waiting) at = std::min(at, std::max(retry_at_, context_.now + milliseconds(20)));
    return at;
}

void SnapshotInstaller::on_fetch_done(FileFetcher::Outcome&& outcome) {
    using Kind = FileFetcher::Outcome::Kind;
    // In the other stages a lost connection is harmless, because fetch_next_file() checks for it.
    if (stage_ != Stage::fetching_manifest && stage_ != Stage::fetching) return;

    const bool is_refusal = outcome.kind == Kind::gone || outcome.kind == Kind::failed;
    if (rescue_ && stage_ == Stage::fetching_manifest && is_refusal) ++rescue_->refusals;
    switch (outcome.kind) {
        case Kind::manifest: return on_manifest_fetched(std::move(outcome.chunks));
        case Kind::file: return on_file_fetched(std::move(outcome.path));
        case Kind::gone:
            return retry_later(backoff_.failures() < kTooSlowFailures
                                   ? "the source has a newer snapshot"
                                   : "the source keeps trimming files before they are fetched; the transfer "
                                     "rate ([snapshot] transfer_rate) must exceed the append rate");
        case Kind::disconnected:
        case Kind::failed: return retry_later(outcome.text);
    }
}

/// Parses the manifest in a job, because a large manifest would block the loop thread.
void SnapshotInstaller::on_manifest_fetched(std::vector<std::string> chunks) {
    auto job = std::make_unique<Job>();
    job->kind = Job::Kind::parse;
    job->chunks = std::move(chunks);
    job->genesis_name = context_.dir.current.genesis_name;
    submit(std::move(job), Stage::parsing);
}

void SnapshotInstaller::on_manifest_parsed(Job& job) {
    manifest_ = std::move(job.manifest);

    // Nothing is fetched for a snapshot that is foreign, is no longer needed, or contradicts this member's data.
    if (manifest_->cluster_id != context_.dir.identity.cluster_id || manifest_->genesis_hash != context_.genesis)
        return reject_source("the source's snapshot belongs to another cluster");
    if (is_obsolete()) return cancel("the log has already caught up");
    if (!divergence_.check_snapshot(fetcher_.source(), *manifest_))
        return reject_source("the source's archives differ from the local archives");

    // A rescue also needs a snapshot that does without the lost data, and that this member can install now.
    if (rescue_ && !replaces_loss()) return reject_source("the source's snapshot does not replace the corrupt data");
    if (rescue_ && ends_in_corrupt_segment()) rescue_->too_early = manifest_->at.index;
    if (const auto obstacle = find_rescue_obstacle()) return retry_later(*obstacle);
    compare_with_log();
}

bool SnapshotInstaller::is_still_lost() const {
    if (const auto* file = std::get_if<std::string>(&rescue_->loss))
        return files_.current() && files_.current()->needs_file(*file);
    return std::ranges::count(wal_.holes(), std::get<wal::Hole>(rescue_->loss).from, &wal::Hole::from) != 0;
}

/// Returns true if the source has done without the lost data, so that this snapshot or a later one can replace it.
bool SnapshotInstaller::replaces_loss() const {
    if (const auto* file = std::get_if<std::string>(&rescue_->loss)) return !manifest_->needs_file(*file);
    return has_cleaned(*manifest_, std::get<wal::Hole>(rescue_->loss));
}

/// Returns true if the loss is a hole, and the snapshot would neither reset the log nor let it drop the hole's segment.
bool SnapshotInstaller::ends_in_corrupt_segment() const {
    const auto* hole = std::get_if<wal::Hole>(&rescue_->loss);
    const Index at = manifest_->at.index;
    return hole != nullptr && at <= replica_.core().last() && !covers_segment(at, wal_, *hole);
}

/// Returns why a rescue cannot install the snapshot now, although a later attempt may succeed.
std::optional<std::string_view> SnapshotInstaller::find_rescue_obstacle() const {
    if (!rescue_) return std::nullopt;
    const Index at = manifest_->at.index, applied = applier_.state().applied();
    // The log may no longer have the entries that follow an older snapshot.
    if (files_.current() && at < files_.current()->at.index) return "the source's snapshot is older than the local one";

    // To replace a file, the snapshot must leave the log and the state alone, so this member must have passed it.
    if (std::holds_alternative<std::string>(rescue_->loss)) {
        if (std::max(at, manifest_->cleaning.readable_at) <= applied) return std::nullopt;
        return "the source's snapshot is ahead of this member";
    }

    const raft::Core& core = replica_.core();
    if (ends_in_corrupt_segment()) return "the source's snapshot ends before the end of the corrupt segment";
    if (at <= applied) return std::nullopt;
    // The state must come from the snapshot. A leader cannot skip entries, because its requests wait for their effects.
    // A member with a hole accepts no entries, so its commit index may never reach the snapshot.
    const bool is_committed = at <= std::min(core.commit(), reader_.durable());
    if (core.role() != raft::Role::leader && (is_committed || core.can_install(manifest_->at.id())))
        return std::nullopt;
    return "the source's snapshot is ahead of this member";
}

/// Looks up the snapshot's last entry in the log, unless that entry may still be overwritten.
void SnapshotInstaller::compare_with_log() {
    const Index at = manifest_->at.index;
    if (at > replica_.core().commit()) return on_compared(std::nullopt);
    if (const std::optional<LogPoint> point = replica_.point_at(at)) return on_compared(point);

    stage_ = Stage::comparing;
    reader_.read_from_files({wal::ReadRequest::By::index, raw(at), 1, at}, ReadFrom::segments,
                            [this](const wal::ReadResult& result) {
                                const bool is_read = result.code == wal::ReadCode::ok;
                                on_compared(is_read ? std::optional(result.after) : std::nullopt);
                            });
}

/// Returns true if this member has saved a different state at the snapshot's last entry.
bool SnapshotInstaller::has_other_state() const {
    const auto saved = snapshotter_.state_digests().find(manifest_->at.index);
    return saved != snapshotter_.state_digests().end() && saved->second != manifest_->state.digest();
}

/// `local` is the point after the snapshot's last entry in this member's log, or std::nullopt if the log cannot tell.
void SnapshotInstaller::on_compared(const std::optional<LogPoint>& local) {
    if (local && *local != manifest_->at) return reject_source("the source's snapshot differs from the local log");
    if (has_other_state()) return reject_source("the source's state differs from the local state");

    // The snapshot is accepted, and takes the place of any installation from before a restart.
    if (rescue_) rescue_->has_note = true;
    context_.dir.was_installing = false;
    // Without cleaning, only a trim removes archives. This member can free the space of its own copies right away.
    if (manifest_->cleaning.started == 0) snapshotter_.note_trim(manifest_->log_start().index + 1);

    auto list = std::make_unique<Job>();
    list->kind = Job::Kind::list;
    list->manifest = manifest_;
    submit(std::move(list), Stage::listing);
}

void SnapshotInstaller::submit(std::unique_ptr<Job> job, Stage stage) {
    stage_ = stage;
    job->dir = dir();
    run(std::move(job));
}

void SnapshotInstaller::run(std::unique_ptr<Job> job) {
    const io::WorkQueue lane = job->lane();
    context_.world.worker.submit(lane, std::move(job),
                                 [this](std::unique_ptr<Job> done) { on_job_done(std::move(done)); });
}

void SnapshotInstaller::on_list_done(Job& job) {
    partials_ = std::move(job.partials);
    missing_ = std::move(job.missing);
    state_path_.clear();

    // The free space is UINT64_MAX if it is unknown.
    disk_full_at_ = fetcher_.bytes_fetched() + std::min(context_.world.disk.free_bytes(), UINT64_MAX / 2);
    bytes_total_ = job.bytes_total;
    bytes_left_ = job.bytes_left;
    bytes_done_ = 0;

    // A rescue that gives up deletes its files, so it must not fill the disk of a working member in vain.
    const bool has_room = missing_.empty() || can_finish_within(context_.world.disk.free_bytes());
    if (rescue_ && !has_room && !can_adopt()) {
        has_lacked_space_ = true;
        return retry_later(fmt::format("not enough disk space for the {} bytes of the missing files", bytes_left_));
    }

    context_.log(LogLevel::info, "snapshot_fetching")("at", raw(manifest_->at.index))("from", raw(fetcher_.source()))(
        "files", missing_.size())("archives", manifest_->archives.size());
    fetch_next_file();
}

/// Starts to fetch the next missing file if there is room for it. Moves on to the next stage once none is missing.
void SnapshotInstaller::fetch_next_file() {
    if (is_obsolete()) return cancel("the log has already caught up");
    // Once all files are fetched and verified, this member's own snapshots must pause, because they also rename
    // CURRENT.
    if (missing_.empty() && unchecked_ != 0) return;
    if (missing_.empty()) {
        stage_ = Stage::pausing_snapshots;
        snapshotter_.set_paused(true);
        return;
    }

    if (!fetcher_.is_connected()) return retry_later("the connection was closed");

    // A file must normally leave the reserve free. It may use a part of it if that completes the installation, or if
    // adopting the file returns the space.
    const uint64_t needed =
        bytes_to_fetch(*manifest_, missing_.back(), partials_) + context_.options.settings.log.disk_free_reserve;
    // The disk's free space is only sampled, and a fast transfer can use up the reserve between two samples.
    const uint64_t free =
        std::min(context_.world.disk.free_bytes(), disk_full_at_ - std::min(disk_full_at_, fetcher_.bytes_fetched()));
    if (free < needed && !can_finish_within(free) && !can_swap_within(free))
        return make_room(fmt::format(
            "not enough disk space: {} bytes are free, but the next file and [log] disk_free_reserve need {}", free,
            needed));

    stage_ = Stage::fetching;
    fetcher_.fetch(file_name_of(*manifest_, missing_.back()), partials_);
    prefetch_small_files(fetcher_, *manifest_, missing_);
}

/// Ends the attempt, and lets Snapshotter delete the files that the kept files fetched so far replace. This is a last
/// resort, because the member's snapshot is then unusable for a recovery until the installation is complete.
void SnapshotInstaller::make_room(std::string_view reason) {
    has_lacked_space_ = true;
    if (unchecked_ != 0) return;  // on_check_done() continues

    // Kept files are numbered first and fetched in order, so those before the lowest missing number are on disk.
    const size_t stored = std::min(std::ranges::min(missing_), manifest_->kept.size());
    const SharedManifest current = files_.current();
    if (can_adopt() && snapshotter_.adopt_kept_files(*manifest_, stored)) {
        before_adoption_ = current;
        backoff_.reset();
    }

    retry_later(reason);
    retry_at_ = std::max(retry_at_, context_.now + kFreeSpaceDelay);
}

/// Returns true if the snapshot's oldest files may replace this member's while it keeps its newer ones. Files of an
/// earlier round could have values whose tombstones this member has removed.
bool SnapshotInstaller::can_adopt() const {
    const SharedManifest& current = files_.current();
    return current && manifest_->cleaning.finished >= current->cleaning.started;
}

/// Reports an adoption once its manifest has been published.
void SnapshotInstaller::count_adoption() {
    const SharedManifest& current = files_.current();
    // The adoption is still being published. If it ends without a new manifest, it has failed.
    if (!before_adoption_ || (before_adoption_ == current && files_.is_busy())) return;
    const bool has_failed = before_adoption_ == current;
    before_adoption_.reset();
    if (has_failed) return;
    ++context_.counters.adoptions;
    context_.log(LogLevel::info, "adopted")("as_of", raw(current->cleaning.readable_at))("kept", current->kept.size());
}

/// Starts verifying the fetched file while the next file is downloaded.
void SnapshotInstaller::on_file_fetched(std::string path) {
    auto job = std::make_unique<Job>();
    job->kind = Job::Kind::check;
    job->path = std::move(path);
    const size_t file = missing_.back();
    missing_.pop_back();
    job->name = file_name_of(*manifest_, file);
    job->is_state = file == kStateFile;
    bytes_done_ += file_bytes_of(*manifest_, file);
    bytes_left_ -= bytes_to_fetch(*manifest_, file, partials_);

    snapshot::FetchedFile::Expected expected{.name = job->name};
    // Alternate between two queues, because hashing a file takes longer than fetching the next.
    if (missing_.size() % 2 != 0) expected.queue = io::WorkQueue::verify;
    expected.is_resumed = partials_.contains(job->path.substr(dir().size() + 1));
    if (job->is_state)
        expected.state = manifest_->state;
    else
        expected.archive = manifest_->file(file);
    job->fetched.emplace(job->path, std::move(expected));

    submit(std::move(job), Stage::checking);
    ++unchecked_;
    if (unchecked_ < kUncheckedMax) fetch_next_file();
}

void SnapshotInstaller::on_check_done(const Job& job) {
    --unchecked_;
    if (stage_ != Stage::fetching && stage_ != Stage::checking) return;  // the attempt has ended
    if (job.error) return retry_later(job.error->message);
    if (job.is_state) state_path_ = job.path;
    // A source that supplies archives is making progress, and gets a new set of attempts.
    if (rescue_ && !job.is_state) rescue_->failures = rescue_->refusals = 0;
    if (stage_ == Stage::checking) fetch_next_file();
}

void SnapshotInstaller::commit() {
    // The log and the state have moved on during the transfer, so the conditions are checked again.
    if (is_obsolete()) return cancel("the log has already caught up");
    if (const auto obstacle = find_rescue_obstacle()) return retry_later(*obstacle);
    // A save writes the state file in place, so it must not follow the commit.
    if (applier_.may_be_saving(manifest_->at.index)) return retry_later("this member is saving the same state");
    if (has_other_state()) return reject_source("the source's state differs from the local state");

    auto job = std::make_unique<Job>();
    job->kind = Job::Kind::commit;
    // A snapshot at the same entry as the current one becomes its next revision.
    if (const SharedManifest& current = files_.current(); current && current->at.index == manifest_->at.index)
        job->revision_min = current->revision + 1;
    job->manifest = manifest_;
    job->path = state_path_;
    job->name = manifest_->state.name;
    job->limits = context_.options.state_limits;

    applier_.skip_save_at(manifest_->at.index);
    submit(std::move(job), Stage::committing);
}

void SnapshotInstaller::on_job_done(std::unique_ptr<Job> done) {
    if (!done->finished && !done->error) return run(std::move(done));
    Job& job = *done;

    if (job.kind == Job::Kind::check) return on_check_done(job);
    files_.delete_if_unused(std::move(job.leftovers));
    if (job.kind == Job::Kind::clean_up) return;
    if (job.kind == Job::Kind::commit) applier_.skip_save_at({});

    // The leader's snapshot is the only way to catch up, so a version that cannot read it must exit. A rescue has other
    // sources.
    const bool is_too_new = job.error && job.error->code == Errc::too_new;
    if (is_too_new && !rescue_) fatal(ExitCode::too_new, job.error->message, job.error->hint);
    if (job.error && job.kind == Job::Kind::parse) return reject_source(job.error->message);
    if (job.error) return retry_later(job.error->message);

    if (job.kind == Job::Kind::parse) return on_manifest_parsed(job);
    if (job.kind == Job::Kind::list) return on_list_done(job);
    on_commit_done(job);
}

/// Switches to the new snapshot within one turn, after CURRENT was renamed. The log and the state change only if they
/// have not reached it.
void SnapshotInstaller::on_commit_done(Job& job) {
    manifest_ = std::move(job.manifest);
    snapshotter_.on_snapshot_installed(manifest_);
    snapshotter_.set_paused(false);

    const bool keeps_log =
        !replica_.install(context_.now, manifest_->at, snapshot::to_cluster_config(manifest_->configs.back()),
                          highest_id(manifest_->used_ids));
    if (applier_.state().applied() < manifest_->at.index) applier_.replace(std::move(*job.state));

    context_.log(LogLevel::info, "snapshot_installed")("index", raw(manifest_->at.index))(
        "lsn", raw(manifest_->at.lsn_next) - 1)("from", raw(fetcher_.source()))("bytes", fetcher_.bytes_fetched())(
        "ms", (context_.now - started_at_).ms())("keeps_log", uint64_t{keeps_log});
    if (rescue_ && keeps_log) ++context_.counters.snapshots_installed_in_place;

    rescue_.reset();
    fetcher_.disconnect();
    backoff_.reset();
    stage_ = Stage::resetting;
    reset_at_ = kNever;
}

/// Returns true if all missing files fit into `free` bytes and leave half of the reserve, as entries from the
/// leader do. When all disks are full, the cluster may need this member to commit a trim.
bool SnapshotInstaller::can_finish_within(uint64_t free) const {
    return bytes_left_ + context_.options.settings.log.disk_free_reserve / 2 <= free;
}

/// Returns true if the oldest missing file may use the reserve, because its adoption will return the space. Entries
/// from the leader can take half of the reserve, so a follower that they have filled has no other way to catch up.
bool SnapshotInstaller::can_swap_within(uint64_t free) const {
    const size_t next = std::ranges::min(missing_);
    if (rescue_ || !can_adopt() || next >= manifest_->kept.size()) return false;

    // Files are adopted in order, so the previous one must be part of this member's snapshot already.
    const snapshot::SnapshotManifest& current = *files_.current();
    const bool is_previous_adopted = next == 0 || current.needs_file(manifest_->kept[next - 1].name());
    if (!is_previous_adopted) return false;

    const snapshot::ArchiveInfo& file = manifest_->kept[next];
    const bool replaces_local_files =
        file.last() < current.archives.back().first() && file.block.end() < current.archive_count;

    // The state file is fetched first, so it must fit too.
    uint64_t bytes = bytes_to_fetch(*manifest_, next, partials_);
    if (missing_.back() == kStateFile) bytes += bytes_to_fetch(*manifest_, kStateFile, partials_);
    const uint64_t margin = context_.options.settings.log.disk_free_reserve / kSwapMarginDivisor;
    return replaces_local_files && bytes + margin <= free;
}

void SnapshotInstaller::remove_incoming_note() {
    manifest_.reset();
    auto job = std::make_unique<Job>();
    job->kind = Job::Kind::clean_up;
    submit(std::move(job), Stage::idle);
}

void SnapshotInstaller::retry_later(std::string_view reason) {
    last_error_ = reason;
    snapshotter_.set_paused(false);
    fetcher_.disconnect();
    stage_ = Stage::waiting;
    retry_at_ = context_.now + backoff_.fail(kInstallBackoff);
    context_.log(LogLevel::warn, "snapshot_fetch_failed")("message", reason)("failures", backoff_.failures())(
        "hint", "the transfer will resume where it stopped");

    // A rescue gives each source a few attempts. A source that has never supplied a manifest has no snapshot to offer.
    if (!rescue_) return;
    ++rescue_->failures;
    if (rescue_->failures < kRescueFailuresMax) return;
    if (rescue_->refusals == rescue_->failures) rescue_->on_useless(source());
    next_source();
}

/// Ends an attempt that cannot succeed with this source. A rescue has other sources, but an offer can only be retried.
void SnapshotInstaller::reject_source(std::string_view reason) {
    if (!rescue_) return retry_later(reason);

    context_.log(LogLevel::info, "repair_refused")("by", context_.name_of(source()))("message", reason);
    last_error_ = reason;
    snapshotter_.set_paused(false);
    fetcher_.disconnect();
    stage_ = Stage::waiting;

    rescue_->on_useless(source());
    next_source();
}

void SnapshotInstaller::next_source() {
    rescue_->sources.pop_back();
    rescue_->failures = rescue_->refusals = 0;
    backoff_.reset();
    retry_at_ = context_.now;
}

/// Ends a rescue that has installed nothing.
void SnapshotInstaller::end_rescue() {
    const bool has_note = rescue_->has_note;
    rescue_.reset();
    backoff_.reset();
    manifest_.reset();
    stage_ = Stage::idle;
    if (has_note) remove_incoming_note();
}

void SnapshotInstaller::cancel(std::string_view reason) {
    snapshotter_.set_paused(false);
    fetcher_.disconnect();
    backoff_.reset();
    context_.dir.was_installing = false;
    remove_incoming_note();
    context_.log(LogLevel::info, "snapshot_unneeded")("message", reason);
}

std::optional<SnapshotInstaller::Progress> SnapshotInstaller::progress() const {
    if (stage_ == Stage::idle || stage_ == Stage::resetting) return std::nullopt;
    if (rescue_ && !rescue_->has_note) return std::nullopt;  // it has only read manifests

    Progress progress{offer_.last_included.index, offer_.from, bytes_done_, bytes_total_, {}, has_lacked_space_};
    if (rescue_ || stage_ >= Stage::listing) progress.at = manifest_->at.index;
    if (rescue_) progress.from = fetcher_.source();
    if (stage_ == Stage::fetching) progress.bytes += fetcher_.file_bytes_written();
    if (stage_ == Stage::waiting || stage_ == Stage::pausing_snapshots || backoff_.failures() > kTooSlowFailures)
        progress.last_error = last_error_;
    return progress;
}

bool SnapshotInstaller::may_fetch_older_than(Index index, uint64_t round) const {
    if (context_.dir.was_installing) return true;  // the files are from before the restart
    if (!progress() || stage_ < Stage::listing) return false;
    return manifest_->at.index < index || manifest_->cleaning.finished < round;
}

bool SnapshotInstaller::check_invariants() const {
    CHECK_IMPLIES(stage_ >= Stage::comparing, manifest_ != nullptr);
    CHECK_IMPLIES(rescue_.has_value(), stage_ != Stage::idle && stage_ != Stage::resetting);
    CHECK_IMPLIES(rescue_ && rescue_->sources.empty(), stage_ == Stage::waiting);
    CHECK_IMPLIES(stage_ == Stage::fetching, !missing_.empty());
    CHECK_IMPLIES(stage_ == Stage::checking, unchecked_ != 0);
    CHECK_IMPLIES(stage_ >= Stage::pausing_snapshots, missing_.empty() && unchecked_ == 0);
    CHECK_IMPLIES(stage_ == Stage::committing, snapshotter_.is_paused());
    return fetcher_.check_invariants();
}

}  // namespace raftd::daemon
