// `raftctl completion`: scripts that complete words for shells, made from what the commands declare: a new
// command or flag needs no word here. `source <(raftctl completion bash)`.
#include <algorithm>
#include <vector>

#include "cli/framework/flags.h"

namespace raftd::cli {
namespace {

/// What may stand for a value.
struct ValueCompletion {
    enum class Kind : uint8_t { none, words, files, members, other } kind = Kind::none;
    std::string words;  // split by blanks
};
struct FlagCompletion {
    std::vector<std::string> spellings;
    ValueCompletion value;
    std::string description;
};
struct SubcommandCompletion {
    std::string name, description;
};
/// One command, or the program itself (path "").
struct CommandCompletion {
    std::string path;  // "config check"
    std::vector<SubcommandCompletion> subcommands;
    std::vector<FlagCompletion> flags;
    ValueCompletion argument;
};

ValueCompletion completion_for_type(std::string type) {
    using Kind = ValueCompletion::Kind;
    if (type.empty()) return {Kind::other, {}};
    if (type.find('|') != std::string::npos) {
        std::replace(type.begin(), type.end(), '|', ' ');
        return {Kind::words, type};
    }
    for (const char* file : {"PATH", "FILE", "DIR", "F"})
        if (type == file) return {Kind::files, {}};
    if (type == "NODE" || type == "NAME") return {Kind::members, {}};
    return {Kind::other, {}};
}

/// The one loop over the tree; every shell is written from what it gathers.
void collect_completions(const Command& command, const std::string& path,
                         const std::vector<FlagCompletion>& global, std::vector<CommandCompletion>& out) {
    CommandCompletion entry{path, {}, {}, {}};
    for (const Command::Parameter& parameter : command.parameters()) {
        if (parameter.spellings.front().starts_with('-')) {
            if (!path.empty() && parameter.spellings.back() == "--help")
                continue;  // it is among those of every command
            entry.flags.push_back(
                {parameter.spellings,
                 parameter.takes_value ? completion_for_type(parameter.value_name) : ValueCompletion{},
                 parameter.description});
        } else if (entry.argument.kind ==
                   ValueCompletion::Kind::none) {  // the first is what a tab is pressed for
            entry.argument = completion_for_type(parameter.value_name.empty() ? parameter.spellings.front()
                                                                              : parameter.value_name);
        }
    }
    const std::vector<FlagCompletion> global_flags = path.empty() ? entry.flags : global;
    if (!path.empty()) entry.flags.insert(entry.flags.end(), global.begin(), global.end());
    for (const auto& subcommand : command.subcommands())
        entry.subcommands.push_back({subcommand->help().name, subcommand->help().summary});
    out.push_back(std::move(entry));
    for (const auto& subcommand : command.subcommands())
        collect_completions(*subcommand,
                            path.empty() ? subcommand->help().name : path + " " + subcommand->help().name,
                            global_flags, out);
}

std::string join_words(const std::vector<std::string>& words, const std::string& separator) {
    std::string text;
    for (const std::string& word : words) text += (text.empty() ? "" : separator) + word;
    return text;
}

/// In single quotes, for any of the shells.
std::string single_quote(std::string text, const std::string& quote = "'\\''") {
    for (size_t pos = 0; (pos = text.find('\'', pos)) != std::string::npos; pos += quote.size())
        text.replace(pos, 1, quote);
    return "'" + text + "'";
}

// The members that the cluster.toml here or above names.
constexpr const char* kListMembersScript = R"(_raftctl_members() {
    local folder=$PWD
    while [[ -n $folder && ! -f $folder/cluster.toml ]]; do folder=${folder%/*}; done
    [[ -f $folder/cluster.toml ]] || return 0
    awk -F'"' '/^\[/ { member = /^\[\[member\]\]/ } member && /^name *=/ { print $2 }' "$folder/cluster.toml"
}
)";

/// Patterns `path|flag` of the flags of `command` that take a value, by what the value is.
std::string value_patterns(const CommandCompletion& command, const FlagCompletion& flag) {
    std::vector<std::string> patterns;
    for (const std::string& spelling : flag.spellings)
        patterns.push_back(single_quote(command.path + "|" + spelling));
    return join_words(patterns, "|");
}

std::string subcommand_cases(const std::vector<CommandCompletion>& commands) {
    std::string text;
    for (const CommandCompletion& command : commands) {
        for (const SubcommandCompletion& subcommand : command.subcommands)
            text +=
                "            " + single_quote(command.path + "|" + subcommand.name) + ") at=" +
                single_quote(command.path.empty() ? subcommand.name : command.path + " " + subcommand.name) +
                " ;;\n";
        std::vector<std::string> skipped;
        for (const FlagCompletion& flag : command.flags)
            if (flag.value.kind != ValueCompletion::Kind::none)
                skipped.push_back(value_patterns(command, flag));
        if (!skipped.empty()) text += "            " + join_words(skipped, "|") + ") skip=1 ;;\n";
    }
    return text;
}

std::string bash_completer(const ValueCompletion& value) {
    switch (value.kind) {
        case ValueCompletion::Kind::words: return "_raftctl_offer " + single_quote(value.words);
        case ValueCompletion::Kind::files: return "_raftctl_files";
        case ValueCompletion::Kind::members: return "_raftctl_offer \"$(_raftctl_members)\"";
        case ValueCompletion::Kind::none:
        case ValueCompletion::Kind::other: break;
    }
    return ":";
}

std::string bash_script(const std::vector<CommandCompletion>& commands) {
    std::string text = "# Completion of raftctl for bash: source <(raftctl completion bash)\n";
    text += kListMembersScript;
    text += R"(_raftctl_offer() {
    local IFS=$' \t\n'
    COMPREPLY+=($(compgen -W "$1" -- "$cur"))
}
_raftctl_files() {
    local IFS=$'\n'
    compopt -o filenames 2>/dev/null
    COMPREPLY+=($(compgen -f -- "$cur"))
}
_raftctl() {
    local cur=${COMP_WORDS[COMP_CWORD]} prev=${COMP_WORDS[COMP_CWORD-1]} at= skip=0 i
    COMPREPLY=()
    # --flag=value comes as three words.
    if [[ $cur == '=' ]]; then cur=; elif [[ $prev == '=' ]]; then prev=${COMP_WORDS[COMP_CWORD-2]}; fi
    for ((i = 1; i < COMP_CWORD; i++)); do
        if [[ ${COMP_WORDS[i]} == '=' ]]; then continue; fi
        if [[ $skip == 1 ]]; then skip=0; continue; fi
        case "$at|${COMP_WORDS[i]}" in
)";
    text += subcommand_cases(commands) + "        esac\n    done\n    case \"$at|$prev\" in\n";
    for (const CommandCompletion& command : commands)
        for (const FlagCompletion& flag : command.flags)
            if (flag.value.kind != ValueCompletion::Kind::none)
                text += "        " + value_patterns(command, flag) + ") " + bash_completer(flag.value) +
                        "; return ;;\n";
    text += "    esac\n    case \"$at\" in\n";
    for (const CommandCompletion& command : commands) {
        std::vector<std::string> flags, subcommands;
        for (const FlagCompletion& flag : command.flags)
            for (const std::string& spelling : flag.spellings) flags.push_back(spelling);
        for (const SubcommandCompletion& subcommand : command.subcommands)
            subcommands.push_back(subcommand.name);
        text += "        " + single_quote(command.path) +
                ")\n            if [[ $cur == -* ]]; then _raftctl_offer " +
                single_quote(join_words(flags, " ")) + "; return; fi\n";
        if (!subcommands.empty())
            text += "            _raftctl_offer " + single_quote(join_words(subcommands, " ")) + "\n";
        text += "            " + bash_completer(command.argument) + " ;;\n";
    }
    return text + "    esac\n}\ncomplete -F _raftctl raftctl\n";
}

std::string zsh_completer(const ValueCompletion& value) {
    switch (value.kind) {
        case ValueCompletion::Kind::words: return "compadd -- " + value.words;
        case ValueCompletion::Kind::files: return "_files";
        case ValueCompletion::Kind::members: return "compadd -- $(_raftctl_members)";
        case ValueCompletion::Kind::none:
        case ValueCompletion::Kind::other: break;
    }
    return ":";
}

/// `name:what`, as _describe takes it.
std::string zsh_item(std::string name, const std::string& description) {
    for (size_t pos = 0; (pos = name.find(':', pos)) != std::string::npos; pos += 2) name.insert(pos, "\\");
    return single_quote(name + ":" + description);
}

std::string zsh_script(const std::vector<CommandCompletion>& commands) {
    std::string text =
        "#compdef raftctl\n# Completion of raftctl for zsh: source <(raftctl completion zsh)\n";
    text += kListMembersScript;
    text += R"(_raftctl() {
    local at= skip=0 word
    local -a items
    for word in "${(@)words[2,CURRENT-1]}"; do
        if [[ $skip == 1 ]]; then skip=0; continue; fi
        case "$at|$word" in
)";
    text += subcommand_cases(commands) + "        esac\n    done\n    case \"$at|${words[CURRENT-1]}\" in\n";
    for (const CommandCompletion& command : commands)
        for (const FlagCompletion& flag : command.flags)
            if (flag.value.kind != ValueCompletion::Kind::none)
                text += "        " + value_patterns(command, flag) + ") " + zsh_completer(flag.value) +
                        "; return ;;\n";
    text += "    esac\n    case \"$at\" in\n";
    for (const CommandCompletion& command : commands) {
        std::vector<std::string> flags, subcommands;
        for (const FlagCompletion& flag : command.flags)
            for (const std::string& spelling : flag.spellings)
                flags.push_back(zsh_item(spelling, flag.description));
        for (const SubcommandCompletion& subcommand : command.subcommands)
            subcommands.push_back(zsh_item(subcommand.name, subcommand.description));
        text += "        " + single_quote(command.path) +
                ")\n            if [[ $PREFIX == -* ]]; then items=(" + join_words(flags, " ") +
                "); _describe -o flag items; return; fi\n";
        if (!subcommands.empty())
            text += "            items=(" + join_words(subcommands, " ") + "); _describe command items\n";
        text += "            " + zsh_completer(command.argument) + " ;;\n";
    }
    // As a file of $fpath it is the function's first call; sourced, it only says what the function is for.
    return text +
           "    esac\n}\n"
           "if [[ $funcstack[1] == _raftctl ]]; then _raftctl \"$@\"; else compdef _raftctl raftctl; fi\n";
}

std::string fish_completer(const ValueCompletion& value) {
    switch (value.kind) {
        case ValueCompletion::Kind::words: return " -x -a " + single_quote(value.words, "\\'");
        case ValueCompletion::Kind::files: return " -r -F";
        case ValueCompletion::Kind::members: return " -x -a '(__raftctl_members)'";
        case ValueCompletion::Kind::other: return " -x";
        case ValueCompletion::Kind::none: break;
    }
    return "";
}

std::string fish_script(const std::vector<CommandCompletion>& commands) {
    std::string text = "# Completion of raftctl for fish: raftctl completion fish | source\n";
    text += R"(function __raftctl_members
    set -l folder $PWD
    while test -n "$folder"; and not test -f "$folder/cluster.toml"
        set folder (string replace -r '/[^/]*$' '' -- $folder)
    end
    test -f "$folder/cluster.toml"; or return
    awk -F'"' '/^\[/ { member = /^\[\[member\]\]/ } member && /^name *=/ { print $2 }' "$folder/cluster.toml"
end
function __raftctl_at
    set -l at ''
    for word in (commandline -opc)[2..-1]
        switch "$at|$word"
)";
    for (const CommandCompletion& command : commands)
        for (const SubcommandCompletion& subcommand : command.subcommands)
            text +=
                "            case " + single_quote(command.path + "|" + subcommand.name, "\\'") + "\n" +
                "                set at " +
                single_quote(command.path.empty() ? subcommand.name : command.path + " " + subcommand.name,
                             "\\'") +
                "\n";
    text += "        end\n    end\n    test \"$at\" = \"$argv[1]\"\nend\ncomplete -c raftctl -f\n";
    for (const CommandCompletion& command : commands) {
        std::string prefix = "complete -c raftctl -n \"__raftctl_at '" + command.path + "'\"";
        for (const SubcommandCompletion& subcommand : command.subcommands)
            text += prefix + " -a " + subcommand.name + " -d " + single_quote(subcommand.description, "\\'") +
                    "\n";
        for (const FlagCompletion& flag : command.flags) {
            text += prefix;
            for (const std::string& name : flag.spellings)
                text += name.starts_with("--") ? " -l " + name.substr(2) : " -s " + name.substr(1);
            text += fish_completer(flag.value) + " -d " + single_quote(flag.description, "\\'") + "\n";
        }
        bool has_completer = command.argument.kind != ValueCompletion::Kind::none &&
                             command.argument.kind != ValueCompletion::Kind::other;
        std::string completer = fish_completer(command.argument);
        if (has_completer)
            text +=
                prefix + (command.argument.kind == ValueCompletion::Kind::files ? " -F" : completer) + "\n";
    }
    return text;
}

enum class Shell : uint8_t { bash, fish, zsh };
struct CompletionOptions {
    Shell shell = Shell::bash;
};

ExitCode run_completion(const Context& context, const CompletionOptions& options) {
    std::vector<CommandCompletion> commands;
    collect_completions(*context.raftctl, "", {}, commands);
    std::vector<std::string> topics{"all", "exit-codes"};
    for (const SubcommandCompletion& subcommand : commands.front().subcommands)
        topics.push_back(subcommand.name);
    for (CommandCompletion& command : commands)
        if (command.path == "help")
            command.argument = {ValueCompletion::Kind::words, join_words(topics, " ")};
    switch (options.shell) {
        case Shell::bash: write_stdout(bash_script(commands)); break;
        case Shell::zsh: write_stdout(zsh_script(commands)); break;
        case Shell::fish: write_stdout(fish_script(commands)); break;
    }
    return finish_output(context, ExitCode::success);
}

}  // namespace

void add_completion(Command& raftctl) {
    Command& command = raftctl.add_subcommand(
        {.name = "completion",
         .arguments = "bash|zsh|fish",
         .group = "about",
         .summary = "print a completion script for your shell",
         .examples = "source <(raftctl completion bash)\nraftctl completion fish | source"});
    command
        .add_choice("SHELL", command.set_handler(run_completion).shell,
                    {{"bash", Shell::bash}, {"fish", Shell::fish}, {"zsh", Shell::zsh}}, "your shell")
        .required();
}

}  // namespace raftd::cli
