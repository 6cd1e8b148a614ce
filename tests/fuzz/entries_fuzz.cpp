// Fuzzes the parsing of concatenated entries, as they arrive from a peer, a file or a tail stream.
#include "base/record_metadata.h"

using namespace raftd;

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
    EntryCursor cursor(ByteView(reinterpret_cast<const std::byte*>(data), size));
    LogPoint at;
    while (const EntryHeader* header = cursor.next()) {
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
