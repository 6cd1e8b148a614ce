// kv: asks a kvd, or the next one when that doesn't answer. Without a command it sends the JSON lines of
// standard input, many at a time, and prints the answers.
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
        case Kind::no_match: std::fprintf(stderr, "kv: no: %s\n", text); return kNoMatch;
        case Kind::unavailable:
            std::fprintf(stderr, "kv: unavailable, nothing has happened: %s\n", text);
            return kUnavailable;
        case Kind::unknown:
            std::fprintf(stderr, "kv: it may have happened, or may yet: %s\n", text);
            return kUnknown;
        case Kind::refused: std::fprintf(stderr, "kv: %s\n", text); return kUsage;
    }
    return kUsage;
}

int run_stream(const std::string& servers) {
    const auto unanswered = kv::stream_commands(servers);
    if (!unanswered) return print_response({kv::Response::Kind::unavailable, "no connection to " + servers});
    if (*unanswered == 0) return kSuccess;
    return print_response(
        {kv::Response::Kind::unknown, std::to_string(*unanswered) + " commands have no answer"});
}

}  // namespace

int main(int argc, char** argv) {
    CLI::App app(
        "Asks a kvd; without a command, the JSON lines of standard input.\n"
        "  kv --server 127.0.0.1:7300 set colour green\n"
        "  kv --server 127.0.0.1:7300,127.0.0.1:7301 cas colour green blue\n"
        "Exit codes: 0 done, 1 the key has another value or none, 2 usage, 4 unavailable (nothing has\n"
        "happened), 5 unknown (it may have).");
    std::string servers, key;
    std::vector<std::string> values;
    bool json = false;
    double timeout_s = 10;
    app.add_option("--server", servers, "HOST:PORT of a kvd, or several behind commas")->required();
    app.add_flag("--json", json, "values are JSON, not text; cas with null: the key isn't there");
    app.add_option("--timeout", timeout_s, "seconds for one command")->capture_default_str();
    app.fallthrough();
    auto command = [&](const char* name, const char* description, const char* value_name, int count) {
        CLI::App* added = app.add_subcommand(name, description);
        added->add_option("KEY", key)->required();
        if (count > 0) added->add_option(value_name, values)->required()->expected(count);
    };
    command("get", "prints a key's value", "", 0);
    command("set", "gives a key a value", "VALUE", 1);
    command("cas", "gives it the new value if it has the old one", "OLD_NEW", 2);
    command("delete", "removes a key", "", 0);
    app.require_subcommand(0, 1);
    CLI11_PARSE(app, argc, argv);

    if (app.get_subcommands().empty()) return run_stream(servers);
    const std::string op = app.get_subcommands().front()->get_name();
    const auto line = kv::encode_command(op, key, values, json);
    if (!line) return print_response({kv::Response::Kind::refused, "a value isn't JSON, or not in UTF-8"});
    kv::Response response = kv::send_command(servers, *line, op != "get", timeout_s);
    if (op == "get" && response.kind == kv::Response::Kind::ok && response.value == "null")
        response = {kv::Response::Kind::no_match, "there is no such key"};
    return print_response(response);
}
