// The Runner for the real network. This is the only part of the client that depends on lib/io/asio.
#pragma once

#include <memory>

#include "client/runner.h"
#include "io/asio/tls.h"

namespace raftd::client {

/// Creates a Runner that uses real sockets on the caller's thread. `tls` holds the client's certificate; if
/// it is null, connections are not encrypted. `connect_timeout` covers the TCP and TLS handshakes together.
std::unique_ptr<Runner> make_asio_runner(std::shared_ptr<const io::asio::TlsKeys> tls = nullptr,
                                         Duration connect_timeout = seconds(3));

/// Creates a client on the real network like Client::open(), but accepts all settings of a session. Fails with
/// `bad_input` if there is no endpoint, an endpoint is not a valid address or the send window is zero. Also fails if
/// the files in `options.tls_dir` cannot be loaded.
Result<Client> open_client(SessionOptions options);

}  // namespace raftd::client
