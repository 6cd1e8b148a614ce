// raftctl's main: the flags of every command, and the list of the commands.
#include <algorithm>

#include "cli/files/owner.h"
#include "cli/text/flags.h"
#include "io/asio/posix.h"
#include "io/asio/process.h"

namespace raftd::cli {
namespace {

constexpr const char* kOutputs[] = {"text", "json", "jsonl"};  // by their numbers

void add_global_flags(Command& raftctl, Context& context) {
    const std::vector<std::pair<std::string, When>> when{
        {"always", When::always}, {"auto", When::automatic}, {"never", When::never}};
    raftctl.list("--endpoint HOST:PORT", context.endpoints, "members to ask");
    raftctl.text("--cluster PATH", context.cluster, "a cluster.toml, or its folder");
    raftctl.text("--credentials DIR", context.credentials,
                 "a folder with client.pem, client.key and members-ca.pem");
    raftctl.choice("-o,--output", context.output,
                   {{"json", Output::json}, {"jsonl", Output::jsonl}, {"text", Output::text}},
                   "text, json or jsonl");
    raftctl.duration("--timeout DUR", context.timeout,
                     "give up after this long without progress; default 10s", milliseconds(1));
    raftctl.choice("--progress", context.progress, when, "auto, always or never");
    raftctl.choice("--color", context.color, when, "auto, always or never");
    raftctl.flag("-q,--quiet", context.quiet,
                 "print only errors and data, such as LSNs, records, reports and JSON");
    raftctl.flag("-v,--verbose", context.verbose, "also say how the cluster was found");
    raftctl.version_flag();
}

/// Read first, so that even an error in the command line comes in the format that it asks for.
Output output_of(const std::vector<std::string>& words) {
    for (size_t i = 0; i < words.size() && words[i] != "--"; ++i) {
        std::string value;
        if ((words[i] == "-o" || words[i] == "--output") && i + 1 < words.size()) value = words[i + 1];
        if (words[i].starts_with("--output=")) value = words[i].substr(9);
        if (words[i].starts_with("-o") && words[i].size() > 2) value = words[i].substr(2);
        const auto found = std::find(std::begin(kOutputs), std::end(kOutputs), value);
        if (found != std::end(kOutputs)) return static_cast<Output>(found - std::begin(kOutputs));
    }
    return Output::text;
}

}  // namespace

/// Each command is a file of its name in cli/commands/ and a line here; the help lists them in this order.
#define ADD(command)              \
    void add_##command(Command&); \
    add_##command(raftctl)

static void add_commands(Command& raftctl) {
    ADD(init);
    ADD(start);
    ADD(append);
    ADD(tail);
    ADD(status);
    ADD(stop);
    ADD(get);
    ADD(restart);
    ADD(wait);
    ADD(snapshot);
    ADD(verify);
    ADD(recover);
    ADD(logs);
    ADD(destroy);
    ADD(tls);
    ADD(feature);
    ADD(member);
    ADD(transfer_leader);
    ADD(trim);
    ADD(retention);
    ADD(cursor);
    ADD(checkpoint);
    ADD(config);
    ADD(doctor);
    ADD(top);
    ADD(events);
    ADD(why);
    ADD(debug);
    ADD(fsck);
    ADD(bench);
    ADD(fault);
    ADD(version);
    ADD(completion);
    ADD(help);
}

static Exit run(std::vector<std::string> words) {
    Command raftctl("raftctl");
    Context context;
    context.raftctl = &raftctl;
    context.output = output_of(words);
    if (auto files = io::asio::raise_descriptor_limit(); !files) return fail(context, files.error());
    context.typed = "raftctl";
    for (const std::string& word : words) context.typed += " " + shell_word(word);
    add_global_flags(raftctl, context);
    add_commands(raftctl);
    const Exit exit = raftctl.run(context, words);
    if (exit == Exit::interrupted) finish_interrupted(context);
    return exit;
}

}  // namespace raftd::cli

int main(int count, char** arguments) {
    using namespace raftd;
    cli::prepare_process();
    io::asio::posix::return_sync_errors();
    cli::denied_hint = cli::lent_rights;
    try {
        const cli::Exit exit = cli::run({arguments + 1, arguments + count});
        if (exit == cli::Exit::interrupted) cli::end_by_interrupt();
        return static_cast<int>(exit);
    } catch (const std::exception& e) {  // such as a working folder that was removed
        cli::Context context;
        context.output = cli::output_of({arguments + 1, arguments + count});
        return static_cast<int>(cli::fail(context, error(Errc::failed, e.what())));
    }
}
