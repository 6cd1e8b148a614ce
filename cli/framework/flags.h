// Declares commands with their flags and arguments, and parses the command line. Each command has its own
// file, cli/commands/NAME.cpp, which ends with a function `add_NAME`:
//
//     void add_transfer_leader(Command& raftctl) {
//         Command& command = raftctl.add_subcommand({.name = "transfer-leader",
//                                                    .arguments = "[MEMBER]",
//                                                    .group = "members",
//                                                    .summary = "transfer leadership",
//                                                    .examples = "raftctl transfer-leader n2"});
//         TransferOptions& options = command.set_handler(transfer_leader);
//         command.add_string("MEMBER", options.to, "the new leader");
//     }
//
// Parameters are named as they appear in the help: `MEMBER` is a positional argument, and `-n,--lines N` is a
// flag with a value. The value placeholder also controls shell completion: `a|b` completes to those words;
// PATH, FILE, DIR and F to file names; and MEMBER and NAME to the members of the local cluster. Only flags.cpp
// depends on the parser library, CLI11.
#pragma once

#include <functional>
#include <limits>
#include <memory>
#include <string>
#include <type_traits>
#include <vector>

#include "cli/framework/report.h"

namespace CLI {
class App;
class Option;
}  // namespace CLI

namespace raftd::cli {

/// The --yes and --dry-run flags of a destructive command. See cli/cluster/confirm.h.
struct ConfirmOptions {
    bool yes = false;
    bool dry_run = false;
};

/// A handle to a declared flag or positional argument, used to add constraints. Each method returns the same
/// handle, so that calls can be chained.
class Flag {
public:
    explicit Flag(CLI::Option* option) : option_(option) {}
    /// Makes it an error to omit this parameter.
    Flag required() const;
    /// Makes it an error to give this parameter without `other`.
    Flag needs(Flag other) const;
    /// Makes it an error to give this parameter together with `other`.
    Flag excludes(Flag other) const;

private:
    friend class Command;
    CLI::Option* option_;
};

/// The inclusive range of values that a numeric parameter accepts.
struct Bounds {
    uint64_t low = 0, high = UINT64_MAX;
};

/// The name and help text of a command. `arguments` (a short synopsis) and `group` (the section of `raftctl
/// help`) apply only to top-level commands. `examples` holds up to two command lines, separated by a newline.
struct CommandHelp {
    std::string name{}, arguments{}, group{}, summary{}, examples{};
    bool is_local = false;         // the command acts on this machine's files and processes, so it refuses --endpoint
    bool creates_cluster = false;  // the command uses no existing cluster, so it refuses --cluster and --credentials
};

/// A node in the command tree: the program itself, a command (`member`) or a subcommand (`member add`). The
/// add_* methods that declare a parameter store its parsed value in `target`, which must outlive the parsing.
class Command {
public:
    /// Creates the root command for the program named `program`.
    explicit Command(const std::string& program);
    Command(const Command&) = delete;
    Command& operator=(const Command&) = delete;

    /// Adds a subcommand and returns it. Except for the root, a command that has subcommands cannot be run
    /// without one.
    Command& add_subcommand(const CommandHelp& help);
    /// Sets the function that runs this command. It returns a Report, or an ExitCode if it streams its own output.
    /// Returns the options object to which the command's parameters must be bound. The object is reset to `initial`
    /// for each run.
    template <class Outcome, class Options>
    Options& set_handler(Result<Outcome> (*handler)(const Context&, const Options&), const Options& initial = {}) {
        auto options = std::make_shared<Options>(initial);
        handler_ = [handler, options, initial](const Context& context) {
            const Options parsed = std::exchange(*options, initial);
            return conclude(context, handler(context, parsed));
        };
        return *options;
    }
    /// Sets the function that runs a command without options.
    template <class Outcome>
    void set_handler(Result<Outcome> (*handler)(const Context&)) {
        handler_ = [handler](const Context& context) { return conclude(context, handler(context)); };
    }

    /// Declares a boolean flag, which takes no value.
    Flag add_flag(const std::string& name, bool& target, const std::string& description);
    /// Declares a flag or positional argument whose value is a non-empty string.
    Flag add_string(const std::string& name, std::string& target, const std::string& description);
    /// Declares a repeatable flag, or any number of positional arguments. Appends each value to `target`.
    Flag add_string(const std::string& name, std::vector<std::string>& target, const std::string& description);
    /// Declares any number of positional arguments that hold arbitrary data. Appends each to `target`. Also
    /// sets `use_stdin` if an argument before `--` is exactly `-`.
    Flag add_data(const std::string& name, std::vector<std::string>& target, bool& use_stdin,
                  const std::string& description);
    /// Declares a repeatable flag whose value is a comma-separated list. Appends each item to `target`.
    Flag add_list(const std::string& name, std::vector<std::string>& target, const std::string& description);
    /// Declares a parameter whose value is a duration, such as `150ms`, of at least `minimum`.
    Flag add_duration(const std::string& name, Duration& target, const std::string& description, Duration minimum = {});
    /// Like add_duration(), for an age after which data is deleted. Refuses `6m`, which could mean months.
    Flag add_age(const std::string& name, Duration& target, const std::string& description, Duration minimum);
    /// Declares a parameter whose value is a floating-point number.
    Flag add_double(const std::string& name, double& target, const std::string& description);
    /// Declares a parameter whose value is a non-negative integer that is within `bounds` and fits in
    /// `Number`.
    template <class Number>
    Flag add_number(const std::string& name, Number& target, const std::string& description, Bounds bounds = {}) {
        return add_integer(name, description, bounds,
                           Tagged<Number> ? UINT64_MAX : static_cast<uint64_t>(std::numeric_limits<Number>::max()),
                           [&target](uint64_t value) { target = static_cast<Number>(value); });
    }
    /// Declares a parameter whose value is a non-negative integer. `target` stays empty if the parameter is absent.
    template <class Number>
    Flag add_number(const std::string& name, std::optional<Number>& target, const std::string& description) {
        return add_integer(name, description, {}, UINT64_MAX, [&target](uint64_t value) { target = Number{value}; });
    }
    /// Declares a parameter that accepts one of the words in `choices`. Stores the value paired with that
    /// word.
    template <class Value>
    Flag add_choice(const std::string& name, Value& target,
                    const std::vector<std::pair<std::string, std::type_identity_t<Value>>>& choices,
                    const std::string& description) {
        std::vector<std::string> names;
        for (const auto& [word, value] : choices) names.push_back(word);
        return add_enum(name, description, names, [&target, choices](size_t index) { target = choices[index].second; });
    }
    /// Parses and stores the value `text`. Returns an error message, or an empty string on success.
    using ValueParser = std::function<std::string(const std::string& text)>;
    /// Declares a parameter whose value is handled by `parser`.
    Flag add_custom(const std::string& name, const std::string& description, ValueParser parser);
    /// Makes it an error to give neither of two parameters. Call this at most once per command.
    void require_one_of(Flag first, Flag second);
    /// Declares -V and --version, which run the `version` command. Call this only on the root command.
    void add_version_flag();
    /// Declares the --yes and --dry-run flags of a destructive command.
    void add_confirm_flags(ConfirmOptions& target);

    /// Returns the command line that prints the help of the command that run() has selected.
    std::string help_command() const { return selected().path() + " --help"; }
    /// Returns true if `word` is a flag of the command that run() has selected, or a global one, and the next word is
    /// its value. Call this only on the root command.
    bool takes_value(const std::string& word) const;
    /// Parses `args` (the words after `raftctl`), runs the selected command and returns its exit code.
    /// Reports a usage error, with a suggestion if possible, if `args` is invalid. Commands may call this to
    /// run other commands, as `restart` does with `stop` and `start`.
    ExitCode run(const Context& context, const std::vector<std::string>& args);
    /// Returns the command with which `words`, the text after `raftctl`, begins, or nullptr if there is none. Call this
    /// only on the root command.
    const Command* find_named_command(const std::string& words);
    /// Sets a function that is called once, if a handler needs another command, as in a call of run().
    void before_nested_run(std::function<void()> prepare) { prepare_nested_run_ = std::move(prepare); }

    const CommandHelp& help() const { return help_; }
    const std::vector<std::unique_ptr<Command>>& subcommands() const { return subcommands_; }
    /// Returns the direct subcommand called `name`, or nullptr if there is none.
    const Command* find_subcommand(const std::string& name) const;
    /// Returns the subcommand or flag that the user probably meant by the unknown `word`, or an empty string.
    /// Tries aliases first and then similar spellings. `program` is the root command, which supplies the
    /// global flags.
    std::string suggest(const std::string& word, const Command& program) const;
    /// Returns the complete output of `--help` for this command.
    std::string help_text() const;
    /// Describes a flag or positional argument, for shell completion.
    struct Parameter {
        std::vector<std::string> spellings;  // "-n", "--lines"; or the name of a positional argument
        bool takes_value = false;
        std::string value_name, description;
    };
    /// Returns this command's flags and positional arguments in the order in which the help lists them.
    std::vector<Parameter> parameters() const;

private:
    Command(CLI::App& parent, const CommandHelp& help);
    Flag add_integer(const std::string& name, const std::string& description, Bounds bounds, uint64_t type_max,
                     std::function<void(uint64_t)> store);
    Flag add_enum(const std::string& name, const std::string& description, const std::vector<std::string>& choices,
                  std::function<void(size_t)> store);
    static ExitCode conclude(const Context& context, const Result<Report>& report) {
        return print_report(context, report);
    }
    static ExitCode conclude(const Context& context, const Result<ExitCode>& exit) {
        return exit ? *exit : print_report(context, exit.error());
    }
    /// Calls the handler, prints its report or its error, and returns its exit code.
    ExitCode run_handler(const Context& context) const;
    /// Returns the innermost command named by the most recently parsed command line.
    const Command& selected() const;
    /// Returns the full name of the command, such as "raftctl member add".
    std::string path() const;
    /// Returns the error for the unknown `word` in `args`. If possible, the hint is the corrected command
    /// line.
    Error unknown_argument_error(const std::vector<std::string>& args, const std::string& word);
    /// Returns true if `args` is a valid command line. Overwrites the bound options, so no command may be run
    /// afterward.
    bool can_parse(const std::vector<std::string>& args);

    CommandHelp help_;
    std::shared_ptr<CLI::App> app_;
    std::function<ExitCode(const Context&)> handler_;
    std::vector<std::unique_ptr<Command>> subcommands_;
    std::function<void()> prepare_nested_run_;
    bool has_run_ = false;
};

}  // namespace raftd::cli
