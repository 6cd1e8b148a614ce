// The individual checks of fsck_directory() (cli/fsck/check.h). Each examines one part of the data directory and
// adds its findings to the report.
#pragma once

#include "cli/fsck/check.h"
#include "snapshot/datadir/data_dir.h"
#include "wal/wal.h"

namespace raftd::cli {

/// The state shared by the checks of one data directory.
struct FsckRun {
    const FsckContext& context;
    FsckReport& report;
    std::optional<snapshot::Identity> identity{};
    std::optional<snapshot::CurrentManifest> current{};
    bool is_metadata_valid = false;             // identity, boots and manifest are intact and consistent
    std::optional<wal::Options> log_options{};  // set once the log has been recovered with these options
    std::optional<DurableEnd> durable_end{};

    /// Returns true if repair was requested and the metadata is valid, which makes repairs safe.
    bool can_repair() const { return context.repair && is_metadata_valid; }
    /// Returns the path of the file `name` in the data directory.
    std::string path(const std::string& name) const { return report.dir + "/" + name; }
    /// Adds a finding to the report. The returned reference is valid until the next finding is added.
    FsckFinding& add_finding(Severity severity, const char* part, std::string file, std::string message,
                             std::optional<uint64_t> offset = std::nullopt);
    /// Adds a finding for `error`. Takes the path and the offset from Error::file if it is set.
    FsckFinding& add_finding(Severity severity, const char* part, const Error& error);
    /// Adds a finding for a leftover file that remove_leftovers() may delete.
    void add_removable(const char* part, std::string file, std::string message);
    /// If can_repair(), deletes the removable files among the findings from index `first_finding` onward and
    /// syncs `dir`, which contains them.
    void remove_leftovers(size_t first_finding, const std::string& dir);
};

/// Checks identity.toml and the boots file, and sets `run.identity` and `run.durable_end`.
void fsck_identity(FsckRun& run);
/// Verifies the snapshot's archives, kept files and state file, and reports files that the manifest does not reference.
void fsck_snapshot(FsckRun& run);
/// Checks every segment of the write-ahead log, and makes repairs if run.can_repair().
void fsck_log(FsckRun& run);
/// Checks that the state store is readable and consistent with the log. Must run after fsck_log().
void fsck_state(FsckRun& run);
/// Verifies the runs of the key index, and compares them with the rows of the log. Must run after fsck_log().
void fsck_keys(FsckRun& run);

}  // namespace raftd::cli
