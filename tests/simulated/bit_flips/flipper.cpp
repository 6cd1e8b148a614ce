#include "tests/simulated/bit_flips/flipper.h"

#include <gtest/gtest.h>

#include "base/checksum.h"

namespace raftd::flips {
namespace {

constexpr uint64_t kSampleOneIn = 4000, kClassBytes = 4096;

/// Returns the restart outcome that the readers' verdict predicts.
Outcome expected_outcome(Verdict::Kind kind) {
    if (kind == Verdict::refused) return Outcome::refused;
    return kind == Verdict::corrupt ? Outcome::repaired : Outcome::intact;
}

uint64_t class_of(const Bit& bit, const Verdict& verdict) {
    const uint64_t block_hash = checksum(as_bytes(bit.path), bit.byte / kClassBytes);
    return checksum(as_bytes(verdict.text), block_hash + uint64_t{verdict.kind});
}

}  // namespace

uint64_t FlipStats::flipped() const {
    uint64_t sum = 0;
    for (const auto& [kind, outcomes] : bits)
        for (uint64_t count : outcomes) sum += count;
    return sum;
}

void FlipStats::print() const {
    for (const auto& [kind, outcomes] : bits) {
        std::printf("bits of %-14s", kind.c_str());
        for (int i = 0; i < kOutcomeCount; ++i)
            std::printf(" %s=%lu", kOutcomeNames[i], outcomes[static_cast<size_t>(i)]);
        std::printf("\n");
    }
}

Flipper::Flipper() { EXPECT_EQ(original_.read_error, ""); }

Verdict Flipper::check_readers(const Bit& bit) {
    SimStorage& disk = bit.path.starts_with(kStateDir) ? state_ : disk_;
    EXPECT_TRUE(disk.flip_bit(bit.path, bit.byte, bit.bit));
    Verdict verdict = readers_.check(bit);
    disk.flip_bit(bit.path, bit.byte, bit.bit);
    return verdict;
}

Outcome Flipper::run_restart(const Bit& bit, uint64_t seed, const Verdict& verdict) {
    ++stats.runs;
    RestartTrial trial(stopped_, original_, seed);
    const Outcome outcome = trial.run(bit);
    EXPECT_STREQ(kOutcomeNames[static_cast<int>(outcome)],
                 kOutcomeNames[static_cast<int>(expected_outcome(verdict.kind))])
        << trial.output() << "\nreader verdict: " << verdict.text;
    const std::string location = bit.path.substr(bit.path.rfind('/') + 1) + " at byte ";
    EXPECT_TRUE(outcome != Outcome::refused || trial.output().find(location) != std::string::npos) << trial.output();
    return outcome;
}

void Flipper::flip(const Bit& bit, uint64_t seed, bool force_restart) {
    SCOPED_TRACE(bit.path + " at " + std::to_string(bit.byte) + " bit " + std::to_string(bit.bit));
    const Verdict verdict = check_readers(bit);
    EXPECT_NE(verdict.kind, Verdict::undetected) << verdict.text;
    auto [known, first] = classes_.try_emplace(class_of(bit, verdict));
    const bool is_sampled = random_.below(kSampleOneIn) == 0;
    if (first || is_sampled || force_restart) {
        const Outcome outcome = run_restart(bit, seed, verdict);
        if (first) known->second = outcome;
        EXPECT_EQ(outcome, known->second) << "another bit of the same class had a different outcome";
    }
    stats.classes += first;
    ++stats.bits[kind_of(bit.path)][static_cast<size_t>(known->second)];
}

}  // namespace raftd::flips
