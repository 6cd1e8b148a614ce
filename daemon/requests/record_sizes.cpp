#include "daemon/requests/record_sizes.h"

#include <algorithm>
#include <map>

#include "daemon/requests/topic_policy.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

using state::Counted;

/// Returns the encoded size of the `counted` records below `lsn`. The result is exact at archive boundaries and
/// interpolated between them.
uint64_t bytes_below(const state::State& state, Lsn lsn, Counted counted) {
    const auto select = [counted](uint64_t all_bytes, uint64_t own_age_bytes) {
        return counted == Counted::all ? all_bytes : all_bytes - std::min(all_bytes, own_age_bytes);
    };

    const state::ArchiveBounds& archives = state.archives();
    const auto& marks = archives.marks();
    auto after = std::ranges::upper_bound(marks, lsn, {}, &state::ArchiveMark::lsn_first);
    const state::ArchiveMark& mark = after == marks.begin() ? marks.front() : *std::prev(after);
    const Lsn from = mark.lsn_first, to = after == marks.end() ? state.point().lsn_next : after->lsn_first;
    const uint64_t bytes = select(mark.record_bytes_before, mark.own_age_bytes_before);
    const uint64_t next = after == marks.end() ? select(archives.record_bytes_total(), archives.own_age_bytes_total())
                                               : select(after->record_bytes_before, after->own_age_bytes_before);

    if (lsn <= from || to <= from || next <= bytes) return bytes;
    const double fraction = static_cast<double>(std::min(lsn, to) - from) / static_cast<double>(to - from);
    return bytes + static_cast<uint64_t>(fraction * static_cast<double>(next - bytes));
}

/// Returns the uncompressed size of the `files` that overlap the LSNs from `trim_point` to before `end`.
uint64_t untrimmed_file_bytes(const std::vector<snapshot::ArchiveInfo>& files, Lsn trim_point, Lsn end) {
    uint64_t bytes = 0;
    for (const snapshot::ArchiveInfo& file : files) {
        if (file.before.lsn_next >= end) break;
        if (file.end.lsn_next > trim_point) bytes += file.content_bytes;
    }
    return bytes;
}

/// The estimated encoded size of the live records of some topics.
struct TopicSizes {
    uint64_t topics = 0;
    uint64_t bytes = 0;            // of the records that compaction has not passed
    uint64_t compacted_bytes = 0;  // of the other records, before they were compacted
};

/// Estimates the encoded size of the live records of `topic` before `end`, as if none had been compacted.
uint64_t estimate_bytes_before(const state::State& state, const state::NamedTopic& topic, Lsn end) {
    if (end <= state::live_range_of(topic.details, state.trim_point()).begin) return 0;
    state::NamedTopic later = topic;
    later.details.first_lsn = end;
    later.details.has_unknown_start = 1;
    const uint64_t live_bytes = state.estimate_live_bytes(topic);
    return live_bytes - std::min(live_bytes, state.estimate_live_bytes(later));
}

/// Returns the LSN before which `topic` is compacted, or 0 if it is not.
Lsn find_compacted_end(const state::State& state, const state::NamedTopic& topic) {
    const state::PlanRow* row = state.has_plan() ? state.cleaning().plan()->find(topic.record.id) : nullptr;
    return row != nullptr ? row->compact_before : Lsn{};
}

}  // namespace

uint64_t bytes_between(const state::State& state, Lsn begin, Lsn end, Counted counted) {
    const uint64_t end_bytes = bytes_below(state, end, counted);
    return end_bytes - std::min(end_bytes, bytes_below(state, begin, counted));
}

Lsn lsn_of_newest(const state::State& state, uint64_t keep_bytes, Counted counted) {
    const Lsn end = state.point().lsn_next;
    // Search for the highest LSN from which on the records have at least `keep_bytes`.
    uint64_t low = raw(state.trim_point()), high = raw(end) + 1;
    while (high - low > 1) {
        const uint64_t middle = low + (high - low) / 2;
        if (bytes_between(state, Lsn{middle}, end, counted) >= keep_bytes)
            low = middle;
        else
            high = middle;
    }

    return std::max(Lsn{low}, state.retention().size_limit_mark(state.archives(), keep_bytes, counted).lsn_first);
}

uint64_t retained_record_bytes(const state::State& state, const LogReader& reader) {
    const Lsn cleaned_end = state.has_plan() ? state.cleaning().plan()->upto.lsn : Lsn{};
    const Lsn uncleaned_start = std::max(state.trim_point(), cleaned_end);
    // Until this member has finished the plan, some of the records that it covers are still in archives.
    return untrimmed_file_bytes(reader.kept_files(), state.trim_point(), cleaned_end) +
           untrimmed_file_bytes(reader.archives(), state.trim_point(), cleaned_end) +
           bytes_between(state, uncleaned_start, state.point().lsn_next, Counted::all);
}

EarlierRecords estimate_earlier_records(const state::State& state, const LogReader& reader) {
    const Lsn trim_point = state.trim_point();
    if (!state.has_plan() || trim_point <= Lsn{1}) return {};

    const Lsn cleaned_end = std::min(state.cleaning().plan()->upto.lsn, trim_point);
    EarlierRecords earlier;
    uint64_t cleaned_bytes = 0;
    Lsn oldest = trim_point;
    state.topics().visit({}, [&](const state::NamedTopic& topic) {
        const state::LsnRange live = state::live_range_of(topic.details, trim_point);
        if (live.empty() || live.begin >= trim_point) return;

        const uint64_t positions = topic.record.next_position - state::floor_of(topic, trim_point).position;
        earlier.count_max += std::min(positions, std::min(live.end, trim_point) - live.begin);
        earlier.bytes += estimate_bytes_before(state, topic, trim_point);
        cleaned_bytes += estimate_bytes_before(state, topic, cleaned_end);
        oldest = std::min(oldest, live.begin);
    });
    earlier.count_max = std::min(earlier.count_max, trim_point - oldest);

    // The state does not record what compaction has removed, so the size of the files limits their part.
    uint64_t file_bytes = 0;
    for (const auto* files : {&reader.kept_files(), &reader.archives()})
        for (const snapshot::ArchiveInfo& file : *files)
            if (file.end.lsn_next <= cleaned_end) file_bytes += file.content_bytes;
    earlier.bytes -= cleaned_bytes - std::min(cleaned_bytes, file_bytes);
    return earlier;
}

uint64_t held_record_bytes(const state::State& state) {
    const state::Advance advance = state.retention().plan_advance(state.archives().open_first(), state.archives());
    if (advance.hold.empty() && advance.checkpoint == 0) return 0;
    return bytes_between(state, std::max(advance.to.lsn, state.gapless_lsn()), state.point().lsn_next, Counted::all);
}

void add_rule_infos(const state::State& state, const LogReader& reader, pb::RetentionInfo& info) {
    const state::TopicRetention& topic_retention = state.topic_retention();
    const Lsn cleaned_end = state.has_plan() ? state.cleaning().plan()->upto.lsn : Lsn{};
    std::map<const state::Rule*, TopicSizes> by_rule;
    TopicSizes by_settings;
    uint64_t uncompacted_kept_bytes = 0;

    state.topics().visit({}, [&](const state::NamedTopic& topic) {
        const uint64_t compacted_bytes = estimate_bytes_before(state, topic, find_compacted_end(state, topic));
        uncompacted_kept_bytes += estimate_bytes_before(state, topic, cleaned_end) - compacted_bytes;
        const state::PolicySource source = topic_retention.source_of(topic);
        if (source == state::PolicySource::by_default) return;
        TopicSizes& sizes =
            source == state::PolicySource::settings ? by_settings : by_rule[&topic_retention.rule_of(topic)->second];
        ++sizes.topics;
        sizes.bytes += state.estimate_live_bytes(topic) - compacted_bytes;
        sizes.compacted_bytes += compacted_bytes;
    });

    // The state does not record what compaction has removed, so the rest of the kept files limits the estimate.
    uint64_t compacted_bytes_max = 0;
    for (const snapshot::ArchiveInfo& file : reader.kept_files()) compacted_bytes_max += file.content_bytes;
    compacted_bytes_max -= std::min(compacted_bytes_max, uncompacted_kept_bytes);

    const auto store = [&](const TopicSizes& sizes, pb::RuleInfo& out) {
        out.set_topics(sizes.topics);
        out.set_bytes(sizes.bytes + std::min(sizes.compacted_bytes, compacted_bytes_max));
    };

    for (const auto& rule : topic_retention.rules()) {
        pb::RuleInfo& added = *info.add_rules();
        describe_rule(rule, added);
        store(by_rule[&rule.second], added);
    }
    if (by_settings.topics != 0) store(by_settings, *info.mutable_with_settings());
}

}  // namespace raftd::daemon
