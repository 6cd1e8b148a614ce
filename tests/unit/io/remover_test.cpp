// Removed files shrink piece by piece beside a log that is written, and never under anybody who can still
// read them.
#include <fcntl.h>
#include <sys/stat.h>

#include <fstream>

#include "io/asio/file_remover.h"
#include "tests/unit/io/test_world.h"

namespace raftd::io::asio {
namespace {

constexpr uint64_t kFileBytes = 3 * FileRemover::kTruncateStepBytes + 1;

struct RemoverTest : testing::Test {
    RemoverTest() { stats.writing = true; }

    /// A descriptor by which the file's size can be seen when it has no name. The file isn't open by that.
    std::unique_ptr<OpenFile> create_file(const std::string& name) {
        std::ofstream(dir / name) << std::string(kFileBytes, 'x');
        return std::make_unique<OpenFile>(::open((dir / name).c_str(), O_PATH), name);
    }
    static uint64_t size(const OpenFile& file) { return posix::size_of(file.descriptor).bytes; }
    /// Files go in order, so all that were removed before this one have gone then.
    bool wait_for_earlier_removals() {
        const auto file = create_file("another");
        EXPECT_EQ(remover.remove(dir / "another"), 0);
        return run_until({&world}, [&] { return size(*file) == FileRemover::kTruncateStepBytes; });
    }

    TempDir dir;
    TestWorld world;
    ThreadStats stats;
    FileRemover remover{stats};
};

TEST_F(RemoverTest, TheNameGoesAtOnceAndTheBlocksLater) {
    EXPECT_TRUE(wait_for_earlier_removals());
    EXPECT_EQ(remover.remove(dir / "another"), ENOENT);
}

TEST_F(RemoverTest, LeavesAFileWholeThatIsOpenOrHasAnotherName) {
    const auto read = create_file("read"), linked = create_file("linked"), target = create_file("target");
    const std::ifstream reader(dir / "read");
    ASSERT_EQ(::link((dir / "linked").c_str(), (dir / "backup").c_str()), 0);
    ASSERT_EQ(::symlink("target", (dir / "link").c_str()), 0);
    for (const char* name : {"read", "linked", "link"}) EXPECT_EQ(remover.remove(dir / name), 0);
    ASSERT_TRUE(wait_for_earlier_removals());
    for (const auto* file : {&read, &linked, &target}) EXPECT_EQ(size(**file), kFileBytes) << (*file)->path;
}

TEST_F(RemoverTest, TakesNoTimeWhileRoomIsShortOrTheLogIsIdle) {
    const auto low_space = create_file("tight"), idle = create_file("idle");
    stats.free_space.bytes = 10 * kFileBytes;
    EXPECT_EQ(remover.remove(dir / "tight"), 0);
    stats.free_space.bytes = UINT64_MAX;
    stats.writing = false;
    EXPECT_EQ(remover.remove(dir / "idle"), 0);
    stats.writing = true;
    ASSERT_TRUE(wait_for_earlier_removals());
    for (const auto* file : {&low_space, &idle}) EXPECT_EQ(size(**file), kFileBytes) << (*file)->path;
}

// A machine that stands still makes the log look idle, so each way is tried until it works.
TEST_F(RemoverTest, SegmentsAndArchivesBothGoThisWay) {
    create_file("log");
    int error = 0;
    Disk& disk = world.world.disk;
    const FileId log = disk.open(dir / "log", error);
    const Slice group = Slice::copy_of(as_bytes("group"));
    uint64_t last = 0;
    const auto wait = [&] { run_until({&world}, [&] { return world.find(Token{last}) != nullptr; }); };
    const auto write = [&] { disk.write(log, 0, {&group, 1}, Token{++last}), wait(); };
    const auto shrinks = [&](bool segment) {
        const auto file = create_file("file");
        write();
        if (segment)
            disk.remove(dir / "file", Token{++last}), wait();
        else
            world.world.files.remove(dir / "file");
        for (int i = 0; i < 200 && size(*file) == kFileBytes; ++i) write();
        return size(*file) < kFileBytes;
    };
    for (const bool segment : {true, false})
        EXPECT_TRUE(run_until({&world}, [&] { return shrinks(segment); })) << segment;
}

}  // namespace
}  // namespace raftd::io::asio
