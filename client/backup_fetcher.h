// Fetches a backup from one member: says what to ask next, and gives what came to a sink, in the order of the
// files. Sans-io and single-threaded; the caller sends each request and hands in each answer, in that order.
// Memory: a window of parts that are under way.
#pragma once

#include <deque>
#include <optional>

#include "base/bytes.h"
#include "base/result.h"
#include "proto/control.pb.h"

namespace raftd::client {

/// Takes the files as they come: CURRENT first, then what it leads to.
class BackupSink {
public:
    virtual ~BackupSink() = default;
    /// The next file. The name comes from the member: check it before you use it as a path.
    virtual Result<void> begin_file(std::string_view name, uint64_t bytes) = 0;
    virtual Result<void> write(ByteView bytes) = 0;
};

class BackupFetcher {
public:
    static constexpr uint32_t kChunkBytes = 512u << 10;
    static constexpr size_t kInFlightMax = 8;  // parts under way

    BackupFetcher(pb::BackupStarted info, BackupSink& sink) : info_(std::move(info)), sink_(sink) {}

    /// Gives CURRENT to the sink. Call it once, before the rest.
    Result<void> start();
    /// The next request to be sent; nothing: enough is under way, or all was asked for.
    std::optional<pb::Request> next_request();
    /// The answer to the oldest request without one. Errors: the member's, damaged (not what was asked for),
    /// and the sink's.
    Result<void> on_response(const pb::Response& response);
    bool is_done() const { return next_file_ == info_.files() && in_flight_.empty(); }
    uint64_t bytes_received() const { return bytes_received_; }
    const pb::BackupStarted& info() const { return info_; }

private:
    struct ChunkRequest {
        uint64_t offset;
        uint32_t bytes;  // 0: not a part, but the names of the next files
    };
    Result<void> on_file_list(const pb::Response& response);

    pb::BackupStarted info_;
    BackupSink& sink_;
    std::deque<ChunkRequest> in_flight_;
    std::deque<pb::BackupFileInfo> files_;  // named, and not yet here whole
    uint32_t listed_files_ = 0;             // so many were
    uint32_t next_file_ = 0;                // the next one to ask a part of
    uint64_t next_offset_ = 0, bytes_received_ = 0;
};

}  // namespace raftd::client
