// The checksum must be XXH3-64 on every processor, because a data directory can move between machines.
#include "base/checksum.h"

#include <gtest/gtest.h>
#include <xxhash.h>
#ifdef __x86_64__
#include <cpuid.h>
#endif

#include <vector>

#include "base/random.h"

namespace raftd {
namespace {

TEST(Checksum, MatchesReferenceXxh3) {
    Random random(5);
    std::vector<std::byte> bytes(1u << 20);
    for (std::byte& byte : bytes) byte = static_cast<std::byte>(random.next());
    for (size_t size : {0u, 1u, 16u, 17u, 128u, 129u, 240u, 241u, 1024u, 65'537u, 1u << 20}) {
        const ByteView prefix = ByteView(bytes).first(size);
        EXPECT_EQ(checksum(prefix), XXH3_64bits(prefix.data(), size)) << size;
        EXPECT_EQ(checksum(prefix, 77), XXH3_64bits_withSeed(prefix.data(), size, 77)) << size;
        Checksummer hasher(77);
        hasher.update(prefix.first(size / 3));
        hasher.update(prefix.subspan(size / 3));
        EXPECT_EQ(hasher.digest(), checksum(prefix, 77)) << size;
    }
}

#ifdef __x86_64__
/// Returns true if the upper halves of the AVX registers are in use (Intel SDM, volume 1, section 13.6).
/// Requires can_query_register_state().
bool are_upper_halves_in_use() {
    uint32_t in_use = 0, high = 0;
    asm volatile("xgetbv" : "=a"(in_use), "=d"(high) : "c"(1) : "memory");
    return (in_use & 4) != 0;
}

bool can_query_register_state() {
    unsigned features = 0, b = 0, c = 0, d = 0;
    if (!__builtin_cpu_supports("avx2") || __get_cpuid_count(0xd, 1, &features, &b, &c, &d) == 0) return false;
    if ((features & 4) == 0) return false;
    asm volatile("vzeroupper");
    return !are_upper_halves_in_use();
}

// Otherwise the AVX-to-SSE transition penalty would exceed the cost of checksumming a small record.
TEST(Checksum, ClearsUpperAvxRegisters) {
    if (!can_query_register_state())
        GTEST_SKIP() << "NOT TESTED: wide registers (this processor does not report their state)";
    const std::vector<std::byte> bytes(4096);
    for (size_t size : {260u, 4096u}) {
        const ByteView prefix = ByteView(bytes).first(size);
        checksum(prefix);
        const bool after_one_shot = are_upper_halves_in_use();
        Checksummer hasher;
        hasher.update(prefix);
        const bool after_incremental = are_upper_halves_in_use();
        EXPECT_FALSE(after_one_shot) << size;
        EXPECT_FALSE(after_incremental) << size;
    }
}
#endif

}  // namespace
}  // namespace raftd
