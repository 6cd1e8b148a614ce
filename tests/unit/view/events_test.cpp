#include "view/events.h"

#include <gtest/gtest.h>

#include "view/alarms.h"

namespace raftd::view {
namespace {

using Fields = std::vector<std::pair<std::string, std::string>>;

Fields parse_event_fields(std::string_view text) {
    LogRecord record = LogRecord::parse_event(text);
    record.fields.emplace(record.fields.begin(), "event", record.event);
    return record.fields;
}

TEST(LogRecord, PreservesEveryByteInBothFormats) {
    LogRecord record{"2027-01-15T08:00:00.250Z", "warn", "x", {{"level", "3"}, {"message", "\\x41\\u0041"}}};
    for (int byte = 0; byte < 256; ++byte) record.fields.back().second += static_cast<char>(byte);
    for (const std::string& line : {record.time + " warn " + record.event_text(), record.to_json()}) {
        const LogRecord parsed = LogRecord::parse(line);
        EXPECT_EQ(parsed.time + " " + parsed.level + " " + parsed.event, record.time + " warn x");
        EXPECT_EQ(parsed.fields, record.fields);
    }
}

TEST(EventFields, SplitAtUnquotedSpaces) {
    EXPECT_EQ(parse_event_fields("stopping"), (Fields{{"event", "stopping"}}));
    EXPECT_EQ(parse_event_fields("became_leader term=7 leader=n1"),
              (Fields{{"event", "became_leader"}, {"term", "7"}, {"leader", "n1"}}));
    EXPECT_EQ(parse_event_fields("peer_refused message=\"claims to be \\\"n1\\\", a copy\" peer=2"),
              (Fields{{"event", "peer_refused"}, {"message", "claims to be \"n1\", a copy"}, {"peer", "2"}}));
}

TEST(EventFields, TolerateTruncatedLine) {
    EXPECT_EQ(parse_event_fields("x a="), (Fields{{"event", "x"}, {"a", ""}}));
    EXPECT_EQ(parse_event_fields("x a=\"half"), (Fields{{"event", "x"}, {"a", "half"}}));
    EXPECT_EQ(parse_event_fields("x lone"), (Fields{{"event", "x"}}));
    EXPECT_EQ(parse_event_fields(""), (Fields{{"event", ""}}));
}

}  // namespace
}  // namespace raftd::view
