// A batch of records in its final encoding, made once, when it is submitted.
#pragma once

#include <memory>
#include <span>
#include <vector>

#include "base/bytes.h"
#include "base/types.h"
#include "proto/client.h"
#include "proto/frame.h"

namespace raftd::client {

/// How a batch is sent this time; the last three are 0 without a producer.
struct SendParams {
    uint32_t stream = 0, flags = 0;
    uint64_t producer = 0;
    uint32_t epoch = 0;
    uint64_t sequence = 0;
};

/// Links batches that must be committed without a gap. Once one of them is not committed, the appender
/// refuses those that cannot be in a log yet.
struct BatchSeries {
    bool has_failed = false;
};

/// The rest of its head is filled in when it is sent.
struct Batch {
    Slice frame;  // room for the head, then the body
    uint32_t count = 0;
    uint64_t record_bytes_max = 0;  // of its largest record
    Lsn expected_lsn{};             // the LSN that its first record must get, or it is refused; 0: any
    std::shared_ptr<BatchSeries> series = {};  // null for an independent batch

    static constexpr uint32_t kHeaderBytes = proto::kFrameHeaderBytes + sizeof(proto::AppendRequest);
    uint64_t body_bytes() const { return frame.size() - kHeaderBytes; }
    uint64_t body_checksum() const;
    /// Adds its frame, finished for this attempt. The head of a second one is new: the network may still hold
    /// the first.
    void append_frame(std::vector<Slice>& buffers, const SendParams& params) const;
    /// Encodes the records, once. No record, or 4 GiB of them, can't be encoded: then `count` is 0, and the
    /// appender refuses the batch.
    static Batch encode(std::span<const ByteView> records);
    static Batch encode(ByteView record) { return encode({&record, 1}); }
};

}  // namespace raftd::client
