#include "daemon/requests/retention_requests.h"

#include <algorithm>

#include "base/check.h"
#include "base/format.h"
#include "daemon/clients/authorization.h"
#include "daemon/log/log_reader.h"
#include "daemon/requests/new_names.h"
#include "proto/control.pb.h"
#include "proto/requests.h"

namespace raftd::daemon {
namespace {

using Rejection = state::RetentionResult::Rejection;
using state::Counted;

/// Has room for one offset with the longest metadata, and limits the work for applying a commit.
constexpr size_t kCommitBytesMax = kCommitMetadataBytesMax + 512;
/// A page of committed offsets ends once it has this much metadata.
constexpr uint64_t kPageMetadataBytes = 256u << 10;
/// A list that has examined this many cursors leaves other queries for the next turn.
constexpr uint64_t kLongListCursors = 1000;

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

/// Returns the encoded size of the `counted` records with LSNs in [begin, end).
uint64_t bytes_between(const state::State& state, Lsn begin, Lsn end, Counted counted) {
    const uint64_t end_bytes = bytes_below(state, end, counted);
    return end_bytes - std::min(end_bytes, bytes_below(state, begin, counted));
}

/// Returns the LSN at which the newest `keep_bytes` bytes of `counted` records begin. If other entries count toward a
/// size limit of `keep_bytes` and would cause a trim to a later LSN, returns that LSN.
Lsn lsn_of_newest(const state::State& state, uint64_t keep_bytes, Counted counted) {
    const Lsn end = state.point().lsn_next;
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

/// Returns the uncompressed size of the `files` that overlap the LSNs from `trim_point` to before `end`.
uint64_t untrimmed_file_bytes(const std::vector<snapshot::ArchiveInfo>& files, Lsn trim_point, Lsn end) {
    uint64_t bytes = 0;
    for (const snapshot::ArchiveInfo& file : files) {
        if (file.before.lsn_next >= end) break;
        if (file.end.lsn_next > trim_point) bytes += file.content_bytes;
    }
    return bytes;
}

/// Returns the fields that identify the checkpoint, without the chunk's data.
pb::CheckpointChunk without_data(const pb::CheckpointChunk& chunk) {
    pb::CheckpointChunk name;
    name.set_upto(chunk.upto());
    name.set_size(chunk.size());
    name.set_sha256(chunk.sha256());
    return name;
}

CursorId id_of_cursor(const pb::CursorChange& change) { return {TopicId{change.topic()}, change.name()}; }

/// Returns the subject to which the preconditions of `change` refer.
std::string subject_of(const pb::CursorChange& change) {
    return fmt::format("cursor {} {}", change.topic(), change.name());
}

/// Returns the cursor that `change` refers to, or a cursor at position 0 if that cursor does not exist.
state::Cursor cursor_or_default(const state::State& state, const pb::CursorChange& change) {
    const state::Cursor* cursor = state.retention().cursors().find(TopicId{change.topic()}, change.name());
    return cursor == nullptr ? state::Cursor{} : *cursor;
}

/// Returns true if `cursor` has the position and the hold that `change` requests.
bool is_result_of(const pb::CursorChange& change, const state::Cursor& cursor) {
    const bool has_same_hold =
        cursor.hold == change.hold() && (!cursor.hold || cursor.hold_bytes_max == change.hold_bytes_max());
    return raw(cursor.position) == change.lsn() && (change.op() == pb::CursorChange::ADVANCE || has_same_hold);
}

/// Returns the command for `request`, including its ChangeId.
pb::Command identified_command_of(const pb::Request& request) {
    pb::Command command = state::command_of(request);
    command.set_precondition_serial(request.precondition().serial());
    return command;
}

/// Adds the groups that `permissions` cover to `active`. If `cursor` is not empty, adds only the group of that cursor.
void add_active_groups(const pb::GatewayState& shared, const Permissions& permissions, const std::string& cursor,
                       pb::ActiveGroups& active) {
    active.set_has_coordinator(shared.table().coordinator() != 0);
    for (const pb::StoredGroup& stored : shared.groups()) {
        const std::string name = std::string(kGroupCursorPrefix) + stored.name();
        if ((!cursor.empty() && name != cursor) || !has_permission(permissions, Permission::cursor, name)) continue;
        pb::ActiveGroups::Group& group = *active.add_groups();
        group.set_name(stored.name());
        group.set_members(static_cast<uint64_t>(stored.members_size()));
    }
}

}  // namespace

/// Converts the rejection of a retention command into an error for the client.
Error RetentionRequests::error_of(Rejection rejection, const CursorId& cursor) const {
    const Lsn first = state_.trim_point();
    switch (rejection) {
        case Rejection::not_found:
            return !cursor.name.empty()
                       ? error(Errc::not_found, "cursor " + cursor.name + " does not exist", "raftctl cursor list")
                       : error(Errc::not_found,
                               "the upload was discarded because it was deleted, its LSN was trimmed or it was "
                               "idle for too long",
                               "run raftctl checkpoint put again");
        case Rejection::no_topic: return deleted_topic_error({});
        case Rejection::full:
            return error(
                Errc::unavailable, Reason::cursor_limit,
                fmt::format("all cursor slots are in use: the cluster has {} cursors",
                            state_.retention().cursors().count() - state_.retention().cursors().offset_count()),
                "raftctl cursor delete NAME");
        case Rejection::offsets_full:
            return error(
                Errc::conflict, Reason::cursor_limit,
                fmt::format("Kafka groups have {} committed offsets, and the limit is {}",
                            state_.retention().cursors().offset_count(), state_.limits().retention.offsets_max),
                "raftctl group delete GROUP");
        case Rejection::metadata_full:
            return error(Errc::conflict, Reason::too_large,
                         fmt::format("the committed offsets have {} bytes of metadata, and the limit is {}",
                                     state_.retention().cursors().metadata_bytes(),
                                     state_.limits().retention.metadata_bytes_max),
                         "raftctl group delete GROUP");
        case Rejection::held:
            return error(Errc::denied, "cursor " + cursor.name + " has a hold, so only an admin may change it");
        case Rejection::other_pattern:
            return proto::other_pattern_error(cursor.name,
                                              state_.retention().cursors().find(kNoTopic, cursor.name)->read().pattern);
        case Rejection::trimmed:
            return error(Errc::not_found, Reason::trimmed,
                         fmt::format("the requested LSN was trimmed; the oldest available LSN is {}", first));
        case Rejection::unread_deleted:
            return error(Errc::not_found, Reason::trimmed,
                         fmt::format("cursor {} has not read the records of a deleted topic before LSN {}", cursor.name,
                                     state_.retention().cursors().find(kNoTopic, cursor.name)->read().loss.end),
                         "to accept the loss, set the cursor instead of advancing it");
        case Rejection::beyond_end:
            return beyond_end_error(cursor.scope(),
                                    state::end_of(cursor.scope(), state_.point().lsn_next, state_.topics()) - 1);
        case Rejection::stale_checkpoint:
            return error(Errc::conflict, "a checkpoint at the same or a later LSN already exists",
                         "raftctl checkpoint list");
        case Rejection::chunk_gap: return error(Errc::conflict, "the checkpoint chunk is out of order");
        case Rejection::upload_complete:
            return error(Errc::conflict, "the upload has become a complete checkpoint, which was not deleted",
                         "raftctl checkpoint list");
        case Rejection::malformed:
        case Rejection::none: break;
    }
    return error(Errc::failed, "the request was committed but had no effect");
}

/// Like error_of(), but for a hold or a checkpoint, whose reader needs every later record.
Error RetentionRequests::error_of_complete_reader(Rejection rejection, const CursorId& cursor) const {
    const Lsn gapless = state_.gapless_lsn();
    if (rejection != Rejection::trimmed || gapless == state_.trim_point()) return error_of(rejection, cursor);
    const bool is_hold = !cursor.name.empty();
    return error(Errc::not_found, Reason::trimmed,
                 fmt::format("a {} needs the complete log, but the records that topics have lost may be missing "
                             "before LSN {}",
                             is_hold ? "hold" : "checkpoint", gapless),
                 is_hold
                     ? "set the hold at `first`, which is that LSN"
                     : fmt::format("store a checkpoint for LSN {} or later; a hold keeps the log complete meanwhile",
                                   gapless - 1));
}

/// Returns true unless a member is known to have diverged. Otherwise responds with an error.
bool RetentionRequests::check_not_divergent(const Requester& from) {
    const std::string divergent = context_.divergent_member();
    if (divergent.empty()) return true;
    send_error(clients_, from,
               error(Errc::conflict,
                     fmt::format("cannot trim the log: the data on {} is inconsistent with the data on {}, so the "
                                 "records are being kept for diagnosis",
                                 divergent, context_.dir.identity.name),
                     "run raftctl verify --deep to find the faulty member, then raftctl member replace to replace it"));
    return false;
}

/// Returns true unless the request relies on a time whose timestamps are unreliable. Otherwise responds with an error.
bool RetentionRequests::check_located_time(const Requester& from, const pb::Request& request) {
    if (!request.has_located_time_ms()) return true;
    const Result<void> reliable = ages_.check_reliable_at(WallTime{request.located_time_ms()});
    if (!reliable) send_error(clients_, from, reliable.error());
    return static_cast<bool>(reliable);
}

/// Returns true if the requester has the permission `needed` on `topic`. Otherwise responds, possibly later.
bool RetentionRequests::check_topic_permission(const Requester& from, Permission needed, TopicId topic) {
    const std::string_view name = state_.topics().name_of(topic);
    if (!is_hidden(from.permissions(), name)) return check_permission(clients_, from, needed, name);
    // This leader may not know the topic yet, so only a linearizable read can establish that it is hidden or missing.
    pending_.read(from, [this, topic](const Requester& to, Index) {
        const bool is_still_hidden = is_hidden(to.permissions(), state_.topics().name_of(topic));
        send_error(clients_, to,
                   is_still_hidden ? error_of(Rejection::no_topic)
                                   : error(Errc::unavailable, "the topics changed during the request"));
    });
    return false;
}

void RetentionRequests::handle_trim(const Requester& from, const pb::Request& request) {
    const Lsn before{request.trim().before()};
    if (!check_not_divergent(from) || !check_located_time(from, request)) return;
    if (before == Lsn{}) return send_error(clients_, from, error(Errc::bad_input, "LSNs start at 1"));
    if (before > replica_.buffer().end().lsn_next) return send_error(clients_, from, error_of(Rejection::beyond_end));
    if (!pending_.check_precondition(from, request, "trim")) return;
    auto on_applied = [this, before](const Requester& to, const state::ApplyResult& effects) {
        pb::Response response = make_response();
        response.mutable_retained()->set_held_at(raw(effects.retention->limit.lsn));
        response.mutable_retained()->set_held_by(effects.retention->limit.cursor);
        describe_erasure(std::min(before, state_.trim_point()), *response.mutable_retained());
        add_rule_infos(*response.mutable_retained());
        send_response(clients_, to, response);
    };
    pending_.propose(from, state::command_of(request), on_applied);
}

uint64_t retained_record_bytes(const state::State& state, const LogReader& reader) {
    const Lsn cleaned_end = state.has_plan() ? state.cleaning().plan()->upto.lsn : Lsn{};
    const Lsn uncleaned_start = std::max(state.trim_point(), cleaned_end);
    // Until this member has finished the plan, some of the records that it covers are still in archives.
    return untrimmed_file_bytes(reader.kept_files(), state.trim_point(), cleaned_end) +
           untrimmed_file_bytes(reader.archives(), state.trim_point(), cleaned_end) +
           bytes_between(state, uncleaned_start, state.point().lsn_next, Counted::all);
}

uint64_t held_record_bytes(const state::State& state) {
    const state::Advance advance = state.retention().plan_advance(state.archives().open_first(), state.archives());
    if (advance.hold.empty() && advance.checkpoint == 0) return 0;
    return bytes_between(state, std::max(advance.to.lsn, state.gapless_lsn()), state.point().lsn_next, Counted::all);
}

void RetentionRequests::handle_get_policy(const Requester& from, const pb::Request& request) {
    if (request.retention().with_rules() && !check_permission(clients_, from, Permission::read)) return;
    if (!check_located_time(from, request)) return;
    pending_.read(from, [this, query = request.retention()](const Requester& to, Index) {
        send_policy(to, query);
        if (query.with_rules()) pending_.defer_other_queries();  // each rule may visit all topics
    });
}

void RetentionRequests::handle_set_policy(const Requester& from, const pb::Request& request) {
    if (!pending_.check_precondition(from, request, "policy", state_.retention().policy_changed_by())) return;
    pending_.propose(from, identified_command_of(request),
                     [this](const Requester& to, const state::ApplyResult&) { send_policy(to, query_with_rules()); });
}

void RetentionRequests::send_policy(const Requester& to, const pb::RetentionRequest& query) const {
    pb::Response response = describe_policy(query);
    // The name of a hold is not for limited clients.
    const bool asks_for_obstacle = query.before() != 0 || query.with_rules();
    if (asks_for_obstacle && !to.permissions().is_limited()) {
        const Lsn before = state_.cleaning().find_erasure_end(Lsn{query.before()});
        describe_erasure(before, *response.mutable_retained());
        *response.mutable_retained()->mutable_erasure() = judge_dead_records(before);
    }
    send_response(clients_, to, response);
}

pb::Response RetentionRequests::describe_policy(const pb::RetentionRequest& query) const {
    const state::RetentionPolicy& policy = state_.retention().policy();
    const Lsn first = state_.trim_point();
    pb::Response response = make_response();
    pb::RetentionInfo& info = *response.mutable_retained();
    info.set_bytes(policy.bytes);
    info.set_age_ms(policy.age_ms);
    info.set_records(policy.records);
    info.set_time_ms(raw(replica_.read_clock(context_).time()));
    info.set_data_bytes(retained_record_bytes(state_, reader_));
    info.set_below_bytes(bytes_between(state_, first, Lsn{query.before()}, Counted::default_age));
    const Counted counted = query.counts_all() ? Counted::all : Counted::default_age;
    if (query.keep_bytes() != 0) info.set_keep_lsn(raw(lsn_of_newest(state_, query.keep_bytes(), counted)));
    if (query.with_rules()) add_rule_infos(info);
    describe_topic_retention(info);
    return response;
}

void RetentionRequests::handle_list_cursors(const Requester& from, const pb::Request& request) {
    const CursorId selection{TopicId{request.cursors().topic()}, request.cursors().name()};
    if (!selection.name.empty() && !check_permission(clients_, from, Permission::cursor, selection.name)) return;
    if (selection.topic != kNoTopic && !check_topic_permission(from, Permission::read, selection.topic)) return;
    if (!request.cursors().page().empty() && !state::parse_cursor_key(request.cursors().page()))
        return send_error(clients_, from, error(Errc::bad_input, "the page is not from an earlier list of cursors"));
    pending_.read(from, [this, selection, query = request.cursors()](const Requester& to, Index) {
        if (!query.in_all_topics() && selection.topic != kNoTopic && state_.topics().find(selection.topic) == nullptr)
            return send_error(clients_, to, error_of(Rejection::no_topic));
        if (query.in_all_topics() || selection.name.empty()) return send_cursor_page(to, query);
        if (const state::Cursor* cursor = find_visible(to, selection)) lag_.refresh(selection, *cursor);
        send_cursor(to, selection);
    });
}

/// Returns true if the applied state includes all entries from earlier terms and every hold proposed in this
/// term. Cursor changes are authorized against the applied state, so a missing hold would bypass the
/// permission check.
bool RetentionRequests::has_applied_all_holds() const {
    const raft::Core& core = replica_.core();
    if (core.term_at(state_.applied()) != core.term()) return false;
    // A hold from an earlier term has been applied or truncated.
    return last_hold_.term != core.term() || last_hold_.index <= state_.applied();
}

/// Returns true if no unapplied entry in the log can change `cursor`. The applied state then shows the position
/// that the cursor will have when the next proposed entry is applied.
bool RetentionRequests::has_applied_all_changes(const CursorId& cursor) const {
    const raft::Core& core = replica_.core();
    const bool has_applied_earlier_terms = core.term_at(state_.applied()) == core.term();
    const auto last = changing_cursors_.find(cursor);
    const bool is_changing = last != changing_cursors_.end() && last->second.term == core.term();
    return has_applied_earlier_terms && !is_changing;
}

/// Returns true if the request has no expected position or the cursor is at that position. Otherwise responds to the
/// request, possibly later, and returns false.
bool RetentionRequests::check_expected_position(const Requester& from, const pb::Request& request) {
    const pb::CursorChange& params = request.change_cursor();
    if (!params.has_expected_lsn()) return true;
    if (!has_applied_all_changes(id_of_cursor(params))) {
        send_error(clients_, from, not_applied_error());
    } else if (raw(cursor_or_default(state_, params).position) == params.expected_lsn()) {
        return true;
    } else {
        // A deposed leader has a stale position, so only a linearizable read can establish a mismatch.
        pending_.read(from, [this, request](const Requester& to, Index) { send_mismatch(to, request); });
    }
    return false;
}

/// Returns true if an earlier attempt of `request` made the last change of its cursor.
bool RetentionRequests::has_made_last_change(const pb::Request& request) const {
    const pb::CursorChange& params = request.change_cursor();
    if (precondition_of(request).serial == 0) return false;
    const state::ChangeId last = state_.retention().cursors().changed_by(TopicId{params.topic()}, params.name());
    return last == precondition_of(request);
}

/// Responds to a compare-and-set that did not match. A retry of a request that took effect succeeds.
void RetentionRequests::send_mismatch(const Requester& to, const pb::Request& request) const {
    const pb::CursorChange& params = request.change_cursor();
    const state::Cursor cursor = cursor_or_default(state_, params);
    const Scope scope = id_of_cursor(params).scope();
    const Position expected{params.expected_lsn()};
    if (cursor.position == expected)
        return send_error(clients_, to, error(Errc::unavailable, "the cursor changed during the comparison"));
    if (is_result_of(params, cursor) && has_made_last_change(request)) return send_cursor(to, id_of_cursor(params));
    if (scope.is_topic() && state_.topics().find(scope.id()) == nullptr)
        return send_error(clients_, to, error_of(Rejection::no_topic));
    const std::string actual =
        cursor.position == Position{} ? "does not exist" : fmt::format("is at {} {}", scope.unit(), cursor.position);
    const std::string wanted =
        expected == Position{} ? "not to exist" : fmt::format("to be at {} {}", scope.unit(), expected);
    send_error(clients_, to,
               error(Errc::conflict, Reason::cursor_moved,
                     fmt::format("cursor {} {}, but was expected {}", params.name(), actual, wanted),
                     "check whether another consumer uses this cursor"));
}

/// Fails if the change has an invalid pattern, or if the cursor belongs to other topics. A removal needs no pattern.
Result<void> RetentionRequests::check_cursor_pattern(const pb::CursorChange& params) const {
    const std::string& pattern = params.pattern();
    if (!pattern.empty()) {
        TRY_VOID(Pattern::parse(pattern));
        if (!pattern.ends_with('*') || params.topic() != 0)
            return error(Errc::bad_input,
                         "the pattern of a cursor must end with * and cannot be combined with a topic");
        if (params.hold())
            return error(Errc::bad_input, "the cursor of a pattern cannot have a hold",
                         "set the hold on a cursor without a topic");
    } else if (params.op() == pb::CursorChange::REMOVE) {
        return {};
    }
    const state::Cursor* cursor = state_.retention().cursors().find(TopicId{params.topic()}, params.name());
    Result<void> result;
    if (cursor != nullptr && cursor->read().pattern != pattern)
        result = proto::other_pattern_error(params.name(), cursor->read().pattern);
    if (result || has_applied_all_changes(id_of_cursor(params))) return result;
    return not_applied_error();
}

/// Checks the parts of a cursor change other than its position and preconditions.
Result<void> RetentionRequests::check_cursor_change(const pb::CursorChange& params) const {
    if (params.name().empty() || params.name().size() > state::kCursorNameBytesMax)
        return error(Errc::bad_input,
                     fmt::format("a cursor name must be 1 to {} bytes long", state::kCursorNameBytesMax));
    if (params.op() != pb::CursorChange::REMOVE && params.lsn() == 0)
        return error(Errc::bad_input, fmt::format("{}s start at 1", id_of_cursor(params).scope().unit()));
    if (params.op() != pb::CursorChange::REMOVE) TRY_VOID(check_new_name("cursor", params.name()));
    TRY_VOID(check_cursor_pattern(params));
    if (params.topic() == 0) return {};
    if (params.hold())
        return error(Errc::bad_input,
                     "the cursor of a topic cannot have a hold, because a hold applies to the entire log",
                     "set the hold on a cursor without a topic");
    return {};
}

/// Returns true if the requester may use the cursor's name, read the cursor's records, and change its hold, if any.
/// Otherwise responds, possibly later.
bool RetentionRequests::check_cursor_permission(const Requester& from, const pb::CursorChange& params) {
    const TopicId topic{params.topic()};
    if (!check_permission(clients_, from, Permission::cursor, params.name())) return false;
    if (topic != kNoTopic && !check_topic_permission(from, Permission::read, topic)) return false;
    if (topic == kNoTopic) {
        // The cursors of all patterns and of the entire log share their names, and a removal needs no pattern.
        const bool needs_pattern = params.op() != pb::CursorChange::REMOVE || !params.pattern().empty();
        if (needs_pattern && !check_permission(clients_, from, Permission::read, params.pattern())) return false;
        const state::Cursor* cursor = state_.retention().cursors().find(topic, params.name());
        if (cursor != nullptr && !is_visible(from, id_of_cursor(params), *cursor))
            return check_permission(clients_, from, Permission::read);  // fails without naming the pattern
        // An unapplied change may give the name to a cursor that the requester may not use.
        if (from.permissions().is_limited() && !has_applied_all_changes(id_of_cursor(params))) {
            send_error(clients_, from, not_applied_error());
            return false;
        }
    }
    const bool needs_admin =
        required_permission(params, state_.retention().cursors(), from.caller->name) == Permission::admin;
    return !needs_admin || check_permission(clients_, from, Permission::admin);
}

/// Handles `request` as if it repeated the hold that the cursor will have when the request is applied.
void RetentionRequests::change_cursor_with_its_hold(const Requester& from, pb::Request request) {
    pb::CursorChange& params = *request.mutable_change_cursor();
    if (params.op() != pb::CursorChange::SET || params.hold() || params.hold_bytes_max() != 0)
        return send_error(clients_, from,
                          error(Errc::bad_input, "keeps_hold requires SET and cannot be combined with a hold"));
    const state::Cursor cursor = cursor_or_default(state_, params);
    const bool is_hold_known = cursor.hold ? has_applied_all_changes(id_of_cursor(params)) : has_applied_all_holds();
    if (!is_hold_known) return send_error(clients_, from, not_applied_error());
    params.clear_keeps_hold();
    params.set_hold(cursor.hold);
    params.set_hold_bytes_max(cursor.hold_bytes_max);
    handle_change_cursor(from, request);
}

void RetentionRequests::handle_change_cursor(const Requester& from, const pb::Request& request) {
    const pb::CursorChange& params = request.change_cursor();
    if (!check_cursor_permission(from, params)) return;
    if (params.keeps_hold()) return change_cursor_with_its_hold(from, request);
    const ClientConn& conn = *clients_.find(from.conn);
    const bool is_admin = conn.can_administer() && from.permissions().admin;
    if (const Result<void> valid = check_cursor_change(params); !valid)
        return send_error(clients_, from, valid.error());
    const bool remove = params.op() == pb::CursorChange::REMOVE;
    // Reserve some cursors for admins, so that consumers cannot use them all.
    const uint64_t count = state_.retention().cursors().count() - state_.retention().cursors().offset_count();
    // A deleted topic must cause `no_topic` and no other error, because that tells a gateway to replace its cached ID.
    const bool is_new = !remove && !state_.is_deleted(TopicId{params.topic()}) &&
                        state_.retention().cursors().find(TopicId{params.topic()}, params.name()) == nullptr;
    if (is_new && !is_admin && !state::is_committed_offset(TopicId{params.topic()}, params.name())) {
        const uint64_t limit = state_.limits().retention.consumer_cursors_max();
        if (count >= limit) return send_error(clients_, from, error_of(Rejection::full));
        // Pending changes may create cursors. Each cursor counts once, however often a client has it changed.
        const uint64_t changing = std::min(changing_cursors_.size(), pending_.change_count());
        if (count + changing >= limit) return send_error(clients_, from, busy_error());
    }
    // A gateway's caller can lack the admin permission even in a cluster without TLS.
    const bool may_change_holds = conn.caller->permissions.admin && from.permissions().admin;
    if (!may_change_holds && !has_applied_all_holds()) return send_error(clients_, from, not_applied_error());
    // Compare first, because a request that changes nothing must not invalidate other clients' preconditions.
    if (!check_expected_position(from, request)) return;
    const state::ChangeId last_change = state_.retention().cursors().changed_by(TopicId{params.topic()}, params.name());
    if (!pending_.check_precondition(from, request, subject_of(params), last_change)) return;
    auto on_applied = [this, id = id_of_cursor(params), is_hold = params.hold()](const Requester& to,
                                                                                 const state::ApplyResult& effects) {
        unmark_if_applied(id);
        const Rejection rejection = effects.retention->rejection;
        if (rejection == Rejection::none) return send_cursor(to, id);
        send_error(clients_, to, is_hold ? error_of_complete_reader(rejection, id) : error_of(rejection, id));
    };
    const auto entry = pending_.propose(from, identified_command_of(request), on_applied);
    if (entry && params.hold()) last_hold_ = {Term{entry->term}, Index{entry->index}};
    if (entry) mark_changing(id_of_cursor(params), *entry);
}

void RetentionRequests::mark_changing(const CursorId& cursor, const EntryHeader& entry) {
    if (!changing_cursors_.empty() && changing_cursors_.begin()->second.term != Term{entry.term})
        changing_cursors_.clear();
    changing_cursors_[cursor] = id_of(entry);
}

void RetentionRequests::unmark_if_applied(const CursorId& cursor) {
    const auto last = changing_cursors_.find(cursor);
    if (last != changing_cursors_.end() && last->second.index <= state_.applied()) changing_cursors_.erase(last);
}

/// Returns true if `commit` would succeed without changing a cursor, even after the entire log has been applied.
bool RetentionRequests::is_unchanged(const pb::CommitOffsets& commit) const {
    return state_.can_commit(commit) && std::ranges::all_of(commit.cursors(), [&](const auto& change) {
               const state::Cursor* cursor = state_.retention().cursors().find(TopicId{change.topic()}, commit.name());
               return (cursor == nullptr ? 0 : raw(cursor->position)) == change.lsn() &&
                      (cursor == nullptr || (cursor->negative_offset == change.negative_offset() &&
                                             cursor->metadata == change.metadata())) &&
                      has_applied_all_changes({TopicId{change.topic()}, commit.name()});
           });
}

void RetentionRequests::handle_commit_offsets(const Requester& from, const pb::Request& request) {
    const pb::CommitOffsets& commit = request.commit_offsets();
    // A limited client commits only through a gateway, which has checked the group and the topics.
    ClientConn& conn = *clients_.find(from.conn);
    if (auto denial = clients_.authorize(conn, *conn.caller, Permission::read))
        return send_error(clients_, from, *denial);
    if (auto valid = check_new_name("cursor", commit.name()); !valid) return send_error(clients_, from, valid.error());
    if (commit.ByteSizeLong() > kCommitBytesMax)
        return send_error(clients_, from,
                          error(Errc::bad_input, fmt::format("the request is longer than {} bytes", kCommitBytesMax)));
    if (!pending_.check_precondition(from, request, "offsets " + commit.name())) return;
    if (is_unchanged(commit))
        return pending_.read(from, [this, commit](const Requester& to, Index) {
            if (is_unchanged(commit)) return send_response(clients_, to, make_response());
            send_error(clients_, to, error(Errc::unavailable, "the cursors changed during the request"));
        });
    const auto entry = pending_.propose(from, state::command_of(request),
                                        [this, commit](const Requester& to, const state::ApplyResult& effects) {
                                            send_commit_result(to, commit, effects);
                                        });
    if (!entry) return;
    for (const pb::CommitOffsets::Cursor& change : commit.cursors())
        mark_changing({TopicId{change.topic()}, commit.name()}, *entry);
}

void RetentionRequests::send_commit_result(const Requester& to, const pb::CommitOffsets& commit,
                                           const state::ApplyResult& effects) {
    for (const pb::CommitOffsets::Cursor& change : commit.cursors())
        unmark_if_applied({TopicId{change.topic()}, commit.name()});
    if (!effects.retention)
        return send_error(clients_, to, error(Errc::conflict, Reason::fenced, "another coordinator has taken over"));
    const Rejection rejection = effects.retention->rejection;
    if (rejection == Rejection::none) return send_response(clients_, to, make_response());
    const Error cause = error_of(rejection, {kNoTopic, commit.name()});
    // A client would retry `unavailable` until its timeout.
    send_error(
        clients_, to,
        rejection == Rejection::full ? error(Errc::conflict, Reason::cursor_limit, cause.message, cause.hint) : cause);
}

/// Returns true if the requester may use the cursor's name and read its records.
bool RetentionRequests::is_visible(const Requester& to, const CursorId& id, const state::Cursor& cursor) const {
    const Permissions& permissions = to.permissions();
    return !permissions.is_limited() ||
           (has_permission(permissions, Permission::cursor, id.name) &&
            has_permission(
                permissions, Permission::read,
                id.topic != kNoTopic ? state_.topics().name_of(id.topic) : std::string_view(cursor.read().pattern)));
}

/// Returns the cursor, or nullptr if it does not exist or is not visible to the requester.
const state::Cursor* RetentionRequests::find_visible(const Requester& to, const CursorId& id) const {
    const state::Cursor* cursor = state_.retention().cursors().find(id.topic, id.name);
    return cursor != nullptr && is_visible(to, id, *cursor) ? cursor : nullptr;
}

void RetentionRequests::send_cursor(const Requester& to, const CursorId& id) const {
    pb::Response response = make_response();
    if (const state::Cursor* cursor = find_visible(to, id))
        lag_.describe(id, *cursor, *response.mutable_retained()->add_cursors());
    send_response(clients_, to, response);
}

/// Adds a page of the visible cursors that `query` selects to `page`, and returns the number of cursors examined. The
/// next page starts at a topic or at a visible cursor,
uint64_t RetentionRequests::add_cursor_page(const Requester& to, const pb::CursorRequest& query,
                                            pb::RetentionInfo& page) {
    const auto& all = state_.retention().cursors().all();
    const TopicId only{query.in_all_topics() ? 0 : query.topic()};
    const state::CursorKey first = state::parse_cursor_key(query.page()).value_or(state::CursorKey{});
    uint64_t examined = 0, metadata_bytes = 0;
    const auto ends_before = [&](TopicId topic, std::string_view name) {
        if (examined >= state_.limits().retention.cursors_max || metadata_bytes >= kPageMetadataBytes)
            page.set_next_page(state::cursor_key(name, topic));
        return !page.next_page().empty();
    };
    for (auto entry = all.lower_bound(std::max(only, first.topic)); entry != all.end(); ++entry) {
        const auto& [topic, named] = *entry;
        if ((only != kNoTopic && topic != only) || ends_before(topic, {})) break;
        auto range = std::pair(topic == first.topic ? named.lower_bound(first.name) : named.begin(), named.end());
        if (query.in_all_topics()) range = named.equal_range(query.name());
        examined += range.first == range.second;
        for (auto at = range.first; at != range.second; ++at, ++examined) {
            const CursorId id{topic, at->first};
            if (!is_visible(to, id, at->second)) continue;
            if (ends_before(topic, id.name)) return examined;
            if (query.of_groups() && !id.name.starts_with(kGroupCursorPrefix)) continue;
            if (!query.in_all_topics() && !query.of_groups()) lag_.refresh(id, at->second);
            if (query.of_groups()) lag_.refresh_final_gap(id, at->second);
            pb::CursorInfo& info = *page.add_cursors();
            lag_.describe(id, at->second, info);
            if (query.of_groups())
                info.set_end(raw(state::end_of(id.scope(), state_.point().lsn_next, state_.topics())));
            if (query.in_all_topics()) info.set_metadata(at->second.metadata);
            metadata_bytes += info.metadata().size();
        }
    }
    return examined;
}

void RetentionRequests::send_cursor_page(const Requester& to, const pb::CursorRequest& query) {
    pb::Response response = make_response();
    if (add_cursor_page(to, query, *response.mutable_retained()) >= kLongListCursors) pending_.defer_other_queries();
    if (query.of_groups() && response.retained().next_page().empty())
        add_active_groups(state_.gateways().contents(context_.dir.identity.cluster_id), to.permissions(), query.name(),
                          *response.mutable_retained()->mutable_groups());
    if (query.has_page() || response.retained().next_page().empty()) return send_response(clients_, to, response);
    send_error(clients_, to,
               error(Errc::conflict, "the cursors do not fit in one response, and the request has no page",
                     "request pages, or list the cursors of one topic"));
}

void RetentionRequests::handle_list_checkpoints(const Requester& from, const pb::Request&) {
    pending_.read(from, [this](const Requester& to, Index) { send_checkpoints(to, 0); });
}

void RetentionRequests::handle_put_checkpoint(const Requester& from, const pb::Request& request) {
    const pb::CheckpointChunk& chunk = request.put_checkpoint();
    const pb::Command command = state::command_of(request);
    const uint64_t limit = context_.options.settings.raft.batch_bytes_max;
    if (chunk.upto() == 0 || chunk.sha256().size() != sizeof(state::Checkpoint::sha256))
        return send_error(clients_, from, error(Errc::bad_input, "a checkpoint requires an LSN and a SHA-256 hash"));
    if (command.ByteSizeLong() > limit)
        return send_error(
            clients_, from,
            error(Errc::bad_input, fmt::format("an encoded checkpoint chunk must be at most {} bytes", limit)));
    auto on_applied = [this, params = without_data(chunk)](const Requester& to, const state::ApplyResult& effects) {
        if (effects.retention->rejection != Rejection::none)
            return send_error(clients_, to, error_of_complete_reader(effects.retention->rejection));
        send_checkpoints(to, state_.retention().checkpoints().id_of(params));
    };
    pending_.propose(from, command, on_applied);
}

void RetentionRequests::handle_delete_checkpoint(const Requester& from, const pb::Request& request) {
    pending_.propose(from, state::command_of(request), [this](const Requester& to, const state::ApplyResult& effects) {
        const Rejection rejection = effects.retention->rejection;
        if (rejection == Rejection::none) return send_checkpoints(to, 0);
        if (rejection != Rejection::not_found) return send_error(clients_, to, error_of(rejection, {}));
        send_error(clients_, to, error(Errc::not_found, "the checkpoint does not exist", "raftctl checkpoint list"));
    });
}

void RetentionRequests::send_checkpoints(const Requester& to, uint64_t only_id) const {
    pb::Response response = make_response();
    for (const auto& [id, checkpoint] : state_.retention().checkpoints().all())
        if (only_id == 0 || id == only_id) describe_checkpoint(id, *response.mutable_retained()->add_checkpoints());
    send_response(clients_, to, response);
}

/// Describes the checkpoint or upload `id`, which must exist.
void RetentionRequests::describe_checkpoint(uint64_t id, pb::CheckpointInfo& info) const {
    const state::Checkpoint& checkpoint = state_.retention().checkpoints().all().at(id);
    info.set_id(id);
    info.set_upto(raw(checkpoint.upto));
    info.set_size(checkpoint.size);
    info.set_received(checkpoint.received);
    info.set_sha256(std::string(as_text(ByteView(checkpoint.sha256))));
    info.set_committed_index(raw(checkpoint.committed));
    info.set_time_ms(raw(checkpoint.touched_ms));
}

/// Returns a response that contains the extent of the log.
pb::Response RetentionRequests::make_response() const {
    pb::Response response;
    response.mutable_retained()->set_first_lsn(raw(state_.trim_point()));
    response.mutable_retained()->set_last_lsn(raw(state_.point().lsn_next) - 1);
    response.mutable_retained()->set_gapless_lsn(raw(state_.gapless_lsn()));
    response.mutable_retained()->set_has_plan(state_.has_plan());
    return response;
}

bool RetentionRequests::check_invariants() const {
    const Term term = replica_.core().term();
    const bool is_hold_unapplied = last_hold_.term == term && last_hold_.index > state_.applied();
    CHECK_IMPLIES(is_hold_unapplied, !changing_cursors_.empty());
    if (changing_cursors_.empty()) return true;
    const Term marked_in = changing_cursors_.begin()->second.term;
    CHECK_EQ(changing_cursors_.rbegin()->second.term, marked_in);
    CHECK(last_hold_.term <= marked_in && marked_in <= term);
    return true;
}

}  // namespace raftd::daemon
