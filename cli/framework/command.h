// Facilities shared by all raftctl commands: global flags, output, error reporting and signal handling.
// Standard output carries only results. Notes, progress and error messages go to standard error. See
// cli/framework/flags.h for how to declare a command.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "base/shell_quote.h"
#include "cli/framework/terminal_text.h"
#include "raftd/instant.h"
#include "view/errors.h"
#include "view/json.h"
#include "view/text.h"

namespace raftd::cli {

using view::ExitCode;  // hides raftd::ExitCode, which lists the exit codes of the daemon

using namespace view;      // formatting shared with the other programs
using view::to_exit_code;  // some commands overload it for their own result types

/// The output format (--output).
enum class Output : uint8_t { text, json, jsonl };
/// The value of --color or --progress. `automatic` enables the feature only on a terminal.
enum class AutoMode : uint8_t { automatic, always, never };

/// An escape sequence that is known when raftctl is compiled, and so cannot contain a user's bytes.
struct TerminalControl {
    consteval TerminalControl(const char* literal) : text(literal) {}
    const char* text;
};

class Command;

/// The state passed to every command. Mostly holds the global flags, which may appear anywhere on the command
/// line.
struct Context {
    std::vector<std::string> endpoints;  // --endpoint, split at commas; empty if not given
    std::string cluster;                 // --cluster PATH; empty if not given
    std::string credentials;             // --credentials DIR; empty if not given
    Output output = Output::text;
    bool quiet = false;
    bool verbose = false;
    Duration timeout = seconds(10);  // how long to wait without progress
    AutoMode progress = AutoMode::automatic;
    AutoMode color = AutoMode::automatic;
    std::vector<std::string> arguments;  // the original command line without the program's name
    /// If not empty, `arguments` with a location replaced by its number in the target cluster. Only the hint that asks
    /// for --yes may use these words, because the number means other records in another cluster.
    std::vector<std::string> resolved_arguments;
    Command* raftctl = nullptr;  // the root command, for commands that run other commands

    bool is_json() const { return output != Output::text; }
    bool is_single_json() const { return output == Output::json; }
};
/// Returns true if progress should be shown: with `--progress always`, or by default if standard error is a
/// terminal. Always returns false with -q.
bool is_progress_enabled(const Context& context);
/// Returns true if output to `fd` should be colored. Honors --color, NO_COLOR, CLICOLOR_FORCE and TERM=dumb.
bool is_color_enabled(const Context& context, int fd);

/// Returns Errc::denied if `error` was caused by missing file permissions, and `error.code` otherwise.
Errc effective_error_code(const Error& error);
/// Returns the error of a command that was interrupted and has nothing to add. It has no message.
Error interrupted_error();
/// Returns `failure` with `prefix` before its message. interrupted_error() stays without a message.
Error with_prefix(const std::string& prefix, Error failure);
/// Reports `error` and returns the matching exit code. In text mode, prints `raftctl: MESSAGE` and `hint: ...` to
/// standard error. In JSON modes, prints an error document to standard output. After an interrupt, returns
/// ExitCode::interrupted, unless the outcome of an append is unknown.
ExitCode fail(const Context& context, const Error& error);
/// Like fail() in text mode, whatever the output format. For an error that follows a JSON document.
ExitCode fail_as_text(Context context, const Error& error);
/// Records the latest result of contacting `endpoint`: "ok", or the reason for the failure. fail() lists the
/// recorded results in its JSON document.
void record_endpoint_result(const std::string& endpoint, std::string result);
/// Records the client's last attempt on each member, which fail() lists before all other results.
void record_member_attempts(std::vector<EndpointAttempt> attempts);
/// Prints `line` to standard error unless -q was given.
void print_note(const Context& context, std::string_view line);
/// Prints `message` with the prefix "warning: " to standard error unless -q was given.
void print_warning(const Context& context, std::string_view message);
/// Prints a warning to standard error even with -q. Use this for a partial failure that the exit code does not show.
void print_important_warning(const std::string& message);
/// Prints `question` to standard error without a line break, even with -q.
void print_prompt(std::string_view question);
/// Adds the user's --cluster flag to each raftctl command in `hint` that accepts it, so that the commands work when
/// pasted. Does the same for --endpoint, together with --credentials.
std::string add_cluster_flag(const Context& context, const std::string& hint);
/// Prints `hint` with the prefix "hint: " to standard error unless -q was given. Applies add_cluster_flag().
void print_hint(const Context& context, const std::string& hint);
/// Tells the user that a default has limited the output, if a program or a file receives it. On a terminal, the limit
/// is obvious. Prints nothing if standard error goes to the same place, as under nohup.
void note_default_limit(const Context& context, std::string_view line);
/// Prints a progress line to standard error if is_progress_enabled(). On a terminal, the next output
/// overwrites the line.
void print_progress(const Context& context, std::string_view line);
/// Prints `line` to standard error if -v was given.
void print_verbose(const Context& context, std::string_view line);

/// Writes all of `bytes` to standard output. Returns false if a write has failed. After an interrupt, a write fails if
/// it takes more than a second. A broken pipe is not treated as an error, and the command should exit silently.
/// finish_output() reports other write errors. A terminal receives the result of escape_for_terminal().
bool write_stdout(std::string_view bytes, Colors colors = Colors::escaped);
/// Like write_stdout(), but a terminal interprets `sequence`, which therefore has to be a string literal.
bool write_terminal_control(TerminalControl sequence);
/// Writes `object`, with its schema version, to standard output as one line. Returns false if the write
/// fails.
bool print_json(const Json& object);

/// Returns true if standard error goes to the same file or pipe as standard output, as under nohup or with 2>&1.
bool is_stderr_mixed_with_stdout();

/// Returns the JSON error document for a command that was interrupted by a signal.
Json interrupted_json();
/// Prints interrupted_json() if -o json was given and standard output is still empty, so that an interrupted
/// command also produces one document.
void finish_interrupted(const Context& context);
/// Returns `exit`, unless a write to standard output has failed for a reason other than a broken pipe. If an interrupt
/// has cut the output short, returns ExitCode::interrupted instead of success. After any other failure, prints the
/// error and returns ExitCode::failed. Call this at the end of every command that writes data.
ExitCode finish_output(ExitCode exit);
/// Returns a message that explains why write_stdout() failed. Intended for commands whose output is useless
/// if incomplete.
std::string output_error_message();
/// The poll() event mask for detecting that the reader of standard output has gone, because poll() always reports
/// POLLERR and POLLHUP. POLLRDHUP only shows that a socket's peer has finished sending, and it may still be reading.
/// Therefore, a TCP connection that its peer has closed is noticed only after the next write.
inline constexpr short kStdoutHangupEvents = 0;

/// Redirects all command output (results, notes and errors, in order) to a string for the lifetime of the
/// object. Only one instance may exist at a time.
class OutputCapture {
public:
    OutputCapture();
    ~OutputCapture();
    OutputCapture(const OutputCapture&) = delete;
    OutputCapture& operator=(const OutputCapture&) = delete;
    const std::string& text() const { return text_; }

private:
    std::string text_;
};

/// Returns true once SIGINT (Ctrl-C), SIGTERM or SIGHUP has been received. A command that waits must check this at
/// least every 100 ms.
bool is_interrupted();
/// Returns a file descriptor, for use with poll(), that becomes readable when one of those signals is received.
int interrupt_fd();
/// Forgets the signal, so that a command can complete a last step. Another signal interrupts that step.
void clear_interrupt();
/// Terminates the process with the signal that interrupted it. Call this after all cleanup. A shell aborts a
/// loop when its child dies from SIGINT, but would continue after a plain exit code 130.
void reraise_interrupt();
/// Installs the handlers for is_interrupted(), unblocks all signals and ignores SIGPIPE. SIGHUP stays ignored under
/// nohup. Also opens /dev/null on any closed standard descriptor, so that no file or socket gets its number. main()
/// calls this first.
void init_process();

/// Returns the hint for a file permission error that has no hint of its own, or an empty string. Set by
/// main().
extern std::string (*denied_hint_callback)();

/// Writes human-readable text to standard output, escaping all unprintable characters except line breaks.
/// Pass untrusted text through escape_unprintable() first, so that it cannot inject lines. Returns false if
/// the write fails.
bool write_text(std::string_view text);
/// Writes the summary of a completed action as write_text() does, unless -q was given. Use write_text() or
/// write_stdout() for data that the user requested, which -q never suppresses.
void write_summary(const Context& context, std::string_view text);
/// Like write_summary(), for a plan or a completed step while the command continues. Prints nothing with -o json or
/// jsonl, where the command's report must have the same facts.
void print_step(const Context& context, std::string_view text);

/// Returns `text` wrapped to 80 columns. The continuation lines of an indented entry start at `column`.
/// Example commands are never wrapped.
std::string wrap_help_text(const std::string& text, size_t column);

/// Returns the original command line, shell-quoted, for use in a hint.
std::string command_line(const Context& context);
/// Returns the original command line with the words of `flag` added, shell-quoted, for use in a hint.
std::string command_line_with_flag(const Context& context, const std::vector<std::string>& flag);

/// Returns the value of the environment variable `name`, or nullptr if the variable is unset or empty.
const char* nonempty_env(const char* name);

}  // namespace raftd::cli
