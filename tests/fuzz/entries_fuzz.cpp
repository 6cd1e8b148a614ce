// Fuzzes the parsing of concatenated entries, as they arrive from a peer, a file or a tail stream, and of
// the drafts of an atomic append.
#include "base/atomic_append.h"
#include "base/checksum.h"
#include "base/compacted_batch.h"
#include "tests/fuzz/require.h"

using namespace raftd;

/// Corrects the checksum of a compacted batch, so that its structure is examined.
static void read_compacted(EntryHeader header, ByteView body) {
    header.body_checksum = header.chain = 0;
    header.body_checksum = checksum(body, checksum(std::as_bytes(std::span(&header, 1))));
    if (check_compacted_batch(header, body) != EntryError::none) return;
    uint32_t count = 0, offset_min = 0;
    for (BatchReader batch(header, body); const auto record = batch.next(); ++count) {
        if (record->offset < offset_min || record->offset >= header.record_count) __builtin_trap();
        offset_min = record->offset + 1;
        RecordMetadata::decode(record->metadata);
    }
    if (count != count_present(header) || count == 0) __builtin_trap();
}

/// Corrects the checksums of the drafts in `body` and of their request, so that their structure is examined.
static void read_drafts(std::vector<std::byte> body) {
    std::vector<Draft> drafts;
    for (EntryCursor cursor(body); const EntryHeader* header = cursor.next();) {
        Draft& draft = drafts.emplace_back(Draft{*header, cursor.body()});
        draft.header.body_checksum = checksum(draft.body);
        std::memcpy(body.data() + cursor.offset() - encoded_bytes(*header), &draft.header, kEntryHeaderBytes);
    }
    const EntryHeader request = make_atomic_header(drafts);
    if (const auto fault = parse_drafts(request, body, drafts)) return require(fault->draft <= drafts.size() + 1);

    // The leader relies on these properties when it proposes the batches.
    require(request.record_count != 0 && request.body_bytes == body.size());
    for (const Draft& draft : drafts) {
        require(draft.header.kind == EntryKind::batch && draft.header.producer == 0 && draft.header.sequence == 0);
        require(draft.has_records() ? check_body(draft.header, draft.body) == EntryError::none : draft.body.empty());
    }
}

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    read_drafts({reinterpret_cast<const std::byte*>(data), reinterpret_cast<const std::byte*>(data) + size});
    EntryCursor cursor(ByteView(reinterpret_cast<const std::byte*>(data), size));
    LogPoint at;
    while (const EntryHeader* header = cursor.next()) {
        if (is_compacted(*header)) read_compacted(*header, cursor.body());
        if (check_header_format(*header) != EntryError::none) return 0;
        if (check_body(*header, cursor.body()) == EntryError::none && header->kind == EntryKind::batch) {
            RecordReader records(*header, cursor.body());
            uint64_t bytes = 0;
            while (auto record = records.next()) bytes += record->size();
            const uint64_t records_end = body_bytes_for(header->record_count, bytes);
            if (records_end > header->body_bytes || (records_end < header->body_bytes) != (header->flags != 0))
                __builtin_trap();
            if (auto metadata = MetadataReader::open(*header, cursor.body())) {
                uint32_t count = 0;
                for (; auto item = metadata->next(); ++count) RecordMetadata::decode(*item);
                if (count != header->record_count) __builtin_trap();
            }
        }
        if (check_continuity(at, *header) != EntryError::none) return 0;
        at = point_after(*header);
    }
    return 0;
}
