#include "client/batch.h"

#include <algorithm>

#include "base/append_id.h"
#include "base/record_metadata.h"
#include "proto/key_conditions.h"

namespace raftd::client {
namespace {

/// Copies `bytes` to `out` and returns the end of the copy. GCC 12 makes std::ranges::copy() copy one byte at a time.
std::byte* copy_bytes(ByteView bytes, std::byte* out) { return std::copy_n(bytes.data(), bytes.size(), out); }

/// Returns the start of the metadata block of a batch without producer times, or nothing if it has no metadata.
ByteView base_time_of(const EncodedBatch& batch) {
    return std::as_bytes(std::span(&kNoProducerTime, batch.has_metadata ? 1u : 0u));
}

bool has_key(ByteView item) {
    const std::optional<RecordMetadata> metadata = RecordMetadata::decode(item);
    return metadata && metadata->key;
}

/// Returns true if one of `items`, each of which follows its varint length, has a key.
bool has_any_key(std::string_view items) {
    while (const std::optional<uint64_t> bytes = take_varint(items)) {
        const std::string_view item = items.substr(0, *bytes);
        if (has_key(as_bytes(item))) return true;
        items.remove_prefix(item.size());
    }
    return false;
}

/// Writes the request header of a batch whose body is complete.
void write_draft(EncodedBatch& batch) {
    proto::AppendRequest append{};
    append.size = sizeof append;
    append.draft = make_batch_header(batch.count, batch.frame.view().subspan(EncodedBatch::kHeaderBytes));
    append.draft.flags = batch.has_metadata ? kEntryHasMetadata : 0;
    std::memcpy(batch.frame.data() + proto::kFrameHeaderBytes, &append, sizeof append);
}

/// The arguments of EncodedBatch::encode(), with one item for each record. The views refer to the batch.
struct DecodedBatch {
    std::vector<ByteView> records, items;
    std::optional<int64_t> base_time_ms;
};

DecodedBatch decode_batch(const EncodedBatch& batch) {
    proto::AppendRequest append;
    std::memcpy(&append, batch.frame.data() + proto::kFrameHeaderBytes, sizeof append);
    const ByteView body = batch.frame.view().subspan(EncodedBatch::kHeaderBytes);
    RecordReader records(append.draft, body);
    std::optional<MetadataReader> items = MetadataReader::open(append.draft, body);

    DecodedBatch decoded;
    if (items && batch.has_producer_times) decoded.base_time_ms = items->base_time_ms();
    while (const std::optional<ByteView> record = records.next()) {
        decoded.records.push_back(*record);
        decoded.items.push_back(items ? items->next().value_or(ByteView()) : ByteView());
    }
    return decoded;
}

/// Returns the key conditions of `batch` in wire format, with the current IDs of their topics.
std::vector<std::byte> encode_conditions(const EncodedBatch& batch) {
    std::vector<proto::KeyCondition> conditions;
    for (const KeyVersion& key : batch.key_conditions) conditions.push_back({batch.topic_id, key.lsn, key.key});
    for (const AtomicTopic& topic : batch.topics)
        for (const KeyVersion& key : topic.key_conditions) conditions.push_back({topic.id, key.lsn, key.key});
    return proto::encode_key_conditions(conditions);
}

/// Returns the start of a frame, up to its body, for a request whose fixed part also has the key conditions of `batch`.
Slice make_prefix_with_conditions(const EncodedBatch& batch, proto::AppendRequest append, uint32_t stream) {
    const std::vector<std::byte> conditions = encode_conditions(batch);
    append.size = static_cast<uint32_t>(sizeof append + conditions.size());
    append.flags |= proto::kAppendKeyConditions;

    Slice prefix = Chunk::allocate(proto::kFrameHeaderBytes + append.size);
    copy_bytes(conditions, copy_bytes(proto::fixed_bytes(append), prefix.data() + proto::kFrameHeaderBytes));
    const proto::FrameHeader header =
        proto::make_header(proto::FrameType::append, stream, prefix.view().subspan(proto::kFrameHeaderBytes),
                           append.size + batch.body_bytes());
    std::memcpy(prefix.data(), &header, sizeof header);
    return prefix;
}

}  // namespace

EncodedBatch EncodedBatch::encode(std::span<const ByteView> records, std::span<const ByteView> metadata,
                                  std::optional<int64_t> base_time_ms) {
    EncodedBatch batch;
    uint64_t payload_bytes = 0;
    for (ByteView record : records) {
        payload_bytes += record.size();
        batch.record_bytes_max = std::max<uint64_t>(batch.record_bytes_max, record.size());
    }

    const uint64_t records_end = kHeaderBytes + body_bytes_for(records.size(), payload_bytes);
    batch.has_metadata = !std::ranges::all_of(metadata, &ByteView::empty);
    batch.has_keys = std::ranges::any_of(metadata, has_key);
    batch.has_producer_times = base_time_ms.has_value();
    const std::string block =
        batch.has_metadata ? encode_metadata_block(base_time_ms.value_or(kNoProducerTime), metadata) : std::string();
    const uint64_t total_bytes = records_end + block.size();
    if (records.empty() || total_bytes > UINT32_MAX) return batch;

    batch.count = static_cast<uint32_t>(records.size());
    batch.frame = Chunk::allocate(static_cast<uint32_t>(total_bytes));
    encode_body(records, batch.frame.writable().first(records_end).subspan(kHeaderBytes));
    copy_bytes(as_bytes(block), batch.frame.data() + records_end);
    write_draft(batch);
    return batch;
}

EncodedBatch EncodedBatch::encode_packed(std::span<const uint32_t> lengths, ByteView payload, ByteView items) {
    EncodedBatch batch;
    batch.has_metadata = !items.empty();
    batch.has_keys = has_any_key(as_text(items));
    const ByteView base_time = base_time_of(batch);
    const uint64_t total_bytes =
        kHeaderBytes + body_bytes_for(lengths.size(), payload.size()) + base_time.size() + items.size();
    if (lengths.empty() || total_bytes > UINT32_MAX) return batch;

    batch.count = static_cast<uint32_t>(lengths.size());
    batch.record_bytes_max = std::ranges::max(lengths);
    batch.frame = Chunk::allocate(static_cast<uint32_t>(total_bytes));
    std::byte* body = batch.frame.data() + kHeaderBytes;
    for (ByteView part : {std::as_bytes(lengths), payload, base_time, items}) body = copy_bytes(part, body);
    write_draft(batch);
    return batch;
}

EncodedBatch EncodedBatch::concatenate(std::span<const EncodedBatch> parts) {
    EncodedBatch batch;
    batch.topic = parts.front().topic;
    batch.topic_id = parts.front().topic_id;
    batch.has_metadata = parts.front().has_metadata;

    // The result has the base time only once, although each part with metadata has its own.
    const ByteView base_time = base_time_of(batch);
    uint64_t total_bytes = kHeaderBytes + base_time.size();
    for (const EncodedBatch& part : parts) {
        total_bytes += part.body_bytes() - base_time.size();
        batch.count += part.count;
        batch.has_keys |= part.has_keys;
        batch.record_bytes_max = std::max(batch.record_bytes_max, part.record_bytes_max);
    }
    batch.frame = Chunk::allocate(static_cast<uint32_t>(total_bytes));

    // A body consists of all lengths, then all payloads, and then the metadata. Each section of a part is therefore
    // copied to the same section of the result.
    std::byte* lengths = batch.frame.data() + kHeaderBytes;
    std::byte* payload = lengths + body_bytes_for(batch.count, 0);
    for (const EncodedBatch& part : parts) {
        ByteView body = part.frame.view().subspan(kHeaderBytes);
        if (batch.has_metadata) body = body.first(records_bytes(part.count, body));
        const size_t lengths_bytes = body_bytes_for(part.count, 0);
        lengths = copy_bytes(body.first(lengths_bytes), lengths);
        payload = copy_bytes(body.subspan(lengths_bytes), payload);
    }

    std::byte* items = copy_bytes(base_time, payload);
    for (const EncodedBatch& part : batch.has_metadata ? parts : parts.first(0)) {
        const ByteView body = part.frame.view().subspan(kHeaderBytes);
        items = copy_bytes(body.subspan(records_bytes(part.count, body) + base_time.size()), items);
    }

    write_draft(batch);
    return batch;
}

Result<void> add_id_header(std::span<EncodedBatch> parts, std::string_view id) {
    // An empty string usually comes from a missing value, and would give unrelated appends the same ID.
    if (id.empty()) return error(Errc::bad_input, "the ID of an append must not be empty");

    AppendIdHasher hasher(id);
    for (const EncodedBatch& part : parts) {
        if (part.topic.empty() && part.topic_id != kNoTopic)
            return error(Errc::bad_input, "an append with an ID needs the names of its topics");
        const Scope topic(part.topic);  // `t` and `t@0` have the same name
        const DecodedBatch decoded = decode_batch(part);
        for (size_t i = 0; i < part.count; ++i) hasher.add(topic.name(), decoded.records[i], decoded.items[i]);
    }

    EncodedBatch& first = parts.front();
    DecodedBatch decoded = decode_batch(first);
    const std::string item = with_stored_id(decoded.items.front(), hasher.finish());
    decoded.items.front() = as_bytes(item);
    EncodedBatch encoded = EncodedBatch::encode(decoded.records, decoded.items, decoded.base_time_ms);
    if (encoded.count == 0) return error(Errc::bad_input, Reason::too_large, "a batch must be smaller than 4 GiB");

    first.frame = std::move(encoded.frame);
    first.has_metadata = true;
    first.has_id = true;
    return {};
}

uint64_t EncodedBatch::body_checksum() const {
    if (is_atomic) return batch_fingerprint(complete_drafts(*this));

    proto::AppendRequest append;
    std::memcpy(&append, frame.data() + proto::kFrameHeaderBytes, sizeof append);
    append.draft.topic = topic_id;
    return batch_fingerprint(append.draft);
}

void EncodedBatch::append_frame(std::vector<Slice>& buffers, const SendParams& params) const {
    // A reference from the network means that an earlier attempt may still be sent, so its header must not change.
    // An atomic append has headers throughout its body.
    const bool is_resend = frame.chunk()->is_shared();
    const size_t changed_bytes = is_atomic ? frame.size() : kHeaderBytes;
    Slice prefix = is_resend ? Slice::copy_of(frame.view().first(changed_bytes)) : frame;

    proto::AppendRequest append;
    std::memcpy(&append, frame.data() + proto::kFrameHeaderBytes, sizeof append);
    append.flags = params.flags | (has_id ? proto::kAppendId : 0);
    append.expect_lsn = raw(expected_lsn);
    append.draft.topic = topic_id;
    append.draft.position = expected_position;
    if (is_atomic) {
        append.flags |= proto::kAppendAtomic;
        append.draft = complete_drafts(*this, prefix.writable().subspan(kHeaderBytes));
    }
    append.draft.producer = params.producer;
    append.draft.producer_epoch = params.epoch;
    append.draft.sequence = params.sequence;

    // The key conditions lie between the request and the body, where `frame` has no space for them.
    if (has_key_conditions()) {
        buffers.push_back(make_prefix_with_conditions(*this, append, params.stream));
        buffers.push_back((is_atomic ? prefix : frame).suffix(kHeaderBytes));
        return;
    }

    const proto::FrameHeader header = proto::make_header(
        proto::FrameType::append, params.stream, proto::fixed_bytes(append), frame.size() - proto::kFrameHeaderBytes);
    std::memcpy(prefix.data(), &header, sizeof header);
    std::memcpy(prefix.data() + sizeof header, &append, sizeof append);
    buffers.push_back(std::move(prefix));
    if (is_resend && !is_atomic) buffers.push_back(frame.suffix(kHeaderBytes));
}

}  // namespace raftd::client
