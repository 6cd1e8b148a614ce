// Retention requests. A change is a log entry whose response is sent once the entry is applied. A query is a
// linearizable read. Loop thread only. See also state/retention.h.
// The handlers for rules, trims of one topic and erasure are in daemon/requests/rule_requests.cpp.
#pragma once

#include <map>
#include <string>

#include "daemon/log/age_clock.h"
#include "daemon/requests/cursor_lag.h"
#include "daemon/requests/pending_requests.h"

namespace raftd::pb {
class CheckpointInfo;
class CursorRequest;
class Erasure;
class ErasureTicket;
class RetentionInfo;
class RetentionRequest;
}  // namespace raftd::pb

namespace raftd::daemon {

class ErasureJudge;
class LogReader;
class TrimFinder;
struct TopicCut;

/// Handles the requests for trims, the retention policy and its rules, erasure, cursors and checkpoints.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The changing cursors are all from one term, which is not before that of the last hold.
/// - While a hold of the current term waits to be applied, some cursor is marked as changing.
class RetentionRequests {
public:
    RetentionRequests(Context& context, const Replica& replica, const state::State& state, Clients& clients,
                      PendingRequests& pending, const LogReader& reader, CursorLag& lag, TrimFinder& trims,
                      const AgeClock& ages, const ErasureJudge& judge)
        : context_(context),
          replica_(replica),
          state_(state),
          clients_(clients),
          pending_(pending),
          reader_(reader),
          lag_(lag),
          trims_(trims),
          ages_(ages),
          judge_(judge) {}

    /// Trims the records before the requested LSN. If a cursor's hold protects some of those records, trims
    /// up to that cursor and still succeeds; the response names the cursor. Responds with Errc::conflict
    /// while a member is known to have diverged, or if the precondition is not valid.
    ///
    /// The response does not wait for files to be deleted. Each member removes the trimmed records later.
    void handle_trim(const Requester& from, const pb::Request& request);
    /// Responds with the retention policy and the size of the retained records. A limited client cannot request the
    /// rules.
    void handle_get_policy(const Requester& from, const pb::Request& request);
    /// Changes the retention policy and responds with the new policy.
    void handle_set_policy(const Requester& from, const pb::Request& request);
    /// Sets or removes a rule, or resumes expiry, and responds with the policy and the rules. Responds with
    /// Reason::rule_limit if there is no room for a new rule.
    void handle_change_rule(const Requester& from, const pb::Request& request);
    /// Trims one topic. Responds with Reason::beyond_end if the position is after the topic's next one.
    void handle_trim_topic(const Requester& from, const pb::Request& request);
    /// Changes the settings of a topic and of its partitions. Responds with Reason::no_topic if the topic is unknown,
    /// and with Reason::policy_violation if the settings contradict a rule.
    void handle_change_settings(const Requester& from, const pb::Request& request);
    /// Requests a purge, and responds with the state of erasure and a ticket without waiting for the purge. A request
    /// with a ticket asks for the state again. Responds with Reason::wrong_cluster to another cluster's ticket.
    void handle_erase(const Requester& from, const pb::Request& request);
    /// Responds with the requested cursor, or with a page of the cursors of the cluster or of a topic if the request
    /// has no name. An unknown name yields an empty list, not an error. A limited client gets only the cursors that it
    /// may use.
    void handle_list_cursors(const Requester& from, const pb::Request& request);
    /// Creates, moves or deletes a cursor. Changes that involve a hold may require the admin permission.
    ///
    /// If the request has an expected LSN and the cursor is elsewhere, responds with Reason::cursor_moved. The
    /// leader compares before it proposes the change.
    void handle_change_cursor(const Requester& from, const pb::Request& request);
    /// Sets or removes the cursors of a Kafka consumer group. Responds with Reason::fenced if the coordinator has been
    /// replaced, with Reason::cursor_limit if the cursors do not fit, with Reason::too_large if their metadata does
    /// not fit, and with Errc::denied if one has a hold.
    void handle_commit_offsets(const Requester& from, const pb::Request& request);
    /// Responds with all checkpoints, including incomplete uploads.
    void handle_list_checkpoints(const Requester& from, const pb::Request& request);
    /// Appends one chunk of a checkpoint upload to the log and responds with the state of that checkpoint.
    void handle_put_checkpoint(const Requester& from, const pb::Request& request);
    /// Removes a checkpoint or an upload. Responds with Errc::not_found if there is none with the ID.
    void handle_delete_checkpoint(const Requester& from, const pb::Request& request);

    /// Asserts the invariants in the class comment, and returns true.
    bool check_invariants() const;

private:
    bool check_not_divergent(const Requester& from);
    bool check_located_time(const Requester& from, const pb::Request& request);
    bool check_topic_permission(const Requester& from, Permission needed, TopicId topic);
    bool check_cursor_permission(const Requester& from, const pb::CursorChange& params);
    void change_cursor_with_its_hold(const Requester& from, pb::Request request);
    void find_topic_trim(const Requester& from, TopicId id, Position before);
    void propose_topic_trim(const Requester& from, TopicId id, const TopicCut& cut);
    Error explain_invalid_trim(TopicId id, Position before) const;
    bool check_caught_up(const Requester& from);
    void follow_erasure(const Requester& from, const pb::ErasureTicket& ticket);
    void send_erasure(const Requester& to, const pb::ErasureTicket& ticket, pb::Erasure erasure) const;
    pb::Erasure judge_dead_records(Lsn before) const;
    void describe_erasure(Lsn before, pb::RetentionInfo& info) const;
    void describe_checkpoint(uint64_t id, pb::CheckpointInfo& info) const;
    void add_rule_infos(pb::RetentionInfo& info) const;
    static pb::RetentionRequest query_with_rules();
    void describe_topic_retention(pb::RetentionInfo& info) const;
    bool has_applied_all_holds() const;
    bool has_applied_all_changes(const CursorId& cursor) const;
    void mark_changing(const CursorId& cursor, const EntryHeader& entry);
    void unmark_if_applied(const CursorId& cursor);
    bool is_unchanged(const pb::CommitOffsets& commit) const;
    void send_commit_result(const Requester& to, const pb::CommitOffsets& commit, const state::ApplyResult& effects);
    Result<void> check_cursor_pattern(const pb::CursorChange& params) const;
    Result<void> check_cursor_change(const pb::CursorChange& params) const;
    bool check_expected_position(const Requester& from, const pb::Request& request);
    bool has_made_last_change(const pb::Request& request) const;
    void send_mismatch(const Requester& to, const pb::Request& request) const;
    pb::Response describe_policy(const pb::RetentionRequest& query) const;
    void send_policy(const Requester& to, const pb::RetentionRequest& query) const;
    bool is_visible(const Requester& to, const CursorId& id, const state::Cursor& cursor) const;
    const state::Cursor* find_visible(const Requester& to, const CursorId& id) const;
    void send_cursor(const Requester& to, const CursorId& id) const;
    uint64_t add_cursor_page(const Requester& to, const pb::CursorRequest& query, pb::RetentionInfo& page);
    void send_cursor_page(const Requester& to, const pb::CursorRequest& query);
    void send_checkpoints(const Requester& to, uint64_t id) const;  // all checkpoints if `id` is 0
    pb::Response make_response() const;
    Error error_of(state::RetentionResult::Rejection rejection, const CursorId& cursor = {}) const;
    Error error_of_complete_reader(state::RetentionResult::Rejection rejection, const CursorId& cursor = {}) const;

    Context& context_;
    const Replica& replica_;
    const state::State& state_;
    Clients& clients_;
    PendingRequests& pending_;
    const LogReader& reader_;
    CursorLag& lag_;
    TrimFinder& trims_;
    const AgeClock& ages_;
    const ErasureJudge& judge_;
    EntryId last_hold_;  // the last proposed entry that sets a hold
    /// The last proposed entry of each cursor that has a change in flight. All entries are from the same term.
    std::map<CursorId, EntryId> changing_cursors_;
};

/// Returns the approximate encoded size of the records that have been applied, and neither trimmed nor removed by
/// cleaning. Records in the kept files of `reader` count with their uncompressed size, like all others.
uint64_t retained_record_bytes(const state::State& state, const LogReader& reader);
/// The live records before the trim point, which belong to topics with their own age.
struct EarlierRecords {
    uint64_t count_max = 0;
    uint64_t bytes = 0;  // approximate, and without those that retained_record_bytes() counts
};
/// Estimates the EarlierRecords. Takes time for each topic.
EarlierRecords estimate_earlier_records(const state::State& state, const LogReader& reader);
/// Returns the approximate encoded size of the records that cannot be cleaned because of a hold or a checkpoint.
uint64_t held_record_bytes(const state::State& state);

}  // namespace raftd::daemon
