// Who may come in, and for what. On loopback everybody may do everything, except pages from elsewhere: a
// browser runs their scripts, and these can reach this machine, too. Their requests name the page's host, or
// the page as their origin. With TLS, a visitor is known by a client's certificate or by a token.
#pragma once

#include <span>

#include "conf/tokens.h"
#include "gateway/api/routes.h"
#include "io/http.h"

namespace raftd::gateway {

/// Without TLS. `hosts`: names by which a proxy may ask, besides those of this machine. Nothing: it may come
/// in.
std::optional<HttpError> check_host_and_origin(const io::HttpRequest& request,
                                               std::span<const std::string> hosts,
                                               std::span<const std::string> origins = {});
/// Returns true if pages of `origin` may send requests and read the responses. That is the case if the origin
/// is in `origins` or its host is in `hosts`.
bool is_allowed_origin(std::string_view origin, std::span<const std::string> hosts,
                       std::span<const std::string> origins);

struct AuthConfig {
    Principal self;  // the gate: members know no visitor, and do what the gate's own certificate allows
    Result<conf::Tokens> tokens = conf::Tokens();  // an error: they can't be read, and let in nobody
};
/// With TLS. Nothing: it may make that call, whose rights are filled in. `token`: by which it came in; empty:
/// by its certificate, or the call is open to everybody.
std::optional<HttpError> authorize(const AuthConfig& auth, const io::HttpRequest& request,
                                   ParsedRequest& parsed, conf::Token& token);

/// Returns `text` with A to Z converted to lower case.
std::string to_lower(std::string_view text);

/// Path and query of a target that may name its host, too: `http://HOST/PATH`, as a proxy is asked.
std::string_view strip_authority(std::string_view target);

}  // namespace raftd::gateway
