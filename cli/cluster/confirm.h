// Asks before something is lost for good: every command that removes something calls refused() first. At a
// terminal it asks the user; elsewhere --yes is needed, and --dry-run only says what would happen. It doesn't
// ask when nothing would be lost.
#pragma once

#include <optional>
#include <string>

#include "cli/framework/flags.h"
#include "cli/local/discover.h"

namespace raftd::cli {

/// What is compared: clusters, or also whose folder it is.
enum class Scope : uint8_t { cluster, directory };
/// Fails if a variable names another cluster than the working folder's: the user forgot one of the two. What
/// the command line names is always meant. Errors: bad_input.
Result<void> check_unambiguous_target(const Context& context, const LocatedCluster& cluster,
                                      Scope scope = Scope::cluster);

/// Nothing: go on. Else the command ends here with this exit code; the reason has been printed. `loss`:
/// "remove about 193 MiB, LSN 1 to 2013"; empty: nothing is lost. `word`: what the user types at a terminal
/// to go on.
std::optional<ExitCode> confirm(const Context& context, const LocatedCluster& cluster,
                                const ConfirmOptions& confirm_options, const std::string& loss,
                                const std::string& expected = "y");

}  // namespace raftd::cli
