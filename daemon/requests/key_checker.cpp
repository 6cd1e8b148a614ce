#include "daemon/requests/key_checker.h"

#include "base/append_id.h"
#include "base/check.h"

namespace raftd::daemon {
namespace {

using proto::AppendCode;

/// Returns the ID on `record`, which is the record `lsn` of the batch with `header`, or std::nullopt if there is none.
std::optional<IdRecord> describe_id(const EntryHeader& header, const DecodedRecord& record, Lsn lsn) {
    const std::optional<StoredId> id = find_stored_id(record.metadata);
    if (!id) return std::nullopt;
    const Position position = header.topic == kNoTopic ? Position{} : header.position + (lsn - Lsn{header.lsn_first});
    return IdRecord{describe_content(*id, record), {position, header.term, header.timestamp_ms}};
}

/// Returns the ID on the record `lsn` of the encoded `entry`, or std::nullopt if there is none.
std::optional<IdRecord> find_id_record(ByteView entry, Lsn lsn) {
    EntryCursor cursor(entry);
    const EntryHeader header = *cursor.next();
    const std::optional<DecodedRecord> record = find_record(header, cursor.body(), lsn);
    return record ? describe_id(header, *record, lsn) : std::nullopt;
}

/// Returns true if `metadata`, from a batch of `topic`, is what the row of `check` describes.
bool matches_row(const KeyIndex& index, const KeyCheck& check, TopicId topic, const RecordMetadata& metadata) {
    if (check.is_id()) {
        const std::optional<StoredId> id = find_stored_id(metadata);
        return id && index.hash(check.kind, topic, id->id) == check.hash;
    }
    const bool has_key = metadata.key && index.hash(check.kind, topic, *metadata.key) == check.hash;
    return has_key && metadata.is_null == check.row->is_tombstone;
}

/// Returns true if the watch of `check` has a row that the lookup does not cover.
bool has_later_row(const KeyCheck& check) {
    return check.watch->newest() && check.watch->newest()->lsn >= check.applied_end;
}

/// Returns true if a later row makes the lookup irrelevant. The later row of an ID can belong to a copy of its record.
bool is_superseded(const KeyCheck& check) { return !check.is_id() && has_later_row(check); }

}  // namespace

KeyChecker::KeyChecker(Context& context, const Replica& replica, const state::State& state, LogReader& reader,
                       KeyIndex& index, TopicService& topics)
    : Component(context),
      replica_(replica),
      state_(state),
      reader_(reader),
      index_(index),
      topics_(topics),
      watcher_(replica, state, index),
      waiting_("key_lookups", context.delays()),
      awaiting_records_("key_records", context.delays()) {}

void KeyChecker::start(const ClientConn& conn, const std::shared_ptr<KeyChecks>& append) {
    append->caller = conn.caller;
    append->client = conn.client;
    append->running_lookups = append->checks.size();
    for (size_t number = 0; number < append->checks.size(); ++number) {
        append->checks[number].watch = watcher_.watch(append->checks[number].hash);
        waiting_.push(conn.client, {append, number, conn.id});
    }
}

void KeyChecker::end_turn() {
    watcher_.end_turn();
    start_lookups();
}

void KeyChecker::on_client_closed(const ClientConn& conn) {
    if (conn.in_flight_bytes == 0) return;
    const auto is_own = [&](const Lookup& lookup) { return lookup.conn == conn.id; };
    waiting_.erase_if(is_own);
    awaiting_records_.erase_if(is_own);
}

void KeyChecker::start_lookups() {
    // Appends whose searches end in the same turn share one write and one message to each follower.
    std::vector<KeyIndex::Query> file_queries;
    uint64_t searches = 0;
    for (; !waiting_.empty() && reads_ < kReadsMax && searches < kTurnSearchesMax; ++searches) {
        const std::optional<Lookup> next = waiting_.take_if([this](const Lookup& lookup) { return is_ready(lookup); });
        if (!next) break;
        search(*next, file_queries);
    }
    if (!file_queries.empty()) index_.find_all(std::move(file_queries));

    turn_bytes_ = 0;
    while (!awaiting_records_.empty() && record_reads_ < kRecordReadsMax && turn_bytes_ < kTurnBytesMax)
        read_record(*awaiting_records_.take());
    has_more_work_ = searches == kTurnSearchesMax || turn_bytes_ >= kTurnBytesMax;
}

bool KeyChecker::is_ready(const Lookup& lookup) const {
    const std::shared_ptr<KeyChecks> append = lookup.append.lock();
    if (!append) return true;

    // Until this leader has applied an entry of its own term, its files can be ahead of its state.
    const bool has_applied_term = state_.point().term == replica_.core().term();
    return has_applied_term && state_.applied() >= append->checks[lookup.number].watch->barrier();
}

/// Searches in memory, or else adds to `file_queries`.
void KeyChecker::search(const Lookup& lookup, std::vector<KeyIndex::Query>& file_queries) {
    const std::shared_ptr<KeyChecks> append = lookup.append.lock();
    if (!append) return;
    KeyCheck& check = append->checks[lookup.number];
    const auto end_with = [&](KeyCheck::Lookup outcome) { finish(*append, lookup.number, outcome); };
    if (replica_.core().role() != raft::Role::leader) return end_with(KeyCheck::Lookup::unfinished);

    // Not even the duration of a request may depend on a topic that the caller cannot use.
    const std::optional<TopicService::TopicEnd> topic = find_topic(append->caller->permissions, check);
    if (!topic || topic->next_position == Position{} || !index_.is_enabled())
        return end_with(KeyCheck::Lookup::unfinished);

    check.applied_end = state_.point().lsn_next;
    const KeySearch query{.hashes = {check.hash}, .lsns = live_range(check.topic), .is_newest_first = !check.is_id()};
    if (is_superseded(check) || query.lsns.empty()) return end_with(KeyCheck::Lookup::complete);

    if (index_.has_unswept_files() && is_compacted(check.topic)) return end_with(KeyCheck::Lookup::gap);

    if (const std::optional<KeyMatches> matches = index_.find_in_memory(query)) return on_searched(lookup, *matches);
    ++reads_;
    const auto on_done = [this, lookup](const KeyMatches& matches) {
        --reads_;
        on_searched(lookup, matches);
    };
    file_queries.push_back({query, on_done});
}

void KeyChecker::on_searched(const Lookup& lookup, const KeyMatches& matches) {
    const std::shared_ptr<KeyChecks> append = lookup.append.lock();
    if (!append) return;
    KeyCheck& check = append->checks[lookup.number];
    const auto end_with = [&](KeyCheck::Lookup outcome) { finish(*append, lookup.number, outcome); };
    if (matches.gap) return end_with(matches.is_gap_brief ? KeyCheck::Lookup::unfinished : KeyCheck::Lookup::gap);
    if (matches.rows.empty()) return end_with(KeyCheck::Lookup::complete);
    check.row = matches.rows.front();

    // Before `sweep_before`, the row can belong to a removed record whose key's tombstone has lost its row.
    const Lsn lsn = check.row->lsn;
    const state::PlanRow* planned = state_.has_plan() ? state_.cleaning().plan()->find(check.topic) : nullptr;
    const bool may_be_removed = planned != nullptr && lsn < planned->sweep_before;
    if (!check.is_id() && !may_be_removed) return end_with(KeyCheck::Lookup::complete);
    awaiting_records_.push(append->client, lookup);
}

void KeyChecker::read_record(const Lookup& lookup) {
    const std::shared_ptr<KeyChecks> append = lookup.append.lock();
    if (!append) return;
    KeyCheck& check = append->checks[lookup.number];
    const auto end_with = [&](KeyCheck::Lookup outcome) { finish(*append, lookup.number, outcome); };

    // The record may have died while the lookup has waited. find_row() needs the row to see that.
    const Lsn lsn = check.row->lsn;
    if (lsn < live_range(check.topic).begin) return end_with(KeyCheck::Lookup::complete);

    // The buffer may still have a record that compaction has removed from the kept files.
    const bool is_in_kept_files = state_.has_plan() && lsn < reader_.base().lsn_next;
    if (const std::optional<Slice> entry = is_in_kept_files ? std::nullopt : read_buffered(lsn))
        return end_with(accept_record(check, entry->view()));

    ++record_reads_;
    const wal::ReadRequest request{wal::ReadRequest::By::lsn, raw(lsn), 1, state_.applied(), raw(lsn), true};
    const auto on_done = [this, lookup, is_in_kept_files](const wal::ReadResult& result) {
        --record_reads_;
        on_read(lookup, result, is_in_kept_files);
    };
    reader_.read_from_files(request, ReadFrom::any_file, on_done, Sharing::shared);
}

void KeyChecker::on_read(const Lookup& lookup, const wal::ReadResult& result, bool is_in_kept_files) {
    const std::shared_ptr<KeyChecks> append = lookup.append.lock();
    if (!append) return;
    KeyCheck& check = append->checks[lookup.number];
    const auto end_with = [&](KeyCheck::Lookup outcome) { finish(*append, lookup.number, outcome); };

    // A record counts as removed only if a successful read has passed its LSN.
    if (result.code == wal::ReadCode::past_end && is_in_kept_files) {
        check.row.reset();
        return end_with(KeyCheck::Lookup::complete);
    }
    if (result.code == wal::ReadCode::discarded) return end_with(KeyCheck::Lookup::unfinished);
    const bool has_passed = result.code == wal::ReadCode::ok && result.after.lsn_next > check.row->lsn;
    end_with(has_passed ? accept_record(check, result.entries.view()) : KeyCheck::Lookup::gap);
}

/// Completes `check` with the first stored `entry` that ends after the check's row.
KeyCheck::Lookup KeyChecker::accept_record(KeyCheck& check, ByteView entry) {
    EntryCursor cursor(entry);
    const EntryHeader header = *cursor.next();
    const std::optional<DecodedRecord> record = find_record(header, cursor.body(), check.row->lsn);
    if (!record) {
        check.row.reset();
        return KeyCheck::Lookup::complete;
    }

    if (!matches_row(index_, check, header.topic, record->metadata)) {
        index_.report_wrong_row(check.row->lsn);
        return KeyCheck::Lookup::unfinished;
    }
    if (check.is_id()) check.record = describe_id(header, *record, check.row->lsn);
    return KeyCheck::Lookup::complete;
}

void KeyChecker::finish(KeyChecks& append, size_t number, KeyCheck::Lookup outcome) {
    append.checks[number].lookup = outcome;
    --append.running_lookups;
    if (append.running_lookups == 0) has_progress_ = true;
}

std::optional<AppendRefusal> KeyChecker::check_id(const Permissions& permissions, const KeyChecks& append) {
    if (append.malformed) return append.malformed;
    watcher_.catch_up();

    // A repeated ID gets its result even if the topic of a key condition has been deleted since.
    std::optional<AppendRefusal> missing_topic;
    for (const KeyCheck& check : append.checks) {
        const std::optional<TopicService::TopicEnd> topic = find_topic(permissions, check);
        if (!topic) return AppendRefusal{AppendCode::retry};
        if (topic->is_denied) return AppendRefusal{AppendCode::denied, 0, check.part};
        if (topic->next_position != Position{} || missing_topic) continue;
        missing_topic = refusal(AppendCode::no_topic, check);
        if (check.is_id()) return missing_topic;
    }

    const std::optional<AppendRefusal> original = append.checks.front().is_id() ? find_original(append) : std::nullopt;
    return original ? original : missing_topic;
}

/// Returns std::nullopt if the ID of `append` is new and may be stored.
std::optional<AppendRefusal> KeyChecker::find_original(const KeyChecks& append) {
    const KeyCheck& check = append.checks.front();
    const Found found = find_row(check);
    if (found.refusal) return found.refusal;

    // Compaction could remove the record, and with it the ID, before a retry arrives.
    if (!found.row && is_compacted(check.topic)) return refusal(AppendCode::topic_compacted, check);
    if (!found.row) return std::nullopt;

    // The lookup has not read a record that was appended since. The next attempt will, if the record has left the
    // buffer, is not the only one, or does not fit into this turn.
    std::optional<IdRecord> record = check.record;
    if (found.row->lsn >= check.applied_end) {
        if (check.watch->previous() >= check.applied_end) return AppendRefusal{AppendCode::retry};
        const std::optional<Slice> entry = turn_bytes_ < kTurnBytesMax ? read_buffered(found.row->lsn) : std::nullopt;
        record = entry ? find_id_record(entry->view(), found.row->lsn) : std::nullopt;
    }
    if (!record) return AppendRefusal{AppendCode::retry};
    if (record->content != append.content) return refusal(AppendCode::id_reused, check);

    AppendRefusal repeated = refusal(AppendCode::repeated_id, check, raw(found.row->lsn));
    repeated.original = record->append;
    if (!append.has_one_batch) repeated.original->position = {};
    return repeated;
}

std::optional<AppendRefusal> KeyChecker::check_keys(const KeyChecks& append) {
    for (const KeyCheck& check : append.checks) {
        if (check.is_id()) continue;
        const Found found = find_row(check);
        if (found.refusal) return found.refusal;

        // A deleted key has the version 0, but the LSN of its tombstone describes the same state.
        const Lsn version = found.row && !found.row->is_tombstone ? found.row->lsn : Lsn{};
        const bool is_newest_record = found.row && found.row->lsn == check.version;
        if (check.version != version && !is_newest_record) return refusal(AppendCode::key_changed, check, raw(version));
    }
    return std::nullopt;
}

KeyChecker::Found KeyChecker::find_row(const KeyCheck& check) {
    const Found unknown{.refusal = AppendRefusal{AppendCode::retry}};
    if (!check.watch || !check.watch->is_valid()) return unknown;

    const bool is_turned_off = !context_.options.settings.log.index_keys;
    if (is_turned_off || (check.lookup == KeyCheck::Lookup::gap && !is_superseded(check))) {
        index_.report_refusal();
        return {.refusal = refusal(AppendCode::indexing, check, is_turned_off ? 1 : 0)};
    }
    if (check.lookup != KeyCheck::Lookup::complete && !is_superseded(check)) return unknown;

    // The floor may have risen since the lookup. Only another lookup can find the next record with an ID.
    if (check.is_id() && check.row) return check.row->lsn < live_range(check.topic).begin ? unknown : Found{check.row};
    const std::optional<snapshot::KeyRow>& row = has_later_row(check) ? check.watch->newest() : check.row;
    if (!row || row->lsn < live_range(check.topic).begin) return {};
    return {row};
}

/// Returns the topic of `check` as the caller may know it. The records without a topic count as one that exists.
std::optional<TopicService::TopicEnd> KeyChecker::find_topic(const Permissions& permissions, const KeyCheck& check) {
    if (check.topic == kNoTopic) {
        const bool is_denied = !has_permission(permissions, Permission::append);
        return TopicService::TopicEnd{Position{is_denied ? 0u : 1u}, {}, is_denied};
    }

    // A key condition reveals whether a key exists.
    return topics_.find_end(check.topic, permissions, check.is_id() ? Permission::append : Permission::read);
}

/// Returns a range that has the applied live records of `topic`, and that starts after all its dead records.
state::LsnRange KeyChecker::live_range(TopicId topic) const {
    if (topic == kNoTopic) return {state_.trim_point(), state_.point().lsn_next};
    const std::optional<state::NamedTopic> found = state_.topics().describe(topic);
    return found ? state::live_range_of(found->details, state_.trim_point()) : state::LsnRange{};
}

/// Returns true if `topic` is or was compacted.
bool KeyChecker::is_compacted(TopicId topic) const {
    const std::optional<state::NamedTopic> found = state_.topics().describe(topic);
    return found && found->details.has_gaps != 0;
}

/// Returns the entry with the record `lsn`, or std::nullopt if the buffer does not have it. Charges the turn for
/// decoding the entry.
std::optional<Slice> KeyChecker::read_buffered(Lsn lsn) {
    const std::optional<Index> index = replica_.buffer().index_of(lsn);
    if (!index) return std::nullopt;
    std::vector<Slice> entry;
    replica_.buffer().slices(*index, *index, entry);
    turn_bytes_ += entry.front().size();
    return entry.front();
}

/// Any entry could change the outcome of a check, so the response waits for the entire log (H12).
AppendRefusal KeyChecker::refusal(AppendCode code, const KeyCheck& check, uint64_t value) const {
    return {code, value, check.part, replica_.buffer().last()};
}

bool KeyChecker::check_invariants() const {
    CHECK_LE(reads_, kReadsMax);
    CHECK_LE(record_reads_, kRecordReadsMax);
    const auto can_start = [this](const ClientId&, const Lookup& next) {
        return !next.append.expired() && is_ready(next);
    };
    CHECK_IMPLIES(reads_ < kReadsMax && !has_more_work_, !waiting_.any_of(can_start));
    CHECK_IMPLIES(record_reads_ < kRecordReadsMax && !has_more_work_, awaiting_records_.empty());
    return true;
}

}  // namespace raftd::daemon
