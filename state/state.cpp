#include "state/state.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/features.h"
#include "base/format.h"
#include "proto/control.pb.h"
#include "state/partition_names.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

constexpr uint64_t kSetEntryBytes = 64;  // estimated size of a node in a set or map

// Costs in the unit of ApplyResult::work. `scripts/bench state` shows whether they are accurate.
constexpr uint64_t kEntryWork = 6, kTopicBatchWork = 4, kCursorWork = 6;
constexpr uint64_t kCommandWork = 100;      // includes a response and a log line
constexpr uint64_t kCursorsPerStep = 2000;  // of State::encode_step()

/// Returns the cost of decoding a command and processing the items that it lists. Only the data of a checkpoint or long
/// names make a command larger than 16 KiB, and those bytes are merely copied.
uint64_t command_work(uint64_t body_bytes) {
    return kCommandWork + std::min<uint64_t>(body_bytes, 16u << 10) + body_bytes / 128;
}

}  // namespace

State::State(const StateLimits& limits, const LogPoint& base, uint32_t feature_level, const ClusterConfig& genesis,
             const RetentionPolicy& policy)
    : point_(base),
      limits_(limits),
      feature_level_(feature_level),
      archives_(limits.archive, base),
      retention_(limits.retention, base.lsn_next, policy),
      topic_retention_(limits.topic_retention),
      producers_(limits.producer_limits()) {
    if (genesis.membership.current.empty()) return;

    // Treat the initial members as a configuration entry at the base of the log.
    EntryHeader header{};
    header.index = raw(base.index);
    apply_membership(header, encode_cluster_config(genesis.membership, genesis.infos));
}

ApplyResult State::apply(const EntryHeader& header, ByteView body) {
    CHECK_EQ(header.index, raw(point_.index) + 1);

    ApplyResult effects;
    effects.work = header.kind == EntryKind::batch ? kEntryWork : command_work(body.size());
    const uint64_t results_before = producers_.result_count(), cursors_before = retention_.cursors().count();

    // Pass the entry to the parts that it concerns. They still see the log as it was before the entry.
    effects.follows_torn_append = !producers_.track_entry(header);
    if (header.kind == EntryKind::batch) apply_batch(header, effects);
    if (header.kind == EntryKind::membership) apply_membership(header, body);
    if (header.kind == EntryKind::command)
        apply_command(header, limit_to_level(decode_command(body), feature_level_), effects);
    else
        apply_command(header, pb::Command::default_instance(), effects);

    point_ = point_after(header);
    effects.work += producers_.finish_entry(point_.index, results_before, feature_level_);
    effects.work += (cursors_before - std::min(cursors_before, retention_.cursors().count())) * kCursorWork;

    // Add the entry to the open archive. A trim cannot remove an archive that is still open, so if all its records are
    // already trimmed, their erasure becomes due again when it ends.
    const bool is_open_archive_trimmed = trim_point() == point_.lsn_next && archives_.open_records(point_) != 0;
    effects.ends_archive = archives_.add(header, body, point_);
    if (effects.ends_archive && is_open_archive_trimmed) note_death(header);

    // Each archive adds a mark, and the state must stay bounded.
    if (effects.ends_archive && archives_.marks().size() > limits_.archive.marks_max) {
        effects.work += archives_.marks().size();
        limit_marks();
    }
    return effects;
}

void State::limit_marks() {
    // Drop the marks of the archives before the trim point, which include leading archives without records even if
    // there was no trim. The mark of the newest complete archive stays, because the snapshot needs it.
    const auto& marks = archives_.marks();
    archives_.drop_below(std::min(retention_.trim_index(archives_), marks[marks.size() - 2].first));
    archives_.merge_close_marks(trim_point());
}

void State::apply_batch(const EntryHeader& header, ApplyResult& effects) {
    if (header.topic != kNoTopic)
        add_topic_batch(header, effects);
    else
        cleaning_.note_untopical(point_after(header).lsn_next);
    if (header.producer != 0) effects.work += producers_.apply_batch(header, effects.producer);
}

void State::add_topic_batch(const EntryHeader& batch, ApplyResult& effects) {
    effects.work += kTopicBatchWork;

    // A leader never appends a batch that does not continue its topic. If there is one, the topic stays unchanged.
    effects.has_invalid_position =
        !topics_.add_batch(batch.topic, batch.position, batch.record_count, Index{batch.index});
    if (effects.has_invalid_position) return;

    // The marks need the details as they were before the batch.
    TopicDetails& details = *topics_.find_details(batch.topic);
    if (feature_level_ >= kSizeMarksLevel) topic_retention_.mark_size(details, batch, trim_point());
    if (feature_level_ >= kPositionMarksLevel) topic_retention_.mark_batch(details, batch, trim_point());
    add_to_details(details, batch, trim_point());

    // The default size limit does not count the bytes of a topic that has its own age.
    if (details.has_own_age()) archives_.note_own_age(batch);
    // In a compacted topic, every batch may supersede earlier records.
    if (details.policy.is_compacted()) note_dirty(batch, details.end_lsn);
}

/// Passes `command` to the parts that it concerns. Other kinds of entry come here with an empty command, because any
/// entry can expire an idle upload.
void State::apply_command(const EntryHeader& header, const pb::Command& command, ApplyResult& effects) {
    const pb::Request& request = command.request();
    if (!command.owner_name().empty()) describe_owner(command, effects);

    if ((request.has_open_producer() || request.has_close_producer()) && is_within_bounds(command)) {
        effects.producer = producers_.apply_command(header, command, feature_level_);
        effects.work += effects.producer.evicted.size() * kCommandWork;
    }

    if (request.raise_feature().to() > feature_level_) {
        feature_level_ = request.raise_feature().to();
        effects.feature_level = feature_level_;
        effects.work += pass_earlier_losses();
    }
    if (feature_level_ >= kHistoryIdLevel) history_id_.accept({command.history_genesis(), command.history_number()});
    if (request.has_note_clock()) clock_history_.apply(header, point_.timestamp_ms, request.note_clock());

    if (request.has_create_topics()) create_topics(header, command, effects);
    if (request.has_delete_topics()) delete_topics(header, request.delete_topics(), effects);
    // This must follow the creation or deletion of topics, because it also schedules the cleaning that those call for.
    if (header.kind == EntryKind::command) apply_topic_retention(header, command, effects);
    // Only the commands for the gateways' registry have a cluster ID.
    if (command.has_cluster_id()) effects.work += gateways_.apply(Index{header.index}, command);

    // A coordinator that has been replaced must not overwrite the offsets that its successor commits.
    if (request.has_commit_offsets() && !can_commit(request.commit_offsets())) return;
    // Without a plan, no file omits records, so only trims move the gapless points.
    if (request.keep().has_advance() && !has_plan()) return;
    if (retention_.is_affected_by(request)) apply_retention(header, command, effects);
}

void State::apply_retention(const EntryHeader& header, const pb::Command& command, ApplyResult& effects) {
    const Lsn previous_trim_point = trim_point();
    effects.retention = retention_.apply(header, command, archives_, point_, topics_, feature_level_);
    const RetentionResult& result = *effects.retention;
    if (trim_point() != previous_trim_point) effects.work += stamp_log_trim(previous_trim_point);
    if (command.request().has_trim() || command.request().keep().has_advance())
        effects.work += retention_.cursors().of_log().size() * kCursorWork;

    // The cleaner may now remove dead records from the archives that the gapless points have passed, so their erasure
    // is due.
    if (result.has_advanced) {
        archives_.ignore_early_before(retention_.advanced_to().first);
        effects.work += archives_.marks().size();
        note_death(header);
    }

    // A trim makes records dead. Dropping a checkpoint can also release archives, namely those that had to stay for its
    // chunks.
    const bool has_trimmed = result.trimmed_to != Lsn{};
    if (!has_trimmed && result.dropped.empty()) return;
    note_dirty(header, result.trimmed_to);
    const Index first_mark = archives_.marks().front().first;
    archives_.drop_below(retention_.trim_index(archives_));
    if (has_trimmed || archives_.marks().front().first != first_mark) note_death(header);
}

/// Applies a command that concerns the rules, settings, trimming, cleaning or erasure of topics, and records its
/// result.
void State::apply_topic_retention(const EntryHeader& header, const pb::Command& command, ApplyResult& effects) {
    const pb::Request& request = command.request();

    // For a creation or deletion of topics, no branch applies, and the caller has already set the result.
    if (request.has_change_rule()) {
        const ChangeId id = change_id_of(header, command);
        effects.topic_retention = topic_retention_.change_rule(id, request.change_rule(), trim_point(), topics_);
    } else if (request.has_change_settings()) {
        effects.topic_retention = change_settings(Index{header.index}, command);
    } else if (request.has_trim_topic()) {
        if (feature_level_ >= kPositionMarksLevel) topic_retention_.mark_trim(request.trim_topic(), topics_);
        effects.topic_retention = topic_retention_.trim_topic(request.trim_topic(), trim_point(), topics_);
    } else if (request.keep().has_expire()) {
        const pb::KeepStep::Expire& expire = request.keep().expire();
        const Lsn before = std::min(Lsn{expire.before()}, point_.lsn_next);
        effects.topic_retention = topic_retention_.expire(expire.age_ms(), before, topics_);
    } else if (request.keep().has_clean()) {
        apply_clean(header, request.keep().clean(), effects);
    } else if (request.keep().has_end_purge()) {
        cleaning_.end_purge(Index{request.keep().end_purge().purged_at()});
    } else if (request.has_erase()) {
        cleaning_.request_erasure(Index{header.index}, Lsn{request.erase().before()});
        effects.topic_retention.emplace();
    }

    if (!effects.topic_retention) return;
    // Gateways learn from this index that the policies of existing topics may have changed. A creation changes none of
    // them.
    if (effects.topic_retention->changed_rules && !request.has_create_topics())
        topic_retention_.note_policy_change(Index{header.index});
    note_topic_retention(header, *effects.topic_retention);
    effects.work += effects.topic_retention->work;
    effects.work += stamp_losses(std::exchange(effects.topic_retention->raised, {}), effects.topic_retention->died.end);
}

/// Makes the next plan, and starts a purge if `step` asks for one. A cluster without a plan only purges.
void State::apply_clean(const EntryHeader& header, const pb::Clean& step, ApplyResult& effects) {
    effects.topic_retention.emplace();
    if (has_plan()) {
        cleaning_.set_plan(make_next_plan(*this, step, LogTime{header.timestamp_ms}));
        effects.has_new_plan = true;
        effects.work += 2 * topic_retention_.recount_waits(topics_);
    }

    // Without a plan, a purge covers the archives that trims have removed entirely.
    if (step.is_purge()) cleaning_.purge(Index{header.index}, has_plan() ? cleaning_.plan()->upto : gapless_boundary());
}

/// Schedules the cleaning and the erasure that a change of policies or floors calls for.
void State::note_topic_retention(const EntryHeader& header, const TopicRetentionResult& result) {
    if (result.needs_plan) cleaning_.start(Index{header.index}, gapless_boundary(), gapless_index());
    note_dirty(header, result.compacted_end);
    if (result.died.empty()) return;
    note_dirty(header, result.died.end);
    note_death(header);
}

void State::note_dirty(const EntryHeader& header, Lsn end) {
    cleaning_.note_dirty(header, end, archives_.marks().back().lsn_first);
}

void State::note_death(const EntryHeader& header) {
    cleaning_.note_death(Index{header.index}, LogTime{header.timestamp_ms});
}

Boundary State::gapless_boundary() const {
    return std::max(retention_.advanced_to(), archives_.find_mark(retention_.trim_index(archives_)).boundary());
}

void State::visit_floors(const std::function<void(const TopicFloor&, const TopicPolicy&)>& visitor) const {
    // The records without a topic always follow the trim point.
    const Lsn untopical_end = cleaning_.record().untopical_end;
    if (trim_point() < untopical_end) visitor({.lsn = trim_point(), .end_lsn = untopical_end}, {});

    topics_.visit({}, [&](const NamedTopic& topic) {
        const LsnRange live = live_range_of(topic.details, trim_point());
        if (live.empty()) return;
        TopicFloor floor = floor_of(topic, trim_point());
        floor.lsn = live.begin;
        visitor(floor, topic.details.policy);
    });
}

Floors State::collect_floors() const {
    Floors floors;
    visit_floors([&](const TopicFloor& floor, const TopicPolicy&) { floors.add(floor); });
    return floors;
}

bool State::can_commit(const pb::CommitOffsets& commit) const {
    return gateways_.is_current_epoch(commit.coordinator_epoch());
}

Result<std::vector<std::string_view>> State::plan_creation(const pb::CreateTopics& params) const {
    TRY_VOID(check_topic_count(params.names_size()));

    // Collect the names that are new. An exclusive request fails if any name exists.
    std::set<std::string_view> names;
    uint64_t name_bytes = topics_.name_bytes();
    for (const std::string& name : params.names()) {
        TRY_VOID(check_topic_name(name));
        const bool exists = topics_.find(name) != nullptr;
        if (exists && params.is_exclusive())
            return error(Errc::conflict, Reason::topic_exists, fmt::format("topic {} already exists", name));
        if (!exists && names.insert(name).second) name_bytes += name.size();
    }

    if (feature_level_ >= kPartitionNamesLevel) TRY_VOID(check_partitions_requested(topics_, params, names));

    // The leader sets `keeps_partition_counts` for a client that may create topics, but may not add partitions to
    // existing ones.
    for (std::string_view name : names) {
        if (params.keeps_partition_counts() && topics_.find(base_name_of(name)) != nullptr)
            return added_partition_error(name);
        if (params.is_exclusive()) TRY_VOID(check_no_next_partition(topics_, name));
    }
    if (feature_level_ >= kFalsePartitionsLevel) TRY_VOID(check_no_false_partitions(topics_, topic_retention_, names));

    if (params.replication_factor() > kReplicationFactorMax)
        return error(Errc::bad_input, fmt::format("the replication factor can be at most {}", kReplicationFactorMax));
    TRY_VOID(texts_.plan_change(0, params.settings()));

    const TopicLimits& limits = limits_.topics;
    if (topics_.size() + names.size() <= limits.topics_max && name_bytes <= limits.name_bytes_max)
        return std::vector(names.begin(), names.end());
    return error(Errc::conflict, Reason::topic_limit,
                 fmt::format("cannot create {}: the cluster has {} topics with {} bytes of names, and the limits are "
                             "{} topics and {} bytes",
                             names.size() == 1 ? fmt::format("topic {}", *names.begin())
                                               : fmt::format("{} topics", names.size()),
                             topics_.size(), topics_.name_bytes(), limits.topics_max, limits.name_bytes_max),
                 "raftctl topic delete NAME");
}

/// Applies a CreateTopics command, which creates either all of its new topics or none.
void State::create_topics(const EntryHeader& header, const pb::Command& command, ApplyResult& effects) {
    const pb::CreateTopics& params = command.request().create_topics();

    // The leader has validated the request, but earlier entries may have changed the outcome since. The command then
    // has no effect.
    const auto names = plan_creation(params);
    if (!names) return;

    // Only a base topic has setting texts. Its partitions use those of the base.
    const auto is_own_base = [](std::string_view name) { return base_name_of(name) == name; };
    const auto users = static_cast<uint64_t>(std::ranges::count_if(*names, is_own_base));
    const SettingTexts::Id texts = texts_.acquire(*texts_.plan_change(0, params.settings()), {users, command.owner()});
    if (texts != 0) effects.work += 3 * texts_.size();

    std::vector<NamedTopic> added;
    for (std::string_view name : *names) {
        const TopicId id = make_topic_id(Index{header.index}, added.size());
        NamedTopic& topic = added.emplace_back(NamedTopic{.record = {id}, .name = name, .owner = command.owner()});

        // A partition of an existing topic inherits that topic's settings, because adding a partition must not change
        // how the records are kept.
        const TopicRecord* base = topics_.find(base_name_of(name));
        topic.details.settings = decode_settings(params.settings());
        topic.details.replication_factor = static_cast<uint8_t>(params.replication_factor());
        topic.details.texts = is_own_base(name) ? texts : SettingTexts::Id{0};
        if (base != nullptr) {
            const TopicDetails inherited = topics_.describe(base->id)->details;
            topic.details.settings = inherited.settings;
            topic.details.replication_factor = inherited.replication_factor;
        }

        // A topic with a policy of its own needs the cleaner, and thus a plan.
        topic_retention_.on_creation(topic);
        if (topic.details.policy != TopicPolicy{})
            effects.topic_retention = TopicRetentionResult{.changed_rules = true, .needs_plan = true};
    }

    effects.work += added.size() * topic_retention_.rules().size() / 8;
    effects.work += 3 * topics_.add(added);  // the plan and the response also search for each name
}

Result<std::string> State::plan_texts(const pb::ChangeSettings& change) const {
    const std::optional<NamedTopic> topic = topics_.describe(TopicId{change.topic()});
    if (!topic) return deleted_topic_error({});
    if (const std::string_view base = base_name_of(topic->name);
        base != topic->name && change.settings().texts_size() != 0)
        return error(Errc::bad_input, fmt::format("partition {} has the settings of topic {}", topic->name, base));
    return texts_.plan_change(topic->details.texts, change.settings());
}

TopicRetentionResult State::change_settings(Index at, const pb::Command& command) {
    const pb::ChangeSettings& change = command.request().change_settings();

    // Check the texts first, so that a rejected command changes neither the texts nor the policy.
    const Result<std::string> texts = plan_texts(change);
    if (!texts) return {.is_rejected = true};

    TopicRetentionResult result = topic_retention_.change_settings(change, trim_point(), topics_);
    result.work += 3 * texts_.size();
    SettingTexts::Id& id = topics_.find_details(TopicId{change.topic()})->texts;
    if (result.is_rejected || *texts == texts_.find(id)) return result;

    // Release the old set first, because plan_texts() has counted on the space that this frees.
    texts_.release(id);
    id = texts_.acquire(*texts, {1, command.owner()});
    topic_retention_.note_policy_change(at);
    return result;
}

void State::delete_topics(const EntryHeader& header, const pb::DeleteTopics& params, ApplyResult& effects) {
    // An earlier entry may have deleted some of the topics already.
    std::set<TopicId> ids;
    for (const pb::TopicInfo& topic : params.topics())
        if (const TopicId id{topic.id()}; topics_.find(id) != nullptr) ids.insert(id);
    effects.deleted_topics.assign(ids.begin(), ids.end());

    // All their live records die.
    TopicRetentionResult& result = effects.topic_retention.emplace();
    result.needs_plan = !ids.empty();
    for (TopicId id : ids) result.died.extend(live_range_of(topics_.describe(id)->details, trim_point()));

    // Readers of patterns must be able to find out that they have missed records of these topics.
    std::vector<DeletedTopic> with_records = stamp_deletion(effects.deleted_topics, Index{header.index});
    effects.work += retention_.delete_topics(effects.deleted_topics, std::move(with_records));

    // Remove the topics only now, because the steps above need their details.
    for (TopicId id : ids) texts_.release(topics_.find_details(id)->texts);
    effects.work += topics_.remove(effects.deleted_topics);
    for (TopicId id : ids) topic_retention_.marks().remove(id);
    for (TopicId id : ids) topic_retention_.sizes().remove(id);
}

void State::apply_membership(const EntryHeader& header, ByteView body) {
    std::optional<ClusterConfig> config = decode_cluster_config(Index{header.index}, body);
    if (!config) return;

    for (const auto& [id, info] : config->infos) used_ids_.insert(id);
    gateways_.remove_former_members(Index{header.index}, LogTime{header.timestamp_ms}, config->infos);
    configs_[Index{header.index}] = as_text(body);
    while (configs_.size() > kConfigsKept) configs_.erase(configs_.begin());
}

/// Returns true if the plan covers nothing of the complete part of the log, or if only trims have limited that part.
bool State::is_plan_behind_gapless_points() const {
    if (!has_plan()) return retention_.advanced_to() == Boundary{};
    const Boundary& upto = cleaning_.plan()->upto;
    return upto.lsn <= gapless_lsn() && upto.first <= gapless_index();
}

bool State::check_invariants() const {
    CHECK(archives_.open_first() + archives_.open().entries == applied() + 1);
    CHECK_LE(gapless_lsn(), point_.lsn_next);
    CHECK_LE(cleaning_.record().dirty_end, point_.lsn_next);
    CHECK(is_plan_behind_gapless_points());
    CHECK(configs_.empty() || configs_.rbegin()->first <= applied());
    CHECK(producers_.check_invariants());
    CHECK(archives_.check_invariants());
    CHECK(retention_.check_invariants());
    CHECK(topics_.check_invariants());
    CHECK(texts_.check_invariants());
    CHECK(topic_retention_.check_invariants());
    CHECK(cleaning_.check_invariants());
    return true;
}

uint64_t State::memory_bytes() const {
    uint64_t configs = 0;
    for (const auto& [index, body] : configs_) configs += kSetEntryBytes + body.size();
    return producers_.memory_bytes() + used_ids_.size() * kSetEntryBytes + configs + archives_.memory_bytes() +
           retention_.memory_bytes() + topics_.memory_bytes() + gateways_.memory_bytes() +
           topic_retention_.memory_bytes() + cleaning_.memory_bytes() + clock_history_.memory_bytes() +
           texts_.memory_bytes() + owner_infos_.size() * kOwnerInfoBytes;
}

uint64_t State::memory_bytes_max(const StateLimits& limits) {
    // A joint configuration has up to 2 x 64 members.
    constexpr uint64_t kConfigs = kConfigsKept << 17;
    return ProducerRegistry::memory_bytes_max(limits.producer_limits()) + kConfigs +
           ArchiveBounds::memory_bytes_max(limits.archive) + RetentionState::memory_bytes_max(limits.retention) +
           TopicTable::memory_bytes_max(limits.topics.topics_max, limits.topics.name_bytes_max) +
           GatewayRegistry::memory_bytes_max() + TopicRetention::memory_bytes_max(limits.topic_retention) +
           CleaningState::memory_bytes_max(limits.topics.topics_max) + ClockHistory::memory_bytes_max() +
           LossStamps::memory_bytes_max(limits.topics.topics_max) + SettingTexts::memory_bytes_max() +
           kOwnerInfosMax * kOwnerInfoBytes;
}

// Encoding. state/state_loader.cpp does the reverse.

StateHeader State::header() const {
    StateHeader header{kStateFormat,
                       feature_level_,
                       limits_.producers_max,
                       limits_.results_each_max,
                       limits_.results_total_max,
                       limits_.producer_idle_ms,
                       limits_.archive.bytes,
                       limits_.archive.entries,
                       limits_.archive.marks_max,
                       limits_.retention.cursors_max,
                       limits_.retention.checkpoints_max,
                       limits_.retention.uploads_max,
                       limits_.retention.upload_idle_bytes_max,
                       archives_.open().bytes,
                       archives_.open().entries,
                       archives_.open().changes,
                       archives_.open().record_bytes,
                       0,
                       0,
                       0};

    header.archive_own_age_bytes = archives_.open().own_age_bytes;
    producers_.evicted().encode_into(header);  // replaces the three zeros above
    return header;
}

StoreBatch State::encode() const {
    StateEncoding encoding;
    while (!encoding.is_complete()) encode_step(encoding);
    return std::move(encoding.content);
}

uint64_t State::encode_step(StateEncoding& encoding) const {
    using Part = StateEncoding::Part;
    StoreBatch& content = encoding.content;
    const auto store = [&](std::string key, std::string value) { content.keys[std::move(key)] = std::move(value); };

    // Each call encodes one part, so that the caller can spread a large state over several turns of the event loop.
    switch (encoding.next_part) {
        case Part::header:
            content.marker.applied = point_;
            content.keys[std::string(kStateHeaderKey)] = encode_state_header(header());
            for (NodeId id : used_ids_) content.keys[state_key(kUsedIdKeys, raw(id))] = "";
            for (const auto& [index, body] : configs_) content.keys[state_key(kConfigKeys, raw(index))] = body;
            for (const auto& [owner, info] : owner_infos_) store(state_key(kOwnerKeys, owner), encode_owner_info(info));
            if (history_id_.number != 0) store(std::string(kHistoryIdKey), encode_history_id(history_id_));
            archives_.encode_into(content);
            gateways_.encode_into(content);
            encoding.next_part = Part::retention;
            return content.keys.size() * kKeyWork + gateways_.memory_bytes() / kEncodedBytesPerWork;

        case Part::retention:
            retention_.encode_into(content);
            if (std::string rules = topic_retention_.encode(); !rules.empty())
                store(std::string(kRulesKey), std::move(rules));
            if (std::string clocks = clock_history_.encode(); !clocks.empty())
                store(std::string(kClockHistoryKey), std::move(clocks));
            topic_retention_.marks().encode(store);
            if (std::string sizes = topic_retention_.sizes().encode(); !sizes.empty())
                store(std::string(kSizeMarksKey), std::move(sizes));
            encoding.next_part = Part::cursors;
            return (topic_retention_.memory_bytes() + retention_.cursors().metadata_bytes() +
                    retention_.loss_stamps().memory_bytes()) /
                   kEncodedBytesPerWork;

        case Part::cursors:
            encoding.next_cursor = retention_.cursors().encode(content, encoding.next_cursor, kCursorsPerStep);
            if (encoding.next_cursor.empty()) encoding.next_part = Part::evicted;
            return std::min(retention_.cursors().count(), kCursorsPerStep) * 2 * kKeyWork;

        case Part::evicted: encoding.next_part = Part::setting_texts; return producers_.evicted().encode_into(content);

        case Part::setting_texts:
            texts_.encode(store);
            encoding.next_part = Part::topics;
            return texts_.size() * kKeyWork + texts_.memory_bytes() / kEncodedBytesPerWork;

        case Part::topics:
            topics_.encode_blocks(store);
            topics_.encode_owners(store);
            encoding.next_part = Part::topic_details;
            return (topics_.memory_bytes() - topics_.details_bytes()) / kEncodedBytesPerWork;

        case Part::topic_details:
            topics_.encode_details(store);
            encoding.next_part = Part::plan;
            return topics_.details_bytes() / kEncodedBytesPerWork;

        case Part::plan:
            cleaning_.encode(store);
            encoding.next_part = Part::producers;
            return cleaning_.memory_bytes() / kEncodedBytesPerWork;

        case Part::producers:
        case Part::proxied:
        case Part::none: break;
    }
    return encode_producer_step(encoding);
}

uint64_t State::encode_producer_step(StateEncoding& encoding) const {
    using Part = StateEncoding::Part;
    const bool is_proxied = encoding.next_part != Part::producers;
    const auto [work, next_id] = producers_.encode_next(encoding.content, is_proxied, encoding.next_producer);
    encoding.next_producer = next_id.value_or(0);
    if (!next_id) encoding.next_part = is_proxied || producers_.count(true) == 0 ? Part::none : Part::proxied;
    return work;
}

}  // namespace raftd::state
