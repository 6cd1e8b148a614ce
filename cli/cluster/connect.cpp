#include "cli/cluster/connect.h"

#include <poll.h>
#include <unistd.h>

#include <algorithm>

#include "cli/cluster/view.h"
#include "view/diagnosis.h"

namespace raftd::cli {

namespace {

constexpr Duration kLookTimeout = seconds(1);

/// A step that may change the outcome.
std::string hint_for(const LocatedCluster& found, const Error& why) {
    const Errc code = why.code;
    if (why.reason == Reason::name_unresolved)
        return "check the spelling of the name, and that this machine knows it: getent hosts NAME";
    if (code == Errc::conflict)
        return "compare the id in cluster.toml with that of the cluster at these addresses";
    if (code == Errc::denied)
        return found.tls.empty() || why.reason == Reason::tls_unsupported ? way_in(why.reason)
                                                                          : "raftctl tls show";
    if (code != Errc::unreachable) return {};
    if (const std::string step = next_step({}, found); !step.empty()) return step;  // they may run, and hang
    if (!found.folder.empty()) return "raftctl start";
    return "start that member, or name one that runs, by the `client` that it has in cluster.toml";
}

}  // namespace

boost::system::result<Connected, Exit> connect(const Context& context, client::SessionOptions options,
                                               Needs needs) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    options.endpoints = found->endpoints;
    options.tls = found->tls;
    if (found->spec && found->spec->id != ClusterId{}) options.cluster = found->spec->id;
    options.timeout = context.timeout;
    options.fail_fast = true;
    if (!options.give_up) options.give_up = interrupted;
    auto client = client::Client::open(std::move(options));
    if (!client) return fail(context, client.error());
    Connected connected{std::move(*found), std::move(*client), needs};
    // In short waits, so that Ctrl-C works. A member that is down doesn't hold up the others.
    Instant until = connected.client.now() + context.timeout;
    for (;;) {
        auto done = connected.client.connect(milliseconds(100));
        if (done) break;
        if (!interrupted() && !connected.client.hopeless() && connected.client.now() < until) continue;
        Error why = done.error();
        why.hint = hint_for(connected.found, why);
        return fail_with_cluster(context, connected, why, "no member of the cluster answered: ");
    }
    if (needs == Needs::leader && !connected.client.connect_leader(kLookTimeout) &&
        leader_wont_come(connected.found))
        return fail_with_cluster(context, connected, error(Errc::unavailable, "there is no leader"));
    return connected;
}

Exit fail_with_cluster(const Context& context, const Connected& connected, Error error,
                       const std::string& before) {
    if (interrupted() && error.code != Errc::unknown) return Exit::interrupted;
    if (error.code == Errc::unavailable && connected.needs == Needs::leader) {
        const ClusterView view = observe(connected.found, std::min(context.timeout, kLookTimeout));
        if (view.state == ClusterState::unavailable)
            error = raftd::error(Errc::unavailable, Reason::no_leader, closing_sentence(view),
                                 next_step(view, connected.found));
    }
    error.what = before + error.what;
    std::vector<Tried> tried;
    for (const auto& member : connected.client.cluster().members)
        tried.push_back({member.address, member.result});
    bool nobody = error.code == Errc::unavailable || error.code == Errc::unreachable;
    if (nobody && error.hint.empty()) error.hint = "raftctl why";
    return fail(context, error, tried);
}

Result<void> check_runs(const Connected& connected, const std::string& node) {
    for (const auto& member : connected.client.cluster().members)
        if (member.name == node && member.connected) return {};
    Error why = error(Errc::unreachable, node + " isn't running");
    const bool there = happens_soon(connected.found, [&](const ClusterView& view, const IsDown& is_down) {
        const MemberView* member = view.find(node);
        if (member == nullptr) return true;  // the tail says who there is
        why = error(Errc::unreachable, node + " isn't running: " + member->client + ": " + member->failure,
                    "raftctl start " + node + "; without --node, any member answers");
        return !is_down(*member);
    });
    return there ? Result<void>() : why;
}

Ready wait_ready(client::Client& client, int input, bool& input_ready, bool& unread) {
    pollfd waiting[4] = {{client.wait_fd(), POLLIN, 0},
                         {interrupt_fd(), POLLIN, 0},
                         {unread ? -1 : STDOUT_FILENO, unread_events(), 0},
                         {input, POLLIN, 0}};
    int count = ::poll(waiting, 4, 100);  // poll() ignores descriptor -1
    input_ready = count > 0 && waiting[3].revents != 0;
    unread |= count > 0 && waiting[2].revents != 0;
    return interrupted() ? Ready::interrupted : Ready::something;
}

}  // namespace raftd::cli
