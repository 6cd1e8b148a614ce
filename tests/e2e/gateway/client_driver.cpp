// client_driver ENDPOINT makes the requests of interfaces.txt through the C++ client, for interfaces_test.py.
// Each line of standard input is a request, such as `trim at=3 topic=t`. For each, the program prints a line with `ok`
// and the words of the result, or with the error's code as the HTTP API spells it. Single-threaded.
#include <iostream>
#include <map>
#include <sstream>

#include "raftd/client.h"
#include "view/errors.h"

namespace raftd {
namespace {

/// The arguments of a request, by name.
struct Request {
    std::map<std::string, std::string> arguments;

    bool has(const std::string& name) const { return arguments.contains(name); }
    const std::string& text(const std::string& name) const { return arguments.at(name); }
    Lsn upto() const { return Lsn{std::stoull(text("upto"))}; }
    Scope scope() const { return has("topic") ? Scope(text("topic")) : Scope(); }

    std::optional<uint64_t> number(const std::string& name) const {
        return has(name) ? std::optional<uint64_t>(std::stoull(text(name))) : std::nullopt;
    }

    /// Parses `forever` or a number of seconds.
    std::optional<std::chrono::milliseconds> age(const std::string& name) const {
        if (!has(name) || text(name) == "forever") return std::nullopt;
        return std::chrono::seconds(std::stoll(text(name)));
    }

    /// Parses a number, `first`, `end`, `-1h`, or `@` and a Unix time in seconds.
    std::optional<Location> location(const std::string& name) const {
        if (!has(name)) return std::nullopt;

        const std::string& value = text(name);
        if (value == "first") return Location::first();
        if (value == "end") return Location::end();
        if (value == "-1h") return Location::time(std::chrono::system_clock::now() - std::chrono::hours(1));
        if (value.starts_with('@')) return Location::unix_ms(std::stoull(value.substr(1)) * 1000);
        const bool is_position = scope().is_topic() && !has("key");
        return is_position ? Location::position(std::stoull(value)) : Location::lsn(std::stoull(value));
    }
};

// Each operation writes the words of its result to `out`, and throws Exception if the request fails.
using Operation = void (*)(Client& client, const Request& request, std::ostream& out);

void create_topic(Client& client, const Request& request, std::ostream& /*out*/) {
    if (const std::optional<uint64_t> count = request.number("partitions"))
        client.create_partitions(request.text("topic"), static_cast<uint32_t>(*count)).value();
    else
        client.create_topics({request.text("topic")}).value();
}

void append(Client& client, const Request& request, std::ostream& out) {
    Record record{.data = request.text("data")};
    AppendOptions options{.topic = request.scope()};
    if (request.has("key")) record.key = request.text("key");
    if (request.has("id")) options.id = request.text("id");
    if (const std::optional<uint64_t> version = request.number("expect"))
        options.expected_keys = {{request.scope(), request.text("key"), Lsn{*version}}};

    const AppendResult result = client.append(record, options);
    if (result.error) throw Exception(*result.error);
    out << ' ' << result.first_lsn.value_or(Lsn{});
}

void set_cursor(Client& client, const Request& request, std::ostream& /*out*/) {
    CursorOptions options{.must_not_exist = request.number("expect") == 0, .topic = request.scope()};
    if (request.has("hold")) options.hold = request.text("hold") == "true";
    if (!options.must_not_exist) options.expected = request.location("expect");
    client.set_cursor(request.text("name"), request.location("at").value(), options).value();
}

void set_rule(Client& client, const Request& request, std::ostream& /*out*/) {
    const RuleOptions options{request.has("compact"), request.age("tombstone_age"), request.number("bytes")};
    client.set_retention_rule(request.text("pattern"), request.age("age"), options).value();
}

void set_policy(Client& client, const Request& request, std::ostream& /*out*/) {
    client.set_retention({request.number("bytes"), request.age("age"), request.number("records")}).value();
}

void list_topics(Client& client, const Request& request, std::ostream& out) {
    const std::vector<TopicInfo> topics = client.topics(request.text("prefix")).value();
    for (const TopicInfo& topic : topics) out << ' ' << topic.name;
}

void load_checkpoint(Client& client, const Request& request, std::ostream& out) {
    const std::optional<CheckpointData> checkpoint = client.load_checkpoint(request.text("name")).value();
    if (!checkpoint) throw Exception(Error{Errc::not_found, "there is no checkpoint", ""});
    out << ' ' << checkpoint->data;
}

/// Deletes the checkpoint for `upto`. If there is none, the request has the ID 0, which no checkpoint has.
void delete_checkpoint(Client& client, const Request& request, std::ostream& /*out*/) {
    const std::vector<Checkpoint> checkpoints = client.checkpoints(request.text("name")).value();
    Checkpoint selected{.upto = request.upto()};
    for (const Checkpoint& checkpoint : checkpoints)
        if (checkpoint.upto == request.upto()) selected = checkpoint;
    client.delete_checkpoint(selected, request.text("name")).value();
}

void read_records(Client& client, const Request& request, std::ostream& out) {
    TailOptions options{.to = request.location("to"), .topic = request.scope(), .allow_gaps = request.scope().is_log()};
    if (request.has("key")) options.key = request.text("key");
    const std::optional<Location> from =
        request.has("last") ? Location::last(request.number("last").value()) : request.location("at");
    Tail tail = from ? client.tail(*from, options) : client.tail(options);
    for (const Record& record : tail) out << ' ' << record.data;
    if (from && from->time_ms() && tail.trimmed_before()) out << " (trimmed)";
}

Operation find_operation(const std::string& name) {
    const std::map<std::string, Operation> operations{
        {"append", append},
        {"trim", [](Client& client, const Request& request,
                    std::ostream&) { client.trim(request.location("at").value(), request.scope()).value(); }},
        {"erase", [](Client& client, const Request& request,
                     std::ostream&) { client.erase({.wait = true, .timeout = request.age("timeout")}).value(); }},
        {"set_cursor", set_cursor},
        {"cursor",
         [](Client& client, const Request& request, std::ostream& out) {
             const Cursor cursor = client.cursor(request.text("name"), request.scope()).value();
             out << ' ' << cursor.position;
         }},
        {"delete_cursor", [](Client& client, const Request& request,
                             std::ostream&) { client.delete_cursor(request.text("name"), request.scope()).value(); }},
        {"set_rule", set_rule},
        {"delete_rule", [](Client& client, const Request& request,
                           std::ostream&) { client.delete_retention_rule(request.text("pattern")).value(); }},
        {"set_policy", set_policy},
        {"create_topic", create_topic},
        {"delete_topic", [](Client& client, const Request& request,
                            std::ostream&) { client.delete_topics({request.text("topic")}).value(); }},
        {"topic",
         [](Client& client, const Request& request, std::ostream& out) {
             const TopicInfo topic = client.topic(request.text("topic")).value();
             out << ' ' << topic.next_position;
         }},
        {"topics", list_topics},
        {"put_checkpoint",
         [](Client& client, const Request& request, std::ostream&) {
             client.store_checkpoint(request.text("name"), request.upto(), request.text("data")).value();
         }},
        {"load_checkpoint", load_checkpoint},
        {"delete_checkpoint", delete_checkpoint},
        {"read", read_records}};
    return operations.at(name);
}

/// Makes the request `line`, and returns its outcome.
std::string call(Client& client, const std::string& line) {
    std::istringstream words(line);
    std::string name;
    words >> name;

    Request request;
    for (std::string word; words >> word;) {
        const size_t equals = word.find('=');
        request.arguments[word.substr(0, equals)] = word.substr(equals + 1);
    }

    try {
        std::ostringstream result;
        find_operation(name)(client, request, result);
        return "ok" + result.str();
    } catch (const Exception& failure) {
        const bool has_moved = failure.error().reason == Reason::cursor_moved;
        return has_moved ? "condition_failed" : view::http_error_code(failure.error());
    }
}

}  // namespace
}  // namespace raftd

int main(int count, char** arguments) {
    if (count != 2) return 2;

    try {
        auto client = raftd::Client::open({.endpoints = {arguments[1]}, .timeout = std::chrono::seconds(60)}).value();
        for (std::string line; std::getline(std::cin, line);)
            std::cout << raftd::call(client, line) << '\n' << std::flush;
        return 0;
    } catch (const std::exception& failure) {
        std::cerr << failure.what() << '\n';
        return 1;
    }
}
