// What may be asked over HTTP: one table, from which come dispatch, the checks of parameters, the answers to
// a mistyped name, and docs/http.md. Pure. Read next: gateway.h, which carries the calls out.
#pragma once

#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/principal.h"

namespace raftd::gateway {

/// Which part answers.
enum class Operation : uint8_t {
    append,
    read_records,
    get_record,
    open_producer,
    get_producer,
    close_producer,
    list_cursors,
    get_cursor,
    set_cursor,
    delete_cursor,
    get_retention,
    status,
    why,
    events,
    watch,
    dashboard,
    metrics,
    healthz,
    readyz,
};

/// How a parameter's value is written.
enum class ParamType : uint8_t {
    lsn,
    number,
    position,
    duration,
    size,
    flag,
    framing,
    format,
    encoding,
    name,
    opaque
};

struct Parameter {
    std::string_view name;
    ParamType type;
    std::string_view description;
    bool is_required = false;
};

struct Route {
    std::string_view method;
    std::string_view path;  // a part in capitals stands for any value
    Operation operation;
    std::optional<Permission> permission;  // where there is TLS; nothing: open to everybody
    std::string_view description;
    std::vector<Parameter> parameters;
    std::string_view example;  // arguments of curl; URL stands for the gate's address
};
std::span<const Route> routes();

/// One request as the table has it. Values have the form that it asks for.
struct ParsedRequest {
    const Route* route = nullptr;
    Permissions permissions = Permissions::all();  // of who asks
    std::string caller = {};                       // the authenticated caller's name; empty without TLS
    std::string path_param;                        // what stands in the path's last part, if any value may
    std::map<std::string, std::string, std::less<>> params;

    bool has(std::string_view name) const { return params.find(name) != params.end(); }
    std::string text(std::string_view name) const { return has(name) ? params.find(name)->second : ""; }
    uint64_t number(std::string_view name) const;  // 0: not given
    bool flag(std::string_view name) const { return text(name) == "true"; }
};

/// Why a request isn't carried out, or came to nothing.
struct HttpError {
    int status = 400;
    Error error;
    /// What a program may go on with, for example the first LSN there is.
    std::vector<std::pair<std::string, uint64_t>> number_fields = {};
    std::string resolve_request = {};  // the request that says what became of it
    int retry_after_s = 0;
    std::string allowed_methods = {};                                     // methods, with 405
    std::vector<std::pair<std::string, std::string>> string_fields = {};  // like `numbers`, for string values
};

/// `target`: path and query as they came. Nothing: `into` is filled.
std::optional<HttpError> parse_request(std::string_view method, std::string_view target, ParsedRequest& into);

/// Bytes for %XX; nothing where one is malformed. A plus sign stays one.
std::optional<std::string> percent_decode(std::string_view text);

/// docs/http.md.
std::string render_api_docs();

}  // namespace raftd::gateway
