// How a command says what may stand on its line. A command is a function `add_NAME` in a file of its own,
// cli/commands/NAME.cpp. It reads like the command's help and stands at the end of the file:
//
//     void add_transfer_leader(Command& raftctl) {
//         Command& command = raftctl.add({.name = "transfer-leader",
//                                         .arguments = "[NODE]",
//                                         .group = "members",
//                                         .summary = "hand leadership over",
//                                         .examples = "raftctl transfer-leader n2"});
//         TransferOptions& options = command.runs(transfer_leader);
//         command.text("NODE", options.to, "to this member; default: one that is fit");
//     }
//
// What may stand on the line is written as in the help: `NODE` is an argument, `-n,--lines N` a flag with a
// value. The word for the value also says what a shell completes: words split by `|`; PATH, FILE, DIR and F
// are files; NODE and NAME are members of the cluster here. Only flags.cpp knows the option parser.
#pragma once

#include <functional>
#include <limits>
#include <memory>
#include <string>
#include <type_traits>
#include <vector>

#include "cli/framework/command.h"

namespace CLI {
class App;
class Option;
}  // namespace CLI

namespace raftd::cli {

/// Of a command that takes something away (cli/cluster/confirm.h).
struct ConfirmOptions {
    bool yes = false;
    bool dry_run = false;
};

/// A flag or an argument, once it is declared.
class Flag {
public:
    explicit Flag(CLI::Option* option) : option_(option) {}
    Flag required() const;
    Flag needs(Flag other) const;
    Flag excludes(Flag other) const;

private:
    CLI::Option* option_;
};

/// Both included.
struct Bounds {
    uint64_t low = 0, high = UINT64_MAX;
};

/// What a command's help begins with. Only commands of the program itself have a group, and their arguments
/// in short.
struct CommandHelp {
    std::string name{}, arguments{}, group{}, summary{}, examples{};
};

/// A command, a part of one (`member add`), or the program itself.
class Command {
public:
    explicit Command(const std::string& program);
    Command(const Command&) = delete;
    Command& operator=(const Command&) = delete;

    /// Adds a command, or a part of this one. A command that has parts must be followed by one of them.
    Command& add_subcommand(const CommandHelp& help);
    /// What the command does. The options are filled in from the line; each run begins with `initial`.
    template <class Options>
    Options& set_handler(ExitCode (*handler)(const Context&, const Options&), const Options& initial = {}) {
        auto options = std::make_shared<Options>(initial);
        handler_ = [handler, options, initial](const Context& context) {
            const Options parsed = std::exchange(*options, initial);
            return handler(context, parsed);
        };
        return *options;
    }
    void set_handler(ExitCode (*handler)(const Context&)) { handler_ = handler; }

    Flag add_flag(const std::string& name, bool& target, const std::string& description);
    Flag add_string(const std::string& name, std::string& target, const std::string& description);
    /// Any number of arguments; or a flag that may be given several times.
    Flag add_string(const std::string& name, std::vector<std::string>& target,
                    const std::string& description);
    /// As text(), for a command that takes any bytes: `-` alone, but not after `--`, also sets `input`.
    Flag add_data(const std::string& name, std::vector<std::string>& target, bool& use_stdin,
                  const std::string& description);
    /// As text(), and one argument may hold several, split by commas.
    Flag add_list(const std::string& name, std::vector<std::string>& target, const std::string& description);
    Flag add_duration(const std::string& name, Duration& target, const std::string& description,
                      Duration minimum = {});
    Flag add_double(const std::string& name, double& target, const std::string& description);
    template <class Number>
    Flag add_number(const std::string& name, Number& target, const std::string& description,
                    Bounds bounds = {}) {
        return add_integer(name, description, bounds, std::numeric_limits<Number>::max(),
                           [&target](uint64_t value) { target = static_cast<Number>(value); });
    }
    /// One of a few words, each with what it stands for.
    template <class Value>
    Flag add_choice(const std::string& name, Value& target,
                    const std::vector<std::pair<std::string, std::type_identity_t<Value>>>& choices,
                    const std::string& description) {
        std::vector<std::string> names;
        for (const auto& [word, value] : choices) names.push_back(word);
        return add_enum(name, description, names,
                        [&target, choices](size_t index) { target = choices[index].second; });
    }
    /// Anything else: `take` uses the text, or says what is wrong with it.
    using ValueParser = std::function<std::string(const std::string& text)>;
    Flag add_custom(const std::string& name, const std::string& description, ValueParser parser);
    /// -V and --version of the program, which run its command `version`.
    void add_version_flag();
    /// --yes and --dry-run of a command that takes something away.
    void add_confirm_flags(ConfirmOptions& target);

    /// Runs the words as if they were typed after `raftctl`; a wrong line ends with one sentence and the
    /// nearest right word. Commands also use each other this way: `restart` is `stop` and `start`.
    ExitCode run(const Context& context, const std::vector<std::string>& args);

    const CommandHelp& help() const { return help_; }
    const std::vector<std::unique_ptr<Command>>& subcommands() const { return subcommands_; }
    const Command* find_subcommand(const std::string& name) const;
    /// What `word` may stand for here, as it is typed: by its meaning, else by its spelling. Empty: no idea.
    std::string suggest(const std::string& word, const Command& program) const;
    /// All of `--help`.
    std::string help_text() const;
    /// What may stand on the line, in the order of its help.
    struct Parameter {
        std::vector<std::string> spellings;  // "-n", "--lines"; an argument has one, without dashes
        bool takes_value = false;
        std::string value_name, description;
    };
    std::vector<Parameter> parameters() const;

private:
    Command(CLI::App& parent, const CommandHelp& help);
    Flag add_integer(const std::string& name, const std::string& description, Bounds bounds,
                     uint64_t type_max, std::function<void(uint64_t)> store);
    Flag add_enum(const std::string& name, const std::string& description,
                  const std::vector<std::string>& choices, std::function<void(size_t)> store);
    /// The command that the last line named, as deep as it goes.
    const Command& selected() const;
    std::string path() const;
    /// What wasn't understood, with the line that was probably meant.
    Error unknown_argument_error(const std::vector<std::string>& args, const std::string& word);
    /// Whether the line could be run. It changes the options, so none is run after it.
    bool can_parse(const std::vector<std::string>& args);

    CommandHelp help_;
    std::shared_ptr<CLI::App> app_;
    std::function<ExitCode(const Context&)> handler_;
    std::vector<std::unique_ptr<Command>> subcommands_;
};

}  // namespace raftd::cli
