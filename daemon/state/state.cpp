#include "daemon/state/state.h"

#include <algorithm>

#include "base/check.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

// Memory of a producer besides its own fields, estimated: nodes of the three maps and their share of buckets.
constexpr uint64_t kProducerNodeBytes = 48 + 32 + 16 + 64;
// A deque takes memory in blocks of ten answers, of which the first and the last may be nearly empty.
constexpr uint64_t kAnswerBytes = 55, kAnswerBlockBytes = 528, kNoAnswersBytes = 80 + kAnswerBlockBytes;
constexpr uint64_t kSmallBytes = 64;  // of an id or a key in a set

/// In entries.
uint64_t sweep_every(const StateLimits& limits) { return std::max<uint64_t>(limits.answers_all_max / 8, 1); }

}  // namespace

State::State(const StateLimits& limits, const LogPoint& base, uint32_t feature_level,
             const Configuration& genesis)
    : point_(base),
      limits_(limits),
      feature_level_(feature_level),
      archives_(limits.archive, base),
      retained_(limits.retain, base.lsn_next, feature_level),
      former_names_(limits.names_max) {
    if (genesis.membership.now.empty()) return;
    EntryHeader header{};
    header.index = raw(base.index);
    apply_membership(header, encode_configuration(genesis.membership, genesis.infos));
}

Effects State::apply(const EntryHeader& header, ByteView body) {
    CHECK_EQ(header.index, raw(point_.index) + 1);
    Effects effects;
    if (header.kind == EntryKind::batch) apply_batch(header, effects);
    if (header.kind == EntryKind::membership) apply_membership(header, body);
    if (header.kind == EntryKind::command)
        apply_command(header, decode_command(body), effects);
    else
        apply_command(header, pb::Command::default_instance(), effects);
    point_ = point_after(header);
    if (header.index % sweep_every(limits_) == 0) forget_old_answers();
    effects.archive_end = archives_.add(header, body, point_);
    return effects;
}

void State::apply_batch(const EntryHeader& header, Effects& effects) {
    if (header.producer == 0) return;
    Producer* producer = lookup(header.producer);
    if (producer == nullptr || producer->epoch != header.producer_epoch ||
        header.sequence != producer->last + 1) {
        effects.producer = Effects::Producer::unknown;
        return;
    }
    effects.producer_id = producer->id;
    producer->last = header.sequence;
    producer->records += header.record_count;
    producer->used_ms = header.timestamp_ms;
    add_answer(*producer,
               {header.index, header.lsn_first, header.term, header.timestamp_ms, header.body_checksum,
                header.record_count, static_cast<uint32_t>(header.sequence)});
}

void State::add_answer(Producer& producer, const Answer& answer) {
    producer.answers.push_back(answer);
    ++answers_;
    if (producer.answers.size() <= limits_.answers_each_max) return;
    producer.answers.pop_front();
    --answers_;
}

/// Each answer is that of another entry, so a bound of their age also bounds their number.
void State::forget_old_answers() {
    const uint64_t kept = limits_.answers_all_max - sweep_every(limits_);
    for (auto& [id, producer] : producers_)
        while (producer.answers.size() > 1 && producer.answers.front().index + kept <= raw(point_.index)) {
            producer.answers.pop_front();
            --answers_;
        }
}

/// An entry that asks for nothing may still end uploads that have been idle for long.
void State::apply_command(const EntryHeader& header, const pb::Command& command, Effects& effects) {
    const pb::Request& asked = command.request();
    if ((asked.has_open_producer() || asked.has_close_producer()) && is_within_bounds(command)) {
        for (uint64_t id : command.forget())
            if (remove(id)) effects.expired.push_back(id);
        asked.has_open_producer() ? open(header, command, effects) : close(asked.close_producer(), effects);
        former_names_.hold_bound();
    }
    if (asked.raise_feature().to() > feature_level_) {
        effects.feature_level = feature_level_ = asked.raise_feature().to();
        retained_.raise(feature_level_);
    }
    if (!retained_.concerns(asked)) return;
    effects.retain = retained_.apply(header, command, archives_, point_);
    if (effects.retain->trimmed_to != Lsn{} || !effects.retain->dropped.empty())
        archives_.forget_below(retained_.first_index(archives_));
}

void State::open(const EntryHeader& header, const pb::Command& command, Effects& effects) {
    const pb::OpenProducer& wanted = command.request().open_producer();
    Producer* known = nullptr;
    if (wanted.id() != 0) {
        known = lookup(wanted.id());
        if (known == nullptr) {
            effects.producer = Effects::Producer::unknown;
            return;
        }
    } else if (auto named = by_name_.find(wanted.name()); named != by_name_.end()) {
        known = named->second;
    }
    if (known == nullptr) {
        if (producers_.size() >= limits_.producers_max) {
            effects.producer = Effects::Producer::full;
            return;
        }
        Producer added;
        added.id = header.index;
        added.name = wanted.name();
        added.last = wanted.name().empty() ? 0 : command.last_sequence();
        if (const FormerName* former = former_names_.find(wanted.name()); former != nullptr) {
            added.records = former->records;
            // Its last batch is known again, too: by that it can tell whether an input is the same one.
            if (former->newest.index != 0 && former->last == added.last) add_answer(added, former->newest);
        } else {
            added.unsure = !wanted.name().empty() && former_names_.incomplete();
        }
        former_names_.remove(wanted.name());
        add(std::move(added));
        known = recent_;
    } else if (known->epoch == UINT32_MAX) {
        effects.producer = Effects::Producer::unknown;  // no epoch is left that would fence the one before
        return;
    } else {
        ++known->epoch;
    }
    known->opened_index = header.index;
    known->used_ms = header.timestamp_ms;
    effects.producer = Effects::Producer::opened;
    effects.producer_id = known->id;
}

void State::close(const pb::CloseProducer& wanted, Effects& effects) {
    Producer* known = lookup(wanted.id());
    if (known == nullptr || known->epoch != wanted.epoch()) {
        effects.producer = Effects::Producer::unknown;
        return;
    }
    remove(wanted.id());
    effects.producer = Effects::Producer::closed;
    effects.producer_id = wanted.id();
}

void State::apply_membership(const EntryHeader& header, ByteView body) {
    std::optional<Configuration> config = decode_configuration(Index{header.index}, body);
    if (!config) return;
    for (const auto& [id, info] : config->infos) used_ids_.insert(id);
    configs_[Index{header.index}] = as_text(body);
    while (configs_.size() > kConfigsKept) configs_.erase(configs_.begin());
}

Producer* State::lookup(uint64_t id) {
    if (recent_ != nullptr && recent_->id == id) return recent_;
    auto found = by_id_.find(id);
    if (found == by_id_.end()) return nullptr;
    return recent_ = found->second;
}

void State::add(Producer&& producer) {
    const uint64_t id = producer.id;
    auto [at, added] = producers_.emplace(id, std::move(producer));
    CHECK(added);
    Producer& placed = at->second;
    by_id_.emplace(id, &placed);
    if (!placed.name.empty()) by_name_.emplace(placed.name, &placed);
    recent_ = &placed;
}

bool State::remove(uint64_t id) {
    auto found = producers_.find(id);
    if (found == producers_.end()) return false;
    Producer& producer = found->second;
    if (!producer.name.empty()) {
        by_name_.erase(producer.name);
        former_names_.add(producer.name, producer.last, producer.records, producer.answer(producer.last));
    }
    answers_ -= producer.answers.size();
    by_id_.erase(id);
    recent_ = nullptr;
    producers_.erase(found);
    return true;
}

const Producer* State::find(uint64_t id) const {
    if (recent_ != nullptr && recent_->id == id) return recent_;
    auto found = by_id_.find(id);
    return found == by_id_.end() ? nullptr : found->second;
}

const Producer* State::find(std::string_view name) const {
    auto found = by_name_.find(name);
    return found == by_name_.end() ? nullptr : found->second;
}

std::vector<uint64_t> State::idle(uint64_t now_ms, size_t count) const {
    struct Idle {
        bool named;
        uint64_t used_ms, id;
        auto operator<=>(const Idle&) const = default;
    };
    std::vector<Idle> found;
    for (const auto& [id, producer] : producers_)
        if (now_ms >= producer.used_ms && now_ms - producer.used_ms >= limits_.producer_idle_ms)
            found.push_back({!producer.name.empty(), producer.used_ms, id});
    const size_t wanted = std::min(count, found.size());
    std::partial_sort(found.begin(), found.begin() + static_cast<std::ptrdiff_t>(wanted), found.end());
    std::vector<uint64_t> ids;
    for (size_t i = 0; i < wanted; ++i) ids.push_back(found[i].id);
    return ids;
}

uint64_t State::idle_from_ms() const {
    uint64_t used_ms = UINT64_MAX - limits_.producer_idle_ms;
    for (const auto& [id, producer] : producers_) used_ms = std::min(used_ms, producer.used_ms);
    return used_ms + limits_.producer_idle_ms;
}

uint64_t State::bytes() const {
    uint64_t names = 0;
    for (const auto& [name, producer] : by_name_) names += name.size() + 1;
    uint64_t configs = 0;
    for (const auto& [index, body] : configs_) configs += kSmallBytes + body.size();
    return answers_ * kAnswerBytes +
           producers_.size() * (sizeof(Producer) + kProducerNodeBytes + kNoAnswersBytes) + names +
           by_id_.bucket_count() * sizeof(void*) + used_ids_.size() * kSmallBytes + configs +
           archives_.bytes() + retained_.bytes() + former_names_.bytes();
}

uint64_t State::bytes_max(const StateLimits& limits) {
    // Buckets take up to twice what they hold; a configuration names two halves of 64 members.
    constexpr uint64_t kBuckets = 2 * sizeof(uint64_t), kConfigs = kConfigsKept << 17;
    return limits.answers_all_max * kAnswerBytes +
           limits.producers_max * (sizeof(Producer) + kProducerNodeBytes + kNoAnswersBytes +
                                   kAnswerBlockBytes + kAnswerBytes + kProducerNameBytesMax + 1 + kBuckets) +
           kConfigs + ArchiveBounds::bytes_max(limits.archive) + Retained::bytes_max(limits.retain) +
           FormerNames::bytes_max(limits.names_max);
}

}  // namespace raftd::daemon
