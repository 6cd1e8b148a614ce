#include "daemon/requests/cursor_requests.h"

#include <algorithm>

#include "base/check.h"
#include "base/format.h"
#include "daemon/clients/authorization.h"
#include "daemon/requests/new_names.h"
#include "daemon/requests/retention_responses.h"
#include "proto/control.pb.h"
#include "proto/requests.h"

namespace raftd::daemon {
namespace {

using Rejection = state::RetentionResult::Rejection;

/// Has room for one offset with the longest metadata, and limits the work for applying a commit.
constexpr size_t kCommitBytesMax = kCommitMetadataBytesMax + 512;
/// A page of committed offsets ends once it has this much metadata.
constexpr uint64_t kPageMetadataBytes = 256u << 10;
/// A list that has examined this many cursors leaves other queries for the next turn.
constexpr uint64_t kLongListCursors = 1000;
/// A search for a name in more topics than this delays the next search by kSearchPausePerTopic for each topic, which
/// limits the time that searches take on the event loop.
constexpr size_t kLongSearchTopics = 10'000;
constexpr Duration kSearchPausePerTopic = microseconds(1);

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

/// Returns what `request` does to the owners of its cursors. A consumer's progress claims a cursor, and an admin frees
/// a cursor by positioning it.
pb::CursorWriter::Effect effect_on_owner(const pb::Request& request, bool is_admin) {
    if (request.has_commit_offsets()) {
        // A reader outside the group is a consumer that has assigned itself its partitions.
        const bool is_reset = is_admin && !request.commit_offsets().is_from_member();
        return is_reset ? pb::CursorWriter::RELEASE : pb::CursorWriter::CLAIM;
    }
    if (request.change_cursor().op() == pb::CursorChange::ADVANCE) return pb::CursorWriter::CLAIM;
    return is_admin ? pb::CursorWriter::RELEASE : pb::CursorWriter::KEEP;
}

/// Returns `command`, which changes cursors for `caller`, with the decisions about their owners. Every such command
/// must pass through this function. A limited client needs none, because its grants name the cursors that it may use.
pb::Command with_cursor_writer(pb::Command command, const state::State& state, const ClientConn& conn,
                               const Principal& caller) {
    if (caller.permissions.is_limited()) return command;

    const bool is_admin = caller.permissions.admin;
    // An admin has given a cursor with a hold to the client of the same name.
    const pb::CursorChange& change = command.request().change_cursor();
    const bool is_assigned = change.name() == caller.name && cursor_or_default(state, change).hold;

    pb::CursorWriter& writer = *command.mutable_cursor_writer();
    if (conn.principal && !caller.name.empty()) writer.set_id(owner_named(caller.name));  // only TLS proves a name
    writer.set_is_restricted(!is_admin && !is_assigned);
    writer.set_effect(effect_on_owner(command.request(), is_admin));
    return state::limit_to_level(std::move(command), state.feature_level());
}

/// Returns to whom the Kafka group of the cursors called `name` belongs. A group has one owner, because its members
/// share all partitions. Visits every topic that has cursors.
pb::RetentionInfo::GroupOwner find_group_owner(const state::CursorTable& cursors, const pb::CursorWriter& writer,
                                               const std::string& name) {
    if (!writer.is_restricted() || !name.starts_with(kGroupCursorPrefix)) return pb::RetentionInfo::CALLER;

    bool is_owned = false;
    for (const auto& [topic, of_topic] : cursors.all()) {
        const auto found = of_topic.find(name);
        if (found == of_topic.end() || found->second.owner == 0) continue;
        if (found->second.owner == writer.id()) return pb::RetentionInfo::CALLER;
        is_owned = true;
    }
    return is_owned ? pb::RetentionInfo::OTHER : pb::RetentionInfo::NOBODY;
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

void CursorRequests::handle_list(const Requester& from, const pb::Request& request) {
    const CursorId selection{TopicId{request.cursors().topic()}, request.cursors().name()};
    if (!selection.name.empty() && !check_permission(clients_, from, Permission::cursor, selection.name)) return;
    if (selection.topic != kNoTopic &&
        !check_topic_permission(state_, clients_, pending_, from, Permission::read, selection.topic))
        return;
    if (!request.cursors().page().empty() && !state::parse_cursor_key(request.cursors().page()))
        return send_error(clients_, from, error(Errc::bad_input, "the page is not from an earlier list of cursors"));

    pending_.read(from, [this, selection, query = request.cursors()](const Requester& to, Index) {
        if (!query.in_all_topics() && selection.topic != kNoTopic && state_.topics().find(selection.topic) == nullptr)
            return send_error(clients_, to, explain_rejection(state_, Rejection::no_topic));

        if (query.in_all_topics() || selection.name.empty()) return send_cursor_page(to, query);
        if (const state::Cursor* cursor = find_visible(to, selection)) lag_.refresh(selection, *cursor);
        send_cursor(to, selection);
    });
}

/// Returns true if the applied state includes all entries from earlier terms and every hold proposed in this
/// term. Cursor changes are authorized against the applied state, so a missing hold would bypass the
/// permission check.
bool CursorRequests::has_applied_all_holds() const {
    const raft::Core& core = replica_.core();
    if (core.term_at(state_.applied()) != core.term()) return false;
    // A hold from an earlier term has been applied or truncated by now, so only one from this term can be missing.
    return last_hold_.term != core.term() || last_hold_.index <= state_.applied();
}

/// Returns true if no unapplied entry in the log can change `cursor`. The applied state then shows the position
/// that the cursor will have when the next proposed entry is applied.
bool CursorRequests::has_applied_all_changes(const CursorId& cursor) const {
    const raft::Core& core = replica_.core();
    const bool has_applied_earlier_terms = core.term_at(state_.applied()) == core.term();
    const auto last = changing_cursors_.find(cursor);
    const bool is_changing = last != changing_cursors_.end() && last->second.term == core.term();
    return has_applied_earlier_terms && !is_changing;
}

/// Returns true if the request has no expected position or the cursor is at that position. Otherwise responds to the
/// request, possibly later, and returns false.
bool CursorRequests::check_expected_position(const Requester& from, const pb::Request& request) {
    const pb::CursorChange& params = request.change_cursor();
    if (!params.has_expected_lsn()) return true;

    // The applied state has the right position only if no change of the cursor is in flight.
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
bool CursorRequests::has_made_last_change(const pb::Request& request) const {
    const pb::CursorChange& params = request.change_cursor();
    if (precondition_of(request).serial == 0) return false;
    const state::ChangeId last = cursors().changed_by(TopicId{params.topic()}, params.name());
    return last == precondition_of(request);
}

/// Responds to a compare-and-set that did not match. A retry of a request that took effect succeeds.
void CursorRequests::send_mismatch(const Requester& to, const pb::Request& request) const {
    const pb::CursorChange& params = request.change_cursor();
    const state::Cursor cursor = cursor_or_default(state_, params);
    const Scope scope = id_of_cursor(params).scope();
    const Position expected{params.expected_lsn()};

    // The cursor may have reached the expected position during the read. The client then tries again.
    if (cursor.position == expected)
        return send_error(clients_, to, error(Errc::unavailable, "the cursor changed during the comparison"));
    // If an earlier attempt of this request moved the cursor, the mismatch is the request's own effect.
    if (is_result_of(params, cursor) && has_made_last_change(request)) return send_cursor(to, id_of_cursor(params));
    if (scope.is_topic() && state_.topics().find(scope.id()) == nullptr)
        return send_error(clients_, to, explain_rejection(state_, Rejection::no_topic));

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
Result<void> CursorRequests::check_cursor_pattern(const pb::CursorChange& params) const {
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

    // A change in flight may still remove the cursor or give it this pattern, so a conflict is final only if there is
    // none.
    const state::Cursor* cursor = cursors().find(TopicId{params.topic()}, params.name());
    Result<void> result;
    if (cursor != nullptr && cursor->read().pattern != pattern)
        result = proto::other_pattern_error(params.name(), cursor->read().pattern);
    if (result || has_applied_all_changes(id_of_cursor(params))) return result;
    return not_applied_error();
}

/// Fails if `params` would create a cursor of the entire log without saying so, while a topic has a cursor with the
/// same name.
Result<void> CursorRequests::check_log_cursor_name(const pb::CursorChange& params) {
    const bool is_for_log = params.topic() == 0 && params.pattern().empty();
    // A consumer creates its cursor with an advance that expects LSN 0, whether or not its user has omitted the topic.
    const bool may_create = params.op() == pb::CursorChange::ADVANCE
                                ? params.expected_lsn() == 0
                                : params.op() == pb::CursorChange::SET && !params.has_expected_lsn();
    if (!is_for_log || !may_create || cursors().find(kNoTopic, params.name()) != nullptr) return {};

    if (context_.now < next_name_search_at_) return busy_error();
    if (const size_t topics = cursors().all().size(); topics > kLongSearchTopics)
        next_name_search_at_ = context_.now + kSearchPausePerTopic * static_cast<int64_t>(topics);

    for (const auto& [topic, named] : cursors().all()) {
        if (!named.contains(params.name())) continue;
        // An entry in flight may create the one cursor or remove the other.
        if (!has_applied_all_changes(id_of_cursor(params)) || !has_applied_all_changes({topic, params.name()}))
            return not_applied_error();
        return error(
            Errc::conflict,
            fmt::format("cannot create cursor {} for the entire log: topic {} has a cursor with that name",
                        params.name(), state_.topics().name_of(topic)),
            "name the topic; to create a cursor for the entire log, set it with --expect-lsn 0, expect_lsn=0 or "
            "must_not_exist");
    }
    return {};
}

/// Checks the parts of a cursor change other than its position and preconditions.
Result<void> CursorRequests::check_cursor_change(const pb::CursorChange& params) const {
    if (params.name().empty() || params.name().size() > state::kCursorNameBytesMax)
        return error(Errc::bad_input,
                     fmt::format("a cursor name must be 1 to {} bytes long", state::kCursorNameBytesMax));
    if (params.op() != pb::CursorChange::REMOVE && params.lsn() == 0)
        return error(Errc::bad_input, fmt::format("{}s start at 1", id_of_cursor(params).scope().unit()));
    // A removal is exempt from the rules for new names, so that any existing cursor can be deleted.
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
bool CursorRequests::check_cursor_permission(const Requester& from, const pb::CursorChange& params) {
    const TopicId topic{params.topic()};
    if (!check_permission(clients_, from, Permission::cursor, params.name())) return false;
    if (topic != kNoTopic && !check_topic_permission(state_, clients_, pending_, from, Permission::read, topic))
        return false;

    if (topic == kNoTopic) {
        // The cursors of all patterns and of the entire log share their names, and a removal needs no pattern.
        const bool needs_pattern = params.op() != pb::CursorChange::REMOVE || !params.pattern().empty();
        if (needs_pattern && !check_permission(clients_, from, Permission::read, params.pattern())) return false;

        // The requester must also be allowed to read the records of the cursor that has the name now.
        const state::Cursor* cursor = cursors().find(topic, params.name());
        if (cursor != nullptr && !is_visible(from, id_of_cursor(params), *cursor))
            return check_permission(clients_, from, Permission::read);  // fails without naming the pattern

        // An unapplied change may give the name to a cursor that the requester may not use.
        if (from.permissions().is_limited() && !has_applied_all_changes(id_of_cursor(params))) {
            send_error(clients_, from, not_applied_error());
            return false;
        }
    }

    // Changes that involve a hold may need the admin permission, because a hold keeps the log from being trimmed.
    const bool needs_admin = required_permission(params, cursors(), from.caller->name) == Permission::admin;
    return !needs_admin || check_permission(clients_, from, Permission::admin);
}

/// Returns true unless an owner forbids `command` in the applied state, in which case it responds. The `changed`
/// cursors all have the same name. The state decides about each of them when it applies the command, but a refusal here
/// neither grows the log nor expires the owner's precondition.
bool CursorRequests::check_owner(const Requester& from, const pb::Command& command, std::span<const CursorId> changed) {
    if (changed.empty()) return true;
    const pb::CursorWriter& writer = command.cursor_writer();

    bool is_allowed = true, has_owner = false;
    for (const CursorId& id : changed) {
        const state::Cursor* existing = cursors().find(id.topic, id.name);
        is_allowed &= state::can_change(writer, existing);
        has_owner |= existing != nullptr && existing->owner != 0;
    }

    // A new cursor in another topic must not make the writer an owner of another client's group.
    const CursorId& cursor = changed.front();
    if (is_allowed && (has_owner || find_group_owner(cursors(), writer, cursor.name) != pb::RetentionInfo::OTHER))
        return true;

    // An earlier leader may have freed the cursor.
    const bool is_current = state_.point().term == replica_.core().term();
    send_error(clients_, from,
               is_current ? explain_rejection(state_, Rejection::other_owner, cursor) : not_applied_error());
    return false;
}

/// Handles `request` as if it repeated the hold that the cursor will have when the request is applied.
void CursorRequests::change_cursor_with_its_hold(const Requester& from, pb::Request request) {
    pb::CursorChange& params = *request.mutable_change_cursor();
    if (params.op() != pb::CursorChange::SET || params.hold() || params.hold_bytes_max() != 0)
        return send_error(clients_, from,
                          error(Errc::bad_input, "keeps_hold requires SET and cannot be combined with a hold"));

    // The hold is copied from the applied state, so no entry in flight may be able to change it.
    const state::Cursor cursor = cursor_or_default(state_, params);
    const bool is_hold_known = cursor.hold ? has_applied_all_changes(id_of_cursor(params)) : has_applied_all_holds();
    if (!is_hold_known) return send_error(clients_, from, not_applied_error());

    params.clear_keeps_hold();
    params.set_hold(cursor.hold);
    params.set_hold_bytes_max(cursor.hold_bytes_max);
    handle_change(from, request);
}

void CursorRequests::handle_change(const Requester& from, const pb::Request& request) {
    const pb::CursorChange& params = request.change_cursor();
    if (!check_cursor_permission(from, params)) return;
    if (params.keeps_hold()) return change_cursor_with_its_hold(from, request);

    const ClientConn& conn = *clients_.find(from.conn);
    const bool is_admin = conn.can_administer() && from.permissions().admin;
    if (const Result<void> valid = check_cursor_change(params); !valid)
        return send_error(clients_, from, valid.error());
    const bool remove = params.op() == pb::CursorChange::REMOVE;

    // The last cursor slots are reserved for admins, so that consumers cannot use them all. Committed offsets have
    // their own limit.
    const uint64_t count = cursors().count() - cursors().offset_count();
    // The cursor of a deleted topic does not count as new. Its request must fail with `no_topic` and no other error,
    // because that tells a gateway to replace its cached ID.
    const bool is_new = !remove && !state_.is_deleted(TopicId{params.topic()}) &&
                        cursors().find(TopicId{params.topic()}, params.name()) == nullptr;
    if (is_new && !is_admin && !state::is_committed_offset(TopicId{params.topic()}, params.name())) {
        const uint64_t limit = state_.limits().retention.consumer_cursors_max();
        if (count >= limit) return send_error(clients_, from, explain_rejection(state_, Rejection::full));
        // Changes in flight may create cursors too. If they could reach the limit, the client must try again. Each
        // cursor counts once, however often a client has it changed.
        const uint64_t changing = std::min(changing_cursors_.size(), pending_.change_count());
        if (count + changing >= limit) return send_error(clients_, from, busy_error());
    }

    // The permission was checked against the applied holds, so a requester that may not change holds must wait until
    // all are applied. Behind a gateway, a caller can lack that permission even in a cluster without TLS.
    const bool may_change_holds = conn.caller->permissions.admin && from.permissions().admin;
    if (!may_change_holds && !has_applied_all_holds()) return send_error(clients_, from, not_applied_error());

    if (const Result<void> meant = check_log_cursor_name(params); !meant)
        return send_error(clients_, from, meant.error());

    const pb::Command command = with_cursor_writer(identified_command_of(request), state_, conn, *from.caller);
    if (!check_owner(from, command, std::array{id_of_cursor(params)})) return;

    // Compare the position before checking the precondition. That check invalidates the preconditions of other clients,
    // which a request that changes nothing must not do.
    if (!check_expected_position(from, request)) return;
    const state::ChangeId last_change = cursors().changed_by(TopicId{params.topic()}, params.name());
    if (!pending_.check_precondition(from, request, subject_of(params), last_change)) return;

    auto on_applied = [this, id = id_of_cursor(params), is_hold = params.hold()](const Requester& to,
                                                                                 const state::ApplyResult& effects) {
        unmark_if_applied(id);
        const Rejection rejection = effects.retention->rejection;
        if (rejection == Rejection::none) return send_cursor(to, id);
        send_error(clients_, to,
                   is_hold ? explain_complete_reader_rejection(state_, rejection, id)
                           : explain_rejection(state_, rejection, id));
    };

    // Remember the entry until it is applied, because the checks above must know that the applied state is not final.
    const auto entry = pending_.propose(from, command, on_applied);
    if (entry && params.hold()) last_hold_ = {Term{entry->term}, Index{entry->index}};
    if (entry) mark_changing(id_of_cursor(params), *entry);
}

void CursorRequests::mark_changing(const CursorId& cursor, const EntryHeader& entry) {
    // The marks of an earlier term are no longer needed, and the callbacks that remove them may never run.
    if (!changing_cursors_.empty() && changing_cursors_.begin()->second.term != Term{entry.term})
        changing_cursors_.clear();
    changing_cursors_[cursor] = id_of(entry);
}

void CursorRequests::unmark_if_applied(const CursorId& cursor) {
    const auto last = changing_cursors_.find(cursor);
    if (last != changing_cursors_.end() && last->second.index <= state_.applied()) changing_cursors_.erase(last);
}

/// Returns true if the commit would succeed without changing a cursor, even after the entire log has been applied.
bool CursorRequests::is_unchanged(const pb::Command& command) const {
    const pb::CommitOffsets& commit = command.request().commit_offsets();
    return state_.can_commit(commit) && std::ranges::all_of(commit.cursors(), [&](const auto& change) {
               const state::Cursor* cursor = cursors().find(TopicId{change.topic()}, commit.name());
               return (cursor == nullptr ? 0 : raw(cursor->position)) == change.lsn() &&
                      (cursor == nullptr ||
                       (cursor->negative_offset == change.negative_offset() && cursor->metadata == change.metadata() &&
                        state::owner_after(command, cursor, cursor->metadata.size()) == cursor->owner)) &&
                      has_applied_all_changes({TopicId{change.topic()}, commit.name()});
           });
}

void CursorRequests::handle_commit_offsets(const Requester& from, const pb::Request& request) {
    const pb::CommitOffsets& commit = request.commit_offsets();

    // The connection itself needs the unlimited read permission. A limited client therefore commits only through a
    // gateway, which has checked the group and the topics.
    ClientConn& conn = *clients_.find(from.conn);
    if (auto denial = clients_.authorize(conn, *conn.caller, Permission::read))
        return send_error(clients_, from, *denial);

    if (auto valid = check_new_name("cursor", commit.name()); !valid) return send_error(clients_, from, valid.error());
    if (commit.ByteSizeLong() > kCommitBytesMax)
        return send_error(clients_, from,
                          error(Errc::bad_input, fmt::format("the request is longer than {} bytes", kCommitBytesMax)));

    const pb::Command command = with_cursor_writer(state::command_of(request), state_, conn, *from.caller);
    std::vector<CursorId> changed;
    for (const pb::CommitOffsets::Cursor& change : commit.cursors())
        changed.push_back({TopicId{change.topic()}, commit.name()});
    if (!check_owner(from, command, changed)) return;
    if (!pending_.check_precondition(from, request, "offsets " + commit.name())) return;

    // A commit that changes nothing needs no log entry. A linearizable read confirms that this leader's state is
    // current.
    if (is_unchanged(command))
        return pending_.read(from, [this, command](const Requester& to, Index) {
            if (is_unchanged(command)) return send_response(clients_, to, make_retention_response(state_));
            send_error(clients_, to, error(Errc::unavailable, "the cursors changed during the request"));
        });

    const auto entry =
        pending_.propose(from, command, [this, commit](const Requester& to, const state::ApplyResult& effects) {
            send_commit_result(to, commit, effects);
        });
    if (!entry) return;
    for (const pb::CommitOffsets::Cursor& change : commit.cursors())
        mark_changing({TopicId{change.topic()}, commit.name()}, *entry);
}

void CursorRequests::send_commit_result(const Requester& to, const pb::CommitOffsets& commit,
                                        const state::ApplyResult& effects) {
    for (const pb::CommitOffsets::Cursor& change : commit.cursors())
        unmark_if_applied({TopicId{change.topic()}, commit.name()});

    // The state skips the commit of a coordinator that has been replaced, and then reports no result.
    if (!effects.retention)
        return send_error(clients_, to, error(Errc::conflict, Reason::fenced, "another coordinator has taken over"));

    const Rejection rejection = effects.retention->rejection;
    if (rejection == Rejection::none) return send_response(clients_, to, make_retention_response(state_));

    const Error cause = explain_rejection(state_, rejection, {kNoTopic, commit.name()});
    // A full table is reported as a conflict, because a client would retry `unavailable` until its timeout.
    send_error(
        clients_, to,
        rejection == Rejection::full ? error(Errc::conflict, Reason::cursor_limit, cause.message, cause.hint) : cause);
}

/// Returns true if the requester may use the cursor's name and read its records.
bool CursorRequests::is_visible(const Requester& to, const CursorId& id, const state::Cursor& cursor) const {
    const Permissions& permissions = to.permissions();
    return !permissions.is_limited() ||
           (has_permission(permissions, Permission::cursor, id.name) &&
            has_permission(
                permissions, Permission::read,
                id.topic != kNoTopic ? state_.topics().name_of(id.topic) : std::string_view(cursor.read().pattern)));
}

/// Returns the cursor, or nullptr if it does not exist or is not visible to the requester.
const state::Cursor* CursorRequests::find_visible(const Requester& to, const CursorId& id) const {
    const state::Cursor* cursor = cursors().find(id.topic, id.name);
    return cursor != nullptr && is_visible(to, id, *cursor) ? cursor : nullptr;
}

void CursorRequests::send_cursor(const Requester& to, const CursorId& id) const {
    pb::Response response = make_retention_response(state_);
    if (const state::Cursor* cursor = find_visible(to, id))
        lag_.describe(id, *cursor, *response.mutable_retained()->add_cursors());
    send_response(clients_, to, response);
}

/// Adds a page of the visible cursors that `query` selects to `page`, and returns the number of cursors examined. The
/// next page starts at a topic or at a visible cursor, so its key reveals no name that the requester may not see.
uint64_t CursorRequests::add_cursor_page(const Requester& to, const pb::CursorRequest& query, pb::RetentionInfo& page) {
    const auto& all = cursors().all();
    const TopicId only{query.in_all_topics() ? 0 : query.topic()};
    const state::CursorKey first = state::parse_cursor_key(query.page()).value_or(state::CursorKey{});
    uint64_t examined = 0, metadata_bytes = 0;

    // A page ends once it has taken enough work or has enough metadata.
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
        // A topic without a matching cursor also counts as work.
        examined += range.first == range.second;
        for (auto at = range.first; at != range.second; ++at, ++examined) {
            const CursorId id{topic, at->first};
            if (!is_visible(to, id, at->second)) continue;
            if (ends_before(topic, id.name)) return examined;

            if (query.of_groups() && !id.name.starts_with(kGroupCursorPrefix)) continue;
            const bool is_for_kafka = query.in_all_topics() || query.of_groups();
            if (!is_for_kafka) lag_.refresh(id, at->second);
            if (is_for_kafka) lag_.refresh_final_gap(id, at->second);

            pb::CursorInfo& info = *page.add_cursors();
            lag_.describe(id, at->second, info);
            if (is_for_kafka) info.set_end(raw(state::end_of(id.scope(), state_.point().lsn_next, state_.topics())));
            if (query.in_all_topics()) info.set_metadata(at->second.metadata);
            metadata_bytes += info.metadata().size();
        }
    }
    return examined;
}

void CursorRequests::send_cursor_page(const Requester& to, const pb::CursorRequest& query) {
    pb::Response response = make_retention_response(state_);
    if (add_cursor_page(to, query, *response.mutable_retained()) >= kLongListCursors) pending_.defer_other_queries();

    if (const ClientConn* conn = clients_.find(to.conn); conn != nullptr && query.in_all_topics()) {
        const pb::CursorWriter writer = with_cursor_writer({}, state_, *conn, *to.caller).cursor_writer();
        response.mutable_retained()->set_group_owner(find_group_owner(cursors(), writer, query.name()));
    }

    // The active groups come with the last page.
    if (query.of_groups() && response.retained().next_page().empty())
        add_active_groups(state_.gateways().contents(context_.dir.identity.cluster_id), to.permissions(), query.name(),
                          *response.mutable_retained()->mutable_groups());

    // A client that does not ask for pages would take a partial list for the complete one.
    if (query.has_page() || response.retained().next_page().empty()) return send_response(clients_, to, response);
    send_error(clients_, to,
               error(Errc::conflict, "the cursors do not fit in one response, and the request has no page",
                     "request pages, or list the cursors of one topic"));
}

bool CursorRequests::check_invariants() const {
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
