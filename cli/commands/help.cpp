// `raftctl help` lists the commands by group and documents the exit codes. It also runs when no command is
// given.
#include <algorithm>

#include "base/format.h"
#include "cli/framework/flags.h"

namespace raftd::cli {
namespace {

constexpr size_t kSummaryColumn = 32;

std::string pad_right(std::string text, size_t width) {
    text.resize(std::max(text.size(), width), ' ');
    return text;
}

using CommandList = std::vector<std::unique_ptr<Command>>;

std::vector<std::string> command_groups(const CommandList& commands) {
    std::vector<std::string> groups;
    for (const auto& command : commands)
        if (std::ranges::find(groups, command->help().group) == groups.end()) groups.push_back(command->help().group);
    return groups;
}

std::string format_command_group(const CommandList& commands, const std::string& group, bool with_subcommands) {
    std::string text = group + "\n";
    for (const auto& command : commands) {
        const CommandHelp& help = command->help();
        if (help.group != group) continue;

        const std::string usage = "  " + help.name + (help.arguments.empty() ? "" : " " + help.arguments);
        text += pad_right(usage, kSummaryColumn) +
                (usage.size() >= kSummaryColumn ? "\n" + std::string(kSummaryColumn, ' ') : "") + help.summary + "\n";
        for (const auto& subcommand : command->subcommands())
            if (with_subcommands)
                text += pad_right("    " + subcommand->help().name, kSummaryColumn) + subcommand->help().summary + "\n";
    }
    return wrap_help_text(text, kSummaryColumn);
}

/// Returns the short help: the everyday commands with their summaries, then only the names of the other
/// commands.
std::string help_overview(const CommandList& commands) {
    std::string text = "raftctl creates, runs and uses a raftd cluster: a replicated, durable log.\n\n";
    const std::vector<std::string> groups = command_groups(commands);
    text += format_command_group(commands, groups.front(), false) + "\n";

    for (size_t i = 1; i < groups.size(); ++i) {
        text += pad_right(groups[i], 14);
        for (const auto& command : commands)
            if (command->help().group == groups[i]) text += " " + command->help().name;
        text += "\n";
    }
    return text + "\nraftctl COMMAND --help, raftctl help all, raftctl help exit-codes\n";
}

std::string help_all(const CommandList& commands) {
    std::string text;
    for (const std::string& group : command_groups(commands))
        text += format_command_group(commands, group, true) + "\n";
    return text +
           "global flags, accepted anywhere on the command line\n"
           "  --endpoint HOST:PORT[,...]    members to connect to (default: --cluster,\n"
           "                                $RAFTCTL_ENDPOINTS, $RAFTCTL_CLUSTER, or\n"
           "                                cluster.toml in this or a parent directory)\n"
           "  --credentials DIR             client certificate directory (default:\n"
           "                                $RAFTCTL_CREDENTIALS, `tls` beside cluster.toml)\n"
           "  --cluster PATH                path to cluster.toml or its directory\n"
           "  -o, --output text|json|jsonl  output format\n"
           "  --timeout DUR                 give up after this long without progress (10s)\n"
           "  --progress auto|always|never  when to show progress\n"
           "  --color auto|always|never     when to use color\n"
           "  -q, --quiet                   print only errors, serious warnings and data,\n"
           "                                such as LSNs, records, reports and JSON\n"
           "  -v, --verbose                 also show how the cluster was found\n"
           "  -V, --version                 print the version\n"
           "  -h, --help                    show help and examples for the command\n";
}

std::string help_exit_codes() {
    return "0    success (status: the cluster accepts appends)\n"
           "1    any failure not listed below\n"
           "2    invalid usage, configuration or input\n"
           "3    unreachable: no endpoint responded; nothing was sent\n"
           "4    unavailable: no leader, no quorum, busy or disk full; nothing was changed,\n"
           "     but with --erase, the deletion may have succeeded without the erasure\n"
           "5    unknown outcome: a change may have taken effect; see append --resolve\n"
           "6    not found, trimmed, or past the end of the log\n"
           "7    conflict: already exists, in use, condition not met, or fenced\n"
           "8    corruption or mismatch found\n"
           "9    access denied\n"
           "10   degraded (status --check, wait): a member is missing, or appends are\n"
           "     refused; status --check: the continuous backup is failing or far behind;\n"
           "     verify: nothing was compared; start, restart: a gateway is down\n"
           "130  interrupted by Ctrl-C (5 if an append has unacknowledged batches)\n"
           "143  like 130, for SIGTERM\n";
}

struct HelpOptions {
    std::vector<std::string> topics;
};

Result<std::string> find_help_text(const Command& raftctl, const std::vector<std::string>& topics) {
    if (topics.empty()) return help_overview(raftctl.subcommands());
    if (topics.front() == "all") return help_all(raftctl.subcommands());
    if (topics.front() == "exit-codes") return help_exit_codes();

    const Command* command = &raftctl;
    std::string prefix = "raftctl help ";
    for (const std::string& topic : topics) {
        const Command* subcommand = command->find_subcommand(topic);
        if (subcommand == nullptr) {
            const std::string suggestion = command->suggest(topic, raftctl);
            const std::string message = fmt::format("unknown help topic `{}`", topic);
            if (suggestion.empty()) return error(Errc::bad_input, message, "raftctl help all");
            return error(Errc::bad_input, fmt::format("{}: did you mean {}?", message, suggestion),
                         prefix + suggestion.substr(0, suggestion.find(" -")));
        }

        command = subcommand;
        prefix += topic + " ";
    }
    return command->help_text();
}

Result<Report> run_help(const Context& context, const HelpOptions& options) {
    TRY(text, find_help_text(*context.raftctl, options.topics));
    return Report::verbatim(std::move(text));
}

}  // namespace

void add_help(Command& raftctl) {
    raftctl.set_handler(run_help);
    Command& command = raftctl.add_subcommand({.name = "help",
                                               .arguments = "[COMMAND|all|exit-codes]",
                                               .group = "about",
                                               .summary = "show help",
                                               .examples = "raftctl help all\nraftctl help exit-codes"});
    command.add_string("TOPIC", command.set_handler(run_help).topics, "a command name, `all` or `exit-codes`");
}

}  // namespace raftd::cli
