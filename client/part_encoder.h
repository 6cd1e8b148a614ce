// Groups records that each have their own topic into the batches of an atomic append. Pure.
//
// Whoever wants to recognize an append by its fingerprint must split it exactly as its sender did, so the library and
// `raftctl append --resume` share this code. client/batch.h joins the batches into one request.
#pragma once

#include "client/batch.h"

namespace raftd::client {

/// Encodes each series of adjacent records with the same topic as one part for EncodedBatch::join().
class PartEncoder {
public:
    /// Adds a record for `topic`, whose ID becomes EncodedBatch::expected_topic_id. `item` is the result of
    /// RecordMetadata::encode_if_needed(). The views must stay valid until finish().
    void add(const Scope& topic, ByteView data, ByteView item);
    /// Returns the parts. A part whose topic is invalid has an EncodedBatch::problem.
    std::vector<EncodedBatch> finish();

private:
    void encode_pending();

    std::vector<EncodedBatch> parts_;
    Scope topic_;  // of the records that are not encoded yet
    std::vector<ByteView> records_, items_;
};

}  // namespace raftd::client
