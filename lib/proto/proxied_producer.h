// The rules for proxied producers that gateways and members share. A proxied producer stands for a gateway's client
// that numbers its own records and may encode a batch differently in each retry, so the checksum of the body cannot
// identify a retry. The gateway instead puts a content tag in the upper half of the batch's sequence field, and the
// members store that tag with the result. See docs/internals/design.md#proxied-producers. All functions are pure.
#pragma once

#include <cstdint>

namespace raftd::proto {

/// The number of batch results that members retain for a proxied producer. Kafka clients have as many in flight.
inline constexpr uint32_t kProxiedResultsMax = 5;

/// Returns the sequence field of batch number `sequence` of a proxied producer.
constexpr uint64_t tag_sequence(uint64_t sequence, uint32_t content_tag) {
    return uint64_t{content_tag} << 32 | static_cast<uint32_t>(sequence);
}
/// Returns the content tag in a sequence field.
constexpr uint32_t content_tag_of(uint64_t field) { return static_cast<uint32_t>(field >> 32); }
/// Returns the sequence number closest to `nearby` that a sequence field can stand for, or 0 if it would be negative.
constexpr uint64_t untag_sequence(uint64_t field, uint64_t nearby) {
    const int64_t sequence = static_cast<int64_t>(nearby) + static_cast<int32_t>(field - nearby);
    return sequence < 0 ? 0 : static_cast<uint64_t>(sequence);
}

}  // namespace raftd::proto
