#include "tests/flips/sweep.h"

#include <gtest/gtest.h>

#include "base/checksum.h"

namespace raftd::flips {
namespace {

constexpr uint64_t kDrawnOneIn = 4000, kClassBytes = 4096;

/// How a member ends of whose disk the readers say so.
Came expected(Verdict::Kind kind) {
    return kind == Verdict::refused ? Came::refused : kind == Verdict::damaged ? Came::repaired : Came::equal;
}

uint64_t class_of(const Bit& bit, const Verdict& verdict) {
    const uint64_t place = checksum(as_bytes(bit.path), bit.byte / kClassBytes);
    return checksum(as_bytes(verdict.text), place + uint64_t{verdict.kind});
}

}  // namespace

uint64_t Tally::flipped() const {
    uint64_t sum = 0;
    for (const auto& [kind, outcomes] : bits)
        for (uint64_t count : outcomes) sum += count;
    return sum;
}

void Tally::print() const {
    for (const auto& [kind, outcomes] : bits) {
        std::printf("bits of %-14s", kind.c_str());
        for (int i = 0; i < kCames; ++i)
            std::printf(" %s=%lu", kCameTexts[i], outcomes[static_cast<size_t>(i)]);
        std::printf("\n");
    }
}

Sweep::Sweep() { EXPECT_EQ(before_.fault, ""); }

Verdict Sweep::look(const Bit& bit) {
    SimStorage& disk = bit.path.starts_with(kStateDir) ? state_ : disk_;
    EXPECT_TRUE(disk.flip_bit(bit.path, bit.byte, bit.bit));
    Verdict verdict = readers_.look(bit);
    disk.flip_bit(bit.path, bit.byte, bit.bit);
    return verdict;
}

Came Sweep::run(const Bit& bit, uint64_t seed, const Verdict& verdict) {
    ++tally.runs;
    Rerun rerun(stopped_, before_, seed);
    const Came came = rerun.run(bit);
    EXPECT_STREQ(kCameTexts[static_cast<int>(came)], kCameTexts[static_cast<int>(expected(verdict.kind))])
        << rerun.output() << "\nand the readers said: " << verdict.text;
    const std::string place = bit.path.substr(bit.path.rfind('/') + 1) + " at byte ";
    EXPECT_TRUE(came != Came::refused || rerun.output().find(place) != std::string::npos) << rerun.output();
    return came;
}

void Sweep::flip(const Bit& bit, uint64_t seed, bool always) {
    SCOPED_TRACE(bit.path + " at " + std::to_string(bit.byte) + " bit " + std::to_string(bit.bit));
    const Verdict verdict = look(bit);
    EXPECT_NE(verdict.kind, Verdict::wrong) << verdict.text;
    auto [known, first] = classes_.try_emplace(class_of(bit, verdict));
    const bool drawn = random_.below(kDrawnOneIn) == 0;
    if (first || drawn || always) {
        const Came came = run(bit, seed, verdict);
        if (first) known->second = came;
        EXPECT_EQ(came, known->second) << "another bit of the same class ended otherwise";
    }
    tally.classes += first;
    ++tally.bits[kind_of(bit.path)][static_cast<size_t>(known->second)];
}

}  // namespace raftd::flips
