// Loads the client certificate with which raftctl authenticates to members. The certificate is process-wide
// state, because each process runs only one command.
#pragma once

#include <memory>

#include "base/result.h"
#include "cli/framework/command.h"
#include "io/asio/tls.h"

namespace raftd::cli {

/// Loads the files that client_tls_files() names from the first of these directories: --credentials,
/// $RAFTCTL_CREDENTIALS, and tls/ in `cluster_dir` (which may be empty). With -v, prints which was used.
///
/// Returns the directory, or an empty string if there is none and TLS is not used. Fails if the files are
/// unreadable or invalid.
Result<std::string> load_credentials(const Context& context, const std::string& cluster_dir);
/// Returns true if --credentials or $RAFTCTL_CREDENTIALS selects the certificate.
bool has_explicit_credentials(const Context& context);
/// Returns the keys loaded by the last call to load_credentials(), or null if there are none. Reloads them if their
/// files have changed.
const std::shared_ptr<const io::asio::TlsKeys>& current_credentials();

}  // namespace raftd::cli
