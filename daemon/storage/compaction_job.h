// What daemon/storage/compaction.cpp gives to Lane::compact: a piece of the log to be archived, or a manifest
// to be put in force and the files that go then. A job owns all that it touches, and blocks. Read next:
// snapshot/archive.h.
#pragma once

#include "daemon/storage/compaction.h"

namespace raftd::daemon {

/// Archives what it is given, and ends each archive where the replicated state counts its end.
struct Compaction::ArchiveBuilder {
    ArchiveBuilder(std::string directory, const ArchiveLimits& limit, const LogPoint& begin)
        : dir(std::move(directory)), bounds(limit, begin), at(begin) {}

    std::string dir;
    ArchiveBounds bounds;
    LogPoint at;    // after the last entry taken
    int level = 0;  // zstd's, for the next archive that is begun
    std::optional<snapshot::ArchiveWriter> writer;

    Result<void> add(io::Files& files, ByteView entries, std::vector<snapshot::ArchiveInfo>& finished) {
        EntryCursor cursor(entries);
        uint64_t from = 0;
        while (const EntryHeader* header = cursor.next()) {
            LogPoint before = std::exchange(at, point_after(*header));
            if (!writer) writer.emplace(dir, before, level);
            if (!bounds.add(*header, cursor.body(), at)) continue;
            TRY_VOID(writer->add(files, entries.subspan(from, cursor.offset() - from)));
            TRY(info, writer->finish(files));
            finished.push_back(info);
            writer.reset();
            from = cursor.offset();
        }
        if (from == entries.size()) return {};
        return writer->add(files, entries.subspan(from));
    }
};

struct Compaction::Job {
    // archive
    std::unique_ptr<ArchiveBuilder> builder;
    std::vector<Slice> entries;
    uint64_t log_bytes = 0;
    std::vector<snapshot::ArchiveInfo> new_archives;
    // commit
    std::optional<snapshot::SnapshotManifest> manifest;
    bool is_prune = false;      // the snapshot in force, without what was trimmed
    bool is_disk_full = false;  // then trimmed archives may be removed before the manifest is written
    // either, or nothing else
    std::string dir;
    std::vector<std::string> superseded;  // are removed: once the manifest is in force, or else first

    std::optional<Error> error;

    void run(io::Files& files) noexcept {
        Result<void> result = builder ? archive(files) : commit(files);
        if (!result) error = result.error();
        // On a full disk what was begun would take the room that the next try needs, or a trim.
        if (!result && builder) (void)files.remove(builder->dir + "/" + snapshot::ArchiveWriter::kTempName);
    }
    Result<void> archive(io::Files& files) {
        remove_superseded(files);
        for (const Slice& slice : entries) TRY_VOID(builder->add(files, slice.view(), new_archives));
        return {};
    }
    Result<void> commit(io::Files& files) {
        Result<void> result = manifest ? snapshot::publish(files, dir, *manifest) : Result<void>();
        if (!result && is_disk_full) {
            // Without any free space, only the trimmed archives can make room for the manifest. No reader
            // needs them, and if the member crashes now, it repeats the release when it applies the trim.
            for (const std::string& name : superseded)
                if (snapshot::is_archive_name(name)) (void)files.remove(dir + "/" + name);
            result = snapshot::publish(files, dir, *manifest);
        }
        TRY_VOID(result);
        remove_superseded(files);
        return {};
    }
    /// What can't be removed here takes space until the next start, and does no other harm.
    void remove_superseded(io::Files& files) const {
        for (const std::string& name : superseded) (void)files.remove(dir + "/" + name);
    }
};

}  // namespace raftd::daemon
