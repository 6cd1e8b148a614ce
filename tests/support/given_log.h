// A log and its snapshots as a real member has made them, for tests that play the members which give them.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/check.h"
#include "tests/support/stage.h"

namespace raftd::sim {

struct GivenLog {
    static constexpr uint64_t kArchiveEntries = 8, kArchives = 7;
    /// The first entry of this archive is a trim, which frees the first two.
    static constexpr uint64_t kTrimsIn = 7;

    struct Snapshot {
        snapshot::SnapshotManifest manifest;
        std::map<std::string, std::string> files;
    };
    std::map<Index, LogPoint> points;  // after each entry, and the genesis
    std::map<Index, std::string> entries;
    std::map<uint64_t, Snapshot> snapshots;  // by the number of their last archive; the first is 1

    /// The last entry of this archive.
    Index end(uint64_t archive) const { return points.begin()->first + archive * kArchiveEntries; }
    std::string bytes(Index first, Index last) const {
        std::string all;
        for (Index at = first; at <= last; at = at + 1) all += entries.at(at);
        return all;
    }

    GivenLog() {
        Stage stage;
        stage.options.state_limits.archive.entries = kArchiveEntries;
        const LogPoint genesis = snapshot::genesis_point(stage.manifest);
        points[genesis.index] = genesis;
        stage.peer(2).instead = [this](Stage::Peer&, const Stage::Sent&, const daemon::PeerMessage& message) {
            EntryCursor cursor(message.entry_bytes.view());
            while (const EntryHeader* header = cursor.next()) {
                entries[Index{header->index}] = as_text(cursor.entry());
                points[Index{header->index}] = point_after(*header);
            }
            return false;
        };
        stage.start();
        CHECK(stage.lead());
        for (uint64_t archive = 1; archive <= kArchives; ++archive) add_archive(stage, archive);
    }

private:
    void add_archive(Stage& stage, uint64_t archive) {
        if (archive == kTrimsIn) {
            pb::Request trim;
            trim.mutable_trim()->set_before(raw(points.at(end(2)).lsn_next));
            CHECK(!stage.asked(trim).has_error());
        }
        while (stage.node().core().last() < end(archive)) stage.appended(Draft::of({std::string(200, 'r')}));
        const daemon::Node& node = stage.node();
        CHECK(stage.until([&] { return node.snapshot() && node.snapshot()->at.index == end(archive); }));
        Snapshot& made = snapshots[archive];
        made.manifest = *node.snapshot();
        const auto copy = [&](const std::string& name) {
            made.files[name] = as_text(stage.storage.visible_bytes("/data/snapshot/" + name));
        };
        copy(made.manifest.state.name);
        for (const snapshot::ArchiveInfo& info : made.manifest.archives) copy(info.name());
    }
};

inline const GivenLog& given_log() {
    static const GivenLog kMade;
    return kMade;
}

}  // namespace raftd::sim
