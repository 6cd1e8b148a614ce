// `raftctl logs`: the daemons' logs of this machine's members, merged by time.
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fstream>

#include "cli/cluster/services.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"

namespace raftd::cli {
namespace {

struct LogsOptions {
    std::vector<std::string> nodes;
    bool follow = false;
    uint64_t lines = 20;
};

constexpr Duration kLookInterval = milliseconds(100);

struct LogEntry {
    std::string time, member, line;
};

/// `2026-01-02T03:04:05.678Z event ...` begins with its time; a JSON line has it as "time"; others have none
/// and stay with the line before.
std::string time_of(const std::string& line) {
    auto is_time = [](std::string_view text) {
        return text.size() >= 20 && text[4] == '-' && text[10] == 'T';
    };
    if (is_time(line)) return line.substr(0, line.find(' '));
    size_t at = line.find("\"time\":\"");
    if (at == std::string::npos) return "";
    std::string time = line.substr(at + 8, line.find('"', at + 8) - at - 8);
    return is_time(time) ? time : "";
}

/// Reads on from where it stopped; starts at the beginning of a new file after a rotation.
class LogReader {
public:
    LogReader(const LocalMember& member, const std::optional<Service>& service)
        : name_(member.spec.name), file_(service ? service->log_file : member.log_file()) {
        if (file_.empty()) journal_.emplace(*service);
    }

    /// The first time at least the last `count` lines. Errors: denied.
    Result<void> read(std::vector<LogEntry>& into, size_t count) {
        if (journal_) return read_journal(into, count);
        if (::access(file_.c_str(), R_OK) != 0) return os_error(Errc::denied, "can't read " + file_, errno);
        struct stat now {};
        if (::stat(file_.c_str(), &now) != 0 || !S_ISREG(now.st_mode)) return {};
        if (now.st_ino != inode_ || now.st_size < at_) {
            struct stat full {};  // raftd has begun a new file, and this is the one before
            const std::string before = file_ + ".1";
            if (::stat(before.c_str(), &full) == 0 && (inode_ == 0 || full.st_ino == inode_))
                read_on(before, into);
            at_ = 0, inode_ = now.st_ino;
        }
        read_on(file_, into);
        return {};
    }

private:
    void read_on(const std::string& path, std::vector<LogEntry>& into) {
        std::ifstream file(path, std::ios::binary);
        file.seekg(at_);
        for (std::string line; std::getline(file, line) && !file.eof();) {
            at_ += static_cast<off_t>(line.size()) + 1;
            take(line, into);
        }
    }

    /// Each look is a process of its own, so there is one a second.
    Result<void> read_journal(std::vector<LogEntry>& into, size_t count) {
        if (pauses_-- > 0) return {};
        pauses_ = static_cast<int>(seconds(1).ns / kLookInterval.ns);
        TRY(lines, journal_->read(count));
        for (const std::string& line : lines) take(line, into);
        return {};
    }

    void take(const std::string& line, std::vector<LogEntry>& into) {
        if (std::string time = time_of(line); !time.empty()) time_ = time;
        into.push_back({time_, name_, line});
    }

    std::string name_, file_;
    std::optional<JournalReader> journal_;
    int pauses_ = 0;
    off_t at_ = 0;
    ino_t inode_ = 0;
    std::string time_;
};

void show(const Context& context, std::vector<LogEntry>& entries, size_t count) {
    std::stable_sort(entries.begin(), entries.end(),
                     [](const LogEntry& a, const LogEntry& b) { return a.time < b.time; });
    size_t first = entries.size() - std::min(entries.size(), count);
    std::string text;
    for (size_t i = first; i < entries.size(); ++i) {
        const LogEntry& entry = entries[i];
        if (context.output == Output::text)
            text += entry.member + "  " + printable(entry.line) + "\n";
        else
            text += Json::object().add("node", entry.member).add("line", entry.line).line();
    }
    write_out(text);
    entries.clear();
}

Exit logs(const Context& context, const LogsOptions& options) {
    if (context.output == Output::json)
        return fail(context, error(Errc::bad_input, "logs are printed as a stream, not as one JSON document",
                                   "raftctl logs -o jsonl"));
    auto found = find_local_cluster(context);
    if (!found) return fail(context, found.error());
    auto members = local_members(*found, options.nodes);
    if (!members) return fail(context, members.error());
    std::vector<LogReader> readers;
    std::vector<LogEntry> entries;
    for (const LocalMember& member : *members) {
        const auto service = service_of(member);
        if (!service) return fail(context, service.error());
        if (const auto read = readers.emplace_back(member, *service).read(entries, options.lines); !read)
            note(context, "warning: " + read.error().what);
    }
    show(context, entries, options.lines);
    while (options.follow && write_out("")) {
        if (!follow_for(kLookInterval)) break;
        for (LogReader& reader : readers) (void)reader.read(entries, options.lines);
        if (!entries.empty()) show(context, entries, entries.size());
    }
    return finish_output(context, interrupted() ? Exit::interrupted : Exit::done);
}

}  // namespace

void add_logs(Command& raftctl) {
    Command& command = raftctl.add({.name = "logs",
                                    .arguments = "[NODE...]",
                                    .group = "running",
                                    .summary = "show the daemons' logs, merged by time",
                                    .examples = "raftctl logs -f\nraftctl logs n1 -n 100"});
    LogsOptions& options = command.runs(logs);
    command.text("NODE", options.nodes, "members; default: all on this machine");
    command.flag("-f,--follow", options.follow, "keep showing lines as they arrive");
    command.number("-n,--lines N", options.lines, "how many of the last lines; default 20");
}

}  // namespace raftd::cli
