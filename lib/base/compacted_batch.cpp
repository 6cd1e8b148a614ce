#include "base/compacted_batch.h"

#include "base/check.h"
#include "base/checksum.h"

namespace raftd {
namespace {

// The producer fields of a compacted batch have other meanings. `producer_epoch` is count_present(), `sequence` is 0,
// and `producer` is the size of the runs that start the body. Each run is a pair of varints: the number of records that
// are missing, and the number that follow. The rest is the body of an ordinary batch.

constexpr uint32_t kSpannedRecordsMax = UINT32_MAX / 4;  // the original body had four bytes for each record

ByteView runs_of(const EntryHeader& header, ByteView body) {
    return body.first(is_compacted(header) ? header.producer : 0);
}
ByteView contents_of(const EntryHeader& header, ByteView body) { return body.subspan(runs_of(header, body).size()); }

/// Returns the header of an ordinary batch whose body would be contents_of().
EntryHeader header_of_contents(EntryHeader header) {
    header.record_count = count_present(header);
    return header;
}

/// Excludes the chain value, which a member replaces for a limited client.
uint64_t checksum_with_header(EntryHeader header, ByteView body) {
    header.body_checksum = header.chain = 0;
    return checksum(body, checksum(std::as_bytes(std::span(&header, 1))));
}

std::string encode_runs(std::span<const BatchRecord> records) {
    std::string runs;
    for (size_t first = 0, end = 0; first < records.size(); first = end) {
        while (end < records.size() && records[end].offset - records[first].offset == end - first) ++end;
        put_varint(runs, records[first].offset - (first == 0 ? 0 : records[first - 1].offset + 1));
        put_varint(runs, end - first);
    }
    return runs;
}

}  // namespace

BatchReader::BatchReader(const EntryHeader& header, ByteView body)
    : runs_(as_text(runs_of(header, body))),
      run_end_(is_compacted(header) ? 0 : header.record_count),
      records_(header_of_contents(header), contents_of(header, body)),
      metadata_(MetadataReader::open(header_of_contents(header), contents_of(header, body))) {}

std::optional<BatchRecord> BatchReader::next() {
    const std::optional<ByteView> data = records_.next();
    if (!data) return std::nullopt;

    if (offset_ == run_end_) {
        offset_ += *take_varint(runs_);
        run_end_ = offset_ + *take_varint(runs_);
    }
    return BatchRecord{static_cast<uint32_t>(offset_++), *data, metadata_ ? *metadata_->next() : ByteView()};
}

uint64_t find_record_time_max(const EntryHeader& batch, ByteView body) {
    int64_t greatest = 0;
    if ((batch.flags & kEntryHasMetadata) == 0 && !is_compacted(batch)) return batch.timestamp_ms;

    BatchReader reader(batch, body);
    while (const std::optional<BatchRecord> record = reader.next())
        greatest = std::max(greatest, record_time_ms(RecordMetadata::decode(record->metadata), reader.base_time_ms(),
                                                     batch.timestamp_ms));
    return static_cast<uint64_t>(greatest);
}

uint64_t weight_of(const EntryHeader& batch) {
    const uint64_t runs_bytes = is_compacted(batch) ? batch.producer : 0;
    return encoded_bytes(batch) - runs_bytes + uint64_t{4} * count_present(batch);
}

std::string encode_compacted_batch(const EntryHeader& batch, std::span<const BatchRecord> records,
                                   int64_t base_time_ms) {
    CHECK(!records.empty());

    std::vector<ByteView> data, metadata;
    uint64_t payload_bytes = 0;
    bool has_metadata = false;
    for (const BatchRecord& record : records) {
        data.push_back(record.data);
        metadata.push_back(record.metadata);
        payload_bytes += record.data.size();
        has_metadata |= !record.metadata.empty();
    }

    const std::string runs = encode_runs(records);
    std::string encoded = std::string(kEntryHeaderBytes, '\0') + runs;
    encoded.resize(encoded.size() + body_bytes_for(data.size(), payload_bytes));
    encode_body(data, std::as_writable_bytes(std::span(encoded)).subspan(kEntryHeaderBytes + runs.size()));
    if (has_metadata) encoded += encode_metadata_block(base_time_ms, metadata);

    // The producer fields describe the runs instead; see the top of this file.
    EntryHeader header = batch;
    header.flags = has_metadata ? kEntryIsCompacted | kEntryHasMetadata : kEntryIsCompacted;
    header.body_bytes = static_cast<uint32_t>(encoded.size() - kEntryHeaderBytes);
    header.producer_epoch = static_cast<uint32_t>(records.size());
    header.sequence = 0;
    header.producer = runs.size();
    header.body_checksum = checksum_with_header(header, as_bytes(encoded).subspan(kEntryHeaderBytes));
    return encoded.replace(0, kEntryHeaderBytes, reinterpret_cast<const char*>(&header), kEntryHeaderBytes);
}

EntryError check_compacted_batch(const EntryHeader& header, ByteView body) {
    if (body.size() != header.body_bytes) return EntryError::truncated;
    if (checksum_with_header(header, body) != header.body_checksum) return EntryError::checksum_mismatch;

    const bool is_compacted_batch = header.kind == EntryKind::batch && header.codec == 0 &&
                                    (header.flags & ~kEntryHasMetadata) == kEntryIsCompacted && header.sequence == 0;
    const bool has_valid_position = (header.topic == kNoTopic) == (header.position == Position{});
    const bool has_valid_counts =
        count_present(header) != 0 && header.record_count <= kSpannedRecordsMax && header.producer <= body.size();
    if (!is_compacted_batch || !has_valid_position || !has_valid_counts) return EntryError::invalid_header;

    // The runs must fit into the original batch, and must account for exactly the records that are present.
    uint64_t spanned = 0, present = 0;
    for (std::string_view runs = as_text(runs_of(header, body)); !runs.empty();) {
        const std::optional<uint64_t> missing = take_varint(runs), following = take_varint(runs);
        if (!missing || !following) return EntryError::invalid_records;
        if (*following == 0 || std::max(*missing, *following) > header.record_count) return EntryError::invalid_records;
        spanned += *missing + *following;
        present += *following;
    }

    const ByteView contents = contents_of(header, body);
    const uint64_t total = records_bytes(count_present(header), contents);
    const bool has_valid_size =
        (header.flags & kEntryHasMetadata) != 0 ? total < contents.size() : total == contents.size();
    return has_valid_size && spanned <= header.record_count && present == count_present(header)
               ? EntryError::none
               : EntryError::invalid_records;
}

}  // namespace raftd
