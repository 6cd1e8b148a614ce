#include "state/evicted_producers.h"

#include <algorithm>

#include "base/checksum.h"
#include "base/principal.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

// Estimated size of the nodes in both maps.
constexpr uint64_t kEvictedProducerBytes = 128 + 48;
// If more owners than this lose a name, the names of all owners count as incomplete.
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

void EvictedProducers::enforce_limit() {
    while (const std::optional<uint64_t> owner = find_owner_to_drop()) {
        drop(names_.lower_bound({*owner, 0})->first);

        // From now on, an unknown name of this owner is not necessarily new. If the set of such owners is full, that
        // applies to all owners.
        if (incomplete_owners_.size() < kIncompleteOwnersMax) incomplete_owners_.insert(*owner);
        incomplete_ |= !incomplete_owners_.contains(*owner);
    }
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
           incomplete_owners_.size() * kIncompleteOwnerBytes;
}

uint64_t EvictedProducers::memory_bytes_max(uint64_t names_max) {
    return names_max * (kEvictedProducerBytes + 2 * sizeof(uint64_t)) + kIncompleteOwnersMax * kIncompleteOwnerBytes +
           (1u << 10);
}

void EvictedProducers::encode_into(StateHeader& header) const {
    header.evicted_max = names_max_;
    header.evicted_last_number = last_number_;
    header.evicted_incomplete = incomplete_;
}

void EvictedProducers::encode_into(StoreBatch& content) const {
    const auto next = content.keys.lower_bound(state_key(kEvictedProducerKeys, 0));
    for (const auto& [key, name] : names_)
        content.keys.emplace_hint(next, state_key(kEvictedProducerKeys, key.number),
                                  encode_evicted_producer(name, key.owner));
    for (uint64_t owner : incomplete_owners_) content.keys[state_key(kForgottenNameKeys, owner)] = "";
}

bool EvictedProducers::load(const StateHeader& header, const std::map<Key, EvictedProducer>& names,
                            const std::set<uint64_t>& incomplete_owners) {
    last_number_ = header.evicted_last_number;
    incomplete_ = header.evicted_incomplete != 0;
    names_ = names;
    incomplete_owners_ = incomplete_owners;

    if (incomplete_owners_.size() > kIncompleteOwnersMax) return false;
    for (const auto& [key, name] : names_) {
        if (key.number == 0 || key.number > last_number_ || !by_hash_.emplace(name.name_hash, key).second) return false;
        tally_.add(key.owner);
    }

    constexpr uint64_t kNumberMax = uint64_t{1} << 62;  // unreachable in practice; rules out overflow
    return names_.size() <= names_max_ && last_number_ < kNumberMax;
}

}  // namespace raftd::state
