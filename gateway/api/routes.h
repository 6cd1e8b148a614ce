// Defines the HTTP API as one table of routes. The table drives dispatch, parameter validation, suggestions
// for misspelled names, the OpenAPI document and docs/reference/http.md. Performs no I/O.
//
// Read next: gateway/gateway.h, which executes the requests.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/principal.h"
#include "base/time_types.h"
#include "view/location.h"

namespace raftd::gateway {

/// The largest checkpoint that can be uploaded over HTTP. The gateway buffers the whole body.
inline constexpr uint64_t kCheckpointBytesMax = 16u << 20;

/// The action that a route performs. Selects the request handler and the responses in gateway/api/responses.cpp.
enum class Operation : uint8_t {
    append,
    append_list,
    read_records,
    get_record,
    list_topics,
    get_topic,
    create_topic,
    delete_topic,
    open_producer,
    get_producer,
    close_producer,
    list_cursors,
    get_cursor,
    set_cursor,
    delete_cursor,
    list_groups,
    list_checkpoints,
    put_checkpoint,
    get_checkpoint,
    delete_checkpoint,
    get_retention,
    set_retention,
    list_rules,
    set_rule,
    delete_rule,
    resume_rules,
    trim,
    erase,
    status,
    why,
    events,
    history,
    watch,
    dashboard,
    openapi,
    metrics,
    healthz,
    readyz,
};

/// The syntax of a query parameter's value.
enum class ParamType : uint8_t {
    lsn,
    lsn_or_zero,
    number,
    number_or_zero,
    location,
    duration,
    age,  // a long duration, or `forever`
    size,
    flag,
    framing,
    format,
    encoding,
    name,
    topic,
    topic_part,  // may be empty
    pattern,     // also accepts the name of a topic
    opaque,
    bytes,  // may be empty
    header  // NAME=VALUE or NAME; may be repeated
};

/// Describes a query parameter that a route accepts.
struct Parameter {
    std::string_view name;
    ParamType type;
    std::string_view description;
    bool is_required = false;
};

/// Describes one endpoint of the HTTP API.
struct Route {
    std::string_view method;
    std::string_view path;  // an uppercase last segment is a placeholder
    Operation operation;
    std::optional<Permission> permission;  // required with TLS; std::nullopt for a public route
    std::string_view description;
    std::vector<Parameter> parameters;
    std::string_view example;  // arguments for curl; URL stands for the gateway's address
};
/// Returns all routes, in the order in which docs/reference/http.md lists them.
std::span<const Route> routes();
/// Returns the placeholder at the end of the route's path, such as "LSN", or an empty string if there is none.
std::string_view placeholder_of(const Route& route);
/// Returns true if requests for `route` have a body.
inline bool has_body(const Route& route) {
    return route.operation == Operation::append || route.operation == Operation::append_list ||
           route.operation == Operation::put_checkpoint;
}
/// Returns the allowed values of a parameter, or an empty span if `type` is not an enumeration.
std::span<const std::string_view> choices_of(ParamType type);

/// The callers that are not authenticated: one whom a gateway without TLS has admitted, and any other.
inline const auto kTrustedCaller = std::make_shared<const Principal>(Principal{{}, {}, Permissions::all()});
inline const auto kAnonymousCaller = std::make_shared<const Principal>();

/// A request that has been matched to a route and whose parameters have been validated.
struct ParsedRequest {
    const Route* route = nullptr;
    std::shared_ptr<const Principal> caller = kAnonymousCaller;  // never null
    uint64_t credential_id = 0;  // the conf::Token::id() or Principal::key_id that authenticated `caller`, or 0
    std::string path_param;      // the decoded value of the path's placeholder, if any
    std::map<std::string, std::string, std::less<>> params;
    std::vector<std::string> record_headers = {};                // all values of the parameter `header`, in order
    std::map<std::string, view::ParsedLocation> locations = {};  // the values of the parameters that are locations

    const Permissions& permissions() const { return caller->permissions; }
    bool has(std::string_view name) const { return params.find(name) != params.end(); }
    /// Returns the value of a query parameter, or an empty string if the parameter is absent.
    std::string text(std::string_view name) const { return has(name) ? params.find(name)->second : ""; }
    /// Returns the value of a numeric query parameter, or 0 if the parameter is absent.
    uint64_t number(std::string_view name) const;
    /// Returns true if the request reads records.
    bool is_read() const {
        return route->operation == Operation::read_records || route->operation == Operation::get_record;
    }
    /// Returns the scope that the parameters `topic` and `topic_id` select, and `record_key` in a read.
    Scope scope() const;
    /// Returns true if the request is an append whose lines choose their own topics.
    bool has_topics_in_body() const {
        return route->operation == Operation::append && text("format") == "jsonl" && !has("topic") &&
               !flag("ignore_topics");
    }
    /// Returns true if a boolean query parameter is present and true.
    bool flag(std::string_view name) const { return text(name) == "true"; }
};

/// An error response: the HTTP status, the error, and additional headers and JSON fields.
struct HttpError {
    int status = 400;
    Error error;
    /// Additional numeric fields of the JSON body that help a client recover, such as `first_lsn`.
    std::vector<std::pair<std::string, uint64_t>> number_fields = {};
    std::string resolve_request = {};  // the request that resolves an unknown outcome
    int retry_after_s = 0;             // the Retry-After header; 0 omits it
    std::string allowed_methods = {};  // the Allow header of a 405 response
    std::vector<std::pair<std::string, std::string>> string_fields = {};  // additional string fields
};

/// Returns an error with status 400 and the code Errc::bad_input.
inline HttpError bad_request(std::string message, std::string hint = {}) {
    return {400, error(Errc::bad_input, std::move(message), std::move(hint))};
}

/// Matches `method` and `target` (the raw path and query) to a route and validates the parameters. Fills
/// `into` and returns std::nullopt on success. Otherwise returns an error with status 400, 404 or 405. The times in
/// the parameters are judged by `now`.
std::optional<HttpError> parse_request(std::string_view method, std::string_view target, WallTime now,
                                       ParsedRequest& into);

/// Decodes %XX escapes. Returns std::nullopt if an escape is malformed. Does not convert `+` to a space.
std::optional<std::string> percent_decode(std::string_view text);

}  // namespace raftd::gateway
