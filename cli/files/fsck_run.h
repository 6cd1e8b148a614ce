// The parts of fsck_directory() (cli/files/fsck_check.h): each looks at one folder and adds what it finds.
#pragma once

#include "cli/files/fsck_check.h"
#include "snapshot/datadir/data_dir.h"
#include "wal/wal.h"

namespace raftd::cli {

struct FsckRun {
    const FsckContext& context;
    FsckReport& report;
    std::optional<snapshot::Identity> identity;
    std::optional<snapshot::CurrentManifest> current;
    bool is_metadata_valid =
        false;  // identity, boots and manifest are good and agree: only then anything is repaired
    std::optional<wal::Options> log_options;  // the log can be walked with these
    std::optional<DurableEnd> durable_end{};

    bool can_repair() const { return context.repair && is_metadata_valid; }
    std::string path(const std::string& name) const { return report.dir + "/" + name; }
    FsckFinding& add_finding(Severity weight, const char* part, std::string file, std::string message,
                             std::optional<uint64_t> offset = std::nullopt);
    /// Adds a finding for `error`. Takes the path and the offset from Error::file if it is set.
    FsckFinding& add_finding(Severity weight, const char* part, const Error& error);
    /// Adds a leftover file that remove() may delete.
    void add_removable(const char* part, std::string file, std::string message);
    /// With --repair, deletes the removable files among the findings from index `first_find` on.
    void remove_leftovers(size_t first_finding, const std::string& dir);
};

void fsck_identity(FsckRun& run);
void fsck_snapshot(FsckRun& run);
void fsck_log(FsckRun& run);
void fsck_state(FsckRun& run);

}  // namespace raftd::cli
