// `raftctl logs`: prints the daemon logs of the local members, merged by time.
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <fstream>

#include "base/format.h"
#include "base/log.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/supervision.h"
#include "cli/local/systemd.h"

namespace raftd::cli {
namespace {

struct LogsOptions {
    std::vector<std::string> nodes;
    bool follow = false;
    std::optional<uint64_t> lines;

    uint64_t line_count() const { return lines.value_or(20); }
};

constexpr Duration kLogPollInterval = milliseconds(100);

struct MemberLogLine {
    std::string time, member, line;
};

/// Reads a member's log file or systemd journal incrementally. Follows the file across rotations.
class MemberLogReader {
public:
    MemberLogReader(const LocalMember& member, const std::optional<SystemdUnit>& unit)
        : name_(member.spec.name), file_(unit ? unit->log_file : current_log_file(daemon_of(member))) {
        if (file_.empty()) journal_.emplace(*unit);
    }

    /// Appends the lines logged since the previous call to `out`. The first call yields at least the last
    /// `count` lines, if that many exist. Errors: not_found, or denied if the log is not readable.
    Result<void> read(std::vector<MemberLogLine>& out, size_t count) {
        if (journal_) return read_journal(out, count);

        if (::access(file_.c_str(), R_OK) != 0) return read_error(errno);
        struct stat current {};
        if (::stat(file_.c_str(), &current) != 0 || !S_ISREG(current.st_mode)) return {};

        // Start over if the file is new or has become shorter. After a rotation, first read the rest of the previous
        // file, and on the first call all of it.
        if (current.st_ino != inode_ || current.st_size < offset_) {
            struct stat rotated {};  // the previous file, if raftd has rotated the log
            const std::string rotated_path = file_ + ".1";
            if (::stat(rotated_path.c_str(), &rotated) == 0 && (inode_ == 0 || rotated.st_ino == inode_))
                read_new_lines(rotated_path, out);
            offset_ = 0;
            inode_ = current.st_ino;
        }

        read_new_lines(file_, out);
        return {};
    }

private:
    Error read_error(int err) const {
        if (err != ENOENT) return os_error(Errc::denied, "cannot read " + file_, err);
        return os_error(Errc::not_found, "cannot read " + file_, err,
                        "the member has never been started, or it logs to its standard output");
    }

    void read_new_lines(const std::string& path, std::vector<MemberLogLine>& out) {
        std::ifstream file(path, std::ios::binary);
        file.seekg(offset_);
        // A last line without a newline is still being written, and is left for the next call.
        for (std::string line; std::getline(file, line) && !file.eof();) {
            offset_ += static_cast<off_t>(line.size()) + 1;
            add_line(line, out);
        }
    }

    /// Polls the journal at most once per second, because each poll spawns a process.
    Result<void> read_journal(std::vector<MemberLogLine>& out, size_t count) {
        if (polls_to_skip_ > 0) {
            --polls_to_skip_;
            return {};
        }

        polls_to_skip_ = static_cast<int>(seconds(1).ns / kLogPollInterval.ns);
        TRY(lines, journal_->read(count));
        for (const std::string& line : lines) add_line(line, out);
        return {};
    }

    void add_line(const std::string& line, std::vector<MemberLogLine>& out) {
        // A line without a timestamp stays with the preceding line.
        const std::string time = LogRecord::parse(line).time;
        if (time.size() >= 20 && time[4] == '-' && time[10] == 'T') last_time_ = time;
        out.push_back({last_time_, name_, line});
    }

    std::string name_, file_;
    std::optional<JournalReader> journal_;
    int polls_to_skip_ = 0;
    off_t offset_ = 0;
    ino_t inode_ = 0;
    std::string last_time_;
};

void print_log_lines(const Context& context, std::vector<MemberLogLine>& entries, size_t count) {
    std::ranges::stable_sort(entries, {}, &MemberLogLine::time);
    size_t first = entries.size() - std::min(entries.size(), count);

    std::string text;
    for (size_t i = first; i < entries.size(); ++i) {
        const MemberLogLine& entry = entries[i];
        if (context.output == Output::text)
            text += entry.member + "  " + escape_unprintable(entry.line) + "\n";
        else
            text += Json::object().add("node", entry.member).add("line", entry.line).to_line();
    }

    write_stdout(text);
    entries.clear();
}

Result<ExitCode> run_logs(const Context& context, const LogsOptions& options) {
    if (context.output == Output::json)
        return error(Errc::bad_input, "-o json is not supported because logs are printed as a stream",
                     "raftctl logs -o jsonl");

    TRY(cluster, find_local_cluster(context));
    TRY(members, local_members(cluster, options.nodes));
    if (options.nodes.empty()) warn_of_unlisted_members(context, cluster);

    std::vector<MemberLogReader> readers;
    std::vector<MemberLogLine> entries;
    std::vector<Error> failures;
    std::vector<std::string> warnings;
    for (const LocalMember& member : members) {
        TRY(unit, find_unit(daemon_of(member)));
        const auto read = readers.emplace_back(member, unit).read(entries, options.line_count());
        if (is_supervised(member.dir))
            print_note(context, "the current log of " + member.spec.name + " is the standard output of raftctl run");
        else if (!read)
            warnings.push_back(read.error().message);

        // With -f, a log that does not exist yet is not a failure.
        const bool may_appear = !read && options.follow && read.error().code == Errc::not_found;
        if (!read && !may_appear) failures.push_back(read.error());
    }

    // The command fails only if no log can be read. That error is not also printed as a warning.
    const bool has_failed = !failures.empty() && failures.size() == members.size();
    if (has_failed) std::erase(warnings, failures.front().message);
    for (const std::string& warning : warnings) print_warning(context, warning);
    if (has_failed) return failures.front();

    if (entries.size() > options.line_count() && !options.lines && !options.follow)
        note_default_limit(context,
                           fmt::format("showing only the last {} lines; use -n for more", options.line_count()));
    print_log_lines(context, entries, options.line_count());

    // Writing nothing shows whether an earlier write has failed. A log that cannot be read now is tried again.
    while (options.follow && write_stdout("")) {
        if (!sleep_while_following(kLogPollInterval)) break;
        for (MemberLogReader& reader : readers) (void)reader.read(entries, options.line_count());
        if (!entries.empty()) print_log_lines(context, entries, entries.size());
    }
    return finish_output(is_interrupted() ? ExitCode::interrupted : ExitCode::success);
}

}  // namespace

void add_logs(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "logs",
                                               .arguments = "[MEMBER...]",
                                               .group = "running",
                                               .summary = "show the daemon logs, merged by time",
                                               .examples = "raftctl logs -f\nraftctl logs n1 -n 100",
                                               .is_local = true});
    LogsOptions& options = command.set_handler(run_logs);
    command.add_string("MEMBER", options.nodes, "members to show; default: all on this machine");
    command.add_flag("-f,--follow", options.follow, "print new lines as they arrive");
    command.add_number("-n,--lines N", options.lines, "number of recent lines to show; default 20");
}

}  // namespace raftd::cli
