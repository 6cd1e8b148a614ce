#include "raft/log.h"

#include <algorithm>

#include "base/check.h"

namespace raftd::raft {

void EntrySizes::push(const EntryMeta& entry) {
    if (end_offsets_.empty()) {
        first_ = entry.id.index;
        base_offset_ = 0;
    }
    DCHECK(entry.id.index == first_ + end_offsets_.size());
    end_offsets_.push_back((end_offsets_.empty() ? base_offset_ : end_offsets_.back()) + entry.bytes);
    is_continued_.push_back(entry.is_continued);

    while (end_offsets_.size() > 1 && (end_offsets_.size() > kEntriesMax || total_bytes() > bytes_max_)) {
        base_offset_ = end_offsets_.front();
        end_offsets_.pop_front();
        is_continued_.pop_front();
        ++first_;
    }
}

void EntrySizes::truncate_after(Index keep_upto) {
    while (!end_offsets_.empty() && first_ + (end_offsets_.size() - 1) > keep_upto) {
        end_offsets_.pop_back();
        is_continued_.pop_back();
    }
}

Index EntrySizes::last_within(Index first, Index last, uint64_t bytes_max) const {
    const uint64_t limit = start_offset(first) + bytes_max;
    if (end_offset(last) <= limit) return last;

    uint64_t low = 0, high = last - first;  // the number of entries that fit is in [low, high]
    while (low < high) {
        const uint64_t middle = (low + high + 1) / 2;
        if (end_offset(first + (middle - 1)) <= limit)
            low = middle;
        else
            high = middle - 1;
    }

    Index end = first + low - 1;
    while (end >= first && is_continued_[end - first_]) end = end - 1;
    return end;
}

Index EntrySizes::first_end(Index first, Index last) const {
    Index end = first;
    while (end < last && is_continued_[end - first_]) ++end;
    return end;
}

Log::Log(const RecoveredState& recovered, uint64_t sizes_bytes_max)
    : base_(recovered.base),
      last_(recovered.last),
      runs_(recovered.runs.begin(), recovered.runs.end()),
      configs_(recovered.configs.begin(), recovered.configs.end()),
      sizes_(sizes_bytes_max) {
    CHECK(!configs_.empty());

    raise_max_member_id(recovered.max_member_id);
    for (const ConfigEntry& config : configs_) raise_max_member_id(config.members);

    CHECK_GE(raw(last_), raw(base_.index));
    CHECK_EQ(runs_.empty(), last_ == base_.index);
    CHECK_IMPLIES(!runs_.empty(), runs_.front().first == base_.index + 1 && runs_.front().term >= base_.term);
}

void Log::raise_max_member_id(const Configuration& members) {
    for (const auto* voter_set : {&members.current, &members.incoming})
        for (const Member& member : *voter_set) raise_max_member_id(member.id);
}

Term Log::term_at(Index index) const {
    if (index > last_ || index < base_.index) return Term{};
    if (index == base_.index) return base_.term;
    if (index >= runs_.back().first) return runs_.back().term;  // the common case
    auto after = std::upper_bound(runs_.begin(), runs_.end(), index,
                                  [](Index at, const TermRun& run) { return at < run.first; });
    return std::prev(after)->term;
}

EntryId Log::find_conflict_by_term(EntryId at) const {
    Index index = std::min(at.index, last_);
    if (index <= base_.index) return base_;

    // Skip backward a whole term at a time.
    for (size_t run = runs_.size(); run-- > 0;) {
        if (runs_[run].first > index) continue;
        if (runs_[run].term <= at.term) return {runs_[run].term, index};
        index = runs_[run].first - 1;
    }
    return base_;
}

void Log::append(std::span<const EntryMeta> entries) {
    for (const EntryMeta& entry : entries) {
        ++last_;
        if (runs_.empty() || runs_.back().term != entry.id.term) runs_.push_back({entry.id.term, last_});
        sizes_.push(entry);
        if (entry.membership != nullptr) {
            configs_.push_back({last_, *entry.membership});
            raise_max_member_id(*entry.membership);
            ++config_version_;
        }
    }
}

void Log::truncate_after(Index keep_upto) {
    CHECK_GE(raw(keep_upto), raw(base_.index));
    if (keep_upto >= last_) return;

    last_ = keep_upto;
    while (!runs_.empty() && runs_.back().first > keep_upto) runs_.pop_back();
    // If a configuration entry is removed, the previous configuration becomes active again (thesis 4.1).
    while (configs_.size() > 1 && configs_.back().index > keep_upto) {
        configs_.pop_back();
        ++config_version_;
    }
    sizes_.truncate_after(keep_upto);
}

void Log::replace_metadata(Index first, Index last, std::span<const TermRun> runs,
                           std::span<const ConfigEntry> configs) {
    std::vector<TermRun> merged;
    auto add = [&merged](Term term, Index from) {
        if (merged.empty() || merged.back().term != term) merged.push_back({term, from});
    };

    // Rebuild the terms from three parts: the old runs before the range, the repaired runs, and the old runs after it.
    // The entry after the range may be in the middle of an old run, so it gets a run of its own.
    for (const TermRun& run : runs_)
        if (run.first < first) add(run.term, run.first);
    for (size_t i = 0; i < runs.size(); ++i)
        if (i + 1 == runs.size() || runs[i + 1].first > first) add(runs[i].term, std::max(runs[i].first, first));
    if (last < last_) add(term_at(last + 1), last + 1);
    for (const TermRun& run : runs_)
        if (run.first > last) add(run.term, run.first);
    runs_ = std::move(merged);

    // Add the configuration entries that the corruption had hidden.
    for (const ConfigEntry& config : configs) {
        if (config.index < first) continue;
        auto position = std::find_if(configs_.begin(), configs_.end(),
                                     [&](const ConfigEntry& existing) { return existing.index >= config.index; });
        if (position != configs_.end() && position->index == config.index) continue;
        raise_max_member_id(config.members);
        configs_.insert(position, config);
        ++config_version_;
    }
}

void Log::drop_through(EntryId upto) {
    if (upto.index <= base_.index) return;  // an installed snapshot already advanced the base
    CHECK(matches(upto));
    base_ = upto;

    // Keep the run that contains the first remaining entry, and make it start there.
    size_t run = 0;
    while (run + 1 < runs_.size() && runs_[run + 1].first <= upto.index + 1) ++run;
    runs_.erase(runs_.begin(), runs_.begin() + static_cast<std::ptrdiff_t>(run));
    if (last_ == upto.index)
        runs_.clear();
    else
        runs_.front().first = std::max(runs_.front().first, upto.index + 1);

    // Keep the latest configuration at or before the new base, because it is still in effect there.
    size_t config = 0;
    while (config + 1 < configs_.size() && configs_[config + 1].index <= upto.index) ++config;
    configs_.erase(configs_.begin(), configs_.begin() + static_cast<std::ptrdiff_t>(config));
}

void Log::reset(EntryId base, const Configuration& members) {
    base_ = base;
    last_ = base.index;
    runs_.clear();
    sizes_.clear();
    configs_.assign(1, ConfigEntry{base.index, members});
    raise_max_member_id(members);
    ++config_version_;
}

void Log::set_base_config(const Configuration& members) {
    if (configs_.front().members == members) return;
    configs_.front().members = members;
    raise_max_member_id(members);
    ++config_version_;
}

const ConfigEntry& Log::config_at(Index index) const {
    size_t at = configs_.size() - 1;
    while (at > 0 && configs_[at].index > index) --at;
    return configs_[at];
}

}  // namespace raftd::raft
