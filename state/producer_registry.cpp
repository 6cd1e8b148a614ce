#include "state/producer_registry.h"

#include "base/check.h"
#include "proto/control.pb.h"
#include "proto/proxied_producer.h"
#include "state/command.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

// Estimated overhead per producer: the nodes of the three maps and a share of the hash buckets.
constexpr uint64_t kProducerNodeBytes = 48 + 32 + 16 + 64;
constexpr uint64_t kAllocationBytes = 16;  // the allocator's overhead for a buffer
// A proxied producer has its results, a node in proxied_by_use_, and in the worst case its own set there.
constexpr uint64_t kProxiedBytes =
    sizeof(Producer) + kProducerNodeBytes + proto::kProxiedResultsMax * sizeof(BatchResult) + kAllocationBytes + 48;
constexpr uint64_t kUseSecondBytes = 96;

// Costs in the unit of ApplyResult::work. `scripts/bench state` shows whether they are accurate.
constexpr uint64_t kProducerBatchWork = 2, kProxiedUseWork = 10, kProducerWork = 2, kResultsPerWork = 4;

/// Returns the number of entries between calls of prune_results().
uint64_t prune_interval(const ProducerLimits& limits) { return std::max<uint64_t>(limits.results_total_max / 8, 1); }

/// Returns the number of results that leaves room for those that are added before the next call of prune_results().
uint64_t pruned_results_max(const ProducerLimits& limits) { return limits.results_total_max - prune_interval(limits); }

/// Returns the limit on the total capacity for the results of ordinary producers.
uint64_t result_slots_max(const ProducerLimits& limits) {
    return BatchResults::capacity_for(limits.results_total_max + limits.producers_max);
}

uint64_t second_of(LogTime time) { return raw(time) / 1000; }

/// Encodes the results in blocks aligned by sequence number, so that full blocks do not change between saves.
void encode_results(const Producer& producer, StoreBatch& content) {
    const BatchResults& results = producer.results;
    BatchResultRecord records[kResultsPerBlock];
    for (size_t at = 0; at < results.size();) {
        const uint64_t sequence = producer.last_sequence - (results.size() - 1 - at);
        const size_t end = std::min(results.size(), at + kResultsPerBlock - sequence % kResultsPerBlock);

        Position positions[kResultsPerBlock];
        size_t count = 0;
        bool has_positions = false;
        for (; at < end; ++at) {
            const BatchResult& result = results[at];
            records[count] = result;
            positions[count] = result.position;
            has_positions |= result.position != Position{};
            ++count;
        }

        content.keys[results_key(producer.id, sequence / kResultsPerBlock)] =
            as_text(std::as_bytes(std::span(records, count)));
        if (has_positions)
            content.keys[results_key(producer.id, sequence / kResultsPerBlock, kPositionKeys)] =
                as_text(std::as_bytes(std::span(positions, count)));
    }
}

/// Returns true if `results` has consecutive sequence numbers that end at the producer's last, in log order.
bool are_consistent(const std::vector<BatchResult>& results, const Producer& producer, Index applied) {
    const uint64_t last = producer.last_sequence;
    uint64_t remaining = results.size(), previous_index = 0;
    for (const BatchResult& result : results) {
        --remaining;
        if (result.sequence_low != static_cast<uint32_t>(last - remaining) || result.index <= previous_index)
            return false;
        previous_index = result.index;
    }
    return previous_index <= raw(applied);
}

/// Returns true if `epochs` can be the history of `producer`.
bool is_consistent(const EpochHistory& epochs, const Producer& producer) {
    if (producer.is_proxied || producer.name.empty() || epochs.ends.size() >= producer.epoch) return false;
    return std::ranges::is_sorted(epochs.ends) && (epochs.ends.empty() || epochs.ends.back() <= producer.last_sequence);
}

/// Notes that `holder` has just opened the producer's current epoch. A `holder` of 0 is a new client.
void record_epoch(Producer& producer, uint32_t holder) {
    producer.epochs.holder = holder != 0 ? holder : producer.epoch;
    if (producer.epoch == 1) return;

    std::vector<uint64_t>& ends = producer.epochs.ends;
    if (ends.size() == kEpochEndsMax) ends.erase(ends.begin());
    ends.reserve(ends.size() + 1);  // Doubling could exceed memory_bytes_max().
    ends.push_back(producer.last_sequence);
}

}  // namespace

void BatchResults::push_back(const BatchResult& result) {
    if (size_ == capacity()) reallocate(capacity_for(size_ + 1));
    slots_[slot_of(size_++)] = result;
}

void BatchResults::pop_front() {
    first_ = static_cast<uint32_t>(slot_of(1));
    --size_;
}

void BatchResults::reallocate(size_t new_capacity) {
    std::vector<BatchResult> slots(new_capacity);
    for (size_t at = 0; at < size_; ++at) slots[at] = (*this)[at];
    slots_ = std::move(slots);
    first_ = 0;
}

uint64_t ProducerRegistry::apply_batch(const EntryHeader& header, ProducerResult& result) {
    Producer* producer = find_mutable(header.producer);
    const bool is_proxied = producer != nullptr && producer->is_proxied;
    // The header of a proxied producer's batch combines the sequence number with a tag for the contents.
    const uint64_t sequence =
        is_proxied ? proto::untag_sequence(header.sequence, producer->last_sequence) : header.sequence;
    // Only the next batch of the current epoch counts. A leader never appends another one.
    if (producer == nullptr || producer->epoch != header.producer_epoch || sequence != producer->last_sequence + 1) {
        result.change = ProducerChange::unknown;
        return kProducerBatchWork;
    }

    const AppendSummary& append = appends_.summary();
    result.id = producer->id;
    producer->last_sequence = sequence;
    producer->records += append.record_count;
    mark_used(*producer, LogTime{header.timestamp_ms});

    // Keep the result, so that a retry gets the same response. The fingerprint tells a retry from another batch with
    // the same sequence number.
    const uint64_t fingerprint = is_proxied ? proto::content_tag_of(header.sequence) : append.fingerprint;
    add_result(*producer, {{header.index, raw(append.first_lsn), header.term, header.timestamp_ms, fingerprint,
                            append.record_count, static_cast<uint32_t>(sequence)},
                           append.position});
    return kProducerBatchWork + (is_proxied ? kProxiedUseWork : 0);
}

ProducerResult ProducerRegistry::apply_command(const EntryHeader& header, const pb::Command& command,
                                               uint32_t feature_level) {
    // The leader has chosen the producers to evict. They go first, so that the new producer has room.
    std::vector<uint64_t> evicted_ids;
    for (uint64_t id : command.evict())
        if (remove(id)) evicted_ids.push_back(id);

    const pb::Request& request = command.request();
    ProducerResult result =
        request.has_open_producer() ? open(header, command, feature_level) : close(request.close_producer());
    result.evicted = std::move(evicted_ids);

    // Limit the remembered names only now, because the command may have reopened one of them.
    evicted_.enforce_limit(feature_level);
    return result;
}

/// Applies an OpenProducer command. A new producer's ID is the index of the entry.
ProducerResult ProducerRegistry::open(const EntryHeader& header, const pb::Command& command, uint32_t feature_level) {
    const pb::OpenProducer& params = command.request().open_producer();
    const bool is_proxied = params.is_proxied();

    // A request by ID can only reopen a producer. A request by name creates the producer if necessary.
    Producer* producer = nullptr;
    if (params.id() != 0) {
        producer = find_mutable(params.id());
        if (producer == nullptr) return {ProducerChange::unknown};
    } else if (auto named = by_name_[is_proxied].find(params.name()); named != by_name_[is_proxied].end()) {
        producer = named->second;
    }

    // Register a new producer, or start a new epoch, which fences the previous user.
    if (producer == nullptr) {
        if (count(is_proxied) >= count_max(is_proxied)) return {ProducerChange::full};
        Producer added{.id = header.index,
                       .last_sequence = params.name().empty() ? 0 : command.last_sequence(),
                       .name = params.name(),
                       .is_gateway_only = command.is_gateway_only(),
                       .is_proxied = is_proxied,
                       .owner = command.owner()};
        if (!is_proxied) restore_history(added);
        add(std::move(added));
        producer = last_found_;
    } else if (producer->epoch == UINT32_MAX) {
        // There is no higher epoch with which to fence the current one.
        return {ProducerChange::unknown};
    } else {
        ++producer->epoch;
    }

    if (feature_level >= kEpochEndsLevel && !producer->is_proxied && !producer->name.empty()) {
        epoch_end_slots_ -= producer->epochs.ends.capacity();
        record_epoch(*producer, params.holder());
        epoch_end_slots_ += producer->epochs.ends.capacity();
    }

    // The gateway may set where the client's numbering of records starts, but only before the first batch.
    if (producer->is_proxied && producer->last_sequence == 0 && params.has_initial_records())
        producer->records = params.initial_records();

    producer->opened_index = header.index;
    mark_used(*producer, LogTime{header.timestamp_ms});
    return {ProducerChange::opened, producer->id};
}

/// Continues the history of an evicted producer with the same name, if there is one.
void ProducerRegistry::restore_history(Producer& added) {
    if (const EvictedProducer* evicted = evicted_.find(added.name); evicted != nullptr) {
        added.records = evicted->records;
        // Restore the last result, which lets the client verify that it is resuming the same input.
        if (evicted->last_result.index != 0 && evicted->last_sequence == added.last_sequence)
            add_result(added, {evicted->last_result});
    } else {
        added.history_unknown = !added.name.empty() && evicted_.may_have_dropped(added.owner, added.name);
    }

    // The name is in use again.
    evicted_.remove(added.name);
}

ProducerResult ProducerRegistry::close(const pb::CloseProducer& params) {
    Producer* producer = find_mutable(params.id());
    if (producer == nullptr || producer->epoch != params.epoch()) return {ProducerChange::unknown};
    remove(params.id());
    return {ProducerChange::closed, params.id()};
}

uint64_t ProducerRegistry::finish_entry(Index index, uint64_t results_before, uint32_t feature_level) {
    uint64_t work = 0;

    // Pruning visits every producer, so it runs only at intervals. They depend on the index, so all members prune at
    // the same entries. It is unnecessary while there is room for the results of the next interval.
    const bool has_room = feature_level >= kEpochEndsLevel && result_count_ <= pruned_results_max(limits_);
    if (!has_room && raw(index) % prune_interval(limits_) == 0) {
        prune_results(index);
        work += count() * kProducerWork;
    }
    if (result_slots_ > result_slots_max(limits_)) work += limit_result_slots();
    return work + (results_before - std::min(results_before, result_count_)) / kResultsPerWork;
}

/// Drops old results. Each result belongs to a different entry, so limiting their age also limits their
/// count.
void ProducerRegistry::prune_results(Index applied) {
    // Each producer keeps its latest result.
    const uint64_t age_max = pruned_results_max(limits_);
    for (auto& [id, producer] : producers_[false])
        while (producer.results.size() > 1 && producer.results[0].index + age_max <= raw(applied)) {
            producer.results.pop_front();
            --result_count_;
        }
}

/// Shrinks oversized buffers of results until their total capacity is slightly below its limit, and returns the cost.
/// prune_results() does not shrink them, because under a steady load each buffer would soon grow again.
uint64_t ProducerRegistry::limit_result_slots() {
    const uint64_t target = result_slots_max(limits_) - result_slots_max(limits_) / 256;
    uint64_t work = 0;
    for (auto next = producers_[false].begin(); next != producers_[false].end() && result_slots_ > target; ++next) {
        BatchResults& results = next->second.results;
        work += kProducerWork;
        if (results.capacity() <= BatchResults::capacity_for(results.size())) continue;
        result_slots_ -= results.capacity() - results.size();
        results.shrink_to_fit();
        work += results.size() / kResultsPerWork;
    }
    return work;
}

void ProducerRegistry::add_result(Producer& producer, const BatchResult& result) {
    // A proxied producer has a small fixed number of results, which do not count toward the total.
    if (producer.is_proxied) {
        if (producer.results.size() == proto::kProxiedResultsMax) producer.results.pop_front();
        return producer.results.push_back(result);
    }

    const size_t capacity_before = producer.results.capacity();
    producer.results.push_back(result);
    result_slots_ += producer.results.capacity() - capacity_before;
    ++result_count_;

    if (producer.results.size() <= limits_.results_each_max) return;
    producer.results.pop_front();
    --result_count_;
}

void ProducerRegistry::mark_used(Producer& producer, LogTime time) {
    if (producer.is_proxied && second_of(producer.last_used_ms) != second_of(time)) {
        forget_use(producer);
        proxied_by_use_[second_of(time)].insert(producer.id);
    }
    producer.last_used_ms = time;
}

void ProducerRegistry::forget_use(const Producer& producer) {
    const auto second = proxied_by_use_.find(second_of(producer.last_used_ms));
    CHECK(second != proxied_by_use_.end() && second->second.erase(producer.id) == 1);
    if (second->second.empty()) proxied_by_use_.erase(second);
}

Producer* ProducerRegistry::find_mutable(uint64_t id) {
    if (last_found_ != nullptr && last_found_->id == id) return last_found_;
    auto found = by_id_.find(id);
    if (found == by_id_.end()) return nullptr;
    last_found_ = found->second;
    return last_found_;
}

void ProducerRegistry::add(Producer&& producer) {
    const uint64_t id = producer.id;
    auto [at, added] = producers_[producer.is_proxied].emplace(id, std::move(producer));
    CHECK(added);

    Producer& stored = at->second;
    by_id_.emplace(id, &stored);
    if (!stored.name.empty()) by_name_[stored.is_proxied].emplace(stored.name, &stored);
    if (stored.is_proxied) proxied_by_use_[second_of(stored.last_used_ms)].insert(id);
    name_bytes_ += stored.name.size();
    epoch_end_slots_ += stored.epochs.ends.capacity();
    tallies_[stored.is_proxied].add(stored.owner);
    last_found_ = &stored;
}

bool ProducerRegistry::remove(uint64_t id) {
    const Producer* found = find(id);
    if (found == nullptr) return false;
    const Producer& producer = *found;

    by_name_[producer.is_proxied].erase(producer.name);
    if (producer.is_proxied) {
        forget_use(producer);
    } else {
        result_count_ -= producer.results.size();
        result_slots_ -= producer.results.capacity();
    }

    if (!producer.is_proxied) remember_name(producer);

    // Erase the producer last, because `producer` refers to it.
    name_bytes_ -= producer.name.size();
    epoch_end_slots_ -= producer.epochs.ends.capacity();
    tallies_[producer.is_proxied].subtract(producer.owner);
    by_id_.erase(id);
    last_found_ = nullptr;
    producers_[producer.is_proxied].erase(id);
    return true;
}

/// Keeps the history of a producer that is being removed, so that it can resume when its name is opened again.
void ProducerRegistry::remember_name(const Producer& producer) {
    if (producer.name.empty() || producer.records == 0) return;
    evicted_.add(producer.owner, producer.name, producer.last_sequence, producer.records,
                 producer.result_of(producer.last_sequence));
}

void ProducerRegistry::cut_off(Index last, uint32_t feature_level) {
    for (const auto& [id, producer] : all()) remember_name(producer);
    evicted_.cut_off(last);
    evicted_.enforce_limit(feature_level);

    last_found_ = nullptr;
    by_id_.clear();
    by_name_ = {};
    proxied_by_use_.clear();
    producers_ = {};
    tallies_ = {};
    result_count_ = result_slots_ = name_bytes_ = epoch_end_slots_ = 0;
}

const Producer* ProducerRegistry::find(uint64_t id) const {
    if (last_found_ != nullptr && last_found_->id == id) return last_found_;
    auto found = by_id_.find(id);
    return found == by_id_.end() ? nullptr : found->second;
}

const Producer* ProducerRegistry::find(std::string_view name, bool is_proxied) const {
    auto found = by_name_[is_proxied].find(name);
    return found == by_name_[is_proxied].end() ? nullptr : found->second;
}

uint64_t ProducerRegistry::find_idle_proxied(const IdleLimit& idle,
                                             const std::function<bool(uint64_t id)>& is_eligible) const {
    // A second counts only if all of it lies before the limit.
    for (const auto& [second, ids] : proxied_by_use_) {
        if (second >= second_of(idle.before)) break;
        if (const auto id = std::ranges::find_if(ids, is_eligible); id != ids.end()) return *id;
    }

    // While log time stands still, producers become idle by their entries instead. A producer's ID is the index of its
    // first entry, so the search can stop at the limit.
    for (const auto& [id, producer] : producers_[true]) {
        if (Index{id} > idle.upto) break;
        if (idle.covers(producer) && is_eligible(id)) return id;
    }
    return 0;
}

uint64_t ProducerRegistry::count_active_proxied(const IdleLimit& idle) const {
    uint64_t active = 0;

    // The index by time cannot tell which producers are idle while log time stands still.
    if (idle.upto != Index{}) {
        for (const auto& [id, producer] : producers_[true]) active += !idle.covers(producer);
        return active;
    }

    for (auto at = proxied_by_use_.rbegin(); at != proxied_by_use_.rend() && at->first >= second_of(idle.before); ++at)
        active += at->second.size();
    return active;
}

std::vector<uint64_t> ProducerRegistry::find_idle_of(uint64_t owner, bool is_proxied, const IdleLimit& idle) const {
    std::vector<std::pair<Index, uint64_t>> candidates;
    for (const auto& [id, producer] : producers_[is_proxied])
        if (producer.owner == owner && idle.covers(producer)) candidates.emplace_back(producer.last_used_index(), id);
    std::ranges::sort(candidates, std::greater());

    std::vector<uint64_t> ids;
    for (const auto& [used_index, id] : candidates) ids.push_back(id);
    return ids;
}

std::vector<uint64_t> ProducerRegistry::find_idle(const IdleLimit& idle, size_t ids_max) const {
    struct Idle {
        bool named;
        Index used_index;
        uint64_t id;
        auto operator<=>(const Idle&) const = default;
    };

    std::vector<Idle> candidates;
    for (const auto& [id, producer] : all())
        if (idle.covers(producer)) candidates.push_back({!producer.name.empty(), producer.last_used_index(), id});
    const size_t limit = std::min(ids_max, candidates.size());
    std::partial_sort(candidates.begin(), candidates.begin() + static_cast<std::ptrdiff_t>(limit), candidates.end());

    std::vector<uint64_t> ids;
    for (size_t i = 0; i < limit; ++i) ids.push_back(candidates[i].id);
    return ids;
}

LogTime ProducerRegistry::earliest_use() const {
    LogTime used_ms = kEndOfTime;
    for (const auto& [id, producer] : all()) used_ms = std::min(used_ms, producer.last_used_ms);
    return used_ms;
}

bool ProducerRegistry::check_invariants() const {
    CHECK_EQ(by_id_.size(), count(false) + count(true));
    for (const bool is_proxied : {false, true}) {
        CHECK(by_name_[is_proxied].size() <= count(is_proxied));
        CHECK(count(is_proxied) <= count_max(is_proxied));
        CHECK(tallies_[is_proxied].amounts().size() <= count(is_proxied));
    }
    CHECK(proxied_by_use_.size() <= count(true));
    CHECK(proxied_by_use_.empty() == (count(true) == 0));
    CHECK(result_count_ <= result_slots_);
    CHECK(count() != 0 || result_slots_ == 0);
    CHECK_LE(epoch_end_slots_, by_name_[false].size() * kEpochEndsMax);
    return true;
}

uint64_t ProducerRegistry::memory_bytes() const {
    return result_slots_ * sizeof(BatchResult) + count() * (sizeof(Producer) + kProducerNodeBytes + kAllocationBytes) +
           name_bytes_ + count(true) * kProxiedBytes + proxied_by_use_.size() * kUseSecondBytes +
           epoch_end_slots_ * sizeof(uint64_t) + by_id_.bucket_count() * sizeof(void*) + evicted_.memory_bytes();
}

uint64_t ProducerRegistry::memory_bytes_max(const ProducerLimits& limits) {
    constexpr uint64_t kBuckets = 2 * sizeof(uint64_t);  // a hash table has up to two buckets per element
    return result_slots_max(limits) * sizeof(BatchResult) +
           limits.producers_max * (sizeof(Producer) + kProducerNodeBytes + kAllocationBytes + kProducerNameBytesMax +
                                   kOwnerPrefixBytes + 16 + kBuckets + kEpochEndsMax * sizeof(uint64_t)) +
           limits.proxied_max * (kProxiedBytes + kUseSecondBytes + kProducerNameBytesMax + 16 + kBuckets) +
           EvictedProducers::memory_bytes_max(limits.evicted_max);
}

ProducerRegistry::EncodedProducer ProducerRegistry::encode_next(StoreBatch& content, bool is_proxied,
                                                                uint64_t id_min) const {
    const auto found = producers_[is_proxied].lower_bound(id_min);
    if (found == producers_[is_proxied].end()) return {};

    const Producer& producer = found->second;
    content.keys[state_key(kProducerKeys, producer.id)] = encode_producer_record(
        {producer.last_sequence, producer.records, producer.opened_index, raw(producer.last_used_ms), producer.epoch,
         producer.history_unknown, producer.is_gateway_only, producer.is_proxied},
        producer.name, producer.owner);
    encode_results(producer, content);

    EncodedProducer encoded{5 * kKeyWork + producer.results.size() * sizeof(BatchResult) / kEncodedBytesPerWork};
    if (producer.epochs.holder != 0) {
        content.keys[state_key(kEpochHistoryKeys, producer.id)] = encode_epoch_history(producer.epochs);
        encoded.work += kKeyWork + producer.epochs.ends.size() * sizeof(uint64_t) / kEncodedBytesPerWork;
    }
    if (const auto next = std::next(found); next != producers_[is_proxied].end()) encoded.next_id = next->first;
    return encoded;
}

bool ProducerRegistry::load(StoredProducers stored, const StateHeader& header, Index applied) {
    // Attach the results first, because add() moves the producers out of `stored`.
    for (const auto& [id, results] : stored.results) {
        const auto found = stored.producers.find(id);
        if (found == stored.producers.end()) return false;
        Producer& producer = found->second;
        if (results.size() > (producer.is_proxied ? proto::kProxiedResultsMax : limits_.results_each_max)) return false;
        if (!are_consistent(results, producer, applied)) return false;
        for (const BatchResult& result : results) add_result(producer, result);
    }

    for (auto& [id, epochs] : stored.epochs) {
        const auto found = stored.producers.find(id);
        if (found == stored.producers.end() || !is_consistent(epochs, found->second)) return false;
        found->second.epochs = std::move(epochs);
    }

    for (auto& [id, producer] : stored.producers) {
        if (producer.opened_index > raw(applied)) return false;
        if (count(producer.is_proxied) >= count_max(producer.is_proxied)) return false;
        if (!producer.name.empty() && find(producer.name, producer.is_proxied) != nullptr) return false;
        add(std::move(producer));
    }
    return evicted_.load(header, std::move(stored.evicted));
}

}  // namespace raftd::state
