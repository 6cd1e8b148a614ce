#include "gateway/kafka/batch_compressor.h"

#include "base/check.h"
#include "base/checksum.h"

namespace raftd::gateway::kafka {
namespace {

/// Fewer bytes of records would gain little. This limit also bounds the calls to a codec for one response.
constexpr size_t kCompressedBytesMin = 512;
/// A batch is larger only if it has one huge record, whose compression would make a step too long.
constexpr size_t kCompressedBytesMax = 4u << 20;
/// Larger parts compress only slightly better, and a part in which a response ends has to be compressed again.
constexpr size_t kPartBytes = 128u << 10;
constexpr uint64_t kPartOverheadBytes = 160;  // estimated

}  // namespace

std::string BatchCompressor::compress(TopicId topic, Compression compression, std::string batch) {
    const bool has_suitable_size = batch.size() >= kCompressedBytesMin && batch.size() <= kCompressedBytesMax;
    if (compression == Compression::none || !has_suitable_size) return batch;

    std::string result, records;
    for (BatchSplitter splitter(batch); splitter.has_records();) {
        const Key key{topic, compression, splitter.next_offset()};
        BatchHeader header = splitter.take(find_end(key), kPartBytes, records);
        const std::string compressed = compress_part(key, key.offset + header.last_offset_delta + 1, records);
        if (!compressed.empty()) header.attributes |= static_cast<int16_t>(compression);

        std::string part(BatchHeader::kBytes, '\0');
        part += compressed.empty() ? records : compressed;
        seal_batch(header, part);
        result += part;
    }

    DCHECK(check_invariants());
    if (result.size() >= batch.size()) return batch;
    return result;
}

/// Returns the offset at which a part that starts at `key` must end, so that it or its successor is in the cache.
int64_t BatchCompressor::find_end(const Key& key) const {
    const auto found = parts_.lower_bound(key);
    if (found == parts_.end()) return INT64_MAX;
    const auto& [next, part] = *found;
    if (next.topic != key.topic || next.compression != key.compression) return INT64_MAX;
    return next.offset == key.offset ? part.end : next.offset;
}

/// Returns the compressed `records`, or an empty string if they should stay uncompressed.
std::string BatchCompressor::compress_part(const Key& key, int64_t end, std::string_view records) {
    if (records.size() < kCompressedBytesMin) return {};

    const uint64_t hash = checksum(as_bytes(records));
    const auto found = parts_.find(key);
    if (found != parts_.end() && found->second.checksum == hash) return found->second.compressed;

    input_bytes_ += records.size();
    std::string compressed = kafka::compress(key.compression, records);
    if (compressed.size() >= records.size()) compressed.clear();
    if (found == parts_.end()) remember(key, {end, hash, compressed});
    return compressed;
}

void BatchCompressor::remember(const Key& key, Part part) {
    const auto memory_of = [](const Part& each) { return kPartOverheadBytes + each.compressed.size(); };
    if (memory_of(part) > bytes_max_) return;

    bytes_ += memory_of(part);
    parts_.emplace(key, std::move(part));
    order_.push_back(key);

    while (bytes_ > bytes_max_) {
        bytes_ -= memory_of(parts_.extract(order_.front()).mapped());
        order_.pop_front();
    }
}

bool BatchCompressor::check_invariants() const {
    CHECK_EQ(order_.size(), parts_.size());
    CHECK_LE(bytes_, bytes_max_);
    CHECK_EQ(bytes_ == 0, parts_.empty());
    return true;
}

}  // namespace raftd::gateway::kafka
