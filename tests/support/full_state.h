// An applier whose state has every table at its default limit, and the most expensive workload for each kind of entry.
// A unit test counts the work of its turns, and tests/bench/state.cpp measures their CPU time.
#pragma once

#include <functional>

#include "base/features.h"
#include "base/format.h"
#include "base/random.h"
#include "daemon/log/topic_index.h"
#include "proto/gateways.h"
#include "tests/unit/daemon/log_components.h"

namespace raftd::daemon {

/// Fills a state, and then proposes workloads that keep the tables full for as long as possible.
class FullState {
public:
    struct Workload {
        const char* name;
        void (FullState::*propose)();
    };
    /// Returns the workloads in the order in which they must run.
    static std::vector<Workload> workloads() {
        return {{"batches", &FullState::propose_batches},
                {"proxied batches", &FullState::propose_proxied_batches},
                {"proxied evictions", &FullState::propose_proxied_evictions},
                {"cursor updates", &FullState::propose_cursor_updates},
                {"offset commits", &FullState::propose_commits},
                {"gateway changes", &FullState::propose_gateway_changes},
                {"stored groups", &FullState::propose_stored_groups},
                {"token changes", &FullState::propose_token_changes},
                {"trims", &FullState::propose_trims},
                {"rule changes", &FullState::propose_rule_changes},
                {"advances", &FullState::propose_advances},
                {"checkpoint chunks", &FullState::propose_chunks},
                {"membership changes", &FullState::propose_membership_changes},
                {"archive boundaries", &FullState::propose_boundaries},
                {"plans", &FullState::propose_plans},
                {"single topics", &FullState::propose_single_topics},
                {"topic lists", &FullState::propose_topic_lists},
                {"evictions", &FullState::propose_evictions},
                {"pattern cursors", &FullState::propose_pattern_cursors},
                {"overtaking deletions", &FullState::propose_overtaking_deletions}};
    }

    FullState() {
        state::State full(kLimits, LogPoint{}, feature_level_max());
        emit_ = [&](const LoggedEntry& entry) { apply(full, entry); };
        fill();
        parts_.emplace(log_.end);
        // Without a store, the applier does not encode the state at archive boundaries.
        parts_->applier.emplace(*parts_->context, *parts_->reader, nullptr, LoadedState{std::move(full), nullptr});
        topic_index_.emplace(*parts_->context, state(), *parts_->reader);
        emit_ = [this](const LoggedEntry& entry) {
            parts_->replica.propose({}, entry.header, entry.body, LogTime{log_.now_ms});
        };
    }

    const state::State& state() const { return parts_->applier->state(); }
    Context& context() { return *parts_->context; }
    /// Runs one turn of the applier. Returns true if proposed entries remain.
    bool turn() { return parts_->applier->turn(log_.end.index); }

private:
    static constexpr state::StateLimits kLimits{};
    static constexpr uint64_t kGroupCursors = 250;  // as many as a request of 4 KiB can list
    static constexpr uint64_t kHolds = kLimits.retention.cursors_max;

    /// Returns a distinct name for each number. Comparisons are slow, because the names differ only at the end.
    static std::string name_of(uint64_t number, size_t bytes) {
        return fmt::format("{}{:08x}", std::string(bytes - 8, 'x'), static_cast<uint32_t>(number * 2654435761u));
    }
    uint64_t last_index() const { return raw(log_.end.index); }

    void fill() {
        while (last_index() < kLimits.archive.marks_max - 10) emit_(log_.large_record(64u << 20));
        while (topics_.size() < kLimits.topics.topics_max)
            create_topics(std::min<uint64_t>(kTopicsPerCommandMax, kLimits.topics.topics_max - topics_.size()));
        for (uint64_t i = 0; i < kLimits.evicted_max; ++i) {
            emit_(log_.open_producer(std::to_string(i)));
            const uint64_t id = last_index();
            emit_(log_.batch(id, 1, 1));
            emit_(log_.close_producer(id, 1));
        }
        for (uint64_t i = 0; i < kLimits.producers_max; ++i) {
            emit_(log_.open_producer(name_of(i, state::kProducerNameBytesMax)));
            producers_.push_back({last_index(), 0});
        }
        for (uint64_t i = 0; i < kLimits.proxied_max; ++i) {
            emit_(log_.open_proxied(name_of(i, state::kProducerNameBytesMax)));
            proxied_.push_back({last_index(), 0});
        }
        for (uint64_t i = 0; i < proto::kStandaloneGatewaysMax; ++i) change_gateway(i);
        store_groups(proto::kGroupsMax);
        change_tokens(proto::kTokensMax);
        for (uint64_t group = 0; group < kLimits.retention.offsets_max / kGroupCursors; ++group)
            commit_offsets(1, group);
        // Every trim has to examine all of these holds, because each exceeds its limit.
        for (uint64_t i = 0; i < kHolds; ++i)
            emit_(log_.set_cursor(name_of(i, state::kCursorNameBytesMax), 100 + random_.below(10'000), true, 1));
        const uint64_t complete = kLimits.retention.checkpoints_max;
        for (uint64_t i = 0; i < complete + kLimits.retention.uploads_max; ++i)
            emit_(log_.put_checkpoint(20'000 + i, i < complete ? 1 : 1u << 30, 0, 1));
        append_batches(kLimits.results_total_max);
    }
    void create_topics(uint64_t count) {
        pb::Request request;
        const uint64_t name_bytes = kLimits.topics.name_bytes_max / kLimits.topics.topics_max;
        for (uint64_t i = 0; i < count; ++i) {
            request.mutable_create_topics()->add_names(name_of(++created_, name_bytes));
            topics_.push_back({make_topic_id(log_.end.index + 1, i)});
        }
        emit_(log_.add_request(request));
    }
    void delete_topics(uint64_t count) {
        pb::Request request;
        for (; count > 0; --count) {
            std::swap(topics_[random_.below(topics_.size())], topics_.back());
            pb::TopicInfo& topic = *request.mutable_delete_topics()->add_topics();
            topic.set_id(raw(topics_.back().id));
            topic.set_name(name_of(0, kLimits.topics.name_bytes_max / kLimits.topics.topics_max));
            topics_.pop_back();
        }
        emit_(log_.add_request(request));
    }
    void change_gateway(uint64_t number) {
        pb::Request request;
        pb::GatewayInfo& gateway = *request.mutable_change_gateway();
        gateway.set_id(kStandaloneBrokerIdMin + number), gateway.set_incarnation(1);
        gateway.set_is_standalone(true), gateway.set_can_append(true);
        for (uint64_t i = 0; i < kKafkaListenersMax; ++i) gateway.add_listeners()->set_name(name_of(i, 64));
        emit_(log_.add_gateway_request(request));
        if (coordinator_epoch_ == 0) coordinator_epoch_ = last_index();
    }
    void store_groups(uint64_t count) {
        pb::Request request;
        request.mutable_store_groups()->set_epoch(coordinator_epoch_);
        request.mutable_store_groups()->set_serial(last_index());
        for (uint64_t i = 0; i < count; ++i) {
            pb::StoredGroup& group = *request.mutable_store_groups()->add_groups();
            group.set_name(name_of(i, proto::kGroupNameBytesMax));
            for (uint64_t id = 0; id < proto::kGroupMembersMax / proto::kGroupsMax; ++id)
                group.add_members()->set_id_hash(id);
        }
        emit_(log_.add_gateway_request(request));
    }
    void change_tokens(uint64_t count) {
        pb::Request request;
        for (uint64_t i = 0; i < count; ++i) {
            pb::TokenInfo& token = *request.mutable_change_tokens()->add_put();
            token.set_name(name_of(i, 64)), token.set_hash(name_of(i, 64));
            token.set_permissions(name_of(i, proto::kTokenPermissionBytesMax / proto::kTokensMax));
        }
        emit_(log_.add_gateway_request(request));
    }
    void commit_offsets(uint64_t position, uint64_t group = 0) {
        pb::Request request;
        pb::CommitOffsets& commit = *request.mutable_commit_offsets();
        commit.set_name("kafka/" + name_of(group, proto::kGroupNameBytesMax));
        commit.set_coordinator_epoch(coordinator_epoch_);
        for (uint64_t i = 0; i < kGroupCursors; ++i) {
            pb::CommitOffsets::Cursor& cursor = *commit.add_cursors();
            cursor.set_topic(raw(topics_[i * (topics_.size() / kGroupCursors) + group].id));
            cursor.set_lsn(position);
        }
        emit_(log_.add_request(request));
    }
    void append_batches(uint64_t count) {
        for (; count > 0; --count) {
            state::TopicRecord& topic = topics_[random_.below(topics_.size())];
            Writer& producer = producers_[random_.below(producers_.size())];
            EntryHeader draft{};
            draft.record_count = draft.producer_epoch = 1;
            draft.producer = producer.id;
            draft.sequence = ++producer.sequence;
            draft.topic = topic.id;
            draft.position = topic.next_position;
            ++topic.next_position;
            emit_(log_.add(EntryKind::batch, {}, draft));
        }
    }

    void propose_batches() { append_batches(kLimits.results_total_max / 4); }
    void propose_proxied_batches() {
        for (int i = 0; i < 30'000; ++i, ++log_.now_ms) {
            Writer& producer = proxied_[random_.below(proxied_.size())];
            emit_(log_.batch(producer.id, 1, ++producer.sequence));
        }
    }
    void propose_proxied_evictions() {
        for (uint64_t i = 0; i < 3000; ++i)
            emit_(log_.open_proxied(name_of(kLimits.proxied_max + i, state::kProducerNameBytesMax), proxied_[i].id));
    }
    void propose_cursor_updates() {
        for (uint64_t i = 0; i < kHolds; ++i) emit_(log_.advance_cursor(name_of(i, state::kCursorNameBytesMax), 100));
    }
    void propose_commits() {
        for (uint64_t position = 2; position < 200; ++position) commit_offsets(position);
    }
    void propose_gateway_changes() {
        for (uint64_t i = 0; i < 300; ++i) change_gateway(i % proto::kStandaloneGatewaysMax);
    }
    void propose_stored_groups() {
        for (int i = 0; i < 100; ++i) store_groups(i % 10 == 0 ? proto::kGroupsMax : 1);
    }
    void propose_token_changes() {
        for (int i = 0; i < 20; ++i) change_tokens(1);
    }
    void propose_trims() {
        for (uint64_t lsn = 2; lsn < 6; ++lsn) emit_(log_.trim(lsn));
    }
    void propose_rule_changes() {
        for (uint64_t age_ms = 1; age_ms < 4; ++age_ms) {
            pb::Request rule, expiry;
            rule.mutable_change_rule()->set_pattern("*"), rule.mutable_change_rule()->set_age_ms(age_ms);
            expiry.mutable_keep()->mutable_expire()->set_age_ms(age_ms);
            emit_(log_.add_request(rule)), emit_(log_.add_request(expiry));
        }
    }
    /// Every step examines all holds.
    void propose_advances() {
        for (uint64_t first = 10; first < 14; ++first) emit_(log_.advance(Index{first}));
    }
    /// Gives every topic a record before the gapless points, and thus a row in the plans.
    void propose_plans() {
        pb::Request rule;
        rule.mutable_change_rule()->set_pattern("*"), rule.mutable_change_rule()->set_tombstone_ms(1);
        emit_(log_.add_request(rule));
        for (state::TopicRecord& topic : topics_) emit_(log_.topic_records(topic, 1)), ++topic.next_position;
        for (const auto& [id, checkpoint] : state().retention().checkpoints().all()) {
            pb::Request request;
            request.mutable_delete_checkpoint()->set_id(id);
            emit_(log_.add_request(request));
        }
        emit_(log_.take_snapshot());
        emit_(log_.advance(log_.end.index + 1));
        for (uint64_t round = 0; round < 4; ++round) emit_(log_.clean(round));

        // These topics become obstacles to an erasure.
        pb::Request pause;
        pause.mutable_change_rule()->set_op(pb::RuleChange::PAUSE);
        emit_(log_.add_request(pause));
        for (size_t i = topics_.size() - 20; i < topics_.size(); ++i)
            emit_(log_.topic_records(topics_[i], 1)), ++topics_[i].next_position;
    }
    void propose_chunks() {
        for (uint64_t i = 0; i < 32; ++i) emit_(log_.put_checkpoint(30'000, 1u << 30, i << 20, 1u << 20));
    }
    void propose_membership_changes() {
        for (uint64_t id = 10; id < 2000; ++id) emit_(log_.change_members({1, 2, 3, 4, 5, 6, 7, 8, id}));
    }
    void propose_boundaries() {
        for (int i = 0; i < 2000; ++i) emit_(log_.records(1)), emit_(log_.take_snapshot());
    }
    void propose_single_topics() {
        for (int i = 0; i < 30'000; ++i) delete_topics(1), create_topics(1);
    }
    void propose_topic_lists() {
        for (int i = 0; i < 30; ++i) delete_topics(kTopicsPerCommandMax), create_topics(kTopicsPerCommandMax);
    }
    void propose_evictions() {
        while (producers_.size() >= state::kEvictionsPerCommandMax) {
            std::vector<uint64_t> victims;
            for (; victims.size() < state::kEvictionsPerCommandMax; producers_.pop_back())
                victims.push_back(producers_.back().id);
            emit_(log_.open_producer({}, victims));
        }
    }
    /// Every prefix that the topics share is a pattern, and all other patterns are distinct.
    void propose_pattern_cursors() {
        for (uint64_t i = 0; i < kHolds; ++i) {
            pb::Request request;
            pb::CursorChange& change = *request.mutable_change_cursor();
            change.set_name(name_of(i, state::kCursorNameBytesMax));
            change.set_pattern((i < kTopicNameBytesMax ? std::string(i, 'x') : name_of(i, 200)) + "*");
            change.set_lsn(1);
            emit_(log_.add_request(request));
        }
    }
    void propose_overtaking_deletions() {
        for (int i = 0; i < 5; ++i) delete_topics(kTopicsPerCommandMax);
    }

    struct Writer {
        uint64_t id, sequence;
    };
    Random random_{1};
    StateLog log_;
    std::function<void(const LoggedEntry&)> emit_;
    std::vector<state::TopicRecord> topics_;
    std::vector<Writer> producers_, proxied_;
    uint64_t created_ = 0, coordinator_epoch_ = 0;
    std::optional<LogComponents> parts_;
    std::optional<TopicIndex> topic_index_;
};

}  // namespace raftd::daemon
