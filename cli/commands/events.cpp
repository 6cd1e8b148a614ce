// `raftctl events` prints the members' events in time order, or renders them as an HTML timeline.
#include <algorithm>
#include <filesystem>
#include <fstream>
#include <map>

#include "base/format.h"
#include "cli/cluster/connect.h"
#include "cli/cluster/observe.h"
#include "cli/files/files.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/member_history.h"
#include "cli/membership/membership.h"
#include "client/asio_runner.h"
#include "view/location.h"
#include "view/timeline/page.h"

namespace raftd::cli {
namespace {

constexpr uint64_t kEventCountUnset = UINT64_MAX, kDefaultTextEvents = 20;
constexpr uint64_t kDefaultHtmlEvents = 20'000;  // a few megabytes; covers months unless links flap
struct EventsOptions {
    std::vector<std::string> nodes;  // empty means all members
    bool follow = false;
    uint64_t lines = kEventCountUnset;
    std::string html;  // output file or `-`; empty for text output
};

constexpr Duration kEventsQueryTimeout = seconds(1), kEventsPollInterval = milliseconds(200);

/// The last event read from a member. Event numbers restart with each boot.
struct EventPosition {
    uint64_t boot = 0, number = 0;
};

class EventReader {
public:
    EventReader(const LocatedCluster& cluster, const EventsOptions& options) : cluster_(cluster), options_(options) {}

    /// Returns the events that are new since the previous call, in order for each member. Fails with
    /// Errc::unreachable if no member responds.
    Result<std::vector<EventEntry>> read() {
        std::vector<std::string> endpoints = refresh_endpoints();
        std::vector<EventEntry> entries;
        bool has_response = false;
        for (const std::string& endpoint : endpoints) has_response |= read_member(endpoint, entries);
        if (!has_response)
            return denial_or(error(Errc::unreachable, "no member of the cluster responded", "raftctl start"));
        return entries;
    }
    Result<void> check_names() const {
        for (const std::string& name : options_.nodes)
            if (!known_members_.empty() && !known_members_.contains(name))
                return error(Errc::not_found, Reason::unknown_member, fmt::format("no member is named `{}`", name),
                             "raftctl member list");
        return {};
    }

    bool is_selected(const std::string& member) const {
        return options_.nodes.empty() || std::ranges::count(options_.nodes, member) != 0;
    }
    /// Returns the cluster view from the most recent read().
    const ClusterView& view() const { return view_; }

private:
    std::vector<std::string> refresh_endpoints() {
        std::vector<std::string> endpoints;
        view_ = observe(cluster_, kEventsQueryTimeout);
        for (const MemberView& member : view_.members) {
            known_members_[member.name] = member.client;
            if (is_selected(member.name) && member.status) endpoints.push_back(member.client);
        }
        return endpoints;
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
    ClusterView view_;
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

/// Returns sentences for the HTML page that explain where each member's events came from. Members with the
/// same source share a sentence. Also prints a warning for each member that did not respond.
std::vector<std::string> describe_sources(const Context& context, const EventReader& reader,
                                          const std::map<std::string, MemberHistory>& histories) {
    std::map<std::string, std::string> names;
    for (const MemberView& member : reader.view().members) {
        if (!reader.is_selected(member.name)) continue;
        const auto match = histories.find(member.name);
        const bool has_log = match != histories.end() && !match->second.events.empty();
        std::string source = has_log ? "responded; the log file on this machine was also read"
                                     : "responded with the events since its last start";
        if (!member.status) {
            source = fmt::format("no response ({}); {}", member.failure,
                                 has_log ? "the log file on this machine was read"
                                         : "only other members' events are shown. To see this member's "
                                           "events, run this command on its machine");
            print_note(context, fmt::format("warning: {}: {}", member.name, source));
        }
        names[source] += (names[source].empty() ? "" : ", ") + member.name;
    }
    std::vector<std::string> sentences;
    for (const auto& [source, list] : names) sentences.push_back(list + ": " + source + ".");
    for (const auto& [name, history] : histories) {
        if (!reader.is_selected(name)) continue;
        if (reader.view().find(name) == nullptr && !history.events.empty())
            sentences.push_back(name + ": no longer a member; the log file on this machine was read.");
        if (!history.messages.empty())
            sentences.push_back(
                fmt::format("An internal check failed on {}. Zoom in on the failure to see the messages that "
                            "the member received before it.",
                            name));
        if (history.unreadable_black_boxes > 0)
            sentences.push_back(
                fmt::format("A black box file from {} was written by a different raftd version; use that "
                            "version to read it.",
                            name));
    }
    return sentences;
}

/// Keeps at most the `count` most recent events.
void keep_last_events(std::vector<EventEntry>& events, uint64_t count) {
    if (events.size() <= count) return;
    std::vector<int64_t> times;
    for (const EventEntry& event : events) times.push_back(event.time_ms);
    std::sort(times.rbegin(), times.rend());
    std::erase_if(events, [&](const EventEntry& event) { return event.time_ms <= times[count]; });
}

/// Fails if `path` is a non-empty file that is not HTML, so that a mistyped name does not overwrite other
/// data.
Result<void> check_page_replaceable(const std::string& path) {
    constexpr std::string_view kHtmlPrefix = "<!doctype html>";
    std::error_code ec;
    if (path == "-" || !std::filesystem::is_regular_file(path, ec)) return {};
    std::string prefix(kHtmlPrefix.size(), '\0');
    std::ifstream(path, std::ios::binary).read(prefix.data(), static_cast<std::streamsize>(kHtmlPrefix.size()));
    if (prefix == kHtmlPrefix || std::filesystem::file_size(path, ec) == 0) return {};
    return error(Errc::conflict, path + " already exists and is not an HTML page",
                 "run raftctl events --html FILE with a different file name");
}

Result<ExitCode> write_events_page(const Context& context, const EventsOptions& options,
                                   const LocatedCluster& cluster) {
    TRY_VOID(check_page_replaceable(options.html));
    EventReader reader(cluster, options);
    auto read = reader.read();
    TRY_VOID(check_status_allowed());
    TRY_VOID(reader.check_names());
    const std::vector<EventEntry> reported = read ? std::move(*read) : std::vector<EventEntry>();
    const std::map<std::string, MemberHistory> histories = read_member_histories(cluster, reported);
    std::vector<EventEntry> events;
    std::vector<ReceivedMessage> messages;
    for (const auto& [name, history] : histories) {
        if (!reader.is_selected(name)) continue;
        events.insert(events.end(), history.events.begin(), history.events.end());
        messages.insert(messages.end(), history.messages.begin(), history.messages.end());
    }
    if (!read && events.empty()) return read.error();
    events.insert(events.end(), reported.begin(), reported.end());
    keep_last_events(events, options.lines == kEventCountUnset ? kDefaultHtmlEvents : options.lines);
    const int64_t now_ms = unix_ms(client::make_asio_runner({})->clock().wall());
    Incident incident = build_incident(reader.view(), std::move(events), std::move(messages), now_ms);
    std::vector<std::string> notes = describe_sources(context, reader, histories);
    notes.emplace_back(
        "Times are in UTC, according to each member's clock. If a clock was behind, its events were moved to "
        "follow their causes.");
    notes.insert(notes.end(), incident.clock_notes.begin(), incident.clock_notes.end());
    const std::string page = render_timeline_page(
        incident.timeline,
        {.title = format_summary(reader.view()), .command = "raftctl events --html FILE", .notes = notes});
    if (options.html == "-") {
        write_stdout(page);
        return finish_output(ExitCode::success);
    }
    TRY_VOID(replace_file(options.html, page));
    print_note(context, fmt::format("{}: {}; open the file in a browser", options.html,
                                    format_count(incident.timeline.events.size(), "event")));
    return ExitCode::success;
}

Result<ExitCode> run_events(const Context& context, const EventsOptions& options) {
    if (!options.html.empty() && context.output != Output::text)
        return error(Errc::bad_input, "--html cannot be used with JSON output", "raftctl events --html FILE");
    if (context.output == Output::json && options.follow)
        return error(Errc::bad_input, "--follow cannot be used with -o json, which prints a single document",
                     "raftctl events -f -o jsonl");
    TRY(cluster, find_cluster(context));
    if (!options.html.empty()) return write_events_page(context, options, cluster);
    EventReader reader(cluster, options);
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
    TRY_VOID(reader.check_names());
    if (!initial) return initial.error();
    for (const MemberView& member : reader.view().members)
        if (!member.status && reader.is_selected(member.name))
            print_note(context, fmt::format("warning: {0} is not responding, so its events are missing; run "
                                            "raftctl logs {0} on its machine to see them",
                                            member.name));
    sort_by_time(*initial);
    const uint64_t lines = options.lines == kEventCountUnset ? kDefaultTextEvents : options.lines;
    size_t skip = initial->size() - std::min<size_t>(initial->size(), lines);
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
        if (auto more = reader.read()) {
            sort_by_time(*more);
            has_reader = print_events(context, *more, 0);
        }
    }
    return finish_output(is_interrupted() ? ExitCode::interrupted : ExitCode::success);
}

}  // namespace

void add_events(Command& raftctl) {
    Command& command =
        raftctl.add_subcommand({.name = "events",
                                .arguments = "[MEMBER...]",
                                .group = "diagnostics",
                                .summary = "show leadership, member, link and alarm events",
                                .examples = "raftctl events -f -o jsonl\nraftctl events --html incident.html"});
    EventsOptions& options = command.set_handler(run_events);
    command.add_string("MEMBER", options.nodes, "member names; default: all");
    const Flag follow = command.add_flag("-f,--follow", options.follow, "keep showing events as they arrive");
    command.add_number("-n,--lines N", options.lines,
                       "number of recent events to show; default 20, or 20000 with --html");
    command.add_string("--html FILE", options.html, "write an HTML timeline to FILE, or `-` for standard output")
        .excludes(follow);
}

}  // namespace raftd::cli
