#include "daemon/files/file_server.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/checksum.h"
#include "daemon/files/entry_fetch.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {

constexpr uint64_t kTailBytes = 4096;  // of a file: its sizes and checksums stand there
constexpr size_t kGivenMax = 10'000;

std::string_view name_in(const proto::FileAsk& ask) { return {ask.name, strnlen(ask.name, sizeof ask.name)}; }

/// A name in the snapshot folder and nothing else: what a peer says is never a path.
bool is_plain(std::string_view name) {
    auto plain = [](char c) {
        return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || c == '-' || c == '_' || c == '.';
    };
    return !name.empty() && name.front() != '.' && std::all_of(name.begin(), name.end(), plain);
}

}  // namespace

/// Reads one part, and checks it: the member that fetches a file checks it too, and would come back forever
/// for one that is damaged here. The memory was made on the loop thread.
struct FileServer::Job {
    io::ConnId conn{};
    std::string folder;
    proto::FileAsk ask{};
    Slice into;
    std::unique_ptr<snapshot::PartCheck> check;  // none: it is the manifest
    // Out:
    proto::FilePart part{};
    uint32_t bytes = 0;
    std::string damaged;  // name of the file that is

    void run(io::Files& files) noexcept { part.code = static_cast<uint32_t>(read(files)); }

    proto::FileCode read(io::Files& files) {
        std::string name(name_in(ask));
        const bool manifest = name.empty();
        if (manifest && io::read_file(files, folder + "/CURRENT", 256, name).error != 0)
            return proto::FileCode::failed;
        if (manifest) name.resize(std::min(name.find(' '), name.size()));  // `name hash`
        if (!is_plain(name)) return proto::FileCode::gone;
        int failed = 0;
        const std::string path = folder + "/" + name;
        io::FileId file = files.open(path, io::OpenMode::read, failed);
        if (file == io::kNoFile) return failed == ENOENT ? proto::FileCode::gone : proto::FileCode::failed;
        const proto::FileCode code = read_open(files, file);
        files.close(file);
        if (code != proto::FileCode::ok || is_right(files)) return code;
        damaged = name;
        bytes = 0;
        return proto::FileCode::failed;
    }

    bool is_right(io::Files& files) {
        if (!check) return true;
        auto checked = check->check(
            files, {part.tag, part.file_bytes, ask.offset, ask.offset + bytes, into.part(0, bytes).view()});
        return checked || checked.error().code != Errc::damaged;
    }

    proto::FileCode read_open(io::Files& files, io::FileId file) {
        io::FileResult size = files.size(file);
        if (size.error != 0) return proto::FileCode::failed;
        part.file_bytes = size.bytes;
        std::byte tail[kTailBytes];
        const uint64_t tail_bytes = std::min(size.bytes, kTailBytes);
        io::FileResult got = files.read(file, size.bytes - tail_bytes, {tail, tail_bytes});
        if (got.error != 0 || got.bytes != tail_bytes) return proto::FileCode::failed;
        part.tag = checksum({tail, tail_bytes}, size.bytes);
        if (ask.tag != 0 && ask.tag != part.tag) return proto::FileCode::changed;
        if (ask.offset >= size.bytes) return proto::FileCode::ok;  // nothing is left
        const uint64_t wanted = std::min<uint64_t>(into.size(), size.bytes - ask.offset);
        got = files.read(file, ask.offset, {into.data(), wanted});
        if (got.error != 0 || got.bytes != wanted) return proto::FileCode::failed;
        bytes = static_cast<uint32_t>(wanted);
        part.checksum = checksum({into.data(), wanted});
        return proto::FileCode::ok;
    }
};

void FileServer::frame(io::ConnId conn, const io::Frame& frame) {
    proto::FileAsk ask;
    const bool good = static_cast<proto::FrameType>(frame.type) == proto::FrameType::file_ask &&
                      proto::read_fixed(frame.bytes.view(), ask);
    Fetcher& fetcher = fetchers_[conn];
    if (!good || fetcher.asks.size() >= kAsksMax) {
        ++context_.counters.peer_frames_bad;
        return peers_.close_bulk(conn);
    }
    fetcher.asks.push_back(ask);
    if (!parse_range_name(name_in(ask))) pin_.asked(context_.now);
    read_next(conn, fetcher);
}

/// One at a time, and none while the previous one still waits for the network.
void FileServer::read_next(io::ConnId conn, Fetcher& fetcher) {
    while (!fetcher.reading && !fetcher.asks.empty()) {
        if (context_.world.network.queued_bytes(conn) > io::Network::kHighWaterBytes) return;
        const proto::FileAsk ask = fetcher.asks.front();
        fetcher.asks.pop_front();
        if (refuse(conn, ask)) continue;
        fetcher.reading = true;
        if (!read_entries(conn, ask)) read_file(conn, ask, fetcher);
    }
}

/// What is known to be damaged needn't be read again to say so; of a state only its last part shows it.
bool FileServer::refuse(io::ConnId conn, const proto::FileAsk& ask) {
    if (!repair_.repairs_file(std::string(name_in(ask)))) return false;
    proto::FilePart part{};
    part.request = ask.request;
    part.offset = ask.offset;
    part.code = static_cast<uint32_t>(proto::FileCode::failed);
    answer(conn, part, {});
    return true;
}

void FileServer::read_file(io::ConnId conn, const proto::FileAsk& ask, Fetcher& fetcher) {
    auto job = std::make_unique<Job>();
    job->conn = conn;
    job->folder = dir();
    job->ask = ask;
    const std::string name(name_in(ask));
    if (!name.empty()) job->check = check_of(conn, name, fetcher);
    job->into = Chunk::make(std::clamp(ask.bytes_max, 1u, kPartBytesMax));
    context_.world.worker.submit(io::Lane::transfer, std::move(job),
                                 [this](std::unique_ptr<Job> done) { file_read(*done); });
}

/// The check of the previous part, if that was of the same file.
std::unique_ptr<snapshot::PartCheck> FileServer::check_of(io::ConnId conn, const std::string& name,
                                                          Fetcher& fetcher) {
    // The next snapshot would remove the state. Where these come faster than a state travels, no member would
    // ever get one whole.
    std::optional<snapshot::StateFileInfo> state = compaction_.pin_state(conn, name);
    if (fetcher.check && fetcher.check->is_of(name, state)) return std::move(fetcher.check);
    using Depth = snapshot::PartCheck::Depth;
    const bool again = given_.contains({peers_.bulk_peer(conn).value_or(NodeId{}), name});
    return std::make_unique<snapshot::PartCheck>(dir() + "/" + name, name, std::move(state),
                                                 again ? Depth::content : Depth::frames);
}

void FileServer::note_given(const Job& job) {
    const bool ends = job.bytes != 0 && job.ask.offset + job.bytes == job.part.file_bytes;
    if (!ends || !snapshot::is_archive_name(name_in(job.ask))) return;
    if (given_.size() >= kGivenMax) given_.clear();  // then the next try finds it, or the one after it
    given_.emplace(peers_.bulk_peer(job.conn).value_or(NodeId{}), name_in(job.ask));
}

void FileServer::file_read(Job& job) {
    const std::string name(name_in(job.ask));
    const bool gone = static_cast<proto::FileCode>(job.part.code) == proto::FileCode::gone;
    const bool repairable = snapshot::is_archive_name(name) || snapshot::is_state_file_name(name);
    if (gone && repairable && compaction_.keeps(name)) job.damaged = name;
    if (!job.damaged.empty()) reader_.damaged_files().insert(job.damaged);
    auto found = fetchers_.find(job.conn);
    if (found == fetchers_.end()) return;  // hung up meanwhile
    found->second.reading = false;
    if (job.check) found->second.check = std::move(job.check);
    job.part.request = job.ask.request;
    job.part.offset = job.ask.offset;
    if (!name.empty()) context_.counters.files_sent_bytes += job.bytes;
    note_given(job);
    answer(job.conn, job.part, job.into.part(0, job.bytes));
    read_next(job.conn, found->second);
}

void FileServer::answer(io::ConnId conn, const proto::FilePart& part, const Slice& bytes) {
    proto::FilePartAndTerm fixed{part, raw(replica_.core().term())};
    fixed.part.size = sizeof fixed;
    Slice parts[2] = {
        proto::make_frame_head(proto::FrameType::file_part, 0, proto::fixed_bytes(fixed), bytes.size()),
        bytes};
    context_.world.network.send(conn, {parts, bytes.empty() ? 1u : 2u});
}

/// False: it asks for something else.
bool FileServer::read_entries(io::ConnId conn, const proto::FileAsk& ask) {
    const std::optional<AskedRange> asked = parse_range_name(name_in(ask));
    if (!asked) return false;
    const uint64_t most = std::clamp<uint64_t>(ask.bytes_max, 1, kPartBytesMax);
    reader_.from_files(
        {wal::ReadRequest::By::index, raw(asked->first), most, asked->last}, ReadFrom::archives_too,
        [this, conn, request = ask.request](const auto& result) { entries_read(conn, request, result); });
    return true;
}

void FileServer::entries_read(io::ConnId conn, uint64_t request, const wal::ReadResult& result) {
    auto found = fetchers_.find(conn);
    if (found == fetchers_.end()) return;  // hung up meanwhile
    found->second.reading = false;
    proto::FilePart part{};
    part.request = request;
    const bool ok = result.code == wal::ReadCode::ok;
    const bool here = result.code == wal::ReadCode::damaged || result.code == wal::ReadCode::failed;
    part.code = static_cast<uint32_t>(ok     ? proto::FileCode::ok
                                      : here ? proto::FileCode::failed
                                             : proto::FileCode::gone);
    if (ok) part.checksum = checksum(result.entries.view());
    answer(conn, part, ok ? result.entries : Slice());
    read_next(conn, found->second);
}

void FileServer::writable(io::ConnId conn) {
    auto found = fetchers_.find(conn);
    if (found != fetchers_.end()) read_next(conn, found->second);
}

}  // namespace raftd::daemon
