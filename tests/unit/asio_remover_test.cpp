// Removed files shrink piece by piece beside a log that is written, and never under anybody who can still
// read them.
#include <fcntl.h>
#include <sys/stat.h>

#include <fstream>

#include "io/asio/remover.h"
#include "tests/unit/asio_support.h"

namespace raftd::io::asio {
namespace {

constexpr uint64_t kFileBytes = 3 * Remover::kPieceBytes + 1;

struct RemoverTest : testing::Test {
    RemoverTest() { stats.writing = true; }

    /// A descriptor by which the file's size can be seen when it has no name. The file isn't open by that.
    std::unique_ptr<OpenFile> make(const std::string& name) {
        std::ofstream(folder / name) << std::string(kFileBytes, 'x');
        return std::make_unique<OpenFile>(::open((folder / name).c_str(), O_PATH), name);
    }
    static uint64_t size(const OpenFile& file) { return posix::size_of(file.descriptor).bytes; }
    /// Files go in order, so all that were removed before this one have gone then.
    bool another_shrinks() {
        const auto file = make("another");
        EXPECT_EQ(remover.remove(folder / "another"), 0);
        return run_until({&world}, [&] { return size(*file) == Remover::kPieceBytes; });
    }

    TemporaryFolder folder;
    TestWorld world;
    ThreadStats stats;
    Remover remover{stats};
};

TEST_F(RemoverTest, TheNameGoesAtOnceAndTheBlocksLater) {
    EXPECT_TRUE(another_shrinks());
    EXPECT_EQ(remover.remove(folder / "another"), ENOENT);
}

TEST_F(RemoverTest, LeavesAFileWholeThatIsOpenOrHasAnotherName) {
    const auto read = make("read"), linked = make("linked"), target = make("target");
    const std::ifstream reader(folder / "read");
    ASSERT_EQ(::link((folder / "linked").c_str(), (folder / "backup").c_str()), 0);
    ASSERT_EQ(::symlink("target", (folder / "link").c_str()), 0);
    for (const char* name : {"read", "linked", "link"}) EXPECT_EQ(remover.remove(folder / name), 0);
    ASSERT_TRUE(another_shrinks());
    for (const auto* file : {&read, &linked, &target}) EXPECT_EQ(size(**file), kFileBytes) << (*file)->path;
}

TEST_F(RemoverTest, TakesNoTimeWhileRoomIsShortOrTheLogIsIdle) {
    const auto tight = make("tight"), idle = make("idle");
    stats.room.bytes = 10 * kFileBytes;
    EXPECT_EQ(remover.remove(folder / "tight"), 0);
    stats.room.bytes = UINT64_MAX;
    stats.writing = false;
    EXPECT_EQ(remover.remove(folder / "idle"), 0);
    stats.writing = true;
    ASSERT_TRUE(another_shrinks());
    for (const auto* file : {&tight, &idle}) EXPECT_EQ(size(**file), kFileBytes) << (*file)->path;
}

// A machine that stands still makes the log look idle, so each way is tried until it works.
TEST_F(RemoverTest, SegmentsAndArchivesBothGoThisWay) {
    make("log");
    int error = 0;
    Disk& disk = world.world.disk;
    const FileId log = disk.open(folder / "log", error);
    const Slice group = Slice::copy_of(as_bytes("group"));
    uint64_t last = 0;
    const auto wait = [&] { run_until({&world}, [&] { return world.find(Token{last}) != nullptr; }); };
    const auto write = [&] { disk.write(log, 0, {&group, 1}, Token{++last}), wait(); };
    const auto shrinks = [&](bool segment) {
        const auto file = make("file");
        write();
        if (segment)
            disk.remove(folder / "file", Token{++last}), wait();
        else
            world.world.files.remove(folder / "file");
        for (int i = 0; i < 200 && size(*file) == kFileBytes; ++i) write();
        return size(*file) < kFileBytes;
    };
    for (const bool segment : {true, false})
        EXPECT_TRUE(run_until({&world}, [&] { return shrinks(segment); })) << segment;
}

}  // namespace
}  // namespace raftd::io::asio
