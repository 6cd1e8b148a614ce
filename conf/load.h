// Parses and renders MEMBER/raftd.toml (the settings of one member) and cluster.toml (the desired membership).
// Errors give the file, line, column and expected form. These functions never modify a file.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "conf/settings.h"

namespace raftd::conf {

/// One error found in a configuration file.
struct Problem {
    std::string location;  // "raftd.toml:12:3", or only the path
    std::string message;   // "raft.heartbeat_interval: ..."
    std::string hint;      // may be empty
};

/// Parses the contents of a raftd.toml, using defaults for omitted settings, and adds each error to
/// `problems` in line order. Relative directories are resolved against the directory of `path`. If
/// `explicit_keys` is not null, it receives the names of the settings that appear in the file.
NodeSettings parse_node_settings(std::string_view text, const std::string& path, std::vector<Problem>& problems,
                                 std::vector<std::string>* explicit_keys = nullptr);
/// Parses the contents of a cluster.toml, and adds each error to `problems` in line order. `path` is used
/// only in error locations.
ClusterSpec parse_cluster_spec(std::string_view text, const std::string& path, std::vector<Problem>& problems);

/// Reads and parses a raftd.toml. Returns the error of read_text_file() if the file cannot be read, and
/// Errc::bad_input with the first problem if the file is invalid.
Result<NodeSettings> load_node_settings(const std::string& path);
/// Reads and parses a cluster.toml. Returns the error of read_text_file() if the file cannot be read, and
/// Errc::bad_input with the first problem if the file is invalid.
Result<ClusterSpec> load_complete_cluster_spec(const std::string& path);
/// Like load_complete_cluster_spec(), but omits each invalid block whose member is not known to be in the cluster, and
/// adds a problem for that block to `warnings` if `warnings` is not null. The result must not be used to change the
/// membership or to rewrite the file.
Result<ClusterSpec> load_cluster_spec(const std::string& path, std::vector<Problem>* warnings = nullptr);
/// Fails with Errc::bad_input if the cluster.toml at `path` is valid TOML, but `format` or `[cluster]` is invalid.
/// Returns the error of read_text_file() if the file cannot be read.
Result<void> check_cluster_section(const std::string& path);
/// Returns true if `path` names an inherited descriptor, such as /dev/stdin or the shell's `<(command)`.
bool is_own_descriptor(const std::string& path);
/// Returns the contents of a small file, such as settings, a certificate or tokens. Fails with
/// Errc::not_found, Errc::denied or Errc::io if the file cannot be read, and with Errc::bad_input if it
/// exceeds 16 MiB or is UTF-16. Omits a byte order mark of UTF-8. Refuses pipes and devices, except /dev/null and
/// paths that satisfy is_own_descriptor().
Result<std::string> read_text_file(const std::string& path);
/// Returns an Errc::bad_input error that describes the first problem and counts the rest. `problems` must not
/// be empty.
Error problems_to_error(const std::vector<Problem>& problems);

/// Resolves `path` against the directory that contains `file`, and returns a normalized absolute path.
std::string resolve_relative_to_file(const std::string& file, const std::string& path);

/// Returns the text of a raftd.toml for `settings`. Settings that have their default value are commented out.
std::string render_node_toml(const NodeSettings& settings);
/// Returns the text of a cluster.toml for `spec`.
std::string render_cluster_toml(const ClusterSpec& spec);

/// Returns the member of `spec` called `name`, or nullptr if there is none.
const MemberSpec* find_member(const ClusterSpec& spec, std::string_view name);

}  // namespace raftd::conf
