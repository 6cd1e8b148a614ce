// The files of a bug report, gathered in memory and written as one tar. Bounded: only the ends of logs, and a
// limit for all of it.
#pragma once

#include <string>
#include <vector>

#include "base/result.h"
#include "cli/local/local_member.h"
#include "snapshot/backup/tar.h"

namespace raftd::cli {

inline constexpr uint64_t kBundleBytesMax = 64u << 20;

/// The folder in the tar `file`, named like it: among the files of a cluster, `tar xf` must replace none.
std::string bundle_dir_name(const std::string& file);

class Bundle {
public:
    struct Entry {
        std::string name, text;
    };
    /// `name`: without a folder. What would exceed the bound is left out, and named in omitted().
    void add(std::string name, std::string text);
    /// What surrounds a member of this machine: settings, ends of logs, names and sizes of its data files.
    /// Nothing from inside its data directory, where the records are, and no key.
    void add_member_files(const LocalMember& member);
    /// What it wrote when a check failed: events of the core, with the sizes of entries, but not their bytes.
    void add_black_boxes(const LocalMember& member);

    const std::vector<Entry>& entries() const { return entries_; }
    const std::vector<std::string>& omitted() const { return omitted_; }
    /// As a tar of one folder; its files have this modification time. Errors: the sink's.
    Result<void> write(const snapshot::TarWriter::Sink& sink, uint64_t mtime_s, const std::string& dir) const;

private:
    /// Adds the end of the log of a member or gateway, from its files or from the journal.
    void add_log(const LocalMember& process, const std::string& name);

    std::vector<Entry> entries_;
    std::vector<std::string> omitted_;
    uint64_t bytes_ = 0;
};

}  // namespace raftd::cli
