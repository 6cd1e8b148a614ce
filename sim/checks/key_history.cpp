#include "sim/checks/key_history.h"

#include <algorithm>

#include "base/append_id.h"
#include "base/atomic_append.h"
#include "base/compacted_batch.h"

namespace raftd::sim {
namespace {

constexpr uint32_t kContractKeyLevel = 6;  // as documented, and therefore not taken from the daemon

}  // namespace

void KeyHistory::on_entry(const EntryHeader& header, ByteView body) {
    if (header.kind == EntryKind::batch) return add_batch(header, body);

    const Index at{header.index};
    if (!enabled_at_ && retention_.replayed().feature_level() >= kContractKeyLevel) enabled_at_ = at;
    for (const auto& [name, id] : retention_.topics().existing())
        if (retention_.demands_of(id).is_compacted()) compacted_at_.try_emplace(id, at);
}

void KeyHistory::add_batch(const EntryHeader& header, ByteView body) {
    const Lsn first = open_append_ != Lsn{} ? open_append_ : Lsn{header.lsn_first};
    open_append_ = batches_after(header) != 0 ? first : Lsn{};
    records_.resize(header.lsn_first + header.record_count, {.append_first = first});

    for (BatchReader batch(header, body); const std::optional<BatchRecord> record = batch.next();) {
        const std::optional<RecordMetadata> metadata = RecordMetadata::decode(record->metadata);
        if (!metadata) continue;

        const Lsn lsn{header.lsn_first + record->offset};
        if (const std::optional<StoredId> id = find_stored_id(*metadata)) records_[raw(lsn)].stored_id = id->id;
        if (!metadata->key) continue;
        records_[raw(lsn)].key = std::string(*metadata->key);
        keys_[{header.topic, std::string(*metadata->key)}].push_back(lsn);
    }
}

std::span<const Lsn> KeyHistory::records_of(TopicId topic, const std::string& key) const {
    const auto found = keys_.find({topic, key});
    return found != keys_.end() ? std::span<const Lsn>(found->second) : std::span<const Lsn>();
}

Lsn KeyHistory::newest(TopicId topic, const std::string& key, Lsn end, Index at) const {
    const std::span<const Lsn> lsns = records_of(topic, key);
    const auto later = std::ranges::lower_bound(lsns, end);
    if (later == lsns.begin() || retention_.is_dead(*std::prev(later), at)) return {};
    return *std::prev(later);
}

Lsn KeyHistory::version(const std::string& topic, const std::string& key) const {
    const TopicId id = retention_.topics().find(topic);
    return id == kNoTopic ? Lsn{} : version_of(newest(id, key, lsn_end(), retention_.committed()));
}

bool KeyHistory::was_compacted(TopicId topic, Index at) const {
    const auto found = compacted_at_.find(topic);
    return found != compacted_at_.end() && found->second <= at;
}

}  // namespace raftd::sim
