#include "daemon/requests/backup_requests.h"

#include <algorithm>
#include <cerrno>
#include <set>

#include "base/check.h"
#include "base/checksum.h"
#include "base/format.h"
#include "base/text.h"
#include "base/transfer.h"
#include "base/uuid.h"
#include "daemon/requests/responses.h"
#include "proto/control.pb.h"
#include "snapshot/file_io.h"
#include "state/command.h"

namespace raftd::daemon {
namespace {

Error backup_ended_error() {
    return error(Errc::not_found, "the backup is no longer active: its download stopped or was too slow",
                 "run raftctl snapshot save again");
}

uint64_t count_millis(Duration duration) { return static_cast<uint64_t>(duration.ms()); }

std::string sanitize_problem(std::string_view text) {
    return escape_unprintable(text.substr(0, BackupRequests::kProblemBytesMax));
}

}  // namespace

/// Reads one chunk into a buffer allocated on the loop thread, or encodes the manifest. With many archives,
/// encoding is too slow for the loop thread.
struct BackupRequests::Job {
    uint64_t id = 0;
    io::ConnId conn;
    FileRead read;
    SharedManifest snapshot;  // if set, the manifest to encode
    std::string text;
    uint64_t text_checksum = 0;
    std::string path;
    Slice buffer;
    std::unique_ptr<snapshot::ChunkVerifier> checker;  // verifies the file being read
    uint64_t file_bytes = 0;
    std::optional<Error> error;

    void run(io::Files& files) noexcept {
        if (snapshot) {
            text = snapshot::encode_snapshot_manifest(*snapshot);
            text_checksum = checksum(as_bytes(text));
            return;
        }

        int err = 0;
        const io::FileId file = files.open(path, io::OpenMode::read, err);
        io::FileResult result{err, 0};
        if (file != io::kNoFile) {
            result = files.read(file, read.offset, buffer.writable());
            files.close(file);
        }

        // A pinned file must exist.
        const Errc code = result.error == ENOENT ? Errc::damaged : snapshot::code_of_read_error(result.error);
        if (result.error != 0) error = raftd::os_error(code, path, result.error);
        if (result.error == 0 && result.bytes != buffer.size())
            error = raftd::error(Errc::damaged, path + " is shorter than its size in the snapshot manifest");

        // Verify the chunk, so that a corrupt file does not end up in a backup.
        if (error || !checker) return;
        constexpr uint64_t kTag = 1;  // a pinned file does not change
        const uint64_t end = read.offset + buffer.size();
        if (auto checked = checker->verify(files, {kTag, file_bytes, read.offset, end, buffer.view()}); !checked)
            error = checked.error();
    }
};

void BackupRequests::handle_request(const Requester& from, const pb::Request& request) {
    const ClientConn& conn = *clients_.find(from.conn);
    const uint32_t stream = from.stream;
    if (request.has_begin_backup()) {
        begin(from, request.begin_backup());
    } else if (request.has_list_backup()) {
        const pb::ListBackup& params = request.list_backup();
        enqueue(params.id(), conn, {.stream = stream, .file = params.from(), .is_listing = true});
    } else if (request.has_read_backup()) {
        const pb::ReadBackup& params = request.read_backup();
        enqueue(params.id(), conn, {stream, params.file(), params.bytes_max(), params.offset()});
    } else {
        // Only an admin may send a saver's report, because it determines the status and whether an alert pages, and the
        // member cannot verify it.
        if (request.end_backup().saver() != 0 && !check_permission(clients_, from, Permission::admin)) return;

        if (find(request.end_backup().id(), conn.id) != nullptr) end(request.end_backup().id(), "done");
        on_report(request.end_backup());

        pb::Response response;
        response.mutable_backup_ended();
        send_response(clients_, from, response);
    }
}

void BackupRequests::on_report(const pb::EndBackup& report) {
    const auto now_ms = raw(context_.wall_time());
    if (report.is_stored()) last_stored_ms_ = now_ms;
    // The rest concerns only continuous backups, whose reports name their saver.
    if (report.saver() == 0) return;
    if (report.has_gap()) gap_alarm_until_ = context_.now + kGapAlarmTime;

    Saver saver{report.saver(),
                context_.now,
                sanitize_problem(report.problem()),
                sanitize_problem(report.hint()),
                report.hold(),
                sanitize_problem(report.location()),
                context_.now,
                report.has_followed()};
    for (const Saver& earlier : savers_) {
        if (earlier.location != saver.location) continue;
        saver.location_since = earlier.location_since;
        saver.was_restorable |= earlier.was_restorable;
    }
    std::erase_if(savers_, [&](const Saver& earlier) { return is_superseded(earlier, saver); });

    // A saver that keeps restarting must not displace the last report for another location.
    if (savers_.size() == kSaversMax) {
        const auto same = std::ranges::find(savers_, saver.location, &Saver::location);
        savers_.erase(same != savers_.end() ? same : savers_.begin());
    }
    savers_.push_back(std::move(saver));

    // The saver's progress counts only if it has checked its bucket recently.
    if (report.followed().index() > furthest_point_.index()) furthest_point_ = report.followed();
    if (!report.has_followed() || report.evidence_age_ms() >= count_millis(kReportLifetime)) return;
    const pb::BackupPoint& point = report.followed();
    // A saver that reads from a follower does not know whether it has all entries, but the leader does.
    const bool is_caught_up = has_current_commit() && point.index() >= raw(context_.committed.index);
    const uint64_t complete_until_ms = is_caught_up ? now_ms : std::min(point.time_ms(), now_ms);
    // The limit on the index keeps a wrong report from hiding the lag. The LSN has none, because the backup can be
    // ahead of this member.
    savers_.back().followed = {std::min(point.index(), raw(replica_.core().last())), complete_until_ms, point.lsn(),
                               context_.now - milliseconds(static_cast<int64_t>(report.evidence_age_ms()))};
}

/// Returns true if the report of `reporting` replaces that of `earlier`. A silent saver is remembered if it has kept a
/// backup in another location at the same time as `reporting`, because that backup is now falling behind.
bool BackupRequests::is_superseded(const Saver& earlier, const Saver& reporting) const {
    if (earlier.id == reporting.id) return true;
    if (is_recent(earlier.reported_at)) return false;
    if (earlier.location.empty() || earlier.location == reporting.location) return true;
    if (!earlier.hold.empty() && earlier.hold == reporting.hold) return true;
    return !earlier.was_restorable || earlier.reported_at < reporting.location_since;
}

/// Returns true if this member leads, and has committed an entry of its term.
bool BackupRequests::has_current_commit() const {
    const raft::Core& core = replica_.core();
    return core.role() == raft::Role::leader && context_.committed.term == core.term();
}

/// Only an operator deletes a hold, which shows that a silent saver was stopped on purpose. A saver that still reports
/// may not have set its hold yet.
bool BackupRequests::was_removed(const Saver& saver) const {
    if (is_recent(saver.reported_at) || saver.hold.empty()) return false;
    return state_.retention().cursors().find(TopicId{}, saver.hold) == nullptr;
}

void BackupRequests::add_alarms(std::vector<std::string>& alarms) const {
    if (context_.now < gap_alarm_until_) alarms.push_back(format_alarm(AlarmKind::backup_gap));
}

void BackupRequests::fill_status(pb::Status& status) const {
    if (savers_.empty()) return;
    pb::Status::ContinuousBackup backup = describe_savers(std::nullopt);

    // A backup without progress is no cause for concern while the log has no records.
    const bool has_nothing_to_save = context_.committed.lsn_next <= Lsn{1};
    if (!backup.has_lsn() && backup.problem().empty() && has_nothing_to_save) return;

    if (furthest_point_.index() != 0) *backup.mutable_end() = furthest_point_;
    std::set<std::string> locations;
    for (const Saver& saver : savers_)
        if (locations.insert(saver.location).second) *backup.add_locations() = describe_savers(saver.location);
    *status.mutable_backup() = std::move(backup);
}

/// Combines the reports of the savers with `location`, or of all savers.
pb::Status::ContinuousBackup BackupRequests::describe_savers(const std::optional<std::string>& location) const {
    pb::Status::ContinuousBackup backup;
    backup.set_location(location.value_or(""));

    // Report the problem of any saver that is still active, and the progress of the one that is furthest.
    const Saver* best = nullptr;
    for (const Saver& saver : savers_) {
        if (location && saver.location != *location) continue;
        backup.set_is_silent(!is_recent(saver.reported_at));  // The last saver is the most recent one.
        if (!saver.problem.empty() && is_recent(saver.reported_at)) {
            backup.set_problem(saver.problem);
            backup.set_hint(saver.hint);
        }
        if (!saver.followed || !is_recent(saver.followed->checked_at)) continue;
        if (best == nullptr || saver.followed->index >= best->followed->index) best = &saver;
    }
    if (best == nullptr) return backup;

    const Followed& point = *best->followed;
    backup.set_lsn(point.lsn);
    backup.set_evidence_age_ms(count_millis(context_.now - point.checked_at));

    if (point.index >= raw(context_.committed.index)) return backup;
    // The time since the last report keeps a wall clock that was set back from hiding the lag.
    const auto now_ms = raw(context_.wall_time());
    backup.set_lag_ms(
        std::max(now_ms - std::min(now_ms, point.time_ms), count_millis(context_.now - best->reported_at)));
    return backup;
}

void BackupRequests::handle_read_entries(const Requester& from, const pb::Request& request) {
    // An outdated saver would add entries to a backup whose manifests let its own version restore them.
    const uint32_t level = request.read_entries().feature_level();
    if (level < required_feature_level(state_.feature_level()))
        return send_error(clients_, from, outdated_program_error("saver"));

    std::optional<Shares::Claim> slot = entry_read_slots_.try_claim(from.client());
    // Read nothing for a client that has not received the previous responses yet.
    if (!slot || context_.world.network.send_capacity(from.conn) == 0)
        return send_error(clients_, from, error(Errc::unavailable, "too many backups are reading the log"));

    pb::Response response;
    pb::LogEntries& log = *response.mutable_log_entries();
    log.set_commit_index(raw(context_.committed.index));
    log.set_commit_chain(context_.committed.chain);
    log.set_is_leader(has_current_commit());
    log.set_time_ms(raw(context_.wall_time()));
    log.set_clock_history(state_.clock_history().encode());
    log.set_trusted_time_ms(raw(ages_.trusted_time()));
    log.set_genesis(context_.genesis);
    log.set_gapless_lsn(raw(state_.gapless_lsn()));
    if (state_.has_plan()) log.set_round(state_.cleaning().plan()->round);
    if (const SharedManifest& current = files_.current()) {
        log.set_snapshot_index(raw(current->at.index));
        log.set_finished_round(current->cleaning.finished);
    }

    // The entries come from files, so they must be durable on this member as well as committed.
    const Index after{request.read_entries().after()}, last = std::min(context_.committed.index, reader_.durable());
    if (after >= last) return send_response(clients_, from, response);

    entry_reads_.emplace(++last_id_, EntryRead{from, std::move(*slot)});
    const auto respond = [this, id = last_id_, level, response](const wal::ReadResult& result) mutable {
        const Requester to = entry_reads_.extract(id).mapped().from;
        if (result.code != wal::ReadCode::ok && result.code != wal::ReadCode::discarded)
            return send_error(clients_, to, error(Errc::unavailable, "cannot read the log: " + result.message));

        // A raise of the feature level is committed before this member applies it, so the entries themselves must be
        // checked for an older saver.
        if (level < feature_level_max() && !state::check_supported(result.entries.view(), level))
            return send_error(clients_, to, outdated_program_error("saver"));

        response.mutable_log_entries()->set_is_trimmed(result.code == wal::ReadCode::discarded);
        if (result.code == wal::ReadCode::ok)
            response.mutable_log_entries()->set_entries(result.entries.data(), result.entries.size());
        send_response(clients_, to, response);
    };

    reader_.read_whole_appends({.value = raw(after) + 1, .last_index = last}, ReadFrom::segments_or_archives, respond);
}

/// Returns the reason why the current snapshot cannot serve the request, if there is one.
std::optional<Error> BackupRequests::find_obstacle(const pb::BeginBackup& params) const {
    const SharedManifest& newest = files_.current();
    const std::string progress =
        snapshotter_.last_error().empty() ? "the snapshot is still in progress" : snapshotter_.last_error();

    if (!newest || raw(newest->at.index) < params.index_min())
        return error(Errc::unavailable, fmt::format("this member has no snapshot at entry {} yet", params.index_min()),
                     progress);

    // A member that is behind in cleaning may still have records that others have erased, and a backup of its files
    // would bring them back.
    const snapshot::CleaningProgress& cleaning = newest->cleaning;
    if (cleaning.finished < params.finished_min())
        return error(
            Errc::unavailable,
            fmt::format("this member has not finished round {} of cleaning, so it may still have erased records",
                        params.finished_min()),
            "try another member, or try again later");

    // A manifest whose files are ahead of its snapshot is usable only together with the log up to `readable_at`.
    // Otherwise the client can wait, because that entry ends an archive, and a snapshot that includes it will follow.
    const bool can_save_log = params.accepts_pruned() && state_.applied() >= cleaning.readable_at;
    if (cleaning.readable_at != Index{} && !can_save_log)
        return error(Errc::unavailable,
                     fmt::format("this member has no snapshot at entry {} yet", cleaning.readable_at), progress);

    // A pruned snapshot lacks archives that its state needs, because a later entry has removed them. It is usable only
    // together with the log up to that entry, which a client that sets `accepts_pruned` also saves.
    if (files_.is_pruned() && !params.accepts_pruned())
        return error(Errc::conflict, "the log has been trimmed since the snapshot was taken",
                     "run raftctl snapshot save again");
    return std::nullopt;
}

/// Starts a download of the current snapshot for a client, or responds with the reason why that is not possible now.
void BackupRequests::begin(const Requester& from, const pb::BeginBackup& params) {
    auto reject = [&](const std::string& reason, const std::string& hint) {
        send_error(clients_, from, error(Errc::unavailable, reason, hint));
    };

    if (const std::optional<Error> obstacle = find_obstacle(params)) return send_error(clients_, from, *obstacle);
    std::optional<Shares::Claim> slot = backup_slots_.try_claim(from.client());
    if (!slot) return reject("too many backups are in progress", "try another member, or try again later");

    // Pin the snapshot's files, so that they are not deleted during the download.
    const uint64_t id = ++last_id_;
    std::optional<SnapshotFiles::Pin> pin = snapshotter_.can_back_up() ? files_.pin() : std::nullopt;
    if (!pin) return reject("a newer snapshot is being committed", "try again in a moment");

    Backup& backup = backups_[id];
    backup.conn = from.conn;
    backup.slot = std::move(slot);
    backup.pin = std::move(*pin);
    backup.snapshot = files_.current();
    // If the files omit records that the snapshot's state considers live, the backup also needs the log up to the
    // present.
    if (files_.is_pruned() || backup.snapshot->cleaning.readable_at != Index{}) backup.complete_at = state_.point();
    ++clients_.find(from.conn)->backups;
    backup.repair_count = files_.repair_count();
    backup.reading = true;
    backup.idle_deadline = backup.deadline = context_.now + kIdleTimeout;

    // The response follows once a worker has encoded the manifest.
    auto job = std::make_unique<Job>();
    job->id = id;
    job->conn = from.conn;
    job->read.stream = from.stream;
    job->snapshot = backup.snapshot;
    submit(std::move(job));
}

/// Responds to the request that began the backup, now that the size of every file is known.
void BackupRequests::on_manifest_encoded(Backup& backup, Job& job) {
    backup.manifest = std::move(job.text);
    uint64_t bytes = backup.snapshot->archive_bytes + backup.snapshot->kept_file_bytes;
    for (uint32_t file = 0; file < kMetadataFiles; ++file) bytes += file_of(backup, file).bytes;

    backup.idle_deadline = context_.now + kIdleTimeout;
    backup.deadline = context_.now + kLagMax;

    const LogPoint& at = backup.snapshot->at;
    pb::Response response;
    pb::BackupStarted& begun = *response.mutable_backup_started();
    begun.set_id(job.id);
    begun.set_index(raw(at.index));
    begun.set_lsn(raw(at.lsn_next) - 1);
    begun.set_first_lsn(raw(state_.trim_point()));
    begun.set_gapless_lsn(raw(state_.gapless_lsn()));
    begun.set_time_ms(raw(at.timestamp_ms));
    begun.set_current(backup.snapshot->name() + " " + to_hex(job.text_checksum) + "\n");
    begun.set_member(context_.dir.identity.name);
    begun.set_files(file_count(backup));
    begun.set_kept_files(static_cast<uint32_t>(backup.snapshot->kept.size()));
    begun.set_has_earlier_records(state::has_earlier_records(state_.topics(), state_.trim_point()));
    begun.set_bytes(bytes);
    if (backup.complete_at) {
        begun.mutable_complete_at()->set_index(raw(backup.complete_at->index));
        begun.mutable_complete_at()->set_lsn(raw(backup.complete_at->lsn_next) - 1);
        begun.mutable_complete_at()->set_time_ms(raw(backup.complete_at->timestamp_ms));
    }

    send_response(clients_, {backup.conn, job.read.stream}, response);
    context_.log(LogLevel::info, "backup_started")("index", raw(at.index))("bytes", bytes);
}

BackupRequests::File BackupRequests::file_of(const Backup& backup, uint32_t number) const {
    const snapshot::CurrentManifest& current = context_.dir.current;
    switch (number) {
        case 0: return {backup.snapshot->name(), backup.manifest.size()};
        case 1: return {current.genesis_name, snapshot::encode_genesis(current.genesis).size()};
        case 2: return {backup.snapshot->state.name, backup.snapshot->state.bytes};
        default: break;
    }
    const snapshot::ArchiveInfo& archive = backup.snapshot->file(number - kMetadataFiles);
    return {archive.name(), archive.file_bytes};
}

BackupRequests::Backup* BackupRequests::find(uint64_t id, io::ConnId conn) {
    auto found = backups_.find(id);
    return found == backups_.end() || found->second.conn != conn ? nullptr : &found->second;
}

void BackupRequests::enqueue(uint64_t id, const ClientConn& conn, const FileRead& read) {
    Backup* backup = find(id, conn.id);
    if (backup == nullptr) return send_error(clients_, {conn.id, read.stream}, backup_ended_error());

    const bool valid = read.file < file_count(*backup) &&
                       (read.is_listing || (read.offset < file_of(*backup, read.file).bytes && read.bytes_max != 0));
    if (!valid || backup->reads.size() >= kQueuedReadsMax) {
        send_error(clients_, {conn.id, read.stream}, error(Errc::bad_input, "invalid backup read request"), {});
        return end(id, "invalid request");
    }

    backup->reads.push_back(read);
    backup->idle_deadline = context_.now + kIdleTimeout;
    read_next(id, *backup);
}

/// Starts the next queued read, unless a read is in flight or the connection's send buffer is full.
void BackupRequests::read_next(uint64_t id, Backup& backup) {
    if (backup.reading || backup.reads.empty()) return;
    if (context_.world.network.send_capacity(backup.conn) == 0) return;

    // Lists and the manifest are in memory, so they are served at once.
    for (; !backup.reads.empty(); backup.reads.pop_front()) {
        const FileRead& read = backup.reads.front();
        const uint64_t length = std::min(read.bytes_max, kChunkBytesMax);
        if (read.is_listing)
            send_file_list(backup, read);
        else if (read.file == 0)
            send_chunk(backup, read.stream, as_bytes(std::string_view(backup.manifest).substr(read.offset, length)));
        else
            break;
    }
    if (backup.reads.empty()) return;

    // Any other file is read by a worker.
    auto job = std::make_unique<Job>();
    job->id = id;
    job->conn = backup.conn;
    job->read = backup.reads.front();
    backup.reads.pop_front();
    const File file = file_of(backup, job->read.file);
    job->path = context_.dir.path + "/snapshot/" + file.name;
    job->file_bytes = file.bytes;

    // Consecutive chunks of one file share a verifier. File 2 is the state file.
    const auto state = job->read.file == 2 ? std::optional(backup.snapshot->state) : std::nullopt;
    job->checker = std::move(backup.checker);
    if (!job->checker || !job->checker->is_for_file(file.name, state))
        job->checker = std::make_unique<snapshot::ChunkVerifier>(job->path, file.name, state,
                                                                 snapshot::ChunkVerifier::Depth::frames);

    const uint64_t length = std::min(job->read.bytes_max, kChunkBytesMax);
    job->buffer = Chunk::allocate(static_cast<uint32_t>(std::min(length, file.bytes - job->read.offset)));
    backup.reading = true;
    submit(std::move(job));
}

void BackupRequests::submit(std::unique_ptr<Job> job) {
    context_.world.worker.submit(io::WorkQueue::transfer, std::move(job),
                                 [this](std::unique_ptr<Job> done) { on_job_done(*done); });
}

void BackupRequests::on_job_done(Job& job) {
    auto found = backups_.find(job.id);
    if (found == backups_.end()) return send_error(clients_, {job.conn, job.read.stream}, backup_ended_error());
    Backup& backup = found->second;
    backup.reading = false;
    if (job.snapshot) return on_manifest_encoded(backup, job);

    // A repair may change the size of a file, and the client already has the old sizes.
    if (backup.repair_count != files_.repair_count())
        job.error =
            error(Errc::conflict, "an archive was repaired during the backup", "run raftctl snapshot save again");
    backup.checker = std::move(job.checker);

    // Report a corrupt file, so that the member repairs it.
    if (job.error && job.error->code == Errc::damaged) {
        reader_.corrupt_files().insert(file_of(backup, job.read.file).name);
        job.error->hint = "the member is trying to repair the file; run raftctl snapshot save again";
    }
    if (job.error) {
        send_error(clients_, {backup.conn, job.read.stream}, *job.error);
        return end(job.id, job.error->message);
    }

    send_chunk(backup, job.read.stream, job.buffer.view());
    read_next(job.id, backup);
}

void BackupRequests::send_file_list(const Backup& backup, const FileRead& read) {
    pb::Response response;
    const uint32_t end = std::min(file_count(backup), read.file + kFilesPerResponse);
    for (uint32_t number = read.file; number < end; ++number) {
        const File file = file_of(backup, number);
        pb::BackupFileInfo& to = *response.mutable_backup_files()->add_files();
        to.set_name(file.name);
        to.set_bytes(file.bytes);
    }
    send_response(clients_, {backup.conn, read.stream}, response);
}

void BackupRequests::send_chunk(Backup& backup, uint32_t stream, ByteView bytes) {
    backup.idle_deadline = context_.now + kIdleTimeout;
    // Each chunk extends the deadline by the time that the slowest acceptable transfer would take for it.
    backup.deadline = std::min(backup.deadline + slowest_transfer_time(bytes.size()), context_.now + kLagMax);

    pb::Response response;
    response.mutable_backup_chunk()->set_data(bytes.data(), bytes.size());
    send_response(clients_, {backup.conn, stream}, response);
}

void BackupRequests::end_turn() {
    std::erase_if(savers_, [this](const Saver& saver) { return was_removed(saver); });
    for (auto at = backups_.begin(); at != backups_.end();) {
        auto& [id, backup] = *at++;
        if (clients_.find(backup.conn) == nullptr)
            end(id, "the connection was closed");
        else if (context_.now >= backup.idle_deadline || context_.now >= backup.deadline)
            end(id, "timed out");
        else
            read_next(id, backup);
    }
}

Instant BackupRequests::deadline() const {
    Instant at = kNever;
    for (const auto& [id, backup] : backups_) at = std::min({at, backup.idle_deadline, backup.deadline});
    return at;
}

void BackupRequests::end(uint64_t id, std::string_view reason) {
    auto node = backups_.extract(id);
    const Backup& backup = node.mapped();
    if (ClientConn* conn = clients_.find(backup.conn)) --conn->backups;
    for (const FileRead& read : backup.reads) send_error(clients_, {backup.conn, read.stream}, backup_ended_error());
    context_.log(LogLevel::info, "backup_finished")("message", reason);
}

bool BackupRequests::check_invariants() const {
    for (const auto& [id, backup] : backups_) {
        CHECK(id <= last_id_ && !entry_reads_.contains(id));
        CHECK_IMPLIES(backup.manifest.empty(), backup.reading);
        CHECK_IMPLIES(backup.reading, backup.checker == nullptr);
        const ClientConn* conn = clients_.find(backup.conn);
        CHECK_IMPLIES(conn != nullptr, conn->backups != 0 && conn->backups <= backups_.size());
    }
    return true;
}

}  // namespace raftd::daemon
