// The jobs that Compaction runs on WorkQueue::compact. A job owns all the data that it accesses and performs
// blocking I/O. See also snapshot/archive.h.
#pragma once

#include "daemon/storage/compaction.h"
#include "snapshot/archive_reader.h"

namespace raftd::daemon {

/// Writes entries to archive files, ending each archive at the same boundary as the replicated state does.
struct Compaction::ArchiveBuilder {
    ArchiveBuilder(std::string directory, const ArchiveLimits& limit, const LogPoint& begin)
        : dir(std::move(directory)), bounds(limit, begin), at(begin) {}

    std::string dir;
    ArchiveBounds bounds;
    LogPoint at;    // after the last entry added
    int level = 0;  // zstd level for the next archive
    bool has_row_times = false;
    std::optional<snapshot::ArchiveWriter> writer;

    /// Writes the encoded `entries` and adds each archive that they complete to `finished`.
    Result<void> add(io::Files& files, ByteView entries, std::vector<snapshot::ArchiveInfo>& finished) {
        EntryCursor cursor(entries);
        uint64_t from = 0;
        while (const EntryHeader* header = cursor.next()) {
            LogPoint before = std::exchange(at, point_after(*header));
            if (!writer) writer.emplace(dir, before, level);
            if (!bounds.add(*header, cursor.body(), at)) continue;
            bounds.drop_below(bounds.open_first());
            TRY_VOID(writer->add(files, entries.subspan(from, cursor.offset() - from)));
            if (has_row_times) writer->enable_row_times();
            TRY(info, writer->finish(files));
            finished.push_back(info);
            writer.reset();
            from = cursor.offset();
        }
        if (from == entries.size()) return {};
        return writer->add(files, entries.subspan(from));
    }
};

/// Archives a part of the log, commits a manifest, or only deletes superseded files.
struct Compaction::Job {
    // For archiving:
    std::unique_ptr<ArchiveBuilder> builder;
    std::vector<Slice> entries;
    uint64_t log_bytes = 0;
    std::vector<snapshot::ArchiveInfo> new_archives;
    // For committing:
    std::optional<snapshot::SnapshotManifest> manifest;
    bool is_disk_full = false;                        // allows deleting trimmed archives before the manifest is written
    bool is_adoption = false;                         // see Compaction::adopt_kept_files()
    std::vector<snapshot::ArchiveInfo> sources;       // the archives and kept files that `manifest` omits
    std::vector<snapshot::ArchiveInfo> new_kept;      // the kept files that only `manifest` lists
    snapshot::KeptTopics kept_topics;                 // taken from the applied state
    std::optional<snapshot::ArchiveInfo> unreadable;  // set if the job failed because of this file in `new_kept`
    // For all jobs:
    std::string dir;
    std::vector<std::string> superseded;  // deleted after a commit, or before archiving

    std::optional<Error> error;

    /// Deletes `file` after the commit, provided that the manifest's kept files have its live batches.
    void drop(const snapshot::ArchiveInfo& file) {
        sources.push_back(file);
        superseded.push_back(file.name());
    }

    void run(io::Files& files) noexcept {
        Result<void> result = builder ? archive(files) : commit(files);
        if (!result) error = result.error();
        // Delete the partial archive. On a full disk, the retry or a trim needs the space.
        if (!result && builder) (void)files.remove(builder->dir + "/" + snapshot::ArchiveWriter::kTempName);
    }
    Result<void> archive(io::Files& files) {
        remove_superseded(files);
        for (const Slice& slice : entries) TRY_VOID(builder->add(files, slice.view(), new_archives));
        return {};
    }
    /// Verifies the checksums of a kept file, which may have been waiting for its snapshot for a long time.
    Result<void> check_frames(io::Files& files, const snapshot::ArchiveInfo& file) const {
        TRY(reader, snapshot::ArchiveReader::open(files, dir, file));
        for (size_t frame = 0; frame < reader.frames().size(); ++frame) TRY_VOID(reader.read_compressed_frame(frame));
        TRY_VOID(reader.verify_topic_rows());
        return {};
    }
    /// Verifies that the manifest loses no live batch. The leader's word is not enough, because its copy may be wrong.
    Result<void> check_replacements(io::Files& files) {
        for (const snapshot::ArchiveInfo& file : new_kept)
            if (const Result<void> intact = check_frames(files, file); !intact) {
                unreadable = file;
                return intact;
            }
        for (const snapshot::ArchiveInfo& source : sources)
            TRY_VOID(check_replacement(files, dir, source, manifest->kept, kept_topics));
        return {};
    }
    /// Publishes the manifest, if there is one, and then deletes the superseded files.
    Result<void> commit(io::Files& files) {
        TRY_VOID(check_replacements(files));
        if (is_adoption) snapshot::update_archive_sizes(files, dir, *manifest);  // the source's sizes may differ
        Result<void> result = manifest ? snapshot::publish(files, dir, *manifest) : Result<void>();
        if (!result && is_disk_full) {
            // Without any free space, only the trimmed archives can make room for the manifest. The current snapshot's
            // kept files have their live batches, and if the member crashes now, it repeats the pruning when it applies
            // the trim.
            for (const std::string& name : superseded)
                if (snapshot::is_archive_name(name)) (void)files.remove(dir + "/" + name);
            result = snapshot::publish(files, dir, *manifest);
        }
        TRY_VOID(result);
        remove_superseded(files);
        return {};
    }
    /// Deletes the superseded files. Errors are ignored, because a leftover file only wastes space until the
    /// next startup.
    void remove_superseded(io::Files& files) const {
        for (const std::string& name : superseded) (void)files.remove(dir + "/" + name);
    }
};

}  // namespace raftd::daemon
