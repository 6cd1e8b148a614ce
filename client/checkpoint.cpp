// Client: checkpoints up and down. An upload is one part at a time, each acknowledged when it is committed,
// so appends of others find their place between; what was lost with an answer is sent again.
#include <algorithm>
#include <cstring>

#include "client/client_parts.h"
#include "proto/control.pb.h"

namespace raftd::client {
namespace {

constexpr uint64_t kPartBytesMax = 256u << 10;
constexpr uint64_t kPartHeadBytes = 128;  // what stands beside the data, at most

Checkpoint checkpoint_of(const pb::CheckpointInfo& from) {
    Checkpoint to;
    to.upto = Lsn{from.upto()};
    to.size = from.size();
    if (from.sha256().size() == to.sha256.size())
        std::memcpy(to.sha256.data(), from.sha256().data(), to.sha256.size());
    to.id = from.id();
    to.received = from.received();
    to.whole = from.committed_index() != 0;
    to.time_ms = from.time_ms();
    return to;
}

/// The one that an answer is about.
Result<Checkpoint> only(const LeaderAnswer& answer) {
    if (!answer.retained || answer.retained->checkpoints_size() != 1)
        return error(Errc::failed, "a member gave another answer than asked for",
                     "compare the versions: raftctl version");
    return checkpoint_of(answer.retained->checkpoints(0));
}

/// Passes the stored parts of a checkpoint or an unfinished upload to `write`, up to the part that ends at
/// byte `length`.
Result<void> download(Client& client, const Checkpoint& checkpoint, uint64_t length,
                      const std::function<Result<void>(ByteView)>& write) {
    TailOptions wanted;
    wanted.from = From::chunks;
    wanted.value = checkpoint.id;
    Tail stream = client.tail(wanted);
    uint64_t at = 0;
    while (at < length) {
        Record some[32];
        const size_t count = stream.next(some, milliseconds(100));
        for (size_t i = 0; i < count && at < length; ++i) {
            pb::Command command;
            if (!command.ParseFromArray(some[i].data.data(), static_cast<int>(some[i].data.size()))) continue;
            // Other commands lie between. The parts are taken as the members took them.
            const pb::CheckpointPart& part = command.request().put_checkpoint();
            const uint64_t end = part.offset() + part.data().size();
            if (part.upto() != raw(checkpoint.upto) || part.size() != checkpoint.size ||
                part.sha256() != as_text(ByteView(checkpoint.sha256)) || part.offset() > at || end <= at ||
                end > checkpoint.size)
                continue;
            const ByteView data = as_bytes(part.data()).subspan(at - part.offset());
            TRY_VOID(write(data));
            at += data.size();
        }
        if (count != 0 || !stream.ended()) continue;
        if (auto why = stream.failure()) return *why;
        return error(Errc::damaged, "the log ends before the checkpoint does");
    }
    return {};
}

/// Compares the stored bytes of an upload with the next bytes from `read`. The members never check the
/// SHA-256, so another client may have uploaded different bytes under the same one.
Result<void> compare_stored(Client& client, const Checkpoint& upload,
                            const std::function<Result<void>(MutableBytes)>& read) {
    std::vector<std::byte> expected;
    return download(client, upload, upload.received, [&](ByteView stored) -> Result<void> {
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
    TRY_VOID(connect(parts_->session.options().timeout));
    pb::Request request;
    pb::CheckpointPart& part = *request.mutable_put_checkpoint();
    part.set_upto(raw(upto));
    part.set_size(size);
    part.set_sha256(std::string(as_text(ByteView(sha256))));
    const uint64_t most = std::min(kPartBytesMax, cluster().limits.batch_bytes_max - kPartHeadBytes);
    Checkpoint there;
    TRY(stored, checkpoints());
    for (const Checkpoint& one : stored)
        if (one.upto == upto && one.size == size && one.sha256 == sha256) there = one;
    if (there.received > 0) TRY_VOID(compare_stored(*this, there, read));
    for (uint64_t at = there.received; at < size || there.id == 0;) {
        std::string& data = *part.mutable_data();
        data.resize(std::min(most, size - at));
        if (!data.empty()) TRY_VOID(read({reinterpret_cast<std::byte*>(data.data()), data.size()}));
        part.set_offset(at);
        at += data.size();
        if (there.id != 0 && at <= there.received) continue;  // a concurrent upload is further along
        TRY(answer, parts_->ask(request.SerializeAsString(), {}));
        TRY(kept, only(answer));
        there = kept;
    }
    return there;
}

Result<std::vector<Checkpoint>> Client::checkpoints() {
    pb::Request request;
    request.mutable_checkpoints();
    TRY(answer, parts_->ask(request.SerializeAsString(), {}));
    std::vector<Checkpoint> all;
    if (!answer.retained) return all;
    for (const pb::CheckpointInfo& one : answer.retained->checkpoints()) all.push_back(checkpoint_of(one));
    return all;
}

Result<void> Client::get_checkpoint(const Checkpoint& checkpoint,
                                    const std::function<Result<void>(ByteView)>& write) {
    return download(*this, checkpoint, checkpoint.size, write);
}

}  // namespace raftd::client
