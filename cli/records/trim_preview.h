// Which records a trim, a bound or the end of a hold would remove, worded for a question. The cluster is
// asked beforehand, so records that are appended meanwhile don't count.
#pragma once

#include <string>

#include "cli/cluster/confirm.h"
#include "cli/cluster/connect.h"

namespace raftd::cli {

/// The first record that `bounds` keep. Records in the same archive stay as long as it does.
Result<Lsn> first_retained_lsn(client::Client& client, const client::RetentionPolicy& policy);

struct ProposedTrim {
    Lsn before{};
    std::string released_cursor{};  // a cursor whose hold ends: only what that kept is counted
    Lsn checkpoint{};               // one that will be there by then
};
/// "remove about 193 MiB, LSN 1 to 2013"; empty: every record stays.
Result<std::string> preview_trim(client::Client& client, const ProposedTrim& trim);

/// As refused() of confirm.h, also if `loss` couldn't be found out.
std::optional<ExitCode> confirm(const Context& context, const ClusterConnection& connection,
                                const ConfirmOptions& confirm_options, const Result<std::string>& loss);

}  // namespace raftd::cli
