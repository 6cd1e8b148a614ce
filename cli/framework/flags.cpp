#include "cli/framework/flags.h"

#include <CLI/CLI.hpp>

#include <charconv>

#include "base/format.h"
#include "cli/framework/aliases.h"
#include "conf/help_row.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

/// Returns the start of a command's help: the examples, followed by the summary.
std::string format_description(const CommandHelp& help) {
    std::string text = "  " + help.examples;
    for (size_t end = text.find('\n'); end != text.npos; end = text.find('\n', end + 1)) text.insert(end + 1, "  ");
    return text + "\n\n" + help.summary + "\n";
}

/// Returns the full name of `command`, such as "raftctl member add".
std::string path_of(const CLI::App& command) {
    const CLI::App* parent = command.get_parent();
    return parent == nullptr ? command.get_name() : path_of(*parent) + " " + command.get_name();
}

/// Returns the options of `command` without the global flags, which newer versions of CLI11 also list.
std::vector<const CLI::Option*> options_of(const CLI::App& command) {
    std::vector<const CLI::Option*> options = command.get_options();
    if (const CLI::App* parent = command.get_parent())
        for (const CLI::Option* inherited : parent->get_options()) std::erase(options, inherited);
    return options;
}

/// Returns the spellings of `option` for the help: the short ones and the long one.
std::vector<std::string> spellings_of(const CLI::Option& option) {
    std::vector<std::string> spellings;
    for (const std::string& name : option.get_snames()) spellings.push_back("-" + name);
    if (!option.get_lnames().empty()) spellings.push_back("--" + option.get_lnames().front());
    if (spellings.empty()) spellings.push_back(option.get_name());
    return spellings;
}

constexpr size_t kDescriptionColumn = 30;  // where flag descriptions start in the help

bool is_repeated(const CLI::Option& option) { return option.get_expected_max() > 1; }

/// Returns the line that shows the syntax of `command`.
std::string format_usage(const CLI::App& command) {
    std::string usage = "Usage: " + path_of(command) + " [OPTIONS]";
    for (const CLI::Option* option : options_of(command)) {
        if (!option->get_positional()) continue;
        const std::string name = option->get_name() + (is_repeated(*option) ? "..." : "");
        usage += option->get_required() ? " " + name : " [" + name + "]";
    }
    return usage + (command.get_require_subcommand_min() > 0 ? " SUBCOMMAND\n" : "\n");
}

/// Returns the help for `option`. It shows only the syntax, such as `--nodes N` or `MEMBER ...`. Dependencies and
/// conflicts between flags are reported only when they are violated.
std::string format_option_row(const CLI::Option& option) {
    std::string syntax = fmt::format("{}", fmt::join(spellings_of(option), ","));
    if (option.get_items_expected_max() > 0) {
        if (!option.get_type_name().empty()) syntax += " " + option.get_type_name();
        if (is_repeated(option)) syntax += " ...";
    }
    if (option.get_required() && !option.get_positional()) syntax += " (required)";
    return conf::format_help_row(syntax, kDescriptionColumn, option.get_description());
}

std::string format_section(const std::string& title, const std::string& rows) {
    return rows.empty() ? "" : "\n" + title + ":\n" + rows;
}

/// Marks an argument as literal data. CLI11 treats `[a,b]` as a list, `++` as the end of a subcommand and
/// `--name=` as a flag whose value is the next word. It also keeps parsing flags after a positional argument
/// and `--`. Adding a NUL byte, which cannot occur in a real argument, disables all of this.
constexpr char kDataMark = '\0';

std::vector<std::string> mark_data_arguments(const std::vector<std::string>& args) {
    std::vector<std::string> marked;
    bool in_flags = true;
    for (const std::string& word : args) {
        if (in_flags && word == "--")
            in_flags = false;
        else if (!in_flags || word.starts_with('[') || word == "++")
            marked.push_back(kDataMark + word);
        else if (word.starts_with("--") && word.find('=') == word.size() - 1)
            marked.push_back(word + kDataMark);
        else
            marked.push_back(word);
    }
    return marked;
}
std::string strip_data_mark(std::string word) {
    std::erase(word, kDataMark);
    return word;
}

constexpr const char* kFlagCharacters = "-abcdefghijklmnopqrstuvwxyz";

/// Returns `args` with data marks added and in reverse order, as CLI11 expects.
std::vector<std::string> to_parser_arguments(const std::vector<std::string>& args) {
    std::vector<std::string> marked = mark_data_arguments(args);
    std::ranges::reverse(marked);
    return marked;
}

/// Adds an option to `app`. `name` holds the spellings and then, after a space, the value placeholder.
/// `parser` receives each value with any data mark still attached.
CLI::Option* add_cli_option(CLI::App& app, const std::string& name, const std::string& description,
                            const Command::ValueParser& parser) {
    const size_t end = std::min(name.find(' '), name.size());
    const CLI::callback_t accept = [](const CLI::results_t&) { return true; };
    CLI::Option* option = app.add_option(name.substr(0, end), accept, description)->check(parser);
    return option->type_name(name.substr(std::min(end + 1, name.size())));
}

Command::ValueParser make_appender(std::vector<std::string>& target) {
    return [&target](const std::string& word) {
        target.push_back(strip_data_mark(word));
        return std::string();
    };
}

std::vector<std::string> command_names(const std::vector<std::unique_ptr<Command>>& commands) {
    std::vector<std::string> names;
    for (const auto& command : commands) names.push_back(command->help().name);
    return names;
}

std::string closest_match(const std::string& word, const std::vector<std::string>& candidates) {
    std::vector<std::string_view> views(candidates.begin(), candidates.end());
    auto closest = conf::closest_match(word, views);
    return closest ? std::string(*closest) : "";
}

/// Returns the first positional argument that `command` requires and has not received, or nullptr.
const CLI::Option* find_missing_argument(const CLI::App& command) {
    for (const CLI::Option* option : options_of(command))
        if (option->get_positional() && option->get_required() && option->count() == 0) return option;
    return nullptr;
}

/// Returns CLI11's error message, reworded for users.
std::string describe_parse_error(const CLI::ParseError& e) {
    static constexpr std::string_view kNoValue = ": 1 required ", kMissing = " missing", kExcludes = " excludes ",
                                      kConversionPrefix = "Could not convert: ";
    // lint: allow message-text. These are CLI11's messages, and its exceptions have no fields.
    std::string message = e.what();
    if (message.starts_with(kConversionPrefix))
        return fmt::format("{} does not take a value",
                           message.substr(kConversionPrefix.size(), message.find(" = ") - kConversionPrefix.size()));
    if (const size_t repeat_pos = message.find(" 1 required but received "); repeat_pos != std::string::npos)
        return message.substr(0, message.rfind(':', repeat_pos)) + " was specified more than once";
    if (const size_t excludes_pos = message.find(kExcludes); excludes_pos != std::string::npos)
        return message.replace(excludes_pos, kExcludes.size(), " and ") + " cannot be used together";
    const size_t no_value_pos = message.find(kNoValue);
    if (no_value_pos == std::string::npos || !message.ends_with(kMissing)) return message;
    std::string type = message.substr(no_value_pos + kNoValue.size());
    return fmt::format("{} requires a value: {}", message.substr(0, no_value_pos),
                       type.substr(0, type.size() - kMissing.size()));
}

}  // namespace

Flag Flag::required() const { return Flag(option_->required()); }
Flag Flag::needs(Flag other) const { return Flag(option_->needs(other.option_)); }
Flag Flag::excludes(Flag other) const { return Flag(option_->excludes(other.option_)); }

Command::Command(const std::string& program) : app_(std::make_shared<CLI::App>("", program)) {
    help_.name = program;
    app_->fallthrough();
    app_->require_subcommand(0, 1);
}

Command::Command(CLI::App& parent, const CommandHelp& help)
    : help_(help), app_(std::shared_ptr<void>(), parent.add_subcommand(help.name, format_description(help))) {}

Command& Command::add_subcommand(const CommandHelp& help) {
    if (app_->get_parent() != nullptr) app_->require_subcommand(1);
    subcommands_.push_back(std::unique_ptr<Command>(new Command(*app_, help)));
    return *subcommands_.back();
}

Flag Command::add_flag(const std::string& name, bool& target, const std::string& description) {
    return Flag(app_->add_flag(name, target, description));
}

Flag Command::add_custom(const std::string& name, const std::string& description, ValueParser parser) {
    return Flag(add_cli_option(*app_, name, description, [parser = std::move(parser)](const std::string& word) {
        return parser(strip_data_mark(word));
    }));
}

Flag Command::add_string(const std::string& name, std::string& target, const std::string& description) {
    return add_custom(name, description, [&target](const std::string& text) {
        target = text;
        // Do not treat `--member "$MEMBER"` with an unset variable as if the flag had been omitted.
        return text.empty() ? "the value is empty" : std::string();
    });
}

Flag Command::add_string(const std::string& name, std::vector<std::string>& target, const std::string& description) {
    CLI::Option* option = add_cli_option(*app_, name, description, make_appender(target));
    option->expected(CLI::detail::expected_max_vector_size);
    return Flag(name.starts_with('-') ? option->allow_extra_args(false) : option);
}

Flag Command::add_data(const std::string& name, std::vector<std::string>& target, bool& use_stdin,
                       const std::string& description) {
    CLI::Option* option = add_cli_option(*app_, name, description, [&target, &use_stdin](const std::string& word) {
        use_stdin |= word == "-";
        return make_appender(target)(word);
    });
    return Flag(option->expected(CLI::detail::expected_max_vector_size));
}

Flag Command::add_list(const std::string& name, std::vector<std::string>& target, const std::string& description) {
    const auto parser = [&target](const std::string& text) {
        const size_t before = target.size();
        std::istringstream args(strip_data_mark(text));
        for (std::string word; std::getline(args, word, ',');)
            if (!word.empty()) target.push_back(word);
        return target.size() == before ? fmt::format("`{}` is an empty list", strip_data_mark(text)) : std::string();
    };
    return Flag(add_cli_option(*app_, name, description, parser)
                    ->expected(CLI::detail::expected_max_vector_size)
                    ->allow_extra_args(false));
}

/// Sets `target` to the duration `text`. Returns an error message, or an empty string.
static std::string assign_duration(const std::string& text, Duration& target, Duration minimum) {
    auto duration = conf::parse_duration(text);
    if (!duration) return fmt::format("`{}` is not a valid duration; expected a value such as 150ms, 2s or 5min", text);
    if (*duration < minimum) return fmt::format("`{}` is too short: the minimum is {}", text, format_duration(minimum));
    target = *duration;
    return {};
}

Flag Command::add_duration(const std::string& name, Duration& target, const std::string& description,
                           Duration minimum) {
    return add_custom(name, description,
                      [&target, minimum](const std::string& text) { return assign_duration(text, target, minimum); });
}

Flag Command::add_age(const std::string& name, Duration& target, const std::string& description, Duration minimum) {
    return add_custom(name, description, [&target, minimum](const std::string& text) {
        const Result<void> clear = conf::check_age_unit(text);
        return clear ? assign_duration(text, target, minimum) : clear.error().message;
    });
}

Flag Command::add_double(const std::string& name, double& target, const std::string& description) {
    return add_custom(name, description, [&target](const std::string& text) {
        char* end = nullptr;
        target = std::strtod(text.c_str(), &end);
        return text.empty() || *end != '\0' ? fmt::format("`{}` is not a number", text) : std::string();
    });
}

Flag Command::add_integer(const std::string& name, const std::string& description, Bounds bounds, uint64_t type_max,
                          std::function<void(uint64_t)> store) {
    const uint64_t high = std::min(bounds.high, type_max);
    return add_custom(name, description, [=, store = std::move(store)](const std::string& text) {
        uint64_t value = 0;
        const char* end = text.data() + text.size();
        auto [parsed_end, ec] = std::from_chars(text.data(), end, value);
        const bool is_number = ec == std::errc() && parsed_end == end;
        if (is_number && value >= bounds.low && value <= high) {
            store(value);
            return std::string();
        }

        // The maximum of a large type is of interest only to a user who has exceeded it.
        const bool is_too_large = ec == std::errc::result_out_of_range || value > high;
        if (high >= INT32_MAX && !is_too_large)
            return fmt::format("`{}` is not a number greater than or equal to {}", text, bounds.low);
        return fmt::format("`{}` is not a number between {} and {}", text, bounds.low, high);
    });
}

Flag Command::add_enum(const std::string& name, const std::string& description, const std::vector<std::string>& choices,
                       std::function<void(size_t)> store) {
    // The choices become the placeholder of the value, as in `--color auto|always|never`.
    std::string value;
    for (const std::string& word : choices) value += (value.empty() ? " " : "|") + word;
    return this->add_custom(name + value, description, [choices, store = std::move(store)](const std::string& text) {
        const auto match = std::ranges::find(choices, text);
        if (match == choices.end()) return fmt::format("`{}` is not one of: {}", text, fmt::join(choices, ", "));
        store(static_cast<size_t>(match - choices.begin()));
        return std::string();
    });
}

void Command::require_one_of(Flag first, Flag second) {
    app_->callback([first, second] {
        if (first.option_->count() + second.option_->count() == 0)
            throw CLI::RequiredError(first.option_->get_name() + " or " + second.option_->get_name());
    });
}

void Command::add_version_flag() { app_->set_version_flag("-V,--version", "", "print the version"); }

void Command::add_confirm_flags(ConfirmOptions& target) {
    add_flag("--yes", target.yes, "skip confirmation; required without a terminal");
    add_flag("--dry-run", target.dry_run, "only show what would happen");
}

const Command* Command::find_subcommand(const std::string& name) const {
    for (const auto& subcommand : subcommands_)
        if (subcommand->help_.name == name) return subcommand.get();
    return nullptr;
}

static bool has_flag_with_value(const Command& command, std::string_view word) {
    return word.starts_with('-') && std::ranges::any_of(command.parameters(), [word](const Command::Parameter& flag) {
               return flag.takes_value && std::ranges::count(flag.spellings, word) != 0;
           });
}

const Command* Command::find_named_command(const std::string& words) {
    if (prepare_nested_run_) std::exchange(prepare_nested_run_, {})();

    const Command* command = this;
    const std::vector<std::string_view> split = split_hint(words);
    size_t first = 0;
    while (first < split.size() && has_flag_with_value(*this, split[first])) first += 2;  // global flags may come first

    for (size_t i = first; i < split.size(); ++i) {
        const std::string word(split[i]);
        // In a hint, punctuation may directly follow the command's name.
        const Command* next = command->find_subcommand(word.substr(0, word.find_first_of(";,).:`")));
        if (next == nullptr) break;
        command = next;
    }
    return command == this ? nullptr : command;
}

const Command& Command::selected() const {
    const auto parsed = app_->get_subcommands();
    return parsed.empty() ? *this : find_subcommand(parsed.front()->get_name())->selected();
}

std::string Command::path() const { return path_of(*app_); }

std::string Command::help_text() const {
    std::string positionals, options, subcommands;
    for (const CLI::Option* option : options_of(*app_)) {
        std::string& rows = option->get_positional() ? positionals : options;
        rows += format_option_row(*option);
    }
    for (const auto& subcommand : subcommands_)
        subcommands += conf::format_help_row(subcommand->help_.name, kDescriptionColumn, subcommand->help_.summary);

    const std::string text = app_->get_description() + "\n" + format_usage(*app_) +
                             format_section("Positionals", positionals) + format_section("Options", options) +
                             format_section("Subcommands", subcommands);
    return wrap_help_text(text, kDescriptionColumn) + "\nGlobal flags: raftctl help all\n";
}

std::vector<Command::Parameter> Command::parameters() const {
    std::vector<Parameter> result;
    for (const CLI::Option* option : options_of(*app_)) {
        if (option == app_->get_version_ptr()) continue;  // acts as a command, not as a flag
        if (option->get_group().empty()) continue;        // hidden
        result.push_back({spellings_of(*option), option->get_items_expected_max() > 0, option->get_type_name(),
                          option->get_description()});
    }
    return result;
}

bool Command::takes_value(const std::string& word) const {
    return has_flag_with_value(*this, word) || has_flag_with_value(selected(), word);
}

std::string Command::suggest(const std::string& word, const Command& program) const {
    if (!word.starts_with('-')) {
        const std::vector<std::string> names = command_names(subcommands_);
        if (std::string suggestion = resolve_alias(word, names); !suggestion.empty()) return suggestion;
        for (const auto& subcommand : subcommands_)  // suggest `member apply` for `apply`
            if (subcommand->find_subcommand(word) != nullptr) return subcommand->help_.name + " " + word;
        return closest_match(word, names);
    }

    std::vector<std::string> flags, long_names;
    for (const Command* command : {this, &program})
        for (const Parameter& parameter : command->parameters())
            for (const std::string& spelling : parameter.spellings) {
                flags.push_back(spelling);
                // Compare without the dashes, which would make any two flags look similar.
                if (spelling.starts_with("--")) long_names.push_back(spelling.substr(2));
            }

    if (std::string suggestion = resolve_alias(word, flags); !suggestion.empty()) return suggestion;
    const std::string closest =
        closest_match(word.substr(std::min(word.find_first_not_of('-'), word.size())), long_names);
    return closest.empty() ? closest : "--" + closest;
}

bool Command::can_parse(const std::vector<std::string>& args) {
    try {
        app_->parse(to_parser_arguments(args));
    } catch (const CLI::ParseError& e) {
        return dynamic_cast<const CLI::Success*>(&e) != nullptr;
    }
    return true;
}

Error Command::unknown_argument_error(const std::vector<std::string>& args, const std::string& word) {
    const Command& command = selected();
    const bool is_flag = word.starts_with('-');
    const std::string name = is_flag ? word.substr(0, word.find('=')) : word;
    const char* word_problem = command.subcommands_.empty() ? "unexpected argument" : "unknown command";
    std::string message = fmt::format("{} `{}`", is_flag ? "unknown flag" : word_problem, name);
    std::string hint = &command == this ? "raftctl help all" : command.path() + " --help";

    if (&command == this && !find_advice(name).empty())
        return error(Errc::bad_input, message, std::string(find_advice(name)));

    const std::string suggestion = command.suggest(name, *this);
    if (!suggestion.empty())
        message += fmt::format(": did you mean {}{}?", suggestion, suggestion.ends_with(':') ? "PORT" : "");

    // Build the corrected command line, in which the suggestion replaces the word.
    std::vector<std::string> line = args, replacement;
    const auto match = std::ranges::find(line, word);
    // There is no match if the flag was combined with other short flags in one word.
    const auto position = match == line.end() ? match : line.erase(match);
    std::istringstream split(suggestion);
    for (std::string token; split >> token;) replacement.push_back(token);

    // A word like `-x` is probably data if the command lacks an argument without the word.
    const bool is_data =
        suggestion.empty() && is_flag &&
        (name.find_first_not_of(kFlagCharacters) != std::string::npos || (!name.starts_with("--") && !can_parse(line)));
    if (is_data)
        replacement = {"--", word};
    else if (name.size() < word.size())
        replacement.push_back(word.substr(name.size() + 1));  // --since=@TIME

    // A suggestion that ends with a colon is joined with the next word, so `--port 7201` becomes `--endpoint
    // 127.0.0.1:7201`.
    const auto next =
        line.insert(position, replacement.begin(), replacement.end()) + static_cast<ptrdiff_t>(replacement.size());
    if (suggestion.ends_with(':') && next != line.end()) {
        next[-1] += *next;
        line.erase(next);
    }

    // The corrected line becomes the hint only if it is valid. Otherwise, the hint points to the help.
    if ((is_data || !suggestion.empty()) && can_parse(line)) {
        hint = "raftctl";
        for (const std::string& token : line) hint += " " + shell_quote(token);
    } else if (!suggestion.empty() && !is_flag) {
        hint = command.path() + " " + suggestion.substr(0, suggestion.find(" -")) + " --help";
    }
    return error(Errc::bad_input, message, hint);
}

ExitCode Command::run_handler(const Context& context) const {
    // A command may run others, each of which has its own connection.
    FailureExplainer outer = set_failure_explainer({});
    const ExitCode exit = handler_(context);
    set_failure_explainer(std::move(outer));
    return exit;
}

ExitCode Command::run(const Context& context, const std::vector<std::string>& args) {
    const bool is_nested = std::exchange(has_run_, true);
    if (is_nested && prepare_nested_run_) std::exchange(prepare_nested_run_, {})();

    try {
        app_->parse(to_parser_arguments(args));
    } catch (const CLI::CallForHelp&) {
        if (const Command& command = selected(); &command != this) {
            write_stdout(command.help_text());
            return finish_output(ExitCode::success);
        }
    } catch (const CLI::CallForVersion&) {
        return find_subcommand("version")->run_handler(context);
    } catch (const CLI::ParseError& e) {
        const Command& command = selected();

        // A mistyped word often makes a required parameter look missing, so the unknown word is reported first.
        const std::vector<std::string> extras = app_->remaining(true);
        const bool required = dynamic_cast<const CLI::RequiredError*>(&e) != nullptr;
        if ((required || dynamic_cast<const CLI::ExtrasError*>(&e) != nullptr) && !extras.empty()) {
            const Context saved_context = context;  // parsing again overwrites the global flags
            Error failure = unknown_argument_error(args, strip_data_mark(extras.front()));
            failure.reason = Reason::usage;
            return fail(saved_context, failure);
        }

        std::string message = describe_parse_error(e);
        if (const CLI::Option* missing = required ? find_missing_argument(*command.app_) : nullptr)
            message = fmt::format("{} is required: {}", missing->get_name(), missing->get_description());
        if (required && &command != this && !command.subcommands_.empty())
            message = fmt::format("`{}` requires a subcommand: {}", command.help_.name,
                                  fmt::join(command_names(command.subcommands_), ", "));
        const std::string hint = &command == this ? "raftctl help all" : command.path() + " --help";
        return fail(context, error(Errc::bad_input, Reason::usage, message, hint));
    }

    const Command& command = selected();
    // A flag that the command would ignore is refused. A nested run inherits the flags of the outer command, which may
    // have a use for them.
    if (command.help_.is_local && !context.endpoints.empty() && !is_nested)
        return fail(context,
                    error(Errc::bad_input, Reason::usage,
                          fmt::format("`{}` acts only on this machine, so it cannot use --endpoint", command.path()),
                          "run the command without --endpoint, on the machine that has the files"));

    const bool names_cluster = !context.cluster.empty() || !context.credentials.empty();
    if (command.help_.creates_cluster && names_cluster && !is_nested)
        return fail(context, error(Errc::bad_input, Reason::usage,
                                   fmt::format("`{}` creates a new cluster, so it cannot use {}", command.path(),
                                               context.cluster.empty() ? "--credentials" : "--cluster"),
                                   "omit the flag; the argument DIR is the new cluster's directory"));

    return command.run_handler(context);
}

}  // namespace raftd::cli
