// What may be asked over HTTP: one table, from which come dispatch, the checks of parameters, the answers to
// a mistyped name, and docs/http.md. Pure. Read next: gate.h, which carries the calls out.
#pragma once

#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/certified.h"

namespace raftd::gate {

/// Which part answers.
enum class Does : uint8_t {
    append,
    records,
    record,
    open_producer,
    producer,
    close_producer,
    cursors,
    cursor,
    set_cursor,
    delete_cursor,
    retention,
    status,
    why,
    events,
    watch,
    page,
    metrics,
    healthz,
    readyz,
};

/// How a parameter's value is written.
enum class Form : uint8_t { lsn, number, place, duration, size, flag, framing, format, data, name, opaque };

struct Parameter {
    std::string_view name;
    Form form;
    std::string_view what;
    bool needed = false;
};

struct Route {
    std::string_view method;
    std::string_view path;  // a part in capitals stands for any value
    Does does;
    std::optional<Right> needs;  // where there is TLS; nothing: open to everybody
    std::string_view what;
    std::vector<Parameter> parameters;
    std::string_view example;  // arguments of curl; URL stands for the gate's address
};
std::span<const Route> routes();

/// One request as the table has it. Values have the form that it asks for.
struct Call {
    const Route* route = nullptr;
    Rights rights = Rights::all();  // of who asks
    std::string caller = {};        // the authenticated caller's name; empty without TLS
    std::string item;               // what stands in the path's last part, if any value may
    std::map<std::string, std::string, std::less<>> given;

    bool has(std::string_view name) const { return given.find(name) != given.end(); }
    std::string text(std::string_view name) const { return has(name) ? given.find(name)->second : ""; }
    uint64_t number(std::string_view name) const;  // 0: not given
    bool flag(std::string_view name) const { return text(name) == "true"; }
};

/// Why a request isn't carried out, or came to nothing.
struct Problem {
    int status = 400;
    Error error;
    /// What a program may go on with, for example the first LSN there is.
    std::vector<std::pair<std::string, uint64_t>> numbers = {};
    std::string resolve = {};  // the request that says what became of it
    int retry_after_s = 0;
    std::string allow = {};                                       // methods, with 405
    std::vector<std::pair<std::string, std::string>> texts = {};  // like `numbers`, for string values
};

/// `target`: path and query as they came. Nothing: `into` is filled.
std::optional<Problem> find_route(std::string_view method, std::string_view target, Call& into);

/// Bytes for %XX; nothing where one is malformed. A plus sign stays one.
std::optional<std::string> decoded(std::string_view text);

/// docs/http.md.
std::string http_page();

}  // namespace raftd::gate
