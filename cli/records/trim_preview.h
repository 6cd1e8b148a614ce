// Previews the records that a trim, a retention policy or the release of a hold would remove, for a
// confirmation prompt. The preview does not account for records that are appended afterwards.
#pragma once

#include <string>

#include "cli/cluster/confirm.h"
#include "cli/cluster/connect.h"

namespace raftd::cli {

/// Returns the log sequence number (LSN) of the first record that `policy` would retain, or the LSN after the
/// last record if the policy would retain none. Earlier records in the same archive remain for as long as
/// that record does.
Result<Lsn> first_retained_lsn(client::Client& client, const client::RetentionPolicy& policy);

/// A trim whose effect preview_trim() describes.
struct ProposedTrim {
    Lsn before{};                   // remove the records before this LSN, as far as holds allow
    std::string released_cursor{};  // if set, count only the records that this cursor's hold retains
    Lsn checkpoint{};               // the LSN of a checkpoint that will exist by the time of the trim
};
/// Returns a description of the records that `trim` would remove, such as "remove about 193 MiB, LSN 1 to
/// 2013", or an empty string if no record would be removed.
Result<std::string> preview_trim(client::Client& client, const ProposedTrim& trim);

/// Asks the user to confirm `loss`, the result of preview_trim(). Returns std::nullopt if the command may
/// proceed, and otherwise its exit code. If the preview failed, prints the error, except that a `denied`
/// error outside a dry run is left for the operation itself to report.
std::optional<ExitCode> confirm(const Context& context, const ClusterConnection& connection,
                                const ConfirmOptions& confirm_options, const Result<std::string>& loss);

}  // namespace raftd::cli
