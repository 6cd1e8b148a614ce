#include "gateway/kafka/group.h"

#include <algorithm>
#include <map>

namespace raftd::gateway::kafka {
namespace {

/// Lets consumers that start together share their first rebalance.
constexpr Duration kInitialRebalanceDelay = milliseconds(200);
/// A rebalance waits this long for a client that was told its member ID and has not joined with that ID yet.
constexpr Duration kPendingMemberTimeout = seconds(5);

template <class Response>
Reply<Response> make_reply(std::optional<Response> response) {
    return std::make_shared<std::optional<Response>>(std::move(response));
}

Reply<JoinGroupResponse> join_error(ErrorCode error, const std::string& member_id) {
    return make_reply<JoinGroupResponse>(JoinGroupResponse{.error = error, .member_id = member_id});
}

template <class Response>
void complete(Reply<Response>& reply, Response response) {
    if (reply) *std::exchange(reply, nullptr) = std::move(response);
}

}  // namespace

const NamedBytes* Group::Member::find_protocol(const std::string& name) const {
    const auto found = std::ranges::find(protocols, name, &NamedBytes::name);
    return found == protocols.end() ? nullptr : &*found;
}

void Group::Member::fail_replies(ErrorCode error) {
    complete(join_reply, {.error = error, .member_id = id});
    complete(sync_reply, {.error = error});
}

void Group::fail_replies(ErrorCode error) {
    for (Member& member : members_) member.fail_replies(error);
}

/// Finds a member by its instance ID if one is given, so the member ID of the result may differ from `member_id`.
Group::Member* Group::find(const std::string& member_id, const std::optional<std::string>& instance_id) {
    const auto found = instance_id ? std::ranges::find(members_, instance_id, &Member::instance_id)
                                   : std::ranges::find(members_, member_id, &Member::id);
    return found == members_.end() ? nullptr : &*found;
}

/// Checks that `sender` is a member of the current generation. If so, sets `member` and extends its session.
ErrorCode Group::check_member(const MemberIdentity& sender, Instant now, Member*& member) {
    member = find(sender.member_id, sender.instance_id);
    if (member == nullptr || member->is_pending()) return ErrorCode::unknown_member_id;
    if (member->id != sender.member_id) return ErrorCode::fenced_instance_id;
    if (sender.generation != generation_) return ErrorCode::illegal_generation;
    member->expires_at = now + member->session_timeout;
    return ErrorCode::none;
}

bool Group::is_supported_by_all(const std::string& protocol, const Member* except) const {
    return std::ranges::all_of(members_, [&](const Member& member) {
        return &member == except || member.is_pending() || member.find_protocol(protocol) != nullptr;
    });
}

/// Returns true if `request` has a protocol that all members other than `member` support.
bool Group::is_compatible(const JoinGroupRequest& request, const Member* member) const {
    if (request.protocol_type.empty() || (phase_ != Phase::empty && request.protocol_type != protocol_type_))
        return false;
    return std::ranges::any_of(request.protocols,
                               [&](const NamedBytes& protocol) { return is_supported_by_all(protocol.name, member); });
}

Reply<JoinGroupResponse> Group::join(JoinGroupRequest request, Joiner joiner, Instant now) {
    const bool has_id = !request.member_id.empty();
    Member* member = find(request.member_id, request.instance_id);
    if (has_id && member == nullptr) return join_error(ErrorCode::unknown_member_id, request.member_id);
    if (has_id && member->id != request.member_id) return join_error(ErrorCode::fenced_instance_id, request.member_id);
    if (!is_compatible(request, member)) return join_error(ErrorCode::inconsistent_group_protocol, request.member_id);
    const bool is_restart = !has_id && member != nullptr;  // a static member replaces its previous process
    if (member == nullptr) member = &members_.emplace_back(Member{joiner.new_member_id, request.instance_id});
    member->memory = std::move(joiner.memory);
    if (!has_id && !request.instance_id && joiner.can_retry_with_id) {
        member->expires_at = now + kPendingMemberTimeout;
        return join_error(ErrorCode::member_id_required, member->id);
    }
    member->fail_replies(is_restart ? ErrorCode::fenced_instance_id : ErrorCode::rebalance_in_progress);
    const bool is_leader = member->id == leader_id_, is_unchanged = member->protocols == request.protocols;
    member->protocols = std::move(request.protocols);
    member->client_id = std::move(joiner.client_id);
    member->host = std::move(joiner.host);
    member->session_timeout = milliseconds(request.session_timeout_ms);
    member->rebalance_timeout =
        request.rebalance_timeout_ms < 0 ? member->session_timeout : milliseconds(request.rebalance_timeout_ms);
    member->expires_at = now + member->session_timeout;
    protocol_type_ = std::move(request.protocol_type);
    if (is_restart) member->id = joiner.new_member_id;
    // A leader joins a stable group in order to compute new assignments. Other members may have missed a response.
    const bool keeps_generation =
        is_restart ? phase_ == Phase::stable && member->find_protocol(protocol_) != nullptr
                   : is_unchanged && (phase_ == Phase::syncing || (phase_ == Phase::stable && !is_leader));
    if (keeps_generation) {
        // A restarted leader is told its old ID as the leader's, so that it keeps the current assignments.
        auto reply = make_reply<JoinGroupResponse>(join_response(*member));
        if (is_leader) leader_id_ = member->id;
        return reply;
    }
    const auto reply = member->join_reply = make_reply<JoinGroupResponse>(std::nullopt);
    start_rebalance(now);
    return reply;
}

JoinGroupResponse Group::join_response(const Member& member) const {
    JoinGroupResponse response{ErrorCode::none, generation_, protocol_, leader_id_, member.id};
    if (member.id != leader_id_) return response;
    for (const Member& other : members_)
        if (!other.is_pending())
            response.members.push_back({other.id, other.instance_id, other.find_protocol(protocol_)->bytes});
    return response;
}

void Group::start_phase(Phase phase, Instant now) {
    phase_ = phase;
    phase_deadline_ = now;
    for (const Member& member : members_) phase_deadline_ = std::max(phase_deadline_, now + member.rebalance_timeout);
}

void Group::start_rebalance(Instant now) {
    if (phase_ == Phase::empty) join_until_ = now + kInitialRebalanceDelay;
    if (phase_ != Phase::joining) start_phase(Phase::joining, now);
    for (Member& member : members_) {
        if (member.sync_reply) member.expires_at = now + member.session_timeout;
        complete(member.sync_reply, {.error = ErrorCode::rebalance_in_progress});
    }
    try_start_generation(now);
}

/// Ends the join phase if all members have joined or the phase has timed out. After the timeout, static members that
/// have not joined stay in the group until their sessions expire.
void Group::try_start_generation(Instant now) {
    if (phase_ != Phase::joining || now < join_until_) return;
    const auto has_joined = [](const Member& member) { return member.join_reply != nullptr; };
    if (now < phase_deadline_ && !std::ranges::all_of(members_, has_joined)) return;
    members_.remove_if([](const Member& member) { return !member.join_reply && !member.instance_id; });
    if (members_.empty()) phase_ = Phase::empty;
    const auto first = std::ranges::find_if(members_, has_joined);
    if (first == members_.end()) return;
    if (const Member* leader = find(leader_id_, {}); leader == nullptr || !has_joined(*leader)) leader_id_ = first->id;
    ++generation_;
    choose_protocol();
    start_phase(Phase::syncing, now);
    assignment_memory_.reset();
    for (Member& member : members_) {
        member.assignment = {};
        if (!has_joined(member)) continue;
        member.expires_at = now + member.session_timeout;
        complete(member.join_reply, join_response(member));
    }
}

/// Each member votes for the first of its protocols that all members support.
void Group::choose_protocol() {
    std::map<std::string, size_t> votes;
    for (const NamedBytes& protocol : members_.front().protocols)
        if (is_supported_by_all(protocol.name)) votes[protocol.name] = 0;
    for (const Member& member : members_)
        ++votes[std::ranges::find_if(member.protocols, [&](const NamedBytes& p) {
                    return votes.contains(p.name);
                })->name];
    protocol_ = std::ranges::max_element(votes, {}, [](const auto& entry) { return entry.second; })->first;
}

Reply<SyncGroupResponse> Group::sync(SyncGroupRequest request, std::unique_ptr<Quotas::Usage> memory, Instant now) {
    Member* member = nullptr;
    ErrorCode error = check_member(request.sender, now, member);
    if (error == ErrorCode::none && phase_ == Phase::joining) error = ErrorCode::rebalance_in_progress;
    if (error != ErrorCode::none) return make_reply<SyncGroupResponse>(SyncGroupResponse{error});
    member->fail_replies(ErrorCode::rebalance_in_progress);
    const auto reply = member->sync_reply = make_reply<SyncGroupResponse>(std::nullopt);
    if (phase_ == Phase::stable) complete(member->sync_reply, {.assignment = member->assignment});
    if (phase_ == Phase::stable || member->id != leader_id_) return reply;
    phase_ = Phase::stable;
    assignment_memory_ = std::move(memory);
    std::map<std::string, Bytes> assignments;
    for (NamedBytes& assignment : request.assignments) assignments[assignment.name] = std::move(assignment.bytes);
    for (Member& other : members_) {
        other.assignment = std::move(assignments[other.id]);
        if (other.sync_reply) other.expires_at = now + other.session_timeout;
        complete(other.sync_reply, {.assignment = other.assignment});
    }
    return reply;
}

ErrorCode Group::heartbeat(const MemberIdentity& sender, Instant now) {
    Member* member = nullptr;
    const ErrorCode error = check_member(sender, now, member);
    return error == ErrorCode::none && phase_ == Phase::joining ? ErrorCode::rebalance_in_progress : error;
}

ErrorCode Group::check_commit(const MemberIdentity& sender, Instant now) {
    if (phase_ == Phase::empty && sender.generation < 0) return ErrorCode::none;
    // Members commit just before they join, so only the second phase of a rebalance excludes commits.
    Member* member = nullptr;
    const ErrorCode error = check_member(sender, now, member);
    return error == ErrorCode::none && phase_ == Phase::syncing ? ErrorCode::rebalance_in_progress : error;
}

ErrorCode Group::leave(const std::string& member_id, const std::optional<std::string>& instance_id, Instant now) {
    const Member* member = find(member_id, instance_id);
    if (member == nullptr) return ErrorCode::unknown_member_id;
    if (!member_id.empty() && member->id != member_id) return ErrorCode::fenced_instance_id;
    remove_members([member](const Member& other) { return &other == member; }, now);
    return ErrorCode::none;
}

void Group::remove_members(const std::function<bool(const Member&)>& should_remove, Instant now) {
    bool needs_rebalance = false;
    for (auto next = members_.begin(); next != members_.end();) {
        const auto member = next++;
        if (!should_remove(*member)) continue;
        member->fail_replies(ErrorCode::unknown_member_id);
        needs_rebalance |= !member->is_pending();
        members_.erase(member);
    }
    if (std::ranges::all_of(members_, &Member::is_pending)) phase_ = Phase::empty;
    if (needs_rebalance && phase_ != Phase::empty) start_rebalance(now);
    try_start_generation(now);
}

void Group::expire(Instant now) {
    const bool is_sync_overdue = phase_ == Phase::syncing && now >= phase_deadline_;
    remove_members(
        [&](const Member& member) {
            return !member.join_reply && !member.sync_reply && (is_sync_overdue || now >= member.expires_at);
        },
        now);
}

void Group::describe(DescribeGroupsResponse::Item& out) const {
    constexpr const char* kPhaseNames[] = {"Empty", "PreparingRebalance", "CompletingRebalance", "Stable"};
    const bool is_stable = phase_ == Phase::stable;
    out.state = kPhaseNames[static_cast<size_t>(phase_)];
    out.protocol_type = protocol_type_;
    if (is_stable) out.protocol = protocol_;
    for (const Member& member : members_)
        if (!member.is_pending())
            out.members.push_back({member.id, member.instance_id, member.client_id, "/" + member.host,
                                   is_stable ? member.find_protocol(protocol_)->bytes : Bytes(),
                                   is_stable ? member.assignment : Bytes()});
}

}  // namespace raftd::gateway::kafka
