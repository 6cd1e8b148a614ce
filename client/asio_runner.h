// Runs a session over the real network on the caller's thread. The one place of the client that knows
// lib/io/asio.
#pragma once

#include <memory>

#include "client/runner.h"
#include "io/asio/tls.h"

namespace raftd::client {

/// `tls`: the certificate that this client shows; none: in the clear. `connect_timeout`: of TCP and TLS
/// together.
std::unique_ptr<Runner> make_asio_runner(std::shared_ptr<const io::asio::TlsKeys> tls = nullptr,
                                         Duration connect_timeout = seconds(3));

}  // namespace raftd::client
