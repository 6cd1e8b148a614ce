// Tests the strong types for record numbers. If a position converted to an LSN, a trim or a read of the entire log
// could use a number that counts the records of one topic.
#include <gtest/gtest.h>

#include "raftd/types.h"

namespace raftd {
namespace {

/// True if a value of type From can initialize a To, even with braces.
template <class To, class From>
constexpr bool kCanInitialize = std::is_convertible_v<From, To> || requires(From from) {
    To{from};
};
template <class A, class B>
constexpr bool kCanCompare = requires(A a, B b) {
    a == b;
}
|| requires(A a, B b) { a < b; }
|| requires(A a, B b) { a - b; };

static_assert(kCanInitialize<Lsn, uint64_t> && kCanCompare<Lsn, Lsn>);
static_assert(!kCanCompare<Lsn, Position>);
#ifndef __clang__  // Clang 14 lets braces initialize an enumeration from any other enumeration.
static_assert(!kCanInitialize<Lsn, Position> && !kCanInitialize<Position, Lsn>);
static_assert(!kCanInitialize<TopicId, Position> && !kCanInitialize<Position, TopicId>);
#endif
static_assert(!std::is_convertible_v<uint64_t, Position> && !std::is_convertible_v<Position, uint64_t>);
static_assert(!std::is_convertible_v<uint64_t, TopicId> && !std::is_convertible_v<TopicId, uint64_t>);
static_assert(std::is_convertible_v<Lsn, Location> && std::is_convertible_v<Position, Location>);
static_assert(!kCanInitialize<Location, uint64_t>, "a bare number does not say what it counts");

TEST(Scope, ChoosesTheNumberAndItsName) {
    EXPECT_EQ(Scope(kNoTopic), Scope());
    EXPECT_EQ(Scope().position_of(Lsn{9}, Position{2}), Position{9});
    EXPECT_STREQ(Scope().unit(), "LSN");
    for (const Scope& topic : {Scope("orders"), Scope(TopicId{2048}), Scope("orders", TopicId{2048}), Scope("")}) {
        EXPECT_TRUE(topic.is_topic());
        EXPECT_EQ(topic.position_of(Lsn{9}, Position{2}), Position{2});
        EXPECT_STREQ(topic.unit(), "position");
    }
}

TEST(Location, OnlyStartsRelativeToTheEndChangeInANewTopic) {
    for (const Location start : {Location::end(), Location::last(5)})
        EXPECT_EQ(start.in_new_topic(), Location(Position{1}));
    for (const Location start : {Location::first(), Location::position(5), Location::unix_ms(5)})
        EXPECT_EQ(start.in_new_topic(), start);
}

}  // namespace
}  // namespace raftd
