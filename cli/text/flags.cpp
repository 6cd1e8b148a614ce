#include "cli/text/flags.h"

#include <CLI/CLI.hpp>

#include <charconv>

#include "cli/text/meanings.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

/// What a command's help says first: examples, then what it does.
std::string description_of(const CommandHelp& help) {
    std::string text = "  " + help.examples;
    text.insert(text.find('\n') + 1, "  ");
    return text + "\n\n" + help.summary + "\n";
}

class HelpFormatter final : public CLI::Formatter {
    /// In the list of its parent, without its examples.
    std::string make_subcommand(const CLI::App* part) const override {
        std::string summary = part->get_description();
        // lint: allow message-text. Only line breaks are matched.
        while (summary.ends_with('\n')) summary.pop_back();
        summary.erase(0, summary.rfind('\n') + 1);
        std::stringstream text;
        CLI::detail::format_help(text, part->get_display_name(true), summary, get_column_width());
        return text.str();
    }
    /// Only what is typed: `--nodes N`, `NODE...`. What a flag needs or excludes is said when it is missed.
    std::string make_option_opts(const CLI::Option* option) const override {
        if (option->get_type_size() == 0) return "";
        const std::string type = option->get_type_name();
        const bool many = option->get_expected_max() == CLI::detail::expected_max_vector_size;
        return (type.empty() ? "" : " " + type) + (many ? " ..." : "") +
               (option->get_required() && !option->get_positional() ? " (required)" : "");
    }
};

/// The parser takes `[a,b]` for a list, `++` for the end of the command and `--name=` for a flag whose value
/// is the next word, and after an argument and `--` it still looks for flags. A zero byte, which no word from
/// a shell can hold, marks what is data, so that it is taken as it is.
constexpr char kDataMark = '\0';

std::vector<std::string> with_data_marked(const std::vector<std::string>& words) {
    std::vector<std::string> marked;
    bool flags = true;
    for (const std::string& word : words) {
        if (flags && word == "--")
            flags = false;
        else if (!flags || word.starts_with('[') || word == "++")
            marked.push_back(kDataMark + word);
        else if (word.starts_with("--") && word.find('=') == word.size() - 1)
            marked.push_back(word + kDataMark);
        else
            marked.push_back(word);
    }
    return marked;
}
std::string without_mark(std::string word) {
    std::erase(word, kDataMark);
    return word;
}

constexpr size_t kDescribedAt = 30;  // the column of what a flag does
constexpr const char* kInFlags = "-abcdefghijklmnopqrstuvwxyz";

/// As the parser wants them.
std::vector<std::string> for_parser(const std::vector<std::string>& words) {
    std::vector<std::string> marked = with_data_marked(words);
    std::reverse(marked.begin(), marked.end());
    return marked;
}

/// `name` is split into the spellings and the word that stands for the value. `take` gets the mark, too.
CLI::Option* add_to(CLI::App& app, const std::string& name, const std::string& what, Command::Take take) {
    const size_t end = std::min(name.find(' '), name.size());
    CLI::Option* option = app.add_option(name.substr(0, end),
                                         CLI::callback_t([](const CLI::results_t&) { return true; }), what);
    return option->check(std::move(take))->type_name(name.substr(std::min(end + 1, name.size())));
}

Command::Take appends_to(std::vector<std::string>& into) {
    return [&into](const std::string& word) {
        into.push_back(without_mark(word));
        return std::string();
    };
}

std::string listed(const std::vector<std::string>& words) {
    std::string text;
    for (const std::string& word : words) text += (text.empty() ? "" : ", ") + word;
    return text;
}

std::vector<std::string> names_of(const std::vector<std::unique_ptr<Command>>& commands) {
    std::vector<std::string> names;
    for (const auto& command : commands) names.push_back(command->help().name);
    return names;
}

std::string nearest_of(const std::string& word, const std::vector<std::string>& words) {
    std::vector<std::string_view> views(words.begin(), words.end());
    auto near = conf::nearest(word, views);
    return near ? std::string(*near) : "";
}

/// The parser's messages in plain words.
std::string said_plainly(const CLI::ParseError& e) {
    static constexpr std::string_view kNoValue = ": 1 required ", kMissing = " missing",
                                      kExcludes = " excludes ", kOfFlag = "Could not convert: ";
    // lint: allow message-text. These are CLI11's messages, and its exceptions have no fields.
    std::string what = e.what();
    if (what.starts_with(kOfFlag))
        return what.substr(kOfFlag.size(), what.find(" = ") - kOfFlag.size()) + " takes no value";
    if (const size_t twice = what.find(": At Most 1 required"); twice != std::string::npos)
        return what.substr(0, twice) + " is given more than once";
    if (const size_t between = what.find(kExcludes); between != std::string::npos)
        return what.replace(between, kExcludes.size(), " and ") + " can't be used together";
    const size_t wanted = what.find(kNoValue);
    if (wanted == std::string::npos || !what.ends_with(kMissing)) return what;
    std::string type = what.substr(wanted + kNoValue.size());
    return what.substr(0, wanted) + " needs a value: " + type.substr(0, type.size() - kMissing.size());
}

}  // namespace

Flag Flag::required() const { return Flag(option_->required()); }
Flag Flag::needs(Flag other) const { return Flag(option_->needs(other.option_)); }
Flag Flag::excludes(Flag other) const { return Flag(option_->excludes(other.option_)); }

Command::Command(const std::string& program) : app_(std::make_shared<CLI::App>("", program)) {
    help_.name = program;
    app_->formatter(std::make_shared<HelpFormatter>());
    app_->get_formatter()->column_width(kDescribedAt);
    app_->fallthrough();
    app_->require_subcommand(0, 1);
}

Command::Command(CLI::App& parent, const CommandHelp& help)
    : help_(help), app_(std::shared_ptr<void>(), parent.add_subcommand(help.name, description_of(help))) {}

Command& Command::add(const CommandHelp& help) {
    if (app_->get_parent() != nullptr) app_->require_subcommand(1);
    parts_.push_back(std::unique_ptr<Command>(new Command(*app_, help)));
    return *parts_.back();
}

Flag Command::flag(const std::string& name, bool& into, const std::string& what) {
    return Flag(app_->add_flag(name, into, what));
}

Flag Command::value(const std::string& name, const std::string& what, Take take) {
    return Flag(add_to(*app_, name, what, [take = std::move(take)](const std::string& word) {
        return take(without_mark(word));
    }));
}

Flag Command::text(const std::string& name, std::string& into, const std::string& what) {
    return value(name, what, [&into](const std::string& text) {
        into = text;
        // As of `--node "$NODE"` without a NODE: it isn't as if nothing was said.
        return text.empty() ? "the value is empty" : std::string();
    });
}

Flag Command::text(const std::string& name, std::vector<std::string>& into, const std::string& what) {
    CLI::Option* option = add_to(*app_, name, what, appends_to(into));
    option->expected(CLI::detail::expected_max_vector_size);
    return Flag(name.starts_with('-') ? option->allow_extra_args(false) : option);
}

Flag Command::data(const std::string& name, std::vector<std::string>& into, bool& input,
                   const std::string& what) {
    CLI::Option* option = add_to(*app_, name, what, [&into, &input](const std::string& word) {
        input |= word == "-";
        return appends_to(into)(word);
    });
    return Flag(option->expected(CLI::detail::expected_max_vector_size));
}

Flag Command::list(const std::string& name, std::vector<std::string>& into, const std::string& what) {
    const auto take = [&into](const std::string& text) {
        const size_t before = into.size();
        std::istringstream words(without_mark(text));
        for (std::string word; std::getline(words, word, ',');)
            if (!word.empty()) into.push_back(word);
        return into.size() == before ? "`" + without_mark(text) + "` names none" : std::string();
    };
    return Flag(add_to(*app_, name, what, take)
                    ->expected(CLI::detail::expected_max_vector_size)
                    ->allow_extra_args(false));
}

Flag Command::duration(const std::string& name, Duration& into, const std::string& what, Duration least) {
    return value(name, what, [&into, least](const std::string& text) {
        auto duration = conf::parse_duration(text);
        if (!duration) return "`" + text + "` is not a duration like 150ms, 2s or 5m";
        if (*duration < least) return "`" + text + "` is too short: at least " + text_of_duration(least);
        into = *duration;
        return std::string();
    });
}

Flag Command::fraction(const std::string& name, double& into, const std::string& what) {
    return value(name, what, [&into](const std::string& text) {
        char* end = nullptr;
        into = std::strtod(text.c_str(), &end);
        return text.empty() || *end != '\0' ? "`" + text + "` is not a number" : std::string();
    });
}

Flag Command::whole(const std::string& name, const std::string& what, Bounds bounds, uint64_t most,
                    std::function<void(uint64_t)> take) {
    // The end of the larger types is out of reach: "0 or more" says it better.
    const uint64_t high = std::min(bounds.high, most);
    return value(name, what, [=, take = std::move(take)](const std::string& text) {
        uint64_t value = 0;
        const char* end = text.data() + text.size();
        auto [read, fault] = std::from_chars(text.data(), end, value);
        if (fault != std::errc() || read != end || value < bounds.low || value > high)
            return "`" + text + "` is not a number " +
                   (high >= INT32_MAX ? "of " + std::to_string(bounds.low) + " or more"
                                      : "from " + std::to_string(bounds.low) + " to " + std::to_string(high));
        take(value);
        return std::string();
    });
}

Flag Command::one_of(const std::string& name, const std::string& what, const std::vector<std::string>& words,
                     std::function<void(size_t)> take) {
    std::string value;
    for (const std::string& word : words) value += (value.empty() ? " " : "|") + word;
    return this->value(name + value, what, [words, take = std::move(take)](const std::string& text) {
        const auto found = std::find(words.begin(), words.end(), text);
        if (found == words.end()) return "`" + text + "` is not one of: " + listed(words);
        take(static_cast<size_t>(found - words.begin()));
        return std::string();
    });
}

void Command::version_flag() { app_->set_version_flag("-V,--version", "", "print the version"); }

void Command::consent(Consent& into) {
    flag("--yes", into.yes, "don't ask for confirmation; needed where there is no terminal");
    flag("--dry-run", into.dry_run, "only say what would be lost");
}

const Command* Command::find(const std::string& part) const {
    for (const auto& one : parts_)
        if (one->help_.name == part) return one.get();
    return nullptr;
}

const Command& Command::chosen() const {
    const auto named = app_->get_subcommands();
    return named.empty() ? *this : find(named.front()->get_name())->chosen();
}

std::string Command::path() const {
    std::string path = help_.name;
    for (const CLI::App* above = app_->get_parent(); above != nullptr; above = above->get_parent())
        path = above->get_name() + " " + path;
    return path;
}

std::string Command::help_text() const {
    const std::string path = this->path();
    std::string text = app_->help(path.substr(0, path.rfind(' ')));
    while (text.ends_with('\n')) text.pop_back();  // releases of the parser differ in how many they leave
    return wrapped(text, kDescribedAt) + "\nFlags of every command: raftctl help all\n";
}

std::vector<Command::Word> Command::line() const {
    std::vector<Word> words;
    for (const CLI::Option* option : std::as_const(*app_).get_options()) {
        if (option == app_->get_version_ptr()) continue;  // it is in place of a command
        Word word{
            {}, option->get_items_expected_max() > 0, option->get_type_name(), option->get_description()};
        for (const std::string& name : option->get_snames()) word.spellings.push_back("-" + name);
        for (const std::string& name : option->get_lnames()) word.spellings.push_back("--" + name);
        if (word.spellings.empty()) word.spellings.push_back(option->get_name());
        words.push_back(std::move(word));
    }
    return words;
}

std::string Command::meant_by(const std::string& word, const Command& program) const {
    if (!word.starts_with('-')) {
        const std::vector<std::string> names = names_of(parts_);
        if (std::string meant = meaning_of(word, names); !meant.empty()) return meant;
        for (const auto& part : parts_)  // `apply` for `member apply`
            if (part->find(word) != nullptr) return part->help_.name + " " + word;
        return nearest_of(word, names);
    }
    std::vector<std::string> flags, long_names;
    for (const Command* at : {this, &program})
        for (const Word& known : at->line())
            for (const std::string& spelling : known.spellings) {
                flags.push_back(spelling);
                // Without the dashes: all flags have them, and they would make any two look similar.
                if (spelling.starts_with("--")) long_names.push_back(spelling.substr(2));
            }
    if (std::string meant = meaning_of(word, flags); !meant.empty()) return meant;
    const std::string near =
        nearest_of(word.substr(std::min(word.find_first_not_of('-'), word.size())), long_names);
    return near.empty() ? near : "--" + near;
}

bool Command::understands(const std::vector<std::string>& words) {
    try {
        app_->parse(for_parser(words));
    } catch (const CLI::ParseError& e) {
        return dynamic_cast<const CLI::Success*>(&e) != nullptr;
    }
    return true;
}

Error Command::wrong_word(const std::vector<std::string>& words, const std::string& word) {
    const Command& command = chosen();
    const bool flag = word.starts_with('-');
    const std::string name = flag ? word.substr(0, word.find('=')) : word;
    std::string what = flag                     ? "unknown flag `"
                       : command.parts_.empty() ? "unexpected argument `"
                                                : "unknown command `";
    what += name + "`";
    std::string help = &command == this ? "raftctl help all" : command.path() + " --help";
    const std::string meant = command.meant_by(name, *this);
    if (!meant.empty()) what += ": did you mean " + meant + (meant.ends_with(':') ? "PORT?" : "?");

    std::vector<std::string> line = words, typed;
    const auto found = std::find(line.begin(), line.end(), word);
    const auto at = found == line.end() ? found : line.erase(found);  // one flag of several in a word
    std::istringstream split(meant);
    for (std::string one; split >> one;) typed.push_back(one);
    const bool data = meant.empty() && flag && name.find_first_not_of(kInFlags) != std::string::npos;
    if (data)
        typed = {"--", word};
    else if (name.size() < word.size())
        typed.push_back(word.substr(name.size() + 1));  // --since=@TIME
    const auto next = line.insert(at, typed.begin(), typed.end()) + static_cast<ptrdiff_t>(typed.size());
    if (meant.ends_with(':') && next != line.end()) {
        next[-1] += *next;
        line.erase(next);
    }
    if ((data || !meant.empty()) && understands(line)) {
        help = "raftctl";
        for (const std::string& one : line) help += " " + shell_word(one);
    } else if (!meant.empty() && !flag) {
        help = command.path() + " " + meant.substr(0, meant.find(" -")) + " --help";
    }
    return error(Errc::bad_input, what, help);
}

Exit Command::run(const Context& context, const std::vector<std::string>& words) {
    try {
        app_->parse(for_parser(words));
    } catch (const CLI::CallForHelp&) {
        if (const Command& command = chosen(); &command != this) {
            write_out(command.help_text());
            return finish_output(context, Exit::done);
        }
    } catch (const CLI::CallForVersion&) {
        return find("version")->work_(context);
    } catch (const CLI::ParseError& e) {
        const Command& command = chosen();
        const std::vector<std::string> extras = app_->remaining(true);
        const bool required = dynamic_cast<const CLI::RequiredError*>(&e) != nullptr;
        if ((required || dynamic_cast<const CLI::ExtrasError*>(&e) != nullptr) && !extras.empty()) {
            const Context given = context;  // its flags are among the options
            Error wrong = wrong_word(words, without_mark(extras.front()));
            wrong.reason = Reason::usage;
            return fail(given, wrong);
        }
        std::string what = said_plainly(e);
        if (required && &command != this && !command.parts_.empty())
            what = "`" + command.help_.name + "` needs one of: " + listed(names_of(command.parts_));
        const std::string help = &command == this ? "raftctl help all" : command.path() + " --help";
        return fail(context, error(Errc::bad_input, Reason::usage, what, help));
    }
    return chosen().work_(context);
}

}  // namespace raftd::cli
