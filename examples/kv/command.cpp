#include "kv/command.h"

#include <raftd/base/try.h>

namespace kv {
namespace {

using raftd::Errc;
using raftd::error;
using raftd::Result;

// Printing or comparing a value is recursive, and the stack is limited.
constexpr int kDepthMax = 32;

struct TooDeep {};

/// In words, since a Json can be made of almost anything.
Result<Json> make_result(Json json) { return {boost::system::in_place_value, std::move(json)}; }

Result<Json> parse_json(std::string_view text) {
    auto limit_depth = [](int depth, Json::parse_event_t, Json&) {
        if (depth > kDepthMax) throw TooDeep{};
        return true;
    };
    try {
        return make_result(Json::parse(text, limit_depth));
    } catch (const Json::exception&) {
        return error(Errc::bad_input, "this line isn't JSON in UTF-8");
    } catch (TooDeep) {
        return error(Errc::bad_input, "nested deeper than " + std::to_string(kDepthMax));
    }
}

/// A value that is there: null means "not there".
Result<Json> get_required_field(const Json& line, const char* name) {
    auto it = line.find(name);
    if (it == line.end()) return error(Errc::bad_input, std::string("\"") + name + "\" is missing");
    if (it->is_null())
        return error(Errc::bad_input, std::string("\"") + name + "\" can't be null; delete removes a key");
    return make_result(*it);
}

}  // namespace

Result<Command> parse_command(std::string_view text) {
    TRY(line, parse_json(text));
    if (!line.is_object()) return error(Errc::bad_input, "a command is a JSON object");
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
    if (!line.contains("old"))
        return error(Errc::bad_input, "\"old\" is missing; null is for a key that isn't there");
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
