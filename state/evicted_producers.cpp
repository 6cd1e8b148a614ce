#include "state/evicted_producers.h"

#include <algorithm>

#include "base/checksum.h"
#include "base/principal.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

// Estimated size of the nodes in both maps.
constexpr uint64_t kEvictedProducerBytes = 128 + 48;
// The losses of this many owners are tracked. Beyond that, any owner may have lost a name.
constexpr uint64_t kIncompleteOwnersMax = 1024, kIncompleteOwnerBytes = 48;

uint64_t hash_name(std::string_view name) { return checksum(as_bytes(name)); }

}  // namespace

void EvictedProducers::add(uint64_t owner, std::string_view name, uint64_t last_sequence, uint64_t records,
                           const BatchResultRecord* newest) {
    // Replace any entry with the same hash, because the hash is all that identifies a name.
    remove(name);
    const uint64_t hash = hash_name(name);
    const Key key{owner, ++last_number_};
    names_.emplace(key,
                   EvictedProducer{hash, last_sequence, records, newest == nullptr ? BatchResultRecord{} : *newest});
    by_hash_.emplace(hash, key);
    tally_.add(owner);
}

/// Returns the owner that has to lose its oldest name, or std::nullopt if all names fit.
std::optional<uint64_t> EvictedProducers::find_owner_to_drop() const {
    // A limited client that exceeds its share loses its own names, even if the table has room.
    for (const auto& [owner, count] : tally_.amounts())
        if (owner != 0 && count > table_share(names_max_)) return owner;

    // If the table is full, the owner with the most names loses one.
    if (names_.size() <= names_max_) return std::nullopt;
    return std::ranges::max_element(tally_.amounts(), {}, [](const auto& entry) { return entry.second; })->first;
}

void EvictedProducers::enforce_limit(uint32_t feature_level) {
    while (const std::optional<uint64_t> owner = find_owner_to_drop()) {
        const auto oldest = names_.lower_bound({*owner, 0});
        note_loss(*owner, oldest->second.name_hash, feature_level);
        drop(oldest->first);
    }
}

/// Records that an unknown name of `owner` is no longer necessarily new. An earlier unrecorded loss stays.
void EvictedProducers::note_loss(uint64_t owner, uint64_t name_hash, uint32_t feature_level) {
    const Loss loss = feature_level >= kDroppedNamesLevel ? Loss::filtered : Loss::unrecorded;
    if (losses_.size() < kIncompleteOwnersMax) losses_.try_emplace(owner, loss);
    if (loss == Loss::filtered)
        dropped_.add(name_hash);
    else
        incomplete_ |= !losses_.contains(owner);
}

bool EvictedProducers::may_have_dropped(uint64_t owner, std::string_view name) const {
    const auto loss = losses_.find(owner);
    if (incomplete_ || (loss != losses_.end() && loss->second == Loss::unrecorded)) return true;

    // All owners share the filter, so one that fills it must not affect those that have lost nothing.
    const bool may_have_lost = loss != losses_.end() || losses_.size() == kIncompleteOwnersMax;
    return may_have_lost && dropped_.may_contain(hash_name(name));
}

void EvictedProducers::cut_off(Index last) {
    for (auto& [key, name] : names_)
        if (name.last_result.index == 0 || Index{name.last_result.index} > last)
            name = {name.name_hash, 0, kLostCount, {}};
}

void EvictedProducers::remove(std::string_view name) {
    auto found = by_hash_.find(hash_name(name));
    if (found != by_hash_.end()) drop(found->second);
}

void EvictedProducers::drop(Key key) {
    tally_.subtract(key.owner);
    auto found = names_.find(key);
    by_hash_.erase(found->second.name_hash);
    names_.erase(found);
}

const EvictedProducer* EvictedProducers::find(std::string_view name) const {
    auto found = by_hash_.find(hash_name(name));
    return found == by_hash_.end() ? nullptr : &names_.at(found->second);
}

uint64_t EvictedProducers::memory_bytes() const {
    return names_.size() * kEvictedProducerBytes + by_hash_.bucket_count() * sizeof(void*) +
           losses_.size() * kIncompleteOwnerBytes + dropped_.memory_bytes();
}

uint64_t EvictedProducers::memory_bytes_max(uint64_t names_max) {
    return names_max * (kEvictedProducerBytes + 2 * sizeof(uint64_t)) + kIncompleteOwnersMax * kIncompleteOwnerBytes +
           DroppedNames(names_max).memory_bytes_max() + (1u << 10);
}

void EvictedProducers::encode_into(StateHeader& header) const {
    header.evicted_max = names_max_;
    header.evicted_last_number = last_number_;
    header.evicted_incomplete = incomplete_;
}

uint64_t EvictedProducers::encode_into(StoreBatch& content) const {
    const auto next = content.keys.lower_bound(state_key(kEvictedProducerKeys, 0));
    for (const auto& [key, name] : names_)
        content.keys.emplace_hint(next, state_key(kEvictedProducerKeys, key.number),
                                  encode_evicted_producer(name, key.owner));
    for (const auto& [owner, loss] : losses_)
        content.keys[state_key(kForgottenNameKeys, owner)] = encode_name_loss(loss);
    dropped_.encode_into(content);
    return names_.size() * kKeyWork + dropped_.memory_bytes() / kEncodedBytesPerWork;
}

bool EvictedProducers::load(const StateHeader& header, Stored stored) {
    last_number_ = header.evicted_last_number;
    incomplete_ = header.evicted_incomplete != 0;
    names_ = std::move(stored.names);
    losses_ = std::move(stored.losses);

    for (const auto& [number, block] : stored.filter_blocks)
        if (header.feature_level < kDroppedNamesLevel || !dropped_.decode_block(number, block)) return false;
    for (const auto& [owner, loss] : losses_)
        if (loss == Loss::filtered && dropped_.empty()) return false;

    if (losses_.size() > kIncompleteOwnersMax) return false;
    for (const auto& [key, name] : names_) {
        if (key.number == 0 || key.number > last_number_ || !by_hash_.emplace(name.name_hash, key).second) return false;
        tally_.add(key.owner);
    }

    constexpr uint64_t kNumberMax = uint64_t{1} << 62;  // unreachable in practice; rules out overflow
    return names_.size() <= names_max_ && last_number_ < kNumberMax;
}

}  // namespace raftd::state
