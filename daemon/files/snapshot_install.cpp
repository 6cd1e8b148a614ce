#include "daemon/files/snapshot_install.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/check.h"
#include "snapshot/archive_reader.h"
#include "snapshot/fetched_file.h"
#include "snapshot/incoming.h"

namespace raftd::daemon {
namespace {

constexpr Duration kInstallAgainAfter = milliseconds(200);
constexpr uint32_t kInstallAgainDoublings = 5;  // 0.2 s to 6.4 s between tries
constexpr uint32_t kTooSlowAfter = 2;           // failed attempts
constexpr size_t kUncheckedMax = 5;             // files that are here; beyond, none is fetched

/// The newest configuration that a snapshot knows: the one in force where it ends.
Configuration configuration_of(const snapshot::SnapshotManifest& manifest) {
    const snapshot::SnapshotConfig& newest = manifest.configs.back();
    Configuration config{newest.index, newest.membership, {}};
    for (const snapshot::GenesisMember& info : newest.infos) config.infos.emplace(info.id, info);
    return config;
}

NodeId highest(const std::set<NodeId>& ids) { return ids.empty() ? NodeId{} : *ids.rbegin(); }

}  // namespace

/// One piece of work on the snapshot folder, for Lane::transfer.
struct Installer::Job {
    enum class What : uint8_t { read, list, check, commit, forget } what = What::read;
    std::string dir;
    snapshot::SnapshotManifest manifest;  // of all but check and forget
    // read: the manifest
    std::string text;
    // list: what isn't there of it, the state last
    std::vector<size_t> missing;
    std::map<std::string, uint64_t> parts;
    // check: this file, which was fetched whole, gets its name, unless it is the state
    std::string path, name;
    bool is_state = false;
    std::optional<snapshot::FetchedFile> arrival;
    bool finished = true;  // else it is to be run again
    io::Lane lane() const { return arrival ? arrival->lane() : io::Lane::transfer; }
    // list, forget: files that may be of no more use
    std::vector<std::string> left;
    // commit; `path` and `name`: the fetched state, unless it was there already
    StateLimits limits;
    std::optional<State> state;

    std::optional<Error> error;

    void run(io::Files& files) noexcept {
        Result<void> done;
        switch (what) {
            case What::read: done = read(); break;
            case What::list: done = list(files); break;
            case What::check: done = check(files); break;
            case What::commit: done = commit(files); break;
            case What::forget: left = snapshot::forget_incoming(files, dir); break;
        }
        if (!done) error = done.error();
    }

    Result<void> read() {
        auto parsed = snapshot::parse_snapshot(text);
        if (!parsed && parsed.error().code == Errc::too_new) return parsed.error();
        if (!parsed) return raftd::error(Errc::damaged, "the source has none yet");
        manifest = std::move(*parsed);
        return {};
    }

    Result<void> list(io::Files& files) {
        // First free the space that earlier attempts use: the note may not fit otherwise.
        left = snapshot::remove_stale_parts(files, dir, manifest);
        TRY_VOID(snapshot::note_incoming(files, dir, manifest));
        int failed = 0;
        const std::vector<std::string> names = files.list(dir, failed);
        if (failed != 0) return raftd::os_error(Errc::io, dir, failed);
        const std::set<std::string> here(names.begin(), names.end());
        for (const std::string& found : names) {
            if (!found.ends_with(".part")) continue;
            io::FileId file = files.open(dir + "/" + found, io::OpenMode::read, failed);
            if (file == io::kNoFile) continue;
            parts[found] = files.size(file).bytes;
            files.close(file);
        }
        // Archives that an earlier try has named may have been damaged since; nothing else checks them.
        for (size_t file = manifest.archives.size(); file-- > 0;) {
            const std::string archive = manifest.archives[file].name();
            if (!here.contains(archive) || !snapshot::ArchiveReader::open(files, dir + "/" + archive))
                missing.push_back(file);
        }
        // The state is fetched first: its file is the one that the source replaces with its next snapshot.
        // One of the same name that is damaged stays until then: this member's own snapshot may need it.
        if (!here.contains(manifest.state.name) || !snapshot::StateFile::open(files, dir, manifest.state))
            missing.push_back(kStateFile);
        return {};
    }

    /// A file that isn't as the manifest says is removed, and fetched again. The state waits for the commit:
    /// until compaction is held there may be another file of its name, which this member's own snapshot
    /// needs. An archive's name is that of its content.
    Result<void> check(io::Files& files) {
        TRY(whole, arrival->go_on(files));
        finished = whole;
        return !whole || is_state ? Result<void>() : name_it(files);
    }
    /// Durable with the manifest: the directory is synced before CURRENT names that.
    Result<void> name_it(io::Files& files) {
        const int failed = files.rename(path, dir + "/" + name).error;
        if (failed != 0) return raftd::os_error(Errc::io, path, failed);
        return {};
    }

    /// The state is loaded first: what can't be read must never be in force.
    Result<void> commit(io::Files& files) {
        if (!path.empty()) TRY_VOID(name_it(files));
        TRY(file, snapshot::StateFile::open(files, dir, manifest.state));
        TRY(loaded, State::load(limits, file));
        if (loaded.point() != manifest.at)
            return raftd::error(Errc::damaged, dir + "/" + manifest.state.name + ": is of another entry");
        for (snapshot::ArchiveInfo& archive : manifest.archives) {
            TRY(reader, snapshot::ArchiveReader::open(files, dir + "/" + archive.name()));
            archive.file_bytes = reader.info().file_bytes;  // as it is here
        }
        TRY_VOID(snapshot::put_in_force(files, dir, manifest));
        state.emplace(std::move(loaded));
        return {};
    }
};

Installer::Installer(Context& context, Replica& replica, const wal::Wal& wal, Peers& peers, Applier& applier,
                     Compaction& compaction, ChainWatch& chains)
    : Part(context),
      context_(context),
      replica_(replica),
      wal_(wal),
      peers_(peers),
      applier_(applier),
      compaction_(compaction),
      chains_(chains),
      fetch_(context, peers, FileFetch::For::install) {}
Installer::~Installer() = default;

void Installer::needed(const raft::Output::Install& install) {
    wanted_ = install;
    wanted_at_ = context_.now;
    context_.dir.fetching = false;
    if (stage_ != Stage::idle) return;
    began_at_ = context_.now;
    bytes_total_ = bytes_done_ = 0;
    failure_.clear();
    missing_.clear();
    stage_ = Stage::waiting;
    context_.log(LogLevel::info, "snapshot_wanted")("from", raw(install.from))("at", raw(install.at.index))(
        "last", raw(replica_.core().last()));
}

void Installer::begin_turn() {
    if (fetch_.deadline() <= context_.now) fetch_.tick(context_.now);
    if (const std::optional<Term> term = fetch_.take_heard())
        replica_.step(context_.now,
                      raft::ev::Heard{fetch_.source(), std::max(*term, replica_.core().term())});
    while (auto end = fetch_.take_ended()) ended(std::move(*end));
    if (replica_.core().leader() == NodeId{}) wanted_at_ = context_.now;  // what is here may still be wanted
    // The leader no longer offers one: its log reaches this member after all.
    const bool unwanted = context_.now >= unwanted_at();
    switch (stage_) {
        case Stage::idle:
            if (context_.dir.fetching && unwanted) give_up("it is no longer wanted");
            return;
        case Stage::waiting:
            if (unwanted) return give_up("it is no longer wanted");
            if (context_.now < again_at_ || unchecked_ != 0 || fetch_.writing()) return;
            if (peers_.linked(wanted_.from)) dial();
            return;
        case Stage::manifest:
            if (fetch_.connected() && !fetch_.busy()) fetch_.ask_manifest();
            return;
        case Stage::holding:
            if (compaction_.held()) commit();
            return;
        default: return;
    }
}

/// The note `incoming` stays until the log has been reset to the snapshot and synced. After a crash, the note
/// is what distinguishes an interrupted installation from a log that was rolled back.
void Installer::end_turn() {
    if (stage_ != Stage::resetting) return;
    if (reset_at_ == kNever) reset_at_ = context_.world.clock.now();
    if (wal_.oldest_unsynced().value_or(kNever) > reset_at_) remove_incoming_note();
}

Instant Installer::deadline() const {
    Instant at = fetch_.deadline();
    if (context_.dir.fetching) at = std::min(at, unwanted_at());
    if (stage_ == Stage::waiting) at = std::min(at, std::max(again_at_, context_.now + milliseconds(20)));
    return at;
}

void Installer::dial() {
    stage_ = Stage::manifest;
    fetch_.dial(wanted_.from);
}

void Installer::ended(FileFetch::Ended&& ended) {
    using How = FileFetch::Ended::How;
    // When nothing is being asked for, a lost connection doesn't matter: next_file() looks.
    if (stage_ != Stage::manifest && stage_ != Stage::fetching) return;
    switch (ended.how) {
        case How::manifest: return take_manifest(std::move(ended.text));
        case How::file: return arrived(std::move(ended.path));
        case How::gone:
            return try_again(
                failures_ < kTooSlowAfter
                    ? "the source has a newer one"
                    : "the source keeps trimming files before they are fetched; the transfer must "
                      "be faster than the appends ([snapshot] transfer_rate)");
        case How::lost: return try_again("the connection ended");
        case How::failed: return try_again(ended.text);
    }
}

/// To read a long one takes longer than this thread has.
void Installer::take_manifest(std::string text) {
    auto job = std::make_unique<Job>();
    job->what = Job::What::read;
    job->text = std::move(text);
    submit(std::move(job), Stage::reading);
}

void Installer::read_manifest(Job& job) {
    manifest_ = std::move(job.manifest);
    if (manifest_.cluster_id != context_.dir.identity.cluster_id ||
        manifest_.genesis_hash != context_.genesis)
        return try_again("the source's snapshot is of another cluster");
    if (overtaken()) return give_up("the log is further already");
    if (!chains_.agrees(fetch_.source(), manifest_))
        return try_again("the source's archives differ from those here");
    compaction_.note_trim(manifest_.begin().index + 1);
    manifest_.genesis_name = context_.dir.current.genesis_name;
    auto list = std::make_unique<Job>();
    list->what = Job::What::list;
    list->manifest = manifest_;
    submit(std::move(list), Stage::listing);
}

void Installer::submit(std::unique_ptr<Job> job, Stage stage) {
    stage_ = stage;
    job->dir = dir();
    run(std::move(job));
}

void Installer::run(std::unique_ptr<Job> job) {
    const io::Lane lane = job->lane();
    context_.world.worker.submit(lane, std::move(job),
                                 [this](std::unique_ptr<Job> done) { ran(std::move(done)); });
}

void Installer::listed(Job& job) {
    parts_ = std::move(job.parts);
    missing_ = std::move(job.missing);
    state_path_.clear();
    bytes_total_ = bytes_done_ = 0;
    for (size_t file : missing_) bytes_total_ += bytes_of(file);
    context_.log(LogLevel::info, "snapshot_fetching")("at", raw(manifest_.at.index))(
        "from", raw(fetch_.source()))("files", missing_.size())("archives", manifest_.archives.size());
    next_file();
}

void Installer::next_file() {
    if (overtaken()) return give_up("the log is further already");
    if (missing_.empty() && unchecked_ != 0) return;
    if (missing_.empty()) {
        stage_ = Stage::holding;
        compaction_.hold(true);
        return;
    }
    if (!fetch_.connected()) return try_again("the connection ended");
    const uint64_t needed = bytes_to_fetch(missing_.back()) + context_.options.settings.log.disk_free_reserve;
    if (const uint64_t free = context_.world.disk.free_bytes(); free < needed && !can_finish_within(free))
        return try_again("not enough disk space: " + std::to_string(free) +
                         " bytes are free, but the next file and "
                         "[log] disk_free_reserve need " +
                         std::to_string(needed));
    stage_ = Stage::fetching;
    fetch_.fetch(name_of(missing_.back()), parts_);
}

/// It is checked while the next one comes.
void Installer::arrived(std::string path) {
    auto job = std::make_unique<Job>();
    job->what = Job::What::check;
    job->path = std::move(path);
    const size_t file = missing_.back();
    missing_.pop_back();
    job->name = name_of(file);
    job->is_state = file == kStateFile;
    bytes_done_ += bytes_of(file);
    snapshot::FetchedFile::Wanted wanted{.name = job->name};
    // Two at once: the hash of one takes a thread longer than it takes to fetch the next.
    if (missing_.size() % 2 != 0) wanted.lane = io::Lane::check;
    wanted.begun_before = parts_.contains(job->path.substr(dir().size() + 1));
    if (job->is_state)
        wanted.state = manifest_.state;
    else
        wanted.archive = manifest_.archives[file];
    job->arrival.emplace(job->path, std::move(wanted));
    submit(std::move(job), Stage::checking);
    if (++unchecked_ < kUncheckedMax) next_file();
}

void Installer::checked(const Job& job) {
    --unchecked_;
    if (stage_ != Stage::fetching && stage_ != Stage::checking) return;  // this try has ended
    if (job.error) return try_again(job.error->what);
    if (job.is_state) state_path_ = job.path;
    if (stage_ == Stage::checking) next_file();
}

void Installer::commit() {
    if (overtaken()) return give_up("the log is further already");
    auto job = std::make_unique<Job>();
    job->what = Job::What::commit;
    job->manifest = manifest_;
    job->path = state_path_;
    job->name = manifest_.state.name;
    job->limits = context_.options.state_limits;
    applier_.pass_over_end(manifest_.at.index);
    submit(std::move(job), Stage::committing);
}

void Installer::ran(std::unique_ptr<Job> done) {
    if (!done->finished && !done->error) return run(std::move(done));
    Job& job = *done;
    if (job.what == Job::What::check) return checked(job);
    for (std::string& name : job.left) compaction_.came_back(std::move(name));
    if (job.what == Job::What::forget) return;
    if (job.what == Job::What::commit) applier_.pass_over_end({});
    if (job.error && job.error->code == Errc::too_new)
        fatal(ExitCode::too_new, job.error->what, job.error->hint);
    if (job.error) return try_again(job.error->what);
    if (job.what == Job::What::read) return read_manifest(job);
    job.what == Job::What::list ? listed(job) : committed(job);
}

/// CURRENT is renamed: everything here follows it, in this turn.
void Installer::committed(Job& job) {
    manifest_ = std::move(job.manifest);
    compaction_.installed(manifest_);
    compaction_.hold(false);
    replica_.install(context_.now, manifest_.at, configuration_of(manifest_), highest(manifest_.used_ids));
    if (applier_.state().applied() < manifest_.at.index) applier_.replace(std::move(*job.state));
    context_.log(LogLevel::info, "snapshot_installed")("index", raw(manifest_.at.index))(
        "lsn", raw(manifest_.at.lsn_next) - 1)("from", raw(fetch_.source()))("bytes", fetch_.bytes_fetched())(
        "ms", (context_.now - began_at_).ns / 1'000'000);
    fetch_.hang_up();
    failures_ = 0;
    stage_ = Stage::resetting;
    reset_at_ = kNever;
}

std::string Installer::name_of(size_t file) const {
    return file == kStateFile ? manifest_.state.name : manifest_.archives[file].name();
}

/// As large as the source's.
uint64_t Installer::bytes_of(size_t file) const {
    return file == kStateFile ? manifest_.state.bytes : manifest_.archives[file].file_bytes;
}

/// Returns the size of the file, less the part of it that an earlier attempt has fetched.
uint64_t Installer::bytes_to_fetch(size_t file) const {
    const std::string prefix = name_of(file) + ".";
    const auto part = parts_.lower_bound(prefix);
    const bool is_begun = part != parts_.end() && part->first.starts_with(prefix);
    return bytes_of(file) - (is_begun ? std::min(part->second, bytes_of(file)) : 0);
}

/// Returns true if all missing files fit into `free` bytes and leave half of the reserve, as entries from the
/// leader do. When all disks are full, the cluster may need this member to commit a trim.
bool Installer::can_finish_within(uint64_t free) const {
    uint64_t needed = context_.options.settings.log.disk_free_reserve / 2;
    for (const size_t file : missing_) needed += bytes_to_fetch(file);
    return needed <= free;
}

void Installer::remove_incoming_note() {
    auto job = std::make_unique<Job>();
    job->what = Job::What::forget;
    submit(std::move(job), Stage::idle);
}

void Installer::try_again(std::string_view why) {
    failure_ = why;
    compaction_.hold(false);
    fetch_.hang_up();
    stage_ = Stage::waiting;
    again_at_ = context_.now + kInstallAgainAfter * (1 << std::min(failures_, kInstallAgainDoublings));
    ++failures_;
    context_.log(LogLevel::warn, "snapshot_fetch_failed")("why", why)("failures", failures_)(
        "hint", "what was fetched stays, and is gone on with");
}

void Installer::give_up(std::string_view why) {
    compaction_.hold(false);
    fetch_.hang_up();
    failures_ = 0;
    context_.dir.fetching = false;
    remove_incoming_note();
    context_.log(LogLevel::info, "snapshot_unneeded")("why", why);
}

std::optional<Installer::Progress> Installer::progress() const {
    if (stage_ == Stage::idle || stage_ == Stage::resetting) return std::nullopt;
    const Index at = stage_ < Stage::listing ? wanted_.at.index : manifest_.at.index;
    Progress progress{at, wanted_.from, missing_.size() + unchecked_, bytes_done_, bytes_total_, {}};
    if (stage_ == Stage::fetching) progress.bytes += fetch_.file_bytes_written();
    if (stage_ == Stage::waiting || stage_ == Stage::holding || failures_ > kTooSlowAfter)
        progress.why = failure_;
    return progress;
}

}  // namespace raftd::daemon
