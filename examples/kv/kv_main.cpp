// kv is the command-line client for kvd. It fails over to the next server if one does not respond. Without a
// command, it pipelines JSON lines from standard input and prints the responses.
#include <CLI/CLI.hpp>
#include <cstdio>

#include "kv/client.h"

namespace {

enum ExitCode { kSuccess = 0, kNoMatch = 1, kUsage = 2, kUnavailable = 4, kUnknown = 5 };

int print_response(const kv::Response& response) {
    using Kind = kv::Response::Kind;
    const char* text = response.value.c_str();
    switch (response.kind) {
        case Kind::ok: std::printf("%s\n", text); return kSuccess;
        case Kind::no_match: std::fprintf(stderr, "kv: %s\n", text); return kNoMatch;
        case Kind::unavailable:
            std::fprintf(stderr, "kv: unavailable (the command had no effect): %s\n", text);
            return kUnavailable;
        case Kind::unknown:
            std::fprintf(stderr, "kv: outcome unknown (the command may still take effect): %s\n", text);
            return kUnknown;
        case Kind::refused: std::fprintf(stderr, "kv: %s\n", text); return kUsage;
    }
    return kUsage;
}

int run_stream(const std::string& servers) {
    const auto unanswered = kv::stream_commands(servers);
    if (!unanswered) return print_response({kv::Response::Kind::unavailable, "cannot connect to " + servers});
    if (*unanswered == 0) return kSuccess;
    return print_response({kv::Response::Kind::unknown, std::to_string(*unanswered) + " commands got no response"});
}

}  // namespace

int main(int argc, char** argv) {
    CLI::App app(
        "Send a command to a kvd server. Without a command, send JSON lines from standard input.\n"
        "  kv --server 127.0.0.1:7401 set colour green\n"
        "  kv --server 127.0.0.1:7401,127.0.0.1:7402 cas colour green blue\n"
        "Exit codes: 0 success, 1 value mismatch or no such key, 2 usage error, 4 unavailable (the\n"
        "command had no effect), 5 outcome unknown.");

    std::string servers, key;
    std::vector<std::string> values;
    bool json = false;
    double timeout_s = 10;
    app.add_option("--server", servers, "comma-separated HOST:PORT addresses of kvd servers")->required();
    app.add_flag("--json", json, "parse values as JSON; for cas, null matches a missing key");
    app.add_option("--timeout", timeout_s, "command timeout in seconds")->capture_default_str();
    app.fallthrough();

    auto command = [&](const char* name, const char* description, const char* value_name, int count) {
        CLI::App* added = app.add_subcommand(name, description);
        added->add_option("KEY", key)->required();
        if (count > 0) added->add_option(value_name, values)->required()->expected(count);
    };
    command("get", "print the value of a key", "", 0);
    command("set", "set the value of a key", "VALUE", 1);
    command("cas", "set a key to the new value if it has the old value", "OLD_NEW", 2);
    command("delete", "delete a key", "", 0);

    app.require_subcommand(0, 1);
    CLI11_PARSE(app, argc, argv);

    if (app.get_subcommands().empty()) return run_stream(servers);
    const std::string op = app.get_subcommands().front()->get_name();
    const auto line = kv::encode_command(op, key, values, json);
    if (!line) return print_response({kv::Response::Kind::refused, "a value is not valid JSON or UTF-8"});

    kv::Response response = kv::send_command(servers, *line, op != "get", timeout_s);
    if (op == "get" && response.kind == kv::Response::Kind::ok && response.value == "null")
        response = {kv::Response::Kind::no_match, "there is no such key"};
    return print_response(response);
}
