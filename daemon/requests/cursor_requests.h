// Requests for cursors and for the committed offsets of Kafka groups. A change is a log entry whose response is sent
// once the entry is applied. A query is a linearizable read. The leader checks permissions and expected positions
// against the applied state, so it tracks which cursors have changes in flight. Loop thread only. See also
// state/cursor_table.h.
#pragma once

#include <map>

#include "daemon/requests/cursor_lag.h"
#include "daemon/requests/pending_requests.h"

namespace raftd::pb {
class CursorChange;
class CursorRequest;
class RetentionInfo;
}  // namespace raftd::pb

namespace raftd::daemon {

/// Handles the requests that list and change cursors.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The changing cursors are all from one term, which is not before that of the last hold.
/// - While a hold of the current term waits to be applied, some cursor is marked as changing.
class CursorRequests {
public:
    CursorRequests(Context& context, const Replica& replica, const state::State& state, Clients& clients,
                   PendingRequests& pending, CursorLag& lag)
        : context_(context), replica_(replica), state_(state), clients_(clients), pending_(pending), lag_(lag) {}

    /// Responds with the requested cursor, or with a page of the cursors of the cluster or of a topic if the request
    /// has no name. An unknown name yields an empty list, not an error. A limited client gets only the cursors that it
    /// may use.
    void handle_list(const Requester& from, const pb::Request& request);
    /// Creates, moves or deletes a cursor. Changes that involve a hold may require the admin permission. A client with
    /// the plain read permission gets Reason::cursor_owned if the cursor belongs to another client.
    ///
    /// If the request has an expected LSN and the cursor is elsewhere, responds with Reason::cursor_moved. The
    /// leader compares before it proposes the change. Without an expected LSN, refuses to create a cursor of the entire
    /// log if a topic has a cursor with the same name, because the client has probably omitted the topic.
    void handle_change(const Requester& from, const pb::Request& request);
    /// Sets or removes the cursors of a Kafka consumer group. Responds with Reason::fenced if the coordinator has been
    /// replaced, with Reason::cursor_limit if the cursors do not fit, with Reason::too_large if their metadata does
    /// not fit, and with Errc::denied if one has a hold or belongs to another client.
    void handle_commit_offsets(const Requester& from, const pb::Request& request);

    /// Asserts the invariants in the class comment, and returns true.
    bool check_invariants() const;

private:
    bool check_cursor_permission(const Requester& from, const pb::CursorChange& params);
    bool check_owner(const Requester& from, const pb::Command& command, std::span<const CursorId> changed);
    void change_cursor_with_its_hold(const Requester& from, pb::Request request);
    Result<void> check_cursor_change(const pb::CursorChange& params) const;
    Result<void> check_cursor_pattern(const pb::CursorChange& params) const;
    Result<void> check_log_cursor_name(const pb::CursorChange& params);
    bool check_expected_position(const Requester& from, const pb::Request& request);
    bool has_made_last_change(const pb::Request& request) const;
    void send_mismatch(const Requester& to, const pb::Request& request) const;

    bool is_unchanged(const pb::Command& command) const;
    void send_commit_result(const Requester& to, const pb::CommitOffsets& commit, const state::ApplyResult& effects);

    bool has_applied_all_holds() const;
    bool has_applied_all_changes(const CursorId& cursor) const;
    void mark_changing(const CursorId& cursor, const EntryHeader& entry);
    void unmark_if_applied(const CursorId& cursor);

    bool is_visible(const Requester& to, const CursorId& id, const state::Cursor& cursor) const;
    const state::Cursor* find_visible(const Requester& to, const CursorId& id) const;
    void send_cursor(const Requester& to, const CursorId& id) const;
    uint64_t add_cursor_page(const Requester& to, const pb::CursorRequest& query, pb::RetentionInfo& page);
    void send_cursor_page(const Requester& to, const pb::CursorRequest& query);
    const state::CursorTable& cursors() const { return state_.retention().cursors(); }

    Context& context_;
    const Replica& replica_;
    const state::State& state_;
    Clients& clients_;
    PendingRequests& pending_;
    CursorLag& lag_;
    Instant next_name_search_at_ = kDistantPast;  // see check_log_cursor_name()
    EntryId last_hold_;                           // the last proposed entry that sets a hold
    /// The last proposed entry of each cursor that has a change in flight. All entries are from the same term.
    std::map<CursorId, EntryId> changing_cursors_;
};

}  // namespace raftd::daemon
