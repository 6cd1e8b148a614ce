#include "daemon/requests/member_requests.h"

#include <algorithm>
#include <set>

#include "base/check.h"
#include "base/features.h"
#include "base/format.h"
#include "conf/member_address.h"
#include "conf/units.h"
#include "proto/control.pb.h"
#include "proto/serialize.h"
#include "raft/quorum.h"

namespace raftd::daemon {
namespace {

constexpr uint64_t kIdGapMax = 1000;

const char* const kRetryHint = "raftctl member list shows the current members; try again";

Error error_of(raft::ChangeRefusal refusal) {
    using raft::ChangeRefusal;
    switch (refusal) {
        case ChangeRefusal::not_leader: return error(Errc::unavailable, "this member is not the leader", kRetryHint);
        case ChangeRefusal::no_commit_in_term:
            return error(Errc::unavailable, "the new leader has not committed an entry yet", kRetryHint);
        case ChangeRefusal::in_progress:
            return error(Errc::conflict, Reason::change_in_progress, "another membership change is in progress",
                         "run raftctl wait members-stable, then try again");
        case ChangeRefusal::would_lose_quorum:
            return error(Errc::conflict, Reason::would_lose_quorum,
                         "fewer than a majority of the voters would be able to write, so the cluster would stop",
                         "raftctl status shows which members are down or behind; try again when they have caught up");
        case ChangeRefusal::would_stop_appends:
            return error(Errc::conflict,
                         "after this change, commits would depend on a member that cannot accept appends",
                         "raftctl why shows the cause; correct it and try again");
        case ChangeRefusal::not_caught_up:
            return error(Errc::unavailable, "a new voter has not caught up yet",
                         "add it as a learner first; it becomes a voter automatically once it has caught up");
        case ChangeRefusal::id_reused:
            return error(Errc::conflict, Reason::member_id_reused, "a former member's ID cannot be reused",
                         "raftctl member add picks the next free ID automatically");
        case ChangeRefusal::too_many_members:
            return error(Errc::bad_input, "too many members: a cluster can have at most 9 voters and 16 members");
        case ChangeRefusal::malformed:
            return error(Errc::bad_input, "the new membership has no voters or lists a member twice",
                         "to remove the entire cluster, run raftctl stop && raftctl destroy");
    }
    return error(Errc::failed, "refused");
}

/// Describes the most serious problem in a member's trailer flags. Returns nullptr if there is none.
const char* describe_problem(uint32_t flags) {
    if ((flags & proto::kTrailerDirRemoved) != 0) return "cannot write because its log was removed";
    if ((flags & proto::kTrailerDiskFailed) != 0) return "cannot write to its disk";
    if ((flags & proto::kTrailerDiskStalled) != 0) return "has a disk that is not completing writes";
    if ((flags & proto::kTrailerCorrupt) != 0) return "is repairing a corrupt log";
    if ((flags & proto::kTrailerStopping) != 0) return "is shutting down";
    if ((flags & proto::kTrailerDiskFull) != 0) return "has too little disk space";
    return nullptr;
}

void encode_member(const MemberInfo& info, const Member& member, pb::MemberInfo& to) {
    to.set_id(raw(info.id));
    to.set_name(info.name);
    to.set_peer(info.peer);
    to.set_client(info.client);
    to.set_voter(!member.learner);
    to.set_promote(member.promote);
    to.set_priority(member.priority);
    proto::set_id(*to.mutable_incarnation(), info.incarnation);
}

/// Returns true if the members can decode a configuration entry that lists `info`.
bool fits_into_entry(const MemberInfo& info) {
    Configuration membership;
    membership.current.push_back({.id = info.id});
    return decode_cluster_config(Index{}, encode_cluster_config(membership, {{info.id, info}})).has_value();
}

/// Validates the id, name and addresses of one requested member. An address of a `current` member remains valid.
std::optional<Error> validate_member(const MemberInfo& info, const MemberInfos& current) {
    std::string label = info.name.empty() ? fmt::format("member {}", info.id) : info.name;
    if (info.id == NodeId{}) return error(Errc::bad_input, label + ": the member ID is missing");
    if (!conf::is_valid_name(info.name))
        return error(Errc::bad_input, fmt::format("invalid member name `{}`", info.name),
                     "use up to 63 letters, digits, `.`, `_` and `-`, starting with a letter or digit");
    if (!fits_into_entry(info)) return error(Errc::bad_input, label + ": an address is too long");

    for (const std::string* address : {&info.peer, &info.client}) {
        if (!conf::parse_host_port(*address))
            return error(Errc::bad_input, fmt::format("{}: `{}` is not a valid HOST:PORT address", label, *address));
        const bool is_in_use = std::ranges::any_of(current, [&](const auto& entry) {
            return entry.second.peer == *address || entry.second.client == *address;
        });
        if (auto usable = conf::check_member_address(label, *address); !usable && !is_in_use) return usable.error();
    }
    return std::nullopt;
}

}  // namespace

MemberRequests::MemberRequests(Context& context, Replica& replica, const state::State& state, Peers& peers,
                               Clients& clients, const DiskMonitor& disk)
    : Component(context), replica_(replica), state_(state), peers_(peers), clients_(clients), disk_(disk) {}

void MemberRequests::handle_list(const Requester& from, const pb::Request& request) {
    pb::Response response;
    pb::MemberList& list = *response.mutable_member_list();
    fill(list);
    if (const ClusterConfig* before = replica_.config_history().at(Index{request.list_members().since()}))
        for (const Member& member : before->membership.current)
            encode_member(before->infos.at(member.id), member, *list.add_before());
    send_response(clients_, from, response);
}

void MemberRequests::handle_genesis(const Requester& from, const pb::Request&) {
    pb::Response response;
    response.mutable_genesis()->set_manifest(snapshot::encode_genesis(context_.dir.genesis));
    send_response(clients_, from, response);
}

// Ids are never reused, so former members count too.
NodeId MemberRequests::next_id() const { return replica_.core().max_member_id() + 1; }

void MemberRequests::fill(pb::MemberList& list) const {
    const ClusterConfig& active = replica_.config_history().active();
    bool joint = active.membership.is_joint();
    const auto& target = joint ? active.membership.incoming : active.membership.current;

    list.set_config_index(raw(active.index));
    list.set_joint(joint);
    const bool is_committed = replica_.config_history().committed().index == active.index;
    list.set_settled(!joint && is_committed && !replica_.core().is_checking_writes());

    for (const Member& member : target) encode_member(active.infos.at(member.id), member, *list.add_members());
    for (const Member& member : active.membership.current)
        if (joint && std::ranges::count(target, member.id, &Member::id) == 0) list.add_leaving(raw(member.id));

    list.set_next_id(raw(next_id()));
    list.set_leader(raw(replica_.core().leader()));
    list.set_max_members(context_.dir.genesis.max_members);
}

void MemberRequests::handle_change(const Requester& from, const pb::Request& request) {
    const pb::ChangeMembers& params = request.change_members();
    PendingChange pending;
    pending.from = from;
    pending.expected_index = Index{params.expected_config_index()};

    if (pending_) return refuse(from, error_of(raft::ChangeRefusal::in_progress));
    if (auto err = parse_target(params, pending)) return refuse(from, *err);
    pending.dry_run = params.dry_run();

    // Refuse at once if waiting cannot help. A dry run goes on, because its plan shows the step that fails.
    auto blocker = find_blocker(pending);
    if (blocker && !blocker->is_transient && !pending.dry_run) return refuse(from, blocker->cause);

    // Probe each new member for its incarnation. The change continues when the last probe has finished.
    std::vector<std::pair<NodeId, std::string>> unknown;
    for (const auto& [id, info] : pending.infos)
        if (info.incarnation == Incarnation{}) unknown.emplace_back(id, info.peer);
    if (unknown.empty()) return pending.dry_run ? send_plan(pending) : try_to_begin(std::move(pending));
    for (const auto& [id, address] : unknown) pending.probes.insert(peers_.probe(id, address));
    pending_ = std::move(pending);
}

Result<void> MemberRequests::begin_change(const pb::ChangeMembers& params) {
    if (pending_) return error(Errc::unavailable, "another membership change is in progress");
    PendingChange pending;
    pending.expected_index = Index{params.expected_config_index()};
    if (auto err = parse_target(params, pending)) return *err;
    if (auto blocker = find_blocker(pending)) return blocker->cause;
    begin(std::move(pending));
    return {};
}

/// Parses the target membership into `pending`. Existing members must keep their incarnations, and names and
/// addresses must be unique.
std::optional<Error> MemberRequests::parse_target(const pb::ChangeMembers& params, PendingChange& pending) const {
    const MemberInfos& current = replica_.config_history().active().infos;
    std::set<std::string> seen;
    for (const pb::MemberInfo& from : params.target()) {
        MemberInfo info{.id = NodeId{from.id()},
                        .name = from.name(),
                        .peer = from.peer(),
                        .client = from.client(),
                        .incarnation = proto::get_id(from.incarnation()),
                        .learner = !from.voter(),
                        .priority = static_cast<uint8_t>(from.priority())};

        if (auto err = validate_member(info, current)) return err;
        if (from.priority() > 255)
            return error(Errc::bad_input, info.name + ": the priority must be between 0 and 255");

        // Names and addresses must be unique among the voters and among the learners, so a learner may have those of a
        // voter that it is to replace. A learner that is promoted automatically counts as a voter.
        const bool votes = !info.learner || from.promote();
        for (const std::string& text : {info.name, info.peer, info.client})
            if (!seen.insert((votes ? "voter " : "learner ") + text).second)
                return error(Errc::bad_input, fmt::format("`{}` appears twice in the requested membership", text));

        // An existing member keeps its data directory. A new member needs an ID that has never been used.
        auto before = current.find(info.id);
        if (before != current.end()) {
            bool id_reused = info.incarnation != Incarnation{} && info.incarnation != before->second.incarnation;
            if (id_reused)
                return error(Errc::conflict,
                             info.name + " has a different data directory than the existing member with that ID",
                             "to replace a lost disk, run raftctl member replace " + info.name);
            info.incarnation = before->second.incarnation;
        } else if (info.id < next_id()) {
            return error_of(raft::ChangeRefusal::id_reused);
        } else if (raw(info.id) > raw(next_id()) + kIdGapMax) {  // large gaps could exhaust the ids
            return error(Errc::bad_input, fmt::format("{}: member ID {} is too far above the next free ID ({})",
                                                      info.name, info.id, next_id()));
        }

        pending.target.current.push_back({info.id, info.learner, from.promote() && info.learner, info.priority});
        pending.infos.emplace(info.id, std::move(info));
    }

    std::ranges::sort(pending.target.current, {}, &Member::id);
    if (pending.infos.size() != pending.target.current.size())
        return error(Errc::bad_input, "a member ID appears twice in the requested membership");
    return check_member_limit(pending.infos);
}

/// Enforces --max-members. Counts names rather than ids, because a member and its replacement share a name.
std::optional<Error> MemberRequests::check_member_limit(const MemberInfos& target) const {
    const uint32_t max = context_.dir.genesis.max_members;
    auto names_of = [](const MemberInfos& infos) {
        std::set<std::string> names;
        for (const auto& [id, info] : infos) names.insert(info.name);
        return names.size();
    };
    size_t names = names_of(target);
    // A cluster that is already above the limit may still make changes that do not add a name.
    if (max == 0 || names <= max || names <= names_of(replica_.config_history().active().infos)) return std::nullopt;
    return error(Errc::conflict,
                 fmt::format("cannot grow to {} members: the cluster was created with --max-members {}", names, max),
                 "remove a member first with raftctl member remove");
}

/// Classifies the current members by their connections and their latest responses.
MemberRequests::MemberHealth MemberRequests::assess_members() const {
    MemberHealth health;
    health.inputs.ids_used_upto = replica_.core().max_member_id();

    // A member whose only problem is a full disk still counts as up, although it cannot accept appends.
    const auto add_by_flags = [&](NodeId id, uint32_t flags) {
        if (const char* problem = describe_problem(flags)) health.problems[id] = problem;
        const uint32_t unfit = flags & proto::kTrailerCannotLead;
        if (unfit == proto::kTrailerDiskFull) health.inputs.full.insert(id);
        if (unfit == proto::kTrailerDiskFull || unfit == 0) health.inputs.up.insert(id);
    };

    add_by_flags(context_.dir.identity.id, disk_.unfit_flags());
    for (const auto& follower : replica_.core().status().followers) {
        const auto& trailer = peers_.trailer(follower.id);
        if (!peers_.is_connected(follower.id))
            health.problems[follower.id] = "is not connected to the leader";
        else if (context_.now - follower.last_contact >= context_.options.settings.raft.election_timeout)
            health.problems[follower.id] = "does not respond";
        else if (follower.regressed)
            health.problems[follower.id] = "has lost entries that it had acknowledged";
        else
            add_by_flags(follower.id, trailer ? trailer->flags : 0);
    }
    return health;
}

std::string MemberRequests::name_of(const PendingChange& pending, NodeId id) const {
    const auto it = pending.infos.find(id);
    return it != pending.infos.end() ? it->second.name : context_.name_of(id);
}

/// Adds the known problems of `suspects` to the message of `err`. If there are any, the hint names the first
/// impaired member.
Error MemberRequests::explain(Error err, const PendingChange& pending, const MemberHealth& health,
                              const std::vector<NodeId>& suspects) const {
    std::string first;
    for (NodeId id : suspects) {
        const auto problem = health.problems.find(id);
        if (problem == health.problems.end()) continue;
        err.message += (first.empty() ? ": " : ", ") + name_of(pending, id) + " " + problem->second;
        if (first.empty()) first = name_of(pending, id);
    }

    if (!first.empty())
        err.hint = fmt::format(
            "start or repair {0} (run raftctl why for details) and try again; if it is lost, run raftctl "
            "member replace {0}",
            first);
    return err;
}

/// Returns an error if the change depends on members that are known to be unable to write. The core has less
/// information: it does not see closed connections or distinguish a full disk from a broken one.
std::optional<Error> MemberRequests::check_health(const PendingChange& pending, const MemberHealth& health) const {
    // The change passes through a joint configuration, which needs a majority of both the old and the new voters.
    const Configuration& present = replica_.config_history().active().membership;
    const auto missing =
        missing_voters({.current = pending.target.current, .incoming = present.current}, health.inputs.up);
    if (!missing.empty()) return explain(error_of(raft::ChangeRefusal::would_lose_quorum), pending, health, missing);

    // The core would postpone the promotion of an impaired learner indefinitely, so report the cause now.
    const bool can_append = missing_voters(present, accepting_members(health.inputs)).empty();
    for (const Member& member : pending.target.current) {
        const Member* before = raft::find_member(present, member.id);
        const bool starts_promotion = member.promote && before != nullptr && !before->promote;
        if (!starts_promotion || !peers_.is_connected(member.id)) continue;
        if (!health.inputs.up.contains(member.id) || (can_append && health.inputs.full.contains(member.id)))
            return explain(error(Errc::conflict, "cannot promote a learner that cannot accept appends"), pending,
                           health, {member.id});
    }
    return std::nullopt;
}

std::optional<MemberRequests::Blocker> MemberRequests::find_blocker(const PendingChange& pending) const {
    using raft::ChangeRefusal;

    // Report the core's refusals as they are, except for those about the members' health, which can be explained better
    // here.
    const std::optional<ChangeRefusal> refusal = replica_.core().check_change(pending.target);
    if (refusal && refusal != ChangeRefusal::would_lose_quorum && refusal != ChangeRefusal::would_stop_appends)
        return Blocker{error_of(*refusal),
                       refusal == ChangeRefusal::not_caught_up || refusal == ChangeRefusal::no_commit_in_term};

    const MemberHealth health = assess_members();
    if (auto err = check_health(pending, health)) return Blocker{.cause = *err, .is_transient = true};
    if (refusal)
        return Blocker{.cause = explain(error_of(*refusal), pending, health, raft::voters_of(pending.target)),
                       .is_transient = true};

    if (pending.expected_index != replica_.config_history().active().index)
        return Blocker{.cause = error(Errc::conflict,
                                      fmt::format("the membership changed concurrently: expected configuration {}, "
                                                  "but the current one is {}",
                                                  pending.expected_index, replica_.config_history().active().index),
                                      kRetryHint),
                       .is_transient = false};
    return std::nullopt;
}

/// Starts the change unless it is blocked. A transient blocker is rechecked for one election timeout, which
/// is long enough for every live member to respond.
void MemberRequests::try_to_begin(PendingChange pending) {
    auto blocker = find_blocker(pending);
    if (!blocker) return begin(std::move(pending));

    if (pending.expires_at == kNever)
        pending.expires_at = context_.now + context_.options.settings.raft.election_timeout;
    if (!blocker->is_transient || context_.now >= pending.expires_at) return refuse(pending.from, blocker->cause);
    pending_ = std::move(pending);
}

void MemberRequests::begin_turn() {
    while (auto result = peers_.take_probe_result()) on_probe_result(*result);
    if (!pending_ || !pending_->probes.empty()) return;
    // Proposed addresses last for one turn, and the write check may end in any turn.
    if (pending_->first_entry) return replica_.config_history().set_proposed(pending_->infos);
    try_to_begin(*std::exchange(pending_, std::nullopt));
}

/// Handles the result of probing a new member. The pending change is refused if that member is unreachable or outdated,
/// and continues after the last probe.
void MemberRequests::on_probe_result(const Peers::ProbeResult& probe) {
    // Ignore probes that belong to an earlier, refused change.
    if (!pending_ || pending_->probes.erase(probe.number) == 0) return;

    auto found = pending_->infos.find(probe.id);
    if (!probe.remote && pending_->dry_run) pending_->absent.insert(probe.id);
    // A new member that does not answer cancels the change. A dry run only counts that member as down.
    if (!probe.remote && !pending_->dry_run) {
        PendingChange failed = std::move(*pending_);
        pending_.reset();
        const auto& [reason, hint] = probe.failure;
        return refuse(failed.from,
                      error(Errc::unreachable,
                            fmt::format("{} at {}: {}; the membership was not changed", found->second.name,
                                        found->second.peer, reason),
                            hint.empty() ? "start the new member there first, and check the address" : hint));
    }

    // An outdated member would store the log and could become a voter before it exits at the entry of the raise.
    const uint32_t required_level = required_feature_level(state_.feature_level());
    if (probe.remote && probe.remote->feature_level < required_level) {
        const PendingChange failed = *std::exchange(pending_, std::nullopt);
        return refuse(failed.from,
                      error(Errc::conflict,
                            fmt::format("{} supports only the feature levels up to {}, but the cluster needs level {}; "
                                        "the membership was not changed",
                                        name_of(failed, probe.id), probe.remote->feature_level, required_level),
                            "start the new member with the version that the other members run"));
    }

    if (probe.remote) found->second.incarnation = probe.remote->incarnation;
    if (!pending_->probes.empty()) return;
    PendingChange ready = *std::exchange(pending_, std::nullopt);
    if (ready.dry_run) return send_plan(ready);
    try_to_begin(std::move(ready));
}

/// Responds to a dry run with the steps of the change, including the quorum and fault tolerance of each. If
/// the change would be refused, the last step is the step that fails.
void MemberRequests::send_plan(const PendingChange& pending) {
    MemberHealth health = assess_members();
    const ClusterConfig& active = replica_.config_history().active();

    for (const auto& [id, info] : pending.infos)
        if (!active.infos.contains(id) && !pending.absent.contains(id)) health.inputs.up.insert(id);
    Plan planned = plan_change(active.membership, pending.target, health.inputs);

    pb::Response response;
    pb::MemberPlan& proto_plan = *response.mutable_member_plan();
    proto_plan.set_config_index(raw(active.index));
    for (const PlanStep& step : planned.steps) {
        static constexpr const char* kKinds[] = {"add_learners", "joint", "leave_joint", "settle"};
        pb::MemberPlanStep& to = *proto_plan.add_steps();
        to.set_kind(kKinds[static_cast<size_t>(step.kind)]);
        to.set_failures(static_cast<uint32_t>(step.tolerated_failures));
        auto names = [&](const std::vector<Member>& voter_set) {
            std::string text;
            for (const Member& member : voter_set)
                text += (text.empty() ? "" : " ") + name_of(pending, member.id) + (member.learner ? "(learner)" : "");
            return text;
        };
        to.set_members(names(step.after.current) +
                       (step.after.is_joint() ? " -> " + names(step.after.incoming) : std::string()));
        for (const auto& voter_set : step.voter_sets)
            to.add_needs(fmt::format("{} of {}", voter_set.majority, voter_set.voters));
    }

    if (planned.rejection) {
        proto_plan.set_refused(
            explain(error_of(planned.rejection->reason), pending, health, planned.rejection->missing).message);
        for (NodeId id : planned.rejection->missing) proto_plan.add_missing(name_of(pending, id));
    }
    send_response(clients_, pending.from, response);
}

/// Passes the change to the core. The response follows in end_turn().
void MemberRequests::begin(PendingChange pending) {
    context_.log(LogLevel::info, "members_change")("expected", raw(pending.expected_index))("wanted",
                                                                                            pending.infos.size());
    replica_.config_history().set_proposed(pending.infos);
    replica_.step(context_.now, raft::ev::ProposeMembership{pending.target});
    pending.first_entry = replica_.core().next_id();
    pending.expires_at = kNever;  // the core limits the wait from here on
    pending_ = std::move(pending);
}

void MemberRequests::end_turn() {
    const raft::Core& core = replica_.core();
    if (!pending_ || !pending_->first_entry || core.is_checking_writes()) return;

    const PendingChange finished = *std::exchange(pending_, std::nullopt);
    if (core.role() != raft::Role::leader || core.term() != finished.first_entry->term)
        return refuse(finished.from, error_of(raft::ChangeRefusal::not_leader));
    // The core appends a configuration only if the write check has succeeded.
    if (replica_.config_history().active().index < finished.first_entry->index) {
        const Error err = explain_failed_check(finished);
        context_.log(LogLevel::warn, "members_change_failed")("message", err.message);
        return refuse(finished.from, err);
    }

    pb::Response response;
    fill(*response.mutable_member_list());
    send_response(clients_, finished.from, response);
}

/// Returns the error for a change that the core dropped because its write check timed out.
Error MemberRequests::explain_failed_check(const PendingChange& pending) const {
    MemberHealth health = assess_members();
    const raft::Status view = replica_.core().status();
    const auto note_progress = [&](NodeId id, Index synced) {
        if (synced < pending.first_entry->index) health.problems.emplace(id, "did not sync a test entry in time");
    };
    note_progress(context_.dir.identity.id, view.durable);
    for (const auto& follower : view.followers) note_progress(follower.id, follower.match);

    // If the test entry is committed, the old voters are not the cause.
    Configuration needed = pending.target;
    if (view.commit < pending.first_entry->index) needed.incoming = view.membership.members.current;
    return explain(
        error(Errc::conflict, "the membership was not changed because the voters failed a write check", kRetryHint),
        pending, health, raft::voters_of(needed));
}

void MemberRequests::handle_transfer(const Requester& from, const pb::Request& request) {
    const NodeId to{request.transfer_leader().to()};
    if (!context_.members.contains(to) || context_.members.at(to).learner)
        return refuse(from, error(Errc::bad_input, fmt::format("member {} is not a voter in this cluster", to)));
    if (to != context_.dir.identity.id) replica_.step(context_.now, raft::ev::TransferLeadership{to});
    pb::Response response;
    response.mutable_transfer_started();
    send_response(clients_, from, response);
}

void MemberRequests::refuse(const Requester& from, const Error& err) {
    daemon::send_error(clients_, from, err, replica_.core().leader());
}

bool MemberRequests::check_invariants() const {
    if (!pending_) return true;
    const bool is_probing = !pending_->probes.empty();
    const bool is_blocked = pending_->expires_at != kNever;
    const bool is_checking_writes = pending_->first_entry.has_value();
    CHECK_EQ(is_probing + is_blocked + is_checking_writes, 1);
    CHECK_IMPLIES(pending_->dry_run, is_probing);
    CHECK_IMPLIES(!pending_->absent.empty(), pending_->dry_run);
    CHECK_EQ(pending_->infos.size(), pending_->target.current.size());
    return true;
}

}  // namespace raftd::daemon
