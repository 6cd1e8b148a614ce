#include "client/part_encoder.h"

namespace raftd::client {

void PartEncoder::add(const Scope& topic, ByteView data, ByteView item) {
    // One topic may be named both with and without its ID. join() refuses two different IDs.
    const bool has_same_name = topic.name() == topic_.name() && topic.is_topic() == topic_.is_topic() &&
                               topic.is_partition() == topic_.is_partition();
    const bool has_other_id = topic.id() != kNoTopic && topic_.id() != kNoTopic && topic.id() != topic_.id();
    if (!has_same_name || has_other_id) encode_pending();
    if (records_.empty() || topic_.id() == kNoTopic) topic_ = topic;

    records_.push_back(data);
    items_.push_back(item);
}

std::vector<EncodedBatch> PartEncoder::finish() {
    encode_pending();
    return std::move(parts_);
}

void PartEncoder::encode_pending() {
    if (records_.empty()) return;

    EncodedBatch& part = parts_.emplace_back(EncodedBatch::encode(records_, items_));
    part.topic = topic_.text();
    part.expected_topic_id = topic_.id();
    if (topic_.is_topic() && part.topic.empty())
        part.problem = std::make_shared<const Error>(check_topic_name(part.topic).error());
    records_.clear();
    items_.clear();
}

}  // namespace raftd::client
