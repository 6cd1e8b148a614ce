// Turns the RAFTD_* environment variables into the settings of `raftctl run`. The variables for raftd.toml and
// gateway.toml are derived from the tables in conf/settings_table.h, and their values are validated by the parsers of
// those files. Changes nothing. docs/reference/operations.md lists the variables. Read cli/run/volume.h next.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "conf/gateway.h"
#include "state/trim_rules.h"

namespace raftd::cli {

/// Environment variables by name. No value is empty.
using Environment = std::map<std::string, std::string>;

/// Returns this process's RAFTD_* variables, except for those that Kubernetes derives from the name of a service.
Environment read_environment();

/// The complete and consistent settings of one member.
struct RunSettings {
    conf::MemberSpec self;                          // without an ID
    std::vector<conf::MemberSpec> initial_members;  // empty for a cluster of one that accepts no joins
    std::string cluster_name;
    std::optional<ClusterId> cluster_id;
    std::optional<ClusterId> recover_from;  // set only if RAFTD_RECOVER names this member
    std::optional<ClusterId> abandoned;     // the same ID, set only if RAFTD_RECOVER names another member
    /// The member that RAFTD_RECOVER names. `peer` is its default address, or empty if it is an initial member.
    std::optional<conf::MemberSpec> survivor;
    std::string restore_from;          // an S3 location or an absolute path; empty if a new cluster starts empty
    std::string restore_to;            // the value of `snapshot restore --to`; empty restores everything
    std::string restore_unless_saved;  // the value of `snapshot restore --unless-saved`, or empty
    state::RetentionPolicy initial_retention;  // applies only if a new cluster starts empty
    conf::NodeSettings node;
    conf::GatewaySettings gateway;
    std::string node_toml, gateway_toml;
    std::vector<std::string> warnings;
};

/// Returns the settings of the member that runs in `cluster_dir` on the machine called `host_name`. Fails with
/// bad_input, and names the variable, if a value is invalid or contradicts another.
Result<RunSettings> parse_environment(Environment environment, const std::string& host_name,
                                      const std::string& cluster_dir);

}  // namespace raftd::cli
