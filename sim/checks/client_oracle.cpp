#include "sim/checks/client_oracle.h"

#include <algorithm>

#include "base/atomic_append.h"
#include "base/format.h"
#include "base/record_metadata.h"
#include "sim/checks/key_checker.h"

namespace raftd::sim {
namespace {

constexpr uint32_t kRecordMagic = 0x5eed'0001, kIncompressibleMagic = 0x5eed'0002;

/// Returns a slice of a repeating sequence of increasing bytes, so that one memcmp() can verify a payload.
const std::byte* ramp_bytes(uint64_t seq, size_t bytes) {
    static const std::vector<std::byte> kRamp = [] {
        std::vector<std::byte> ramp(size_t{1} << 16);
        for (size_t i = 0; i < ramp.size(); ++i) ramp[i] = std::byte(i);
        return ramp;
    }();
    CHECK_LE(bytes + 256, kRamp.size());
    return kRamp.data() + (seq * 31 & 0xff);
}

/// Returns a piece of a pool of random bytes that is much larger than a compressed frame.
const std::byte* random_bytes(uint64_t seq, size_t bytes) {
    static const std::vector<std::byte> kPool = [] {
        std::vector<std::byte> pool(size_t{4} << 20);
        Random random(1);
        for (std::byte& value : pool) value = std::byte(random.next());
        return pool;
    }();
    return kPool.data() + seq * 32'771 % (kPool.size() - bytes);
}

}  // namespace

std::string ClientOracle::describe(RecordId id) { return fmt::format("record {} of client {}", id.seq, id.client); }

void ClientOracle::encode(RecordId id, MutableBytes into, bool is_incompressible) {
    CHECK_GE(into.size(), size_t{kRecordBytesMin});
    std::memcpy(into.data(), is_incompressible ? &kIncompressibleMagic : &kRecordMagic, 4);
    std::memcpy(into.data() + 4, &id.client, 4);
    std::memcpy(into.data() + 8, &id.seq, 8);
    std::memcpy(into.data() + kRecordBytesMin, (is_incompressible ? random_bytes : ramp_bytes)(id.seq, into.size()),
                into.size() - kRecordBytesMin);
}

std::string ClientOracle::encode_key(RecordId id) {
    Random random(id.seq << 8 | id.client);
    const std::string key(random.below(1 + random.below(60)), 'k');  // includes the empty key
    RecordMetadata metadata{static_cast<int64_t>(id.seq), random.chance(0.25)};
    if (random.chance(0.95)) metadata.key = key;

    std::string item;
    metadata.encode(item);
    return item;
}

bool ClientOracle::decode(ByteView record, RecordId& id) {
    uint32_t magic = 0;
    if (record.size() < kRecordBytesMin) return false;
    std::memcpy(&magic, record.data(), 4);
    std::memcpy(&id.client, record.data() + 4, 4);
    std::memcpy(&id.seq, record.data() + 8, 8);
    if (magic != kRecordMagic && magic != kIncompressibleMagic) return false;

    const std::byte* expected = (magic == kRecordMagic ? ramp_bytes : random_bytes)(id.seq, record.size());
    return std::memcmp(record.data() + kRecordBytesMin, expected, record.size() - kRecordBytesMin) == 0 &&
           id.client != 0 && id.seq != 0;
}

std::vector<Lsn> ClientOracle::find_records(ByteView bytes) const {
    std::vector<Lsn> lsns;
    const std::string_view text = as_text(bytes);

    // Both magic numbers end with the same byte, so one search finds both kinds of records. A record starts three bytes
    // before that byte.
    constexpr auto kLastMagicByte = static_cast<char>(kRecordMagic >> 24);
    for (size_t at = text.find(kLastMagicByte, 3); at != text.npos; at = text.find(kLastMagicByte, at + 1)) {
        RecordId id;
        if (at - 3 + kRecordBytesMin > text.size() || !decode(bytes.subspan(at - 3, kRecordBytesMin), id)) continue;
        if (id.client >= records_by_client_.size() || id.seq >= records_by_client_[id.client].size()) continue;
        if (const uint64_t lsn = records_by_client_[id.client][id.seq].lsn) lsns.push_back(Lsn{lsn});
    }
    return lsns;
}

ClientOracle::RecordState& ClientOracle::state_of(RecordId id) {
    if (id.client >= records_by_client_.size()) records_by_client_.resize(id.client + 1);
    auto& states = records_by_client_[id.client];
    if (id.seq >= states.size()) states.resize(std::max<size_t>(id.seq + 1, states.size() * 2));
    return states[id.seq];
}

void ClientOracle::assign_lsn(RecordId id, uint64_t lsn, const char* verb) {
    // An LSN holds only one record. A second one means that committed entries were replaced or that members disagree.
    if (lsn >= records_by_lsn_.size()) records_by_lsn_.resize(std::max<size_t>(lsn + 1, records_by_lsn_.size() * 2));
    RecordId& existing = records_by_lsn_[lsn];
    if (existing.client != 0 && (existing.client != id.client || existing.seq != id.seq))
        fail_run("{} was {} at LSN {}, which already holds {}", describe(id), verb, lsn, describe(existing));
    existing = id;

    // A record has only one LSN. A second one means that a retry appended the record again.
    RecordState& state = state_of(id);
    if (state.lsn != 0 && state.lsn != lsn)
        fail_run("{} was {} at LSN {} but is also at LSN {}", describe(id), verb, lsn, state.lsn);
    state.lsn = lsn;

    // A client must not learn an LSN before it is committed, because a new leader could still replace the entry.
    if (raw(checker_.committed_lsn_end()) <= lsn)
        fail_run("{} was {} at LSN {} before it was committed", describe(id), verb, lsn);
    // A restored record was submitted to the source cluster, so this oracle does not know how it was sent.
    if (checker_.topics && id.client < first_source_client_) check_location(id, state);
    if (const size_t atomic = submissions_[state.submission].atomic) check_atomic(id, Lsn{lsn}, atomics_[atomic]);
}

void ClientOracle::check_atomic(RecordId id, Lsn lsn, const Atomic& sent) const {
    // A client may see a record only once the entire append is committed.
    const Lsn first = lsn - (id.seq - sent.first_seq);
    const AtomicChecker::Append* append = checker_.atomic.find(lsn);
    const bool is_whole = append != nullptr && append->first_lsn == first && append->record_count == sent.record_count;
    if (sent.batch_count > 1 && !is_whole)
        fail_run("P16: {} is at LSN {} without the rest of its atomic append", describe(id), lsn);

    if (sent.expected_lsn != Lsn{} && first != sent.expected_lsn)
        fail_run("the atomic append of {} starts at LSN {}, but expected {}", describe(id), first, sent.expected_lsn);
    for (const auto& condition : sent.conditions) {
        // Several topics may have had the name. The index of a single batch is unknown here.
        const auto has_held = [&](const auto& item) {
            const TopicChecker::Topic& topic = item.second;
            const Index at{append != nullptr ? append->last.index : 0};
            const bool has_existed = append == nullptr || (creation_index(item.first) < at && topic.exists_at(at));
            return topic.name == condition.first && has_existed && topic.position_at(first) == condition.second;
        };
        if (std::ranges::none_of(topics().all(), has_held))
            fail_run("{} was committed although topic {} was not at position {}", describe(id), condition.first,
                     condition.second);
    }
}

void ClientOracle::check_location(RecordId id, const RecordState& state) const {
    const Submission& sent = submissions_[state.submission];
    const auto [topic, position] = topics().locate(Lsn{state.lsn});
    if (topic == kNoTopic ? !sent.topic.empty() : topics().at(topic).name != sent.topic)
        fail_run("{} was sent to topic `{}` but is in topic {}", describe(id), sent.topic, topic);
    if (sent.expected_position != Position{} && position != sent.expected_position + id.seq - sent.first_seq)
        fail_run("{} is at position {}, but its batch expected {}", describe(id), position, sent.expected_position);
}

void ClientOracle::on_submitted(RecordId first, const client::EncodedBatch& batch, bool has_keys) {
    for (uint32_t i = 0; i < batch.count; ++i)
        state_of({first.client, first.seq + i}).submission = static_cast<uint32_t>(submissions_.size());
    submissions_.push_back(
        {batch.topic, first.seq, batch.expected_position, batch.has_metadata, has_keys, commit_mark()});
}

void ClientOracle::on_submitted(RecordId first, const AtomicSubmission& append) {
    Atomic atomic{.first_seq = first.seq, .expected_lsn = append.expected_lsn};
    atomic.is_allowed = retention() == nullptr || checker_.atomic.is_enabled();

    for (const client::EncodedBatch& part : append.parts) {
        if (part.count == 0) {
            atomic.conditions[part.topic] = part.expected_position;
            continue;
        }
        on_submitted({first.client, first.seq + atomic.record_count}, part, append.has_keys);
        submissions_.back().atomic = atomics_.size();
        atomic.record_count += part.count;
        ++atomic.batch_count;
    }
    atomics_.push_back(std::move(atomic));
}

void ClientOracle::check_topic_result(RecordId first, const client::AppendReceipt& result) {
    const Submission& sent = submissions_[state_of(first).submission];

    if (result.outcome == Outcome::committed && atomics_[sent.atomic].batch_count > 1) {
        if (result.first_position != Position{}) fail_run("the atomic append of {} has a position", describe(first));
        coverage_.hit(CoveragePoint::atomic_repeated, result.is_duplicate);
    } else if (result.outcome == Outcome::committed && result.first_lsn != Lsn{}) {
        const auto [topic, position] = topics().locate(result.first_lsn);
        // The receipt must name the record's topic and position. The receipt for a retry may lack the position, because
        // the cluster may no longer know it.
        const bool is_forgotten = result.is_duplicate && result.first_position == Position{};
        if (result.topic != topic || (result.first_position != position && !is_forgotten))
            fail_run("{} was acknowledged at position {} of topic {} but is at position {} of topic {}",
                     describe(first), result.first_position, result.topic, position, topic);
        coverage_.hit(CoveragePoint::topic_append_repeated, result.is_duplicate && result.first_position != Position{});
    }

    if (result.outcome != Outcome::refused) return;
    coverage_.hit(CoveragePoint::topic_limit, result.error->reason == Reason::topic_limit);
    if (sent.atomic != 0) return check_atomic_refusal(first, sent, result);

    if (result.error->reason == Reason::no_topic) {
        topics().check_missing(sent.topic, result.topic, sent.sent_at);
        coverage_.hit(CoveragePoint::topic_append_deleted, result.topic != kNoTopic);
    } else if (result.refusal == client::Refusal::condition) {
        check_failed_condition(first, sent, result.topic, result.next_position);
    }
}

/// The position in a refusal must have been the topic's end at some time during the request, and must differ from the
/// expected one. Otherwise the condition was tested against a stale state, or was in fact met.
void ClientOracle::check_failed_condition(RecordId first, const Submission& sent, TopicId id, Position observed) {
    const TopicChecker::Topic& topic = topics().at(id);
    if (observed == sent.expected_position || observed < topic.position_at(sent.sent_at.lsn_end) ||
        observed > topic.next_position())
        fail_run("{} was refused with the wrong next position {}", describe(first), observed);
    coverage_.hit(CoveragePoint::topic_position_taken, observed > sent.expected_position);
}

void ClientOracle::check_atomic_refusal(RecordId first, const Submission& sent, const client::AppendReceipt& result) {
    const Atomic& atomic = atomics_[sent.atomic];
    const bool needs_feature = result.refusal == client::Refusal::needs_feature;
    if ((needs_feature && atomic.is_allowed) || result.error->reason == Reason::too_large)
        fail_run("the atomic append of {} was wrongly refused: {}", describe(first), result.error->message);
    coverage_.hit(CoveragePoint::atomic_needs_feature, needs_feature);

    // The remaining refusals of interest must name the topic that is at fault.
    const bool is_condition = result.refusal == client::Refusal::condition && atomic.expected_lsn == Lsn{};
    if (!is_condition && result.error->reason != Reason::no_topic) return;
    if (!result.refused_topic) fail_run("the refusal of {} names no topic: {}", describe(first), result.error->message);
    const Scope& topic = result.topics.at(*result.refused_topic);
    if (!is_condition) return topics().check_missing(topic.name(), topic.id(), sent.sent_at);

    const auto condition = atomic.conditions.find(topic.name());
    if (condition == atomic.conditions.end())
        fail_run("{} was refused because of topic {}, which has no condition", describe(first), topic.name());
    check_failed_condition(first, {.expected_position = condition->second, .sent_at = sent.sent_at}, topic.id(),
                           result.next_position);
    coverage_.hit(CoveragePoint::atomic_condition_failed);
}

void ClientOracle::on_acked(RecordId first, uint32_t count, Lsn lsn, Lsn lsn_min) {
    if (lsn < lsn_min)
        fail_run("{} was acknowledged at LSN {}, but all LSNs below {} were committed before it was sent",
                 describe(first), lsn, lsn_min);

    for (uint32_t i = 0; i < count; ++i) {
        RecordId id{first.client, first.seq + i};
        assign_lsn(id, raw(lsn) + i, "acknowledged");
        state_of(id).status = AppendStatus::acked;
    }

    acked_ += count;
    acked_end_ = std::max(acked_end_, lsn + count);
    coverage_.hit(CoveragePoint::append_committed);
}

void ClientOracle::on_acked_without_lsn(RecordId first, uint32_t count) {
    for (uint32_t i = 0; i < count; ++i) state_of({first.client, first.seq + i}).status = AppendStatus::acked;
    acked_ += count;
    coverage_.hit(CoveragePoint::append_committed);
}

void ClientOracle::on_refused(RecordId first, uint32_t count) {
    for (uint32_t i = 0; i < count; ++i) {
        RecordState& state = state_of({first.client, first.seq + i});
        if (state.lsn != 0) fail_run("{} was refused but is in the log at LSN {}", describe(first), state.lsn);
        state.status = AppendStatus::refused;
    }
    coverage_.hit(CoveragePoint::append_refused_client);
}

void ClientOracle::on_unknown(RecordId first, uint32_t count) {
    for (uint32_t i = 0; i < count; ++i) {
        RecordState& state = state_of({first.client, first.seq + i});
        state.status = AppendStatus::unknown;
        if (state.lsn != 0) coverage_.hit(CoveragePoint::append_unknown_landed);
    }
    coverage_.hit(CoveragePoint::append_unknown);
}

void ClientOracle::add_restored_records(const std::vector<RecordId>& records) {
    for (const RecordId& id : records) {
        first_source_client_ = std::min(first_source_client_, id.client);
        assign_lsn(id, raw(acked_end_), "restored");
        state_of(id).status = AppendStatus::acked;
        acked_end_ = acked_end_ + 1;
    }
}

void ClientOracle::on_delivered(Lsn lsn, ByteView record) {
    RecordId id;
    if (!decode(record, id)) fail_run("the record at LSN {} does not match any record that a client sent", lsn);

    RecordState& state = state_of(id);
    // The source cluster's clients keep running after a restore. Their records may appear only where the backup had
    // them.
    if (id.client >= first_source_client_ && state.lsn != raw(lsn))
        fail_run("{} was sent to another cluster but is in the log at LSN {}", describe(id), lsn);
    if (state.status == AppendStatus::refused)
        fail_run("{} was refused but is in the log at LSN {}", describe(id), lsn);

    if (state.status == AppendStatus::unknown && state.lsn == 0) coverage_.hit(CoveragePoint::append_unknown_landed);
    assign_lsn(id, raw(lsn), "delivered");
}

void ClientOracle::on_delivered(const client::StreamRecord& record) {
    const std::string_view text = as_text(record.data);
    const bool is_keyed = has_keyed_appends && (text.empty() || text.starts_with(kKeyedRecordPrefix));
    const bool is_foreign = is_keyed || (!foreign_prefix.empty() && text.starts_with(foreign_prefix));
    if (is_foreign) {
        // Another checker verifies this record. Mark its LSN as seen, so that check_complete() does not miss it.
        records_by_lsn_.resize(std::max<size_t>(raw(record.lsn) + 1, records_by_lsn_.size()));
        records_by_lsn_[raw(record.lsn)].client = UINT32_MAX;
    } else {
        on_delivered(record.lsn, record.data);
    }

    if (!checker_.topics) return;
    // Compaction must not be undone on any member. A member that was removed from the cluster is exempt, because it
    // takes no part in later rounds and may still serve the record.
    if (removed.contains(record.lsn) && !checker_.retention->compaction().was_ever_sent_by_removed(record.lsn))
        fail_run("LSN {} was delivered after compaction had removed it", record.lsn);
    if (topics().locate(record.lsn) != TopicChecker::TopicPosition{record.topic, record.position})
        fail_run("LSN {} was delivered as position {} of topic {}", record.lsn, record.position, record.topic);
    if (is_foreign) return;

    // A record comes with the name of its topic. The name may be missing if the topic has been deleted.
    const TopicChecker::Topic* topic = record.topic != kNoTopic ? &topics().at(record.topic) : nullptr;
    const bool may_lack_name = topic == nullptr || topic->deleted_at != Index{};
    if (record.topic_name.empty() ? !may_lack_name : topic == nullptr || record.topic_name != topic->name)
        fail_run("LSN {} was delivered with the wrong topic name `{}`", record.lsn, record.topic_name);

    // The metadata must be what the client sent. The submission of a restored record is unknown, so any form that a
    // client could have sent is accepted.
    const RecordId id = records_by_lsn_[raw(record.lsn)];
    const Submission& sent = submissions_[state_of(id).submission];
    const bool is_restored = id.client >= first_source_client_;
    const bool has_keys = is_restored ? as_text(record.metadata) == encode_key(id) : sent.has_keys;
    const bool has_metadata = is_restored ? !record.metadata.empty() : sent.has_metadata;
    const std::string_view prefix = as_text(record.data.first(has_metadata ? kRecordBytesMin : 0));
    if (has_keys ? as_text(record.metadata) != encode_key(id) : as_text(record.metadata) != prefix)
        fail_run("{} was delivered with the wrong metadata", describe(id));
}

Lsn ClientOracle::skip_gap(Lsn lsn) const {
    const RetentionChecker* model = retention();
    while (model != nullptr && lsn < checker_.gapless_lsn() && model->may_be_missing(lsn, model->committed())) ++lsn;
    return lsn;
}

std::string ClientOracle::describe_lsn(Lsn lsn) const {
    return fmt::format("{}; the trim point is {} and the gapless LSN is {}",
                       retention() != nullptr ? retention()->describe(lsn) : fmt::format("LSN {}", lsn), first_lsn(),
                       checker_.gapless_lsn());
}

void ClientOracle::check_next(std::string_view reader, Lsn next, Lsn found, bool allows_gaps) const {
    if (found == next) return;

    // A reader must get every LSN once and in order. One that allows gaps may pass the records that files may omit, but
    // no others.
    const Lsn required = allows_gaps ? skip_gap(next) : next;
    if (found < next || found > required)
        fail_run("{} (allow_gaps={}) returned LSN {} when its next LSN was {}, expected at most {}", reader,
                 allows_gaps, found, next, describe_lsn(required));
    coverage_.hit(CoveragePoint::log_gap_skipped);
}

void ClientOracle::check_next_live(Lsn next, Lsn found, Index opened_at, bool is_linearizable) const {
    const RetentionChecker* model = retention();
    if (model == nullptr) return check_next("a read without deleted records", next, found, true);

    // The member has used the holds as of some entry during the read. A stale member may have used any earlier ones.
    Lsn lowest_hold{UINT64_MAX}, highest_hold{is_linearizable ? 0 : UINT64_MAX};
    for (Index at = opened_at; at <= model->committed(); ++at) {
        lowest_hold = std::min(lowest_hold, model->points(at).first_hold);
        highest_hold = std::max(highest_hold, model->points(at).first_hold);
    }

    if (is_linearizable && found < lowest_hold && model->is_dead(found, opened_at))
        fail_run("a read that began after entry {} returned the deleted record at {}", opened_at, describe_lsn(found));

    Lsn required = skip_gap(next);
    while (required < highest_hold && model->is_dead(required, model->committed())) required = skip_gap(required + 1);
    if (found < next || found > required)
        fail_run("a read without deleted records returned LSN {} when its next LSN was {}, expected at most {}", found,
                 next, describe_lsn(required));
}

void ClientOracle::check_trimmed(std::string_view reader, Lsn next, const Error& failure, bool allows_gaps) const {
    // A reader whose next record precedes the trim point has really lost it.
    if (next < first_lsn()) return;

    // After the trim point, the only valid reason to fail is a real gap, and only for a reader that does not allow
    // gaps.
    if (allows_gaps || failure.reason != Reason::gap || skip_gap(next) == next)
        fail_run("{} (allow_gaps={}) failed with `{}`, expected it to go on at {}", reader, allows_gaps,
                 failure.message, describe_lsn(next));
    coverage_.hit(CoveragePoint::log_gap_reported);
}

void ClientOracle::check_complete(Lsn end) const {
    for (Lsn lsn = skip_gap(first_lsn()); lsn < end; lsn = skip_gap(lsn + 1))
        if (raw(lsn) >= records_by_lsn_.size() || records_by_lsn_[raw(lsn)].client == 0)
            fail_run("no client has seen the record at {}", describe_lsn(lsn));

    // Every acknowledged record must have turned up at some LSN. This is required only while the log is complete,
    // because a record that was acknowledged without an LSN may have been trimmed before any client read it.
    for (uint32_t client = 0; client < records_by_client_.size(); ++client)
        for (uint64_t seq = 0; seq < records_by_client_[client].size(); ++seq)
            if (records_by_client_[client][seq].status == AppendStatus::acked &&
                records_by_client_[client][seq].lsn == 0 && checker_.gapless_lsn() == Lsn{1})
                fail_run("{} was acknowledged but is not in the log", describe({client, seq}));

    if (acked_end_ > end)
        fail_run("the log ends at LSN {}, but appends up to LSN {} were acknowledged", end, acked_end_);
}

}  // namespace raftd::sim
