#include "gateway/kafka/coordinator.h"

namespace raftd::gateway::kafka {
namespace {

constexpr size_t kGroupsMax = 1000, kGroupMembersMax = 10'000;
constexpr Duration kGroupSweepInterval = milliseconds(100), kTakeoverRetryDelay = seconds(1);
/// How often the coordinator checks whether a gateway that precedes it has returned.
constexpr Duration kRoleCheckInterval = seconds(2);

}  // namespace

std::optional<ErrorCode> Coordinator::check_role(Instant now) {
    if (lease_ && brokers_.coordinator().is_self) {
        brokers_.refresh(now, kRoleCheckInterval);
        return ErrorCode::none;
    }
    if (takeover_) return std::nullopt;
    resign();
    if (now < retry_at_) return ErrorCode::coordinator_not_available;
    if (!brokers_.refresh(now)) return std::nullopt;
    if (!brokers_.coordinator().is_self) return ErrorCode::not_coordinator;
    pb::Request request;
    request.mutable_open_producer()->set_name(std::string(kCoordinatorProducer));
    takeover_.emplace(backend_, std::string(kCoordinatorProducer), request);
    return std::nullopt;
}

void Coordinator::on_fenced(const Lease& lease) {
    if (lease_ != lease) return;
    resign();
    brokers_.invalidate();
}

void Coordinator::resign() {
    for (auto& [name, group] : groups_) group.fail_replies(ErrorCode::not_coordinator);
    groups_.clear();
    lease_.reset();
}

Group* Coordinator::find(const std::string& name) {
    const auto found = groups_.find(name);
    return found == groups_.end() || found->second.member_count() == 0 ? nullptr : &found->second;
}

size_t Coordinator::count_members() const {
    size_t members = 0;
    for (const auto& [name, group] : groups_) members += group.member_count();
    return members;
}

void Coordinator::add_limits(std::vector<LimitUsage>& limits) const {
    limits.push_back({"kafka_groups", groups_.size(), kGroupsMax});
    limits.push_back({"kafka_group_members", count_members(), kGroupMembersMax});
}

Group* Coordinator::find_or_create(const std::string& name, bool adds_member) {
    if ((adds_member && count_members() >= kGroupMembersMax) ||
        (groups_.size() >= kGroupsMax && !groups_.contains(name)))
        return nullptr;
    return &groups_[name];
}

Coordinator::CommitTicket Coordinator::queue_commit(const std::string& group) {
    CommitTicket ticket = std::make_shared<const Lease>(*lease_);
    commits_[group].push_back(ticket);
    return ticket;
}

bool Coordinator::is_next(const std::string& group, const CommitTicket& ticket) {
    auto& queue = commits_.at(group);
    while (queue.front().expired()) queue.pop_front();
    return queue.front().lock() == ticket;
}

Instant Coordinator::run(Instant now) {
    if (const std::optional<QueryResult> opened = takeover_ ? takeover_->poll(now) : std::nullopt) {
        takeover_.reset();
        if (*opened) {
            lease_ = Lease{(**opened)->producer().id(), (**opened)->producer().epoch()};
        } else {
            retry_at_ = now + kTakeoverRetryDelay;
            backend_.rejections.add(now,
                                    {.reason = "kafka_coordinator", .peer = "-", .detail = opened->error().message});
        }
        return now;
    }
    if (now >= sweep_at_) {
        sweep_at_ = now + kGroupSweepInterval;
        for (auto& [name, group] : groups_) group.expire(now);
        std::erase_if(groups_, [](const auto& entry) { return entry.second.member_count() == 0; });
        std::erase_if(commits_, [](const auto& entry) {
            return std::ranges::all_of(entry.second, [](const auto& ticket) { return ticket.expired(); });
        });
        if (!groups_.empty()) return now;  // requests may be waiting for the outcome
    }
    return takeover_ ? takeover_->deadline() : groups_.empty() ? kNever : sweep_at_;
}

}  // namespace raftd::gateway::kafka
