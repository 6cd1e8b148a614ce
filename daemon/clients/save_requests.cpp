#include "daemon/clients/save_requests.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/checksum.h"
#include "base/uuid.h"
#include "daemon/clients/replies.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

Error ended() {
    return error(Errc::not_found,
                 "this backup has ended: nothing was asked for too long, or it took too long",
                 "raftctl snapshot save again");
}

}  // namespace

/// Reads one part, whose memory was made on the loop thread; or writes the manifest as text, which takes
/// longer than that thread has when there are many archives.
struct Saves::Job {
    uint64_t id = 0;
    io::ConnId conn;
    Ask ask;
    Compaction::Pinned snapshot;  // to be written as text
    std::string text;
    std::string path;
    Slice into;
    std::unique_ptr<snapshot::PartCheck> check;  // of the file that it is of
    uint64_t file_bytes = 0;
    std::optional<Error> error;

    void run(io::Files& files) noexcept {
        if (snapshot) {
            text = snapshot::encode_snapshot(*snapshot);
            return;
        }
        int failed = 0;
        const io::FileId file = files.open(path, io::OpenMode::read, failed);
        io::FileResult got{failed, 0};
        if (file != io::kNoFile) {
            got = files.read(file, ask.offset, into.writable());
            files.close(file);
        }
        const Errc code = got.error == ENOENT ? Errc::damaged : Errc::io;  // a pinned file must be there
        if (got.error != 0) error = raftd::os_error(code, path, got.error);
        if (got.error == 0 && got.bytes != into.size())
            error = raftd::error(Errc::damaged, path + " is shorter than the snapshot says");
        if (error || !check) return;
        constexpr uint64_t kTag = 1;  // pinned, the file is the same all the time
        const uint64_t end = ask.offset + into.size();
        if (auto checked = check->check(files, {kTag, file_bytes, ask.offset, end, into.view()}); !checked)
            error = checked.error();
    }
};

void Saves::request(const Requester& from, const pb::Request& request) {
    const ClientConn& conn = *clients_.find(from.conn);
    const uint32_t stream = from.stream;
    if (request.has_begin_save()) {
        begin(conn, stream, Index{request.begin_save().index_min()});
    } else if (request.has_list_save()) {
        const pb::ListSave& wanted = request.list_save();
        take(wanted.id(), conn, {.stream = stream, .file = wanted.from(), .names = true});
    } else if (request.has_read_save()) {
        const pb::ReadSave& wanted = request.read_save();
        take(wanted.id(), conn, {stream, wanted.file(), wanted.bytes_max(), wanted.offset()});
    } else {
        if (find(request.end_save().id(), conn.id) != nullptr) end(request.end_save().id(), "done");
        pb::Answer said;
        said.mutable_save_ended();
        answer(clients_, from, said);
    }
}

void Saves::begin(const ClientConn& conn, uint32_t stream, Index index_min) {
    auto no = [&](const std::string& why, const std::string& hint) {
        refuse(clients_, {conn.id, stream}, error(Errc::unavailable, why, hint));
    };
    const auto& newest = compaction_.newest();
    const std::string at = std::to_string(raw(index_min));
    if (!newest || newest->at.index < index_min)
        return no("this member has no snapshot at entry " + at + " yet",
                  compaction_.trouble().empty() ? "it is being taken" : compaction_.trouble());
    if (compaction_.released())
        return refuse(clients_, {conn.id, stream},
                      error(Errc::conflict, "the log was trimmed since the snapshot was taken",
                            "raftctl snapshot save again"),
                      {});
    if (!has_place({clients_.places_of(conn, saves_), saves_.size(), kAtOnce}, conn.admin))
        return no("too many backups are under way", "try another member, or later");
    const uint64_t id = ++last_id_;
    auto snapshot = compaction_.pin(id);
    if (!snapshot) return no("a newer snapshot is being put in force", "in a moment");
    Save& save = saves_[id];
    save.conn = conn.id;
    save.snapshot = std::move(snapshot);
    ++clients_.find(conn.id)->saves;
    save.repairs = compaction_.repairs();
    save.reading = true;
    save.idle_at = save.end_at = context_.now + kIdleMax;
    auto job = std::make_unique<Job>();
    job->id = id;
    job->conn = conn.id;
    job->ask.stream = stream;
    job->snapshot = save.snapshot;
    run(std::move(job));
}

/// The manifest is there as text: the client hears what it may ask for.
void Saves::begun(Save& save, const Job& job) {
    save.manifest = job.text;
    uint64_t bytes = 0;
    for (uint32_t file = 0; file < kFilesBefore; ++file) bytes += file_of(save, file).bytes;
    for (const snapshot::ArchiveInfo& archive : save.snapshot->archives) bytes += archive.file_bytes;
    save.idle_at = context_.now + kIdleMax;
    save.end_at = context_.now + kTimeMax + seconds(static_cast<int64_t>(bytes >> 20));
    const LogPoint& at = save.snapshot->at;
    pb::Answer said;
    pb::SaveBegun& begun = *said.mutable_save_begun();
    begun.set_id(job.id);
    begun.set_index(raw(at.index));
    begun.set_lsn(raw(at.lsn_next) - 1);
    begun.set_first_lsn(raw(state_.first_lsn()));
    begun.set_time_ms(at.timestamp_ms);
    begun.set_current(save.snapshot->name() + " " + to_hex(checksum(as_bytes(save.manifest))) + "\n");
    begun.set_member(context_.dir.identity.name);
    begun.set_files(files_of(save));
    begun.set_bytes(bytes);
    answer(clients_, {save.conn, job.ask.stream}, said);
    context_.log(LogLevel::info, "save_begun")("index", raw(at.index))("bytes", bytes);
}

Saves::File Saves::file_of(const Save& save, uint32_t number) const {
    const snapshot::Current& current = context_.dir.current;
    switch (number) {
        case 0: return {save.snapshot->name(), save.manifest.size()};
        case 1: return {current.genesis_name, snapshot::encode_manifest(current.genesis).size()};
        case 2: return {save.snapshot->state.name, save.snapshot->state.bytes};
        default: break;
    }
    const snapshot::ArchiveInfo& archive = save.snapshot->archives[number - kFilesBefore];
    return {archive.name(), archive.file_bytes};
}

Saves::Save* Saves::find(uint64_t id, io::ConnId conn) {
    auto found = saves_.find(id);
    return found == saves_.end() || found->second.conn != conn ? nullptr : &found->second;
}

void Saves::take(uint64_t id, const ClientConn& conn, const Ask& ask) {
    Save* save = find(id, conn.id);
    if (save == nullptr) return refuse(clients_, {conn.id, ask.stream}, ended());
    const bool sane = ask.file < files_of(*save) &&
                      (ask.names || (ask.offset < file_of(*save, ask.file).bytes && ask.bytes_max != 0));
    if (!sane || save->asks.size() >= kAsksMax) {
        refuse(clients_, {conn.id, ask.stream},
               error(Errc::bad_input, "no part of a backup is asked for in this way"), {});
        return end(id, "asked wrongly");
    }
    save->asks.push_back(ask);
    save->idle_at = context_.now + kIdleMax;
    read_next(id, *save);
}

/// One at a time, and none while the previous one still waits for the network.
void Saves::read_next(uint64_t id, Save& save) {
    if (save.reading || save.asks.empty()) return;
    if (context_.world.network.room_bytes(save.conn) == 0) return;
    for (; !save.asks.empty(); save.asks.pop_front()) {
        const Ask& ask = save.asks.front();
        const uint64_t most = std::min(ask.bytes_max, kPartBytesMax);
        if (ask.names)
            answer_names(save, ask);
        else if (ask.file == 0)
            answer_part(save, ask.stream, as_bytes(std::string_view(save.manifest).substr(ask.offset, most)));
        else
            break;
    }
    if (save.asks.empty()) return;
    auto job = std::make_unique<Job>();
    job->id = id;
    job->conn = save.conn;
    job->ask = save.asks.front();
    save.asks.pop_front();
    const File file = file_of(save, job->ask.file);
    job->path = context_.dir.path + "/snapshot/" + file.name;
    job->file_bytes = file.bytes;
    const auto state = job->ask.file == 2 ? std::optional(save.snapshot->state) : std::nullopt;
    job->check = std::move(save.check);
    if (!job->check || !job->check->is_of(file.name, state))
        job->check = std::make_unique<snapshot::PartCheck>(job->path, file.name, state,
                                                           snapshot::PartCheck::Depth::frames);
    const uint64_t most = std::min(job->ask.bytes_max, kPartBytesMax);
    job->into = Chunk::make(static_cast<uint32_t>(std::min(most, file.bytes - job->ask.offset)));
    save.reading = true;
    run(std::move(job));
}

void Saves::run(std::unique_ptr<Job> job) {
    context_.world.worker.submit(io::Lane::transfer, std::move(job),
                                 [this](std::unique_ptr<Job> done) { ran(*done); });
}

void Saves::ran(Job& job) {
    auto found = saves_.find(job.id);
    if (found == saves_.end()) return refuse(clients_, {job.conn, job.ask.stream}, ended());
    Save& save = found->second;
    save.reading = false;
    if (job.snapshot) return begun(save, job);
    if (save.repairs != compaction_.repairs())
        job.error = error(Errc::conflict, "an archive was repaired meanwhile", "raftctl snapshot save again");
    save.check = std::move(job.check);
    if (job.error && job.error->code == Errc::damaged)  // it is repaired from the other members
        reader_.damaged_files().insert(file_of(save, job.ask.file).name);
    if (job.error) {
        refuse(clients_, {save.conn, job.ask.stream}, *job.error);
        return end(job.id, job.error->what);
    }
    answer_part(save, job.ask.stream, job.into.view());
    read_next(job.id, save);
}

void Saves::answer_names(const Save& save, const Ask& ask) {
    pb::Answer said;
    const uint32_t end = std::min(files_of(save), ask.file + kFilesAtOnce);
    for (uint32_t number = ask.file; number < end; ++number) {
        const File file = file_of(save, number);
        pb::SaveFile& to = *said.mutable_save_files()->add_files();
        to.set_name(file.name);
        to.set_bytes(file.bytes);
    }
    answer(clients_, {save.conn, ask.stream}, said);
}

void Saves::answer_part(const Save& save, uint32_t stream, ByteView bytes) {
    pb::Answer said;
    said.mutable_save_part()->set_data(bytes.data(), bytes.size());
    answer(clients_, {save.conn, stream}, said);
}

void Saves::end_turn() {
    for (auto at = saves_.begin(); at != saves_.end();) {
        auto& [id, save] = *at++;
        if (clients_.find(save.conn) == nullptr)
            end(id, "the connection ended");
        else if (context_.now >= save.idle_at || context_.now >= save.end_at)
            end(id, "it took too long");
        else
            read_next(id, save);
    }
}

Instant Saves::deadline() const {
    Instant at = kNever;
    for (const auto& [id, save] : saves_) at = std::min({at, save.idle_at, save.end_at});
    return at;
}

void Saves::end(uint64_t id, std::string_view why) {
    compaction_.unpin(id);
    auto node = saves_.extract(id);
    const Save& save = node.mapped();
    if (ClientConn* conn = clients_.find(save.conn)) --conn->saves;
    for (const Ask& ask : save.asks) refuse(clients_, {save.conn, ask.stream}, ended());
    context_.log(LogLevel::info, "save_ended")("why", why);
}

}  // namespace raftd::daemon
