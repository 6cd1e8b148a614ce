// Who may come in, and for what. On loopback everybody may do everything, except pages from elsewhere: a
// browser runs their scripts, and these can reach this machine, too. Their requests name the page's host, or
// the page as their origin. With TLS, a visitor is known by a client's certificate or by a token.
#pragma once

#include <span>

#include "conf/tokens.h"
#include "gate/routes.h"
#include "io/http.h"

namespace raftd::gate {

/// Without TLS. `hosts`: names by which a proxy may ask, besides those of this machine. Nothing: it may come
/// in.
std::optional<Problem> refusal_at_entrance(const io::HttpRequest& request, std::span<const std::string> hosts,
                                           std::span<const std::string> origins = {});
/// Returns true if pages of `origin` may send requests and read the responses. That is the case if the origin
/// is in `origins` or its host is in `hosts`.
bool is_allowed_origin(std::string_view origin, std::span<const std::string> hosts,
                       std::span<const std::string> origins);

struct Guard {
    Certified own;  // the gate: members know no visitor, and do what the gate's own certificate allows
    Result<conf::Tokens> tokens = conf::Tokens();  // an error: they can't be read, and let in nobody
};
/// With TLS. Nothing: it may make that call, whose rights are filled in. `token`: by which it came in; empty:
/// by its certificate, or the call is open to everybody.
std::optional<Problem> refusal_of_visitor(const Guard& guard, const io::HttpRequest& request, Call& call,
                                          conf::Token& token);

/// Returns `text` with A to Z converted to lower case.
std::string in_lower_case(std::string_view text);

/// Path and query of a target that may name its host, too: `http://HOST/PATH`, as a proxy is asked.
std::string_view path_of(std::string_view target);

}  // namespace raftd::gate
