#include "cli/membership/membership.h"

#include <algorithm>
#include <optional>

#include "base/format.h"
#include "cli/framework/deadline.h"
#include "proto/errors.h"
#include "view/diagnosis.h"

namespace raftd::cli {
namespace {

constexpr Duration kChangePollInterval = milliseconds(50);

/// Returns a value that changes whenever the configuration, the term or a follower that is behind advances.
uint64_t change_progress(const ClusterView& view, CatchUpMeter& meter) {
    if (view.leader == nullptr) return meter.measure(view);
    return view.leader->status->config_index() * 1'000'003 + view.leader->status->term() + meter.measure(view);
}

/// Returns the error for a change that has timed out, and names any learner that cannot be promoted.
Error change_timeout_error(const ClusterView& view, const TargetMembers& target) {
    const std::string message = "the membership change has started but is not complete yet";
    for (const MemberView& member : view.members) {
        const auto info = std::ranges::find(target, member.id, &pb::MemberInfo::id);
        if (view.leader == nullptr || info == target.end() || !info->promote()) continue;
        if (const std::string cause = describe_impairment(view, member); !cause.empty())
            return error(Errc::unavailable, message + ": " + cause,
                         fmt::format("start or repair {} (run raftctl why for details); the leader then "
                                     "promotes it automatically",
                                     member.name));
    }

    return error(Errc::unavailable, message,
                 "run raftctl wait members-stable to wait for the change, or raftctl status to see which "
                 "members are behind");
}

void print_catch_up_progress(const Context& context, const ClusterView& view, const TargetMembers& target,
                             std::string& last_line) {
    if (!is_progress_enabled(context) || view.leader == nullptr) return;
    for (const auto& follower : view.leader->status->followers())
        for (const pb::MemberInfo& member : target) {
            if (member.id() != follower.id() || !member.promote()) continue;
            std::string line = fmt::format("{}: entry {} of {}", member.name(), follower.match_index(),
                                           view.leader->status->last_index());
            if (line != last_line) print_note(context, line);
            last_line = line;
        }
}

}  // namespace

ClusterAccess make_cluster_access(const Context& context, const LocatedCluster& cluster) {
    return {[&](const pb::Request& request) { return query_leader(context, cluster, request); },
            [&] { return observe(cluster, kChangeQueryTimeout); }};
}

namespace {

Result<pb::MemberList> query_member_list(const ClusterAccess& access) {
    pb::Request request;
    request.mutable_list_members();
    TRY(response, access.query(request));
    if (!response.has_member_list())
        return denial_or(error(Errc::failed, "the leader does not support this request: " + response.error().message(),
                               "compare the versions: raftctl version, raftctl status -o json"));
    return response.member_list();
}

Result<pb::MemberList> poll_until_stable(const Context& context, const ClusterAccess& access) {
    Deadline stall(context.timeout);
    CatchUpMeter meter;
    for (;;) {
        TRY(list, query_member_list(access));
        if (list.settled()) return list;

        stall.restart_on_progress(change_progress(access.observe(), meter));
        if (stall.wait_to_poll(kChangePollInterval)) continue;
        if (is_interrupted()) return change_interrupted_error();
        return error(Errc::unavailable, "a membership change is in progress but has stalled",
                     "raftctl status shows which members are missing; a joint configuration needs a "
                     "majority of both the old and the new voters");
    }
}

pb::Request make_change_request(const pb::MemberList& from, const TargetMembers& target) {
    pb::Request request;
    pb::ChangeMembers& change = *request.mutable_change_members();
    for (const pb::MemberInfo& member : target) *change.add_target() = member;
    change.set_expected_config_index(from.config_index());
    return request;
}

}  // namespace

Result<pb::MemberList> wait_for_stable_members(const Context& context, const LocatedCluster& cluster) {
    return poll_until_stable(context, make_cluster_access(context, cluster));
}

Result<pb::MemberList> change_members(const Context& context, const LocatedCluster& cluster,
                                      const std::function<Result<TargetMembers>(const pb::MemberList&)>& make_target) {
    return change_members(context, make_cluster_access(context, cluster), make_target);
}

Result<pb::MemberList> change_members(const Context& context, const ClusterAccess& access,
                                      const std::function<Result<TargetMembers>(const pb::MemberList&)>& make_target) {
    Deadline stall(context.timeout);
    CatchUpMeter meter;
    std::string last_line;
    std::optional<std::pair<uint64_t, Error>> conflict;  // the configuration index and the error
    for (;;) {
        TRY(list, poll_until_stable(context, access));
        if (conflict && conflict->first == list.config_index()) return conflict->second;
        conflict.reset();

        TRY(target, make_target(list));
        if (client::has_reached_target(list, target)) return list;

        // The members already match if only a learner's promotion is outstanding.
        bool has_begun = client::has_same_members(list, target);
        if (!has_begun) {
            TRY(response, access.query(make_change_request(list, target)));
            if (response.has_error()) {
                Error failure = raftd::decode_error(response.error());
                if (failure.code != Errc::conflict) return failure;
                // An earlier attempt may have succeeded although its response was lost. Report the conflict
                // only if the configuration is unchanged once it is stable.
                conflict = {list.config_index(), std::move(failure)};
            }
        }

        ClusterView view = access.observe();
        stall.restart_on_progress(change_progress(view, meter));
        print_catch_up_progress(context, view, target, last_line);
        if (stall.has_expired() && !conflict) return change_timeout_error(view, target);
        if (!sleep_interruptibly(kChangePollInterval)) return change_interrupted_error();
    }
}

Result<void> wait_caught_up(const Context& context, const LocatedCluster& cluster, uint64_t id,
                            const std::string& name) {
    Deadline stall(context.timeout);
    CatchUpMeter meter;
    // The log keeps growing, so the target is the commit index at the first observation.
    std::optional<uint64_t> target_index;
    for (;;) {
        ClusterView view = observe(cluster, kChangeQueryTimeout);
        if (cluster_error_code(view) == Errc::conflict)
            return error(Errc::conflict, format_summary(view), kWrongClusterHint);

        if (view.leader != nullptr) {
            if (view.leader->id == id) return {};
            if (!target_index) target_index = view.leader->status->commit_index();
            for (const auto& follower : view.leader->status->followers()) {
                if (follower.id() != id || !follower.connected()) continue;
                if (follower.caught_up() && follower.match_index() >= *target_index) return {};
            }
        }

        stall.restart_on_progress(change_progress(view, meter));
        if (stall.wait_to_poll(kChangePollInterval)) continue;
        if (is_interrupted()) return change_interrupted_error();
        return error(Errc::unavailable, name + " is not catching up", "raftctl status; raftctl logs " + name);
    }
}

}  // namespace raftd::cli
