// Collects diagnostic files for a bug report in memory and writes them as a tar archive. Logs are limited to
// their last lines, and the total size is limited to kBundleBytesMax.
#pragma once

#include <string>
#include <vector>

#include "backup/tar.h"
#include "base/result.h"
#include "cli/local/local_member.h"

namespace raftd::cli {

inline constexpr uint64_t kBundleBytesMax = 64u << 20;

/// Returns the name of the top-level directory for the tar archive `file`, derived from the file name. The
/// directory keeps `tar xf` from overwriting the files of a cluster.
std::string bundle_dir_name(const std::string& file);

/// A size-limited set of diagnostic files for a bug report.
class Bundle {
public:
    struct Entry {
        std::string name, text;
    };
    /// Adds a file. `name` must not contain a directory. If the bundle would exceed kBundleBytesMax, lists
    /// the name in omitted() instead.
    void add(std::string name, std::string text);
    /// Adds a local member's settings, the tails of its logs, and the names and sizes of its data files.
    /// Never adds keys or the contents of data files, which hold the records.
    void add_member_files(const LocalMember& member);
    /// Adds the member's two newest black boxes, the recordings that a daemon writes when an internal check
    /// fails, and lists older ones in omitted(). They contain Raft events with the sizes of entries, but not
    /// their contents.
    void add_black_boxes(const LocalMember& member);

    const std::vector<Entry>& entries() const { return entries_; }
    /// Returns the names of the files that were left out because of the limits.
    const std::vector<std::string>& omitted() const { return omitted_; }
    /// Writes the files to `sink` as a tar archive with the top-level directory `dir` and the modification
    /// time `mtime_s`. Returns any error of the sink.
    Result<void> write(const backup::TarWriter::Sink& sink, uint64_t mtime_s, const std::string& dir) const;

private:
    /// Adds the end of the log of a member or gateway, from its files or from the journal.
    void add_log(const MemberProgram& program, const std::string& name);

    std::vector<Entry> entries_;
    std::vector<std::string> omitted_;
    uint64_t bytes_ = 0;
};

}  // namespace raftd::cli
