// Generates random entries of every kind for the replicated state, including entries that no leader would
// create.
#pragma once

#include "base/random.h"
#include "tests/support/state_log.h"

namespace raftd::daemon {

/// Returns a random trim, retention policy change, cursor change or checkpoint chunk.
inline LoggedEntry random_retention_entry(StateLog& log, const state::State& state, Random& random) {
    const state::RetentionState& retained = state.retention();
    const uint64_t end = raw(log.end.lsn_next), first = raw(state.trim_point());
    const uint64_t lsn = first + random.below(end - first + 3);
    const std::string name = "c" + std::to_string(random.below(6));
    const state::Checkpoint* upload = nullptr;
    if (!retained.checkpoints().all().empty() && random.below(8) != 0) {
        auto at = retained.checkpoints().all().begin();
        std::advance(at, static_cast<std::ptrdiff_t>(random.below(retained.checkpoints().all().size())));
        upload = &at->second;
    }
    switch (random.below(12)) {
        case 0:
        case 1: return log.trim(std::max<uint64_t>(1, random.below(3) == 0 ? lsn : first + random.below(5)));
        case 2: {
            pb::RetentionChange change;
            if (random.below(2) == 0) change.set_bytes(random.below(9000));
            if (random.below(2) == 0) change.set_records(random.below(90));
            return log.change_retention(change);
        }
        case 3: return log.set_cursor(name, std::max<uint64_t>(lsn, 1), true, random.below(3) * random.below(4000));
        case 4: return log.set_cursor(name, std::max<uint64_t>(lsn, 1));
        case 5: return log.advance_cursor(name, std::max<uint64_t>(lsn, 1));
        case 6: return log.remove_cursor(name);
        case 7: return log.put_checkpoint(std::max<uint64_t>(lsn, 2) - 1, 10 + random.below(3) * 10, 0, 10);
        case 8: return log.put_checkpoint(std::max<uint64_t>(lsn, 2) - 1, 0, 0, 0);
        default:
            if (upload == nullptr) return log.put_checkpoint(lsn, random.below(40), random.below(40), random.below(20));
            return log.put_checkpoint(raw(upload->upto), upload->size,
                                      random.below(4) == 0 ? random.below(40) : upload->received, 10);
    }
}

/// Returns a random rule or change of settings.
inline pb::Request random_policy_change(TopicId topic, Random& random) {
    pb::Request request;
    if (random.below(2) == 0) {
        pb::TopicSettings& settings = *request.mutable_change_settings()->mutable_settings();
        request.mutable_change_settings()->set_topic(raw(topic));
        settings.set_cleanup(static_cast<pb::TopicSettings::Cleanup>(random.below(4)));
        settings.set_retention_ms(random.below(3) * 100);
        settings.set_tombstone_ms(random.below(100));
        settings.set_compaction_lag_ms(random.below(2) * 50);
        return request;
    }
    const char* const patterns[] = {"*", "t*", "t0", "t1"};
    const pb::RuleChange::Op ops[] = {pb::RuleChange::SET,    pb::RuleChange::SET,    pb::RuleChange::REMOVE,
                                      pb::RuleChange::REMOVE, pb::RuleChange::RESUME, pb::RuleChange::PAUSE};
    pb::RuleChange& rule = *request.mutable_change_rule();
    rule.set_op(ops[random.below(std::size(ops))]);
    rule.set_pattern(patterns[random.below(std::size(patterns))]);
    rule.set_age_ms(random.below(3) * 100);
    rule.set_tombstone_ms(random.below(2) * 20);
    rule.set_bytes_max(random.below(2));
    return request;
}

/// Returns a random entry that concerns topics, their retention or cleaning.
inline LoggedEntry random_topic_entry(StateLog& log, const state::State& state, Random& random) {
    const std::string name = "t" + std::to_string(random.below(4));
    const state::TopicRecord* topic = state.topics().find(name);
    const uint64_t lsn = random.below(raw(log.end.lsn_next) + 3), index = random.below(raw(log.end.index) + 3);
    pb::Request request;
    if (topic == nullptr) {
        request.mutable_create_topics()->add_names(name);
        return log.add_request(request);
    }
    switch (random.below(24)) {
        case 0: request.mutable_delete_topics()->add_topics()->set_id(raw(topic->id)); break;
        case 1:
        case 2: request = random_policy_change(topic->id, random); break;
        case 3:
            request.mutable_trim_topic()->set_topic(raw(topic->id));
            request.mutable_trim_topic()->set_before(random.below(raw(topic->next_position) + 2));
            request.mutable_trim_topic()->set_lsn(lsn);
            request.mutable_trim_topic()->set_bytes_max(random.below(2));
            break;
        case 4:
            request.mutable_keep()->mutable_expire()->set_age_ms(random.below(300));
            request.mutable_keep()->mutable_expire()->set_before(lsn);
            break;
        case 5: request.mutable_erase()->set_before(lsn); break;
        case 6: request.mutable_keep()->mutable_end_purge()->set_purged_at(index); break;
        case 7: {
            const auto& checkpoints = state.retention().checkpoints().all();
            request.mutable_delete_checkpoint()->set_id(checkpoints.empty() ? index : checkpoints.rbegin()->first);
            break;
        }
        case 8: return log.advance(Index{index});
        case 9: return log.advance(log.end.index);
        case 10:
        case 11: return log.clean(index, random.below(3) == 0);
        case 12: {
            pb::Clean::Lag& lag = *request.mutable_keep()->mutable_clean()->add_lags();
            lag.set_lag_ms(random.below(100));
            lag.set_before(lsn);
            break;
        }
        default: return log.topic_records(*topic, 1 + static_cast<uint32_t>(random.below(3)));
    }
    return log.add_request(request);
}

inline LoggedEntry random_entry(StateLog& log, const state::State& state, Random& random) {
    log.now_ms += random.below(40);
    if (random.below(20) == 0) log.term = log.term + 1;
    auto random_id = [&]() -> uint64_t {
        const auto& all = state.producers().all();
        if (all.empty() || random.below(10) == 0) return random.below(raw(log.end.index) + 3);
        auto at = all.begin();
        std::advance(at, static_cast<std::ptrdiff_t>(random.below(all.size())));
        return at->first;
    };
    if (random.below(6) == 0) return random_retention_entry(log, state, random);
    if (random.below(6) == 0) return random_topic_entry(log, state, random);
    uint64_t id = random_id();
    const state::Producer* producer = state.producers().find(id);
    uint32_t epoch = producer != nullptr && random.below(10) != 0 ? producer->epoch : 1;
    switch (random.below(20)) {
        case 0:
            return log.open_producer(random.below(2) == 0 ? "" : "n" + std::to_string(random.below(5)),
                                     random.below(3) == 0 ? state.producers().find_idle(
                                                                {log.time_before(state.limits().producer_idle_ms)}, 3)
                                                          : std::vector<uint64_t>{});
        case 1: return log.open_producer({}, {}, id);
        case 2: return id == 0 ? log.open_producer() : log.close_producer(id, epoch);
        case 3: return log.change_members({1, 2, 3 + random.below(30)});
        case 4: return log.add(EntryKind::noop, {});
        case 5: {
            std::vector<std::byte> body(random.below(200));
            for (std::byte& byte : body) byte = static_cast<std::byte>(random.below(4));
            EntryHeader draft{};
            draft.producer = random.below(3) * random.next();
            draft.sequence = random.next();
            draft.producer_epoch = static_cast<uint32_t>(random.next());
            return log.add(EntryKind{static_cast<uint8_t>(2 + random.below(4))}, body, draft);
        }
        default: {
            uint64_t sequence = producer != nullptr ? producer->last_sequence + 1 : 1;
            if (random.below(20) == 0) sequence += random.below(5) - 2;
            if (id == 0) sequence = 0;  // Without a producer, the field would announce more batches.
            return log.batch(id, epoch, sequence, 1 + static_cast<uint32_t>(random.below(3)));
        }
    }
}

}  // namespace raftd::daemon
