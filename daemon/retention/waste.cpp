#include "daemon/retention/waste.h"

#include <algorithm>

namespace raftd::daemon {
namespace {

// Waste is negligible below a quarter of an archive, for which the bound on disk use has room, if the files around it
// are 64 times as large. Rewriting less than an eighth of an archive is not worth avoiding.
constexpr uint64_t kNegligiblePerArchive = 4, kRewrittenPerWaste = 64, kCheapRewritesPerArchive = 8;

/// Returns the size of the `files` that overlap `lsns`. Stops counting at `limit`.
uint64_t count_file_bytes(std::span<const snapshot::ArchiveInfo> files, const state::LsnRange& lsns, uint64_t limit) {
    const auto is_earlier = [&](const snapshot::ArchiveInfo& file) { return file.end.lsn_next <= lsns.begin; };
    uint64_t bytes = 0;
    for (auto file = std::ranges::partition_point(files, is_earlier); file != files.end(); ++file) {
        if (file->before.lsn_next >= lsns.end || bytes >= limit) break;
        bytes += file->content_bytes;
    }
    return bytes;
}

/// Returns an LSN that follows the records of all deleted topics.
Lsn find_deleted_topics_end(const state::State& state) {
    return state.retention().deleted_topics().find_loss(*Pattern::parse("*"), {.stop = state.point().lsn_next}).end;
}

}  // namespace

Waste::Waste(const state::State& state, Index genesis) : state_(state), genesis_(genesis) { reset(); }

void Waste::reset() {
    const state::CleaningRecord& record = state_.cleaning().record();
    const Index last_death = record.erasure.last_death;
    tally_ = {.applied = state_.applied(), .may_precede_genesis = last_death != Index{}};

    // A floor does not tell when or why it has risen, but every trim of a topic raises its position.
    Lsn trimmed_end = state_.trim_point();
    state_.topics().visit({}, [&](const state::NamedTopic& topic) {
        tally_.topic_bytes += topic.details.bytes;
        if (floor_of(topic, {}).position > Position{1}) trimmed_end = std::max(trimmed_end, loss_end_of(topic, {}));
    });
    tally_.deleted_end = std::max(find_deleted_topics_end(state_), last_death > genesis_ ? trimmed_end : Lsn{});

    const state::SharedPlan& plan = state_.cleaning().plan();
    if (!plan) return;
    // Unless the plan covers everything, assume a whole archive of waste anywhere in the log, which is never
    // negligible.
    const bool is_all_planned = last_death < plan->index && record.dirty_end <= plan->upto.lsn;
    if (is_all_planned)
        tally_.planned_trim_bytes = count_trimmed_bytes();
    else
        tally_.earlier = {{Lsn{1}, record.dirty_end}, state_.limits().archive.bytes};
}

void Waste::catch_up() {
    if (tally_.applied != state_.applied()) reset();
}

void Waste::on_applied(const EntryHeader& header, const state::ApplyResult& effects) {
    // A gap means that an installed snapshot has replaced the state.
    if (Index{header.index} != tally_.applied + 1) return reset();
    tally_.applied = Index{header.index};
    if (header.topic != kNoTopic && !effects.has_invalid_position) note_batch(header);

    if (effects.retention) tally_.deleted_end = std::max(tally_.deleted_end, effects.retention->trimmed_to);
    // A deletion also concerns the topic's records that had expired.
    if (!effects.deleted_topics.empty())
        tally_.deleted_end = std::max(tally_.deleted_end, find_deleted_topics_end(state_));
    if (!effects.topic_retention) return;

    const state::TopicRetentionResult& result = *effects.topic_retention;
    tally_.recent.lsns.extend(result.died);
    if (!result.is_expiry) tally_.deleted_end = std::max(tally_.deleted_end, result.died.end);
    if (result.compacted_end != Lsn{}) {  // any of the topics' records may be superseded
        tally_.recent.lsns.extend({Lsn{1}, result.compacted_end});
        tally_.recent.bytes += state_.limits().archive.bytes;
    }
    if (state_.has_plan() && state_.cleaning().plan()->index == tally_.applied) note_plan();
}

/// Each record of a compacted topic supersedes at most one other, which can be anywhere in the topic.
void Waste::note_batch(const EntryHeader& batch) {
    tally_.topic_bytes += encoded_bytes(batch);
    if (state_.cleaning().record().dirty_end != state_.point().lsn_next) return;  // spares other topics the lookup
    const state::NamedTopic topic = *state_.topics().describe(batch.topic);
    if (!topic.details.policy.is_compacted()) return;

    const uint64_t average = topic.details.bytes / std::max<uint64_t>(topic.record.next_position - Position{1}, 1);
    tally_.recent.bytes += std::max<uint64_t>(encoded_bytes(batch), average * batch.record_count);
    tally_.recent.lsns.extend(live_range_of(topic.details, state_.trim_point()));
}

void Waste::note_plan() {
    tally_.planned_trim_bytes = count_trimmed_bytes();
    const Lsn upto = state_.cleaning().plan()->upto.lsn;
    if (tally_.earlier.lsns.end > upto) return;
    tally_.earlier = tally_.recent.lsns.end > upto ? tally_.recent : Share{};
    tally_.recent = {};
}

bool Waste::may_exist() const {
    has_existed_ |= state_.cleaning().erasure().last_death != Index{} || state_.gapless_lsn() > Lsn{1};
    if (has_existed_) return true;

    // Only a later record of its topic supersedes a record. A topic's only record may still be a tombstone that
    // expires.
    state_.topics().visit({}, [this](const state::NamedTopic& topic) {
        const uint64_t harmless_max = topic.details.policy.tombstone_ms == state::kForeverMs ? 1 : 0;
        if (topic.details.has_gaps != 0 && topic.record.next_position - Position{1} > harmless_max) has_existed_ = true;
    });
    return has_existed_;
}

/// Returns the size of all archives since the genesis that precede the trim point.
uint64_t Waste::count_trimmed_bytes() const {
    return state_.archives().find_mark(state_.retention().trim_index(state_.archives())).bytes_before;
}

uint64_t Waste::trimmed_bytes() const {
    const uint64_t total = count_trimmed_bytes();
    return total - std::min(total, tally_.planned_trim_bytes);
}

/// Returns the size of the topics that have lost records since the last plan, and adds that of deleted topics to
/// `recent`. The entire size counts, because the state does not know how a topic's bytes are spread.
uint64_t Waste::count_lost_bytes() {
    const state::CleaningPlan& plan = *state_.cleaning().plan();
    uint64_t existing = 0, lost = 0;
    state_.topics().visit({}, [&](const state::NamedTopic& topic) {
        existing += topic.details.bytes;
        const state::PlanRow* row = plan.find(topic.record.id);
        if (loss_end_of(topic, {}) > (row != nullptr ? row->lsn : plan.upto.lsn)) lost += topic.details.bytes;
    });
    tally_.recent.bytes += tally_.topic_bytes - std::min(tally_.topic_bytes, existing);
    tally_.topic_bytes = existing;
    return lost;
}

bool Waste::is_negligible(const LogReader& files) {
    const uint64_t archive_bytes = state_.limits().archive.bytes;
    const uint64_t lost = count_lost_bytes();
    const uint64_t bytes = lost + trimmed_bytes() + tally_.earlier.bytes + tally_.recent.bytes;
    if (bytes >= archive_bytes / kNegligiblePerArchive) return false;

    // Little waste is negligible only if removing it would rewrite much.
    state::LsnRange lsns = tally_.earlier.lsns;
    lsns.extend(tally_.recent.lsns);
    const uint64_t costly = std::max(bytes * kRewrittenPerWaste, archive_bytes / kCheapRewritesPerArchive);
    const uint64_t kept = count_file_bytes(files.kept_files(), lsns, costly);
    return kept + count_file_bytes(files.archives(), lsns, costly) >= costly;
}

}  // namespace raftd::daemon
