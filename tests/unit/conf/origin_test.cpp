// Tests the spelling of origins. An origin that is accepted in another spelling than the browser's would never match.
#include "conf/origin.h"

#include <gtest/gtest.h>

#include "base/random.h"

namespace raftd::conf {
namespace {

TEST(Origin, HasTheSpellingOfBrowsers) {
    EXPECT_EQ(canonical_origin("HTTPS://App.Example.org:443"), "https://app.example.org");
    EXPECT_EQ(canonical_origin("http://localhost:080"), "http://localhost");
    EXPECT_EQ(canonical_origin("http://[0:0::1]:03000"), "http://[::1]:3000");
    for (const char* same : {"http://a:443", "https://a:80", "http://[::1]", "https://a.example.org.", "http://my_app",
                             "https://xn--bcher-kva.example", "chrome-extension://abc", "tauri://localhost"})
        EXPECT_EQ(canonical_origin(same), same);
    for (const char* bad : {"", "null", "*", "://a", "https://", "https://:443", "https://a/", "https://*.a",
                            "https://a:", "https://a:https", "https://a:65536", "https://a?b", "https://u@a",
                            "http://::1", "https://b\xc3\xbc.example"})
        EXPECT_EQ(canonical_origin(bad), std::nullopt) << bad;
}

TEST(Origin, ConvertingTwiceChangesNothing) {
    const std::vector<std::string> pieces{"a", "B", ".", ":", "[", "]", "[0::1]", "0", "80", "443", "/"};
    Random random(1);
    int accepted = 0;
    for (int round = 0; round < 5000; ++round) {
        std::string text = random.chance(0.5) ? "http://" : "Https://";
        for (uint64_t count = random.between(1, 5); count > 0; --count) text += pieces[random.below(pieces.size())];
        const std::optional<std::string> origin = canonical_origin(text);
        if (!origin) continue;
        ++accepted;
        EXPECT_EQ(canonical_origin(*origin), origin) << text;
    }
    EXPECT_GT(accepted, 500);
}

}  // namespace
}  // namespace raftd::conf
