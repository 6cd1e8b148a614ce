#include "kv/command.h"

#include "kv/try.h"

namespace kv {
namespace {

using raftd::Errc;
using raftd::error;
using raftd::Result;

// Printing and comparing JSON values is recursive, so limit the depth to prevent a stack overflow.
constexpr int kDepthMax = 32;

struct TooDeep {};

/// Constructs the result explicitly, because Json is implicitly constructible from almost any type.
Result<Json> make_result(Json json) { return {boost::system::in_place_value, std::move(json)}; }

Result<Json> parse_json(std::string_view text) {
    auto limit_depth = [](int depth, Json::parse_event_t, Json&) {
        if (depth > kDepthMax) throw TooDeep{};
        return true;
    };
    try {
        return make_result(Json::parse(text, limit_depth));
    } catch (const Json::exception&) {
        return error(Errc::bad_input, "the line is not valid UTF-8 JSON");
    } catch (TooDeep) {
        return error(Errc::bad_input, "the JSON is nested deeper than " + std::to_string(kDepthMax));
    }
}

/// Returns the field `name` of `line`. Rejects null, which is reserved for a key that does not exist.
Result<Json> get_required_field(const Json& line, const char* name) {
    auto it = line.find(name);
    if (it == line.end()) return error(Errc::bad_input, std::string("\"") + name + "\" is missing");
    if (it->is_null())
        return error(Errc::bad_input, std::string("\"") + name + "\" cannot be null; use delete to remove a key");
    return make_result(*it);
}

}  // namespace

Result<Command> parse_command(std::string_view text) {
    TRY(line, parse_json(text));
    if (!line.is_object()) return error(Errc::bad_input, "a command must be a JSON object");

    Command command;
    const Json op = line.value("op", Json());
    const Json key = line.value("key", Json());
    if (!key.is_string()) return error(Errc::bad_input, "\"key\" must be a string");
    command.key = key;
    if (const Json id = line.value("id", Json()); id.is_string()) command.id = id;

    if (op == "get") return command;
    if (op == "delete") {
        command.op = Command::Op::del;
        return command;
    }

    if (op == "set") {
        TRY(value, get_required_field(line, "value"));
        command.op = Command::Op::set;
        command.value = std::move(value);
        return command;
    }

    if (op != "cas") return error(Errc::bad_input, "\"op\" must be get, set, cas or delete");
    TRY(value, get_required_field(line, "new"));
    if (!line.contains("old")) return error(Errc::bad_input, "\"old\" is missing; use null if the key must not exist");
    command.op = Command::Op::cas;
    command.value = std::move(value);
    command.expected = line["old"];
    return command;
}

std::string serialize_command(const Command& command) {
    Json line = {{"id", command.id}, {"key", command.key}};
    switch (command.op) {
        case Command::Op::get: line["op"] = "get"; break;
        case Command::Op::del: line["op"] = "delete"; break;
        case Command::Op::set:
            line["op"] = "set";
            line["value"] = command.value;
            break;
        case Command::Op::cas:
            line["op"] = "cas";
            line["old"] = command.expected;
            line["new"] = command.value;
            break;
    }
    return line.dump();
}

}  // namespace kv
