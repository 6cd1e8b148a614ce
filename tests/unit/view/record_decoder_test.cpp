// Tests the decoder for the input of appends. tests/e2e/records/input_test.py checks its rules through the programs.
#include "view/record_decoder.h"

#include <gtest/gtest.h>

#include <random>

namespace raftd::view {
namespace {

/// Returns the number of the first invalid record, or 0. Uses check() if `is_fast`, and otherwise next().
uint64_t find_invalid(const RecordDecoder::Options& options, std::string_view input, size_t chunk_bytes, bool is_fast) {
    RecordDecoder decoder(options);
    const auto drain = [&] {
        if (is_fast) return decoder.check().has_value();
        auto record = decoder.next();
        while (record && *record != nullptr) record = decoder.next();
        return record.has_value();
    };

    for (size_t at = 0; at < input.size(); at += chunk_bytes) {
        decoder.feed(as_bytes(input.substr(at, chunk_bytes)));
        if (!drain()) return decoder.number();
    }
    decoder.finish();
    return drain() ? 0 : decoder.number();
}

// If check() missed an error of next(), a file would pass its validation and then be appended in part.
TEST(RecordDecoder, CheckFindsTheErrorsOfNextInAnyChunks) {
    const std::string pieces[] = {
        "\n", "k:v\n", "k:v\n", ":", "\r", "\xef\xbb\xbf", "\xff\xfe", std::string(45, 'x'), "{\"data\":\"a\"}\n"};
    std::mt19937 random(1);
    int valid_count = 0;
    for (int round = 0; round < 2000; ++round) {
        RecordDecoder::Options options{.record_bytes_max = 100, .batch_bytes_max = 120};
        options.format.is_json = round % 4 == 0;
        options.refuses_json_records = round % 4 == 1;
        if (round % 4 == 2) options.metadata.key_separator = ":";
        if (round % 8 > 5) options.metadata.headers = {"h=" + std::string(20, 'v')};

        std::string input;
        for (auto count = random() % 10; count > 0; --count) input += pieces[random() % std::size(pieces)];
        const uint64_t invalid = find_invalid(options, input, 1000, false);
        ASSERT_EQ(find_invalid(options, input, 1 + random() % 50, true), invalid) << "round " << round;
        valid_count += invalid == 0 ? 1 : 0;
    }
    EXPECT_GT(valid_count, 200);
    EXPECT_LT(valid_count, 1800);
}

}  // namespace
}  // namespace raftd::view
