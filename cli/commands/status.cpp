// `raftctl status`: who leads, who is up, and how far each member is.
#include <unistd.h>

#include <algorithm>

#include "cli/cluster/cluster_file.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/view.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"
#include "cli/text/terminal.h"

namespace raftd::cli {
namespace {

struct StatusOptions {
    bool watch = false;
    bool check = false;  // exit by the state: 10 when a member is missing, too
};

constexpr Duration kStatusAskTimeout = seconds(2), kWatchInterval = seconds(1);

using Row = std::vector<Cell>;

size_t longest_line(std::string_view text) {
    size_t longest = 0;
    while (!text.empty()) {
        const size_t end = std::min(text.find('\n'), text.size());
        longest = std::max(longest, end);
        text.remove_prefix(std::min(end + 1, text.size()));
    }
    return longest;
}

Row row_of(const MemberView& member) {
    const Tone tone = member.status ? Tone::look : Tone::bad;
    std::string notes = member.failure;
    auto add = [&notes](const std::string& note) { notes += (notes.empty() ? "" : "  ") + note; };
    if (!member.status)
        return {member.name,   "-",          {state_word(member), tone}, "-", "-", "-", "-",
                member.client, {notes, tone}};
    const pb::Status& status = *member.status;
    if (status.has_install()) add("snapshot: " + view::text_of(status.install()));
    for (const std::string& alarm : status.alarms()) add(alarm);
    return {member.name,
            status.role(),
            "up",
            std::to_string(status.term()),
            knows_commit(status) ? std::to_string(status.commit_lsn()) : "-",
            member.lag_records ? std::to_string(*member.lag_records) : "-",
            text_of_bytes(status.wal_bytes()),
            member.client,
            {notes, tone}};
}

/// Returns one line for all gateways that are up, and one line for each other gateway whose member is up.
std::string gateways_text(const ClusterView& view, bool color) {
    std::string up, others;
    for (const GatewayView& gateway : view.gateways) {
        if (gateway.state != GatewayView::State::up && !view.find(gateway.member)->status) continue;
        const std::string subject = printable("gateway of " + gateway.member + " at " + gateway.url);
        if (gateway.state == GatewayView::State::up)
            up += " " + printable(gateway.url);
        else if (gateway.state == GatewayView::State::down)
            others += subject + ": " + toned("down", color ? Tone::bad : Tone::plain) + ", " +
                      printable(gateway.failure) + "\n";
        else
            others += subject + ": can be checked only on its own machine\n";
    }
    return (up.empty() ? "" : "gateways up:" + up + "\n") + others;
}

/// Lines for people. Where they are too long for the terminal, the notes come below the table.
std::string text_of(const ClusterView& view, bool color, size_t width) {
    std::vector<Row> rows = {{"MEMBER", "ROLE", "STATE", "TERM", "COMMIT", "LAG", "WAL", "ADDRESS"}};
    for (const MemberView& member : view.members) rows.push_back(row_of(member));
    std::string text = table_text(rows, "lllrrrll", false), below;
    if (longest_line(text) > width)
        for (Row& row : rows) {
            if (row.size() < 9) continue;
            const auto& [notes, tone] = row.back();
            if (!notes.empty())
                below += row.front().text + ": " + toned(printable(notes), color ? tone : Tone::plain) + "\n";
            row.pop_back();
        }
    text = table_text(rows, "lllrrrll", color) + below;
    for (const MemberView& other : view.others) {
        const std::string name = printable(other.name);
        text += name + (was_removed(other) ? " was removed, and still runs: raftctl stop " + name + "\n"
                                           : " runs, and hasn't joined yet\n");
    }
    return text + gateways_text(view, color) + closing_line(view, color) + "\n";
}

/// Without --check only what keeps appends from being taken is a failure.
Exit exit_for(const ClusterView& view, bool check) {
    return check || !view.refused.empty() ? exit_of(trouble_of(view)) : Exit::done;
}

Exit show(const Context& context, const LocatedCluster& found, const StatusOptions& options) {
    ClusterView view = observe_with_gateways(found, std::min(context.timeout, kStatusAskTimeout));
    if (interrupted()) return Exit::interrupted;
    if (view.members.empty())
        return fail(context,
                    or_denial(error(Errc::unreachable,
                                    "no endpoint answered: " + view.tried.front().endpoint + ": " +
                                        view.tried.front().result,
                                    "raftctl --cluster PATH status asks all members of a cluster.toml")),
                    view.tried);
    if (context.output != Output::text) {
        print_json(json_of(view));
        return exit_for(view, options.check);
    }
    if (options.check && context.quiet && !options.watch) {  // a job that runs this speaks of trouble alone
        const Errc trouble = trouble_of(view);
        return trouble == Errc::ok ? Exit::done
                                   : fail(context, error(trouble, error_reason(view), closing_sentence(view),
                                                         next_step(view, found)));
    }
    const size_t width = terminal_columns();
    if (options.watch && width != 0) write_out("\x1b[H\x1b[2J");
    write_out(text_of(view, shows_color(context, STDOUT_FILENO), width == 0 ? SIZE_MAX : width));
    if (std::string hint = next_step(view, found); !hint.empty() && !options.watch) note_hint(context, hint);
    if (std::string hint = file_hint(found, view); !hint.empty() && !options.watch) note_hint(context, hint);
    return exit_for(view, options.check);
}

Exit status(const Context& context, const StatusOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    Exit exit = show(context, *found, options);
    while (options.watch && exit != Exit::interrupted && write_out("")) {
        if (!follow_for(kWatchInterval))
            return finish_output(context, interrupted() ? Exit::interrupted : Exit::done);
        exit = show(context, *found, options);
    }
    return finish_output(context, exit);
}

}  // namespace

void add_status(Command& raftctl) {
    Command& command = raftctl.add({.name = "status",
                                    .group = "everyday",
                                    .summary = "show who leads, who is up and how far each member is",
                                    .examples = "raftctl status\n"
                                                "raftctl status --check && echo all members are up"});
    StatusOptions& options = command.runs(status);
    command.flag("--watch", options.watch, "refresh every second");
    command.flag("--check", options.check,
                 "exit with 10 also if a member or gateway is down; with -q, print only trouble");
}

}  // namespace raftd::cli
