#include "cli/records/resume_skipper.h"

#include "base/format.h"
#include "client/part_encoder.h"
#include "view/text.h"

namespace raftd::cli {
namespace {

/// Returns the checksum that `records` have as one append, or std::nullopt if they cannot be one.
std::optional<uint64_t> compute_checksum(const std::vector<view::InputRecord>& records) {
    client::PartEncoder encoder;
    for (const view::InputRecord& record : records) {
        const Scope topic = record.topic.empty() ? Scope() : Scope(record.topic, record.topic_id);
        encoder.add(topic, as_bytes(record.data), as_bytes(record.metadata));
    }

    std::vector<client::EncodedBatch> parts = encoder.finish();
    for (client::EncodedBatch& part : parts) part.topic_id = part.expected_topic_id;
    const Result<client::EncodedBatch> batch = client::EncodedBatch::join(std::move(parts));
    return batch ? std::optional(batch->body_checksum()) : std::nullopt;
}

}  // namespace

ResumeSkipper::ResumeSkipper(uint64_t records, std::vector<client::BatchInfo> batches)
    : records_(records), compared_(records), batches_(std::move(batches)) {
    for (const client::BatchInfo& batch : batches_) compared_ -= std::min<uint64_t>(compared_, batch.count);
    unchecked_ = compared_;
}

std::string ResumeSkipper::describe_shortfall(const std::string& producer) const {
    return fmt::format("{}, but {} has already appended {}", view::format_count(skipped_, "record"), producer,
                       records_);
}

Result<void> ResumeSkipper::skip(ByteView record, ByteView metadata, const Scope& topic) {
    ++skipped_;
    // Only the most recent batches have a checksum. The records before them are skipped unchecked.
    if (skipped_ <= compared_ || batches_.empty()) return {};

    partial_batch_.push_back({std::string(as_text(record)), std::string(as_text(metadata)), topic.name(), topic.id()});
    const client::BatchInfo& expected = batches_.back();
    if (partial_batch_.size() < expected.count) return {};

    if (compute_checksum(partial_batch_) != expected.body_checksum) {
        // The checksum covers the topics' IDs, so it does not show which of the two differs.
        const auto has_topic = [](const view::InputRecord& seen) { return !seen.topic.empty(); };
        const bool involves_topic =
            std::ranges::any_of(partial_batch_, has_topic) || expected.first_position != Position{};
        const char* or_topic = involves_topic ? ", or the topic is not the same" : "";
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
