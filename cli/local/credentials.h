// The client certificate that this process shows to members; it was found with the cluster. One for the whole
// process, like interrupted(), since a process runs one command.
#pragma once

#include <memory>

#include "base/result.h"
#include "cli/framework/command.h"
#include "io/asio/tls.h"

namespace raftd::cli {

/// First hit wins, and -v says which: --credentials DIR, $RAFTCTL_CREDENTIALS, `tls` beside cluster.toml
/// (`folder`; empty: none was found). The folder has client.pem, client.key and members-ca.pem. None: no TLS.
/// Returns the folder. Errors: those of the files.
Result<std::string> load_credentials(const Context& context, const std::string& cluster_dir);
/// What was taken; nullptr: none.
const std::shared_ptr<const io::asio::TlsKeys>& current_credentials();

}  // namespace raftd::cli
