// The producers of a leader: the projected table in step with its log, and the requests that open, close and
// ask about them. An opening is an entry; it is answered from the state once that is applied, so it is right
// about everything that was sent before. Loop thread only. Read next: daemon/state/producer_table.h,
// daemon/clients/append_service.cpp.
#pragma once

#include <map>
#include <string>

#include "daemon/clients/pending_requests.h"
#include "daemon/state/producer_table.h"

namespace raftd::pb {
class OpenProducer;
class ProducerResponse;
class QueryProducer;
class SequenceInfo;
}  // namespace raftd::pb

namespace raftd::daemon {

class ProducerService final : public Component, public LogListener {
public:
    ProducerService(Context& context, Replica& replica, const State& state, Clients& clients,
                    PendingRequests& pending);

    /// This member leads, and the table knows every entry of its log: only then may it judge a batch.
    bool catch_up();
    /// Requires: caught_up().
    DedupResult look_up(const EntryHeader& draft) const {
        return table_.look_up(draft.producer, draft.producer_epoch, draft.sequence, draft.body_checksum);
    }
    /// A batch was placed after the log's end. Requires: caught_up() before that.
    void on_proposed(const EntryHeader& header) { table_.push(header, {}); }

    void handle_open(const Requester& from, const pb::Request& request);
    void handle_close(const Requester& from, const pb::Request& request);
    void handle_query(const Requester& from, const pb::Request& request);

    void on_applied(const EntryHeader& header, const ApplyResult& effects) override;
    void add_alarms(std::vector<std::string>& alarms) const override;
    void on_leadership_lost(Index index) override;

private:
    bool check_ready(const Requester& from);
    /// `client`: who has a share of the producers. `time`: the stamp that the entry will get, or an earlier
    /// one.
    bool plan_evictions(const std::string& client, pb::Command& command, LogTime time);
    uint64_t pick_own_victim(const std::string& client, uint64_t now_ms) const;
    uint64_t pick_over_quota_victim(const std::string& client) const;
    std::optional<EntryHeader> propose(const Requester& from, const pb::Command& command);
    void send_result(const Requester& to, const ApplyResult& effects) const;
    void send_fenced(const Requester& to, const pb::OpenProducer& params) const;
    void send_sequence(const Requester& to, const pb::QueryProducer& query) const;
    void refuse(const Requester& to, Errc code, const std::string& message) const;
    void forget_owner(uint64_t id);
    static void fill(pb::SequenceInfo& out, const BatchResult& result);
    void fill(pb::ProducerResponse& out, const Producer& producer) const;
    void fill_evicted(pb::ProducerResponse& out, const std::string& name) const;

    static constexpr size_t kIdleScanCount = 256;
    static constexpr Duration kAlarmDuration = seconds(60);  // after a refusal, the alarm lasts this long

    Context& context_;
    Replica& replica_;
    const State& state_;
    Clients& clients_;
    PendingRequests& pending_;
    ProducerTable table_;
    Term term_{};                             // that the table was begun for
    std::map<uint64_t, std::string> owners_;  // clients, by the producers that they registered in this term
    std::map<std::string, uint64_t> owned_counts_;  // how many of those each client has
    std::vector<uint64_t> idle_;         // were so at the last look at all producers; the longest at the end
    uint64_t earliest_idle_ms_ = 0;      // before this log time no producer may be forgotten
    Instant refused_at_ = kDistantPast;  // for lack of room
};

}  // namespace raftd::daemon
