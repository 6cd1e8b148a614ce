#include "cli/framework/aliases.h"

#include <algorithm>

namespace raftd::cli {
namespace {

/// `names` is a space-separated list of words that users may type. `replacements` lists alternatives,
/// separated by `|`. The first alternative that is valid in context is chosen, so `raftctl ls` suggests
/// `status` and `raftctl cursor ls` suggests `cursor list`.
struct Alias {
    std::string_view names, replacements;
};
constexpr Alias kAliases[] = {
    {"put publish produce write send push insert emit", "put|append"},
    {"consume subscribe read cat watch follow receive poll", "tail|get"},
    {"head", "tail --from first --count 10"},
    {"ls ps list info nodes health state describe get show", "list|show|status"},
    {"members", "member list"},
    {"backup dump export", "save|put|snapshot save"},
    {"restore import load", "restore|snapshot restore|get"},
    {"compact", "take|snapshot take"},
    {"add join", "add|create|member add"},
    {"create new make", "take|add|set|create|init"},
    {"rm remove leave del", "remove|delete|revoke|member remove"},
    {"delete truncate prune purge", "remove|delete|revoke|trim"},
    {"up launch", "start"},
    {"down kill shutdown halt", "stop"},
    {"leader", "status"},
    {"elect election failover stepdown", "transfer-leader"},
    {"settings configure", "config show"},
    {"set update edit move", "set|config show"},
    {"check validate test", "check|verify|doctor"},
    {"upgrade", "raise"},
    {"log journal", "logs"},
    {"stats monitor", "top"},
    {"explain diagnose", "why"},
    {"repair fix", "fsck"},
    {"wipe uninstall", "destroy"},
    {"offsets groups consumers", "cursor list"},
    {"topics streams stream", "topic list"},
    {"tokens users", "token list"},
    {"cert certs certificates", "tls show"},
    {"--json", "-o json"},
    {"--jsonl --ndjson", "-o jsonl"},
    {"--since --after --offset --start", "--from"},
    {"--until --before --end", "--to"},
    {"--host --server --address --connect --bootstrap-server -H", "--host|--endpoint"},
    {"--port -p", "--base-port|--endpoint 127.0.0.1:"},
    {"--tail --last --limit --number --lines", "-n|--count"},
    {"--all -a", "-n all"},
    {"-n --size --replicas", "--nodes"},
    {"-f --follow -w", "--follow|--watch|--file"},
    {"--group", "--cursor"},
    {"--commit", "--exec COMMAND"},
    {"--stream --subject -t", "--topic"},
    {"--force -y --assume-yes", "--force|--yes"},
    {"--what-if --simulate", "--dry-run"},
    {"--silent -s", "-q"},
    {"--debug", "-v"},
    {"--config -c", "--cluster"},
    {"--cert --tls --user", "--credentials"},
    {"--no-color", "--color never"},
    {"--no-progress", "--progress never"},
};

struct Advice {
    std::string_view names, hint;
};
constexpr Advice kAdvice[] = {
    {"upgrade update", "install the new version, then run raftctl restart --rolling"},
    {"search grep find filter query", "raftctl tail -n all --with-lsn | grep TEXT"},
};

bool contains_word(std::string_view word, std::string_view words) {
    for (size_t pos = 0; pos <= words.size();) {
        const size_t end = std::min(words.find(' ', pos), words.size());
        if (words.substr(pos, end - pos) == word) return true;
        pos = end + 1;
    }
    return false;
}

}  // namespace

std::string_view find_advice(std::string_view word) {
    for (const Advice& advice : kAdvice)
        if (contains_word(word, advice.names)) return advice.hint;
    return {};
}

std::string resolve_alias(std::string_view word, const std::vector<std::string>& valid_names) {
    auto is_valid = [&valid_names](std::string_view replacement) {
        return std::ranges::find(valid_names, replacement.substr(0, replacement.find(' '))) != valid_names.end();
    };

    const bool is_count = word.size() > 1 && word[0] == '-' && word.find_first_not_of("0123456789", 1) == word.npos;
    if (is_count && is_valid("-n")) return "-n " + std::string(word.substr(1));  // as in `tail -3`

    for (const Alias& alias : kAliases) {
        if (!contains_word(word, alias.names)) continue;
        for (size_t pos = 0; pos <= alias.replacements.size();) {
            const size_t end = std::min(alias.replacements.find('|', pos), alias.replacements.size());
            const std::string_view replacement = alias.replacements.substr(pos, end - pos);
            if (is_valid(replacement)) return std::string(replacement);
            pos = end + 1;
        }
    }
    return {};
}

}  // namespace raftd::cli
