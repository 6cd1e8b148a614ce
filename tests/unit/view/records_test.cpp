// Tests record framing and encoding.
#include "view/records.h"
#include "view/text.h"

#include <gtest/gtest.h>

namespace raftd::view {
namespace {

/// Splits `input`, fed in chunks of `chunk_size` bytes. On failure, the last element is "!" and the message.
std::vector<std::string> split_in_chunks(Framing framing, std::string_view input, size_t chunk_size,
                                         uint64_t max = 1000) {
    RecordSplitter splitter(framing, max);
    std::vector<std::string> output;
    std::vector<ByteView> records;
    auto collect = [&](const Result<void>& result) {
        for (ByteView record : records) output.emplace_back(as_text(record));
        records.clear();
        if (!result) output.push_back("!" + result.error().message);
        return result.has_value();
    };
    for (size_t at = 0; at < input.size(); at += chunk_size)
        if (!collect(splitter.feed(as_bytes(input.substr(at, chunk_size)), records))) return output;
    collect(splitter.finish(records));
    return output;
}

TEST(Splitter, RecordsDoNotDependOnChunkSize) {
    using Strings = std::vector<std::string>;
    std::string nul("a\0\0bc\0d", 7), lengths("\0\0\0\1a\0\0\0\0\0\0\0\3bcd", 16);
    std::string long_lines = std::string(300, 'x') + "\n" + std::string(299, 'y');
    for (size_t chunk_size : {1, 2, 3, 5, 7, 1000}) {
        EXPECT_EQ(split_in_chunks(Framing::lines, "one\n\ntwo\r\nlast", chunk_size),
                  (Strings{"one", "", "two\r", "last"}));
        EXPECT_EQ(split_in_chunks(Framing::lines, "one\n", chunk_size), (Strings{"one"}));
        EXPECT_EQ(split_in_chunks(Framing::lines, "", chunk_size), Strings{});
        EXPECT_EQ(split_in_chunks(Framing::lines, long_lines, chunk_size),
                  (Strings{std::string(300, 'x'), std::string(299, 'y')}));
        EXPECT_EQ(split_in_chunks(Framing::nul, nul, chunk_size), (Strings{"a", "", "bc", "d"}));
        EXPECT_EQ(split_in_chunks(Framing::raw, "a\nb\n", chunk_size), (Strings{"a\nb\n"}));
        EXPECT_EQ(split_in_chunks(Framing::raw, "", chunk_size), (Strings{""}));
        EXPECT_EQ(split_in_chunks(Framing::length, lengths, chunk_size), (Strings{"a", "", "bcd"}));
    }
}

TEST(Splitter, ReportsNumberOfOversizedRecord) {
    for (size_t chunk_size : {1, 4, 100}) {
        auto lines = split_in_chunks(Framing::lines, "ok\n12345\n123456\nmore\n", chunk_size, 5);
        ASSERT_EQ(lines.size(), 3u);
        EXPECT_EQ(lines[0], "ok");
        EXPECT_EQ(lines[2].find("!line 3 is too large"), 0u) << lines[2];
        auto lengths = split_in_chunks(Framing::length, std::string("\0\0\0\1a\0\0\0\6bcdefg", 15), chunk_size, 5);
        ASSERT_EQ(lengths.size(), 2u);
        EXPECT_EQ(lengths[1].find("!record 2 is too large"), 0u) << lengths[1];
    }
    // A bogus length must not make the splitter wait for or buffer gigabytes.
    EXPECT_EQ(split_in_chunks(Framing::length, std::string("\xff\xff\xff\xff", 4) + std::string(100, 'x'), 1, 5).size(),
              1u);
    // The length is rejected even if no data follows. Such input is most likely plain text.
    EXPECT_EQ(split_in_chunks(Framing::length, "text", 4, 5)[0].find("!record 1 is too large"), 0u);
}

TEST(Splitter, RejectsTruncatedRecord) {
    auto records = split_in_chunks(Framing::length, std::string("\0\0\0\1a\0\0\0\2b", 10), 3);
    ASSERT_EQ(records.size(), 2u);
    EXPECT_NE(records[1].find("record 2 is truncated"), std::string::npos);
    EXPECT_EQ(split_in_chunks(Framing::length, std::string("\0\0", 2), 3).size(), 1u);
}

// `append --format F < <(tail -n all --format F)` must reproduce the records.
TEST(Format, RecordsRoundTripInEachFraming) {
    std::vector<std::string> records{"", "a", std::string("b\0\xff c", 5), "\n", std::string(700, 'z')};
    for (Framing framing : {Framing::length, Framing::lines, Framing::nul}) {
        std::string text;
        std::vector<std::string> representable;
        for (const std::string& record : records) {
            bool fits =
                framing == Framing::length || record.find(framing == Framing::nul ? '\0' : '\n') == std::string::npos;
            if (!fits) continue;
            representable.push_back(record);
            write_record(text, framing, as_bytes(record), false);
        }
        EXPECT_EQ(split_in_chunks(framing, text, 13), representable);
    }
}

TEST(Format, Base64MatchesRfcVectors) {
    EXPECT_EQ(encode_base64(as_bytes("")), "");
    EXPECT_EQ(encode_base64(as_bytes("f")), "Zg==");
    EXPECT_EQ(encode_base64(as_bytes("fo")), "Zm8=");
    EXPECT_EQ(encode_base64(as_bytes("foobar")), "Zm9vYmFy");
}

TEST(Format, UsesBase64OnlyForInvalidUtf8ByDefault) {
    EXPECT_EQ(format_data_field(as_bytes("h\"i\n"), DataEncoding::automatic), "\"data\":\"h\\\"i\\n\"");
    EXPECT_EQ(format_data_field(as_bytes("\xff"), DataEncoding::automatic), "\"data_base64\":\"/w==\"");
    EXPECT_EQ(format_data_field(as_bytes("a"), DataEncoding::encode_base64), "\"data_base64\":\"YQ==\"");
    for (const char* bad : {"\xc0\x80", "\xed\xa0\x80", "\xf4\x90\x80\x80", "\xe2\x82", "\x80", "\xf8\x88\x80\x80"})
        EXPECT_FALSE(is_utf8(bad)) << bad;
    for (const char* good : {"", "a", "\xc3\xa4", "\xe2\x82\xac", "\xf0\x9f\x98\x80", "\xed\x9f\xbf"})
        EXPECT_TRUE(is_utf8(good)) << good;
    for (size_t at = 0; at <= 24; ++at) {
        EXPECT_FALSE(is_utf8(std::string(24, 'a').insert(at, "\x80"))) << at;
        EXPECT_TRUE(is_utf8(std::string(24, 'a').insert(at, "\xe2\x82\xac"))) << at;
    }
}

TEST(Format, OmitsInvalidAndOversizedMetadata) {
    const auto format = [](const std::string& metadata) {
        return format_record_json(1, 2, {}, DataEncoding::automatic, UINT64_MAX, {.metadata = as_bytes(metadata)});
    };
    const std::string key("\0\4k", 3), empty_header("\0\1", 2);  // see RecordMetadata::encode()
    EXPECT_EQ(format(key + empty_header),
              R"({"schema":1,"lsn":1,"timestamp_ms":2,"key":"k","headers":[{"name":"","value":null}],"data":""})");
    EXPECT_EQ(format("\xff"), format(""));
    std::string oversized = key;
    while (oversized.size() <= key.size() + (64u << 10)) oversized += empty_header;
    EXPECT_EQ(format(oversized), R"({"schema":1,"lsn":1,"timestamp_ms":2,"key":"k","headers_omitted":true,"data":""})");
}

TEST(RecordJson, ParsesWhatReadsPrint) {
    for (const std::string fields :
         {R"("data":"a\n")", R"("key":"","data_base64":"/w==")", R"("key_base64":"//8=","tombstone":true,"data":"")",
          R"("headers":[{"name":"a","value":null},{"name_base64":"////","value":""}],"data":"")"}) {
        const std::string json = R"({"schema":1,"lsn":1,"timestamp_ms":2,)" + fields + "}";
        const InputRecord record = parse_record_json(json).value().value();
        EXPECT_EQ(format_record_json(1, 2, as_bytes(record.data), DataEncoding::automatic, UINT64_MAX,
                                     {.metadata = as_bytes(record.metadata)}),
                  json);
    }
}

TEST(RecordJson, IgnoresThatARecordWasContinued) {
    const std::string json =
        format_record_json(1, 2, as_bytes("a"), DataEncoding::automatic, 9, {.is_continued = true});
    EXPECT_EQ(json, R"({"schema":1,"lsn":1,"timestamp_ms":2,"data":"a","continued":true})");
    EXPECT_EQ(parse_record_json(json).value().value().metadata, "");
    EXPECT_FALSE(parse_record_json(R"({"data":"a","continued":1})"));
}

TEST(RecordJson, RejectsInputThatWouldLoseInformation) {
    for (const char* json : {"",
                             "[]",
                             "1",
                             R"({"data":"a"} {})",
                             R"({"data":"a",})",
                             R"({"data":"a")",
                             R"({"data":"\ud800"})",
                             "{\"data\":\"\xff\"}",
                             R"({"data":"a","d\u0061ta":null})",
                             R"({"key":"k"})",
                             R"({"data":null})",
                             R"({"data":1})",
                             R"({"data":{}})",
                             R"({"data":"a","data_base64":"YQ=="})",
                             R"({"data_base64":"YQ"})",
                             R"({"data_base64":"Y=Q="})",
                             R"({"data":"a","tombstone":true})",
                             R"({"data":"a","size":9})",
                             R"({"data":"a","key":"k","key_size":9})",
                             R"({"data":"","headers_omitted":true})",
                             R"({"data":"","kye":"k"})",
                             R"({"data":"","headers":[{"value":"v"}]})",
                             R"({"data":"","headers":["a"]})",
                             R"({"data":"","topic":1})",
                             R"({"data":"","topic":""})",
                             R"({"data":"","topic":"a*"})",
                             R"({"data":"","topic_base64":"YQ=="})",
                             R"({"data":"","schema":2})",
                             R"({"data":"","tombstone":true,"tombstone":false})",
                             R"({"data":"","key":"k","key":null})"})
        EXPECT_FALSE(parse_record_json(json)) << json;
}

TEST(RecordJson, GapIsNoRecord) {
    EXPECT_FALSE(parse_record_json(R"({"schema":1,"gap":{"first_lsn":3,"last_lsn":7}})").value().has_value());
    for (const char* json : {R"({"gap":{"first_lsn":3,"last_lsn":7},"data":"a"})", R"({"gap":{"data":"a"}})",
                             R"({"gap":{"gap":{}}})", R"({"gap":{"lsn":3}})", R"({"gap":null})", R"({"gap":1})"})
        EXPECT_FALSE(parse_record_json(json)) << json;
}

TEST(RecordJson, ConditionHasOnlyItsTopic) {
    const InputRecord line = parse_record_json(R"({"topic":"a","topic_id":12,"expect_position":7})").value().value();
    EXPECT_TRUE(line.is_condition() && line.topic_id == TopicId{12} && line.expected_position == Position{7});
    const InputRecord keyed = parse_record_json(R"({"topic":"a","key_base64":"/w==","expect_key_lsn":0})")->value();
    EXPECT_TRUE(keyed.is_condition() && keyed.key == "\xff" && keyed.expected_key_lsn == Lsn{});
    for (const char* json : {R"({"topic":"a","expect_key_lsn":1})", R"({"key":"k","expect_key_lsn":1})",
                             R"({"topic":"a","key":"k","expect_key_lsn":null,"data":""})",
                             R"({"topic":"a","key":"k","expect_key_lsn":0,"data":""})", R"({"expect_position":7})",
                             R"({"topic":"a","expect_position":7,"data":""})",
                             R"({"topic":"a","expect_position":0,"data":""})", R"({"topic":"a*","topic_id":1})",
                             R"({"topic":"a","topic_id":1,"key":"k"})", R"({"topic":"a","expect_position":"7"})"})
        EXPECT_FALSE(parse_record_json(json)) << json;
}

TEST(RecordJson, NulDoesNotEndALine) {
    EXPECT_FALSE(parse_record_json(std::string(R"({"data":"a"})") + '\0' + R"({"data":"b"})"));
}

TEST(RecordJson, ErrorNamesTheExpectedType) {
    EXPECT_EQ(parse_record_json(R"({"data":{"plan":1}})").error().message, R"(field "data" must be a string)");
    EXPECT_TRUE(parse_record_json(R"({"data":"","headers":{"a":"b"}})").error().message.find("must be an array") !=
                std::string::npos);
}

}  // namespace
}  // namespace raftd::view
