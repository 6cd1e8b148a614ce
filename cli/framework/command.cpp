#include "cli/framework/command.h"

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <sstream>

#include "base/format.h"
#include "base/os_error.h"
#include "cli/framework/data_output.h"
#include "cli/framework/flags.h"

namespace raftd::cli {
namespace {

volatile sig_atomic_t interrupt_signal = 0;  // the signal received, or 0
int interrupt_pipe[2] = {-1, -1};
int stdout_errno = 0;  // errno of the first failed write to standard output
bool has_written_stdout = false;
std::string* captured_output = nullptr;  // the buffer of the active OutputCapture, if any
std::vector<EndpointAttempt> endpoint_results, member_attempts;

// After an interrupt, a reader has this long to accept the rest of a write, so that the output usually ends with a
// complete record. SIGALRM then ends the write.
constexpr unsigned kWriteGraceSeconds = 1;
volatile sig_atomic_t is_writing = 0, has_write_expired = 0;

void on_interrupt(int signal) {
    interrupt_signal = signal;
    if (is_writing != 0) ::alarm(kWriteGraceSeconds);
    // The byte wakes a command that waits in poll() on interrupt_fd().
    char byte = 0;
    [[maybe_unused]] ssize_t written = ::write(interrupt_pipe[1], &byte, 1);
}

void on_write_expired(int signal) {
    // Any other alarm is a time limit that the parent has set.
    if (interrupt_signal == 0) return on_interrupt(signal);

    has_write_expired = 1;
    if (is_writing != 0) ::alarm(kWriteGraceSeconds);  // in case the system call has not started yet
}

/// Writes all of `bytes` to `fd`, which may be nonblocking. Returns 0 or the errno, which is EINTR if the command was
/// interrupted and the reader has stalled.
int write_fully(int fd, std::string_view bytes) {
    has_write_expired = 0;
    is_writing = 1;
    if (is_interrupted()) ::alarm(kWriteGraceSeconds);

    int failure = 0;
    while (!bytes.empty() && failure == 0) {
        const ssize_t written = ::write(fd, bytes.data(), bytes.size());
        if (written >= 0) {
            bytes.remove_prefix(static_cast<size_t>(written));
        } else if (errno == EAGAIN) {
            pollfd output{fd, POLLOUT, 0};
            ::poll(&output, 1, -1);
        } else if (errno != EINTR) {
            failure = errno;
        }
        if (!bytes.empty() && has_write_expired != 0 && is_interrupted()) failure = EINTR;
    }

    is_writing = 0;
    if (is_interrupted()) ::alarm(0);
    return failure;
}

/// Ignores errors, because there is nowhere to report them.
void write_stderr(std::string_view bytes) {
    static bool has_stalled = false;  // each further message would delay the exit again
    if (!has_stalled) has_stalled = write_fully(STDERR_FILENO, bytes) == EINTR;
}

/// Escapes the unprintable characters in `text`, except for occurrences of `separator`.
std::string escape_lines(std::string_view text, std::string_view separator) {
    std::string out;
    for (;;) {
        const size_t end = text.find(separator);
        out += escape_unprintable(text.substr(0, end));
        if (end == std::string_view::npos) return out;
        out += separator;
        text.remove_prefix(end + separator.size());
    }
}

/// Keeps only line breaks that are followed by indentation, so that untrusted text cannot forge a message.
std::string escape_message(std::string_view text) { return escape_lines(text, "\n    "); }

bool is_stdout_remote() {
    int domain = AF_UNIX;
    socklen_t size = sizeof domain;
    ::getsockopt(STDOUT_FILENO, SOL_SOCKET, SO_DOMAIN, &domain, &size);
    return domain != AF_UNIX;
}

bool is_progress_visible = false;  // the next output must first erase the progress line

void clear_progress() {
    constexpr std::string_view kClear = "\r\x1b[K";
    if (!is_progress_visible) return;
    is_progress_visible = false;
    write_stderr(kClear);
}

/// Writes `text`, whose untrusted parts have passed escape_message(), to standard error.
void write_message(std::string_view text) {
    clear_progress();
    if (captured_output != nullptr)
        captured_output->append(text);
    else if (::isatty(STDERR_FILENO) == 1)
        write_stderr(escape_for_terminal(text, Colors::kept));
    else
        write_stderr(text);
}

void write_stderr_line(std::string_view line, bool is_transient = false) {
    const bool stays_open = is_transient && captured_output == nullptr && ::isatty(STDERR_FILENO) == 1;
    write_message(std::string(line) + (stays_open ? "" : "\n"));
    is_progress_visible = stays_open;
}

}  // namespace

bool is_progress_enabled(const Context& context) {
    if (context.quiet || context.progress == AutoMode::never) return false;
    return context.progress == AutoMode::always || isatty(STDERR_FILENO) == 1;
}

bool is_color_enabled(const Context& context, int fd) {
    if (context.color != AutoMode::automatic) return context.color == AutoMode::always;

    // NO_COLOR takes precedence over CLICOLOR_FORCE, and both take precedence over the kind of output.
    if (nonempty_env("NO_COLOR") != nullptr) return false;
    if (const char* force = nonempty_env("CLICOLOR_FORCE"); force != nullptr && std::strcmp(force, "0") != 0)
        return true;
    const char* term = std::getenv("TERM");
    return isatty(fd) == 1 && term != nullptr && std::strcmp(term, "dumb") != 0;
}

/// Returns the flags that direct `command` to the user's cluster, each preceded by a space.
static std::string format_target_flags(const Context& context, const Command& command) {
    if (command.help().creates_cluster) return {};

    std::string flags;
    if (!context.cluster.empty()) flags += " --cluster " + shell_quote(context.cluster);

    // A command that acts only on this machine refuses --endpoint.
    if (context.endpoints.empty() || command.help().is_local) return flags;
    flags += " --endpoint " + shell_quote(fmt::format("{}", fmt::join(context.endpoints, ",")));
    if (!context.credentials.empty()) flags += " --credentials " + shell_quote(context.credentials);
    return flags;
}

static bool is_target_flag(std::string_view word) {
    const std::string_view name = word.substr(0, word.find('='));
    return name == "--cluster" || name == "--endpoint";
}

std::string add_cluster_flag(const Context& context, const std::string& hint) {
    if (context.raftctl == nullptr || (context.cluster.empty() && context.endpoints.empty())) return hint;
    std::vector<std::string_view> words = split_hint(hint);
    words.erase(std::ranges::find(words, "--"), words.end());  // the rest is data

    // A hint that already selects a cluster, by its directory or with a flag, stays as it is.
    if (words.empty() || words.front() == "cd" || std::ranges::any_of(words, is_target_flag)) return hint;

    std::string result;
    size_t copied = 0;
    for (const std::string_view word : words) {
        // Without a command after it, the program's name is part of a sentence, or the name of a topic or a cursor.
        if (word.substr(std::min(word.find_first_not_of("(`"), word.size())) != "raftctl") continue;
        const size_t end = static_cast<size_t>(word.data() - hint.data()) + word.size();
        // lint: allow message-text. Only the name of a command is matched.
        const Command* command = context.raftctl->find_named_command(hint.substr(end));
        if (command == nullptr) continue;

        result.append(hint, copied, end - copied).append(format_target_flags(context, *command));
        copied = end;
    }
    return result.append(hint, copied);
}

namespace {
/// Returns `tried`, completed with the recorded results for the endpoints that it has no result for.
std::vector<EndpointAttempt> add_recorded_results(std::vector<EndpointAttempt> tried) {
    for (const EndpointAttempt& recorded : endpoint_results) {
        const auto existing = std::ranges::find(tried, recorded.endpoint, &EndpointAttempt::endpoint);
        if (existing == tried.end())
            tried.push_back(recorded);
        else if (existing->result.empty())
            *existing = recorded;
    }
    return tried;
}
}  // namespace

std::string (*denied_hint_callback)() = [] { return std::string(); };

Errc effective_error_code(const Error& error) {
    return error.reason == Reason::permission_denied ? Errc::denied : error.code;
}

void record_endpoint_result(const std::string& endpoint, std::string result) {
    const auto existing = std::ranges::find(endpoint_results, endpoint, &EndpointAttempt::endpoint);
    if (existing == endpoint_results.end())
        endpoint_results.push_back({endpoint, std::move(result)});
    else
        existing->result = std::move(result);
}

void record_member_attempts(std::vector<EndpointAttempt> attempts) { member_attempts = std::move(attempts); }

Error interrupted_error() { return error(Errc::failed, ""); }

Error with_prefix(const std::string& prefix, Error failure) {
    if (!failure.message.empty()) failure.message = prefix + failure.message;
    return failure;
}

/// Returns the hint for an error whose source has given none, or an empty string.
static std::string default_hint(const Context& context, const Error& error) {
    if (error.reason == Reason::permission_denied) return denied_hint_callback();
    if (const std::string_view remedy = errno_remedy(error.error_number); !remedy.empty()) return std::string(remedy);
    if (error.reason == Reason::beyond_end)
        return add_cluster_flag(context,
                                "raftctl status shows the last LSN, and raftctl topic list the last positions");
    if (error.code == Errc::damaged)
        return add_cluster_flag(context, "raftctl verify --deep checks the running members") +
               ", and raftctl snapshot verify FILE checks a backup";

    if (context.raftctl == nullptr || (error.reason != Reason::none && error.code != Errc::bad_input)) return {};
    const std::string help = context.raftctl->help_command();
    if (error.code == Errc::not_found) return "check the names and paths in the command; see " + help;
    return error.code == Errc::bad_input ? help : "";
}

ExitCode fail(const Context& context, const Error& original) {
    DataOutputGuard::end();

    Error error = original;
    error.code = effective_error_code(original);
    error.hint = add_cluster_flag(context, error.hint);
    if (error.hint.empty()) error.hint = default_hint(context, error);

    // An interrupt replaces the exit code, unless the outcome of a request is unknown. The caller has to learn that the
    // request may have been applied.
    ExitCode exit = to_exit_code(error.code);
    if (exit != ExitCode::unknown && is_interrupted()) exit = ExitCode::interrupted;
    if (exit == ExitCode::interrupted && error.message.empty()) return exit;

    if (context.output == Output::text) {
        bool color = is_color_enabled(context, STDERR_FILENO);
        write_stderr_line((color ? "raftctl: \x1b[31m" : "raftctl: ") + escape_message(error.message) +
                          (color ? "\x1b[0m" : ""));
        if (!error.hint.empty()) write_stderr_line("hint: " + escape_message(error.hint));
        return exit;
    }

    Json endpoints = Json::array();
    for (const EndpointAttempt& attempt : add_recorded_results(member_attempts))
        endpoints.add(Json::object()
                          .add("endpoint", attempt.endpoint)
                          .add("result", attempt.result.empty() ? "not asked" : attempt.result));
    print_json(Json::object().add("error", Json::object()
                                               .add("code", cli_error_code(error))
                                               .add("message", error.message)
                                               .add("hint", null_if_empty(error.hint))
                                               .add("exit", static_cast<int>(exit))
                                               .add("endpoints", endpoints)));
    return exit;
}

ExitCode fail_as_text(Context context, const Error& error) {
    context.output = Output::text;
    return fail(context, error);
}

void print_note(const Context& context, std::string_view line) {
    if (!context.quiet) write_stderr_line(escape_message(line));
}
void print_warning(const Context& context, std::string_view message) {
    print_note(context, "warning: " + std::string(message));
}
void print_important_warning(const std::string& message) { write_stderr_line(escape_message("warning: " + message)); }
void print_prompt(std::string_view question) { write_message(escape_message(question)); }
void print_hint(const Context& context, const std::string& hint) {
    print_note(context, "hint: " + add_cluster_flag(context, hint));
}
bool is_stderr_mixed_with_stdout() {
    struct stat output = {};
    struct stat messages = {};
    if (::fstat(STDOUT_FILENO, &output) != 0 || ::fstat(STDERR_FILENO, &messages) != 0) return false;
    return output.st_dev == messages.st_dev && output.st_ino == messages.st_ino && ::isatty(STDOUT_FILENO) == 0;
}

void note_default_limit(const Context& context, std::string_view line) {
    if (::isatty(STDOUT_FILENO) == 0 && !is_stderr_mixed_with_stdout()) print_note(context, line);
}
void print_progress(const Context& context, std::string_view line) {
    if (is_progress_enabled(context)) write_stderr_line(escape_message(line), true);
}
void print_verbose(const Context& context, std::string_view line) {
    if (context.verbose) write_stderr_line(escape_message(line));
}

OutputCapture::OutputCapture() { captured_output = &text_; }
OutputCapture::~OutputCapture() { captured_output = nullptr; }

static bool write_unescaped(std::string_view bytes) {
    if (captured_output != nullptr) {
        captured_output->append(bytes);
        return true;
    }

    clear_progress();
    has_written_stdout |= !bytes.empty();
    if (stdout_errno != 0) return false;

    stdout_errno = write_fully(STDOUT_FILENO, bytes);

    // A local reader such as `head` stops on purpose, but a receiver on the network has probably failed.
    if (stdout_errno == ECONNRESET || stdout_errno == EPIPE) stdout_errno = is_stdout_remote() ? ECONNRESET : EPIPE;
    if (stdout_errno == EINTR) write_stderr_line("raftctl: interrupted; the output is incomplete");
    return stdout_errno == 0;
}

bool write_stdout(std::string_view bytes, Colors colors) {
    const bool is_terminal = captured_output == nullptr && ::isatty(STDOUT_FILENO) == 1;
    return is_terminal ? write_unescaped(escape_for_terminal(bytes, colors)) : write_unescaped(bytes);
}

bool write_terminal_control(TerminalControl sequence) { return write_unescaped(sequence.text); }

bool print_json(const Json& object) { return write_stdout(object.to_line()); }

Json interrupted_json() {
    return Json::object().add("error", Json::object()
                                           .add("code", "interrupted")
                                           .add("message", "interrupted")
                                           .add_null("hint")
                                           .add("exit", static_cast<int>(ExitCode::interrupted))
                                           .add("endpoints", Json::array()));
}
void finish_interrupted(const Context& context) {
    if (context.output == Output::json && !has_written_stdout) print_json(interrupted_json());
}
bool write_text(std::string_view text) { return write_stdout(escape_lines(text, "\n")); }
void write_summary(const Context& context, std::string_view text) {
    if (!context.quiet) write_text(text);
}
void print_step(const Context& context, std::string_view text) {
    if (context.output == Output::text) write_summary(context, text);
}

ExitCode finish_output(ExitCode exit) {
    clear_progress();
    if (stdout_errno == 0 || stdout_errno == EPIPE) return exit;
    if (stdout_errno == EINTR) return exit == ExitCode::success ? ExitCode::interrupted : exit;

    write_stderr_line("raftctl: " + output_error_message());
    return exit == ExitCode::interrupted ? exit : ExitCode::failed;
}

std::string output_error_message() {
    if (stdout_errno == EPIPE) return "standard output was closed by the reading process";
    return fmt::format("cannot write to standard output: {}", std::strerror(stdout_errno));
}

bool is_interrupted() { return interrupt_signal != 0; }
int interrupt_fd() { return interrupt_pipe[0]; }
void clear_interrupt() {
    for (char byte = 0; ::read(interrupt_pipe[0], &byte, 1) > 0;) continue;
    interrupt_signal = 0;
}
void reraise_interrupt() {
    ::signal(interrupt_signal, SIG_DFL);
    ::raise(interrupt_signal);
}

void init_process() {
    // Open /dev/null in the opposite direction, so that I/O on a closed standard stream still fails.
    for (int fd : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO})
        if (::fcntl(fd, F_GETFD) == -1) ::open("/dev/null", fd == STDIN_FILENO ? O_WRONLY : O_RDONLY);

    if (::pipe2(interrupt_pipe, O_CLOEXEC | O_NONBLOCK) != 0) return;

    // Without SA_RESTART, each of these signals ends a blocking system call.
    struct sigaction action {};
    action.sa_handler = on_interrupt;
    ::sigaction(SIGINT, &action, nullptr);
    ::sigaction(SIGTERM, &action, nullptr);
    struct sigaction inherited {};
    ::sigaction(SIGHUP, nullptr, &inherited);
    if (inherited.sa_handler != SIG_IGN) ::sigaction(SIGHUP, &action, nullptr);
    action.sa_handler = on_write_expired;
    ::sigaction(SIGALRM, &action, nullptr);
    ::signal(SIGPIPE, SIG_IGN);

    // A blocked signal would reach neither this process nor its children, and an ignored SIGCHLD would discard their
    // exit codes. The parent may have left either behind.
    ::signal(SIGCHLD, SIG_DFL);
    sigset_t none;
    ::sigemptyset(&none);
    ::sigprocmask(SIG_SETMASK, &none, nullptr);
}

std::string wrap_help_text(const std::string& text, size_t column) {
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

std::string command_line(const Context& context) { return command_line_with_flag(context, {}); }

std::string command_line_with_flag(const Context& context, const std::vector<std::string>& flag) {
    std::vector<std::string> words = context.arguments;
    // Words after `--` are not flags, so insert the flag before it.
    words.insert(std::ranges::find(words, "--"), flag.begin(), flag.end());
    words.insert(words.begin(), "raftctl");
    return shell_join(words);
}

const char* nonempty_env(const char* name) {
    const char* value = std::getenv(name);
    return value == nullptr || *value == '\0' ? nullptr : value;
}

}  // namespace raftd::cli
