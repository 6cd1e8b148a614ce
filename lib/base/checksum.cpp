#include "base/checksum.h"

#include <xxhash.h>
#ifdef __x86_64__
#include <immintrin.h>
// Selects the widest vector instructions at run time. The baseline instructions produce the same values but
// take up to 17 times as long.
#include <xxh_x86dispatch.h>
#endif

#include "base/check.h"

namespace raftd {
namespace {

#ifdef __x86_64__
[[gnu::target("avx")]] void clear_upper_halves() { _mm256_zeroupper(); }

/// Avoids the AVX-SSE transition penalty. xxHash 0.8.1 returns with the upper halves of the vector registers
/// in use, so the processor saves them at the next SSE instruction and restores them at the next checksum.
/// That makes checksumming a small record seven times slower.
void clear_wide_registers() {
    if (__builtin_cpu_supports("avx")) clear_upper_halves();
}
#else
void clear_wide_registers() {}
#endif

}  // namespace

uint64_t checksum(ByteView bytes, uint64_t seed) {
    const uint64_t sum = XXH3_64bits_withSeed(bytes.data(), bytes.size(), seed);
    clear_wide_registers();
    return sum;
}

Checksummer::Checksummer(uint64_t seed) : state_(XXH3_createState()) {
    CHECK(state_ != nullptr);
    XXH3_64bits_reset_withSeed(static_cast<XXH3_state_t*>(state_), seed);
}
Checksummer::~Checksummer() { XXH3_freeState(static_cast<XXH3_state_t*>(state_)); }
void Checksummer::update(ByteView bytes) {
    XXH3_64bits_update(static_cast<XXH3_state_t*>(state_), bytes.data(), bytes.size());
    clear_wide_registers();
}
uint64_t Checksummer::digest() const { return XXH3_64bits_digest(static_cast<const XXH3_state_t*>(state_)); }

}  // namespace raftd
