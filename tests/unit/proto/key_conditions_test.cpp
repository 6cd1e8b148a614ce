// Tests the encoding of key conditions. A decoder that accepted a truncated list would let an append commit without its
// last conditions.
#include "proto/key_conditions.h"

#include <gtest/gtest.h>

#include "base/random.h"

namespace raftd::proto {
namespace {

TEST(KeyConditions, EncodingMatchesTheProtocol) {
    using namespace std::string_view_literals;
    const KeyCondition condition{TopicId{2048}, Lsn{7}, "k"};
    EXPECT_EQ(as_text(encode_key_conditions({&condition, 1})), "\1\0\0\0\0\10\0\0\0\0\0\0\7\0\0\0\0\0\0\0\1\0\0\0k"sv);
    EXPECT_FALSE(decode_key_conditions(encode_key_conditions({})));
    EXPECT_FALSE(decode_key_conditions(as_bytes("\xff\xff\xff\xff"sv)));
}

TEST(KeyConditions, RandomListsAreDecodedCompletelyOrNotAtAll) {
    for (uint64_t seed = 1; seed <= 100; ++seed) {
        SCOPED_TRACE(seed);
        Random random(seed);
        std::vector<KeyCondition> conditions(random.between(1, 6));
        for (KeyCondition& condition : conditions) {
            condition = {TopicId{random.next()}, Lsn{random.next()}, std::string(random.below(20), '\0')};
            for (char& byte : condition.key) byte = static_cast<char>(random.next());
        }

        std::vector<std::byte> bytes = encode_key_conditions(conditions);
        EXPECT_TRUE(decode_key_conditions(bytes) == conditions);
        for (size_t size = 0; size < bytes.size(); ++size)
            ASSERT_FALSE(decode_key_conditions(ByteView(bytes).first(size))) << size;

        bytes.push_back(std::byte{1});  // a field of a later version
        EXPECT_TRUE(decode_key_conditions(bytes) == conditions);
    }
}

}  // namespace
}  // namespace raftd::proto
