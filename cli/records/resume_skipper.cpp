#include "cli/records/resume_skipper.h"

#include "base/format.h"
#include "client/batch.h"
#include "view/text.h"

namespace raftd::cli {

ResumeSkipper::ResumeSkipper(uint64_t records, std::vector<client::BatchInfo> batches)
    : records_(records), compared_(records), batches_(std::move(batches)) {
    for (const client::BatchInfo& batch : batches_) compared_ -= std::min<uint64_t>(compared_, batch.count);
}

std::string ResumeSkipper::describe_shortfall(const std::string& producer) const {
    return fmt::format("{}, but {} has already appended {}", view::format_count(skipped_, "record"), producer,
                       records_);
}

Result<void> ResumeSkipper::skip(ByteView record, ByteView metadata, TopicId topic) {
    ++skipped_;
    // Only the most recent batches have a checksum. The records before them are skipped unchecked.
    if (skipped_ <= compared_ || batches_.empty()) return {};

    if (partial_batch_.empty()) topic_ = topic;
    has_mixed_topics_ |= topic != topic_;
    partial_batch_.push_back({std::string(as_text(record)), std::string(as_text(metadata))});
    const client::BatchInfo& expected = batches_.back();
    if (partial_batch_.size() < expected.count) return {};

    // The batch is complete, so encode it as the client would have, and compare the checksums.
    std::vector<ByteView> values, items;
    for (const view::InputRecord& seen : partial_batch_) {
        values.push_back(as_bytes(seen.data));
        items.push_back(as_bytes(seen.metadata));
    }
    client::EncodedBatch batch = client::EncodedBatch::encode(values, items);
    batch.topic_id = topic_;
    if (has_mixed_topics_ || batch.body_checksum() != expected.body_checksum) {
        // The checksum covers the topic's ID, so it does not show which of the two differs.
        const char* or_topic = has_mixed_topics_ || topic_ != kNoTopic || expected.first_position != Position{}
                                   ? ", or the topic is not the same"
                                   : "";
        if (expected.count == 1)
            return error(Errc::bad_input,
                         fmt::format("record {} of the input differs from the record previously appended at LSN {}{}",
                                     skipped_, expected.first_lsn, or_topic));
        return error(Errc::bad_input, fmt::format("records {} to {} of the input differ from the records "
                                                  "previously appended starting at LSN {}{}",
                                                  compared_ + 1, skipped_, expected.first_lsn, or_topic));
    }

    compared_ = skipped_;
    partial_batch_.clear();
    batches_.pop_back();
    return {};
}

}  // namespace raftd::cli
