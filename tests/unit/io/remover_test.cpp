// Tests FileRemover, which truncates removed files incrementally while the log is being written. It must
// never truncate a file that can still be read.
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

    /// Creates a file and returns an O_PATH descriptor, which gives the file's size after the file is
    /// unlinked but does not count as an open file.
    std::unique_ptr<OpenFile> create_file(const std::string& name) {
        std::ofstream(dir / name) << std::string(kFileBytes, 'x');
        return std::make_unique<OpenFile>(::open((dir / name).c_str(), O_PATH), name);
    }
    static uint64_t size(const OpenFile& file) { return posix::size_of(file.descriptor).bytes; }
    /// Removes another file and waits until it is truncated. Files are processed in order, so all earlier
    /// removals are then complete.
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

TEST_F(RemoverTest, UnlinksImmediatelyAndTruncatesLater) {
    EXPECT_TRUE(wait_for_earlier_removals());
    EXPECT_EQ(remover.remove(dir / "another"), ENOENT);
}

TEST_F(RemoverTest, DoesNotTruncateOpenOrLinkedFiles) {
    const auto read = create_file("read"), linked = create_file("linked"), target = create_file("target");
    const std::ifstream reader(dir / "read");
    ASSERT_EQ(::link((dir / "linked").c_str(), (dir / "backup").c_str()), 0);
    ASSERT_EQ(::symlink("target", (dir / "link").c_str()), 0);
    for (const char* name : {"read", "linked", "link"}) EXPECT_EQ(remover.remove(dir / name), 0);
    ASSERT_TRUE(wait_for_earlier_removals());
    for (const auto* file : {&read, &linked, &target}) EXPECT_EQ(size(**file), kFileBytes) << (*file)->path;
}

TEST_F(RemoverTest, SkipsTruncationWhenSpaceIsLowOrLogIsIdle) {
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

// A stalled machine makes the log look idle, so each kind of removal is retried until it truncates the file.
TEST_F(RemoverTest, TruncatesBothSegmentsAndArchives) {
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
