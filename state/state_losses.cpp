// Finds the records that an entry takes from topics, and gives that loss a stamp (state/loss_stamps.h). A topic gets a
// new stamp only if it has really lost a record. Its floor also rises between its records, which must not stop a reader
// that has accepted the earlier losses. Read next: daemon/tails/pattern_tail.h.
#include <utility>

#include "state/state.h"

namespace raftd::state {
namespace {

constexpr uint64_t kLossLookupWork = 3;  // in the unit of ApplyResult::work

}  // namespace

Loss State::loss_of(const NamedTopic& topic, Lsn trim_point) const {
    return retention_.loss_stamps().find(topic.record.id, topic_retention_.find_start(topic, trim_point).loss_end);
}

/// Makes later stamps exceed every number that a reader may have accepted so far. Returns the cost.
uint64_t State::pass_earlier_losses() {
    if (feature_level_ < kLossStampsLevel) return 0;

    LossStamps& stamps = retention_.loss_stamps();
    stamps.pass(trim_point());
    stamps.pass(retention_.deleted_topics().find_loss(Pattern::parse("*").value(), {.stop = point_.lsn_next}).end);
    for (const auto& [name, cursor] : retention_.cursors().of_log()) stamps.pass(cursor.read().accepted_loss);

    // The next batch of a topic without live records moves the floor to the topic's present end.
    return topics_.visit({}, [&](const NamedTopic& topic) {
        const bool is_empty = live_range_of(topic.details, trim_point()).empty();
        stamps.pass(is_empty ? topic.details.end_lsn : loss_end_of(topic, trim_point()));
    });
}

/// Stamps the losses of the topics whose floors have risen, none of them beyond `floor_max`. Returns the cost.
uint64_t State::stamp_losses(std::span<const RaisedFloor> floors, Lsn floor_max) {
    if (feature_level_ < kLossStampsLevel) return 0;

    // A loss that ends after the latest stamp is its own stamp.
    LossStamps& stamps = retention_.loss_stamps();
    std::vector<TopicId> stamped;
    uint64_t work = 0;
    for (const RaisedFloor& floor : floors) {
        if (floor.previous >= stamps.latest()) continue;
        const Lsn end = topic_retention_.find_start(topics_.describe(floor.topic).value(), trim_point()).loss_end;
        if (end > floor.previous && end <= stamps.latest()) stamped.push_back(floor.topic);
        work += kLossLookupWork;
    }
    stamps.stamp(std::move(stamped));

    // The end of a loss can still rise as far as the floor, when the topic gives up a position mark.
    stamps.pass(floor_max);
    return work;
}

/// Stamps the losses of a trim of the log, which has moved the trim point from `previous`. Returns the cost.
uint64_t State::stamp_log_trim(Lsn previous) {
    // If the previous trim was the latest loss, the new losses end after all stamps, and no topic needs a visit.
    std::vector<RaisedFloor> floors;
    uint64_t work = 0;
    if (previous < retention_.loss_stamps().latest())
        work = topics_.visit({}, [&](const NamedTopic& topic) {
            const LsnRange live = live_range_of(topic.details, previous);
            const bool has_risen = !live.empty() && live.begin < live_range_of(topic.details, trim_point()).begin;
            if (has_risen) floors.push_back({topic.record.id, live.begin});
        });
    return work + stamp_losses(floors, trim_point());
}

/// Describes and stamps the losses of the topics `ids`, which the entry `at` is about to delete.
std::vector<DeletedTopic> State::stamp_deletion(std::span<const TopicId> ids, Index at) {
    LossStamps& stamps = retention_.loss_stamps();
    const Lsn next_stamp = stamps.latest() + 1;
    std::vector<DeletedTopic> deleted;
    for (const TopicId id : ids) {
        const NamedTopic topic = topics_.describe(id).value();
        const TopicDetails& details = topic.details;
        if (details.end_lsn == Lsn{}) continue;
        deleted.push_back({std::string(topic.name), details.begin_lsn, details.end_lsn, at, details.end_lsn});
        if (feature_level_ < kLossStampsLevel) continue;

        // A topic that has started anew has lost records before its `begin_lsn`.
        DeletedTopic& last = deleted.back();
        if (details.first_lsn != Lsn{} && details.first_lsn <= details.begin_lsn) last.begin = Lsn{1};
        const bool has_records = !live_range_of(details, trim_point()).empty();
        last.stamp = has_records ? std::max(last.end, next_stamp) : stamps.find(id, last.end).stamp;
        stamps.pass(last.stamp);
    }
    return deleted;
}

}  // namespace raftd::state
