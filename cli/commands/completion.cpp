// `raftctl completion` prints a small script for a shell. On each tab, the script runs the hidden command
// `raftctl __complete WORD...`, which derives the candidates from the declarations of the commands.
#include <algorithm>
#include <map>
#include <vector>

#include "cli/framework/flags.h"
#include "cli/local/discover.h"
#include "conf/load.h"

namespace raftd::cli {
namespace {

constexpr const char* kBashScript = R"sh(# raftctl completion for bash: source <(raftctl completion bash)
_raftctl() {
    local cur=${COMP_WORDS[COMP_CWORD]#=} program=${COMP_WORDS[0]} word
    type -P -- "$program" >/dev/null || program=raftctl
    COMPREPLY=()
    while IFS=$'\t' read -r word _; do
        if [[ $word == :files ]]; then
            compopt -o filenames 2>/dev/null
            mapfile -t COMPREPLY < <(compgen -f -- "$cur")
        elif [[ $word == "$cur"* ]]; then
            COMPREPLY+=("$word")
        fi
    done < <("$program" __complete "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
}
complete -F _raftctl raftctl
)sh";

constexpr const char* kZshScript = R"sh(#compdef raftctl
# raftctl completion for zsh: source <(raftctl completion zsh)
_raftctl() {
    local program=$words[1]
    whence -p -- "$program" >/dev/null || program=raftctl
    local -a items=(${(f)"$("$program" __complete "${(@)words[2,CURRENT]}" 2>/dev/null)"})
    items=(${items/$'\t'/:})
    compset -P 1 '--*='
    if [[ $items[1] == :files ]]; then _files; else _describe raftctl items; fi
}
# When loaded from $fpath, this file is also the first call of the function.
if [[ $funcstack[1] == _raftctl ]]; then _raftctl "$@"; else compdef _raftctl raftctl; fi
)sh";

constexpr const char* kFishScript = R"sh(# raftctl completion for fish: raftctl completion fish | source
function __raftctl_complete
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l flag (string match -r -- '^--[^=]*=' "$current")
    command -q -- $words[1]; or set words[1] raftctl
    set -l items ($words[1] __complete $words[2..] "$current" 2>/dev/null)
    if test "$items[1]" = :files
        set items (__fish_complete_path (string replace -r -- '^--[^=]*=' '' "$current"))
    end
    string join \n -- "$flag"$items
end
complete -c raftctl -f -a '(__raftctl_complete)'
)sh";

/// Returns the candidates for a value that the help calls `value_name`.
std::string value_candidates(const Context& context, std::string value_name) {
    // A name such as `text|json` lists the choices.
    if (value_name.find('|') != std::string::npos) {
        std::ranges::replace(value_name, '|', '\n');
        return value_name + "\n";
    }

    for (const char* name : {"PATH", "FILE", "DIR", "F"})
        if (value_name == name) return ":files\n";

    std::string members;
    if (value_name == "MEMBER" || value_name == "NAME")
        if (const auto file = find_cluster_file(context))
            if (const auto spec = conf::load_cluster_spec(*file))
                for (const conf::MemberSpec& member : spec->members) members += member.name + "\n";
    return members;
}

std::string subcommand_candidates(const Command& command) {
    std::string lines;
    for (const auto& subcommand : command.subcommands())
        lines += subcommand->help().name + "\t" + subcommand->help().summary + "\n";
    return lines;
}

/// Returns the flags of `command`, including the global flags, by spelling.
std::map<std::string, Command::Parameter> flags_by_spelling(const Context& context, const Command& command) {
    std::map<std::string, Command::Parameter> flags;
    for (const Command* owner : {&command, static_cast<const Command*>(context.raftctl)})
        for (const Command::Parameter& parameter : owner->parameters())
            for (const std::string& spelling : parameter.spellings)
                if (spelling.starts_with('-')) flags.emplace(spelling, parameter);
    return flags;
}

/// Returns the completions for the last of `words`, one per line. A tab separates a completion from its description.
std::string find_candidates(const Context& context, std::vector<std::string> words) {
    const std::string current = words.empty() ? "" : words.back();
    if (!words.empty()) words.pop_back();

    // Bash passes `--flag=value` as three words, and the other shells pass it as one.
    std::erase(words, "=");
    if (const size_t equals = current.find('='); current.starts_with("--") && equals != std::string::npos)
        words.push_back(current.substr(0, equals));

    // Follow the earlier words to the innermost subcommand. If the last of them is a flag that takes a value, the
    // current word is that value.
    const Command* command = context.raftctl;
    for (size_t i = 0; i < words.size(); ++i) {
        const auto flags = flags_by_spelling(context, *command);
        if (const auto flag = flags.find(words[i]); flag != flags.end() && flag->second.takes_value) {
            ++i;  // the flag's value
            if (i == words.size()) return value_candidates(context, flag->second.value_name);
        } else if (const Command* subcommand = command->find_subcommand(words[i])) {
            command = subcommand;
        }
    }

    // Otherwise, the current word is a flag, a subcommand or an argument.
    std::string lines;
    if (current.starts_with('-')) {
        for (const auto& [spelling, flag] : flags_by_spelling(context, *command))
            lines += spelling + "\t" + flag.description + "\n";
        return lines;
    }

    if (command == context.raftctl->find_subcommand("help"))
        return "all\nexit-codes\n" + subcommand_candidates(*context.raftctl);

    lines = subcommand_candidates(*command);
    for (const Command::Parameter& parameter : command->parameters())  // only the first argument is completed
        if (const std::string& name = parameter.spellings.front(); !name.starts_with('-'))
            return lines + value_candidates(context, parameter.value_name.empty() ? name : parameter.value_name);
    return lines;
}

struct CompletionOptions {
    const char* script = kBashScript;
};

Result<Report> run_completion(const Context&, const CompletionOptions& options) {
    return Report::verbatim(options.script);
}

}  // namespace

/// Runs `raftctl __complete WORD...`. Prints the candidates for the last word, one per line, each optionally
/// followed by a tab and a description. The shell filters them. The line `:files` stands for file names.
Report run_complete(const Context& context, std::vector<std::string> words) {
    return Report::verbatim(find_candidates(context, std::move(words)));
}

void add_completion(Command& raftctl) {
    Command& command =
        raftctl.add_subcommand({.name = "completion",
                                .arguments = "bash|zsh|fish",
                                .group = "about",
                                .summary = "print a completion script for your shell",
                                .examples = "source <(raftctl completion bash)\nraftctl completion fish | source"});
    command
        .add_choice("SHELL", command.set_handler(run_completion).script,
                    {{"bash", kBashScript}, {"fish", kFishScript}, {"zsh", kZshScript}}, "your shell")
        .required();
}

}  // namespace raftd::cli
