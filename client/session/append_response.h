// Decodes append responses and classifies their codes, for Appender and SequencedAppender.
#pragma once

#include <string>
#include <system_error>

#include <cstring>

#include "base/codec.h"
#include "client/types.h"
#include "proto/client.h"
#include "proto/frame.h"

namespace raftd::client {

/// A view of the payload of an append_response frame. The payload must outlive the view.
struct AppendResponseView {
    proto::AppendResponse header;
    const void* items = nullptr;
    ByteView positions;  // empty if no batch was committed to a topic

    /// Returns false if `payload` is malformed.
    bool decode(ByteView payload) {
        if (!proto::read_fixed(payload, header)) return false;
        items = payload.data() + sizeof header;
        const uint64_t items_end = sizeof header + uint64_t{header.count} * sizeof(proto::AppendResponseItem);
        const uint64_t positions_bytes = uint64_t{header.count} * sizeof(uint64_t);

        // The positions are present only if a batch was committed to a topic.
        if (proto::fixed_size(payload) >= items_end + positions_bytes)
            positions = payload.subspan(items_end, positions_bytes);
        return proto::fixed_size(payload) >= items_end;
    }
    /// Returns the topic position that belongs to the item at `index`, or 0 if the item has no position.
    Position position(uint32_t index) const {
        return positions.empty() ? Position{} : ByteReader(positions.subspan(index * sizeof(uint64_t))).get<Position>();
    }
    /// Returns the item at `index`, which must be less than header.count.
    proto::AppendResponseItem item(uint32_t index) const {
        proto::AppendResponseItem result;
        std::memcpy(&result, static_cast<const char*>(items) + index * sizeof result, sizeof result);
        return result;
    }
};

/// The outcome of one attempt. A `deferred` attempt had no effect, and the batch can be sent again.
enum class AttemptOutcome : uint8_t { committed, deferred, refused, unknown };
/// Whether the member also rejects the later appends of the same run (see proto::kAppendResume).
enum class EndsRun : uint8_t { never, if_sequenced, always };

struct AppendCodeInfo {
    AttemptOutcome outcome;
    EndsRun ends_run;
    Errc errc = Errc::unavailable;  // the error to report if the batch is refused
    Refusal refusal = Refusal::other;
    bool is_sequenced_only = false;  // the code is valid only for a batch with a sequence number
};

/// Returns the meaning of `code`. The outcome is unknown if the code is newer than this program.
constexpr AppendCodeInfo classify_append_code(proto::AppendCode code) {
    using Code = proto::AppendCode;
    using enum AttemptOutcome;
    using enum EndsRun;
    switch (code) {
        case Code::committed: return {committed, never};
        case Code::repeated:
        case Code::repeated_forgotten: return {committed, never, Errc::ok, Refusal::other, true};
        case Code::not_leader:
        case Code::retry: return {deferred, always};
        case Code::busy: return {deferred, always, Errc::unavailable, Refusal::busy};
        case Code::disk_full: return {deferred, always, Errc::unavailable, Refusal::disk_full};
        case Code::disk_failed: return {deferred, always, Errc::unavailable, Refusal::disk_failed};
        case Code::refused: return {deferred, never};
        case Code::bad_batch: return {refused, if_sequenced, Errc::bad_input};
        case Code::too_large: return {refused, if_sequenced, Errc::bad_input, Refusal::too_large};
        case Code::denied: return {refused, always, Errc::denied};
        case Code::condition_failed: return {refused, always, Errc::conflict, Refusal::condition};
        case Code::no_topic: return {refused, always, Errc::not_found, Refusal::no_topic};
        case Code::needs_feature: return {refused, always, Errc::too_new, Refusal::needs_feature};
        case Code::fenced: return {refused, always, Errc::conflict, Refusal::fenced, true};
        case Code::expired: return {refused, always, Errc::conflict, Refusal::expired, true};
        case Code::out_of_order: return {refused, always, Errc::conflict, Refusal::out_of_order, true};
        case Code::sequence_reused: return {refused, always, Errc::conflict, Refusal::sequence_reused, true};
        case Code::key_changed: return {refused, always, Errc::conflict, Refusal::key_changed};
        case Code::repeated_id: return {committed, always};
        case Code::id_reused: return {refused, always, Errc::conflict, Refusal::id_reused};
        case Code::indexing: return {refused, always, Errc::unavailable, Refusal::indexing};
        case Code::topic_compacted: return {refused, always, Errc::conflict, Refusal::topic_compacted};
        case Code::unknown: break;
    }
    return {unknown, never};
}

/// Describes the cause of a response with the code `disk_failed`.
inline std::string describe_disk_failure(const proto::AppendResponseItem& item) {
    if (item.lsn_first == 0) return "a majority of the members cannot write to their disks";
    return "the leader cannot write to its disk: " + std::generic_category().message(static_cast<int>(item.lsn_first));
}

/// Describes why a member has rejected an append for now. `leader` is the member's hint, or 0.
inline std::string describe_deferral(const proto::AppendResponseItem& item, NodeId leader) {
    using proto::AppendCode;
    switch (item.code) {
        case AppendCode::not_leader:
            return leader != NodeId{} ? "is not the leader" : "is not the leader and does not know which member is";
        case AppendCode::busy: return "is busy: too much data is waiting to be committed or archived";
        case AppendCode::disk_full:
            return "is rejecting appends: disk space is low on the leader or on a majority of the members";
        case AppendCode::disk_failed: return "is rejecting appends: " + describe_disk_failure(item);
        case AppendCode::unknown: return "stepped down before the append was committed";
        default: return "is temporarily rejecting appends";
    }
}

}  // namespace raftd::client
