#include "sim/checks/compaction_checker.h"

#include "base/record_metadata.h"
#include "sim/checks/invariant_checker.h"

namespace raftd::sim {

void CompactionChecker::on_batch(const EntryHeader& header, ByteView body) {
    records_.resize(header.lsn_first + header.record_count,
                    {.index = Index{header.index}, .time_ms = header.timestamp_ms});

    std::optional<MetadataReader> items = MetadataReader::open(header, body);
    for (uint32_t i = 0; items && i < header.record_count; ++i) {
        const std::optional<RecordMetadata> metadata = RecordMetadata::decode(*items->next());
        if (!metadata || !metadata->key) continue;

        const Lsn lsn{header.lsn_first + i};
        Record& record = records_[raw(lsn)];
        record.is_tombstone = metadata->is_null;

        // Link the record to the previous one with the same key. A key that is new to the topic gets the next free
        // number.
        record.previous = std::exchange(newest_[{header.topic, std::string(*metadata->key)}], lsn);
        record.key = record.previous == Lsn{} ? static_cast<uint32_t>(newest_.size()) : at(record.previous).key;
        if (record.previous != Lsn{}) records_[raw(record.previous)].next = lsn;
    }
}

void CompactionChecker::allow_removal(std::span<const Lsn> lsns, const Demands& demands, const EntryHeader& clean) {
    if (!demands.is_compacted()) return;
    const uint64_t now_ms = clean.timestamp_ms;
    const auto is_settled = [&](Lsn lsn) { return now_ms - at(lsn).time_ms >= demands.lag_ms; };

    for (const Lsn lsn : lsns) {
        Record& record = records_[raw(lsn)];
        // A record can be compacted only after the topic's lag has passed. A longer lag does not undo a compaction, so
        // the time of a tombstone that was settled earlier keeps running.
        if (record.settled_ms == 0 && !is_settled(lsn)) break;
        if (record.settled_ms == 0) record.settled_ms = now_ms;

        // A record may be missing once its successor is settled too, or if it is a tombstone whose time is over. If the
        // policy has changed, the shortest tombstone time counts, because readers were promised no more than that.
        record.is_superseded |= record.next != Lsn{} && is_settled(record.next);
        const bool has_expired = record.is_tombstone && now_ms - record.settled_ms >= demands.tombstone_ms;
        if (has_expired && (record.expired_after_ms == 0 || demands.tombstone_ms < record.expired_after_ms))
            record.expired_after_ms = demands.tombstone_ms;
        if (record.may_be_missing() && record.removable_at == Index{}) record.removable_at = Index{clean.index};
    }
}

void CompactionChecker::on_sent_by_removed(uint32_t host, ByteView entries, uint64_t now_ms) {
    EntryCursor cursor(entries);
    while (const EntryHeader* header = cursor.next()) sent_by_removed_ms_[{host, Index{header->index}}] = now_ms;
}

bool CompactionChecker::was_sent_by_removed(uint32_t host, Lsn lsn, uint64_t since_ms) const {
    const auto sent = sent_by_removed_ms_.find({host, at(lsn).index});
    return sent != sent_by_removed_ms_.end() && sent->second >= since_ms;
}

bool CompactionChecker::was_ever_sent_by_removed(Lsn lsn) const {
    return std::ranges::any_of(sent_by_removed_ms_,
                               [&](const auto& sent) { return sent.first.second == at(lsn).index; });
}

void ReplayedTable::apply(const CompactionChecker& model, Lsn lsn, uint64_t opened_ms) {
    const CompactionChecker::Record& record = model.at(lsn);
    if (record.is_tombstone || model.was_sent_by_removed(host_, lsn, opened_ms))
        values_.erase(record.key);
    else if (record.key != 0)
        values_[record.key] = {lsn, opened_ms};
}

// A superseded record needs no check, because the reader later applies or skips the record that supersedes it.
bool ReplayedTable::skip(const CompactionChecker& model, Lsn lsn, uint64_t now_ms) const {
    const CompactionChecker::Record& record = model.at(lsn);
    const auto value = values_.find(record.key);
    const bool has_older_value = value != values_.end() && value->second.lsn < lsn;

    // A reader that holds a value must get the key's tombstone within the tombstone time, or it would keep a deleted
    // key forever. A slower reader has no such guarantee.
    if (record.is_final_tombstone() && has_older_value && now_ms - value->second.opened_ms < record.expired_after_ms)
        fail_run("a reader got the value at LSN {}, but {} ms later not its tombstone at LSN {}, which stays for {} ms",
                 value->second.lsn, now_ms - value->second.opened_ms, lsn, record.expired_after_ms);
    return record.may_be_missing();
}

}  // namespace raftd::sim
