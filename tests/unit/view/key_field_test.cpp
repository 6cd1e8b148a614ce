// Tests the keys of `raftctl append --key-field`. A record under a wrong key would replace another key's value.
#include "view/key_field.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <random>

#include "base/format.h"

namespace raftd::view {
namespace {

/// Returns the key in the field `id`, or `!` and the message of the error.
std::string find_id(std::string_view object) {
    KeyField field("id");
    const Result<std::string_view> key = field.find(object);
    return key ? std::string(*key) : "!" + key.error().message;
}

std::string nest_arrays(size_t depth) {
    return R"({"id":1,"a":)" + std::string(depth, '[') + std::string(depth, ']') + "}";
}

TEST(KeyField, TakesStringsAndIntegersExactly) {
    for (const std::string number : {"0", "-1", "9007199254740993", "-9223372036854775808", "18446744073709551615"})
        EXPECT_EQ(find_id(R"({"id":)" + number + "}"), number);
    EXPECT_EQ(find_id(R"({"id":-0})"), "0");
    EXPECT_EQ(find_id(R"({"id":""})"), "");
    EXPECT_EQ(find_id(" {\"a\":1,\"a\":2,\n\"id\" : \"007\"}\r"), "007");
    EXPECT_EQ(find_id(R"({"\u0069d":"\ud83d\ude00\u0000\/"})"), std::string("😀\0/", 6));
    EXPECT_EQ(find_id(nest_arrays(999)), "1");
}

TEST(KeyField, SaysWhyALineHasNoKey) {
    const std::pair<std::string, const char*> cases[] = {
        {R"({"a":{"id":1},"b":["id"],"Id":1,"i":1,"idx":1})", "is missing"},
        {R"({"id":1,"i\u0064":1})", "more than once"},
        {R"({"id":null,"id":1})", "more than once"},
        {R"([{"id":1}])", "not a JSON object"},
        {"", "not a JSON object"},
        {R"({"id":1} {"id":2})", "invalid JSON at byte 10"},
        {R"({"id":1,"a":NaN})", "invalid JSON at byte 13"},
        {R"({"id":"\ud83d"})", "invalid JSON"},
        {"{\"id\":1,\"a\":\"\xe9\"}", "not UTF-8"},
        {nest_arrays(100'000), "1000 levels"}};
    for (const auto& [line, words] : cases) EXPECT_NE(find_id(line).find(words), std::string::npos) << find_id(line);

    for (const std::string value :
         {"null", "true", "1.0", "1e3", "[1]", R"({"id":"a"})", "18446744073709551616", "-9223372036854775809"})
        EXPECT_EQ(find_id(R"({"id":)" + value + R"(,"a":"b"})"),
                  R"(!the key field "id" must be a string or an integer of 64 bits)");
}

/// Returns the ASCII `text` as a JSON string, in which random characters are escaped.
std::string quote_randomly(std::string_view text, std::mt19937_64& random) {
    std::string quoted = "\"";
    for (const char c : text) {
        const bool is_escaped = c < ' ' || c == '"' || c == '\\' || random() % 4 == 0;
        quoted += is_escaped ? fmt::format("\\u{:04x}", int{c}) : std::string(1, c);
    }
    return quoted + "\"";
}

/// Returns a value in which the field `name` may occur, but never at the top level of the line.
std::string make_decoy(const std::string& name, std::mt19937_64& random) {
    switch (random() % 5) {
        case 0: return "{" + quote_randomly(name, random) + ":" + make_decoy(name, random) + "}";
        case 1: return "[" + make_decoy(name, random) + ", " + make_decoy(name, random) + "]";
        case 2: return quote_randomly(name, random);
        case 3: return std::to_string(random());
        default: return random() % 2 == 0 ? "null" : "-1.5e3";
    }
}

TEST(KeyField, FindsOnlyTheOneTopLevelFieldOfACompleteObject) {
    std::mt19937_64 random(1);
    const std::string name = "user.id", others[] = {"user.i", "user.idx", "xser.id", "user.ix", "id", ""};
    KeyField field(name);
    for (int round = 0; round < 2000; ++round) {
        // The parser passes a long string with escapes in several parts.
        const bool is_number = round % 2 == 0;
        std::string key(round % 100 == 1 ? 10'000 : random() % 20, ' ');
        for (char& c : key) c = static_cast<char>(random() % 128);
        if (is_number) key = std::to_string(static_cast<int64_t>(random()) >> (random() % 64));

        const uint64_t copies = random() % 3;
        std::vector<std::string> members(
            copies, quote_randomly(name, random) + ":" + (is_number ? key : quote_randomly(key, random)));
        for (uint64_t count = random() % 5; count > 0; --count)
            members.push_back(quote_randomly(others[random() % std::size(others)], random) + " : " +
                              make_decoy(name, random));
        std::ranges::shuffle(members, random);
        const std::string line = fmt::format("{{{}}}", fmt::join(members, ","));

        const Result<std::string_view> found = field.find(line);
        ASSERT_EQ(found ? std::optional(std::string(*found)) : std::nullopt,
                  copies == 1 ? std::optional(key) : std::nullopt)
            << line;
        const std::string cut = line.substr(0, random() % line.size());
        ASSERT_TRUE(is_json_object(line) && !is_json_object(cut) && !field.find(cut)) << cut;
    }
}

}  // namespace
}  // namespace raftd::view
