// Verifies that every single-bit flip in a member's data directory is detected or harmless (P5, H3).
#include "tests/simulated/bit_flips/flipper.h"

#include <gtest/gtest.h>

namespace raftd::flips {
namespace {

uint64_t env_number(const char* name, uint64_t fallback) {
    const char* value = std::getenv(name);
    return value != nullptr ? std::stoull(value) : fallback;
}

// RAFTD_FLIPS sets the number of flips.
TEST(Flips, RandomBitsAreHarmlessRepairedOrRejected) {
    const uint64_t count = env_number("RAFTD_FLIPS", 1000);
    Flipper flipper;
    Random random(23);
    for (uint64_t i = 0; i < count && !testing::Test::HasFailure(); ++i)
        flipper.flip(flipper.bit_space().random(random), 1000 + i, true);
    flipper.stats.print();
    EXPECT_EQ(flipper.stats.flipped(), count);
    EXPECT_EQ(flipper.stats.runs, count);
    EXPECT_GT(flipper.stats.bits["wal"][static_cast<size_t>(Outcome::repaired)], 0u);
    EXPECT_GT(flipper.stats.bits["archive"][static_cast<size_t>(Outcome::repaired)], 0u);
}

// Flips RAFTD_FLIP_COUNT bits, starting at RAFTD_FLIP_FROM, with a stride of RAFTD_FLIP_STEP. scripts/test
// flips runs this test to cover every bit.
TEST(Flips, EachBitInTurn) {
    Flipper flipper;
    const uint64_t bits = flipper.bit_space().bits(), step = env_number("RAFTD_FLIP_STEP", 10007);
    const uint64_t count = env_number("RAFTD_FLIP_COUNT", bits / step), from = env_number("RAFTD_FLIP_FROM", 0);
    EXPECT_GE(bits, 8'000'000u);
    for (uint64_t i = 0; i < count && !testing::Test::HasFailure(); ++i) {
        const uint64_t number = (from + i * step) % bits;
        flipper.flip(flipper.bit_space().nth(number), number, false);
    }
    flipper.stats.print();
    EXPECT_EQ(flipper.stats.flipped(), count);
    std::printf("flipped=%lu of=%lu classes=%lu runs=%lu directory=%016lx\n", flipper.stats.flipped(), bits,
                flipper.stats.classes, flipper.stats.runs, flipper.bit_space().checksum());
}

}  // namespace
}  // namespace raftd::flips
