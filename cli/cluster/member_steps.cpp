#include "cli/cluster/member_steps.h"

#include <algorithm>

#include "cli/cluster/cluster_file.h"
#include "cli/cluster/consent.h"
#include "cli/cluster/ending.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/member_moves.h"
#include "cli/cluster/member_plan.h"
#include "cli/cluster/new_member.h"
#include "cli/cluster/services.h"
#include "cli/text/deadline.h"
#include "conf/units.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kOtherMachine = seconds(1), kLookInterval = milliseconds(500);
constexpr size_t kLogLines = 20;

class Change {
public:
    Change(const Context& context, FolderChange& folder, const pb::MemberList& list, MemberEdit edit,
           const ChangeOptions& options)
        : context_(context),
          found_(folder.found),
          lock_(folder.lock),
          base_(list),
          list_(list),
          edit_(std::move(edit)),
          options_(options) {
        // The file may have addresses at which nobody listens yet.
        for (const pb::MemberInfo& member : list.members())
            if (std::ranges::find(found_.endpoints, member.client()) == found_.endpoints.end())
                found_.endpoints.push_back(member.client());
    }

    Exit run() {
        if (auto completed = complete_all(); !completed) return fail_change(context_, completed.error());
        std::optional<MemberPlan> plan;
        if (options_.plans) {
            auto asked = plan_for(context_, found_, list_, edit_);
            if (!asked) return fail_change(context_, asked.error());
            plan = std::move(*asked);
            if ((context_.output == Output::text && !context_.quiet) || options_.consent.dry_run)
                print_plan(context_, *plan);
            if (auto refusal = refusal_of(*plan, true)) return fail(context_, *refusal);
            if (options_.consent.dry_run) return finish_output(context_, Exit::done);
            if (auto confirmed = options_.own_file ? confirm_file(found_, list_) : Result<void>(); !confirmed)
                return fail(context_, confirmed.error());
        }
        if (auto why = options_.plans ? std::nullopt : early_refusal()) return fail_change(context_, *why);
        find_impairments();
        if (auto ended = refused(context_, found_, options_.consent, loss())) return *ended;
        auto done = carry_out();
        if (!done) return fail_half_way(done.error());
        if (!*done) return finish_output(context_, Exit::done);
        return finish(plan);
    }

private:
    /// Requests a plan before anything is created or confirmed. Returns an error if the caller lacks the
    /// permission, or if the leader would refuse a removal because of impaired members.
    std::optional<Error> early_refusal() const {
        const auto plan = plan_for(context_, found_, list_, edit_);
        if (!plan) return plan.error().code == Errc::denied ? std::optional(plan.error()) : std::nullopt;
        return edit_.put.empty() && plan->steps.missing_size() != 0 ? refusal_of(*plan, false) : std::nullopt;
    }

    /// Fills impaired_ if the edit can reduce the number of voters.
    void find_impairments() {
        if (edit_.gone.empty() && std::ranges::none_of(edit_.put, &conf::MemberSpec::learner)) return;
        const ClusterView view = access_to(context_, found_).look();
        if (view.leader == nullptr) return;
        for (const MemberView& member : view.members)
            if (std::string cause = impairment_of(view, member); !cause.empty())
                impaired_[NodeId{member.id}] = std::move(cause);
    }

    bool joins(const conf::MemberSpec& member) const { return find_id(list_, member.id) == nullptr; }
    /// It takes the place of one that is still there.
    bool replaces(const conf::MemberSpec& member) const {
        return std::ranges::any_of(list_.members(), [&](const pb::MemberInfo& other) {
            return other.name() == member.name && edit_.gone.contains(NodeId{other.id()});
        });
    }

    /// A new member that has the name of others takes their place.
    void take_places() {
        for (const conf::MemberSpec& member : edit_.put)
            for (const pb::MemberInfo& other : list_.members()) {
                const NodeId id{other.id()};
                if (other.name() == member.name && id != member.id) edit_.gone.insert(id);
            }
        for (const conf::MemberSpec& member : edit_.put) edit_.gone.erase(member.id);
    }

    Result<void> complete_all() {
        TRY(begun, complete(found_, list_, edit_));
        begun_ = begun;
        std::set<std::string> names;
        for (const pb::MemberInfo& member : list_.members())
            if (!edit_.gone.contains(NodeId{member.id()})) names.insert(member.name());
        for (const conf::MemberSpec& member : edit_.put) names.insert(member.name);
        take_places();
        const uint32_t max = list_.max_members();
        if (max != 0 && names.size() > max && names.size() > static_cast<size_t>(list_.members_size()))
            return error(Errc::conflict,
                         counted(names.size(), "member") +
                             " are more than this cluster may have: it was made with "
                             "--max-members " +
                             std::to_string(max) + "; nothing was changed",
                         "raftctl member remove makes room for another one");
        if (!begun_)
            for (const conf::MemberSpec& member : edit_.put) TRY_VOID(check_addresses(found_, list_, member));
        return check_editable(found_, list_, edit_);
    }

    /// Data that is still there can't be used again once its member was replaced. Asks only once: not for
    /// what an earlier call began.
    std::string loss() const {
        for (const conf::MemberSpec& member : edit_.put) {
            if (!replaces(member) || begun_) continue;
            const conf::MemberSpec* known =
                found_.spec ? conf::find_member(*found_.spec, member.name) : nullptr;
            const std::optional<LocalMember> local = local_member(found_, member.name);
            std::error_code fault;
            const bool has_data = local && fs::exists(fs::path(local->data_dir) / "identity.toml", fault);
            if (known != nullptr && !known->data.empty() && !has_data) continue;
            return "remove " + member.name + " for good; its data directory can't be used again";
        }
        return loss_by(list_, edit_, impaired_);
    }

    Result<NodeId> identify(const conf::MemberSpec& member, Duration patience) const {
        TRY(id, who_is_there(member, found_, std::min(context_.timeout, patience)));
        const pb::MemberInfo* other = find_id(list_, id);
        if (other == nullptr && raw(id) < list_.next_id())
            return error(Errc::conflict,
                         member.client + " is the former " + member.name + " (id " + std::to_string(raw(id)) +
                             "), which was removed; nothing was changed",
                         "stop it there, and move its folder away; then give the same command again");
        if (other == nullptr || other->name() == member.name) return id;
        return error(Errc::conflict,
                     "the folder of " + member.name + " was made for a member with id " +
                         std::to_string(raw(id)) + ", which " + other->name() +
                         " has by now; nothing was changed",
                     "stop it, and remove that folder; then give the same command again");
    }

    /// False: only a folder was made, as asked.
    Result<bool> bring_in() {
        std::optional<Result<bool>> absent;
        for (conf::MemberSpec& member : edit_.put) {
            if (!joins(member) || !member.data.empty()) continue;
            auto id = identify(member, kOtherMachine);
            if (!id && id.error().code == Errc::unreachable) {
                absent = make_for_other(member, id.error());
                continue;
            }
            TRY(known, std::move(id));
            if (!options_.make_folder.empty() && find_id(list_, known) != nullptr)
                return error(
                    Errc::conflict,
                    member.name + " runs at " + member.client + ", so no folder was made for another",
                    "stop it there if it is to be replaced; then give the same command again");
            member.id = known;
        }
        if (absent) return *absent;
        for (conf::MemberSpec& member : edit_.put) {
            if (member.data.empty() || !(joins(member) || replaces(member))) continue;
            TRY_VOID(make_here(context_, found_, list_, member));
            TRY_VOID(write_new_members(found_, list_, {{member}, {}}));
            TRY_VOID(wait_up(member));
        }
        take_places();
        return true;
    }

    /// It may take a moment to come up, or end at once.
    Result<void> wait_up(const conf::MemberSpec& member) const {
        for (Deadline deadline(context_.timeout);;) {
            auto id = identify(member, kLookInterval);
            if (id) return {};
            if (id.error().code != Errc::unreachable || deadline.over()) return id.error();
            for (const LocalMember& made : members_made_here(found_))
                if (made.spec.id == member.id && running_process(made) == 0) return ended(made, id.error());
        }
    }

    /// Why a daemon that was just started here doesn't answer.
    static Error ended(const LocalMember& member, const Error& why) {
        const Ending ending = ending_of(last_words(member, kLogLines));
        if (ending.why.empty()) return why;
        return error(Errc::failed,
                     member.spec.name + " ended at once: " + ending.why + "; the members were not changed",
                     ending.hint.empty() ? "see " + place_of_log(member) : ending.hint);
    }

    Result<bool> make_for_other(const conf::MemberSpec& member, const Error& why) const {
        const bool asked = !options_.make_folder.empty();
        if (!asked && !options_.plans)
            return wrap_error(
                why, why.code, why.what,
                "the same command with --make-folder DIR makes its folder: move it there, start it, and "
                "give the command again");
        const fs::path folder =
            asked ? fs::path(options_.make_folder) : fs::path(found_.folder) / ("for-" + member.name);
        const std::string host = conf::parse_host_port(member.peer)->host;
        std::error_code fault;
        const bool there = fs::exists(folder / member.name / "data", fault);
        TRY_VOID(
            make_to_move(context_, found_, list_, member, folder));  // the addresses may be others by now
        if (!there) {
            note(context_, "made " + (folder / member.name).string() + " and " +
                               (folder / "cluster.toml").string() + ": move both into one folder on " + host);
            if (found_.spec && !asked && conf::is_loopback(member.peer))
                note(context_, "or, if " + member.name + " is to run on this machine: add data = \"" +
                                   member.name + "\" to its block in " + found_.file);
        }
        const std::string next = "there: raftctl start --wait ready; then here the same command again";
        if (!asked)
            return wrap_error(why, why.code, why.what,
                              "move " + folder.string() + " to " + host + "; " + next);
        note_hint(context_, next + ", without --make-folder");
        return false;
    }

    /// Returns false if only a folder was to be made.
    Result<bool> carry_out() {
        TRY(there, bring_in());
        if (!there) return false;
        lock_.reset();  // the rest may take long, and others may start and stop members meanwhile
        set_moves_aside();
        TRY_VOID(move_members(false));
        if (std::ranges::any_of(edit_.put, [&](const conf::MemberSpec& member) { return joins(member); })) {
            auto first = [&](const pb::MemberList& now) -> Result<Wanted> {
                TRY(fresh, onto(base_, now, edit_));
                return with_new(now, fresh);
            };
            TRY(grown, change_members(context_, found_, first));
            take(grown);
        }
        for (const conf::MemberSpec& member : edit_.put)
            if (const pb::MemberInfo* now = find_id(list_, member.id);
                now != nullptr && !now->voter() && !member.learner)
                TRY_VOID(wait_caught_up(context_, found_, raw(member.id), member.name));
        // Once the change is in the log, the cluster finishes it also without this call: so cluster.toml has
        // it by then.
        ClusterAccess cluster = access_to(context_, found_);
        cluster.ask = [&, ask = cluster.ask](const pb::Request& request) {
            auto answer = ask(request);
            if (!answer || answer->has_error() || !request.has_change_members()) return answer;
            pb::MemberList begun = list_;
            *begun.mutable_members() = request.change_members().target();
            (void)update_cluster_file(found_, list_, begun, edit_.put);
            accepted_ = true;
            return answer;
        };
        auto last = [&](const pb::MemberList& now) -> Result<Wanted> {
            TRY(fresh, onto(base_, now, edit_));
            return as_wanted(now, fresh);
        };
        TRY(settled, change_members(context_, cluster, last));
        take(settled);
        TRY_VOID(move_members(true));
        return true;
    }

    /// The file gets what the cluster has by now. Its failure isn't the change's.
    void take(const pb::MemberList& now) {
        pb::MemberList shown = now;  // a new member is to vote, though it doesn't yet
        for (pb::MemberInfo& info : *shown.mutable_members())
            for (const conf::MemberSpec& member : edit_.put)
                if (info.id() == raw(member.id)) info.set_voter(!member.learner);
        if (auto updated = update_cluster_file(found_, list_, shown, edit_.put); !updated) {
            note(context_, "warning: the members changed, and " + updated.error().what);
            note_hint(context_, "raftctl member apply --rebase writes cluster.toml as the cluster is");
        }
        list_ = now;
    }

    /// Addresses change by themselves, one member after the other.
    void set_moves_aside() {
        for (conf::MemberSpec& member : edit_.put) {
            const pb::MemberInfo* now = find_id(list_, member.id);
            if (now == nullptr || (now->peer() == member.peer && now->client() == member.client)) continue;
            moves_.push_back(member);
            member.peer = now->peer();
            member.client = now->client();
        }
    }

    /// `last`: what can't be done now is an error.
    Result<void> move_members(bool last) {
        for (auto member = moves_.begin(); member != moves_.end();) {
            const bool here = local_member(found_, member->name).has_value();
            if (!listens_there(found_, *member)) {
                TRY(moved,
                    here ? restart_there(context_, found_, list_, *member, last) : Result<bool>(false));
                if (!moved && last) return stays(*member);
                if (!moved) {
                    ++member;
                    continue;
                }
            }
            found_.endpoints.push_back(member->client);
            TRY(told, change_members(context_, found_, [&](const pb::MemberList& now) -> Result<Wanted> {
                    Wanted target = members_of(now);
                    for (pb::MemberInfo& info : target)
                        if (info.id() == raw(member->id))
                            info.set_peer(member->peer), info.set_client(member->client);
                    return target;
                }));
            for (conf::MemberSpec& staged : edit_.put)
                if (staged.id == member->id) staged.peer = member->peer, staged.client = member->client;
            take(told);
            member = moves_.erase(member);
        }
        return {};
    }

    static Error stays(const conf::MemberSpec& member) {
        return error(Errc::unavailable,
                     member.name + " doesn't listen at " + member.client + " yet, and stays where it is",
                     "on its machine: raftctl member apply --rebase; set its address in cluster.toml; "
                     "raftctl restart " +
                         member.name + "; then here the same command again");
    }

    /// `stop` wouldn't find the daemon of a replacement that didn't come to its end.
    Exit fail_half_way(const Error& why) const {
        const Exit exit = fail_change(context_, why);
        if (accepted_) {  // the former member is needed until that is done
            note(context_, "the change is in the log, and the cluster finishes it: raftctl member list");
            return exit;
        }
        for (const conf::MemberSpec& member : edit_.put) {
            if (member.data.empty() || !replaces(member)) continue;
            stop_unlisted(context_, found_, member.name);
            note(context_, member.name + " wasn't replaced; the same command goes on where this one ended");
        }
        return exit;
    }

    /// A demotion isn't asked about, since its member can vote again. But who does it may not have counted.
    void warn_of_few_voters() const {
        const std::string warning = tolerance_warning(base_, members_of(list_), impaired_);
        if (!warning.empty()) note(context_, "warning: with " + warning);
    }

    Exit finish(const std::optional<MemberPlan>& plan) const {
        warn_of_few_voters();
        if (context_.output != Output::text && plan) print_plan(context_, *plan);
        const Exit exit = finish_change(context_, found_, list_, !plan);
        if (exit != Exit::done) return exit;
        // `member apply` carries out the whole file, and the other commands only their own edit.
        std::vector<std::string> names;
        for (const conf::MemberSpec& member : edit_.put)
            if (!member.http.empty()) names.push_back(member.name);
        if (options_.plans || !names.empty())
            reconcile_gateways(context_, found_, options_.plans ? std::vector<std::string>() : names);
        return exit;
    }

    const Context& context_;
    LocatedCluster& found_;
    std::optional<FolderLock>& lock_;
    const pb::MemberList base_;  // from which the edit was worked out
    pb::MemberList list_;        // the newest one
    MemberEdit edit_;
    std::vector<conf::MemberSpec> moves_;  // present members, at the addresses that they are to have
    Impairments impaired_;                 // as observed before the change
    const ChangeOptions& options_;
    bool begun_ = false;     // by an earlier call
    bool accepted_ = false;  // the last step, by the leader
};

}  // namespace

Result<FolderChange> begin_change(const Context& context) {
    TRY(found, find_cluster(context));
    if (!found.spec) return FolderChange{std::move(found), std::nullopt};
    TRY(lock, FolderLock::take(found.folder, context.timeout));
    TRY(now, find_cluster(context));  // another call may have changed the file while this one waited
    TRY_VOID(check_folders(now, {}));
    return FolderChange{std::move(now), std::move(lock)};
}

Exit change_by(const Context& context, FolderChange& folder, const pb::MemberList& list, MemberEdit edit,
               const ChangeOptions& options) {
    return Change(context, folder, list, std::move(edit), options).run();
}

Exit change_by(const Context& context, const EditOf& edit_of, const ChangeOptions& options) {
    auto begun = begin_change(context);
    if (!begun) return fail_change(context, begun.error());
    if (options.makes)
        if (auto signs = check_signing(begun->found); !signs) return fail(context, signs.error());
    auto list = settled_members(context, begun->found);
    if (!list) return fail_change(context, list.error());
    auto edit = edit_of(begun->found, *list);
    if (!edit) return fail_change(context, edit.error());
    return change_by(context, *begun, *list, std::move(*edit), options);
}

}  // namespace raftd::cli
