#include "daemon/requests/deferred_refusals.h"

namespace raftd::daemon {

using proto::AppendCode;

DeferredRefusals::DeferredRefusals(Context& context, Replica& replica)
    : context_(context),
      replica_(replica),
      slots_({.name = "refusals", .limit = kWaitingMax, .urgent_reserve = kUrgentReserve}, context.delays()) {}

bool DeferredRefusals::try_add(const ClientId& client, const Refusal& refusal) {
    std::optional<Shares::Claim> slot = slots_.try_claim(client);
    if (!slot) return false;

    ReadId read = context_.next_read_id();
    waiting_.emplace(read, Waiting{refusal, replica_.core().term(), std::move(*slot)});
    replica_.step(context_.now, raft::ev::Read{read});
    return true;
}

void DeferredRefusals::on_read_confirmed(ReadId read) {
    auto found = waiting_.find(read);
    if (found != waiting_.end()) found->second.confirmed = true;
}

void DeferredRefusals::on_read_failed(ReadId read) {
    auto found = waiting_.find(read);
    if (found == waiting_.end()) return;
    const Refusal& refusal = found->second.refusal;
    ready_.push_back({refusal.conn, {refusal.item.stream, AppendCode::retry, 0, 0, 0}, refusal.depends_on});
    waiting_.erase(found);
}

void DeferredRefusals::on_leadership_lost() {
    while (!waiting_.empty()) on_read_failed(waiting_.begin()->first);
}

std::vector<DeferredRefusals::Refusal> DeferredRefusals::take_ready() {
    const raft::Core& core = replica_.core();
    bool is_leader = core.role() == raft::Role::leader;
    for (auto it = waiting_.begin(); it != waiting_.end();) {
        auto next = std::next(it);
        // The log may differ in a later term, even if this member is the leader again.
        if (!is_leader || core.term() != it->second.term) {
            on_read_failed(it->first);
        } else if (it->second.confirmed && it->second.refusal.depends_on <= commit_) {
            ready_.push_back(it->second.refusal);
            waiting_.erase(it);
        }
        it = next;
    }
    return std::exchange(ready_, {});
}

}  // namespace raftd::daemon
