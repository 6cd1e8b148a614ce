// The replicated state as keys and values, and back from a store. A store's content isn't trusted: what can't
// be right is damage, and the state is then rebuilt from the log.
#include <algorithm>

#include "daemon/state/state.h"

namespace raftd::daemon {
namespace {

using namespace snapshot;

/// In blocks: those that are full stay as they are until they are forgotten.
void put_answers(const Producer& producer, StoreBatch& content) {
    const std::deque<Answer>& answers = producer.answers;
    for (size_t at = 0; at < answers.size();) {
        const uint64_t sequence = producer.last - (answers.size() - 1 - at);
        const size_t end = std::min(answers.size(), at + kAnswersInBlock - sequence % kAnswersInBlock);
        std::string block;
        block.reserve((end - at) * sizeof(Answer));
        for (; at < end; ++at) block.append(reinterpret_cast<const char*>(&answers[at]), sizeof(Answer));
        content.keys[answers_key(producer.id, sequence / kAnswersInBlock)] = std::move(block);
    }
}

}  // namespace

StateHeader State::header() const {
    StateHeader header{kStateFormat,
                       feature_level_,
                       limits_.producers_max,
                       limits_.answers_each_max,
                       limits_.answers_all_max,
                       limits_.producer_idle_ms,
                       limits_.archive.bytes,
                       limits_.archive.entries,
                       limits_.archive.marks_max,
                       limits_.retain.cursors_max,
                       limits_.retain.checkpoints_max,
                       limits_.retain.uploads_max,
                       limits_.retain.upload_distance,
                       archives_.open().bytes,
                       archives_.open().entries,
                       archives_.open().changes,
                       archives_.open().record_bytes,
                       0,
                       0,
                       0};
    former_names_.put_into(header);
    return header;
}

StoreBatch State::content() const {
    StoreBatch content;
    content.mark.applied = point_;
    content.keys[std::string(kStateHeaderKey)] = encode_header(header());
    for (const auto& [id, producer] : producers_) {
        content.keys[state_key(kProducerKeys, id)] =
            encode_producer_record({producer.last, producer.records, producer.opened_index, producer.used_ms,
                                    producer.epoch, producer.unsure},
                                   producer.name);
        put_answers(producer, content);
    }
    for (NodeId id : used_ids_) content.keys[state_key(kUsedIdKeys, raw(id))] = "";
    for (const auto& [index, body] : configs_) content.keys[state_key(kConfigKeys, raw(index))] = body;
    archives_.put_into(content);
    retained_.put_into(content);
    former_names_.put_into(content);
    return content;
}

/// Takes keys in order, then puts them together.
class State::Loader {
public:
    bool take(std::string_view key, std::string_view value) {
        if (key == kStateHeaderKey) {
            header_ = decode_header(value);
            return header_.has_value();
        }
        if (auto id = number_in(key, kProducerKeys)) return take_producer(*id, value);
        if (auto id = answers_in(key)) {
            const auto found = decode_answers(value);
            std::vector<Answer>& answers = answers_[*id];
            if (found) answers.insert(answers.end(), found->begin(), found->end());
            return found.has_value();
        }
        if (auto id = number_in(key, kUsedIdKeys)) return used_.insert(NodeId{*id}).second && value.empty();
        if (auto index = number_in(key, kConfigKeys)) {
            configs_[Index{*index}] = value;
            return decode_configuration(Index{*index}, as_bytes(value)).has_value();
        }
        if (auto first = number_in(key, kArchiveMarkKeys)) {
            auto mark = decode_archive_mark(value);
            return mark && marks_.emplace(Index{*first}, *mark).second;
        }
        if (auto number = number_in(key, kFormerNameKeys)) {
            auto name = decode_former_name(value);
            return name && former_names_.emplace(*number, *name).second;
        }
        // Judged together at the end: their bounds are in the header.
        return Retained::is_key(key) && retained_.emplace(key, value).second;
    }

    /// Nothing when the parts contradict each other.
    std::optional<State> finish(const StateLimits& limits, const LogPoint& applied) {
        if (!header_ || !(limits_of(*header_, limits.archive.log_bytes) == limits) ||
            producers_.size() > limits.producers_max || configs_.size() > kConfigsKept ||
            (!configs_.empty() && configs_.rbegin()->first > applied.index))
            return std::nullopt;
        State state(limits, applied, header_->feature_level);
        state.used_ids_ = std::move(used_);
        state.configs_ = std::move(configs_);
        if (!put_archives(state) || !put_retained(state) || !put_producers(state) ||
            !state.former_names_.load(*header_, former_names_))
            return std::nullopt;
        return state;
    }

private:
    /// `log_bytes` is not stored, because it does not affect the state.
    static StateLimits limits_of(const StateHeader& header, uint64_t log_bytes) {
        return {header.producers_max,
                header.answers_each_max,
                header.answers_all_max,
                header.producer_idle_ms,
                {header.archive_bytes_max, header.archive_entries_max, header.archive_marks_max, log_bytes},
                {header.cursors_max, header.checkpoints_max, header.uploads_max, header.upload_distance},
                header.names_max};
    }

    bool take_producer(uint64_t id, std::string_view value) {
        auto found = decode_producer_record(value);
        if (!found || id == 0 || found->name.size() > kProducerNameBytesMax) return false;
        Producer& producer = producers_[id];
        producer.id = id;
        producer.epoch = found->record.epoch;
        producer.last = found->record.last;
        producer.records = found->record.records;
        producer.opened_index = found->record.opened_index;
        producer.used_ms = found->record.used_ms;
        producer.unsure = found->record.unsure != 0;
        producer.name = found->name;
        return found->record.opened_index >= id;
    }

    bool put_archives(State& state) {
        const OpenArchive open{header_->archive_bytes, header_->archive_entries, header_->archive_changes,
                               header_->archive_record_bytes};
        auto archives = ArchiveBounds::load(state.limits_.archive, marks_, open, state.point_);
        if (archives) state.archives_ = std::move(*archives);
        return archives.has_value();
    }

    bool put_retained(State& state) {
        Retained retained(state.limits_.retain, Lsn{}, header_->feature_level);
        for (const auto& [key, value] : retained_)
            if (!retained.take(key, value)) return false;
        if (!retained.fits(state.point_, state.archives_.bytes_total())) return false;
        state.retained_ = std::move(retained);
        return true;
    }

    bool put_producers(State& state) {
        for (const auto& [id, answers] : answers_) {
            const auto owner = producers_.find(id);
            if (owner == producers_.end() || !fits(answers, owner->second.last, state)) return false;
            owner->second.answers.assign(answers.begin(), answers.end());
            state.answers_ += answers.size();
        }
        for (auto& [id, producer] : producers_) {
            if (producer.opened_index > raw(state.applied())) return false;
            if (!producer.name.empty() && state.by_name_.contains(producer.name)) return false;
            state.add(std::move(producer));
        }
        return true;
    }

    /// They are those of the sequences up to `last`, in the log's order.
    static bool fits(const std::vector<Answer>& answers, uint64_t last, const State& state) {
        uint64_t below = answers.size(), before = 0;
        for (const Answer& answer : answers) {
            if (answer.sequence_low != static_cast<uint32_t>(last - --below) || answer.index <= before)
                return false;
            before = answer.index;
        }
        return answers.size() <= state.limits_.answers_each_max && before <= raw(state.applied());
    }

    std::optional<StateHeader> header_;
    std::map<uint64_t, Producer> producers_;
    std::map<uint64_t, std::vector<Answer>> answers_;
    std::set<NodeId> used_;
    std::map<Index, std::string> configs_;
    std::map<Index, ArchiveMarkRecord> marks_;
    std::map<std::string, std::string> retained_;  // keys of what stays
    std::map<uint64_t, FormerName> former_names_;
};

Result<State> State::load(const StateLimits& limits, const Store& store) {
    TRY(mark, store.mark());
    if (!mark) return error(Errc::not_found, "the store is empty");
    Loader loader;
    std::optional<std::string> bad;
    TRY_VOID(store.for_each([&](std::string_view key, std::string_view value) {
        if (!bad && !loader.take(key, value)) bad = key;
    }));
    if (bad) return error(Errc::damaged, "the value of a key can't be (kind '" + bad->substr(0, 1) + "')");
    std::optional<State> state = loader.finish(limits, mark->applied);
    if (!state) return error(Errc::damaged, "the keys don't fit each other, or the bounds of this version");
    return std::move(*state);
}

}  // namespace raftd::daemon
