#include "sim/actors/rule_operator.h"

#include <algorithm>

#include "base/kafka_numbers.h"
#include "client/partitions.h"

namespace raftd::sim {
namespace {

/// Returns a size limit from one batch to several archives.
uint64_t random_size_limit(Random& random) { return random.between(100, uint64_t{512} << random.below(8)); }

}  // namespace

void RuleOperator::start_operation(Schedule::Event& event) {
    if (sent_at_ && !client_.is_pending())
        if (const auto response = client_.take_response()) check_response(*response);

    Random random(event.seed);
    request_.Clear();
    const uint64_t choice = patterns_.empty() ? 0 : random.below(20);
    const bool can_raise = cluster_.checker().retention->replayed().feature_level() < feature_level_max();

    if (can_raise && random.chance(0.05)) {
        event.description = "raise the feature level";
        request_.mutable_raise_feature();
    } else if (random.chance(0.25)) {
        event.description = change_settings(random);
    } else if (choice < 10) {
        event.description = change_rule(random);
    } else if (choice < 16) {
        event.description = trim_topic(random);
    } else if (choice < 19) {
        event.description = request_erasure(random);
    } else {
        event.description = "resume";
        request_.mutable_change_rule()->set_op(pb::RuleChange::RESUME);
    }

    if (request_.has_erase() && on_erasure) {
        sent_at_.reset();
        return on_erasure(request_.erase());
    }

    sent_at_ = cluster_.checker().commit_mark();
    client_.restart(cluster_.committed_addresses());
    client_.send(request_);
}

std::string RuleOperator::change_rule(Random& random) {
    static constexpr const char* kPatterns[] = {"t1", "t*", "*", "t1*", "t2", "t2*", "t1:1", "t1:*", "u1", "v*"};
    pb::RuleChange& change = *request_.mutable_change_rule();
    const bool exists = !patterns_.empty() && random.chance(0.6);
    change.set_pattern(exists ? patterns_[random.below(patterns_.size())]
                              : kPatterns[random.below(1 + random.below(std::size(kPatterns)))]);
    std::erase(patterns_, change.pattern());

    if (exists && random.chance(patterns_.empty() ? 0.3 : 0.5)) {
        change.set_op(pb::RuleChange::REMOVE);
        return "remove " + change.pattern();
    }

    patterns_.push_back(change.pattern());
    if (random.chance(0.5)) change.set_age_ms(random.between(1, kShortAgeMaxMs >> random.below(4)));
    if (random.chance(0.1)) change.set_age_ms(3'600'000);  // outlasts the run and any default
    if (random.chance(0.3)) change.set_bytes_max(random_size_limit(random));
    if (compacts_ && random.chance(0.75)) change.set_tombstone_ms(random.between(1, kShortWaitMaxMs));
    // Some rules keep their tombstones forever, as a user's rule does by default.
    if (change.tombstone_ms() % 8 == 7) change.set_tombstone_ms(UINT64_MAX);
    return fmt::format("set {} {} {} {}", change.pattern(), change.age_ms(), change.bytes_max(), change.tombstone_ms());
}

/// Changes some settings of a topic, or creates the topic with them.
std::string RuleOperator::change_settings(Random& random) {
    constexpr uint64_t kAgeStepMs = 512;  // members do not round such short ages
    pb::TopicSettings settings;
    if (random.chance(0.7))
        settings.set_cleanup(static_cast<pb::TopicSettings::Cleanup>(random.below(compacts_ ? 4 : 2)));
    if (random.chance(0.4)) settings.set_retention_ms(random.below(kShortAgeMaxMs / kAgeStepMs) * kAgeStepMs);
    if (random.chance(0.2)) settings.set_retention_ms(random.chance(0.5) ? 0 : UINT64_MAX);
    if (random.chance(0.3)) settings.set_retention_bytes(random_size_limit(random));
    if (random.chance(0.2)) settings.set_retention_bytes(random.chance(0.5) ? 0 : UINT64_MAX);
    if (random.chance(0.6)) settings.set_tombstone_ms(random.below(kShortWaitMaxMs));
    if (random.chance(0.4)) settings.set_compaction_lag_ms(random.chance(0.5) ? 0 : random.below(kShortWaitMaxMs));

    const std::string name = topic_name(random.between(1, name_count_));
    if (const TopicId id = cluster_.checker().topics->find(name); id != kNoTopic) {
        request_.mutable_change_settings()->set_topic(raw(id));
        *request_.mutable_change_settings()->mutable_settings() = settings;
    } else {
        const auto [base, index] = partition_of(name);
        client::add_partition_names(request_, base, static_cast<uint64_t>(index) + 1);
        *request_.mutable_create_topics()->mutable_settings() = settings;
    }
    return fmt::format("settings {} {}", name, settings.ShortDebugString());
}

/// Usually trims only a few records, so that kept files become partly dead. Some trims are beyond the end.
std::string RuleOperator::trim_topic(Random& random) {
    const RetentionChecker& model = *cluster_.checker().retention;
    const std::string name = random_topic_name(random, name_count_);
    const TopicId id = model.topics().find(name);
    if (id == kNoTopic) return change_rule(random);

    const Position first = model.first_position(id, model.committed());
    const uint64_t live = model.topics().at(id).next_position() - first;
    request_.mutable_trim_topic()->set_topic(raw(id));
    request_.mutable_trim_topic()->set_before(raw(first) + random.below(random.chance(0.8) ? live / 4 + 2 : live + 9));
    return "trim " + name;
}

std::string RuleOperator::request_erasure(Random& random) {
    const uint64_t before = random.chance(0.5) ? 0 : random.between(1, raw(cluster_.checker().committed_lsn_end()));
    request_.mutable_erase()->set_before(before);
    request_.mutable_erase()->set_omits_superseded(random.chance(0.2));
    const TopicId topic = cluster_.checker().topics->find(random_topic_name(random, name_count_));
    if (random.chance(0.2)) request_.mutable_erase()->set_topic(raw(topic));
    return "erase " + request_.erase().ShortDebugString();
}

void RuleOperator::check_response(const pb::Response& response) const {
    const RetentionChecker& model = *cluster_.checker().retention;
    const Errc code = static_cast<Errc>(response.error().code());
    if (!request_.has_trim_topic()) {
        if (code == Errc::bad_input) fail_run("a valid request was refused: {}", response.error().message());
        return;
    }

    const TopicId id{request_.trim_topic().topic()};
    const Position before{request_.trim_topic().before()};
    const TopicChecker::Topic& topic = model.topics().at(id);
    if (!response.has_error() && model.first_position(id, model.committed()) < before)
        fail_run("a trim of topic {} before position {} was acknowledged but had no effect", topic.name, before);
    // A trim may fail with `not_found` only if the topic was deleted or the position was beyond its end.
    if (code == Errc::not_found && topic.deleted_at == Index{} && before <= topic.position_at(sent_at_->lsn_end))
        fail_run("a trim of topic {} before position {} failed: {}", topic.name, before, response.error().message());
}

}  // namespace raftd::sim
