#include "daemon/clients/member_requests.h"

#include <algorithm>
#include <set>

#include "conf/units.h"
#include "proto/control.pb.h"
#include "raft/quorum.h"

namespace raftd::daemon {
namespace {

constexpr uint64_t kIdsPassedOverMax = 1000;

const char* const kRetryHint = "raftctl member list shows the members as they are; try again";

std::string text_of(NodeId id) { return std::to_string(raw(id)); }

Error error_of(raft::Refusal refusal) {
    using raft::Refusal;
    switch (refusal) {
        case Refusal::not_leading: return error(Errc::unavailable, "this member doesn't lead", kRetryHint);
        case Refusal::no_own_commit:
            return error(Errc::unavailable, "the leader is new and has nothing committed yet", kRetryHint);
        case Refusal::in_progress:
            return error(Errc::conflict, Reason::change_in_progress,
                         "another change of the members is under way",
                         "raftctl wait members-stable, then try again");
        case Refusal::would_lose_quorum:
            return error(
                Errc::conflict, Reason::would_lose_quorum,
                "fewer than a majority of the voters could write, so the cluster would stop",
                "raftctl status shows which members are down or behind; try again when they have caught up");
        case Refusal::would_stop_appends:
            return error(Errc::conflict, "appends would depend on a member that cannot accept them",
                         "raftctl why shows the cause; correct it and try again");
        case Refusal::not_caught_up:
            return error(Errc::unavailable, "a member that is to vote isn't caught up yet",
                         "add it as a learner first; it becomes a voter by itself once it has caught up");
        case Refusal::id_used:
            return error(Errc::conflict, Reason::member_id_reused,
                         "an id that a former member had can't be given again",
                         "raftctl member add takes the next free id by itself");
        case Refusal::too_many:
            return error(Errc::bad_input, "more members than a cluster may have (9 voters, 16 in all)");
        case Refusal::malformed:
            return error(Errc::bad_input, "no voter would be left, or a member is there twice",
                         "raftctl stop && raftctl destroy removes a whole cluster");
    }
    return error(Errc::failed, "refused");
}

/// Describes the most serious problem in a member's trailer flags. Returns nullptr if there is none.
const char* describe_problem(uint32_t flags) {
    if ((flags & proto::kTrailerRemoved) != 0) return "cannot write because its data directory was removed";
    if ((flags & proto::kTrailerStalled) != 0) return "has a disk that does not complete writes";
    if ((flags & proto::kTrailerDamaged) != 0) return "is repairing a corrupt log";
    if ((flags & proto::kTrailerStopping) != 0) return "is shutting down";
    if ((flags & proto::kTrailerFull) != 0) return "has too little disk space";
    return nullptr;
}

void put_info(const MemberInfo& info, const Member& member, pb::MemberInfo& to) {
    to.set_id(raw(info.id));
    to.set_name(info.name);
    to.set_peer(info.peer);
    to.set_client(info.client);
    to.set_voter(!member.learner);
    to.set_promote(member.promote);
    to.set_priority(member.priority);
    to.mutable_incarnation()->set_high(info.incarnation.high);
    to.mutable_incarnation()->set_low(info.incarnation.low);
}

/// What is wrong with one member of a target, whatever the others are.
std::optional<Error> check_one(const MemberInfo& info) {
    std::string who = info.name.empty() ? "member " + text_of(info.id) : info.name;
    if (info.id == NodeId{}) return error(Errc::bad_input, who + ": an id is missing");
    if (!conf::valid_name(info.name))
        return error(Errc::bad_input, "`" + info.name + "` can't be a member's name",
                     "letters, digits, - and _, at most 63, beginning with a letter");
    for (const std::string* address : {&info.peer, &info.client})
        if (!conf::parse_host_port(*address))
            return error(Errc::bad_input, who + ": `" + *address + "` is not HOST:PORT");
    return std::nullopt;
}

}  // namespace

MemberChanges::MemberChanges(Context& context, Replica& replica, Peers& peers, Clients& clients,
                             const DiskWatch& disk)
    : Part(context), context_(context), replica_(replica), peers_(peers), clients_(clients), disk_(disk) {}

void MemberChanges::list(const Requester& from, const pb::Request& request) {
    pb::Answer said;
    pb::MemberList& list = *said.mutable_member_list();
    fill(list);
    if (const Configuration* before = replica_.members().at(Index{request.list_members().since()}))
        for (const Member& member : before->membership.now)
            put_info(before->infos.at(member.id), member, *list.add_before());
    answer(clients_, from, said);
}

void MemberChanges::genesis(const Requester& from, const pb::Request&) {
    pb::Answer said;
    said.mutable_genesis()->set_manifest(snapshot::encode_manifest(context_.dir.manifest));
    answer(clients_, from, said);
}

// Above every id that was ever used, not only above those of the present members.
NodeId MemberChanges::next_id() const { return replica_.core().ids_used_upto() + 1; }

void MemberChanges::fill(pb::MemberList& list) const {
    const Configuration& now = replica_.members().in_force();
    bool joint = now.membership.joint();
    const auto& wanted = joint ? now.membership.next : now.membership.now;
    list.set_config_index(raw(now.index));
    list.set_joint(joint);
    const bool is_committed = replica_.members().settled().index == now.index;
    list.set_settled(!joint && is_committed && !replica_.core().is_checking_writes());
    for (const Member& member : wanted) put_info(now.infos.at(member.id), member, *list.add_members());
    for (const Member& member : now.membership.now) {
        auto stays = [&](const Member& other) { return other.id == member.id; };
        if (joint && std::none_of(wanted.begin(), wanted.end(), stays)) list.add_leaving(raw(member.id));
    }
    list.set_next_id(raw(next_id()));
    list.set_leader(raw(replica_.core().leader()));
    list.set_max_members(context_.dir.manifest.max_members);
}

void MemberChanges::change(const Requester& from, const pb::Request& request) {
    const pb::ChangeMembers& wanted = request.change_members();
    Pending pending;
    pending.from = from;
    pending.expected = Index{wanted.expected_config_index()};
    if (pending_) return refuse(from, error_of(raft::Refusal::in_progress));
    if (auto wrong = take_target(wanted, pending)) return refuse(from, *wrong);
    pending.dry_run = wanted.dry_run();
    auto objection = why_not(pending);
    if (objection && !objection->passing && !pending.dry_run) return refuse(from, objection->why);
    std::vector<std::pair<NodeId, std::string>> unknown;
    for (const auto& [id, info] : pending.infos)
        if (info.incarnation == Incarnation{}) unknown.emplace_back(id, info.peer);
    if (unknown.empty()) return pending.dry_run ? tell_plan(pending) : try_to_begin(std::move(pending));
    for (const auto& [id, address] : unknown) pending.probes.insert(peers_.probe(id, address));
    pending_ = std::move(pending);
}

/// Reads the target members. A present member keeps its incarnation; names and addresses are unique.
std::optional<Error> MemberChanges::take_target(const pb::ChangeMembers& wanted, Pending& into) const {
    const MemberInfos& known = replica_.members().in_force().infos;
    std::set<std::string> taken;
    for (const pb::MemberInfo& from : wanted.target()) {
        MemberInfo info{.id = NodeId{from.id()},
                        .name = from.name(),
                        .peer = from.peer(),
                        .client = from.client(),
                        .incarnation = {from.incarnation().high(), from.incarnation().low()},
                        .learner = !from.voter(),
                        .priority = static_cast<uint8_t>(from.priority())};
        if (auto wrong = check_one(info)) return wrong;
        if (from.priority() > 255) return error(Errc::bad_input, info.name + ": a priority is 0 to 255");
        // A learner may have the name and the addresses of a voter that it is to replace. One that is
        // promoted automatically would become a second voter of that name.
        const bool votes = !info.learner || from.promote();
        for (const std::string& text : {info.name, info.peer, info.client})
            if (!taken.insert((votes ? "voter " : "learner ") + text).second)
                return error(Errc::bad_input, "`" + text + "` is given twice among the wanted members");
        auto before = known.find(info.id);
        if (before != known.end()) {
            bool other = info.incarnation != Incarnation{} && info.incarnation != before->second.incarnation;
            if (other)
                return error(Errc::conflict,
                             info.name + " is another data directory than the member of that id",
                             "a lost disk is replaced by a new member: raftctl member replace " + info.name);
            info.incarnation = before->second.incarnation;
        } else if (info.id < next_id()) {
            return error_of(raft::Refusal::id_used);
        } else if (raw(info.id) >
                   raw(next_id()) + kIdsPassedOverMax) {  // ids are never used again: they would run out
            return error(Errc::bad_input, info.name + ": the id " + text_of(info.id) + " is too far above " +
                                              text_of(next_id()) + ", the next free one");
        }
        into.target.now.push_back({info.id, info.learner, from.promote() && info.learner, info.priority});
        into.infos.emplace(info.id, std::move(info));
    }
    std::sort(into.target.now.begin(), into.target.now.end(),
              [](const Member& a, const Member& b) { return a.id < b.id; });
    if (into.infos.size() != into.target.now.size())
        return error(Errc::bad_input, "an id is given twice among the wanted members");
    return too_many(into.infos);
}

/// Names are counted, not ids: while a member is being replaced there are two of its name.
std::optional<Error> MemberChanges::too_many(const MemberInfos& wanted) const {
    const uint32_t max = context_.dir.manifest.max_members;
    auto names_of = [](const MemberInfos& infos) {
        std::set<std::string> names;
        for (const auto& [id, info] : infos) names.insert(info.name);
        return names.size();
    };
    size_t names = names_of(wanted);
    if (max == 0 || names <= max || names <= names_of(replica_.members().in_force().infos))
        return std::nullopt;
    return error(Errc::conflict,
                 std::to_string(names) +
                     " members are more than this cluster may have: it was made with "
                     "--max-members " +
                     std::to_string(max),
                 "raftctl member remove makes room for another one");
}

/// Classifies the current members by their connections and their latest responses.
MemberChanges::Abilities MemberChanges::assess_members() const {
    Abilities known;
    known.given.ids_used_upto = replica_.core().ids_used_upto();
    const auto add_by_flags = [&](NodeId id, uint32_t flags) {
        if (const char* problem = describe_problem(flags)) known.problems[id] = problem;
        const uint32_t unfit = flags & proto::kTrailerUnfit;
        if (unfit == proto::kTrailerFull) known.given.full.insert(id);
        if (unfit == proto::kTrailerFull || unfit == 0) known.given.up.insert(id);
    };
    add_by_flags(context_.dir.identity.id, disk_.unfit_flags());
    for (const auto& follower : replica_.core().view().followers) {
        const auto& trailer = peers_.trailer(follower.id);
        if (!peers_.linked(follower.id))
            known.problems[follower.id] = "is not connected to the leader";
        else if (context_.now - follower.heard_at >= context_.options.settings.raft.election_timeout)
            known.problems[follower.id] = "does not respond";
        else if (follower.regressed)
            known.problems[follower.id] = "has lost entries that it had acknowledged";
        else
            add_by_flags(follower.id, trailer ? trailer->flags : 0);
    }
    return known;
}

std::string MemberChanges::name_of(const Pending& pending, NodeId id) const {
    const auto wanted = pending.infos.find(id);
    return wanted != pending.infos.end() ? wanted->second.name : context_.name_of(id);
}

/// Adds the known problems of `suspects` to the message of `why`. If there are any, the hint names the first
/// impaired member.
Error MemberChanges::explain(Error why, const Pending& pending, const Abilities& known,
                             const std::vector<NodeId>& suspects) const {
    std::string first;
    for (NodeId id : suspects) {
        const auto problem = known.problems.find(id);
        if (problem == known.problems.end()) continue;
        why.what += (first.empty() ? ": " : ", ") + name_of(pending, id) + " " + problem->second;
        if (first.empty()) first = name_of(pending, id);
    }
    if (!first.empty())
        why.hint = "start or repair " + first +
                   " (raftctl why shows how) and try again; if it is lost, run raftctl member replace " +
                   first;
    return why;
}

/// Returns an error if the change depends on members that are known to be unable to write. The core has less
/// information: it does not see closed connections or distinguish a full disk from a broken one.
std::optional<Error> MemberChanges::check_ability(const Pending& pending, const Abilities& known) const {
    const Membership& present = replica_.members().in_force().membership;
    const auto missing = missing_voters({pending.target.now, present.now, false}, known.given.up);
    if (!missing.empty()) return explain(error_of(raft::Refusal::would_lose_quorum), pending, known, missing);
    // The core would postpone the promotion of an impaired learner indefinitely, so report the cause now.
    const bool can_append = missing_voters(present, accepting_members(known.given)).empty();
    for (const Member& member : pending.target.now) {
        const Member* before = raft::member_of(present, member.id);
        if (!member.promote || before == nullptr || before->promote || !peers_.linked(member.id)) continue;
        if (!known.given.up.contains(member.id) || (can_append && known.given.full.contains(member.id)))
            return explain(error(Errc::conflict, "cannot promote a learner that cannot accept appends"),
                           pending, known, {member.id});
    }
    return std::nullopt;
}

std::optional<MemberChanges::Objection> MemberChanges::why_not(const Pending& pending) const {
    using raft::Refusal;
    const std::optional<Refusal> refusal = replica_.core().may_change(pending.target);
    if (refusal && refusal != Refusal::would_lose_quorum && refusal != Refusal::would_stop_appends)
        return Objection{error_of(*refusal),
                         refusal == Refusal::not_caught_up || refusal == Refusal::no_own_commit};
    const Abilities known = assess_members();
    if (auto unable = check_ability(pending, known)) return Objection{*unable, true};
    if (refusal)
        return Objection{explain(error_of(*refusal), pending, known, raft::voters_of(pending.target)), true};
    if (pending.expected != replica_.members().in_force().index)
        return Objection{error(Errc::conflict,
                               "the members changed meanwhile: configuration " +
                                   std::to_string(raw(pending.expected)) + " was expected, " +
                                   std::to_string(raw(replica_.members().in_force().index)) + " is in force",
                               kRetryHint),
                         false};
    return std::nullopt;
}

/// An objection that may pass gets one election timeout to do so: a live member is heard within it.
void MemberChanges::try_to_begin(Pending pending) {
    auto objection = why_not(pending);
    if (!objection) return begin(std::move(pending));
    if (pending.give_up_at == kNever)
        pending.give_up_at = context_.now + context_.options.settings.raft.election_timeout;
    if (!objection->passing || context_.now >= pending.give_up_at)
        return refuse(pending.from, objection->why);
    pending_ = std::move(pending);
}

void MemberChanges::begin_turn() {
    while (auto ended = peers_.take_probed()) probed(*ended);
    if (!pending_ || !pending_->probes.empty()) return;
    // Proposed addresses last for one turn, and the write check may end in any turn.
    if (pending_->first_entry) return replica_.members().propose(pending_->infos);
    Pending again = std::move(*pending_);
    pending_.reset();
    try_to_begin(std::move(again));
}

void MemberChanges::probed(const Peers::Probed& probed) {
    // A probe for an earlier change, since refused, says nothing about this one.
    if (!pending_ || pending_->probes.erase(probed.number) == 0) return;
    auto found = pending_->infos.find(probed.id);
    if (!probed.incarnation && pending_->dry_run) pending_->absent.insert(probed.id);
    if (!probed.incarnation && !pending_->dry_run) {
        Pending failed = std::move(*pending_);
        pending_.reset();
        const auto& [what, hint] = probed.failure;
        return refuse(failed.from,
                      error(Errc::unreachable,
                            found->second.name + " at " + found->second.peer + ": " + what +
                                "; the members were not changed",
                            hint.empty() ? "start the new member there first, and check the address" : hint));
    }
    if (probed.incarnation) found->second.incarnation = *probed.incarnation;
    if (!pending_->probes.empty()) return;
    Pending whole = std::move(*pending_);
    pending_.reset();
    if (whole.dry_run) return tell_plan(whole);
    try_to_begin(std::move(whole));
}

/// Answers with the steps that the change would take, and what each needs and survives. The last one may be
/// one that can't be taken.
void MemberChanges::tell_plan(const Pending& pending) {
    Abilities known = assess_members();
    const Configuration& now = replica_.members().in_force();
    for (const auto& [id, info] : pending.infos)
        if (!now.infos.contains(id) && !pending.absent.contains(id)) known.given.up.insert(id);
    Plan made = plan(now.membership, pending.target, known.given);
    pb::Answer answer_to;
    pb::MemberPlan& told = *answer_to.mutable_member_plan();
    told.set_config_index(raw(now.index));
    for (const PlanStep& step : made.steps) {
        static constexpr const char* kKinds[] = {"add_learners", "joint", "leave_joint", "settle"};
        pb::MemberPlanStep& to = *told.add_steps();
        to.set_kind(kKinds[static_cast<size_t>(step.kind)]);
        to.set_failures(static_cast<uint32_t>(step.any_failures));
        auto names = [&](const std::vector<Member>& half) {
            std::string text;
            for (const Member& member : half)
                text += (text.empty() ? "" : " ") + name_of(pending, member.id) +
                        (member.learner ? "(learner)" : "");
            return text;
        };
        to.set_members(names(step.after.now) +
                       (step.after.joint() ? " -> " + names(step.after.next) : std::string()));
        for (const auto& half : step.halves)
            to.add_needs(std::to_string(half.majority) + " of " + std::to_string(half.voters));
    }
    if (made.refused) {
        told.set_refused(explain(error_of(made.refused->why), pending, known, made.refused->missing).what);
        for (NodeId id : made.refused->missing) told.add_missing(name_of(pending, id));
    }
    answer(clients_, pending.from, answer_to);
}

/// Passes the change to the core. The response follows in end_turn().
void MemberChanges::begin(Pending pending) {
    context_.log(LogLevel::info, "members_change")("expected", raw(pending.expected))("wanted",
                                                                                      pending.infos.size());
    replica_.members().propose(pending.infos);
    replica_.step(context_.now, raft::ev::ProposeMembership{pending.target});
    pending.first_entry = replica_.core().next_id();
    pending.give_up_at = kNever;  // the core limits the wait from here on
    pending_ = std::move(pending);
}

void MemberChanges::end_turn() {
    const raft::Core& core = replica_.core();
    if (!pending_ || !pending_->first_entry || core.is_checking_writes()) return;
    const Pending ended = *std::exchange(pending_, std::nullopt);
    if (core.role() != raft::Role::leader || core.term() != ended.first_entry->term)
        return refuse(ended.from, error_of(raft::Refusal::not_leading));
    if (replica_.members().in_force().index < ended.first_entry->index) {
        const Error why = explain_failed_check(ended);
        context_.log(LogLevel::warn, "members_change_failed")("why", why.what);
        return refuse(ended.from, why);
    }
    pb::Answer response;
    fill(*response.mutable_member_list());
    answer(clients_, ended.from, response);
}

/// Returns the error for a change that the core dropped because its write check timed out.
Error MemberChanges::explain_failed_check(const Pending& pending) const {
    Abilities known = assess_members();
    const raft::View view = replica_.core().view();
    const auto note_progress = [&](NodeId id, Index synced) {
        if (synced < pending.first_entry->index)
            known.problems.emplace(id, "did not sync a test entry in time");
    };
    note_progress(context_.dir.identity.id, view.durable);
    for (const auto& follower : view.followers) note_progress(follower.id, follower.match);
    // If the test entry is committed, the old voters are not the cause.
    Membership needed = pending.target;
    if (view.commit < pending.first_entry->index) needed.next = view.membership.members.now;
    return explain(
        error(Errc::conflict, "the membership was not changed because the voters failed a write check",
              kRetryHint),
        pending, known, raft::voters_of(needed));
}

void MemberChanges::transfer(const Requester& from, const pb::Request& request) {
    const NodeId to{request.transfer_leader().to()};
    if (!context_.members.contains(to) || context_.members.at(to).learner)
        return refuse(from, error(Errc::bad_input, "member " + text_of(to) + " is no voter of this cluster"));
    if (to != context_.dir.identity.id) replica_.step(context_.now, raft::ev::Transfer{to});
    pb::Answer answer_to;
    answer_to.mutable_transfer_begun();
    answer(clients_, from, answer_to);
}

void MemberChanges::refuse(const Requester& from, const Error& why) {
    daemon::refuse(clients_, from, why, replica_.core().leader());
}

}  // namespace raftd::daemon
