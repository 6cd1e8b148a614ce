// The parts of fsck_directory() (cli/files/fsck_check.h): each looks at one folder and adds what it finds.
#pragma once

#include "cli/files/fsck_check.h"
#include "snapshot/data_dir.h"
#include "wal/wal.h"

namespace raftd::cli {

struct FsckRun {
    const FsckTools& tools;
    FsckReport& report;
    std::optional<snapshot::Identity> identity;
    std::optional<snapshot::Current> current;
    bool whole = false;  // identity, boots and manifest are good and agree: only then anything is repaired
    std::optional<wal::Options> log;  // the log can be walked with these
    std::optional<DurableEnd> durable_end{};

    bool repairs() const { return tools.repair && whole; }
    std::string path(const std::string& name) const { return report.dir + "/" + name; }
    Find& add(Weight weight, const char* part, std::string file, std::string what,
              std::optional<uint64_t> offset = std::nullopt);
    /// Adds a finding for `error`. Takes the path and the offset from Error::file if it is set.
    Find& add(Weight weight, const char* part, const Error& error);
    /// Adds a leftover file that remove() may delete.
    void add_removable(const char* part, std::string file, std::string what);
    /// With --repair, deletes the removable files among the findings from index `first_find` on.
    void remove(size_t first_find, const std::string& folder);
};

void fsck_identity(FsckRun& run);
void fsck_snapshot(FsckRun& run);
void fsck_log(FsckRun& run);
void fsck_state(FsckRun& run);

}  // namespace raftd::cli
