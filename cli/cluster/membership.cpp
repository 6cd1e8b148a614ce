#include "cli/cluster/membership.h"

#include <algorithm>
#include <optional>

#include "cli/text/deadline.h"
#include "proto/errors.h"
#include "view/diagnosis.h"

namespace raftd::cli {
namespace {

constexpr Duration kChangeAskTimeout = seconds(3), kChangeInterval = milliseconds(50);

std::optional<ClusterId> id_of(const LocatedCluster& found) {
    if (!found.spec) return std::nullopt;
    return found.spec->id;
}

/// What moves while a change goes on: the configuration, or a member's progress.
uint64_t progress_of(const ClusterView& view) {
    if (view.leader == nullptr) return 0;
    uint64_t sum = view.leader->status->config_index() * 1'000'003 + view.leader->status->term();
    for (const auto& follower : view.leader->status->followers()) sum += follower.match_index();
    return sum;
}

class Patience {
public:
    explicit Patience(const Context& context)
        : context_(context), deadline_(std::make_unique<Deadline>(context.timeout)) {}
    void saw(uint64_t progress) {
        if (progress == last_) return;
        last_ = progress;
        deadline_ = std::make_unique<Deadline>(context_.timeout);
    }
    bool over() const { return deadline_->over(); }

private:
    const Context& context_;
    std::unique_ptr<Deadline> deadline_;
    uint64_t last_ = 0;
};

Error interrupted_change() {
    return error(Errc::failed, "interrupted; a change that has begun continues without raftctl");
}

/// Returns the error for a change that has timed out, and names any learner that cannot be promoted.
Error unfinished_change(const ClusterView& view, const Wanted& wanted) {
    const std::string what = "the change has begun and isn't done yet";
    for (const MemberView& member : view.members) {
        const auto info = std::ranges::find(wanted, member.id, &pb::MemberInfo::id);
        if (view.leader == nullptr || info == wanted.end() || !info->promote()) continue;
        if (const std::string cause = impairment_of(view, member); !cause.empty())
            return error(Errc::unavailable, what + ": " + cause,
                         "start or repair " + member.name +
                             " (raftctl why shows how); the leader then promotes it automatically");
    }
    return error(Errc::unavailable, what,
                 "raftctl wait members-stable waits for it; raftctl status shows who is behind");
}

void show_progress(const Context& context, const ClusterView& view, const Wanted& wanted,
                   std::string& shown) {
    if (!shows_progress(context) || view.leader == nullptr) return;
    for (const auto& follower : view.leader->status->followers())
        for (const pb::MemberInfo& member : wanted) {
            if (member.id() != follower.id() || !member.promote()) continue;
            std::string line = member.name() + ": entry " + std::to_string(follower.match_index()) + " of " +
                               std::to_string(view.leader->status->last_index());
            if (line != shown) note(context, line);
            shown = line;
        }
}

}  // namespace

Result<pb::Answer> ask_leader(const Context& context, const LocatedCluster& found,
                              const pb::Request& request) {
    return ask_leader(
        found.endpoints,
        [&](const std::vector<std::string>& endpoints) {
            return ask_the_leader(endpoints, request, context.timeout, id_of(found),
                                  [&] { return leader_wont_come(found); });
        },
        [&] { return observe(found, kChangeAskTimeout); });
}

Result<pb::Answer> ask_leader(const std::vector<std::string>& endpoints, const AskLeader& ask,
                              const std::function<ClusterView()>& look) {
    auto answer = ask(endpoints);
    if (answer) return answer;
    if (interrupted()) return interrupted_change();
    const ClusterView view = look();
    if (trouble_of(view) == Errc::conflict) return error(Errc::conflict, closing_sentence(view), kCorrectId);
    if (view.state == ClusterState::unknown && view.led_by.empty())
        return or_denial(wrap_error(answer.error(), Errc::unreachable,
                                    "no member of the cluster answered: " + answer.error().what,
                                    "raftctl start"));
    if (view.leader == nullptr)
        return error(Errc::unavailable, error_reason(view), closing_sentence(view), "raftctl why");
    // The one that was asked hangs, and this one was elected meanwhile.
    answer = ask({view.leader->client});
    if (answer) return answer;
    if (interrupted()) return interrupted_change();
    return wrap_error(answer.error(), answer.error().code, view.leader->name + ": " + answer.error().what,
                      "raftctl status");
}

ClusterAccess access_to(const Context& context, const LocatedCluster& found) {
    return {[&](const pb::Request& request) { return ask_leader(context, found, request); },
            [&] { return observe(found, kChangeAskTimeout); }};
}

namespace {

Result<pb::MemberList> list_once(const ClusterAccess& cluster) {
    pb::Request request;
    request.mutable_list_members();
    TRY(answer, cluster.ask(request));
    if (!answer.has_member_list())
        return or_denial(error(Errc::failed,
                               "the leader doesn't support this request: " + answer.error().what(),
                               "compare the versions: raftctl version, raftctl status -o json"));
    return answer.member_list();
}

Result<pb::MemberList> settled_once(const Context& context, const ClusterAccess& cluster) {
    Patience patience(context);
    for (;;) {
        TRY(list, list_once(cluster));
        if (list.settled()) return list;
        patience.saw(progress_of(cluster.look()));
        if (patience.over())
            return error(
                Errc::unavailable, "a membership change is in progress and doesn't finish",
                "raftctl status shows who is missing; a joint configuration needs a majority of both halves");
        if (!pause_for(kChangeInterval)) return interrupted_change();
    }
}

pb::Request change_request(const pb::MemberList& from, const Wanted& target) {
    pb::Request request;
    pb::ChangeMembers& change = *request.mutable_change_members();
    for (const pb::MemberInfo& member : target) *change.add_target() = member;
    change.set_expected_config_index(from.config_index());
    return request;
}

}  // namespace

Result<pb::MemberList> settled_members(const Context& context, const LocatedCluster& found) {
    return settled_once(context, access_to(context, found));
}

Result<pb::MemberList> change_members(const Context& context, const LocatedCluster& found,
                                      const std::function<Result<Wanted>(const pb::MemberList&)>& target_of) {
    return change_members(context, access_to(context, found), target_of);
}

Result<pb::MemberList> change_members(const Context& context, const ClusterAccess& cluster,
                                      const std::function<Result<Wanted>(const pb::MemberList&)>& target_of) {
    Patience patience(context);
    std::string shown;
    std::optional<std::pair<uint64_t, Error>> conflict;  // with the configuration that it was about
    for (;;) {
        TRY(list, settled_once(context, cluster));
        if (conflict && conflict->first == list.config_index()) return conflict->second;
        conflict.reset();
        TRY(target, target_of(list));
        if (client::reached(list, target)) return list;
        bool begun = client::equal(list, target);  // a learner to be promoted isn't a voter yet
        if (!begun) {
            TRY(answer, cluster.ask(change_request(list, target)));
            if (answer.has_error()) {
                Error why = raftd::error_of(answer.error());
                if (why.code != Errc::conflict) return why;
                // Perhaps it was done and only the answer was lost: the list shows that once it is settled.
                conflict = {list.config_index(), std::move(why)};
            }
        }
        ClusterView view = cluster.look();
        patience.saw(progress_of(view));
        show_progress(context, view, target, shown);
        if (patience.over() && !conflict) return unfinished_change(view, target);
        if (!pause_for(kChangeInterval)) return interrupted_change();
    }
}

Result<void> wait_caught_up(const Context& context, const LocatedCluster& found, uint64_t id,
                            const std::string& name) {
    Patience patience(context);
    std::optional<uint64_t> goal;  // the log grows on meanwhile: what was committed at first is enough
    for (;;) {
        ClusterView view = observe(found, kChangeAskTimeout);
        if (view.leader != nullptr) {
            if (view.leader->id == id) return {};
            if (!goal) goal = view.leader->status->commit_index();
            for (const auto& follower : view.leader->status->followers())
                if (follower.id() == id && follower.connected() && follower.caught_up() &&
                    follower.match_index() >= *goal)
                    return {};
        }
        patience.saw(progress_of(view));
        if (patience.over())
            return error(Errc::unavailable, name + " doesn't catch up",
                         "raftctl status; raftctl logs " + name);
        if (!pause_for(kChangeInterval)) return interrupted_change();
    }
}

}  // namespace raftd::cli
