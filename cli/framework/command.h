// What all commands of raftctl share: the global flags, how results, notes and errors are shown, and the exit
// codes. Standard output is data only; everything for people goes to standard error. How a command is made:
// cli/framework/flags.h.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/instant.h"
#include "base/result.h"
#include "view/errors.h"
#include "view/json.h"
#include "view/text.h"

namespace raftd::cli {

using view::ExitCode;  // hides raftd::ExitCode, which lists the exit codes of the daemon

using namespace view;      // what other programs show, too
using view::to_exit_code;  // which commands have for results of their own, besides

enum class Output : uint8_t { text, json, jsonl };
enum class AutoMode : uint8_t { automatic, always, never };

class Command;

/// Global flags; they work anywhere on the line.
struct Context {
    std::vector<std::string> endpoints;  // --endpoint, split at commas; empty: not given
    std::string cluster;                 // --cluster PATH; empty: not given
    std::string credentials;             // --credentials DIR; empty: not given
    Output output = Output::text;
    bool quiet = false;
    bool verbose = false;
    Duration timeout = seconds(10);  // without progress
    AutoMode progress = AutoMode::automatic;
    AutoMode color = AutoMode::automatic;
    std::string command_line;    // the line as it was given, for a hint that repeats it
    Command* raftctl = nullptr;  // for commands that use others
};
/// Progress is shown on a terminal's standard error only (or when asked for), never with -q.
bool is_progress_enabled(const Context& context);
/// Colour on file descriptor `fd`; NO_COLOR, CLICOLOR_FORCE and TERM=dumb are respected.
bool is_color_enabled(const Context& context, int fd);

/// The error's code; `denied` for a file that this user may not use, whatever part of the program met it.
Errc effective_error_code(const Error& error);
/// Prints `raftctl: what` and `hint: ...` (text), or the one error document on standard output (json, jsonl).
/// Returns the exit code.
ExitCode fail(const Context& context, const Error& error, const std::vector<EndpointAttempt>& tried = {});
/// Records the latest result of contacting `endpoint`: "ok", or the reason for the failure. fail() adds the
/// recorded results to those that its caller passes.
void record_endpoint_result(const std::string& endpoint, std::string result);
/// A line on standard error unless -q; `warning:` belongs to the text.
void print_note(const Context& context, std::string_view line);
/// Prints `hint` with the prefix "hint: " as note() does. If --cluster was given, adds that flag to each
/// raftctl command in the hint.
void print_hint(const Context& context, const std::string& hint);
/// How far long work is, if is_progress_enabled(): a line that the next one replaces on a terminal.
void print_progress(const Context& context, std::string_view line);
/// A line on standard error with -v.
void print_verbose(const Context& context, std::string_view line);

/// Writes to standard output, all of it. False when the reader has gone (the command then ends silently, as
/// if all had been read); another failure is reported once and makes finish_output() return `failed`.
bool write_stdout(std::string_view bytes);
/// The result for programs, with its schema: one line.
bool print_json(const Json& object);
/// Of a command that a signal ended.
Json interrupted_json();
/// With -o json there is one document also then: prints it if nothing was written.
void finish_interrupted(const Context& context);
/// Call at the end of a command that wrote data: `exit`, or `failed` when standard output refused bytes.
ExitCode finish_output(const Context& context, ExitCode exit);
/// After a write_out() that failed: why, for a command whose output has to arrive as a whole.
std::string output_error_message();
/// For poll() on standard output: with these events, it only returns some once nobody reads any more.
short stdout_hangup_events();

/// While it lives, all that commands print (results, notes and errors, as they come) is kept here instead.
/// One at a time.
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

/// True once Ctrl-C (or SIGTERM) came; commands that wait look at it at least every 100 ms.
bool is_interrupted();
/// A file descriptor that becomes readable then, for poll().
int interrupt_fd();
/// Ends the process by the signal that came, with nothing left to tidy up. A shell that sees this ends its
/// loop, too; after an exit code of 130 it would go on with the next round.
void reraise_interrupt();
/// Installs the handlers above, ignores SIGPIPE, and fills closed standard descriptors, so that no file or
/// socket ever gets their numbers; main() calls it first.
void init_process();

/// The hint for a denial that comes without one; empty: none. main() sets it.
extern std::string (*denied_hint_callback)();

/// Writes text for people: as escape_unprintable(), but with our own line breaks. Text that others can
/// influence must go through escape_unprintable() before it becomes part of several lines.
bool write_text(std::string_view text);
/// Writes the summary of a completed action as write_text() does, unless -q was given. Use write_text() or
/// write_out() for data that the user requested, which -q never suppresses.
void write_summary(const Context& context, std::string_view text);

/// Help for a terminal of 80 columns. What describes a word stands from `column` on, and goes on there;
/// examples stay as they are.
std::string wrap_help_text(const std::string& text, size_t column);

/// The line as it was typed, with one flag more, for a hint.
std::string command_line_with_flag(const Context& context, const std::string& flag);
/// One word for a shell, quoted only where it needs it: what a hint names must work when it is copied.
std::string shell_quote(std::string_view text);

}  // namespace raftd::cli
