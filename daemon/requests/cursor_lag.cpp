#include "daemon/requests/cursor_lag.h"

#include <algorithm>

#include "base/check.h"
#include "base/compacted_batch.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

constexpr size_t kSlowestCursorsMax = 100, kQueuedLagReadsMax = 256;
constexpr size_t kTrimmedCursorsMax = 20, kLossLookupsPerSurvey = 100;
constexpr Duration kLagReadInterval = seconds(1), kCursorSurveyInterval = seconds(5);
/// How long a sample remains in use after its cursor has advanced. Longer than common scrape intervals.
constexpr Duration kLagSampleLifetime = seconds(120);
constexpr uint64_t kIdleMsMax = 365 * uint64_t{86'400'000};  // a wrong clock must not overflow a Duration
constexpr uint64_t kTopicLagReadBytes = 256u << 10;
constexpr int64_t kScanPauseFactor =
    10;  // a scan that has found nothing is repeated after this many times its duration
constexpr uint64_t kTopicWorkPerLookup = 256;  // one turn visits about 30,000 topics, or those of one pattern

/// Returns true if compaction has left a record in `batch` at `offset` or later.
bool has_record_from(const EntryHeader& batch, ByteView body, uint64_t offset) {
    for (BatchReader reader(batch, body); const std::optional<BatchRecord> record = reader.next();)
        if (record->offset >= offset) return true;
    return false;
}

}  // namespace

/// Requires that the topic exists, which it does as long as it has a cursor.
state::TopicFloor CursorLag::floor_of(TopicId topic) const {
    return state::floor_of(state_.topics().describe(topic).value(), state_.trim_point());
}

/// Requires that the topic exists.
state::StartBounds CursorLag::start_of(TopicId topic) const {
    return state_.topic_retention().find_start(state_.topics().describe(topic).value(), state_.trim_point());
}

/// Returns true if a read from the cursor is known to fail.
bool CursorLag::is_trimmed(const CursorId& id, const state::Cursor& cursor) const {
    // The cursor of a topic is trimmed if its position is certainly dead, or if a lookup has shown that.
    if (id.topic != kNoTopic) {
        if (cursor.position < start_of(id.topic).first_min) return true;
        const Sample* sample = find_sample(id, cursor.position);
        return sample != nullptr && sample->at == cursor.position && has_lost_record(id.topic, *sample);
    }

    // The other cursors count in LSNs. A reader of a pattern fails at a deletion that has overtaken it, and a reader of
    // the entire log before the trim point.
    if (cursor.has_loss()) return true;
    const Lsn next = as_lsn(cursor.position);
    if (cursor.read().pattern.empty()) return next < state_.trim_point();

    // Before the gapless point, a reader of a pattern relies on the loss ends. From there on it fails only at a dead
    // record of an existing topic, which a scan must have found.
    if (next < state_.gapless_lsn()) return is_before_loss_end(cursor);
    const auto scan = scans_.find(id);
    if (scan == scans_.end() || !scan->second.is_for(cursor)) return false;
    return scan->second.dead >= next && state_.topics().find(scan->second.dead_topic) != nullptr;
}

/// A stamp is at least the end of its loss, so an accepted stamp makes no difference once the cursor has reached it.
/// The cursors of a pattern therefore usually share their lookups.
CursorLag::LossKey CursorLag::loss_key_of(const state::Cursor& cursor) {
    const state::PatternRead& read = cursor.read();
    return {read.pattern, read.accepted_loss > as_lsn(cursor.position) ? read.accepted_loss : Lsn{}};
}

/// Returns true if the cursor of a pattern has neither passed nor accepted the latest known loss of that pattern.
bool CursorLag::is_before_loss_end(const state::Cursor& cursor) const {
    const auto loss = losses_.find(loss_key_of(cursor));
    return loss != losses_.end() && cursor.is_stopped_by(loss->second.unaccepted);
}

/// Returns true if the position of `sample` is dead, or has no record and may be dead.
bool CursorLag::has_lost_record(TopicId id, const Sample& sample) const {
    if (sample.at >= start_of(id).first_max) return false;

    const state::TopicFloor floor = floor_of(id);
    if (sample.found == sample.at) return sample.record_lsn < floor.lsn;
    // A position without a record is lost, unless it is known to be live and compaction explains the gap.
    return !floor.has_gaps || sample.lsn_min == Lsn{};
}

/// Returns true if another lookup for a cursor at `at` would add nothing to `sample`.
bool CursorLag::is_current(TopicId topic, const Sample& sample, Position at) const {
    if (sample.at != at) return false;
    // A later round may have removed the record that was found, and all that follow it.
    if (sample.found != Position{} && sample.round != reader_.finished_round() && may_end_with_gap(topic)) return false;
    if (topic == kNoTopic || sample.found == at) return true;

    // The position had no record. That finding is outdated if the topic has grown since, or if the floor has passed the
    // evidence that the position was live.
    if (sample.found == Position{} && sample.end != state_.topics().find(topic)->next_position) return false;
    return sample.lsn_min == Lsn{} || sample.lsn_min >= floor_of(topic).lsn;
}

/// Returns true if another lookup for a cursor at `at` may change the report.
bool CursorLag::needs_lookup(TopicId topic, const Sample& sample, Position at) const {
    if (!is_current(topic, sample, at)) return true;
    if (topic == kNoTopic || !floor_of(topic).has_gaps) return false;

    // Compaction can remove the record that proves that the position is live, and a reader then fails.
    return at < start_of(topic).first_max && !has_lost_record(topic, sample);
}

/// Returns true if the plan allows the removal of the last record of `topic`.
bool CursorLag::may_end_with_gap(TopicId topic) const {
    const state::PlanRow* row =
        topic != kNoTopic && state_.has_plan() ? state_.cleaning().plan()->find(topic) : nullptr;
    return row != nullptr && row->sweep_before >= floor_of(topic).end_lsn;
}

/// Returns true if compaction is known to have removed all records from the cursor on.
bool CursorLag::is_in_final_gap(const CursorId& id, const state::Cursor& cursor) const {
    const Sample* sample = id.topic != kNoTopic ? find_sample(id, cursor.position) : nullptr;
    if (sample == nullptr || sample->found != Position{} || !floor_of(id.topic).has_gaps) return false;
    return is_current(id.topic, *sample, cursor.position) && !is_trimmed(id, cursor);
}

uint64_t CursorLag::lag_of(TopicId topic, const state::Cursor& cursor) const {
    const Position end = state::end_of(Scope(topic), state_.point().lsn_next, state_.topics());
    return end - std::min(end, cursor.position);  // a consumer group may commit an offset beyond the end
}

/// Refines lag_of() with what lookups have found.
uint64_t CursorLag::reported_lag_of(const CursorId& id, const state::Cursor& cursor) const {
    if (is_in_final_gap(id, cursor)) return 0;
    const auto loss = losses_.find(loss_key_of(cursor));
    if (loss == losses_.end() || is_trimmed(id, cursor)) return lag_of(id.topic, cursor);

    // The lag of a pattern ends at its last record, however far other topics have extended the log.
    Lsn end = state_.point().lsn_next;
    if (loss->second.has_few_topics) {
        const auto& [pattern, accepted_loss] = loss->first;
        const PatternExtent extent = find_extent(state_, Pattern::parse(pattern).value(), accepted_loss);
        end = std::max(extent.end, extent.loss.end);
    } else if (context_.now < loss->second.found_at + kLagReadInterval * 2) {
        end = std::max(loss->second.records_end, loss->second.unaccepted.end);
    }
    return end - std::min(end, as_lsn(cursor.position));
}

void CursorLag::describe(const CursorId& id, const state::Cursor& cursor, pb::CursorInfo& info) const {
    info.set_name(id.name);
    info.set_lsn(raw(cursor.position));
    info.set_negative_offset(cursor.negative_offset);
    info.set_hold(cursor.hold);
    info.set_hold_bytes_max(cursor.hold_bytes_max);
    info.set_updated_ms(raw(cursor.updated_ms));
    info.set_hold_expired(state_.retention().is_hold_exceeded(cursor, state_.archives()));
    info.set_topic(raw(id.topic));
    info.set_topic_name(id.topic == kNoTopic ? cursor.read().pattern : std::string(state_.topics().name_of(id.topic)));
    info.set_accepted_loss(raw(cursor.read().accepted_loss));
    // The reader of the cursor must notice every deletion from its first loss on.
    if (!cursor.read().pattern.empty())
        info.set_as_of(raw(cursor.has_loss() ? cursor.read().loss.deleted_at - 1 : state_.applied()));

    info.set_lag_records(reported_lag_of(id, cursor));
    if (info.lag_records() == 0) return info.set_lag_ms(0);

    // The lag in time is the age of the record at the cursor, which comes from the log buffer or from a sample.
    const Sample* sample = find_sample(id, cursor.position);
    const LogBuffer& buffer = replica_.buffer();
    const std::optional<Index> index = id.topic == kNoTopic ? buffer.index_of(as_lsn(cursor.position)) : std::nullopt;
    info.set_is_trimmed(is_trimmed(id, cursor));
    const bool has_timestamp = index || (sample != nullptr && sample->record_lsn != Lsn{});
    if (info.is_trimmed() || !has_timestamp) return;
    const uint64_t now_ms = raw(replica_.read_clock(context_).time());
    info.set_lag_ms(now_ms - std::min(now_ms, index ? buffer.header(*index).timestamp_ms : sample->timestamp_ms));
}

/// Returns the sample for a cursor that is at `at`, or nullptr if there is no usable sample.
const CursorLag::Sample* CursorLag::find_sample(const CursorId& id, Position at) const {
    const auto found = samples_.find(id);
    if (found == samples_.end() || found->second.at == Position{}) return nullptr;
    // A consumer that is catching up has moved on by the time of the next request. Its recent position gives an
    // upper bound on the lag.
    const Sample& sample = found->second;
    const bool is_recent = sample.at < at && context_.now < sample.read_at + kLagSampleLifetime;
    return sample.at == at || is_recent ? &sample : nullptr;
}

bool CursorLag::needs_sample(TopicId topic, const state::Cursor& cursor) const {
    if (lag_of(topic, cursor) == 0 || state_.applied() < reader_.kept_readable_at()) return false;
    // A record that is certainly dead cannot be looked up.
    if (topic != kNoTopic) return cursor.position >= start_of(topic).first_min;

    // A record of the entire log needs a read only if the files have it and the log buffer does not.
    const Lsn lsn = as_lsn(cursor.position);
    const bool is_in_files = state_.has_plan() || lsn >= reader_.base().lsn_next;
    return lsn >= state_.trim_point() && is_in_files && !replica_.buffer().index_of(lsn);
}

void CursorLag::refresh(const CursorId& id, const state::Cursor& cursor) {
    if (lookup_turn_ != context_.counters.turns) lookups_in_turn_ = 0;
    lookup_turn_ = context_.counters.turns;

    if (!cursor.read().pattern.empty() && lag_of(id.topic, cursor) != 0) {
        refresh_loss(cursor);
        refresh_scan(id, cursor);
    }

    if (std::max(queue_.size(), lookups_in_turn_) >= kQueuedLagReadsMax || !needs_sample(id.topic, cursor)) return;

    const state::CursorTable& cursors = state_.retention().cursors();
    // Drop the samples of deleted cursors once they have accumulated. The sample of an existing cursor stays, because
    // it may be the only evidence of a loss.
    const uint64_t obsolete_max = std::min<uint64_t>(cursors.count(), state_.limits().retention.cursors_max);
    if (samples_.size() > cursors.count() + obsolete_max)
        std::erase_if(samples_, [&](const auto& item) { return !cursors.find(item.first.topic, item.first.name); });

    Sample& sample = samples_[id];
    if (context_.now < sample.requested_at + kLagReadInterval) return;
    if (!needs_lookup(id.topic, sample, cursor.position)) return;

    sample.requested_at = context_.now;
    ++lookups_in_turn_;
    queue_.push_back(id);
    read_next();
}

void CursorLag::refresh_final_gap(const CursorId& id, const state::Cursor& cursor) {
    if (may_end_with_gap(id.topic)) refresh(id, cursor);
}

/// Visits the topics of the pattern, unless that was done within the last second or this turn has visited too many.
void CursorLag::refresh_loss(const state::Cursor& cursor) {
    if (losses_.size() > 2 * state_.retention().cursors().count()) losses_.clear();
    const LossKey key = loss_key_of(cursor);
    Loss& loss = losses_[key];
    if (lookups_in_turn_ >= kQueuedLagReadsMax || context_.now < loss.found_at + kLagReadInterval) return;
    const PatternExtent extent = find_extent(state_, Pattern::parse(key.first).value(), key.second);
    loss = {extent.loss, extent.end, extent.work < kTopicWorkPerLookup, context_.now};
    lookups_in_turn_ += extent.work / kTopicWorkPerLookup;
}

/// Starts a scan for the cursor of a pattern, if only a dead record in the log can tell whether its reader fails.
void CursorLag::refresh_scan(const CursorId& id, const state::Cursor& cursor) {
    const Lsn at = as_lsn(cursor.position);
    if (at < state_.gapless_lsn() || !is_before_loss_end(cursor) || is_trimmed(id, cursor)) return;
    if (std::max(queue_.size(), lookups_in_turn_) >= kQueuedLagReadsMax) return;

    // Drop the scans of deleted cursors once they have accumulated.
    if (scans_.size() > 2 * state_.retention().cursors().count())
        std::erase_if(scans_,
                      [&](auto& item) { return !state_.retention().cursors().find(kNoTopic, item.first.name); });

    Scan& scan = scans_[id];
    if (scan.is_running() || context_.now < scan.due_at) return;

    // A new scan need not repeat the range in which the previous one found no record of the pattern.
    const bool can_resume = scan.is_for(cursor) && scan.begin <= at;
    const Lsn next = can_resume ? std::max(at, scan.clear) : at;
    const state::PatternRead& read = cursor.read();
    const Lsn end = losses_.at(loss_key_of(cursor)).unaccepted.end;
    scan = {read.pattern, read.accepted_loss, Lsn{}, at, next, next, end, context_.now};
    ++lookups_in_turn_;

    // Only the first part comes from memory, which limits the work of a turn.
    std::vector<Slice> entries;
    if (const std::optional<Index> first = replica_.buffer().index_of(next); first && scan.is_running())
        reader_.read_from_memory(*first, state_.applied(), kTopicLagReadBytes, entries);
    for (const Slice& slice : entries) scan_entries(scan, slice.view());
    continue_scan(id, scan);
    read_next();
}

/// Queues the next read of `scan`, or schedules its repetition. Other lookups therefore never wait for a long scan.
void CursorLag::continue_scan(const CursorId& id, Scan& scan) {
    if (scan.is_running()) return queue_.push_back(id);
    scan.due_at = context_.now + std::max(kLagReadInterval, (context_.now - scan.started_at) * kScanPauseFactor);
}

void CursorLag::read_scan(const CursorId& id, const Scan& scan) {
    auto on_read = [this, id, from = scan.next](const wal::ReadResult& result) {
        const auto found = scans_.find(id);
        // The scan may have been dropped or restarted during the read.
        if (found == scans_.end() || found->second.next != from) return finish_read();

        Scan& current = found->second;
        // Before the gapless point, the files may omit the dead records that the scan looks for.
        const bool is_complete = result.code == wal::ReadCode::ok && from >= state_.gapless_lsn();
        if (is_complete) scan_entries(current, result.entries.view());
        if (current.next == from) current.end = from;  // the read has failed
        continue_scan(id, current);
        finish_read();
    };

    is_reading_ = true;
    const Index upto = std::min(state_.applied(), reader_.durable());
    reader_.read_from_files({wal::ReadRequest::By::lsn, raw(scan.next), kTopicLagReadBytes, upto}, ReadFrom::any_file,
                            on_read);
}

/// Advances `scan` through `entries`. Ends it at the first record at which PatternTail::add_batch() fails a reader.
void CursorLag::scan_entries(Scan& scan, ByteView entries) const {
    const Pattern pattern = Pattern::parse(scan.pattern).value();
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
        const Lsn end = point_after(*header).lsn_next;
        if (!scan.is_running() || end <= scan.next) continue;
        const Lsn wanted = scan.next;
        scan.next = end;

        const std::optional<state::NamedTopic> topic = state_.topics().describe(header->topic);
        if (!topic || !pattern.covers(topic->name)) {
            if (scan.clear == wanted) scan.clear = end;
            continue;
        }

        const Lsn live = Lsn{header->lsn_first} + floor_of(header->topic).count_dead(*header);
        // A dead record ends the scan, unless the cursor has accepted the losses of its topic.
        if (live <= wanted || state_.loss_of(*topic, state_.trim_point()).stamp <= scan.accepted_loss) continue;
        scan.dead = live - 1;
        scan.dead_topic = header->topic;
        scan.end = scan.next;
    }
}

/// Starts the queued lookups, until one of them has to wait for the disk.
void CursorLag::read_next() {
    // A lookup that completes at once calls this function again. The loop below continues instead, so the stack does
    // not grow.
    if (is_draining_) return;
    is_draining_ = true;
    while (!is_reading_ && !queue_.empty() && !context_.stopping) {
        const CursorId id = *take_first(queue_);
        if (const auto scan = scans_.find(id); scan != scans_.end() && scan->second.is_running()) {
            read_scan(id, scan->second);
            continue;
        }

        // The cursor may have been moved or deleted while it was queued.
        const state::Cursor* cursor = state_.retention().cursors().find(id.topic, id.name);
        if (cursor == nullptr || !needs_sample(id.topic, *cursor)) continue;

        is_reading_ = true;
        lsn_min_ = {};
        round_ = reader_.finished_round();
        if (id.topic != kNoTopic) {
            search_topic(id, {id.topic, cursor->position, creation_index(id.topic) + 1});
            continue;
        }

        auto on_read = [this, id, at = cursor->position](wal::ReadResult& result) {
            if (result.code == wal::ReadCode::ok) sample_batch(id, at, result.entries.view());
            finish_read();
        };
        const Index upto = std::min(state_.applied(), reader_.durable());
        reader_.read_from_files({wal::ReadRequest::By::lsn, raw(cursor->position), 1, upto}, ReadFrom::any_file,
                                on_read);
    }

    is_draining_ = false;
    DCHECK(check_invariants());
}

void CursorLag::finish_read() {
    is_reading_ = false;
    read_next();
}

/// Searches for the topic's first batch that has a position of at least `query.position`.
void CursorLag::search_topic(const CursorId& id, snapshot::TopicQuery query) {
    const state::TopicRecord* topic = state_.topics().find(id.topic);
    if (topic == nullptr || context_.stopping) return finish_read();

    // Skip the files before the floor. If no batch of the topic remains, the sample says that nothing was found.
    const state::TopicFloor floor = floor_of(id.topic);
    if (query.position >= start_of(id.topic).first_max) lsn_min_ = std::max(floor.lsn, Lsn{1});
    query.from = topic_index_.skip_files(query.from, floor.lsn);
    if (query.from > topic->last_index) {
        store_sample(id, {.at = query.position, .end = topic->next_position});
        return finish_read();
    }

    // If the position has no record, only an earlier live record proves that it is live.
    snapshot::TopicQuery searched = query;
    if (floor.has_gaps && lsn_min_ == Lsn{}) searched.position = floor.position;
    topic_index_.find({searched}, [this, id, query](const TopicRanges& found) {
        if (found.ranges.empty()) return search_topic(id, {query.topic, query.position, found.upto + 1});
        read_range(id, query, {std::max(query.from, found.ranges.front().first), found.ranges.front().last});
    });
}

void CursorLag::read_range(const CursorId& id, const snapshot::TopicQuery& query, IndexRange range) {
    const Position at = query.position;
    std::vector<Slice> entries;
    // Memory may still have the records that compaction has removed, which would hide a final gap.
    const bool needs_files = range.first <= reader_.base().index && may_end_with_gap(id.topic);
    const auto last =
        needs_files ? std::nullopt : reader_.read_from_memory(range.first, range.last, UINT64_MAX, entries);
    if (last) {
        if (std::ranges::any_of(entries, [&](const Slice& slice) { return sample_batch(id, at, slice.view()); }))
            return finish_read();
        return search_topic(id, {query.topic, query.position, *last + 1});
    }

    reader_.read_from_files({wal::ReadRequest::By::index, raw(range.first), kTopicLagReadBytes, range.last},
                            ReadFrom::any_file, [this, id, query, at](const wal::ReadResult& result) {
                                if (result.code != wal::ReadCode::ok || sample_batch(id, at, result.entries.view()))
                                    return finish_read();
                                search_topic(id, {query.topic, query.position, result.last + 1});
                            });
}

/// Stores the sample for the record at `at` and returns true, if `entries` contain that record or a later one.
bool CursorLag::sample_batch(const CursorId& id, Position at, ByteView entries) {
    const Scope scope = id.scope();
    const std::optional<state::NamedTopic> topic = state_.topics().describe(id.topic);
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
        if (header->kind != EntryKind::batch || (scope.is_topic() && header->topic != scope.id())) continue;
        const Position first = first_position(scope, *header);

        // A live batch before the cursor proves that the cursor's position is live too.
        if (first + header->record_count <= at) {
            const Lsn end = point_after(*header).lsn_next;
            if (topic && end >= state::floor_of(*topic, state_.trim_point()).lsn) lsn_min_ = end;
            continue;
        }

        // The final gap can begin inside a batch, which then proves whether the cursor's position is live.
        if (topic && first <= at && may_end_with_gap(id.topic)) {
            const Lsn lsn{header->lsn_first + (at - first)};
            if (lsn >= floor_of(id.topic).lsn && !has_record_from(*header, cursor.body(), at - first)) {
                lsn_min_ = lsn;
                continue;
            }
        }

        // Where gaps are possible, the next record stands in for a missing one.
        const bool is_covered = first <= at || !topic || topic->details.has_gaps != 0;
        const Lsn record_lsn{is_covered ? header->lsn_first + (at - std::min(at, first)) : 0};
        const Position found = std::max(at, first);
        store_sample(id, {at, found, record_lsn, header->timestamp_ms});
        return true;
    }
    return false;
}

void CursorLag::store_sample(const CursorId& id, Sample sample) {
    sample.lsn_min = lsn_min_;
    sample.round = round_;
    sample.read_at = context_.now;
    sample.requested_at = samples_[id].requested_at;
    samples_[id] = sample;
}

/// Requires that the cursor has lag, and that is_trimmed() is false. Returns std::nullopt if that result is certain.
/// Otherwise returns the time of the latest lookup for the cursor, or kDistantPast if there was none.
std::optional<Instant> CursorLag::find_doubt(const CursorId& id, const state::Cursor& cursor) const {
    // For a cursor of the entire log, the trim point decides. A pattern may have lost records since its last lookup.
    if (id.topic == kNoTopic) {
        if (cursor.read().pattern.empty()) return std::nullopt;
        if (is_before_loss_end(cursor)) {
            const auto scan = scans_.find(id);
            return scan != scans_.end() ? scan->second.started_at : kDistantPast;
        }
        const auto loss = losses_.find(loss_key_of(cursor));
        return loss != losses_.end() ? loss->second.found_at : kDistantPast;
    }

    const auto sample = samples_.find(id);
    if (sample == samples_.end()) return kDistantPast;
    if (!needs_lookup(id.topic, sample->second, cursor.position)) return std::nullopt;
    return sample->second.requested_at;
}

/// A cursor during a survey, which must not copy the names of all cursors.
struct CursorLag::Candidate {
    TopicId topic;
    const std::string* name;
    const state::Cursor* cursor;
    uint64_t lag;
    bool may_have_loss;  // false if the floor of its topic proves that the cursor has lost nothing
    int64_t rank = 0;    // see keep_first()

    CursorId id() const { return {topic, *name}; }

    /// Sorts `candidates` by rank and then by falling lag, and keeps at most `count_max` of them.
    static void keep_first(std::vector<Candidate>& candidates, size_t count_max) {
        const auto end = candidates.begin() + static_cast<ptrdiff_t>(std::min(candidates.size(), count_max));
        std::ranges::partial_sort(candidates, end, [](const Candidate& a, const Candidate& b) {
            return std::tie(a.rank, b.lag, *a.name, a.topic) < std::tie(b.rank, a.lag, *b.name, b.topic);
        });
        candidates.erase(end, candidates.end());
    }
};

/// Returns those of `all` that are known to have lost records, and starts lookups for some of the others.
std::vector<CursorLag::Candidate> CursorLag::find_trimmed(const std::vector<Candidate>& all) {
    const LogTime log_now = replica_.read_clock(context_).time();
    std::vector<Candidate> trimmed, doubtful;
    CursorId id;  // reused, so that a name needs no allocation
    for (const Candidate& candidate : all) {
        if (!candidate.may_have_loss) continue;
        id.topic = candidate.topic;
        id.name = *candidate.name;

        if (is_trimmed(id, *candidate.cursor)) {
            trimmed.push_back(candidate);
        } else if (const std::optional<Instant> looked_up_at = find_doubt(id, *candidate.cursor)) {
            // A cursor that has lost records stands still. The longest wait since a move or a lookup therefore goes
            // first, and no client can keep its own cursors ahead.
            const uint64_t idle_ms = raw(log_now) - std::min(raw(log_now), raw(candidate.cursor->updated_ms));
            const Instant moved_at = context_.now - milliseconds(static_cast<int64_t>(std::min(idle_ms, kIdleMsMax)));
            doubtful.push_back(candidate);
            doubtful.back().rank = std::max(moved_at, *looked_up_at).ns;
        }
    }

    Candidate::keep_first(doubtful, kLossLookupsPerSurvey);
    for (const Candidate& candidate : doubtful) {
        refresh(candidate.id(), *candidate.cursor);
        if (is_trimmed(candidate.id(), *candidate.cursor)) trimmed.push_back(candidate);
    }
    return trimmed;
}

/// Examines all cursors.
CursorLag::Survey CursorLag::survey_cursors() {
    std::vector<Candidate> all;
    all.reserve(state_.retention().cursors().count());
    for (const auto& [topic, cursors] : state_.retention().cursors().all()) {
        const bool exists = state_.topics().find(topic) != nullptr;
        const Position intact_from = exists ? start_of(topic).first_max : Position{UINT64_MAX};
        for (const auto& [name, cursor] : cursors) {
            const uint64_t lag = lag_of(topic, cursor);
            all.push_back({topic, &name, &cursor, lag, lag != 0 && cursor.position < intact_from});
        }
    }

    Survey survey;
    std::vector<Candidate> trimmed = find_trimmed(all);
    survey.trimmed_count = trimmed.size();

    // The owners take turns, so that the cursors of one team do not displace those of another.
    std::map<uint64_t, int64_t> counts;
    for (Candidate& candidate : trimmed) candidate.rank = ++counts[candidate.cursor->owner];
    Candidate::keep_first(trimmed, kTrimmedCursorsMax);
    for (const Candidate& candidate : trimmed) survey.trimmed.push_back(candidate.id());

    Candidate::keep_first(all, kSlowestCursorsMax);
    for (const Candidate& candidate : all) survey.slowest.push_back(candidate.id());
    return survey;
}

void CursorLag::add_cursors(pb::Status& status) {
    const state::CursorTable& cursors = state_.retention().cursors();
    // A survey visits every cursor, so a very large table reuses the previous result for a while.
    const bool is_cheap = cursors.count() <= state_.limits().retention.cursors_max;
    if (is_cheap || context_.now >= surveyed_at_ + kCursorSurveyInterval) {
        survey_ = survey_cursors();
        surveyed_at_ = is_cheap ? kDistantPast : context_.now;
    }

    for (const CursorId& id : survey_.slowest)
        if (const state::Cursor* cursor = cursors.find(id.topic, id.name)) {
            refresh(id, *cursor);
            describe(id, *cursor, *status.add_slowest_cursors());
        }
    // The survey knows only an upper bound on the lag of a pattern.
    auto& slowest = *status.mutable_slowest_cursors();
    std::stable_sort(
        slowest.pointer_begin(), slowest.pointer_end(),
        [](const pb::CursorInfo* a, const pb::CursorInfo* b) { return a->lag_records() > b->lag_records(); });

    for (const CursorId& id : survey_.trimmed) {
        const state::Cursor* cursor = cursors.find(id.topic, id.name);
        if (cursor != nullptr && is_trimmed(id, *cursor)) describe(id, *cursor, *status.add_trimmed_cursors());
    }
    status.set_trimmed_cursor_count(survey_.trimmed_count);
}

bool CursorLag::check_invariants() const {
    CHECK(queue_.empty() || is_reading_ || context_.stopping);
    return true;
}

}  // namespace raftd::daemon
