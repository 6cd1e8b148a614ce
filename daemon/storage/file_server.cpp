#include "daemon/storage/file_server.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/checksum.h"
#include "base/layout.h"
#include "daemon/storage/entry_fetcher.h"
#include "proto/frame.h"
#include "snapshot/file_io.h"

namespace raftd::daemon {
namespace {

constexpr uint64_t kFooterBytes = 4096;  // the end of a file contains its sizes and checksums
constexpr size_t kServedMax = 10'000;

std::string_view requested_name(const proto::FileRequest& request) {
    return {request.name, strnlen(request.name, sizeof request.name)};
}

/// Returns true if `name` is a plain file name. Prevents path traversal by a peer.
bool is_safe_name(std::string_view name) {
    auto is_safe_char = [](char c) {
        return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || c == '-' || c == '_' || c == '.';
    };
    return !name.empty() && name.front() != '.' && std::all_of(name.begin(), name.end(), is_safe_char);
}

}  // namespace

/// Reads and verifies one chunk. Without this check, the receiver would reject a corrupt file and request it
/// again forever. The buffer is allocated on the loop thread.
struct FileServer::Job {
    io::ConnId conn{};
    std::string dir;
    proto::FileRequest request{};
    Slice buffer;
    std::unique_ptr<snapshot::ChunkVerifier> checker;  // null for the manifest
    // Results:
    proto::FileChunk chunk{};
    uint32_t bytes = 0;
    int read_error = 0;        // the errno value if the file could not be opened or read
    std::string corrupt_file;  // the file's name if it is corrupt

    void run(io::Files& files) noexcept { chunk.code = static_cast<uint32_t>(read(files)); }

    proto::FileCode read(io::Files& files) {
        // An empty name requests the current manifest, whose name is in CURRENT.
        std::string name(requested_name(request));
        const bool manifest = name.empty();
        if (manifest && io::read_file(files, layout::current_file(dir), 256, name).error != 0)
            return proto::FileCode::failed;
        if (manifest) name.resize(std::min(name.find(' '), name.size()));  // `name hash`
        if (!is_safe_name(name)) return proto::FileCode::gone;

        const std::string path = dir + "/" + name;
        io::FileId file = files.open(path, io::OpenMode::read, read_error);
        if (file == io::kNoFile) return read_error == ENOENT ? proto::FileCode::gone : proto::FileCode::failed;
        const proto::FileCode code = read_open(files, file);
        files.close(file);

        if (code != proto::FileCode::ok || is_intact(files)) return code;
        corrupt_file = name;
        bytes = 0;
        return proto::FileCode::failed;
    }

    bool is_intact(io::Files& files) {
        if (!checker) return true;
        auto checked = checker->verify(files, {chunk.tag, chunk.file_bytes, request.offset, request.offset + bytes,
                                               buffer.subslice(0, bytes).view()});
        // Only proven corruption counts. If the check itself fails, the receiver still verifies the file.
        return checked || checked.error().code != Errc::damaged;
    }

    proto::FileCode read_open(io::Files& files, io::FileId file) {
        io::FileResult size = files.size(file);
        if (size.error != 0) return proto::FileCode::failed;
        chunk.file_bytes = size.bytes;

        // The tag identifies the exact bytes of the file, so that a receiver never joins parts of two different
        // versions.
        std::byte footer[kFooterBytes];
        const uint64_t footer_bytes = std::min(size.bytes, kFooterBytes);
        io::FileResult result = files.read(file, size.bytes - footer_bytes, {footer, footer_bytes});
        read_error = result.error;
        if (result.error != 0 || result.bytes != footer_bytes) return proto::FileCode::failed;
        chunk.tag = checksum({footer, footer_bytes}, size.bytes);
        if (request.tag != 0 && request.tag != chunk.tag) return proto::FileCode::changed;

        if (request.offset >= size.bytes) return proto::FileCode::ok;  // end of file
        const uint64_t length = std::min<uint64_t>(buffer.size(), size.bytes - request.offset);
        result = files.read(file, request.offset, {buffer.data(), length});
        read_error = result.error;
        if (result.error != 0 || result.bytes != length) return proto::FileCode::failed;
        bytes = static_cast<uint32_t>(length);
        chunk.checksum = checksum({buffer.data(), length});
        return proto::FileCode::ok;
    }
};

void FileServer::on_frame(io::ConnId conn, const io::Frame& frame) {
    proto::FileRequest request;
    const bool valid = static_cast<proto::FrameType>(frame.type) == proto::FrameType::file_request &&
                       proto::read_fixed(frame.bytes.view(), request);
    Transfer& transfer = transfers_[conn];
    if (!valid || transfer.requests.size() >= kQueuedRequestsMax) {
        ++context_.counters.peer_frames_bad;
        return peers_.close_bulk(conn);
    }

    transfer.requests.push_back(request);
    transfer.has_files = !parse_range_name(requested_name(request));
    if (transfer.has_files) pin_.extend(context_.now);
    read_next(conn, transfer);
}

/// Starts the next queued read, unless a read is in flight or the connection's send buffer is full.
void FileServer::read_next(io::ConnId conn, Transfer& transfer) {
    while (!transfer.reading && !transfer.requests.empty()) {
        // on_writable() resumes the transfer.
        if (context_.world.network.queued_bytes(conn) > io::Network::kHighWaterBytes) return;
        const proto::FileRequest request = transfer.requests.front();
        transfer.requests.pop_front();
        if (refuse_if_corrupt(conn, request)) continue;
        transfer.reading = true;
        if (!read_entries(conn, request)) read_file(conn, request, transfer);
    }
}

/// Refuses the request and returns true if the file is known to be corrupt. Corruption in a state file would
/// otherwise be detected only at its last chunk.
bool FileServer::refuse_if_corrupt(io::ConnId conn, const proto::FileRequest& request) {
    if (!repair_.is_repairing(std::string(requested_name(request)))) return false;
    proto::FileChunk chunk{};
    chunk.request_id = request.request_id;
    chunk.offset = request.offset;
    chunk.code = static_cast<uint32_t>(proto::FileCode::failed);
    send_chunk(conn, chunk, {});
    return true;
}

void FileServer::read_file(io::ConnId conn, const proto::FileRequest& request, Transfer& transfer) {
    auto job = std::make_unique<Job>();
    job->conn = conn;
    job->dir = dir();
    job->request = request;

    const std::string name(requested_name(request));
    if (!name.empty()) job->checker = checker_for(conn, name, transfer);
    // Pin the manifest's files as soon as the manifest is requested. The cleaner could otherwise replace them before
    // the first one is requested.
    if (name.empty() && files_.current()) (void)files_.pin_transfer(transfer.pin, files_.current()->state.name);

    job->buffer = Chunk::allocate(std::clamp(request.bytes_max, 1u, kChunkBytesMax));
    context_.world.worker.submit(io::WorkQueue::transfer, std::move(job),
                                 [this](std::unique_ptr<Job> done) { on_file_read(*done); });
}

/// Returns a verifier for the file `name`, reusing the previous chunk's verifier if the file is the same.
std::unique_ptr<snapshot::ChunkVerifier> FileServer::checker_for(io::ConnId conn, const std::string& name,
                                                                 Transfer& transfer) {
    // Pin the files that the next snapshot could delete. If snapshots are taken faster than a file can be transferred,
    // no transfer would ever finish.
    std::optional<snapshot::StateFileInfo> state = files_.pin_transfer(transfer.pin, name);
    if (transfer.checker && transfer.checker->is_for_file(name, state)) return std::move(transfer.checker);

    using Depth = snapshot::ChunkVerifier::Depth;
    const bool is_repeat = served_.contains({peers_.bulk_peer(conn).value_or(NodeId{}), name});
    return std::make_unique<snapshot::ChunkVerifier>(dir() + "/" + name, name, std::move(state),
                                                     is_repeat ? Depth::content : Depth::frames);
}

void FileServer::record_served(const Job& job) {
    const bool is_last = job.bytes != 0 && job.request.offset + job.bytes == job.chunk.file_bytes;
    if (!is_last || !snapshot::is_archive_name(requested_name(job.request))) return;
    if (served_.size() >= kServedMax) served_.clear();  // only delays the full check by an attempt or two
    served_.emplace(peers_.bulk_peer(job.conn).value_or(NodeId{}), requested_name(job.request));
}

void FileServer::on_file_read(Job& job) {
    // A file that is missing or unreadable although the snapshot lists it needs a repair, like a corrupt one.
    const std::string name(requested_name(job.request));
    const bool is_lost = job.read_error == ENOENT || snapshot::code_of_read_error(job.read_error) == Errc::damaged;
    const bool repairable = snapshot::is_archive_name(name) || snapshot::is_state_file_name(name);
    if (is_lost && repairable && files_.is_live_file(name)) job.corrupt_file = name;
    if (!job.corrupt_file.empty()) reader_.corrupt_files().insert(job.corrupt_file);

    auto found = transfers_.find(job.conn);
    if (found == transfers_.end()) return;  // the connection was closed
    found->second.reading = false;
    if (job.checker) found->second.checker = std::move(job.checker);

    job.chunk.request_id = job.request.request_id;
    job.chunk.offset = job.request.offset;
    if (!name.empty()) context_.counters.files_sent_bytes += job.bytes;
    record_served(job);
    send_chunk(job.conn, job.chunk, job.buffer.subslice(0, job.bytes));
    read_next(job.conn, found->second);
}

void FileServer::send_chunk(io::ConnId conn, const proto::FileChunk& chunk, const Slice& bytes) {
    proto::FileChunk fixed = chunk;
    fixed.size = sizeof fixed;
    fixed.term = raw(replica_.core().term());
    Slice slices[2] = {
        proto::make_frame_prefix(proto::FrameType::file_chunk, 0, proto::fixed_bytes(fixed), bytes.size()), bytes};
    context_.world.network.send(conn, {slices, bytes.empty() ? 1u : 2u});
}

/// Starts reading log entries and returns true if the request names an entry range. Returns false otherwise.
bool FileServer::read_entries(io::ConnId conn, const proto::FileRequest& file_request) {
    const std::optional<RequestedRange> range = parse_range_name(requested_name(file_request));
    if (!range) return false;
    const uint64_t bytes_max = std::clamp<uint64_t>(file_request.bytes_max, 1, kChunkBytesMax);
    reader_.read_from_files({wal::ReadRequest::By::index, raw(range->first), bytes_max, range->last},
                            ReadFrom::segments_or_archives,
                            [this, conn, request = file_request.request_id](const auto& result) {
                                on_entries_read(conn, request, result);
                            });
    return true;
}

void FileServer::on_entries_read(io::ConnId conn, uint64_t request_id, const wal::ReadResult& result) {
    auto found = transfers_.find(conn);
    if (found == transfers_.end()) return;  // the connection was closed
    found->second.reading = false;

    proto::FileChunk chunk{};
    chunk.request_id = request_id;
    const bool ok = result.code == wal::ReadCode::ok;
    const bool unreadable = result.code == wal::ReadCode::corrupt || result.code == wal::ReadCode::failed;
    const proto::FileCode failure = unreadable ? proto::FileCode::failed : proto::FileCode::gone;
    chunk.code = static_cast<uint32_t>(ok ? proto::FileCode::ok : failure);
    if (ok) chunk.checksum = checksum(result.entries.view());

    send_chunk(conn, chunk, ok ? result.entries : Slice());
    read_next(conn, found->second);
}

void FileServer::end_turn() {
    for (auto& [conn, transfer] : transfers_) {
        const uint64_t queued_bytes = context_.world.network.queued_bytes(conn);
        if (transfer.has_files && queued_bytes < transfer.queued_bytes) pin_.extend(context_.now);
        transfer.queued_bytes = queued_bytes;
    }
}

void FileServer::on_writable(io::ConnId conn) {
    auto found = transfers_.find(conn);
    if (found != transfers_.end()) read_next(conn, found->second);
}

}  // namespace raftd::daemon
