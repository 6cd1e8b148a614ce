#include "sim/actors/key_requests.h"

#include "sim/actors/topic_reader.h"

namespace raftd::sim {
namespace {

constexpr uint64_t kRareKeys = 10;

/// Returns a number below `count` that is usually one of the last three.
uint64_t random_recent(Random& random, uint64_t count) {
    return count - 1 - random.below(random.chance(0.5) ? std::min<uint64_t>(count, 3) : count);
}

}  // namespace

KeyedAccess find_limited_access(const KeyedAppend& append) {
    const auto is_unwritable = [](const KeyedAppend::Record& record) { return !record.topic.starts_with('t'); };
    const auto is_hidden = [](const KeyedAppend::Condition& condition) { return !may_limited_read(condition.topic); };

    // Every writer of the first record's topic may test that topic's IDs.
    return {.may_use_id = !is_unwritable(append.records.front()),
            .may_read_keys = std::ranges::none_of(append.conditions, is_hidden),
            .may_write = std::ranges::none_of(append.records, is_unwritable)};
}

const KeyedAppend& KeyRequests::next_append(Random& random) {
    const KeyedAppend* earlier = with_ids_.empty() ? nullptr : with_ids_[random_recent(random, with_ids_.size())];
    if (earlier != nullptr && random.chance(0.2)) return *earlier;

    KeyedAppend append;
    for (uint64_t count = random.chance(0.6) ? 1 : random.between(2, 4); count > 0; --count) {
        KeyedAppend::Record record{random_topic_name(random, topic_count_), random_key(random), random.chance(0.25)};
        if (random.chance(0.08)) record.topic.clear();
        append.records.push_back(std::move(record));
    }

    // An earlier ID is either reused in its topic, or is new to another one.
    if (random.chance(0.35)) append.id = fmt::format("id{:x}", random.next());
    if (earlier != nullptr && random.chance(0.1)) {
        append.id = earlier->id;
        if (random.chance(0.8)) append.records.front().topic = earlier->records.front().topic;
    }

    // Conditions usually name the keys that the append writes, and each key only once.
    std::set<std::pair<std::string, std::string>> keys;
    const double share = append.id.empty() ? 0.75 : 0.25;
    for (const KeyedAppend::Record& record : append.records)
        if (!record.topic.empty() && random.chance(share)) keys.emplace(record.topic, record.key);
    if (random.chance(0.15)) {
        const std::string topic = random_topic_name(random, topic_count_);
        keys.emplace(topic, random_key(random));
    }
    for (const auto& [topic, key] : keys) append.conditions.push_back(make_condition(random, topic, key));

    const KeyedAppend& added = checker_.add(std::move(append));
    if (!added.id.empty()) with_ids_.push_back(&added);
    return added;
}

const KeyedAppend& KeyRequests::make_rival(const KeyedAppend& append) { return checker_.add(append); }

/// The other clients use keys that repeat the letter `k`.
std::string KeyRequests::random_key(Random& random) const {
    if (random.chance(0.5)) return fmt::format("r{}", random.below(kRareKeys));
    if (random.chance(0.5)) return "hot";
    return std::string(random.below(random.chance(0.7) ? 3 : 30), 'k');
}

/// A false condition names a version that a wrong index would report: an earlier record, a dead one, or none.
KeyedAppend::Condition KeyRequests::make_condition(Random& random, std::string topic, std::string key) const {
    const KeyHistory& history = checker_.history();
    Lsn version = history.version(topic, key);

    std::vector<Lsn> lsns;
    for (const auto& [id, known] : history.retention().topics().all())
        if (known.name == topic) std::ranges::copy(history.records_of(id, key), std::back_inserter(lsns));
    if (!lsns.empty() && random.chance(version == Lsn{} ? 0.4 : 0.15))
        version = random.chance(0.4) ? lsns.back() : lsns[random_recent(random, lsns.size())];
    if (random.chance(0.08)) version = {};
    return {std::move(topic), std::move(key), version};
}

KeyReadRequest KeyRequests::next_read(Random& random) const {
    static constexpr std::array kKeyPatterns = {"*", "t*", "t1*"};
    KeyReadRequest request{random_topic_name(random, topic_count_), random_key(random)};
    if (random.chance(0.3)) request.scope = kKeyPatterns[random.below(kKeyPatterns.size())];
    request.is_linearizable = random.chance(0.8);

    if (random.chance(0.4)) {
        request.from = Location::last(random.chance(0.6) ? 1 : random.between(2, 5));
        return request;
    }

    const uint64_t end = raw(checker_.history().lsn_end());
    const Lsn start{random.between(1, end)};
    if (random.chance(0.4)) request.from = start;
    if (random.chance(0.2)) request.to = Lsn{random.between(raw(start), end)};
    return request;
}

KeyReadRequest KeyRequests::next_plain_read(Random& random) const {
    static constexpr std::array kPlainScopes = {"", "t*", "t1*", "t1*"};
    KeyReadRequest request{.scope = {}, .is_linearizable = random.chance(0.5)};
    if (random.chance(0.4)) {
        request.scope = random_topic_name(random, topic_count_);
        request.from = Location::last(20);
        return request;
    }

    const Lsn end = checker_.history().lsn_end();
    request.scope = kPlainScopes[random.below(kPlainScopes.size())];
    request.from = end - random.below(std::min<uint64_t>(raw(end), random.chance(0.8) ? 40 : 400));
    return request;
}

}  // namespace raftd::sim
