#include "gateway/kafka/record_batch.h"

#include <isa-l/crc.h>

#include <memory>

#include "base/checksum.h"
#include "base/format.h"
#include "base/record_metadata.h"
#include "gateway/kafka/compression.h"

namespace raftd::gateway::kafka {
namespace {

constexpr int32_t kEncodedRecordBytesMin = 7;
/// Converting a batch takes 32 bytes per record, which must fit in the gateway's memory for one step.
constexpr int32_t kBatchRecordsMax = 1 << 18;
constexpr int64_t kOffsetDeltaMax = INT32_MAX - 1;  // clients add 1 in 32 bits

uint32_t batch_crc(std::string_view batch) {
    const std::string_view covered = batch.substr(BatchHeader::kCrcEnd);
    return ~crc32_iscsi(reinterpret_cast<unsigned char*>(const_cast<char*>(covered.data())),
                        static_cast<int>(covered.size()), ~0u);
}

/// Returns the largest body that a batch with a single record may have.
uint64_t body_bytes_max(const client::Limits& limits) {
    return std::max(limits.batch_bytes_max, body_bytes_for(1, limits.record_bytes_max));
}

Failure large_batch_failure(const client::Limits& limits) {
    return {ErrorCode::message_too_large,
            fmt::format("the uncompressed batch exceeds batch_bytes_max ({})", limits.batch_bytes_max)};
}

Failure large_value_failure(uint64_t bytes, const client::Limits& limits) {
    return {ErrorCode::message_too_large,
            fmt::format("a value of {} bytes exceeds record_bytes_max ({}), which max.message.bytes does not raise",
                        bytes, limits.record_bytes_max)};
}

Failure check_header(std::string_view encoded, const BatchHeader& header) {
    if (encoded.size() > BatchHeader::kMagicOffset && header.magic < 2)
        return {ErrorCode::unsupported_for_message_format, "message formats before Kafka 0.11 are not supported"};

    const int64_t bytes = int64_t{header.length} + int64_t{BatchHeader::kLengthEnd};
    if (bytes < int64_t{BatchHeader::kBytes} || bytes > std::ssize(encoded) || header.magic != 2)
        return {ErrorCode::corrupt_message, "the record batch is truncated or has an invalid header"};
    if (bytes < std::ssize(encoded))
        return {ErrorCode::invalid_record, "a request may have only one record batch for each partition"};
    if (header.crc != batch_crc(encoded)) return {ErrorCode::corrupt_message, "the record batch has a wrong checksum"};

    if ((header.attributes & (BatchHeader::kTransactional | BatchHeader::kControl)) != 0)
        return {ErrorCode::transactional_id_authorization_failed, "transactions are not supported"};
    if (header.record_count <= 0 || header.last_offset_delta != header.record_count - 1)
        return {ErrorCode::invalid_record, "the record count does not match the last offset"};
    if (header.producer_id >= 0 && (header.producer_epoch < 0 || header.base_sequence < 0))
        return {ErrorCode::invalid_record, "the batch has a producer ID, but no epoch or sequence number"};
    return {};
}

/// Removes the record with `offset_delta` from `input`, appends its metadata to `items`, and returns its value. Adds
/// the record to the summary of `decoded`. Returns std::nullopt if the record is malformed.
std::optional<std::string_view> take_record(std::string_view& input, int32_t offset_delta, std::string& items,
                                            DecodedBatch& decoded) {
    std::optional<std::string_view> record, value;
    if (!take_nullable(input, record) || !record || record->empty()) return std::nullopt;
    std::string_view rest = record->substr(1);  // skips the unused attributes

    RecordMetadata metadata;
    const std::optional<uint64_t> time = take_varint(rest);
    if (!time || take_varint(rest) != to_zigzag(offset_delta)) return std::nullopt;
    if (!take_nullable(rest, metadata.key) || !take_nullable(rest, value)) return std::nullopt;

    const std::optional<uint64_t> header_count = take_varint(rest);
    for (metadata.headers = rest; !rest.empty(); ++metadata.header_count)
        if (!take_header(rest)) return std::nullopt;
    if (header_count != to_zigzag(metadata.header_count)) return std::nullopt;

    metadata.time_delta_ms = from_zigzag(*time);
    metadata.is_null = !value;

    BatchSummary& summary = decoded.summary;
    summary.lacks_key |= !metadata.key;
    if ((decoded.header.attributes & BatchHeader::kCompressionMask) != 0)
        summary.compressed_record_bytes_max = std::max<uint64_t>(summary.compressed_record_bytes_max, record->size());
    if (const int64_t time_ms =
            record_time_ms(metadata, decoded.header.base_time_ms, static_cast<uint64_t>(kNoProducerTime));
        time_ms != kNoProducerTime) {
        summary.time_min_ms = std::min(summary.time_min_ms, time_ms);
        summary.time_max_ms = std::max(summary.time_max_ms, time_ms);
    }

    metadata.encode(items);
    return value.value_or("");
}

/// Returns a hash of the values, keys and headers of the records in `batch`, whose metadata items are `items`.
uint32_t hash_contents(const client::EncodedBatch& batch, std::span<const ByteView> values,
                       std::span<const ByteView> items) {
    uint64_t value_bytes = 0;
    for (ByteView value : values) value_bytes += value.size();
    uint64_t hash = checksum(
        batch.frame.view().subspan(client::EncodedBatch::kHeaderBytes, body_bytes_for(values.size(), value_bytes)),
        values.size());

    for (ByteView item : items) {
        std::string_view rest = as_text(item);
        take_varint(rest);  // the timestamp
        hash = checksum(as_bytes(rest), hash);
    }
    return static_cast<uint32_t>(hash);
}

std::optional<DecodedBatch> convert_records(const BatchHeader& header, std::string_view input) {
    if (header.record_count > std::ssize(input) / kEncodedRecordBytesMin) return std::nullopt;

    std::vector<ByteView> values, metadata;
    values.reserve(static_cast<size_t>(header.record_count));
    metadata.reserve(values.capacity());
    DecodedBatch decoded{.header = header};
    std::string items;
    items.reserve(input.size());  // an item is smaller than its record, so the views stay valid

    for (int32_t i = 0; i < header.record_count; ++i) {
        const size_t start = items.size();
        const std::optional<std::string_view> value = take_record(input, i, items, decoded);
        if (!value) return std::nullopt;
        values.push_back(as_bytes(*value));
        metadata.push_back(as_bytes(std::string_view(items).substr(start)));
    }
    if (!input.empty()) return std::nullopt;

    decoded.batch = client::EncodedBatch::encode(values, metadata, header.base_time_ms);
    if (header.producer_id >= 0) decoded.content_tag = hash_contents(decoded.batch, values, metadata);
    return decoded;
}

constexpr int64_t kRecordAttributes = 0;

// Timestamps come from clients, so their sums and differences may overflow.
int64_t add_times(int64_t a, int64_t b) {
    return static_cast<int64_t>(static_cast<uint64_t>(a) + static_cast<uint64_t>(b));
}
int64_t subtract_times(int64_t a, int64_t b) {
    return static_cast<int64_t>(static_cast<uint64_t>(a) - static_cast<uint64_t>(b));
}

std::string encode_varints(std::initializer_list<int64_t> numbers) {
    std::string encoded;
    for (const int64_t number : numbers) put_varint(encoded, to_zigzag(number));
    return encoded;
}

}  // namespace

uint64_t decoded_bytes_max(std::string_view encoded, const client::Limits& limits) {
    BatchHeader header;
    Codec::decoder(encoded)(header);
    const bool is_compressed = (header.attributes & BatchHeader::kCompressionMask) != 0;
    return client::EncodedBatch::kHeaderBytes +
           std::min(body_bytes_max(limits), is_compressed ? UINT64_MAX : encoded.size());
}

DecodedBatch decode_batch(std::string_view encoded, const client::Limits& limits) {
    BatchHeader header;
    Codec::decoder(encoded)(header);
    if (Failure failure = check_header(encoded, header); failure.code != ErrorCode::none) return {std::move(failure)};

    std::string_view records = encoded.substr(BatchHeader::kBytes);
    std::unique_ptr<char[]> buffer;
    if (const auto compression = static_cast<Compression>(header.attributes & BatchHeader::kCompressionMask);
        compression != Compression::none) {
        buffer = std::make_unique_for_overwrite<char[]>(body_bytes_max(limits));
        std::span<char> output(buffer.get(), body_bytes_max(limits));
        const ErrorCode code = decompress(compression, records, output);
        if (code == ErrorCode::message_too_large) return {large_batch_failure(limits)};
        if (code != ErrorCode::none) return {{code, "cannot decompress the record batch"}};
        records = {output.data(), output.size()};
    }

    if (records.size() > body_bytes_max(limits)) return {large_batch_failure(limits)};
    if (header.record_count > kBatchRecordsMax && header.record_count <= std::ssize(records) / kEncodedRecordBytesMin)
        return {{ErrorCode::message_too_large, fmt::format("a batch may have at most {} records", kBatchRecordsMax)}};

    std::optional<DecodedBatch> decoded = convert_records(header, records);
    if (!decoded)
        return {{ErrorCode::invalid_record, "a record is malformed, or the counts or offsets are inconsistent"}};

    const client::EncodedBatch& batch = decoded->batch;
    if (batch.record_bytes_max > limits.record_bytes_max) return {large_value_failure(batch.record_bytes_max, limits)};
    if (batch.body_bytes() > (batch.count == 1 ? body_bytes_max(limits) : limits.batch_bytes_max))
        return {large_batch_failure(limits)};

    decoded->summary.bytes = encoded.size();
    return std::move(*decoded);
}

void seal_batch(BatchHeader header, std::string& batch) {
    header.length = static_cast<int32_t>(batch.size() - BatchHeader::kLengthEnd);
    std::string encoded;
    Codec::encoder(encoded)(header);
    batch.replace(0, encoded.size(), encoded);
    patch_int32(batch, BatchHeader::kCrcEnd - 4, batch_crc(batch));
}

bool RecordBatchWriter::try_add(const client::StreamRecord& record, int64_t offset, uint64_t bytes_max) {
    const std::optional<RecordMetadata> decoded = RecordMetadata::decode(record.metadata);
    const RecordMetadata metadata = decoded.value_or(RecordMetadata());
    const int64_t time_ms = record_time_ms(decoded, record.base_time_ms, record.timestamp_ms);

    if (bytes_.empty()) header_ = {.base_offset = offset, .base_time_ms = time_ms};
    const int64_t offset_delta = offset - header_.base_offset;
    if (offset_delta > kOffsetDeltaMax) return false;

    const int64_t time_delta = subtract_times(time_ms, header_.base_time_ms);
    const std::string_view key = metadata.key.value_or(""), value = as_text(record.data);
    const std::string before_key =
        encode_varints({kRecordAttributes, time_delta, offset_delta, metadata.key ? std::ssize(key) : -1});
    const std::string before_value = encode_varints({metadata.is_null && value.empty() ? -1 : std::ssize(value)});
    const std::string before_headers = encode_varints({metadata.header_count});
    const std::string_view parts[] = {before_key, key, before_value, value, before_headers, metadata.headers};

    uint64_t record_bytes = 0;
    for (std::string_view part : parts) record_bytes += part.size();
    const std::string length = encode_varints({static_cast<int64_t>(record_bytes)});
    const uint64_t start = std::max(bytes_.size(), BatchHeader::kBytes), end = start + length.size() + record_bytes;
    if (end > bytes_max) return false;

    bytes_.resize(end);
    char* out = std::copy_n(length.data(), length.size(), bytes_.data() + start);
    for (std::string_view part : parts) out = std::copy_n(part.data(), part.size(), out);

    header_.last_offset_delta = static_cast<int32_t>(offset_delta);
    ++header_.record_count;
    header_.max_time_ms = std::max(header_.max_time_ms, time_ms);
    return true;
}

int64_t RecordBatchWriter::skip(int64_t begin, int64_t end) {
    if (bytes_.empty()) {
        header_ = {.base_offset = begin, .base_time_ms = -1, .max_time_ms = -1};
        bytes_.resize(BatchHeader::kBytes);
    }
    header_.last_offset_delta = static_cast<int32_t>(std::min(end - 1 - header_.base_offset, kOffsetDeltaMax));
    return header_.base_offset + header_.last_offset_delta + 1;
}

std::string RecordBatchWriter::finish() {
    if (!bytes_.empty()) seal_batch(header_, bytes_);
    return std::move(bytes_);
}

BatchSplitter::BatchSplitter(std::string_view batch) : records_(batch.substr(BatchHeader::kBytes)) {
    Codec::decoder(batch)(header_);
}

BatchSplitter::Record BatchSplitter::peek() const {
    std::string_view rest = records_;
    std::optional<std::string_view> record;
    take_nullable(rest, record);
    std::string_view contents = record.value().substr(1);  // skips the attributes
    const int64_t time_ms = add_times(header_.base_time_ms, from_zigzag(take_varint(contents).value()));
    const int64_t offset = header_.base_offset + from_zigzag(take_varint(contents).value());
    return {offset, time_ms, contents, records_.size() - rest.size()};
}

BatchHeader BatchSplitter::take(int64_t end, size_t bytes_max, std::string& records) {
    const Record first = peek();
    BatchHeader part{.base_offset = first.offset, .attributes = header_.attributes, .base_time_ms = first.time_ms};
    records.clear();

    while (has_records()) {
        const Record record = peek();
        const bool fits = record.offset < end && records.size() + record.contents.size() <= bytes_max;
        if (!fits && part.record_count != 0) return part;

        part.last_offset_delta = static_cast<int32_t>(record.offset - part.base_offset);
        part.max_time_ms = std::max(part.max_time_ms, record.time_ms);
        ++part.record_count;

        const std::string prefix = encode_varints(
            {kRecordAttributes, subtract_times(record.time_ms, part.base_time_ms), part.last_offset_delta});
        put_varint(records, to_zigzag(std::ssize(prefix) + std::ssize(record.contents)));
        records.append(prefix).append(record.contents);
        records_.remove_prefix(record.encoded_bytes);
    }

    part.last_offset_delta = static_cast<int32_t>(header_.base_offset + header_.last_offset_delta - part.base_offset);
    return part;
}

}  // namespace raftd::gateway::kafka
