#include "base/atomic_append.h"

#include <algorithm>

#include "base/checksum.h"

namespace raftd {
namespace {

/// Returns the fingerprint of an append after `batch` is added to the batches whose fingerprint is `earlier`.
uint64_t extend_fingerprint(uint64_t earlier, const EntryHeader& batch) {
    const uint64_t own = batch_fingerprint(batch);
    return checksum({reinterpret_cast<const std::byte*>(&own), sizeof own}, earlier);
}

bool is_valid_draft(const Draft& draft) {
    // Only the request as a whole has a producer. A sequence number in a draft would forge batches_after().
    const EntryHeader& header = draft.header;
    const bool has_producer = header.producer != 0 || header.producer_epoch != 0 || header.sequence != 0;
    if (header.kind != EntryKind::batch || has_producer) return false;

    if (draft.has_records())
        return check_header_format(header) == EntryError::none && check_body(header, draft.body) == EntryError::none;

    const bool has_content = header.body_bytes != 0 || header.flags != 0 || header.codec != 0;
    return !has_content && header.topic != kNoTopic && header.position != Position{};
}

}  // namespace

bool AppendTracker::add(const EntryHeader& header) {
    const bool is_announced = is_inside_append();
    const bool continues = header.kind == EntryKind::batch && batches_after(header) + 1 == batches_left_;
    batches_left_ = batches_after(header);

    if (is_announced && continues) {
        summary_.record_count += header.record_count;
        summary_.position = Position{};
        summary_.fingerprint = extend_fingerprint(summary_.fingerprint, header);
        return true;
    }

    summary_ = {Lsn{header.lsn_first}, header.record_count, header.position, batch_fingerprint(header)};
    return !is_announced;
}

Draft make_condition(TopicId topic, Position position) {
    Draft draft{make_batch_header(0, {})};
    draft.header.topic = topic;
    draft.header.position = position;
    return draft;
}

EntryHeader make_atomic_header(std::span<const Draft> drafts) {
    EntryHeader header{};
    header.kind = EntryKind::batch;
    for (const Draft& draft : drafts) {
        header.body_bytes += static_cast<uint32_t>(encoded_bytes(draft.header));
        header.chain = chain_after(header.chain, draft.header);

        // Conditions are not logged, so a retry cannot be compared with them.
        if (!draft.has_records()) continue;
        header.body_checksum = header.record_count == 0 ? batch_fingerprint(draft.header)
                                                        : extend_fingerprint(header.body_checksum, draft.header);
        header.record_count += draft.header.record_count;
    }
    return header;
}

std::optional<DraftError> parse_drafts(const EntryHeader& header, ByteView body, std::vector<Draft>& drafts) {
    drafts.clear();
    size_t batch_count = 0;
    size_t condition_count = 0;
    EntryCursor cursor(body);
    while (const EntryHeader* next = cursor.next()) {
        const Draft draft{*next, cursor.body()};
        const auto number = static_cast<uint32_t>(drafts.size() + 1);
        if (!is_valid_draft(draft)) return DraftError{.draft = number};

        // A condition refers to the time before the append, which only the topic's first draft still sees.
        const bool has_condition = next->position != Position{};
        const auto has_same_topic = [&](const Draft& earlier) { return earlier.header.topic == next->topic; };
        if (has_condition && std::ranges::any_of(drafts, has_same_topic)) return DraftError{.draft = number};

        batch_count += draft.has_records() ? 1u : 0u;
        condition_count += has_condition ? 1u : 0u;
        if (batch_count > kAtomicBatchesMax || condition_count > kAtomicConditionsMax)
            return DraftError{.is_too_large = true, .draft = number};
        drafts.push_back(draft);
    }
    if (cursor.remaining() != 0 || batch_count == 0) return DraftError{};

    // The leader deduplicates by `header`, so it must describe exactly these drafts.
    const EntryHeader expected = make_atomic_header(drafts);
    const bool has_checksums = header.chain == expected.chain && header.body_checksum == expected.body_checksum;
    const bool is_plain = header.topic == kNoTopic && header.flags == 0;
    if (!has_checksums || !is_plain || header.record_count != expected.record_count) return DraftError{};
    return std::nullopt;
}

}  // namespace raftd
