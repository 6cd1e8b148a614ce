// Authenticates and authorizes HTTP requests.
//
// With TLS, a caller authenticates with a client certificate or a bearer token. Without TLS, the gateway
// grants all permissions to the local users that it admits, or to everyone on a trusted network. Scripts on other
// websites can reach both through a browser, so the gateway checks the Host header (against DNS rebinding) and the
// Origin header (against cross-site request forgery).
#pragma once

#include <span>

#include "conf/gateway.h"
#include "gateway/api/routes.h"
#include "gateway/backend/auth_config.h"
#include "io/http.h"

namespace raftd::gateway {

/// Checks the Host and Origin headers of a request to a gateway without TLS. Accepts loopback names and
/// `settings.hosts` and, with the unencrypted exposure, IP addresses, names without a dot and `settings.own_hosts`.
/// Returns std::nullopt if the request is allowed, and an error with status 400, 403 or 421 otherwise.
std::optional<HttpError> check_host_and_origin(const io::HttpRequest& request, const conf::GatewaySettings& settings);
/// Returns true if `origin` is in `origins`, so that its pages may send cross-origin requests and read the responses.
bool is_allowed_origin(std::string_view origin, std::span<const std::string> origins);

/// Authenticates the caller of a gateway that uses TLS, and checks that both the caller and the gateway have
/// the permission that the route requires. Returns an error if the request is rejected. Otherwise returns
/// std::nullopt and fills in parsed.caller and parsed.credential_id. A public route needs no authentication and gets no
/// permissions. The status is 503 if the gateway cannot tell yet whether a token that it received at `arrived_at` is
/// valid. The same holds for a certificate, except on /metrics, whose handler checks the members' revocations.
std::optional<HttpError> authorize(const AuthConfig& auth, const io::HttpRequest& request, ParsedRequest& parsed,
                                   Instant arrived_at = {});
/// Checks that `item.caller` may make the append `item`, which is a part of an authorized POST /v1/appends. Returns an
/// error with status 403 if it may not.
std::optional<HttpError> authorize_item(const ParsedRequest& item);
/// Returns true if a gateway that is cut off from the leader may authorize the request with its last known tokens. That
/// is the case for status, metrics and stale reads.
bool allows_stale_tokens(const ParsedRequest& parsed);

/// Returns the path and query of a request target. Removes the scheme and host from a target in absolute form
/// (`http://HOST/PATH`), which clients send to proxies.
std::string_view strip_authority(std::string_view target);

}  // namespace raftd::gateway
