// A non-blocking request that checks whether a gateway responds. The server's certificate is not verified: it may come
// from any certificate authority, and the request carries no credentials.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "raftd/instant.h"

namespace raftd::io::asio {

/// One health check of a gateway, driven by calls to poll().
class HealthProbe {
public:
    /// Prepares a request to `address` (HOST:PORT).
    HealthProbe(const std::string& address, bool uses_tls);
    ~HealthProbe();
    HealthProbe(const HealthProbe&) = delete;
    HealthProbe& operator=(const HealthProbe&) = delete;

    /// Advances the request without blocking. Returns std::nullopt while it is in flight, an empty string if
    /// the gateway is healthy, and otherwise the reason for the failure. The caller enforces the timeout and
    /// must not call poll() again after it has returned a result.
    std::optional<std::string> poll();
    /// Returns how long to wait for a result if the gateway itself has `timeout` to respond. The time depends on the
    /// round trip, so call this after each poll().
    Duration patience(Duration timeout) const;
    /// Returns the values of the header `name` in the response of a healthy gateway. Call this after poll() has
    /// returned a result.
    std::vector<std::string> headers(const std::string& name) const;

private:
    struct Request;
    std::unique_ptr<Request> request_;
    std::string response_;
};

}  // namespace raftd::io::asio
