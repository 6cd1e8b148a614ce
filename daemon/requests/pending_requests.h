// Control requests that go through Raft. A change becomes a log entry and completes when that entry is
// applied. A query is a linearizable read and completes when all entries committed before its arrival are
// applied. Only the leader accepts these requests. Loop thread only.
//
// A change that needs a precondition (lib/proto/requests.cpp), such as a trim, normally takes two round trips. The
// client (client/session/leader_call.h) first sends an empty precondition, which check_precondition() refuses with a
// new one. Only the second attempt is proposed. Read next: state/state.h, which follows a command from there.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <string>

#include "daemon/log/applier.h"
#include "daemon/log/replica.h"
#include "daemon/requests/disk_admission.h"
#include "daemon/requests/responses.h"
#include "daemon/requests/table_shares.h"

namespace raftd::daemon {

class DiskMonitor;

/// Returns the precondition of `request`, which is 0 if the request has none or an empty one.
state::ChangeId precondition_of(const pb::Request& request);

/// Tracks control requests that are waiting for their log entry to be applied or for a linearizable read.
class PendingRequests final : public Component, public LogListener {
public:
    PendingRequests(Context& context, Replica& replica, const DiskAdmission& disk, const DiskMonitor& monitor,
                    const state::State& state, Clients& clients);

    /// Returns true if this member can propose commands and start reads. Otherwise sends an error.
    bool check_accepting(const Requester& from);
    /// Proposes `command` and returns the header of its entry. Once the entry is applied, `callback` is
    /// called and must send the response. If leadership is lost first, the client gets Errc::unknown instead.
    ///
    /// If the command cannot be accepted, sends an error to the client and returns std::nullopt. The
    /// command of a limited client must fit in that client's TableShares.
    std::optional<EntryHeader> propose(const Requester& from, pb::Command command,
                                       std::function<void(const Requester&, const state::ApplyResult&)> callback);
    /// Checks the precondition of a request that is about to change `subject`, such as "cursor NAME". A
    /// precondition is a single-use token from the leader that keeps a delayed request from overwriting a
    /// later change. If the precondition is valid or absent, invalidates all preconditions for `subject` and
    /// returns true. Otherwise responds with Errc::conflict and a new precondition, and returns false. A client's
    /// requests for other subjects cannot invalidate the recent preconditions of another client.
    ///
    /// If the state stores the ID of the subject's last change, pass it as `applied`. The response then says whether
    /// the request was superseded even if an earlier leader made that change. Until this leader has applied the changes
    /// that it does not remember, the response is Errc::unavailable.
    bool check_precondition(const Requester& from, const pb::Request& request, const std::string& subject,
                            std::optional<state::ChangeId> applied = std::nullopt);
    /// Starts a linearizable read. Once the read index is applied, `callback` is called with that index and
    /// must send the response. If the read fails, the client gets Errc::unavailable instead.
    void read(const Requester& from, std::function<void(const Requester&, Index)> callback);
    /// Leaves the remaining queries for the next turn. The callback of an expensive read() must call this.
    void defer_other_queries() { queries_left_ = 0; }
    /// Returns the number of proposed changes that have not been applied yet.
    size_t change_count() const { return changes_.size(); }
    const TableShares& shares() const { return shares_; }

    void add_alarms(std::vector<std::string>& alarms) const override { shares_.add_alarms(alarms); }
    void on_applied(const EntryHeader& header, const state::ApplyResult& effects) override;
    void on_leadership_lost(Index index) override;
    void on_read_confirmed(ReadId read, Index index) override;
    void on_read_failed(ReadId read) override;
    /// Completes ready queries, up to a per-turn limit on their number and response bytes. The clients take turns.
    void end_turn() override;
    Instant deadline() const override { return ready_.empty() ? kNever : context_.now; }
    bool check_invariants() const override;

private:
    struct PendingChange {
        Index index;
        Shares::Claim bytes;
        Requester from;
        std::function<void(const Requester&, const state::ApplyResult&)> callback;
        std::unique_ptr<TableShares::Claim> claim;  // null unless the client is limited
        TopicId settings_of = kNoTopic;             // the topic whose settings the entry changes
    };
    struct PendingQuery {
        Requester from;
        std::function<void(const Requester&, Index)> callback;
        Index upto{};
    };
    /// What the leader knows about a subject of preconditions. A subject without this record has no valid precondition.
    struct SubjectRecord {
        uint64_t expired_upto = 0;  // the preconditions up to this serial are invalid
        Index known_after{};        // no later entry changes the subject, unless `changed_by` is set
        /// The precondition of the last change since the record was added, which is 0 if that change presented none.
        std::optional<state::ChangeId> changed_by{};
        ClientId client{};     // made the last request
        uint64_t used_at = 0;  // the value of subject_uses_ after that request
    };
    void count_command(const Requester& from, const pb::Request& request, const EntryHeader& entry);

    SubjectRecord& use_subject(const std::string& subject, const ClientId& client);
    void forget_subjects();
    void send_precondition(const Requester& to, TopicId settings_of, pb::Response response);
    void add_ready(PendingQuery query);
    void refuse_unknown(const PendingChange& change);
    void refuse_confirmed_after(Index index);
    void refuse_unapplied();
    std::optional<Error> check_capacity(const Requester& from, const pb::Command& command, Shares::Claim& claim) const;

    Replica& replica_;
    const DiskAdmission& disk_;
    const DiskMonitor& monitor_;
    const state::State& state_;
    Clients& clients_;
    TableShares shares_;  // must outlive the claims in changes_
    Shares change_bytes_;
    std::deque<PendingChange> changes_;  // sorted by index
    std::map<ReadId, PendingQuery> queries_;
    std::multimap<Index, PendingQuery> confirmed_;  // by the read index that must be applied
    FairQueue<PendingQuery> ready_;
    size_t queries_left_ = 0;  // that end_turn() may still complete in this turn
    // Preconditions need no replication, because none is valid beyond its term.
    Term precondition_term_{};
    uint64_t last_serial_ = 0;
    uint64_t subject_uses_ = 0;
    std::map<std::string, SubjectRecord> subjects_;
};

}  // namespace raftd::daemon
