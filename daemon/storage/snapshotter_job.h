// The job that Snapshotter runs on WorkQueue::snapshot. A job owns all the data that it accesses and performs
// blocking I/O.
//
// See also snapshot/archive.h.
#pragma once

#include "daemon/storage/snapshotter.h"

namespace raftd::daemon {

/// Writes entries to archive files, ending each archive at the same boundary as the replicated state does.
struct Snapshotter::ArchiveBuilder {
    ArchiveBuilder(std::string directory, const state::ArchiveLimits& limit, const LogPoint& begin)
        : dir(std::move(directory)), bounds(limit, begin), at(begin) {}

    std::string dir;
    state::ArchiveBounds bounds;
    LogPoint at;    // after the last entry added
    int level = 0;  // zstd level for the next archive
    std::optional<snapshot::ArchiveWriter> writer;

    /// Writes the encoded `entries` and adds each archive that they complete to `finished`.
    Result<void> add(io::Files& files, ByteView entries, std::vector<snapshot::ArchiveInfo>& finished) {
        EntryCursor cursor(entries);
        uint64_t from = 0;
        while (const EntryHeader* header = cursor.next()) {
            LogPoint before = std::exchange(at, point_after(*header));
            if (!writer) writer.emplace(dir, before, level);
            if (!bounds.add(*header, cursor.body(), at)) continue;

            // This entry ends the archive. Only the bounds of the open archive are needed from here on.
            bounds.drop_below(bounds.open_first());
            TRY_VOID(writer->add(files, entries.subspan(from, cursor.offset() - from)));
            TRY(info, writer->finish(files));
            finished.push_back(info);
            writer.reset();
            from = cursor.offset();
        }

        // The remaining entries belong to an archive that stays open.
        if (from == entries.size()) return {};
        return writer->add(files, entries.subspan(from));
    }
};

/// Runs a garbage collection, archives a part of the log, or does both in that order.
struct Snapshotter::Job {
    std::optional<SnapshotFiles::GarbageCollection> collection;
    std::unique_ptr<ArchiveBuilder> builder;  // null if the job only collects garbage
    std::vector<Slice> entries;
    uint64_t log_bytes = 0;
    std::vector<snapshot::ArchiveInfo> new_archives;
    std::optional<Error> error;

    void run(io::Files& files) noexcept {
        if (collection) collection->run(files);
        if (!builder) return;

        const Result<void> result = archive(files);
        if (result) return;
        error = result.error();
        // Delete the partial archive. On a full disk, the retry or a trim needs the space.
        (void)remove_temporary_file(files, builder->dir + "/" + snapshot::ArchiveWriter::kTempName);
    }
    Result<void> archive(io::Files& files) {
        for (const Slice& slice : entries) TRY_VOID(builder->add(files, slice.view(), new_archives));
        return {};
    }
};

}  // namespace raftd::daemon
