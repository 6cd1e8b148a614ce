#include "cli/framework/report.h"

#include <utility>

namespace raftd::cli {
namespace {

FailureExplainer failure_explainer;

}  // namespace

Report& Report::set_json(const Json& json) {
    json_ = json.to_line();
    jsonl_ = json_;
    return *this;
}

Report& Report::set_json_lines(const std::vector<Json>& lines) {
    jsonl_.clear();
    for (const Json& line : lines) jsonl_ += line.to_line();
    return *this;
}

Report& Report::add(Kind kind, std::string text, Formats formats) {
    if (!text.empty()) parts_.push_back({kind, std::move(text), formats});
    return *this;
}

Report& Report::note(std::string message, Formats formats) { return add(Kind::note, std::move(message), formats); }
Report& Report::warning(std::string message, Formats formats) {
    return add(Kind::warning, std::move(message), formats);
}
Report& Report::hint(std::string message, Formats formats) { return add(Kind::hint, std::move(message), formats); }

Report& Report::fail(Error failure, Formats formats) {
    outcome_ = effective_error_code(failure);
    failure_ = std::move(failure);
    failure_formats_ = formats;
    return *this;
}

Report& Report::fail_if_unwritten(Error failure) {
    write_failure_ = std::move(failure);
    return *this;
}

Report& Report::set_outcome(Errc code) {
    outcome_ = code;
    return *this;
}

ExitCode Report::print(const Context& context) const {
    const bool is_text = context.output == Output::text;
    if (!is_text) write_stdout(context.output == Output::json ? json_ : jsonl_);

    // An empty write tells whether an earlier write has failed.
    const auto is_lost = [&] { return write_failure_ && !write_stdout(""); };
    for (const Part& part : parts_) {
        if (is_lost()) break;
        if (!is_text && part.formats == Formats::text) continue;
        switch (part.kind) {
            case Kind::data: write_stdout(part.text); break;
            case Kind::colored: write_stdout(part.text, Colors::kept); break;
            case Kind::text: write_text(part.text); break;
            case Kind::summary: write_summary(context, part.text); break;
            case Kind::note: print_note(context, part.text); break;
            case Kind::warning: print_warning(context, part.text); break;
            case Kind::hint: print_hint(context, part.text); break;
            case Kind::detail: print_verbose(context, part.text); break;
        }
    }

    if (is_lost()) {
        Error failure = *write_failure_;
        failure.message += ": " + output_error_message();
        return fail_as_text(context, failure);
    }

    const bool shows_failure = failure_ && (is_text || failure_formats_ == Formats::all);
    return finish_output(shows_failure ? fail_as_text(context, *failure_) : to_exit_code(outcome_));
}

LongList::LongList(const Context& context, std::string key)
    : has_lines_(context.output == Output::jsonl), key_(std::move(key)) {}

void LongList::add(const Json& item) {
    if (has_lines_)
        lines_ += item.to_line();
    else
        array_.add(item);
}

Report LongList::to_report() && {
    return Report::verbatim(has_lines_ ? std::move(lines_) : Json::object().add(key_, array_).to_line());
}

ExitCode print_report(const Context& context, const Result<Report>& result) {
    return result ? result->print(context) : fail(context, explain_failure(result.error()));
}

FailureExplainer set_failure_explainer(FailureExplainer explainer) {
    return std::exchange(failure_explainer, std::move(explainer));
}

Error explain_failure(Error failure, const std::string& prefix) {
    // The explainer runs only once, because it may replace the message, and would then discard the prefix.
    if (const FailureExplainer explainer = set_failure_explainer({})) failure = explainer(std::move(failure));
    return with_prefix(prefix, std::move(failure));
}

}  // namespace raftd::cli
