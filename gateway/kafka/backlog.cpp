#include "gateway/kafka/backlog.h"

#include "base/check.h"
#include "base/kafka_numbers.h"

namespace raftd::gateway::kafka {
namespace {

std::vector<Backlog::Partition> sort_by_topic(std::vector<Backlog::Partition> partitions) {
    std::ranges::sort(partitions, {}, &Backlog::Partition::topic);
    return partitions;
}

client::TailRequest make_backlog_request(const client::Session& session, std::span<const Backlog::Partition> partitions,
                                         uint64_t window_bytes) {
    // A member's gateway reads from that member, so that a consumer of all partitions costs each member one pass.
    client::TailRequest request{.window_bytes = window_bytes,
                                .prefers_first_endpoint = !session.options().starts_at_random_endpoint};
    CHECK(!partitions.empty() && partitions.size() <= proto::kTopicSetSizeMax);
    if (partitions.front().topic == kNoTopic) {
        CHECK_EQ(partitions.size(), 1u);
        request.from = partitions.front().first;
        request.allow_gaps = true;
        return request;
    }

    for (const Backlog::Partition& partition : partitions) request.topics.push_back({partition.topic, partition.first});
    return request;
}

}  // namespace

const client::StreamRecord* Lookahead::peek() {
    if (next_ == count_) {
        next_ = 0;
        count_ = session_.tail(id_).next(records_);
    }
    return next_ < count_ ? &records_[next_] : nullptr;
}

Backlog::Backlog(client::Session& session, const Quotas::Usage& usage, std::vector<Partition> partitions,
                 uint64_t window_bytes)
    : partitions_(sort_by_topic(std::move(partitions))),
      tail_(session, usage, make_backlog_request(session, partitions_, window_bytes)) {}

Backlog::Partition* Backlog::find(TopicId topic) {
    const auto found = std::ranges::lower_bound(partitions_, topic, {}, &Partition::topic);
    return found != partitions_.end() && found->topic == topic ? &*found : nullptr;
}

bool Backlog::fill(uint64_t bytes_max) {
    DCHECK(check_invariants());
    if (has_ended_) return true;

    const bool is_log = stream().topics().empty();
    Partition* partition = nullptr;
    while (const client::StreamRecord* record = tail_.peek()) {
        const TopicId topic = is_log ? kNoTopic : record->topic;
        if (partition == nullptr || partition->topic != topic) partition = find(topic);
        if (partition != nullptr && !add(*partition, *record, bytes_max)) return true;
        tail_.pop();
    }

    if (!stream().has_ended()) return false;
    for (Partition& each : partitions_) skip_to_end(each);
    has_ended_ = true;
    return true;
}

bool Backlog::add(Partition& partition, const client::StreamRecord& record, uint64_t bytes_max) {
    const Position position = partition.topic == kNoTopic ? as_position(record.lsn) : record.position;
    const uint64_t other_bytes = bytes_ - partition.batch.size();
    uint64_t limit = bytes_ == 0 ? UINT64_MAX : bytes_max - std::min(bytes_max, other_bytes);
    if (partition.batch.size() != 0) limit = std::min(limit, partition.bytes_max);

    if (bytes_ == 0 && size() == 1) partition.batch.reserve(std::min(partition.bytes_max, stream().queued_bytes()));
    if (!partition.batch.try_add(record, to_offset(position), limit)) return false;
    extent_.add(record.lsn, other_bytes + partition.batch.size() - bytes_);
    bytes_ = other_bytes + partition.batch.size();
    partition.next = position + 1;
    return true;
}

/// Extends the partition's batch over the positions without records at the end of what the tail has received.
void Backlog::skip_to_end(Partition& partition) {
    const client::TopicProgress* progress = find_progress(partition);
    const Position end = progress != nullptr ? progress->next : stream().next_position();
    if (end <= partition.next) return;
    bytes_ -= partition.batch.size();
    partition.next = to_position(partition.batch.skip(to_offset(partition.next), to_offset(end)));
    bytes_ += partition.batch.size();
}

RecordBatchWriter Backlog::take(Partition& partition) {
    bytes_ -= partition.batch.size();
    partition.first = partition.next;
    return std::exchange(partition.batch, {});
}

/// Returns nullptr for the entire log.
const client::TopicProgress* Backlog::find_progress(const Partition& partition) const {
    const std::span<const client::TopicProgress> topics = stream().topics();
    const auto found = std::ranges::lower_bound(topics, partition.topic, {}, &client::TopicProgress::id);
    return found != topics.end() ? &*found : nullptr;
}

Position Backlog::end_of(const Partition& partition) const {
    const client::TopicProgress* progress = find_progress(partition);
    return std::max(partition.next, (progress != nullptr ? progress->last : stream().last_position()) + 1);
}

void Backlog::remove(const Partition& partition) {
    CHECK_EQ(partition.batch.size(), 0u);
    partitions_.erase(partitions_.begin() + (&partition - partitions_.data()));
}

bool Backlog::check_invariants() const {
    CHECK(std::ranges::is_sorted(partitions_, {}, &Partition::topic));
    uint64_t bytes = 0;
    for (const Partition& partition : partitions_) {
        bytes += partition.batch.size();
        CHECK_GE(partition.next, partition.first);
        CHECK_EQ(partition.next > partition.first, partition.batch.size() != 0);
    }
    CHECK_EQ(bytes, bytes_);
    return true;
}

}  // namespace raftd::gateway::kafka
