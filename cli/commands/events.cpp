// `raftctl events` prints the members' events in time order.
#include <algorithm>
#include <map>

#include "base/format.h"
#include "cli/cluster/connect.h"
#include "cli/cluster/observe.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/membership/membership.h"
#include "view/events.h"
#include "view/location.h"

namespace raftd::cli {
namespace {

struct EventsOptions {
    std::vector<std::string> nodes;  // empty means all members
    bool follow = false;
    std::optional<uint64_t> lines;
};

constexpr uint64_t kDefaultEventCount = 20;
constexpr Duration kEventsQueryTimeout = seconds(1), kEventsPollInterval = milliseconds(200);

/// The last event read from a member. Event numbers restart with each boot.
struct EventPosition {
    uint64_t boot = 0, number = 0;
};

class EventReader {
public:
    EventReader(const LocatedCluster& cluster, const EventsOptions& options) : cluster_(cluster), options_(options) {}

    /// Returns the events that are new since the previous call, in order for each member. Fails with
    /// Errc::unreachable if no member responds, and with Errc::conflict if another cluster has taken all addresses.
    Result<std::vector<EventEntry>> read() {
        const ClusterView view = observe(cluster_, kEventsQueryTimeout);
        if (!view.members.empty() && std::ranges::all_of(view.members, &MemberView::is_wrong_cluster))
            return error(Errc::conflict, "the addresses of the members belong to another cluster", "raftctl status");

        std::vector<EventEntry> entries;
        bool has_response = false;
        silent_members_.clear();
        for (const MemberView& member : view.members) {
            known_members_[member.name] = member.client;
            if (!is_selected(member.name)) continue;
            if (member.status && read_member(member.client, entries))
                has_response = true;
            else
                silent_members_.push_back(member.name);
        }

        // One responding member is enough. The caller can name the others with silent_members().
        if (has_response) return entries;
        if (view.count_up() == 0 || silent_members_.empty())
            return denial_or(error(Errc::unreachable, "no member of the cluster responded", "raftctl start"));
        return denial_or(error(Errc::unreachable, fmt::format("{} did not respond", fmt::join(silent_members_, ", ")),
                               "raftctl status"));
    }
    Result<void> check_names() const {
        for (const std::string& name : options_.nodes)
            if (!known_members_.empty() && !known_members_.contains(name))
                return error(Errc::not_found, Reason::unknown_member, fmt::format("no member is named `{}`", name),
                             "raftctl member list");
        return {};
    }

    /// Returns the selected members whose events the most recent read() lacks.
    const std::vector<std::string>& silent_members() const { return silent_members_; }

private:
    bool is_selected(const std::string& member) const {
        return options_.nodes.empty() || std::ranges::count(options_.nodes, member) != 0;
    }

    bool read_member(const std::string& endpoint, std::vector<EventEntry>& out) {
        EventPosition& position = positions_[endpoint];
        for (bool has_more = true; has_more;) {
            pb::Request request;
            request.mutable_events()->set_after(position.number);
            request.mutable_events()->set_boot(position.boot);
            MemberResponse reply =
                query_each({endpoint}, request, kEventsQueryTimeout, known_cluster_id(cluster_)).front();
            if (!reply.response || !reply.response->has_events()) return false;

            const pb::Events& events = reply.response->events();
            position.boot = events.boot();
            for (const pb::MemberEvent& event : events.events()) {
                out.push_back({event.time_ms(), events.name(), event.line()});
                position.number = event.number();
            }
            has_more = events.more();
        }
        return true;
    }

    const LocatedCluster& cluster_;
    const EventsOptions& options_;
    std::vector<std::string> silent_members_;
    std::map<std::string, EventPosition> positions_;
    std::map<std::string, std::string> known_members_;  // name to address
};

void sort_by_time(std::vector<EventEntry>& entries) { std::ranges::stable_sort(entries, {}, &EventEntry::time_ms); }

bool print_events(const Context& context, const std::vector<EventEntry>& entries, size_t first) {
    std::string text;
    for (size_t i = first; i < entries.size(); ++i) {
        const EventEntry& entry = entries[i];
        text += context.output == Output::text
                    ? format_time_ms(entry.time_ms) + "  " + entry.member + "  " + escape_unprintable(entry.line)
                    : to_json(entry).text();
        text += "\n";
    }
    return text.empty() || write_stdout(text);
}

Result<ExitCode> run_events(const Context& context, const EventsOptions& options) {
    if (context.output == Output::json && options.follow)
        return error(Errc::bad_input, "--follow cannot be used with -o json, which prints a single document",
                     "raftctl events -f -o jsonl");

    TRY(cluster, find_cluster(context));
    EventReader reader(cluster, options);

    // With -f, wait until a member responds.
    auto initial = reader.read();
    for (bool has_noted = false; !initial && options.follow && is_outage(initial.error()); has_noted = true) {
        TRY_VOID(check_status_allowed());
        if (!has_noted)
            print_note(context, fmt::format("{} at {}; waiting for one to start", initial.error().message,
                                            fmt::join(cluster.endpoints, ", ")));
        if (!sleep_while_following(kEventsPollInterval))
            return is_interrupted() ? ExitCode::interrupted : finish_output(ExitCode::success);
        initial = reader.read();
    }

    // Check the names first, because an unknown name would otherwise be reported as if no member had responded.
    TRY_VOID(reader.check_names());
    if (!initial) return initial.error();
    for (const std::string& name : reader.silent_members())
        print_warning(context, fmt::format("{0} is not responding, so its events are missing; run "
                                           "raftctl logs {0} on its machine to see them",
                                           name));

    sort_by_time(*initial);
    size_t skip = initial->size() - std::min<size_t>(initial->size(), options.lines.value_or(kDefaultEventCount));
    if (skip > 0 && !options.lines && !options.follow)
        note_default_limit(context,
                           fmt::format("showing only the last {} events; use -n for more", kDefaultEventCount));

    if (context.output == Output::json) {
        std::string list;
        for (size_t i = skip; i < initial->size(); ++i)
            list += (list.empty() ? "" : ",") + to_json((*initial)[i]).text();
        write_stdout("{\"schema\":1,\"events\":[" + list + "]}\n");
        return finish_output(ExitCode::success);
    }

    bool has_reader = print_events(context, *initial, skip);
    while (options.follow && has_reader) {
        if (!sleep_while_following(kEventsPollInterval)) break;
        auto more = reader.read();
        // Keep following through an outage, but not if another cluster has taken the addresses.
        if (!more && more.error().code == Errc::conflict) return more.error();
        if (!more) continue;
        sort_by_time(*more);
        has_reader = print_events(context, *more, 0);
    }
    return finish_output(is_interrupted() ? ExitCode::interrupted : ExitCode::success);
}

}  // namespace

void add_events(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "events",
                                               .arguments = "[MEMBER...]",
                                               .group = "diagnostics",
                                               .summary = "show leadership, member, link and alarm events",
                                               .examples = "raftctl events -n 100 n1\nraftctl events -f -o jsonl"});
    EventsOptions& options = command.set_handler(run_events);
    command.add_string("MEMBER", options.nodes, "member names; default: all");
    command.add_flag("-f,--follow", options.follow, "keep showing events as they arrive");
    command.add_number("-n,--lines N", options.lines, "number of recent events to show; default 20");
}

}  // namespace raftd::cli
