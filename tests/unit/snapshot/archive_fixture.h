// A fixture that writes logs to archives in an in-memory file system.
#pragma once

#include <gtest/gtest.h>

#include "snapshot/archive_reader.h"
#include "tests/support/archive_log.h"
#include "tests/support/faulty_files.h"

namespace raftd::snapshot {

class Archive : public ::testing::Test {
protected:
    Archive() { files.create_dir("/s"); }

    /// Archives the entire log, passing `entries_per_add` entries to the writer at a time.
    ArchiveInfo write(const ArchiveLog& log, int level = 1, size_t entries_per_add = 5) {
        ArchiveWriter writer("/s", log.before, level);
        for (size_t at = 0; at < log.end_offsets.size();) {
            const uint64_t from = at == 0 ? 0 : log.end_offsets[at - 1];
            at = std::min(at + entries_per_add, log.end_offsets.size());
            auto added = writer.add(files, log.view().subspan(from, log.end_offsets[at - 1] - from));
            EXPECT_TRUE(added) << added.error().message;
        }
        auto info = writer.finish(files);
        EXPECT_TRUE(info) << info.error().message;
        return *info;
    }
    std::string path(const ArchiveInfo& info) const { return "/s/" + info.name(); }
    Result<ArchiveInfo> verify(const std::string& content, const std::string& name) {
        files.put("/s/" + name, content);
        return verify_archive(files, "/s", name);
    }

    fakes::FaultyFiles files;
};

inline ArchiveLog long_log(uint64_t entries, uint64_t bytes_each, uint64_t seed = 7) {
    ArchiveLog log({Index{1000}, Term{2}, 42, Lsn{500}, LogTime{1000}});
    Random random(seed);
    log.add_random(random, entries, bytes_each);
    return log;
}

}  // namespace raftd::snapshot
