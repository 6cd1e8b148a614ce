// Tests the hashing and the validation of tokens.
#include "conf/tokens.h"

#include <gtest/gtest.h>

namespace raftd::conf {
namespace {

TEST(Tokens, HashIsSha256InHex) {
    EXPECT_EQ(hash_token("abc"), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
}

TEST(Tokens, RejectsInvalidNamesAndHashes) {
    const std::string hash = hash_token("x");
    EXPECT_TRUE(is_valid_token({"alice", {.read = true}, hash}));
    for (const char* name : {"", "al/ice", "al ice", "alice\n", "#alice"})
        EXPECT_FALSE(is_valid_token({name, {.read = true}, hash})) << name;
    for (const std::string& other : {std::string(), hash + "0", "G" + hash.substr(1)})
        EXPECT_FALSE(is_valid_token({"alice", {.read = true}, other})) << other;
}

}  // namespace
}  // namespace raftd::conf
