#include "gateway/http/request_handler.h"

#include "base/format.h"
#include "view/errors.h"

namespace raftd::gateway {

std::string format_error_body(const HttpError& http_error) {
    view::Json details = view::Json::object();
    details.add("code", view::http_error_code(http_error.error))
        .add("message", http_error.error.message)
        .add("hint", view::null_if_empty(http_error.error.hint))
        .add("exit", static_cast<int>(view::to_exit_code(http_error.error.code)));
    for (const auto& [name, number] : http_error.number_fields) details.add(name, number);
    for (const auto& [name, text] : http_error.string_fields) details.add(name, std::string_view(text));
    if (!http_error.resolve_request.empty()) details.add("resolve", http_error.resolve_request);
    return view::Json::object().add("error", details).to_line();
}

void send_error(io::Http& http, io::HttpId id, const HttpError& http_error) {
    io::HttpResponse response_head{http_error.status, {{"Content-Type", "application/json"}}};
    if (http_error.retry_after_s != 0)
        response_head.headers.emplace_back("Retry-After", std::to_string(http_error.retry_after_s));
    if (http_error.status == 401) response_head.headers.emplace_back("WWW-Authenticate", "Bearer realm=\"raftd\"");
    if (!http_error.allowed_methods.empty()) response_head.headers.emplace_back("Allow", http_error.allowed_methods);

    http.respond(id, response_head, format_error_body(http_error));
}

HttpError to_http_error(const Error& error) {
    if (error.reason == Reason::cursor_limit) return {409, error};  // clients retry 503, but waiting frees no slot
    switch (error.code) {
        case Errc::bad_input: return {400, error};
        case Errc::denied: return {403, error};
        case Errc::not_found: return {404, error};
        case Errc::conflict: return {409, error};
        case Errc::unknown: return {504, error};
        case Errc::unreachable:
        case Errc::unavailable:
        case Errc::degraded: {
            HttpError http_error{503, error};
            http_error.retry_after_s = 1;
            return http_error;
        }
        default: return {502, error};  // a member sent an invalid response, or its log is corrupt
    }
}

HttpError body_error(io::HttpParseError fault) {
    if (fault == io::HttpParseError::timed_out)
        return {408, error(Errc::bad_input, "the request body was sent too slowly")};
    return bad_request("the request body is malformed");
}

HttpError quota_error(std::string message, const std::string& settings) {
    HttpError http_error{429, error(Errc::unavailable, Reason::busy, std::move(message),
                                    fmt::format("retry later, or raise {} in gateway.toml", settings))};
    http_error.retry_after_s = 1;
    return http_error;
}

bool RequestHandler::respond_error(const HttpError& http_error) {
    send_error(context_.http, id_, http_error);
    return true;
}

bool RequestHandler::respond_error(const Error& cause) { return respond_error(to_http_error(cause)); }

bool RequestHandler::respond_json(const view::Json& document, int status) {
    context_.http.respond(id_, {status, {{"Content-Type", "application/json"}}}, document.to_line());
    return true;
}

}  // namespace raftd::gateway
