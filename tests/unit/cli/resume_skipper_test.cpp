#include "cli/records/resume_skipper.h"

#include <gtest/gtest.h>

#include "client/batch.h"

namespace raftd::cli {
namespace {

/// Splits `texts` into batches of the given `sizes` and returns a skipper that knows the last `remembered`.
ResumeSkipper make_skipper(const std::vector<std::string>& texts, const std::vector<uint32_t>& sizes,
                           size_t remembered) {
    std::vector<client::BatchInfo> batches;
    uint64_t at = 0;
    for (uint32_t size : sizes) {
        std::vector<ByteView> views;
        for (uint64_t i = at; i < at + size; ++i) views.push_back(as_bytes(texts[i]));
        batches.insert(batches.begin(), {.first_lsn = Lsn{at + 1},
                                         .count = size,
                                         .body_checksum = client::EncodedBatch::encode(views).body_checksum()});
        at += size;
    }
    batches.resize(std::min(remembered, batches.size()));
    return {at, batches};
}

const std::vector<std::string> kSkipperInput = {"a", "b", "", "d", "e", "f"};

TEST(ResumeSkipper, AcceptsIdenticalInput) {
    for (size_t remembered = 0; remembered <= 3; ++remembered) {
        ResumeSkipper skipper = make_skipper(kSkipperInput, {1, 3, 2}, remembered);
        for (const std::string& text : kSkipperInput) {
            ASSERT_GT(skipper.remaining(), 0u);
            ASSERT_TRUE(skipper.skip(as_bytes(text))) << remembered << " " << text;
        }
        EXPECT_EQ(skipper.remaining(), 0u);
    }
}

TEST(ResumeSkipper, DetectsMismatchInRememberedBatches) {
    for (size_t changed = 0; changed < kSkipperInput.size(); ++changed) {
        ResumeSkipper skipper = make_skipper(kSkipperInput, {1, 3, 2}, 2);
        std::optional<uint64_t> mismatch_at;
        for (size_t i = 0; i < kSkipperInput.size() && !mismatch_at; ++i) {
            auto result = skipper.skip(as_bytes(i == changed ? "x" : kSkipperInput[i]));
            if (result) continue;
            mismatch_at = skipper.skipped();
            EXPECT_EQ(result.error().code, Errc::bad_input);
        }
        const uint64_t end_of_batch = changed < 4 ? 4 : 6;
        EXPECT_EQ(mismatch_at, changed == 0 ? std::nullopt : std::optional(end_of_batch)) << changed;
    }
}

}  // namespace
}  // namespace raftd::cli
