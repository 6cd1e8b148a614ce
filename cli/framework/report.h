// What a command returns. A handler collects facts, decides and acts, and describes the result as a Report. The
// framework prints the report in the format that the user has chosen, explains a failure, and chooses the exit code:
//
//     TRY(cursor, client.cursor(name));
//     return Report(to_json(cursor)).line("{}", cursor.position);
//
// Plans, prompts, progress and warnings about the input are not results, and are printed when they occur (command.h).
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "base/format.h"
#include "cli/framework/command.h"

namespace raftd::cli {

/// The output formats in which a message appears on standard error.
enum class Formats : uint8_t {
    text,  // for what the JSON document says too
    all,
};

/// The result of a command: a JSON document, the text that replaces it without -o, and the outcome. The text and the
/// messages are printed in the order in which they were added.
class Report {
public:
    /// Creates a report that prints no JSON document.
    Report() = default;
    explicit Report(const Json& json) { set_json(json); }
    /// Creates the report of a list. -o json prints one object with the array `key`, and -o jsonl prints one line for
    /// each item.
    template <class Items, class ItemToJson>
    static Report list(std::string_view key, const Items& items, ItemToJson item_to_json) {
        Json array = Json::array();
        std::string lines;
        for (const auto& item : items) {
            const Json json = item_to_json(item);
            array.add(json);
            lines += json.to_line();
        }

        Report report(Json::object().add(key, array));
        report.jsonl_ = std::move(lines);
        return report;
    }
    /// Creates a report that prints `bytes` in every output format, for output that the command has already formatted.
    static Report verbatim(std::string bytes) {
        Report report;
        report.add(Kind::data, std::move(bytes), Formats::all);
        return report;
    }

    /// Replaces the JSON document.
    Report& set_json(const Json& json);
    /// Makes -o jsonl print `lines` instead of the JSON document. Call this after set_json().
    Report& set_json_lines(const std::vector<Json>& lines);

    /// Adds `bytes` to the text. A pipe or a file receives them unchanged. Use this for data, and for tables.
    Report& data(std::string bytes) { return add(Kind::data, std::move(bytes)); }
    /// Like data(), for text that view::colorize() may have colored.
    Report& colored(std::string text) { return add(Kind::colored, std::move(text)); }
    /// Adds `text`, in which unprintable characters other than line breaks are escaped.
    Report& text(std::string text) { return add(Kind::text, std::move(text)); }
    /// Formats a line and adds it with text().
    template <class... Arguments>
    Report& line(fmt::format_string<Arguments...> format, Arguments&&... arguments) {
        return text(fmt::format(format, std::forward<Arguments>(arguments)...) + "\n");
    }
    /// Like text(), for the summary of a completed action, which -q suppresses.
    Report& summary(std::string text) { return add(Kind::summary, std::move(text)); }

    /// Adds a line for standard error, which -q suppresses. Like the next three functions, ignores an empty `message`.
    Report& note(std::string message, Formats formats = Formats::text);
    Report& warning(std::string message, Formats formats = Formats::text);
    Report& hint(std::string message, Formats formats = Formats::text);
    /// Adds a line for standard error that only -v shows.
    Report& detail(std::string message) { return add(Kind::detail, std::move(message)); }

    /// Makes the command end with `failure` after it has printed its result. The JSON output remains one document.
    Report& fail(Error failure, Formats formats = Formats::text);
    /// Calls fail() for all formats if `result` is an error.
    Report& fail_unless(const Result<void>& result) { return result ? *this : fail(result.error(), Formats::all); }
    /// Makes the command end with `failure` and its cause if standard output does not accept the result, even because
    /// of a closed pipe. Use this for a result that cannot be requested again.
    Report& fail_if_unwritten(Error failure);
    /// Makes the command exit with the code for `code`, without a message. Errc::ok stands for success.
    Report& set_outcome(Errc code);
    Errc outcome() const { return outcome_; }

    /// Prints the report and returns the command's exit code. Only the framework and streaming commands call this.
    ExitCode print(const Context& context) const;

private:
    enum class Kind : uint8_t { data, colored, text, summary, note, warning, hint, detail };
    struct Part {
        Kind kind;
        std::string text;
        Formats formats;
    };
    Report& add(Kind kind, std::string text, Formats formats = Formats::text);

    std::string json_, jsonl_;  // the output with -o json and with -o jsonl
    std::vector<Part> parts_;
    Errc outcome_ = Errc::ok;
    std::optional<Error> failure_;
    Formats failure_formats_ = Formats::text;
    std::optional<Error> write_failure_;
};

/// Builds the result of Report::list() item by item, for a list that is too long to keep in both JSON formats.
class LongList {
public:
    LongList(const Context& context, std::string key);
    void add(const Json& item);
    Report to_report() &&;

private:
    const bool has_lines_;
    const std::string key_;
    Json array_ = Json::array();
    std::string lines_;
};

/// Prints `result`, or its error after explain_failure(), and returns the exit code.
ExitCode print_report(const Context& context, const Result<Report>& result);

/// Adds what is known about the cluster to an error, such as why there is no leader.
using FailureExplainer = std::function<Error(Error)>;
/// Sets the function for the next call of explain_failure(), and returns the previous one. connect() calls this, and
/// the framework removes the function when the command ends.
FailureExplainer set_failure_explainer(FailureExplainer explainer);
/// Returns `failure` as the command's FailureExplainer describes it, with `prefix` before the message. The framework
/// does this for every error that a command returns, so a command needs this function only to add a prefix.
Error explain_failure(Error failure, const std::string& prefix = {});

}  // namespace raftd::cli
