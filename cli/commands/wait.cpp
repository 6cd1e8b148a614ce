// `raftctl wait`: until the cluster is as a script needs it, at most the global time-out.
#include "cli/cluster/gates.h"
#include "cli/cluster/membership.h"
#include "cli/cluster/view.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"

namespace raftd::cli {
namespace {

enum class WaitFor : uint8_t { leader, healthy, lsn, caught_up, members_stable };

struct WaitOptions {
    WaitFor what = WaitFor::leader;
    uint64_t lsn = 0;      // committed
    std::string member{};  // to be caught up
};

constexpr Duration kWaitAskTimeout = seconds(2), kWaitInterval = milliseconds(50);

bool fulfilled(const ClusterView& view, const WaitOptions& options) {
    switch (options.what) {
        case WaitFor::leader: return view.leader != nullptr;
        case WaitFor::healthy: return view.state == ClusterState::healthy;
        case WaitFor::caught_up:
        case WaitFor::members_stable: break;  // wait_for_members()
        case WaitFor::lsn: return view.leader != nullptr && view.leader->status->commit_lsn() >= options.lsn;
    }
    return false;
}

/// What only the leader's list and its progress tell; at most the time-out without progress. There may be no
/// leader yet: that is what a script waits for.
Result<void> wait_for_members(const Context& context, const LocatedCluster& found,
                              const WaitOptions& options) {
    const Deadline deadline(context.timeout);
    auto settled = settled_members(context, found);
    auto may_come = [&settled] {
        return !settled &&
               (settled.error().code == Errc::unavailable || settled.error().code == Errc::unreachable);
    };
    while (may_come() && !deadline.over() && pause_for(kWaitInterval))
        settled = settled_members(context, found);
    TRY(list, std::move(settled));
    if (options.what == WaitFor::members_stable) return {};
    const pb::MemberInfo* member = find_name(list, options.member);
    if (member == nullptr) return no_such_member(list, options.member);
    return wait_caught_up(context, found, member->id(), options.member);
}

Exit wait(const Context& context, const WaitOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    if (options.what == WaitFor::caught_up || options.what == WaitFor::members_stable) {
        auto done = wait_for_members(context, *found, options);
        if (!done) return fail_change(context, done.error());
        if (context.output != Output::text)
            print_json(json_of(observe(*found, std::min(context.timeout, kWaitAskTimeout))));
        return finish_output(context, Exit::done);
    }
    Deadline deadline(context.timeout);
    while (true) {
        ClusterView view = observe(*found, std::min(context.timeout, kWaitAskTimeout));
        if (view.state == ClusterState::healthy && options.what == WaitFor::healthy)
            check_gateways(*found, view, std::min(context.timeout, kWaitAskTimeout));
        if (interrupted()) return Exit::interrupted;
        if (fulfilled(view, options)) {
            if (context.output == Output::text)
                note(context, closing_sentence(view));
            else
                print_json(json_of(view));
            return finish_output(context, Exit::done);
        }
        if (deadline.over()) {
            const Errc trouble = trouble_of(view);
            const Errc code =
                view.leader != nullptr && options.what != WaitFor::healthy ? Errc::unavailable : trouble;
            return fail(context,
                        error(code, error_reason(view),
                              "still waiting after " + text_of_duration(context.timeout) + ": " +
                                  closing_sentence(view),
                              next_step(view, *found)),
                        view.tried);
        }
        if (!follow_for(kWaitInterval)) return interrupted() ? Exit::interrupted : Exit::failed;
    }
}

}  // namespace

void add_wait(Command& raftctl) {
    Command& command = raftctl.add({.name = "wait",
                                    .arguments = "leader|healthy|lsn N|...",
                                    .group = "running",
                                    .summary = "wait for a condition; for scripts",
                                    .examples = "raftctl wait leader --timeout 30s\nraftctl wait lsn 1000"});
    command
        .add({.name = "leader",
              .summary = "until there is a leader",
              .examples = "raftctl wait leader\nraftctl wait leader --timeout 30s"})
        .runs(wait, {.what = WaitFor::leader});
    command
        .add({.name = "healthy",
              .summary = "until appends are accepted and all members and gateways are up",
              .examples = "raftctl wait healthy\nraftctl wait healthy --timeout 1m"})
        .runs(wait, {.what = WaitFor::healthy});
    Command& lsn = command.add({.name = "lsn",
                                .summary = "until the record with this LSN is committed",
                                .examples = "raftctl wait lsn 1000\nraftctl wait lsn 1000 --timeout 5m"});
    lsn.number("N", lsn.runs(wait, {.what = WaitFor::lsn}).lsn, "LSN", {1}).required();
    Command& caught_up =
        command.add({.name = "caught-up",
                     .summary = "until the member has the whole log",
                     .examples = "raftctl wait caught-up n3\nraftctl wait caught-up n3 --timeout 5m"});
    caught_up.text("NODE", caught_up.runs(wait, {.what = WaitFor::caught_up}).member, "member").required();
    command
        .add({.name = "members-stable",
              .summary = "until no membership change is in progress",
              .examples = "raftctl wait members-stable\nraftctl wait members-stable --timeout 1m"})
        .runs(wait, {.what = WaitFor::members_stable});
}

}  // namespace raftd::cli
