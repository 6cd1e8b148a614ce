#include "gateway/kafka/coordinator.h"

#include "base/check.h"
#include "base/format.h"
#include "base/principal.h"

namespace raftd::gateway::kafka {
namespace {

constexpr Duration kGroupExpiryInterval = milliseconds(100), kStoreRetryDelay = milliseconds(500);
/// Covers the default interval between heartbeats, which is 3 s. The handover does not end once each member has been
/// told, because kafkajs ignores the error if a fetch fails at the same time.
constexpr Duration kHandoverTime = milliseconds(3500);
constexpr Duration kShareAlarmTime = seconds(60);
/// The largest encoding of a pb::StoredGroup::Member, and of everything else in a command that stores one group.
constexpr uint64_t kStoredMemberBytes = 40, kStoreOverheadBytes = 320;

}  // namespace

void Coordinator::update_role(Instant now) {
    Registration& registration = backend_.registration;
    const bool was_active = is_active_;
    is_active_ = registration.state() == Registration::State::live && registration.coordinator_epoch() != 0;

    // The previous coordinator may confirm heartbeats until its lease ends, and the members of this gateway's own
    // groups could not send any while it had no lease.
    const Duration grace = milliseconds(static_cast<int64_t>(registration.lease().lease_ms())) * 5 / 4;
    if (registration.coordinator_epoch() == epoch_) {
        if (is_active_ && !was_active)
            for (auto& [name, group] : groups_) group.extend_timeouts(now);
        return;
    }

    // The role has moved, so the groups of the old epoch are void. A new coordinator starts from the stored groups.
    epoch_ = registration.coordinator_epoch();
    store_.reset();
    storing_.clear();
    groups_.clear();
    if (epoch_ == 0) return;

    for (const pb::StoredGroup& stored : registration.take_groups()) {
        auto slot = std::make_unique<Quotas::Usage>(backend_.quotas, stored.caller());
        slot->set(Resource::groups, 1);
        Group& group = groups_.try_emplace(stored.name(), std::move(slot)).first->second;
        group.restore(stored, now + grace, backend_.quotas);
    }
    ++takeover_count_;
}

void Coordinator::start_handover(Instant now) {
    if (is_active_ && count_members() != 0) handover_ends_at_ = now + kHandoverTime;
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

size_t Coordinator::group_size_max() const {
    return (backend_.session.pool().lowest_limits().combined_bytes_max() - kStoreOverheadBytes) / kStoredMemberBytes;
}

void Coordinator::add_limits(std::vector<LimitUsage>& limits) const {
    limits.push_back({"kafka_groups", groups_.size(), proto::kGroupsMax});
    limits.push_back({"kafka_group_members", count_members(), proto::kGroupMembersMax});
}

Group* Coordinator::find_or_create(const std::string& name, bool adds_member, Quotas::Usage& usage) {
    if (adds_member && !usage.try_add(Resource::group_members, 1)) return nullptr;
    usage.set(Resource::group_members, 1);
    if (const auto found = groups_.find(name); found != groups_.end()) return &found->second;

    auto slot = std::make_unique<Quotas::Usage>(backend_.quotas, usage.caller());
    if (!slot->try_add(Resource::groups, 1)) return nullptr;
    return &groups_.try_emplace(name, std::move(slot)).first->second;
}

Result<void> Coordinator::check_share(const std::string& name, bool adds_member, const Quotas::Usage& usage) {
    const auto refuse = [&](std::string_view limit, std::string_view what, uint64_t share) {
        share_alarm_ = format_alarm(AlarmKind::limit_reached,
                                    format_share(limit, usage.caller().substr(0, proto::kCallerNameBytesMax)));
        share_alarm_ends_at_ = backend_.clock.now() + kShareAlarmTime;
        return error(Errc::conflict,
                     fmt::format("cannot join the group: client {} has its share of {} {}; stop some of its consumers",
                                 usage.caller(), share, what));
    };

    const uint64_t groups_max = table_share(proto::kGroupsMax), members_max = table_share(proto::kGroupMembersMax);
    if (!groups_.contains(name) && usage.held_by_caller(Resource::groups) >= groups_max)
        return refuse("kafka_groups", "groups", groups_max);
    if (adds_member && usage.held_by_caller(Resource::group_members) >= members_max)
        return refuse("kafka_group_members", "members of groups", members_max);
    return {};
}

void Coordinator::add_alarms(std::vector<std::string>& alarms) const {
    if (backend_.clock.now() < share_alarm_ends_at_) alarms.push_back(share_alarm_);
}

bool Coordinator::request_stored(const std::string& name) {
    const auto found = groups_.find(name);
    if (found == groups_.end() || !found->second.has_unstored_change()) return !storing_.contains(name);
    if (store_at_ == kNever) store_at_ = kDistantPast;
    return false;
}

Coordinator::CommitTicket Coordinator::queue_commit(const std::string& group) {
    CHECK(is_active_);
    CommitTicket ticket = std::make_shared<const uint64_t>(epoch_);
    commits_[group].push_back(ticket);
    return ticket;
}

bool Coordinator::is_next(const std::string& group, const CommitTicket& ticket) {
    auto& queue = commits_.at(group);
    while (queue.front().expired()) queue.pop_front();
    return queue.front().lock() == ticket;
}

Instant Coordinator::run(Instant now) {
    if (now >= handover_ends_at_) handover_ends_at_ = kNever;
    if (!is_active_) return handover_ends_at_;

    bool has_progress = false;  // requests may be waiting for the outcome
    if (now >= expire_at_) {
        expire_members(now);
        has_progress = !groups_.empty();
    }

    if (!store_ && now >= store_at_) start_store();
    if (const std::optional<QueryResult> result = store_ ? store_->poll(now) : std::nullopt) {
        finish_store(*result, now);
        has_progress = true;
    }

    CHECK(check_invariants());
    if (has_progress) return now;
    return groups_.empty() ? kNever : expire_at_;
}

void Coordinator::expire_members(Instant now) {
    expire_at_ = now + kGroupExpiryInterval;
    for (auto& [name, group] : groups_) {
        group.expire(now);
        if (backend_.auth)
            group.remove_revoked(std::bind_front(&TokenVerifier::is_revoked, &backend_.auth->tokens), now);
    }

    // An empty group is forgotten only once the cluster has stored that it is empty.
    std::erase_if(
        groups_, [this](const auto& entry) { return request_stored(entry.first) && entry.second.member_count() == 0; });
    std::erase_if(commits_, [](const auto& entry) {
        return std::ranges::all_of(entry.second, [](const auto& ticket) { return ticket.expired(); });
    });
}

/// Sends the changed groups that fit in one command.
void Coordinator::start_store() {
    store_at_ = kNever;
    pb::Request request;
    pb::StoreGroups& params = *request.mutable_store_groups();
    params.set_epoch(epoch_);
    params.set_serial(++last_serial_);

    size_t members = 0;
    for (auto& [name, group] : groups_) {
        if (!group.has_unstored_change()) continue;
        const size_t size = group.member_count() + kStoreOverheadBytes / kStoredMemberBytes;
        if (members != 0 && members + size > group_size_max()) continue;
        members += size;
        *params.add_groups() = group.take_record(name);
        storing_.insert(name);
    }

    // No caller has this name, so no caller can delay the request.
    if (!storing_.empty()) store_.emplace(backend_, "/coordinator", request);
}

void Coordinator::finish_store(const QueryResult& result, Instant now) {
    if (result) {
        for (const std::string& name : storing_)
            groups_.at(name).mark_stored(Index{(*result)->gateways().applied_index()});
    } else {
        for (const std::string& name : storing_) groups_.at(name).mark_unstored();
        store_at_ = now + kStoreRetryDelay;
        backend_.rejections.add(now, {.reason = "kafka_coordinator", .peer = "-", .detail = result.error().message});
    }

    storing_.clear();
    store_.reset();
}

bool Coordinator::check_invariants() const {
    CHECK(!is_active_ || epoch_ != 0);
    CHECK_EQ(store_.has_value(), !storing_.empty());
    return true;
}

}  // namespace raftd::gateway::kafka
