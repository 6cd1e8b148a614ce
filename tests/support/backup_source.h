// Builds a deterministic log with every kind of entry that the replicated state handles, a snapshot of that
// log, and a backup of the snapshot.
#pragma once

#include <gtest/gtest.h>

#include <map>

#include "backup/backup_reader.h"
#include "base/uuid.h"
#include "snapshot/cleaning_round.h"
#include "snapshot/datadir/cluster_config.h"
#include "snapshot/datadir/data_dir.h"
#include "state/state.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"

namespace raftd::snapshot {

inline Genesis source_genesis() {
    Genesis manifest;
    manifest.cluster_id = {0xaa, 0xbb};
    manifest.cluster_name = "demo";
    manifest.min_members = 2;
    for (uint64_t id = 1; id <= 3; ++id)
        manifest.members.push_back({NodeId{id}, "n" + std::to_string(id), "h:710" + std::to_string(id),
                                    "h:720" + std::to_string(id), genesis_incarnation(manifest.cluster_id, NodeId{id}),
                                    false, 0});
    return manifest;
}

struct BackupSource {
    struct Record {
        std::string text;
        uint64_t timestamp_ms = 0;
    };
    state::StateLimits limits;
    Genesis genesis = source_genesis();
    state::State state{limits, genesis_point(genesis), kFirstFeatureLevel, genesis_config(genesis)};
    daemon::StateLog log;
    std::vector<std::byte> entries;
    std::vector<LogPoint> archive_ends;
    std::map<uint64_t, Record> records;  // by LSN
    std::vector<uint64_t> batch_ends;    // the last LSN of each batch
    std::function<void()> on_applied = [] {};

    /// Builds `rounds` rounds of about 13 entries each, followed by an archive boundary.
    explicit BackupSource(uint64_t rounds = 6, uint64_t marks_max = state::ArchiveLimits{}.marks_max)
        : limits{.archive = {.entries = 20, .marks_max = marks_max}} {
        log.end = genesis_point(genesis);
        apply_entry(log.add(EntryKind::noop, {}));
        const uint64_t job = raw(log.end.index) + 1;
        apply_entry(log.open_producer("job"));
        for (uint64_t round = 1; round <= rounds; ++round) add_round(round, job);
        write_records(1, 0, 0);
        apply_entry(log.take_snapshot());
        EXPECT_EQ(state.archives().open_first(), log.end.index + 1);
    }

    void apply_entry(const daemon::LoggedEntry& entry) {
        const auto* head = reinterpret_cast<const std::byte*>(&entry.header);
        entries.insert(entries.end(), head, head + sizeof entry.header);
        entries.insert(entries.end(), entry.body.begin(), entry.body.end());
        if (daemon::apply(state, entry).ends_archive) archive_ends.push_back(log.end);
        log.now_ms += 10;
        on_applied();
    }
    void write_records(uint32_t count, uint64_t producer, uint64_t sequence) {
        std::vector<std::string> texts;
        std::vector<ByteView> views;
        uint64_t payload = 0;
        for (uint32_t i = 0; i < count; ++i) {
            texts.push_back("record " + std::to_string(raw(log.end.lsn_next) + i));
            records[raw(log.end.lsn_next) + i] = {texts.back(), log.now_ms};
            payload += texts.back().size();
        }
        for (const std::string& text : texts) views.push_back(as_bytes(text));
        std::vector<std::byte> body(body_bytes_for(count, payload));
        encode_body(views, body);
        EntryHeader draft = make_batch_header(count, body);
        draft.producer = producer;
        draft.producer_epoch = producer != 0 ? 1 : 0;
        draft.sequence = sequence;
        apply_entry(log.add(EntryKind::batch, std::move(body), draft));
        batch_ends.push_back(raw(log.end.lsn_next) - 1);
    }
    void add_round(uint64_t round, uint64_t job) {
        for (uint64_t i = 0; i < 4; ++i) write_records(static_cast<uint32_t>(1 + (round + i) % 4), 0, 0);
        for (uint64_t i = 1; i <= 3; ++i) write_records(2, job, (round - 1) * 3 + i);
        const uint64_t lsn = raw(log.end.lsn_next) - 1;
        apply_entry(log.set_cursor("reader" + std::to_string(round), lsn));
        for (uint64_t at = 0; at < 3; ++at) apply_entry(log.put_checkpoint(lsn, 3, at, 1));
        if (round == 2) apply_entry(log.change_members({1, 2, 3, 6}));
        if (round == 3) apply_entry(log.change_members({1, 2, 3})), log.term = Term{4};
    }

    /// Appends `count` archives with one record each.
    void add_archives(uint32_t count) {
        for (uint32_t i = 0; i < count; ++i) {
            write_records(1, 0, 0);
            apply_entry(log.take_snapshot());
        }
    }

    /// Writes a snapshot of the end of the log to `dir`, in the same way as a member.
    void write_snapshot(io::Files& files, const std::string& dir) {
        SnapshotManifest manifest;
        manifest.cluster_id = genesis.cluster_id;
        manifest.cluster_name = genesis.cluster_name;
        manifest.genesis_name = genesis_file_name(genesis);
        manifest.genesis_hash = genesis_hash(genesis);
        manifest.at = log.end;
        manifest.feature_level = state.feature_level();
        for (const auto& [index, body] : state.configs()) {
            auto config = decode_cluster_config(index, as_bytes(body));
            SnapshotConfig& added = manifest.configs.emplace_back();
            added = {index, config->membership, {}};
            for (const auto& [id, info] : config->infos) added.infos.push_back(info);
        }
        manifest.used_ids = state.used_ids();
        MemoryStore store;
        ASSERT_TRUE(store.write(state.encode()));
        auto written = write_state_file(files, dir, log.end, store);
        ASSERT_TRUE(written) << written.error().message;
        manifest.state = *written;
        write_archives(files, dir, manifest.archives);
        manifest.archive_count = archive_ends.size();
        ASSERT_TRUE(write_genesis(files, dir, genesis));
        auto done = publish(files, dir, manifest);
        ASSERT_TRUE(done) << done.error().message;
    }
    /// Appends the commands that make all closed archives part of a new plan. Requires a plan.
    void plan_round() {
        pb::Command advance, clean;
        advance.mutable_request()->mutable_keep()->mutable_advance()->set_first(raw(state.archives().open_first()));
        apply_entry(log.add(advance));
        clean.mutable_request()->mutable_keep()->mutable_clean();
        apply_entry(log.add(clean));
    }
    /// Carries out the current plan on the snapshot in `dir`, as a member does. Returns the new manifest.
    SnapshotManifest clean_snapshot(io::Files& files, const std::string& dir) const {
        SnapshotManifest manifest = read_current(files, dir).value().snapshot.value();
        const state::SharedPlan& plan = state.cleaning().plan();
        CleaningRound round({.dir = dir, .keys_max = 1000, .block_weight_max = 1000}, plan, manifest);
        for (bool is_done = false; !is_done;) {
            const CleaningRound::Step step = round.step(files, state.collect_floors()).value();
            EXPECT_TRUE(apply_replacements(manifest, step.replacements));
            is_done = step.is_last;
        }
        manifest.cleaning = {plan->round, digest_of(manifest.kept), plan->round, Index{}};
        ++manifest.revision;
        EXPECT_TRUE(publish(files, dir, manifest));
        return manifest;
    }
    void write_archives(io::Files& files, const std::string& dir, std::vector<ArchiveInfo>& archives) {
        LogPoint before = genesis_point(genesis);
        EntryCursor cursor(entries);
        for (const LogPoint& end : archive_ends) {
            ArchiveWriter writer(dir, before, 1);
            while (writer.end().index < end.index) {
                ASSERT_NE(cursor.next(), nullptr);
                auto added = writer.add(files, cursor.entry());
                ASSERT_TRUE(added) << added.error().message;
            }
            auto info = writer.finish(files);
            ASSERT_TRUE(info) << info.error().message;
            archives.push_back(*info);
            before = end;
        }
    }
};

/// Returns the name and content of each file of the current snapshot in `dir`, in backup order.
inline std::vector<std::pair<std::string, std::string>> backup_files(io::Files& files, const std::string& dir) {
    std::vector<std::pair<std::string, std::string>> contents;
    auto current = read_current(files, dir);
    EXPECT_TRUE(current) << current.error().message;
    if (!current) return contents;
    std::vector<std::string> names{"CURRENT", current->name, current->genesis_name, current->snapshot->state.name};
    for (size_t i = 0; i < current->snapshot->file_count(); ++i) names.push_back(current->snapshot->file(i).name());
    for (const std::string& name : names) {
        EXPECT_EQ(io::read_file(files, dir + "/" + name, 64u << 20, contents.emplace_back(name, "").second).error, 0)
            << name;
    }
    return contents;
}

inline std::string make_tar(const std::vector<std::pair<std::string, std::string>>& contents) {
    std::string tar;
    backup::TarWriter writer(
        [&tar](ByteView bytes) -> Result<void> {
            tar += as_text(bytes);
            return {};
        },
        0);
    for (const auto& [name, content] : contents) {
        EXPECT_TRUE(writer.begin_file(name, content.size()));
        EXPECT_TRUE(writer.add(as_bytes(content)));
    }
    EXPECT_TRUE(writer.finish());
    return tar;
}

inline void put_file(io::Files& files, const std::string& path, std::string_view content) {
    int error_code = 0;
    const io::FileId file = files.open(path, io::OpenMode::truncate, error_code);
    ASSERT_NE(file, io::kNoFile);
    EXPECT_EQ(files.write(file, 0, as_bytes(content)).error, 0);
    EXPECT_EQ(files.sync(file).error, 0);
    files.close(file);
}

}  // namespace raftd::snapshot
