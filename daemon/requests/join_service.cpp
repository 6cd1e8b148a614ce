#include "daemon/requests/join_service.h"

#include <algorithm>

#include "base/format.h"
#include "base/host_name.h"
#include "conf/units.h"
#include "daemon/requests/membership_plan.h"
#include "proto/control.pb.h"
#include "proto/errors.h"
#include "proto/serialize.h"

namespace raftd::daemon {
namespace {

constexpr Duration kClaimLifetime = seconds(15);  // several rounds of a volume, even if each one times out

std::string host_in(const std::string& address) {
    const std::optional<conf::HostPort> parsed = conf::parse_host_port(address);
    return parsed ? parsed->host : std::string();
}

const MemberInfo* find_incarnation(const ClusterConfig& config, Incarnation incarnation) {
    for (const auto& [id, info] : config.infos)
        if (info.incarnation == incarnation) return &info;
    return nullptr;
}

bool will_vote(const pb::MemberInfo& member) { return member.voter() || member.promote(); }

/// Returns true if the voters of `change` that are not initial members will be a majority. If the initial members then
/// lost their volumes, they would create a second cluster next to a working one.
bool has_quorum_of_later_members(const pb::ChangeMembers& change, const pb::JoinRequest& request) {
    int balance = 0;
    for (const pb::MemberInfo& member : change.target())
        if (will_vote(member)) balance += std::ranges::count(request.initial_names(), member.name()) == 0 ? 1 : -1;
    return balance > 0;
}

}  // namespace

void JoinService::on_frame(const io::Frame& frame) {
    // Every volume learns that the cluster exists and who leads it, even if its request is refused.
    pb::JoinResponse response;
    response.set_stage(pb::JoinResponse::STARTED);
    response.set_name(context_.dir.identity.name);
    response.set_peer(context_.self_info.peer);
    proto::set_id(*response.mutable_incarnation(), context_.dir.identity.incarnation);
    response.set_genesis(snapshot::encode_genesis(context_.dir.genesis));
    if (const auto leader = context_.members.find(replica_.core().leader()); leader != context_.members.end())
        response.set_leader_peer(leader->second.peer);

    // Only a volume that asks for this cluster can be admitted.
    pb::JoinRequest request;
    const bool is_valid = proto::decode_payload(frame.bytes.view(), request);
    if (is_valid && proto::get_id(request.cluster_id()) == context_.dir.identity.cluster_id) {
        const Result<NodeId> id = admit(request, peers_.principal_of(frame.conn));
        if (id)
            response.set_admitted_id(raw(*id));
        else
            encode_error(id.error(), *response.mutable_refusal());
    }

    peers_.respond_and_close(frame.conn, proto::encode_frame(proto::FrameType::join_response, response));
}

/// Returns the volume's ID if its admission is committed, and otherwise begins the admission if possible. Returns 0 if
/// only the leader can tell the volume more.
Result<NodeId> JoinService::admit(const pb::JoinRequest& request, const std::optional<Principal>& principal) {
    const bool is_leader = replica_.core().role() == raft::Role::leader;
    // A member that knows of no leader goes on, because the cluster may have lost its quorum, which the volume must
    // learn.
    if (!is_leader && context_.members.contains(replica_.core().leader())) return NodeId{};
    TRY_VOID(authorize(request, principal));

    // Remember which members have come back with a blank volume. If too many have, no leader can ever be elected.
    const Incarnation incarnation = proto::get_id(request.incarnation());
    const ConfigHistory& history = replica_.config_history();
    std::erase_if(claimed_at_, [&](const auto& claim) { return !context_.members.contains(claim.first); });
    for (const auto& [id, member] : context_.members)
        if (member.name == request.name() && member.incarnation != incarnation) claimed_at_[id] = context_.now;
    if (const auto lost = find_lost_majority(); !lost.empty()) return describe_lost_majority(lost);
    if (!is_leader) return error(Errc::unavailable, "the cluster has no leader");

    const MemberInfo* admitted = find_incarnation(history.active(), incarnation);
    if (admitted == nullptr) TRY_VOID(begin_admission(request));
    // The volume learns its ID only once the admission is committed, because that ID could otherwise go to another
    // volume.
    if (admitted == nullptr || find_incarnation(history.committed(), incarnation) == nullptr)
        return error(Errc::unavailable, "the leader is adding this member");

    // A member that has ever connected has had a data directory, so the request comes from an old copy of its volume.
    if (admitted->name != request.name() || context_.dir.boots.peers.contains(admitted->id))
        return error(Errc::conflict, "this volume is an old copy of the volume of " + admitted->name,
                     "delete this volume");
    return admitted->id;
}

Result<void> JoinService::authorize(const pb::JoinRequest& request, const std::optional<Principal>& principal) const {
    if (!context_.options.accepts_joins)
        return error(Errc::denied, context_.dir.identity.name + " does not let members join by themselves",
                     request.initial_names_size() == 1
                         ? "start every member with raftctl run, the same RAFTD_INITIAL_MEMBERS and RAFTD_CLUSTER_ID=" +
                               to_hex(context_.dir.identity.cluster_id)
                         : "start every member with raftctl run and the same RAFTD_INITIAL_MEMBERS");
    if (proto::get_id(request.incarnation()) == Incarnation{})
        return error(Errc::bad_input, "the request has no incarnation");

    // Without TLS, there is no certificate to check.
    if (!principal) return {};
    // The certificate proves only a host name, so the member's name must be tied to that host.
    const std::string host = host_in(request.peer());
    bool is_own_host = host == request.name() || host.starts_with(request.name() + ".");
    for (const auto& [id, member] : context_.members)
        if (member.name == request.name()) is_own_host = canonical_host(host) == canonical_host(host_in(member.peer));
    const bool has_one_host = canonical_host(host) == canonical_host(host_in(request.client()));
    if (is_own_host && has_one_host && is_issued_for(*principal, host)) return {};
    return error(Errc::denied, fmt::format("the certificate is not for the host of member {}", request.name()),
                 "a replacement must keep its host name, and a new member's host name must start with its name");
}

/// Fails if the member may still be running. The delay covers a reconnect, a new leader that has not heard from its
/// followers yet, and a volume that was just admitted and is creating its data directory.
Result<void> JoinService::check_replaceable(NodeId id) const {
    const std::string name = context_.name_of(id);
    if (id == context_.dir.identity.id || peers_.is_connected(id))
        return error(Errc::conflict, name + " is still running with its previous volume",
                     "stop the previous container, or give this member another name");

    const raft::Status status = replica_.core().status();
    for (const auto& follower : status.followers)
        if (follower.id == id &&
            context_.now - follower.last_contact < context_.options.settings.raft.election_timeout * 2)
            return error(Errc::unavailable, "the leader has recently heard from the previous " + name);
    return {};
}

/// Starts the membership change that adds the requester as a learner, in place of any member with the same name.
Result<void> JoinService::begin_admission(const pb::JoinRequest& request) {
    if (request.feature_level() < state_.feature_level())
        return error(Errc::too_new, fmt::format("the cluster requires feature level {}", state_.feature_level()),
                     "use the version that the other members run");

    pb::MemberList list;
    members_.fill(list);
    pb::ChangeMembers change;
    change.set_expected_config_index(list.config_index());
    pb::MemberInfo joiner;
    joiner.set_id(list.next_id());
    joiner.set_name(request.name());
    joiner.set_peer(request.peer());
    joiner.set_client(request.client());
    *joiner.mutable_incarnation() = request.incarnation();

    // Keep all other members. A member with the same name is replaced, and passes on its priority and its right to
    // vote.
    std::optional<bool> has_voted;  // unset unless this is a replacement
    for (const pb::MemberInfo& member : list.members()) {
        if (member.name() != request.name()) {
            *change.add_target() = member;
            continue;
        }
        TRY_VOID(check_replaceable(NodeId{member.id()}));
        has_voted = has_voted.value_or(false) || will_vote(member);
        joiner.set_priority(member.priority());
    }
    joiner.set_promote(has_voted.value_or(true));
    *change.add_target() = joiner;

    // Check the limit on voters here. The membership change counts only the current voters, and would leave this
    // learner waiting forever.
    if (!has_voted && static_cast<size_t>(std::ranges::count_if(change.target(), will_vote)) > PlanInputs().voters_max)
        return error(Errc::conflict, fmt::format("a cluster can have at most {} voters", PlanInputs().voters_max),
                     "stop this member, or remove another with raftctl member remove");
    if (!has_voted && !request.is_pinned() && has_quorum_of_later_members(change, request))
        return error(Errc::conflict, "with this member, the cluster would have a quorum without its initial members",
                     fmt::format("set RAFTD_CLUSTER_ID={} on all members, so that the initial members cannot create "
                                 "a second cluster",
                                 to_hex(context_.dir.identity.cluster_id)));

    TRY_VOID(members_.begin_change(change));
    context_.log(LogLevel::info, "member_admitted")("member", request.name())("id", joiner.id())("replacement",
                                                                                                 has_voted.has_value());
    return {};
}

/// Returns the names of the members with blank volumes if the other voters cannot form a quorum, and otherwise an empty
/// set.
std::set<std::string> JoinService::find_lost_majority() const {
    if (claimed_at_.empty() || replica_.core().role() == raft::Role::leader) return {};

    // A member counts as lost if a blank volume has recently claimed its name, and the member itself is not connected.
    std::set<NodeId> remaining;
    std::set<std::string> lost;
    for (const auto& [id, member] : context_.members) {
        const auto claim = claimed_at_.find(id);
        const bool is_claimed = claim != claimed_at_.end() && context_.now - claim->second < kClaimLifetime;
        if (is_claimed && id != context_.dir.identity.id && !peers_.is_connected(id))
            lost.insert(member.name);
        else
            remaining.insert(id);
    }

    if (missing_voters(replica_.config_history().active().membership, remaining).empty()) return {};
    return lost;
}

/// Names this member as the survivor only if there is no other, because another may have a more recent log.
Error JoinService::describe_lost_majority(const std::set<std::string>& lost) const {
    const snapshot::Identity& self = context_.dir.identity;
    const bool is_only_survivor = lost.size() + 1 == context_.members.size();
    const std::string setting = is_only_survivor
                                    ? fmt::format("RAFTD_RECOVER={}:{}", self.name, to_hex(self.cluster_id))
                                    : "the RAFTD_RECOVER that raftctl why prints on " + self.name;
    return error(
        Errc::unavailable,
        fmt::format("the cluster has lost its quorum, because the volumes of {} are blank", fmt::join(lost, ",")),
        "put the original volumes back, or accept the loss of recent records and restart with " + setting);
}

void JoinService::add_alarms(std::vector<std::string>& alarms) const {
    if (const auto lost = find_lost_majority(); !lost.empty())
        alarms.push_back(format_alarm(AlarmKind::quorum_lost, fmt::format("blank={}", fmt::join(lost, ","))));
}

}  // namespace raftd::daemon
