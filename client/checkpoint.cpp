// Client: checkpoints up and down. An upload is one part at a time, each acknowledged when it is committed,
// so appends of others find their place between; what was lost with an answer is sent again.
#include <algorithm>
#include <cstring>

#include "client/client_impl.h"
#include "proto/control.pb.h"

namespace raftd::client {
namespace {

constexpr uint64_t kPartBytesMax = 256u << 10;
constexpr uint64_t kPartOverheadBytes = 128;  // what stands beside the data, at most

Checkpoint decode_checkpoint(const pb::CheckpointInfo& info) {
    Checkpoint checkpoint;
    checkpoint.upto = Lsn{info.upto()};
    checkpoint.size = info.size();
    if (info.sha256().size() == checkpoint.sha256.size())
        std::memcpy(checkpoint.sha256.data(), info.sha256().data(), checkpoint.sha256.size());
    checkpoint.id = info.id();
    checkpoint.received_bytes = info.received();
    checkpoint.is_complete = info.committed_index() != 0;
    checkpoint.time_ms = info.time_ms();
    return checkpoint;
}

/// The one that an answer is about.
Result<Checkpoint> extract_checkpoint(const LeaderResponse& response) {
    if (!response.retention || response.retention->checkpoints_size() != 1)
        return error(Errc::failed, "a member gave another answer than asked for",
                     "compare the versions: raftctl version");
    return decode_checkpoint(response.retention->checkpoints(0));
}

/// Passes the stored parts of a checkpoint or an unfinished upload to `write`, up to the part that ends at
/// byte `length`.
Result<void> download(Client& client, const Checkpoint& checkpoint, uint64_t length,
                      const std::function<Result<void>(ByteView)>& write) {
    TailOptions options;
    options.from = StartPosition::command_index;
    options.value = checkpoint.id;
    Tail stream = client.tail(options);
    uint64_t offset = 0;
    while (offset < length) {
        Record records[32];
        const size_t count = stream.next(records, milliseconds(100));
        for (size_t i = 0; i < count && offset < length; ++i) {
            pb::Command command;
            if (!command.ParseFromArray(records[i].data.data(), static_cast<int>(records[i].data.size())))
                continue;
            // Other commands lie between. The parts are taken as the members took them.
            const pb::CheckpointChunk& part = command.request().put_checkpoint();
            const uint64_t end = part.offset() + part.data().size();
            if (part.upto() != raw(checkpoint.upto) || part.size() != checkpoint.size ||
                part.sha256() != as_text(ByteView(checkpoint.sha256)) || part.offset() > offset ||
                end <= offset || end > checkpoint.size)
                continue;
            const ByteView data = as_bytes(part.data()).subspan(offset - part.offset());
            TRY_VOID(write(data));
            offset += data.size();
        }
        if (count != 0 || !stream.has_ended()) continue;
        if (auto cause = stream.failure()) return *cause;
        return error(Errc::damaged, "the log ends before the checkpoint does");
    }
    return {};
}

/// Compares the stored bytes of an upload with the next bytes from `read`. The members never check the
/// SHA-256, so another client may have uploaded different bytes under the same one.
Result<void> compare_stored(Client& client, const Checkpoint& upload,
                            const std::function<Result<void>(MutableBytes)>& read) {
    std::vector<std::byte> expected;
    return download(client, upload, upload.received_bytes, [&](ByteView stored) -> Result<void> {
        expected.resize(stored.size());
        TRY_VOID(read(expected));
        if (std::ranges::equal(stored, expected)) return {};
        return error(Errc::damaged,
                     "cannot store the checkpoint for LSN " + std::to_string(raw(upload.upto)) +
                         ": an earlier upload has the same SHA-256 but different bytes",
                     "store a checkpoint for a later LSN");
    });
}

}  // namespace

Result<Checkpoint> Client::put_checkpoint(Lsn upto, uint64_t size, const std::array<std::byte, 32>& sha256,
                                          const std::function<Result<void>(MutableBytes)>& read) {
    TRY_VOID(connect(impl_->session.options().timeout));
    pb::Request request;
    pb::CheckpointChunk& part = *request.mutable_put_checkpoint();
    part.set_upto(raw(upto));
    part.set_size(size);
    part.set_sha256(std::string(as_text(ByteView(sha256))));
    const uint64_t part_bytes_max =
        std::min(kPartBytesMax, cluster().limits.batch_bytes_max - kPartOverheadBytes);
    Checkpoint progress;
    TRY(stored, checkpoints());
    for (const Checkpoint& entry : stored)
        if (entry.upto == upto && entry.size == size && entry.sha256 == sha256) progress = entry;
    if (progress.received_bytes > 0) TRY_VOID(compare_stored(*this, progress, read));
    for (uint64_t offset = progress.received_bytes; offset < size || progress.id == 0;) {
        std::string& data = *part.mutable_data();
        data.resize(std::min(part_bytes_max, size - offset));
        if (!data.empty()) TRY_VOID(read({reinterpret_cast<std::byte*>(data.data()), data.size()}));
        part.set_offset(offset);
        offset += data.size();
        if (progress.id != 0 && offset <= progress.received_bytes)
            continue;  // a concurrent upload is further along
        TRY(response, impl_->call_leader(request.SerializeAsString(), {}));
        TRY(updated, extract_checkpoint(response));
        progress = updated;
    }
    return progress;
}

Result<std::vector<Checkpoint>> Client::checkpoints() {
    pb::Request request;
    request.mutable_checkpoints();
    TRY(response, impl_->call_leader(request.SerializeAsString(), {}));
    std::vector<Checkpoint> result;
    if (!response.retention) return result;
    for (const pb::CheckpointInfo& entry : response.retention->checkpoints())
        result.push_back(decode_checkpoint(entry));
    return result;
}

Result<void> Client::get_checkpoint(const Checkpoint& checkpoint,
                                    const std::function<Result<void>(ByteView)>& write) {
    return download(*this, checkpoint, checkpoint.size, write);
}

}  // namespace raftd::client
