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
        if (round % 8 == 3) options.metadata.key_field = "data";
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

// Otherwise a named producer would commit a record that the writer of its file then continues.
TEST(RecordDecoder, OnlyADeclaredJsonObjectIsCompleteWithoutItsNewline) {
    const auto is_open = [](RecordDecoder::Options options, std::string_view input) {
        options.record_bytes_max = options.batch_bytes_max = 1000;
        RecordDecoder decoder(options);
        decoder.feed(as_bytes(input));
        EXPECT_TRUE(decoder.check());
        decoder.finish();
        return decoder.has_open_record();
    };
    const RecordDecoder::Options json{.format = {.is_json = true}}, keyed{.metadata = {.key_field = "data"}};
    for (const RecordDecoder::Options& options : {json, keyed}) {
        EXPECT_FALSE(is_open(options, "\xef\xbb\xbf{\"data\":\"a\"}"));
        EXPECT_FALSE(is_open(options, "{\"data\":\"a\"}\r\n{\"data\":\"b\"}\r"));
        EXPECT_FALSE(is_open(options, "{\"data\":\"a\"}\n "));
        EXPECT_TRUE(is_open(options, R"({"data":"a}")"));
    }
    EXPECT_TRUE(is_open({}, R"({"data":"a"})"));
    EXPECT_FALSE(is_open(json, "{\"data\":\"a\"}\r\n{\"data\":\"b\"}"));
    EXPECT_TRUE(is_open(keyed, "{\"data\":\"a\"}\r\n{\"data\":\"b\"}"));
}

// The key is a second copy of a part of the line, so a line that fits alone can be too large with its key.
TEST(RecordDecoder, AKeyFieldCountsTowardTheSizeOfItsRecord) {
    const RecordDecoder::Options options{
        .metadata = {.key_field = "id"}, .record_bytes_max = 1000, .batch_bytes_max = 1200};
    const std::string text(900, 'x');
    EXPECT_EQ(find_invalid(options, R"({"id":1,"a":")" + text + "\"}", 100, false), 0u);
    EXPECT_EQ(find_invalid(options, R"({"id":")" + text + "\"}", 100, false), 1u);
    EXPECT_EQ(find_invalid(options, R"({"id":1,"a":")" + text + text + "\"}", 100, false), 1u);
}

TEST(RecordDecoder, AHeaderMayHaveAColonUnlessItHasTheFormOfHttp) {
    for (const char* header : {"a:b", "a: b=c", "a:Bearer b==", "a:\tb=c", "a:text/plain;b=c", "a:https://b/?c=d"})
        EXPECT_FALSE(parse_record_header(header)) << header;
    for (const std::string name : {"app:source", "a b:c", "a;b", "https://example.org/name"}) {
        const std::string text = name + "=x: y; z=?";
        EXPECT_EQ(parse_record_header(text).value().name, name);
    }
}

}  // namespace
}  // namespace raftd::view
