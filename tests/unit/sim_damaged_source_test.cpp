// A member catches up from one whose files are damaged: the source notices when it reads what it is asked
// for, has it repaired, and the member ends up like the others, with nothing of the damage.
#include <gtest/gtest.h>

#include <algorithm>
#include <cstddef>
#include <cstdio>
#include <cstring>
#include <set>
#include <string>

#include "base/checksum.h"
#include "daemon/files/file_fetch.h"
#include "snapshot/archive_reader.h"
#include "tests/support/catch_up.h"

namespace raftd::sim {
namespace {

constexpr uint32_t kPartBytes = 64;  // what clients write here packs well: a frame is some KiB

/// Archives of several frames, and a member that lacks the newest.
struct Damaging : CatchUp {
    static ClusterOptions large_archives() {
        ClusterOptions options = no_log_kept();
        options.segment_bytes = 256u << 10;
        options.buffer_bytes = 512u << 10;
        options.transfer_part_bytes = kPartBytes;
        options.state.archive = {.bytes = 1u << 20, .entries = 65'536};
        return options;
    }
    struct Part {
        int code = 0;
        uint64_t offset = 0, file_bytes = 0;
    };
    uint32_t member, source = 0;
    std::vector<Part> parts;  // that came to the member

    explicit Damaging(uint64_t seed) : CatchUp(seed, large_archives(), seconds(2), 8000), member(follower()) {
        fall_behind(member);
        writer->set_appending(false);
        run_for(seconds(3));
        source = leader();
        cluster.truth().on_frame = [this](uint32_t, uint32_t to, const std::string& text) {
            Part part;
            if (to == member && std::sscanf(text.c_str(), "file-part code=%d offset=%lu of=%lu", &part.code,
                                            &part.offset, &part.file_bytes) == 3)
                parts.push_back(part);
        };
    }
    void flip(const std::string& file, uint64_t offset) {
        cluster.expect_damage(source);
        ASSERT_TRUE(cluster.storage(source).flip_bit("/data/snapshot/" + file, offset, 3));
    }
    /// Damage whose frame and index have the right checksums all the same: only the content tells.
    void flip_unseen(const std::string& file) {
        cluster.expect_damage(source);
        SimStorage& storage = cluster.storage(source);
        const std::string path = "/data/snapshot/" + file;
        SimFiles files(storage);
        std::string whole;
        ASSERT_EQ(io::read_file(files, path, 16u << 20, whole).error, 0);
        std::string bytes = whole;
        auto put = [&bytes](uint64_t at, uint64_t value) {
            std::memcpy(bytes.data() + at, &value, sizeof value);
        };
        auto reader = snapshot::ArchiveReader::open(files, path);
        ASSERT_TRUE(reader);
        const std::vector<snapshot::FrameRecord>& frames = reader->frames();
        const snapshot::FrameRecord& frame = frames.front();
        // A single flipped bit can leave the decompressed content unchanged, so corrupt several bytes.
        for (size_t i = 0; i < 8; ++i) bytes[frame.packed_bytes / 2 + i] ^= 8;
        const uint64_t footer = bytes.size() - sizeof(snapshot::ArchiveFooter);
        const uint64_t record = footer - frames.size() * sizeof frame;
        put(record + offsetof(snapshot::FrameRecord, checksum),
            checksum(as_bytes(bytes).first(frame.packed_bytes)));
        const uint64_t index = record - sizeof(snapshot::ArchiveHeader),
                       end = bytes.size() - sizeof(uint64_t);
        put(end, checksum(as_bytes(bytes).subspan(index, end - index)));
        for (size_t at = 0; at < bytes.size(); ++at)
            for (int bit = 0; bit < 8; ++bit)
                if (((bytes[at] ^ whole[at]) >> bit & 1) != 0) storage.flip_bit(path, at, bit);
        auto forged = snapshot::ArchiveReader::open(files, path);
        ASSERT_TRUE(forged);
        ASSERT_FALSE(forged->verify()) << "the flipped bits do not change the decompressed content";
    }
    /// Killed as soon as the part behind this offset of a file of that size is sent.
    void kill_at(uint64_t offset, uint64_t file_bytes) {
        auto sent = [&] {
            return !parts.empty() && parts.back().file_bytes == file_bytes && parts.back().offset > offset;
        };
        const Instant end = kernel.now() + seconds(10);
        while (!sent() && kernel.now() < end) kernel.run_until(kernel.now() + microseconds(10));
        ASSERT_TRUE(sent());
        cluster.kill(member);
        run_for(milliseconds(50));
    }
    void expect_repaired_and_installed() {
        cluster.start(member);
        until([&] { return cluster.node(source)->repaired().files == 1; });
        until([&] { return installed() == 1; });
        EXPECT_TRUE(std::any_of(parts.begin(), parts.end(), [](const Part& part) { return part.code == 3; }));
        expect_all_equal();
    }
};

// The source looks at what it sends, as it sends it: what lies before the damage goes, the damage never does,
// and once it is repaired the rest goes, from there on.
TEST(SimDamagedSource, DamageInTheMidstOfAnArchiveIsFoundByItsSource) {
    Damaging cluster(35);
    const snapshot::ArchiveInfo archive = cluster.cluster.node(cluster.source)->snapshot()->archives.back();
    ASSERT_GT(archive.content_bytes, 3 * snapshot::kFrameContentBytes);
    const uint64_t damaged = archive.file_bytes / 2;
    cluster.flip(archive.name(), damaged);
    cluster.expect_repaired_and_installed();
    uint64_t refused = 0, sent = 0;
    for (const Damaging::Part& part : cluster.parts) {
        refused += part.code == 3;
        if (part.file_bytes != archive.file_bytes || part.code != 0) continue;
        EXPECT_TRUE(part.offset + kPartBytes <= damaged || refused > 0) << part.offset;
        ++sent;
    }
    EXPECT_GT(refused, 0u);
    // Each part once, but for those that were under way, and the byte that asks which file it is.
    EXPECT_LE(sent, archive.file_bytes / kPartBytes + 1 + (daemon::FileFetch::kPartsMax + 1) * refused);
}

// A repair and a catch-up of one member may want the same file at once: neither writes into the other's part.
TEST(SimDamagedSource, ARepairAndACatchUpWritePartsOfTheirOwn) {
    Damaging cluster(42);
    const snapshot::ArchiveInfo archive = cluster.cluster.node(cluster.source)->snapshot()->archives.back();
    cluster.flip(archive.name(), archive.file_bytes / 2);
    std::set<std::string> fetched, repaired;
    auto note_parts = [&](uint32_t of, std::set<std::string>& into) {
        int failed = 0;
        SimFiles files(cluster.cluster.storage(of));
        for (const std::string& name : files.list("/data/snapshot", failed))
            if (name.starts_with(archive.name() + ".")) into.insert(name);
    };
    cluster.cluster.start(cluster.member);
    const Instant end = cluster.kernel.now() + seconds(10);
    while (cluster.installed() == 0 && cluster.kernel.now() < end) {
        cluster.kernel.run_until(cluster.kernel.now() + microseconds(100));
        note_parts(cluster.member, fetched);
        note_parts(cluster.source, repaired);
    }
    ASSERT_EQ(fetched.size(), 1u);
    ASSERT_EQ(repaired.size(), 1u);
    EXPECT_NE(*fetched.begin(), *repaired.begin());
}

// What the checksums of the frames don't show is found by the member that fetches it. Its source looks closer
// when it is asked for the whole of it once more.
TEST(SimDamagedSource, DamageUnderRightChecksumsIsGivenOnceAtMost) {
    Damaging cluster(40);
    const snapshot::ArchiveInfo archive = cluster.cluster.node(cluster.source)->snapshot()->archives.back();
    cluster.flip_unseen(archive.name());
    cluster.expect_repaired_and_installed();
    const auto ends = std::count_if(cluster.parts.begin(), cluster.parts.end(), [&](const auto& part) {
        return part.file_bytes == archive.file_bytes && part.code == 0 &&
               part.offset + kPartBytes >= archive.file_bytes;
    });
    EXPECT_EQ(ends, 2) << "damaged, and repaired";
}

// Who goes on in the middle of an archive is sent no damage either.
TEST(SimDamagedSource, DamageBehindWhereATransferGoesOnIsFoundToo) {
    Damaging cluster(36);
    const snapshot::ArchiveInfo archive = cluster.cluster.node(cluster.source)->snapshot()->archives.back();
    cluster.cluster.start(cluster.member);
    cluster.kill_at(archive.file_bytes / 3, archive.file_bytes);
    cluster.flip(archive.name(), archive.file_bytes / 4 * 3);
    cluster.expect_repaired_and_installed();
}

// A state is known to be damaged by its hash alone: the member that has some of it already finds the damage,
// and drops it; asked for all of it its source finds it too.
TEST(SimDamagedSource, ADamagedStateThatWasHalfFetchedIsFoundByItsSource) {
    Damaging cluster(37);
    const snapshot::StateFileInfo state = cluster.cluster.node(cluster.source)->snapshot()->state;
    cluster.cluster.start(cluster.member);
    ASSERT_GT(state.bytes, 12 * kPartBytes);  // more than are under way at once
    cluster.kill_at(kPartBytes, state.bytes);
    cluster.flip(state.name, state.bytes - 3);
    cluster.expect_repaired_and_installed();
}

// What rots at the member itself, before it is checked, is never installed: it goes, and comes once more.
TEST(SimDamagedSource, AnArchiveThatRotsWhileItIsFetchedComesAgain) {
    Damaging cluster(38);
    const snapshot::ArchiveInfo archive = cluster.cluster.node(cluster.source)->snapshot()->archives.back();
    cluster.cluster.start(cluster.member);
    cluster.kill_at(archive.file_bytes / 2, archive.file_bytes);
    SimStorage& storage = cluster.cluster.storage(cluster.member);
    cluster.cluster.expect_damage(cluster.member);
    uint64_t hurt = 0;
    for (const std::string& path : storage.paths())
        if (path.find(archive.name()) != path.npos && path.ends_with(".part"))
            hurt += storage.flip_bit(path, archive.file_bytes / 4, 3);
    ASSERT_EQ(hurt, 1u);
    cluster.parts.clear();
    cluster.cluster.start(cluster.member);
    cluster.until([&] { return cluster.installed() == 1; });
    cluster.expect_all_equal();
    const auto sent = std::count_if(cluster.parts.begin(), cluster.parts.end(), [&](const auto& part) {
        return part.file_bytes == archive.file_bytes && part.offset < archive.file_bytes / 4;
    });
    EXPECT_GT(sent, 3);
}

// Nor is one that rots once it has its name, while others are still missing: nobody but the next try looks at
// it.
TEST(SimDamagedSource, AFetchedArchiveThatRotsBeforeTheEndComesAgain) {
    CatchUp cluster(39);
    const uint32_t member = cluster.follower();
    SimStorage& storage = cluster.cluster.storage(member);
    const auto archives = [&storage] {
        std::vector<std::string> paths = storage.paths();
        std::erase_if(paths, [](const std::string& path) { return !path.ends_with(".zst"); });
        return paths;
    };
    cluster.fall_behind(member);
    const std::vector<std::string> before = archives();
    std::string fetched;
    cluster.cluster.start(member);
    for (const Instant end = cluster.kernel.now() + seconds(10); fetched.empty();) {
        ASSERT_LT(cluster.kernel.now(), end);
        cluster.kernel.run_until(cluster.kernel.now() + microseconds(10));
        for (const std::string& path : archives())
            if (std::find(before.begin(), before.end(), path) == before.end()) fetched = path;
    }
    cluster.cluster.kill(member);
    cluster.run_for(milliseconds(50));
    ASSERT_EQ(cluster.installed(), 0u);
    cluster.cluster.expect_damage(member);
    ASSERT_TRUE(storage.flip_bit(fetched, storage.size_of(fetched) - 30, 3));
    cluster.cluster.start(member);
    cluster.until([&] { return cluster.installed() == 1; });
    cluster.expect_all_equal();
}

}  // namespace
}  // namespace raftd::sim
