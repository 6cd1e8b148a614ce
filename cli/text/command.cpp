#include "cli/text/command.h"

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <sstream>

namespace raftd::cli {
namespace {

volatile sig_atomic_t interrupt_seen = 0;  // the signal
int interrupt_pipe[2] = {-1, -1};
int output_error = 0;  // errno of the first failed write to standard output
bool output_begun = false;
std::string* kept_output = nullptr;  // of the PrintedText that lives
std::vector<Tried> endpoint_results;

void on_interrupt(int signal) {
    interrupt_seen = signal;
    char byte = 0;
    [[maybe_unused]] ssize_t written = ::write(interrupt_pipe[1], &byte, 1);
}

/// `between` stands between lines that are ours.
std::string printable_lines(std::string_view text, std::string_view between) {
    std::string out;
    for (;;) {
        const size_t end = text.find(between);
        out += printable(text.substr(0, end));
        if (end == std::string_view::npos) return out;
        out += between;
        text.remove_prefix(end + between.size());
    }
}

/// Further lines of a message are indented, so that none passes for another message.
std::string shown_message(std::string_view text) { return printable_lines(text, "\n    "); }

bool progress_shown = false;  // on a terminal: what comes next takes its place

void clear_progress() {
    constexpr std::string_view kClear = "\r\x1b[K";
    if (!std::exchange(progress_shown, false)) return;
    [[maybe_unused]] ssize_t written = ::write(STDERR_FILENO, kClear.data(), kClear.size());
}

void to_stderr(std::string_view line, bool passing = false) {
    clear_progress();
    progress_shown = passing && kept_output == nullptr && ::isatty(STDERR_FILENO) == 1;
    std::string text = std::string(line) + (progress_shown ? "" : "\n");
    if (kept_output != nullptr) {
        kept_output->append(text);
        return;
    }
    [[maybe_unused]] ssize_t written = ::write(STDERR_FILENO, text.data(), text.size());
}

}  // namespace

bool shows_progress(const Context& context) {
    if (context.quiet || context.progress == When::never) return false;
    return context.progress == When::always || isatty(STDERR_FILENO) == 1;
}

bool shows_color(const Context& context, int fd) {
    if (context.color != When::automatic) return context.color == When::always;
    auto set = [](const char* name) {
        const char* value = std::getenv(name);
        return value != nullptr && *value != '\0';
    };
    if (set("NO_COLOR")) return false;
    if (set("CLICOLOR_FORCE") && std::strcmp(std::getenv("CLICOLOR_FORCE"), "0") != 0) return true;
    const char* term = std::getenv("TERM");
    return isatty(fd) == 1 && term != nullptr && std::strcmp(term, "dumb") != 0;
}

namespace {
/// Commands in a hint name the same cluster as the command line, so that they work when they are copied.
std::string hint_for(const Context& context, const std::string& hint) {
    // lint: allow message-text. Only shell syntax is matched.
    constexpr std::string_view kProgram = "raftctl ";
    if (context.cluster.empty() || hint.find("--cluster") != std::string::npos ||
        hint.find("cd ") != std::string::npos)
        return hint;
    std::string named;
    for (size_t at = 0; at < hint.size();) {
        const size_t found = hint.find(kProgram, at);
        const size_t end = found == std::string::npos ? hint.size() : found + kProgram.size();
        named.append(hint, at, end - at);
        if (found != std::string::npos) named += "--cluster " + shell_word(context.cluster) + " ";
        at = end;
    }
    return named;
}

/// Returns `tried`, completed with the recorded results for the endpoints that it has no result for.
std::vector<Tried> add_recorded_results(std::vector<Tried> tried) {
    for (const Tried& recorded : endpoint_results) {
        const auto known = std::ranges::find(tried, recorded.endpoint, &Tried::endpoint);
        if (known == tried.end())
            tried.push_back(recorded);
        else if (known->result.empty())
            *known = recorded;
    }
    return tried;
}
}  // namespace

std::string (*denied_hint)() = [] { return std::string(); };

Errc code_of(const Error& error) {
    return error.reason == Reason::permission_denied ? Errc::denied : error.code;
}

void record_endpoint_result(const std::string& endpoint, std::string result) {
    const auto known = std::ranges::find(endpoint_results, endpoint, &Tried::endpoint);
    if (known == endpoint_results.end())
        endpoint_results.push_back({endpoint, std::move(result)});
    else
        known->result = std::move(result);
}

Exit fail(const Context& context, const Error& given, const std::vector<Tried>& tried) {
    Error error = given;
    error.code = code_of(given);
    error.hint = hint_for(context, error.hint);
    if (error.hint.empty() && error.reason == Reason::permission_denied) error.hint = denied_hint();
    Exit exit = exit_of(error.code);
    if (exit == Exit::failed && interrupted()) exit = Exit::interrupted;
    if (context.output == Output::text) {
        bool color = shows_color(context, STDERR_FILENO);
        to_stderr((color ? "raftctl: \x1b[31m" : "raftctl: ") + shown_message(error.what) +
                  (color ? "\x1b[0m" : ""));
        if (!error.hint.empty()) to_stderr("hint: " + shown_message(error.hint));
        return exit;
    }
    Json endpoints = Json::array();
    for (const Tried& one : add_recorded_results(tried))
        endpoints.add(Json::object()
                          .add("endpoint", one.endpoint)
                          .add("result", one.result.empty() ? "not asked" : one.result));
    print_json(Json::object().add("error", Json::object()
                                               .add("code", cli_error_code(error))
                                               .add("message", error.what)
                                               .add("hint", if_any(error.hint))
                                               .add("exit", static_cast<int>(exit))
                                               .add("endpoints", endpoints)));
    return exit;
}

void note(const Context& context, std::string_view line) {
    if (!context.quiet) to_stderr(shown_message(line));
}
void note_hint(const Context& context, const std::string& hint) {
    note(context, "hint: " + hint_for(context, hint));
}
void progress(const Context& context, std::string_view line) {
    if (shows_progress(context)) to_stderr(shown_message(line), true);
}
void detail(const Context& context, std::string_view line) {
    if (context.verbose) to_stderr(shown_message(line));
}

PrintedText::PrintedText() { kept_output = &text_; }
PrintedText::~PrintedText() { kept_output = nullptr; }

bool write_out(std::string_view bytes) {
    if (kept_output != nullptr) {
        kept_output->append(bytes);
        return true;
    }
    clear_progress();
    output_begun |= !bytes.empty();
    while (!bytes.empty() && output_error == 0) {
        ssize_t written = ::write(STDOUT_FILENO, bytes.data(), bytes.size());
        if (written >= 0) {
            bytes.remove_prefix(static_cast<size_t>(written));
        } else if (errno == EAGAIN) {
            pollfd waiting{STDOUT_FILENO, POLLOUT, 0};
            ::poll(&waiting, 1, 100);
            if (interrupted()) return false;
        } else if (errno != EINTR || interrupted()) {
            output_error = errno == ECONNRESET ? EPIPE : errno;
        }
    }
    return output_error == 0;
}

bool print_json(const Json& object) { return write_out(object.line()); }
Json interrupted_document() {
    return Json::object().add("error", Json::object()
                                           .add("code", "interrupted")
                                           .add("message", "interrupted")
                                           .null("hint")
                                           .add("exit", static_cast<int>(Exit::interrupted))
                                           .add("endpoints", Json::array()));
}
void finish_interrupted(const Context& context) {
    if (context.output == Output::json && !output_begun) print_json(interrupted_document());
}
bool write_text(std::string_view text) { return write_out(printable_lines(text, "\n")); }
void write_summary(const Context& context, std::string_view text) {
    if (!context.quiet) write_text(text);
}

Exit finish_output(const Context&, Exit exit) {
    clear_progress();
    if (output_error == 0 || output_error == EINTR || output_error == EPIPE) return exit;
    to_stderr("raftctl: " + output_failure());
    return Exit::failed;
}

std::string output_failure() {
    if (output_error == EPIPE) return "the reader of the output is gone";
    return std::string("can't write to standard output: ") + std::strerror(output_error);
}

short unread_events() {
    int domain = AF_UNIX;
    socklen_t size = sizeof domain;
    ::getsockopt(STDOUT_FILENO, SOL_SOCKET, SO_DOMAIN, &domain, &size);
    // An error or hang-up comes unasked. A TCP socket has neither before it is written to. Of others, one
    // half may be shut down while somebody reads: systemd's journal does that.
    return domain == AF_UNIX ? 0 : POLLRDHUP;
}

bool interrupted() { return interrupt_seen != 0; }
int interrupt_fd() { return interrupt_pipe[0]; }
void end_by_interrupt() {
    ::signal(interrupt_seen, SIG_DFL);
    ::raise(interrupt_seen);
}

void prepare_process() {
    // Opened the wrong way round: using a closed standard stream fails as it did before.
    for (int fd : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO})
        if (::fcntl(fd, F_GETFD) == -1) ::open("/dev/null", fd == STDIN_FILENO ? O_WRONLY : O_RDONLY);
    if (::pipe2(interrupt_pipe, O_CLOEXEC | O_NONBLOCK) != 0) return;
    struct sigaction action {};
    action.sa_handler = on_interrupt;
    ::sigaction(SIGINT, &action, nullptr);
    ::sigaction(SIGTERM, &action, nullptr);
    ::signal(SIGPIPE, SIG_IGN);
}

std::string wrapped(const std::string& text, size_t column) {
    constexpr size_t kColumns = 80;
    std::istringstream lines(text);
    std::string out;
    for (std::string line; std::getline(lines, line); out += line + "\n") {
        const size_t indent = line.starts_with("  ") ? column : 0;
        while (line.size() > kColumns && !line.starts_with("  raftctl ")) {
            const size_t end = line.rfind(' ', kColumns);
            if (end == std::string::npos || end <= indent) break;
            out += line.substr(0, end) + "\n";
            line = std::string(indent, ' ') + line.substr(end + 1);
        }
    }
    return out;
}

std::string typed_with(const Context& context, const std::string& flag) {
    std::string line = context.typed;
    return line.insert(std::min(line.find(" -- "), line.size()), " " + flag);  // what follows `--` is no flag
}

std::string shell_word(std::string_view text) {
    auto plain = [](char c) {
        return std::isalnum(static_cast<unsigned char>(c)) != 0 || std::strchr("_-./:=@%+,", c) != nullptr;
    };
    if (!text.empty() && std::all_of(text.begin(), text.end(), plain)) return std::string(text);
    const bool exact = printable(text) == text;  // else in the way that bash and zsh read \xNN
    std::string inside;
    for (char c : text) {
        if (c == '\'') inside += exact ? "'\\'" : "\\";
        if (c == '\\' && !exact) inside += "\\";
        inside += c;
    }
    return exact ? "'" + inside + "'" : "$'" + printable(inside) + "'";
}

}  // namespace raftd::cli
