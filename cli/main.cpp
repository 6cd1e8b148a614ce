// The entry point of raftctl. Declares the global flags and registers the commands.
#include <algorithm>

#include "cli/files/owner.h"
#include "cli/framework/flags.h"
#include "io/asio/posix.h"
#include "io/asio/process.h"
#include "io/asio/resources.h"

namespace raftd::cli {
namespace {

constexpr const char* kOutputNames[] = {"text", "json", "jsonl"};  // indexed by Output

void add_global_flags(Command& raftctl, Context& context) {
    const std::vector<std::pair<std::string, AutoMode>> modes{
        {"always", AutoMode::always}, {"auto", AutoMode::automatic}, {"never", AutoMode::never}};

    raftctl.add_list("--endpoint HOST:PORT", context.endpoints, "members to connect to");
    raftctl.add_string("--cluster PATH", context.cluster, "path to cluster.toml or its directory");
    raftctl.add_string("--credentials DIR", context.credentials,
                       "directory from `tls client`, or with tls.crt, tls.key and ca.crt");
    raftctl.add_choice("-o,--output", context.output,
                       {{"json", Output::json}, {"jsonl", Output::jsonl}, {"text", Output::text}},
                       "text, json or jsonl");
    raftctl.add_duration("--timeout DUR", context.timeout, "give up after this long without progress; default 10s",
                         milliseconds(1));
    raftctl.add_choice("--progress", context.progress, modes, "auto, always or never");
    raftctl.add_choice("--color", context.color, modes, "auto, always or never");
    raftctl.add_flag("-q,--quiet", context.quiet,
                     "print only errors, serious warnings and data, such as LSNs, records, reports and JSON");
    raftctl.add_flag("-v,--verbose", context.verbose, "also show how the cluster was found");
    raftctl.add_version_flag();
}

/// Finds the output format before the real parse, so that usage errors are also reported in that format.
Output detect_output_format(const std::vector<std::string>& args) {
    for (size_t i = 0; i < args.size() && args[i] != "--"; ++i) {
        std::string value;
        if ((args[i] == "-o" || args[i] == "--output") && i + 1 < args.size()) value = args[i + 1];
        if (args[i].starts_with("--output=")) value = args[i].substr(9);
        if (args[i].starts_with("-o") && args[i].size() > 2) value = args[i].substr(2);
        const auto match = std::ranges::find(kOutputNames, value);
        if (match != std::end(kOutputNames)) return static_cast<Output>(match - std::begin(kOutputNames));
    }
    return Output::text;
}

}  // namespace

/// Registers the command defined in cli/commands/<command>.cpp. The help lists commands in registration
/// order.
#define ADD(command)              \
    void add_##command(Command&); \
    if (is_selected(#command)) add_##command(raftctl)

/// Registers the commands whose file names `is_selected` accepts. Each paragraph is one group of the help.
static void add_commands(Command& raftctl, const std::function<bool(std::string_view)>& is_selected) {
    ADD(init);
    ADD(start);
    ADD(append);
    ADD(tail);
    ADD(status);
    ADD(stop);

    ADD(get);
    ADD(topic);

    ADD(restart);
    ADD(wait);
    ADD(snapshot);
    ADD(verify);
    ADD(recover);
    ADD(logs);
    ADD(destroy);

    ADD(tls);
    ADD(token);
    ADD(feature);

    ADD(run);
    ADD(probe);

    ADD(member);
    ADD(transfer_leader);

    ADD(trim);
    ADD(retention);
    ADD(cursor);
    ADD(checkpoint);
    ADD(group);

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

static bool is_command(Command& raftctl, const std::string& name) {
    bool exists = false;
    add_commands(raftctl, [&](std::string_view command) {
        exists |= command == name;
        return false;
    });
    return exists;
}

/// Returns true if a command for backups has an argument of the form SCHEME://KEY:SECRET@HOST. This is checked before
/// parsing, because errors and hints quote their arguments.
static bool has_url_credentials(Command& raftctl, const std::vector<std::string>& args) {
    const auto command = std::ranges::find_if(args, [&](const std::string& arg) { return is_command(raftctl, arg); });
    if (command == args.end() || (*command != "snapshot" && *command != "recover")) return false;
    return std::ranges::any_of(args, [](const std::string& arg) {
        const size_t scheme_end = arg.find("://");
        if (scheme_end == arg.npos) return false;
        const size_t separator = arg.find_first_of(":@/", scheme_end + 3);  // a secret can contain slashes
        return arg.find('@', separator) != arg.npos && arg[separator] != '/';
    });
}

/// Registers only the command `name` at first, because declaring all commands takes longer than running most of them.
/// Registers all commands if `name` is not a command, or is one that describes the others.
static void add_needed_commands(Command& raftctl, const std::string& name) {
    const auto is_needed = [name](std::string_view command) { return command == name || command == "version"; };
    if (!is_command(raftctl, name) || name == "help" || name == "completion")
        return add_commands(raftctl, [](auto) { return true; });
    add_commands(raftctl, is_needed);
    raftctl.before_nested_run([&raftctl, is_needed] { add_commands(raftctl, std::not_fn(is_needed)); });
}

Report run_complete(const Context& context, std::vector<std::string> words);  // commands/completion.cpp

static ExitCode run_raftctl(std::vector<std::string> args) {
    Command raftctl("raftctl");
    Context context;
    context.raftctl = &raftctl;
    context.output = detect_output_format(args);

    if (auto raised = io::asio::raise_descriptor_limit(); !raised) return fail(context, raised.error());
    if (has_url_credentials(raftctl, args) && args.front() != "__complete")
        return fail(context, error(Errc::bad_input, "a location must not contain credentials",
                                   "use s3://BUCKET/PREFIX, and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"));

    context.arguments.assign(args.begin(), args.end());
    add_global_flags(raftctl, context);
    add_needed_commands(raftctl, args.empty() ? "" : args.front());

    // This hidden command bypasses the parser, because its arguments are an unfinished command line.
    if (!args.empty() && args.front() == "__complete")
        return run_complete(context, {args.begin() + 1, args.end()}).print(context);

    const ExitCode exit = raftctl.run(context, args);
    if (exit == ExitCode::interrupted) finish_interrupted(context);
    return exit;
}

}  // namespace raftd::cli

int main(int argc, char** argv) {
    using namespace raftd;
    cli::init_process();
    io::asio::posix::return_sync_errors();
    cli::denied_hint_callback = cli::impersonation_hint;

    static cli::Context context;  // for errors that end a command from outside
    context.output = cli::detect_output_format({argv + 1, argv + argc});
    const auto report = [](const Error& failure) { return static_cast<int>(cli::fail(context, failure)); };
    io::asio::handle_resource_limits(report);

    try {
        const cli::ExitCode exit = cli::run_raftctl({argv + 1, argv + argc});
        if (exit == cli::ExitCode::interrupted) cli::reraise_interrupt();
        return static_cast<int>(exit);
    } catch (const std::exception& e) {  // for example, the working directory was deleted
        return report(io::asio::current_resource_error().value_or(error(Errc::failed, e.what())));
    }
}
