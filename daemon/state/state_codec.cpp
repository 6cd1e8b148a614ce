// The replicated state as keys and values, and back from a store. A store's content isn't trusted: what can't
// be right is damage, and the state is then rebuilt from the log.
#include <algorithm>

#include "daemon/state/state.h"

namespace raftd::daemon {
namespace {

using namespace snapshot;

/// In blocks: those that are full stay as they are until they are forgotten.
void encode_results(const Producer& producer, StoreBatch& content) {
    const std::deque<BatchResult>& results = producer.results;
    for (size_t at = 0; at < results.size();) {
        const uint64_t sequence = producer.last_sequence - (results.size() - 1 - at);
        const size_t end = std::min(results.size(), at + kResultsPerBlock - sequence % kResultsPerBlock);
        std::string block;
        block.reserve((end - at) * sizeof(BatchResult));
        for (; at < end; ++at) block.append(reinterpret_cast<const char*>(&results[at]), sizeof(BatchResult));
        content.keys[results_key(producer.id, sequence / kResultsPerBlock)] = std::move(block);
    }
}

}  // namespace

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
    evicted_.encode_into(header);
    return header;
}

StoreBatch State::encode() const {
    StoreBatch content;
    content.marker.applied = point_;
    content.keys[std::string(kStateHeaderKey)] = encode_state_header(header());
    for (const auto& [id, producer] : producers_) {
        content.keys[state_key(kProducerKeys, id)] =
            encode_producer_record({producer.last_sequence, producer.records, producer.opened_index,
                                    producer.last_used_ms, producer.epoch, producer.history_unknown},
                                   producer.name);
        encode_results(producer, content);
    }
    for (NodeId id : used_ids_) content.keys[state_key(kUsedIdKeys, raw(id))] = "";
    for (const auto& [index, body] : configs_) content.keys[state_key(kConfigKeys, raw(index))] = body;
    archives_.encode_into(content);
    retention_.encode_into(content);
    evicted_.encode_into(content);
    return content;
}

/// Takes keys in order, then puts them together.
class State::Loader {
public:
    bool decode_entry(std::string_view key, std::string_view value) {
        if (key == kStateHeaderKey) {
            header_ = decode_state_header(value);
            return header_.has_value();
        }
        if (auto id = parse_state_key(key, kProducerKeys)) return decode_producer(*id, value);
        if (auto id = parse_results_key(key)) {
            const auto decoded = decode_results(value);
            std::vector<BatchResult>& results = results_[*id];
            if (decoded) results.insert(results.end(), decoded->begin(), decoded->end());
            return decoded.has_value();
        }
        if (auto id = parse_state_key(key, kUsedIdKeys))
            return used_ids_.insert(NodeId{*id}).second && value.empty();
        if (auto index = parse_state_key(key, kConfigKeys)) {
            configs_[Index{*index}] = value;
            return decode_cluster_config(Index{*index}, as_bytes(value)).has_value();
        }
        if (auto first = parse_state_key(key, kArchiveMarkKeys)) {
            auto mark = decode_archive_mark(value);
            return mark && marks_.emplace(Index{*first}, *mark).second;
        }
        if (auto number = parse_state_key(key, kEvictedProducerKeys)) {
            auto name = decode_evicted_producer(value);
            return name && evicted_.emplace(*number, *name).second;
        }
        // Judged together at the end: their bounds are in the header.
        return RetentionState::owns_key(key) && retention_.emplace(key, value).second;
    }

    /// Nothing when the parts contradict each other.
    std::optional<State> finish(const StateLimits& limits, const LogPoint& applied) {
        if (!header_ || !(limits_of(*header_, limits.archive.log_bytes) == limits) ||
            producers_.size() > limits.producers_max || configs_.size() > kConfigsKept ||
            (!configs_.empty() && configs_.rbegin()->first > applied.index))
            return std::nullopt;
        State state(limits, applied, header_->feature_level);
        state.used_ids_ = std::move(used_ids_);
        state.configs_ = std::move(configs_);
        if (!restore_archives(state) || !restore_retention(state) || !restore_producers(state) ||
            !state.evicted_.load(*header_, evicted_))
            return std::nullopt;
        return state;
    }

private:
    /// `log_bytes` is not stored, because it does not affect the state.
    static StateLimits limits_of(const StateHeader& header, uint64_t log_bytes) {
        return {header.producers_max,
                header.results_each_max,
                header.results_total_max,
                header.producer_idle_ms,
                {header.archive_bytes_max, header.archive_entries_max, header.archive_marks_max, log_bytes},
                {header.cursors_max, header.checkpoints_max, header.uploads_max, header.upload_distance},
                header.evicted_max};
    }

    bool decode_producer(uint64_t id, std::string_view value) {
        auto decoded = decode_producer_record(value);
        if (!decoded || id == 0 || decoded->name.size() > kProducerNameBytesMax) return false;
        Producer& producer = producers_[id];
        producer.id = id;
        producer.epoch = decoded->record.epoch;
        producer.last_sequence = decoded->record.last_sequence;
        producer.records = decoded->record.records;
        producer.opened_index = decoded->record.opened_index;
        producer.last_used_ms = decoded->record.last_used_ms;
        producer.history_unknown = decoded->record.history_unknown != 0;
        producer.name = decoded->name;
        return decoded->record.opened_index >= id;
    }

    bool restore_archives(State& state) {
        const OpenArchive open{header_->archive_bytes, header_->archive_entries, header_->archive_changes,
                               header_->archive_record_bytes};
        auto archives = ArchiveBounds::load(state.limits_.archive, marks_, open, state.point_);
        if (archives) state.archives_ = std::move(*archives);
        return archives.has_value();
    }

    bool restore_retention(State& state) {
        RetentionState retention(state.limits_.retention, Lsn{}, header_->feature_level);
        for (const auto& [key, value] : retention_)
            if (!retention.decode_entry(key, value)) return false;
        if (!retention.is_consistent(state.point_, state.archives_.bytes_total())) return false;
        state.retention_ = std::move(retention);
        return true;
    }

    bool restore_producers(State& state) {
        for (const auto& [id, results] : results_) {
            const auto owner = producers_.find(id);
            if (owner == producers_.end() || !are_consistent(results, owner->second.last_sequence, state))
                return false;
            owner->second.results.assign(results.begin(), results.end());
            state.result_count_ += results.size();
        }
        for (auto& [id, producer] : producers_) {
            if (producer.opened_index > raw(state.applied())) return false;
            if (!producer.name.empty() && state.by_name_.contains(producer.name)) return false;
            state.add_producer(std::move(producer));
        }
        return true;
    }

    /// They are those of the sequences up to `last`, in the log's order.
    static bool are_consistent(const std::vector<BatchResult>& results, uint64_t last, const State& state) {
        uint64_t remaining = results.size(), previous_index = 0;
        for (const BatchResult& result : results) {
            if (result.sequence_low != static_cast<uint32_t>(last - --remaining) ||
                result.index <= previous_index)
                return false;
            previous_index = result.index;
        }
        return results.size() <= state.limits_.results_each_max && previous_index <= raw(state.applied());
    }

    std::optional<StateHeader> header_;
    std::map<uint64_t, Producer> producers_;
    std::map<uint64_t, std::vector<BatchResult>> results_;
    std::set<NodeId> used_ids_;
    std::map<Index, std::string> configs_;
    std::map<Index, ArchiveMarkRecord> marks_;
    std::map<std::string, std::string> retention_;  // keys of what stays
    std::map<uint64_t, EvictedProducer> evicted_;
};

Result<State> State::load(const StateLimits& limits, const Store& store) {
    TRY(mark, store.marker());
    if (!mark) return error(Errc::not_found, "the store is empty");
    Loader loader;
    std::optional<std::string> bad_key;
    TRY_VOID(store.for_each([&](std::string_view key, std::string_view value) {
        if (!bad_key && !loader.decode_entry(key, value)) bad_key = key;
    }));
    if (bad_key)
        return error(Errc::damaged, "the value of a key can't be (kind '" + bad_key->substr(0, 1) + "')");
    std::optional<State> state = loader.finish(limits, mark->applied);
    if (!state) return error(Errc::damaged, "the keys don't fit each other, or the bounds of this version");
    return std::move(*state);
}

}  // namespace raftd::daemon
