// Loads a State from its store. The store's contents are untrusted: invalid values are treated as corruption, and the
// state is then rebuilt from the log.
#include "base/check.h"
#include "base/codec.h"
#include "base/format.h"
#include "base/text.h"
#include "state/state.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

/// Returns true if `limits` leave room for an upload, for each producer's latest result and for the marks that are
/// never merged, and if the sizes that follow from them cannot overflow.
bool can_apply_with(const StateLimits& limits) {
    const auto is_valid_count = [](uint64_t count) { return count != 0 && count <= INT32_MAX; };
    const uint64_t counts[] = {limits.producers_max, limits.results_each_max, limits.results_total_max,
                               limits.retention.uploads_max, limits.archive.marks_max};
    return std::ranges::all_of(counts, is_valid_count) && limits.archive.marks_max >= 4;
}

}  // namespace

/// Decodes the store's keys in order, then validates them and assembles a State.
class State::Loader {
public:
    explicit Loader(const StateLimits& limits) : topic_retention_(limits.topic_retention) {}

    /// Decodes all keys of `store`, and returns the point after the last applied entry.
    Result<LogPoint> read(const Store& store) {
        TRY(mark, store.marker());
        if (!mark) return error(Errc::not_found, "the state store is empty");

        std::optional<std::string> bad_key;
        TRY_VOID(store.for_each([&](std::string_view key, std::string_view value) {
            if (!bad_key && !decode_entry(key, value)) bad_key = key;
        }));
        if (bad_key)
            return error(Errc::damaged, fmt::format("invalid value for a key of kind '{}'",
                                                    escape_unprintable(bad_key->substr(0, 1))));

        if (!header_) return error(Errc::damaged, "the header of the state is missing");
        return mark->applied;
    }

    /// Returns the limits in the header, and takes those that it does not store from `defaults`. Requires read().
    StateLimits stored_limits(const StateLimits& defaults) const {
        const StateHeader& header = *header_;
        return {header.producers_max,
                header.results_each_max,
                header.results_total_max,
                header.producer_idle_ms,
                {header.archive_bytes_max, header.archive_entries_max, header.archive_marks_max,
                 defaults.archive.log_bytes},
                {header.cursors_max, header.checkpoints_max, header.uploads_max, header.upload_distance,
                 defaults.retention.offsets_max, defaults.retention.metadata_bytes_max},
                header.evicted_max,
                defaults.topics,
                defaults.proxied_max,
                defaults.proxied_idle_ms,
                defaults.topic_retention};
    }

    /// Returns the assembled state. Requires read().
    Result<State> finish(const StateLimits& limits, const LogPoint& applied) {
        const Error inconsistent =
            error(Errc::damaged, "the stored values are inconsistent or do not match this version's limits");

        // Check the parts that were decoded independently against each other.
        if (stored_limits(limits) != limits) return inconsistent;
        if (!topics_.is_consistent(applied.index) || !topic_retention_.is_consistent(topics_)) return inconsistent;
        // recount() drops the sets that no topic has, and a valid store has no such set.
        const size_t stored_sets = texts_.size();
        if (!texts_.recount(topics_) || texts_.size() != stored_sets) return inconsistent;
        if (history_id_ && header_->feature_level < kHistoryIdLevel) return inconsistent;
        if (configs_.size() > kConfigsKept) return inconsistent;
        if (!configs_.empty() && configs_.rbegin()->first > applied.index) return inconsistent;
        for (const auto& [owner, ids] : topic_owners_)
            if (!topics_.decode_owned(owner, ids)) return inconsistent;

        State state(limits, applied, header_->feature_level);
        state.owner_infos_ = std::move(owner_infos_);
        state.used_ids_ = std::move(used_ids_);
        state.configs_ = std::move(configs_);
        state.topics_ = std::move(topics_);
        state.texts_ = std::move(texts_);
        state.topic_retention_ = std::move(topic_retention_);
        state.clock_history_ = std::move(clock_history_);
        state.history_id_ = history_id_.value_or(HistoryId{});
        state.gateways_ = std::move(gateways_);

        // The order matters, because the retention state is checked against the archives, and the plan against the
        // retention state.
        if (!restore_archives(state) || !restore_retention(state) || !restore_cleaning(state)) return inconsistent;
        if (!state.producers_.load(std::move(producers_), *header_, applied.index)) return inconsistent;
        DCHECK(state.check_invariants());
        return state;
    }

private:
    /// Decodes one key of the stored state, or saves it for finish(). Returns false if the key is unknown or its value
    /// is invalid.
    bool decode_entry(std::string_view key, std::string_view value) {
        if (key == kStateHeaderKey) {
            header_ = decode_state_header(value);
            return header_.has_value();
        }
        if (key == kClockHistoryKey) return !value.empty() && clock_history_.decode(value);
        if (key == kGatewaysKey) return gateways_.decode(value);
        if (key == kHistoryIdKey) {
            history_id_ = decode_history_id(value);
            return history_id_.has_value();
        }

        if (auto id = parse_state_key(key, kProducerKeys)) return decode_producer(*id, value);
        if (auto id = parse_state_key(key, kEpochHistoryKeys)) {
            auto epochs = decode_epoch_history(value);
            return epochs && producers_.epochs.emplace(*id, std::move(*epochs)).second;
        }
        if (auto id = parse_results_key(key)) return decode_result_block(*id, key, value);
        if (auto id = parse_results_key(key, kPositionKeys)) return decode_positions(*id, key, value);

        if (auto first = parse_state_key(key, kTopicKeys)) return topics_.decode_block(TopicId{*first}, value);
        if (auto first = parse_state_key(key, kTopicDetailKeys)) return topics_.decode_details(TopicId{*first}, value);
        if (auto first = parse_state_key(key, kPositionMarkKeys))
            return topic_retention_.marks().decode_block(TopicId{*first}, value);
        if (key == kSizeMarksKey) return topic_retention_.sizes().decode(value);
        if (auto id = parse_state_key(key, kSettingTextKeys)) return texts_.decode(*id, value);
        if (key == kRulesKey) return topic_retention_.decode(value);
        // The plan spans several keys, so finish() decodes it as a whole.
        if (key == kCleaningKey || parse_state_key(key, kPlanRowKeys)) {
            std::string& encoded = key == kCleaningKey ? cleaning_ : plan_rows_;
            encoded += value;
            return !value.empty();
        }

        if (auto id = parse_state_key(key, kUsedIdKeys)) return used_ids_.insert(NodeId{*id}).second && value.empty();
        if (auto index = parse_state_key(key, kConfigKeys)) {
            configs_[Index{*index}] = value;
            return decode_cluster_config(Index{*index}, as_bytes(value)).has_value();
        }
        if (auto first = parse_state_key(key, kArchiveMarkKeys)) {
            auto mark = decode_archive_mark(value);
            return mark && marks_.emplace(Index{*first}, *mark).second;
        }

        EvictedProducers::Stored& evicted = producers_.evicted;
        if (auto number = parse_state_key(key, kEvictedProducerKeys)) {
            auto name = decode_evicted_producer(value);
            return name && evicted.names.emplace(EvictedProducers::Key{evicted_owner_of(value), *number}, *name).second;
        }
        if (auto owner = parse_state_key(key, kForgottenNameKeys)) {
            const auto loss = decode_name_loss(value);
            return loss && evicted.losses.emplace(*owner, *loss).second;
        }
        if (auto block = parse_state_key(key, kDroppedNameKeys))
            return evicted.filter_blocks.emplace(*block, value).second;

        if (auto owner = parse_state_key(key, kTopicOwnerKeys)) return topic_owners_.emplace(*owner, value).second;
        if (auto owner = parse_state_key(key, kOwnerKeys)) {
            auto info = decode_owner_info(value);
            return info && owner_infos_.emplace(*owner, *info).second && owner_infos_.size() <= kOwnerInfosMax;
        }

        // Retention keys are decoded in finish(), because that requires the header.
        return RetentionState::owns_key(key) && retention_.emplace(key, value).second;
    }

    bool decode_result_block(uint64_t id, std::string_view key, std::string_view value) {
        const auto decoded = decode_results(value);
        if (!decoded) return false;

        // Remember where the block starts, so that decode_positions() can find its results.
        std::vector<BatchResult>& results = producers_.results[id];
        result_blocks_[std::string(key.substr(1))] = {results.size(), decoded->size()};
        for (const BatchResultRecord& record : *decoded) results.push_back({record});
        return true;
    }

    /// Relies on the keys of all results sorting before the keys of their positions.
    bool decode_positions(uint64_t id, std::string_view key, std::string_view value) {
        const auto block = result_blocks_.find(key.substr(1));
        if (block == result_blocks_.end()) return false;
        ByteReader reader(as_bytes(value));
        for (BatchResult& result : std::span(producers_.results[id]).subspan(block->second.first, block->second.second))
            result.position = reader.get<Position>();
        return reader.is_at_end();
    }

    bool decode_producer(uint64_t id, std::string_view value) {
        auto decoded = decode_producer_record(value);
        if (!decoded || id == 0 || decoded->name.size() > stored_name_bytes_max(decoded->owner)) return false;

        Producer& producer = producers_.producers[id];
        producer.id = id;
        producer.epoch = decoded->record.epoch;
        producer.last_sequence = decoded->record.last_sequence;
        producer.records = decoded->record.records;
        producer.opened_index = decoded->record.opened_index;
        producer.last_used_ms = LogTime{decoded->record.last_used_ms};
        producer.history_unknown = decoded->record.history_unknown != 0;
        producer.is_gateway_only = decoded->record.is_gateway_only != 0;
        producer.is_proxied = decoded->record.is_proxied != 0;
        producer.name = decoded->name;
        producer.owner = decoded->owner;

        // A producer's ID is the index of the entry that first opened it.
        return decoded->record.opened_index >= id;
    }

    bool restore_archives(State& state) {
        const OpenArchive open{header_->archive_bytes, header_->archive_entries, header_->archive_changes,
                               header_->archive_record_bytes, header_->archive_own_age_bytes};
        auto archives = ArchiveBounds::load(state.limits_.archive, marks_, open, state.point_);
        if (archives) state.archives_ = std::move(*archives);
        return archives.has_value();
    }

    bool restore_retention(State& state) {
        RetentionState retention(state.limits_.retention, Lsn{});
        for (const auto& [key, value] : retention_)
            if (!retention.decode_entry(key, value)) return false;
        if (!retention.is_consistent(state.point_, state.archives_.bytes_total(), state.topics_)) return false;

        state.retention_ = std::move(retention);
        state.archives_.ignore_early_before(state.retention_.advanced_to().first);
        return true;
    }

    bool restore_cleaning(State& state) const {
        std::optional<CleaningState> cleaning = CleaningState::decode(cleaning_, plan_rows_, state.point_);
        if (!cleaning) return false;
        state.cleaning_ = std::move(*cleaning);

        bool are_topics_in_log = true;
        state.topics_.visit(
            {}, [&](const NamedTopic& topic) { are_topics_in_log &= topic.details.end_lsn <= state.point_.lsn_next; });
        return are_topics_in_log && state.is_plan_behind_gapless_points();
    }

    std::optional<StateHeader> header_;
    StoredProducers producers_;
    /// The start and size of each block within its producer's results, by its key without the kind.
    std::map<std::string, std::pair<size_t, size_t>, std::less<>> result_blocks_;
    TopicTable topics_;
    SettingTexts texts_;
    TopicRetention topic_retention_;
    std::string cleaning_, plan_rows_;  // undecoded
    ClockHistory clock_history_;
    std::optional<HistoryId> history_id_;
    GatewayRegistry gateways_;
    std::set<NodeId> used_ids_;
    std::map<Index, std::string> configs_;
    std::map<Index, ArchiveMarkRecord> marks_;
    std::map<std::string, std::string> retention_;  // undecoded retention keys
    std::map<uint64_t, std::string> topic_owners_;  // undecoded
    std::map<uint64_t, OwnerInfo> owner_infos_;
};

Result<State> State::load(const StateLimits& limits, const Store& store) {
    Loader loader(limits);
    TRY(applied, loader.read(store));
    return loader.finish(limits, applied);
}

Result<State> State::load(const Store& store) {
    const StateLimits defaults;
    Loader loader(defaults);
    TRY(applied, loader.read(store));
    const StateLimits limits = loader.stored_limits(defaults);
    if (!can_apply_with(limits)) return error(Errc::damaged, "the stored limits are invalid");
    return loader.finish(limits, applied);
}

}  // namespace raftd::state
