// The leader's side of idempotent producers. Opening a producer is a log entry. The response is built when
// that entry is applied, so it reflects every earlier batch. A limited client owns the producers that it opens, has its
// own namespace for their names, and cannot use any other producer. Loop thread only. See also
// daemon/requests/producer_table.h and daemon/requests/append_service.cpp.
#pragma once

#include <map>
#include <string>

#include "daemon/log/age_clock.h"
#include "daemon/requests/pending_requests.h"
#include "daemon/requests/producer_table.h"

namespace raftd::pb {
class OpenProducer;
class ProducerResponse;
class QueryProducer;
class SequenceInfo;
}  // namespace raftd::pb

namespace raftd::daemon {

/// Handles requests to open, close and query producers. Also maintains the projected producer table: the
/// state that the producers will have once the leader's entire log is applied.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The table is never from a future term. While the table is current, it does not extend beyond the leader's log.
/// - Exactly the clients that own producers have a count.
class ProducerService final : public Component, public LogListener {
public:
    ProducerService(Context& context, Replica& replica, const state::State& state, const AgeClock& ages,
                    Clients& clients, PendingRequests& pending);

    /// Adds new log entries to the leader's ProducerTable. Returns true if this member is the leader and the
    /// table covers its entire log. Does nothing on other members.
    bool catch_up();
    /// Classifies the batch `draft` as its producer's next batch, a duplicate or an error. Requires that
    /// catch_up() has returned true.
    DedupResult look_up(const EntryHeader& draft) const {
        return table_.look_up(draft.producer, draft.producer_epoch, draft.sequence, batch_fingerprint(draft));
    }
    /// Returns false if `producer` is reserved for gateways and `conn` is neither a gateway nor an admin, or if
    /// `caller` is limited and does not own the producer. Requires that catch_up() has returned true.
    bool may_use(const ClientConn& conn, const Principal& caller, uint64_t producer) const;
    /// Returns true if `producer` stands for a Kafka client. Requires that catch_up() has returned true.
    bool is_proxied(uint64_t producer) const {
        return table_.access_to(producer).value_or(ProducerTable::Access{}).is_proxied;
    }
    /// Adds a newly proposed batch to the ProducerTable, so that retries of the batch are detected. Requires
    /// that catch_up() returned true before the proposal.
    void on_proposed(const EntryHeader& header);

    /// Registers or reopens a producer and responds with its id, epoch and last sequence number. If the
    /// producer limit is reached, evicts idle or over-quota producers, or responds with Errc::unavailable if
    /// there are none. A request with an outdated epoch changes nothing. Its response is marked `fenced`, unless the
    /// request's holder has opened the current epoch.
    void handle_open(const Requester& from, const pb::Request& request);
    /// Closes the producer with the requested id and epoch, and responds once the entry is applied. Responds
    /// with Errc::not_found if no producer has that id and epoch.
    void handle_close(const Requester& from, const pb::Request& request);
    /// Responds, after a linearizable read, with a producer's state and the results of the requested sequence
    /// numbers.
    void handle_query(const Requester& from, const pb::Request& request);

    void on_applied(const EntryHeader& header, const state::ApplyResult& effects) override;
    void add_alarms(std::vector<std::string>& alarms) const override;
    void on_leadership_lost(Index index) override;

    bool check_invariants() const override;

private:
    bool check_ready(const Requester& from, uint64_t producer);
    Result<void> check_name(const Requester& from, const pb::OpenProducer& params) const;
    void open_proxied(const Requester& from, const pb::Request& request);
    /// Adds to `command` the evictions that make room for one new producer of `client`. Returns false if too
    /// few producers can be evicted.
    bool plan_evictions(const std::string& client, pb::Command& command);
    bool check_removal_applied(const Requester& from, const pb::OpenProducer& stored);
    bool plan_replacement(const Principal& caller, bool is_proxied, pb::Command& command);
    bool is_evictable(uint64_t id, const state::IdleLimit& idle) const;
    uint64_t pick_own_victim(const std::string& client, const state::IdleLimit& idle) const;
    uint64_t pick_over_quota_victim(const std::string& client) const;
    std::optional<EntryHeader> propose(const Requester& from, const pb::Command& command);
    void send_result(const Requester& to, const state::ApplyResult& effects, uint32_t asked_epoch) const;
    void send_fenced(const Requester& to, const pb::OpenProducer& params) const;
    void send_sequence(const Requester& to, const pb::QueryProducer& query) const;
    void refuse(const Requester& to, Errc code, const std::string& message) const;
    void forget_owner(uint64_t id);
    void fill(pb::ProducerResponse& out, const state::Producer& producer, uint32_t asked_epoch) const;

    static constexpr size_t kIdleScanCount = 256;
    static constexpr Duration kOwnerScanInterval = seconds(1);
    static constexpr Duration kAlarmDuration = seconds(60);  // measured from the last refusal

    Replica& replica_;
    const state::State& state_;
    const AgeClock& ages_;
    Clients& clients_;
    PendingRequests& pending_;
    ProducerTable table_;
    Term term_{};                                   // the term that table_ is valid for
    std::map<uint64_t, std::string> owners_;        // client by id of each producer registered in this term
    std::map<std::string, uint64_t> owned_counts_;  // entries in owners_ per client
    std::vector<uint64_t> idle_;                    // result of the last scan, longest idle last
    /// The result of the last scan for the idle producers of an owner that has used up its share.
    struct OwnerScan {
        Instant at = kDistantPast;
        std::vector<uint64_t> idle;  // longest idle last
    };
    std::array<std::map<uint64_t, OwnerScan>, 2> owner_scans_;  // by Producer::is_proxied, and then by owner
    state::IdleLimit none_idle_;                                // a limit that covers no producer
    Instant refused_at_ = kDistantPast;                         // last refusal because the table was full
};

}  // namespace raftd::daemon
