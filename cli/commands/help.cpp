// `raftctl help`, which is also what `raftctl` alone says: the commands by their groups, and the exit codes.
#include <algorithm>

#include "cli/text/flags.h"

namespace raftd::cli {
namespace {

constexpr size_t kSummaryAt = 32;

std::string padded(std::string text, size_t width) {
    text.resize(std::max(text.size(), width), ' ');
    return text;
}

using Commands = std::vector<std::unique_ptr<Command>>;

std::vector<std::string> groups_of(const Commands& commands) {
    std::vector<std::string> groups;
    for (const auto& command : commands)
        if (std::find(groups.begin(), groups.end(), command->help().group) == groups.end())
            groups.push_back(command->help().group);
    return groups;
}

std::string group_in_full(const Commands& commands, const std::string& group, bool with_parts) {
    std::string text = group + "\n";
    for (const auto& command : commands) {
        const CommandHelp& help = command->help();
        if (help.group != group) continue;
        const std::string head = "  " + help.name + (help.arguments.empty() ? "" : " " + help.arguments);
        text += padded(head, kSummaryAt) +
                (head.size() >= kSummaryAt ? "\n" + std::string(kSummaryAt, ' ') : "") + help.summary + "\n";
        for (const auto& part : command->parts())
            if (with_parts)
                text += padded("    " + part->help().name, kSummaryAt) + part->help().summary + "\n";
    }
    return wrapped(text, kSummaryAt);
}

/// Everyday verbs with their summaries, then the other groups by name only.
std::string overview(const Commands& commands) {
    std::string text = "raftctl creates, runs and uses a raftd cluster: a replicated, durable log.\n\n";
    const std::vector<std::string> groups = groups_of(commands);
    text += group_in_full(commands, groups.front(), false) + "\n";
    for (size_t i = 1; i < groups.size(); ++i) {
        text += padded(groups[i], 14);
        for (const auto& command : commands)
            if (command->help().group == groups[i]) text += " " + command->help().name;
        text += "\n";
    }
    return text + "\nraftctl COMMAND --help, raftctl help all, raftctl help exit-codes\n";
}

std::string help_all(const Commands& commands) {
    std::string text;
    for (const std::string& group : groups_of(commands)) text += group_in_full(commands, group, true) + "\n";
    return text +
           "flags that work with every command, anywhere on the line\n"
           "  --endpoint HOST:PORT[,...]    members to ask (else --cluster,\n"
           "                                $RAFTCTL_ENDPOINTS, $RAFTCTL_CLUSTER,\n"
           "                                cluster.toml here or above)\n"
           "  --credentials DIR             the certificate to use (else\n"
           "                                $RAFTCTL_CREDENTIALS, `tls` beside cluster.toml)\n"
           "  --cluster PATH                a cluster.toml, or its folder\n"
           "  -o, --output text|json|jsonl  form of the result\n"
           "  --timeout DUR                 give up after this long without progress (10s)\n"
           "  --progress auto|always|never  and --color auto|always|never\n"
           "  -q, --quiet                   print only errors and data, such as LSNs,\n"
           "                                records, reports and JSON\n"
           "  -v, --verbose                 also say how the cluster was found\n"
           "  -V, --version                 like `raftctl version`\n"
           "  -h, --help                    of the command, with examples\n";
}

std::string help_exit_codes() {
    return "0    done (status: appends are taken)\n"
           "1    failed, for any other reason\n"
           "2    usage, bad configuration, bad input\n"
           "3    unreachable: no endpoint answered, nothing was sent\n"
           "4    unavailable: no leader, no quorum, busy, disk full: nothing happened\n"
           "5    unknown outcome: an append may have been committed; append --resolve tells\n"
           "6    not found, trimmed, beyond the end\n"
           "7    conflict: exists already, in use, condition not met, fenced\n"
           "8    damage or difference found\n"
           "9    denied\n"
           "10   degraded (status --check, wait): a member is missing, or appends are\n"
           "     refused; verify: nothing was compared\n"
           "130  interrupted by Ctrl-C (an append with unanswered batches: 5)\n";
}

struct HelpOptions {
    std::vector<std::string> topics;
};

Exit help(const Context& context, const HelpOptions& options) {
    const Command* command = context.raftctl;
    if (options.topics.empty()) {
        write_out(overview(command->parts()));
    } else if (options.topics.front() == "all") {
        write_out(help_all(command->parts()));
    } else if (options.topics.front() == "exit-codes") {
        write_out(help_exit_codes());
    } else {
        std::string above = "raftctl help ";
        for (const std::string& topic : options.topics) {
            const Command* part = command->find(topic);
            if (part == nullptr) {
                const std::string meant = command->meant_by(topic, *context.raftctl);
                const std::string what = "there is no help on `" + topic + "`";
                if (meant.empty()) return fail(context, error(Errc::bad_input, what, "raftctl help all"));
                return fail(context, error(Errc::bad_input, what + ": did you mean " + meant + "?",
                                           above + meant.substr(0, meant.find(" -"))));
            }
            command = part;
            above += topic + " ";
        }
        write_out(command->help_text());
    }
    return finish_output(context, Exit::done);
}

}  // namespace

void add_help(Command& raftctl) {
    raftctl.runs(help);
    Command& command = raftctl.add({.name = "help",
                                    .arguments = "[COMMAND|all|exit-codes]",
                                    .group = "about",
                                    .summary = "show help",
                                    .examples = "raftctl help all\nraftctl help exit-codes"});
    command.text("TOPIC", command.runs(help).topics, "a command, all, exit-codes");
}

}  // namespace raftd::cli
