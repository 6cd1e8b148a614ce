// Tests parsing of the gateway's token file, including partially written files.
#include "conf/tokens.h"

#include <gtest/gtest.h>

namespace raftd::conf {
namespace {

const Tokens kTwoTokens{{"alice", {.read = true, .append = true}, hash_token("one")},
                        {"ingest", {.append = true}, hash_token("two")}};

TEST(Tokens, RoundTrip) {
    EXPECT_EQ(*parse_tokens(render_tokens(kTwoTokens)), kTwoTokens);
    EXPECT_EQ(parse_tokens(render_tokens({}))->size(), 0u);
    EXPECT_FALSE(parse_tokens("")) << "a file is briefly empty while it is being copied";
    EXPECT_EQ(hash_token("abc"), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
}

// A truncated file may contain fewer tokens, but never a different token or a name with the wrong hash.
TEST(Tokens, TruncatedFileGrantsNoNewAccess) {
    const std::string text = render_tokens(kTwoTokens);
    for (size_t length = 0; length < text.size(); ++length) {
        const auto truncated = parse_tokens(std::string_view(text).substr(0, length));
        EXPECT_EQ(truncated.has_value(), length != 0 && text[length - 1] == '\n') << length;
        if (!truncated) continue;
        for (size_t i = 0; i < truncated->size(); ++i) EXPECT_EQ((*truncated)[i], kTwoTokens[i]);
    }
}

TEST(Tokens, ErrorsIncludeLineNumber) {
    const std::string hash = hash_token("x");
    for (const std::string& line : {"alice " + hash, "alice write " + hash, "alice read " + hash + "0",
                                    "al/ice read " + hash, " read " + hash, std::string("alice read ")}) {
        const auto parsed = parse_tokens("# first\n" + line + "\n");
        ASSERT_FALSE(parsed) << line;
        EXPECT_TRUE(parsed.error().message.starts_with("line 2 ")) << parsed.error().message;
    }
}

}  // namespace
}  // namespace raftd::conf
