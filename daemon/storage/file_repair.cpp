#include "daemon/storage/file_repair.h"

#include <algorithm>

#include "base/check.h"
#include "base/uuid.h"
#include "snapshot/fetched_file.h"

namespace raftd::daemon {
namespace {

constexpr Backoff::Limits kFileBackoff{milliseconds(500), seconds(64)};  // between rounds over all members

}  // namespace

/// Verifies a fetched or rebuilt file in steps and then renames it over the corrupt file.
struct FileRepair::Job {
    std::string dir, path, name;
    std::optional<snapshot::FetchedFile> fetched;
    bool needs_rebuild = false;  // the first step creates the file from the entries of the corrupt archive
    bool finished = false;       // if false, the job must be resubmitted
    std::optional<Error> error;

    void run(io::Files& files) noexcept {
        Result<void> result = needs_rebuild ? rebuild(files) : verify_and_rename(files);
        needs_rebuild = false;
        if (result) return;
        error = result.error();
        (void)remove_temporary_file(files, path);
    }
    Result<void> rebuild(io::Files& files) const {
        TRY(reader, snapshot::ArchiveReader::open_without_index(files, dir + "/" + name, *fetched->archive()));
        return reader.copy_with_new_index(files, path);
    }
    Result<void> verify_and_rename(io::Files& files) {
        TRY(complete, fetched->verify_step(files));
        finished = complete;
        if (!finished) return {};

        // The corrupt file is replaced only by a copy that has been verified completely.
        int err = files.rename(path, dir + "/" + name).error;
        if (err == 0) err = files.sync_dir(dir).error;
        if (err != 0) return raftd::os_error(Errc::io, path, err);
        return {};
    }
};

FileRepair::FileRepair(Context& context, Peers& peers, LogReader& reader, SnapshotFiles& files)
    : context_(context),
      peers_(peers),
      reader_(reader),
      files_(files),
      fetcher_(context, peers, FileFetcher::Purpose::repair) {}

void FileRepair::report_corrupt(const std::string& name) {
    if (!is_needed(name) || !corrupt_.insert(name).second) return;
    context_.log(LogLevel::warn, "repair_started")("file", "snapshot/" + name);
    backoff_.reset();
    retry_at_ = context_.now;
}

bool FileRepair::is_needed(const std::string& name) const {
    const auto& newest = files_.current();
    return newest && newest->needs_file(name);
}

/// Adds the corrupt files that readers have found, and forgets files that the current snapshot no longer
/// needs.
void FileRepair::update_corrupt_files() {
    for (const std::string& name : std::exchange(reader_.corrupt_files(), {})) report_corrupt(name);
    std::erase_if(corrupt_, [this](const std::string& name) {
        // The file that is being repaired stays in the set until that attempt has ended.
        const bool obsolete = !is_needed(name) && (stage_ == Stage::idle || name != name_);
        if (obsolete) repaired_.push_back(name);
        return obsolete;
    });
}

void FileRepair::turn() {
    update_corrupt_files();
    if (fetcher_.deadline() <= context_.now) fetcher_.tick(context_.now);
    while (auto outcome = fetcher_.take_outcome()) on_fetch_done(std::move(*outcome));

    if (stage_ == Stage::dialing && fetcher_.is_connected() && !fetcher_.is_busy()) {
        stage_ = Stage::fetching;
        fetcher_.fetch(name_, {});
    }
    if (is_waiting() && context_.now >= retry_at_ && !context_.stopping) begin();
}

Instant FileRepair::deadline() const {
    const Instant at = fetcher_.deadline();
    if (!is_waiting() && reader_.corrupt_files().empty()) return at;
    return std::min(at, std::max(retry_at_, context_.now + milliseconds(20)));
}

void FileRepair::begin() {
    // Rotate through the files, so that an unavailable file does not block the others.
    const auto next = corrupt_.upper_bound(name_);
    name_ = next != corrupt_.end() ? *next : *corrupt_.begin();
    tried_.clear();
    try_next_source();
}

void FileRepair::try_next_source() {
    const NodeId self = context_.dir.identity.id;
    for (const auto& [id, info] : context_.members) {
        if (tried_.contains(self)) break;  // the last source of a round
        if (id == self || tried_.contains(id) || !peers_.is_connected(id)) continue;
        tried_.insert(id);
        stage_ = Stage::dialing;
        return fetcher_.dial(id);
    }

    // The last source is this member itself, because only the archive's index may be corrupt.
    if (snapshot::is_archive_name(name_) && is_needed(name_) && tried_.insert(self).second)
        return verify(context_.dir.path + "/snapshot/" + name_ + "." + to_hex(uint64_t{0}) + ".part");
    end_round();
}

void FileRepair::end_round() {
    stage_ = Stage::idle;
    retry_at_ = context_.now + backoff_.fail(kFileBackoff);
    fetcher_.disconnect();
    unavailable_ = name_;
}

/// Returns the member whose copy is being used.
NodeId FileRepair::source() const {
    const NodeId self = context_.dir.identity.id;
    return tried_.contains(self) ? self : fetcher_.source();
}

void FileRepair::on_fetch_done(FileFetcher::Outcome&& outcome) {
    using Kind = FileFetcher::Outcome::Kind;
    if (stage_ != Stage::dialing && stage_ != Stage::fetching) return;
    switch (outcome.kind) {
        case Kind::file: return verify(std::move(outcome.path));
        case Kind::gone: return on_source_failed("the source does not have the file");
        case Kind::manifest:
        case Kind::disconnected:
        case Kind::failed: return on_source_failed(outcome.text);
    }
}

void FileRepair::verify(std::string path) {
    stage_ = Stage::checking;
    fetcher_.disconnect();

    auto job = std::make_unique<Job>();
    job->dir = context_.dir.path + "/snapshot";
    job->path = std::move(path);
    job->name = name_;

    // A new snapshot may have dropped the file during the download.
    const auto& newest = files_.current();
    if (!is_needed(name_)) {
        stage_ = Stage::idle;
        files_.delete_if_unused({job->path.substr(job->dir.size() + 1)});
        return update_corrupt_files();  // otherwise this turn would fetch the file again
    }

    snapshot::FetchedFile::Expected expected{.name = name_};
    if (const snapshot::ArchiveInfo* archive = newest->find_file(name_))
        expected.archive = *archive;
    else if (newest->state.name == name_)
        expected.state = newest->state;

    job->needs_rebuild = source() == context_.dir.identity.id;
    job->fetched.emplace(job->path, std::move(expected));
    submit(std::move(job));
}

void FileRepair::submit(std::unique_ptr<Job> job) {
    const io::WorkQueue lane = job->needs_rebuild ? io::WorkQueue::verify : job->fetched->queue();
    context_.world.worker.submit(lane, std::move(job),
                                 [this](std::unique_ptr<Job> done) { on_job_done(std::move(done)); });
}

void FileRepair::on_job_done(std::unique_ptr<Job> done) {
    if (!done->finished && !done->error) return submit(std::move(done));
    const Job& job = *done;
    stage_ = Stage::idle;

    if (job.error) return on_source_failed(job.error->message);

    backoff_.reset();
    retry_at_ = context_.now;
    corrupt_.erase(job.name);
    files_.delete_if_unused({job.name});  // a snapshot may have dropped the file during the repair
    if (job.fetched->archive()) files_.on_archive_repaired(*job.fetched->archive());

    repaired_.push_back(job.name);
    ++context_.counters.repaired_files;
    auto from = context_.members.find(source());
    context_.log(LogLevel::info, "repaired")("file", "snapshot/" + job.name)(
        "from", from != context_.members.end() ? from->second.name : "a member");
}

void FileRepair::on_source_failed(std::string_view reason) {
    context_.log(LogLevel::info, "repair_refused")("by", raw(source()))("message", reason)("file", "snapshot/" + name_);
    fetcher_.disconnect();
    try_next_source();
}

bool FileRepair::check_invariants() const {
    CHECK_IMPLIES(is_busy(), !name_.empty() && !tried_.empty());
    CHECK_IMPLIES(fetcher_.is_busy(), stage_ == Stage::fetching);
    return fetcher_.check_invariants();
}

}  // namespace raftd::daemon
