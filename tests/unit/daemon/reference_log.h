// A log and its snapshots, produced by a real member, for tests in which fake peers serve them.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/check.h"
#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {

struct ReferenceLog {
    static constexpr uint64_t kArchiveEntries = 8, kArchives = 7;
    /// The first entry of this archive is a trim that frees the first two archives.
    static constexpr uint64_t kTrimArchive = 7;

    struct Snapshot {
        snapshot::SnapshotManifest manifest;
        std::map<std::string, std::string> files;
    };
    std::map<Index, LogPoint> points;  // the genesis and the point after each entry
    std::map<Index, std::string> entries;
    std::map<uint64_t, Snapshot> snapshots;  // keyed by the number of the last archive, from 1

    /// Returns the index of the last entry in archive number `archive`.
    Index end(uint64_t archive) const { return points.begin()->first + archive * kArchiveEntries; }
    std::string bytes(Index first, Index last) const {
        std::string all;
        for (Index at = first; at <= last; at = at + 1) all += entries.at(at);
        return all;
    }

    ReferenceLog() {
        NodeHarness harness;
        harness.options.state_limits.archive.entries = kArchiveEntries;
        const LogPoint genesis = snapshot::genesis_point(harness.genesis);
        points[genesis.index] = genesis;
        harness.peer(2).intercept = [this](NodeHarness::FakePeer&, const NodeHarness::SentFrame&,
                                           const daemon::PeerMessage& message) {
            EntryCursor cursor(message.entry_bytes.view());
            while (const EntryHeader* header = cursor.next()) {
                entries[Index{header->index}] = as_text(cursor.entry());
                points[Index{header->index}] = point_after(*header);
            }
            return false;
        };
        harness.start();
        CHECK(harness.wait_for_leadership());
        for (uint64_t archive = 1; archive <= kArchives; ++archive) add_archive(harness, archive);
    }

private:
    void add_archive(NodeHarness& harness, uint64_t archive) {
        if (archive == kTrimArchive) {
            pb::Request trim;
            trim.mutable_trim()->set_before(raw(points.at(end(2)).lsn_next));
            CHECK(!harness.rpc(trim).has_error());
        }
        while (harness.node().core().last() < end(archive))
            harness.append_and_wait(AppendDraft::of({std::string(200, 'r')}));
        const daemon::Node& node = harness.node();
        CHECK(harness.run_until([&] { return node.snapshot() && node.snapshot()->at.index == end(archive); }));
        Snapshot& added = snapshots[archive];
        added.manifest = *node.snapshot();
        const auto copy = [&](const std::string& name) {
            added.files[name] = as_text(harness.storage.visible_bytes("/data/snapshot/" + name));
        };
        copy(added.manifest.state.name);
        for (const snapshot::ArchiveInfo& info : added.manifest.archives) copy(info.name());
    }
};

inline const ReferenceLog& reference_log() {
    static const ReferenceLog kLog;
    return kLog;
}

}  // namespace raftd::sim
