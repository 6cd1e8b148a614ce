// `raftctl events`: what happened to the members, merged by time, or drawn as a page.
#include <algorithm>
#include <ctime>
#include <filesystem>
#include <fstream>
#include <map>

#include "cli/cluster/member_past.h"
#include "cli/cluster/membership.h"
#include "cli/cluster/view.h"
#include "cli/files/files.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"
#include "client/asio_runner.h"
#include "view/picture/page.h"

namespace raftd::cli {
namespace {

constexpr uint64_t kLinesNotGiven = UINT64_MAX, kLinesShown = 20;
constexpr uint64_t kEventsDrawn = 20'000;  // a page of some megabytes: months, unless links flap
struct EventsOptions {
    std::vector<std::string> nodes;  // empty: all
    bool follow = false;
    uint64_t lines = kLinesNotGiven;
    std::string html;  // a file, or `-`; empty: text
};

constexpr Duration kEventsAskTimeout = seconds(1), kEventsInterval = milliseconds(200);

/// How far the events of each process were read; a restarted process counts from the beginning.
struct EventPlace {
    uint64_t boot = 0, number = 0;
};

std::string text_of_time(int64_t time_ms) {
    std::time_t time = time_ms / 1000;
    std::tm parts{};
    ::gmtime_r(&time, &parts);
    char text[40];
    size_t length = std::strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%S", &parts);
    std::string millis = std::to_string(1000 + time_ms % 1000);
    return std::string(text, length) + "." + millis.substr(1) + "Z";
}

class EventReader {
public:
    EventReader(const LocatedCluster& found, const EventsOptions& options)
        : found_(found), options_(options) {}

    /// What is new since the last call, of each member in the order in which it happened. Errors: unreachable
    /// (nobody answered).
    Result<std::vector<EventEntry>> read() {
        std::vector<std::string> endpoints = addresses();
        std::vector<EventEntry> entries;
        bool answered = false;
        for (const std::string& endpoint : endpoints) answered |= read_one(endpoint, entries);
        if (!answered)
            return or_denial(error(Errc::unreachable, "no member of the cluster answered", "raftctl start"));
        return entries;
    }
    Result<void> check_names() const {
        for (const std::string& name : options_.nodes)
            if (!known_.empty() && !known_.contains(name))
                return error(Errc::not_found, Reason::unknown_member, "no member is called `" + name + "`",
                             "raftctl member list");
        return {};
    }

    bool wants(const std::string& member) const {
        return options_.nodes.empty() ||
               std::count(options_.nodes.begin(), options_.nodes.end(), member) != 0;
    }
    /// As it was at the last read().
    const ClusterView& view() const { return view_; }

private:
    std::vector<std::string> addresses() {
        std::vector<std::string> endpoints;
        view_ = observe(found_, kEventsAskTimeout);
        for (const MemberView& member : view_.members) {
            known_[member.name] = member.client;
            if (wants(member.name) && member.status) endpoints.push_back(member.client);
        }
        return endpoints;
    }

    bool read_one(const std::string& endpoint, std::vector<EventEntry>& into) {
        EventPlace& place = places_[endpoint];
        for (bool more = true; more;) {
            pb::Request request;
            request.mutable_events()->set_after(place.number);
            request.mutable_events()->set_boot(place.boot);
            std::optional<ClusterId> id;
            if (found_.spec) id = found_.spec->id;
            MemberAnswer told = ask_each({endpoint}, request, kEventsAskTimeout, id).front();
            if (!told.answer || !told.answer->has_events()) return false;
            const pb::Events& events = told.answer->events();
            place.boot = events.boot();
            for (const pb::MemberEvent& event : events.events()) {
                into.push_back({event.time_ms(), events.name(), event.line()});
                place.number = event.number();
            }
            more = events.more();
        }
        return true;
    }

    const LocatedCluster& found_;
    const EventsOptions& options_;
    ClusterView view_;
    std::map<std::string, EventPlace> places_;
    std::map<std::string, std::string> known_;  // name to address
};

void sort_by_time(std::vector<EventEntry>& entries) {
    std::stable_sort(entries.begin(), entries.end(),
                     [](const EventEntry& a, const EventEntry& b) { return a.time_ms < b.time_ms; });
}

bool show(const Context& context, const std::vector<EventEntry>& entries, size_t first) {
    std::string text;
    for (size_t i = first; i < entries.size(); ++i) {
        const EventEntry& entry = entries[i];
        text += context.output == Output::text
                    ? text_of_time(entry.time_ms) + "  " + entry.member + "  " + printable(entry.line)
                    : json_of(entry).text();
        text += "\n";
    }
    return text.empty() || write_out(text);
}

/// Whose words a page rests on, in sentences: those of members in the same situation as one.
std::vector<std::string> sources(const Context& context, const EventReader& reader,
                                 const std::map<std::string, MemberPast>& past) {
    std::map<std::string, std::string> names;
    for (const MemberView& member : reader.view().members) {
        if (!reader.wants(member.name)) continue;
        const auto found = past.find(member.name);
        const bool log = found != past.end() && !found->second.events.empty();
        std::string how = log ? "answered; the log on this machine was read, too"
                              : "answered, with what happened since the last start";
        if (!member.status) {
            how = "no answer (" + member.failure + "); " +
                  (log ? "the log on this machine was read"
                       : "only the others speak of it. The same command on its machine shows more");
            note(context, "warning: " + member.name + ": " + how);
        }
        names[how] += (names[how].empty() ? "" : ", ") + member.name;
    }
    std::vector<std::string> sentences;
    for (const auto& [how, list] : names) sentences.push_back(list + ": " + how + ".");
    for (const auto& [name, of] : past) {
        if (!reader.wants(name)) continue;
        if (reader.view().find(name) == nullptr && !of.events.empty())
            sentences.push_back(name + ": no longer a member; the log on this machine was read.");
        if (!of.messages.empty())
            sentences.push_back("A check failed in " + name +
                                ". What the others sent to it until then is in the picture: zoom in there.");
        if (of.boxes_unread > 0)
            sentences.push_back("A black box of " + name + " is of another version, which can read it.");
    }
    return sentences;
}

/// The last so many.
void keep_last(std::vector<EventEntry>& events, uint64_t count) {
    if (events.size() <= count) return;
    std::vector<int64_t> times;
    for (const EventEntry& event : events) times.push_back(event.time_ms);
    std::sort(times.rbegin(), times.rend());
    std::erase_if(events, [&](const EventEntry& event) { return event.time_ms <= times[count]; });
}

/// Only an older picture gives way: the name may have been a slip.
Result<void> check_free(const std::string& path) {
    constexpr std::string_view kPage = "<!doctype html>";
    std::error_code fault;
    if (path == "-" || !std::filesystem::is_regular_file(path, fault)) return {};
    std::string begins(kPage.size(), '\0');
    std::ifstream(path, std::ios::binary).read(begins.data(), static_cast<std::streamsize>(kPage.size()));
    if (begins == kPage || std::filesystem::file_size(path, fault) == 0) return {};
    return error(Errc::conflict, path + " exists already, and isn't such a page",
                 "raftctl events --html FILE with another name");
}

Exit draw(const Context& context, const EventsOptions& options, const LocatedCluster& found) {
    if (auto free = check_free(options.html); !free) return fail(context, free.error());
    EventReader reader(found, options);
    auto read = reader.read();
    if (auto names = reader.check_names(); !names) return fail(context, names.error());
    const std::vector<EventEntry> told = read ? std::move(*read) : std::vector<EventEntry>();
    const std::map<std::string, MemberPast> past = pasts_of(found, told);
    std::vector<EventEntry> events;
    std::vector<ReceivedMessage> messages;
    for (const auto& [name, its] : past) {
        if (!reader.wants(name)) continue;
        events.insert(events.end(), its.events.begin(), its.events.end());
        messages.insert(messages.end(), its.messages.begin(), its.messages.end());
    }
    if (!read && events.empty()) return fail(context, read.error());
    events.insert(events.end(), told.begin(), told.end());
    keep_last(events, options.lines == kLinesNotGiven ? kEventsDrawn : options.lines);
    const int64_t now_ms = client::make_asio_runner({})->clock().wall_ms();
    Incident incident = incident_of(reader.view(), std::move(events), std::move(messages), now_ms);
    std::vector<std::string> notes = sources(context, reader, past);
    notes.emplace_back(
        "Times are UTC, by each member's clock. Where one was behind, what it did stands after its cause.");
    notes.insert(notes.end(), incident.clocks.begin(), incident.clocks.end());
    const std::string page = page_of(
        incident.timeline,
        {.title = closing_sentence(reader.view()), .command = "raftctl events --html FILE", .notes = notes});
    if (options.html == "-") {
        write_out(page);
        return finish_output(context, Exit::done);
    }
    if (auto written = replace_file(options.html, page); !written) return fail(context, written.error());
    note(context, options.html + ": " + counted(incident.timeline.moments.size(), "event") +
                      ", to be opened in a browser");
    return Exit::done;
}

Exit events(const Context& context, const EventsOptions& options) {
    if (!options.html.empty() && context.output != Output::text)
        return fail(context, error(Errc::bad_input, "a page is no JSON", "raftctl events --html FILE"));
    if (context.output == Output::json && options.follow)
        return fail(context, error(Errc::bad_input, "--follow never ends, but -o json is one document",
                                   "raftctl events -f -o jsonl"));
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    if (!options.html.empty()) return draw(context, options, *found);
    EventReader reader(*found, options);
    auto first = reader.read();
    if (auto names = reader.check_names(); !names) return fail(context, names.error());
    if (!first) return fail(context, first.error());
    for (const MemberView& member : reader.view().members)
        if (!member.status && reader.wants(member.name))
            note(context, "warning: " + member.name +
                              " doesn't answer, so its own events are missing; raftctl logs " + member.name +
                              " has them on its machine");
    sort_by_time(*first);
    const uint64_t lines = options.lines == kLinesNotGiven ? kLinesShown : options.lines;
    size_t skip = first->size() - std::min<size_t>(first->size(), lines);
    if (context.output == Output::json) {
        std::string list;
        for (size_t i = skip; i < first->size(); ++i)
            list += (list.empty() ? "" : ",") + json_of((*first)[i]).text();
        write_out("{\"schema\":1,\"events\":[" + list + "]}\n");
        return finish_output(context, Exit::done);
    }
    bool wanted = show(context, *first, skip);
    while (options.follow && wanted) {
        if (!follow_for(kEventsInterval)) break;
        if (auto more = reader.read()) sort_by_time(*more), wanted = show(context, *more, 0);
    }
    return finish_output(context, interrupted() ? Exit::interrupted : Exit::done);
}

}  // namespace

void add_events(Command& raftctl) {
    Command& command =
        raftctl.add({.name = "events",
                     .arguments = "[NODE...]",
                     .group = "diagnostics",
                     .summary = "show what happened: leadership, members, links, alarms",
                     .examples = "raftctl events -f -o jsonl\nraftctl events --html incident.html"});
    EventsOptions& options = command.runs(events);
    command.text("NODE", options.nodes, "members; default: all");
    const Flag follow = command.flag("-f,--follow", options.follow, "keep showing events as they arrive");
    command.number("-n,--lines N", options.lines,
                   "how many of the last events; default 20, with --html 20000");
    command
        .text("--html FILE", options.html, "draw them instead, as a page for a browser; `-`: standard output")
        .excludes(follow);
}

}  // namespace raftd::cli
