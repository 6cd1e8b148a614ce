#include "cli/text/command.h"

#include <gtest/gtest.h>

#include "cli/cluster/ending.h"
#include "io/asio/log_file.h"

namespace raftd::cli {
namespace {

TEST(Json, KeepsOrderAndNestsAndEscapes) {
    Json members = Json::array();
    members.add(Json::object().add("id", 1).add("name", "n\"1\n"));
    Json json = Json::object();
    json.add("schema", 1).add("ok", true).null("error").add("members", members).add("p99", 0.25);
    EXPECT_EQ(json.text(),
              R"({"schema":1,"ok":true,"error":null,"members":[{"id":1,"name":"n\"1\n"}],"p99":0.25})");
}

TEST(Json, HasNullForWhatThereIsNot) {
    const Json json =
        Json::object().add("a", if_any(std::string())).add("b", if_any(3)).add("c", std::optional<Json>());
    EXPECT_EQ(json.line(), "{\"schema\":1,\"a\":null,\"b\":3,\"c\":null}\n");
    EXPECT_EQ(Json::list(std::vector<std::string>{"x", "y"}).text(), R"(["x","y"])");
}

TEST(Json, EscapesBytesBetweenRunsOfPlainText) {
    EXPECT_EQ(json_text(""), R"("")");
    EXPECT_EQ(json_text("a b\"c\\d\ne\x1f~\x7fz"), R"("a b\"c\\d\ne\u001f~\u007fz")");
}

// A record may hold any bytes; the output must still be a JSON text in UTF-8.
TEST(Json, ReplacesWhatIsNotUtf8) {
    EXPECT_EQ(json_text("a\xff\xc3\xa9\x01"), "\"a\xef\xbf\xbd\xc3\xa9\\u0001\"");
    EXPECT_EQ(json_text("\xed\xa0\x80"), "\"\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd\"");
    EXPECT_EQ(json_text("\xf0\x9f\x98"), "\"\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd\"");
}

// A record must not be able to drive somebody's terminal.
TEST(Printable, ShowsControlBytesAndBadUtf8) {
    EXPECT_EQ(printable("a\x1b[2Jb\xc3\xa9"), "a\\x1b[2Jb\xc3\xa9");
    EXPECT_EQ(printable("\xc2\x9b"), "\\xc2\\x9b");
    EXPECT_EQ(printable("\xff\x00z"), "\\xff");
}

// Names of cursors and producers are anybody's, and stand in messages.
TEST(Printable, IsWhatEachMessageIs) {
    const std::string name = "a\x1b[2J\nhint: rm";
    {
        const PrintedText printed;
        note({}, "cursor " + name);
        EXPECT_EQ(printed.text(), "cursor a\\x1b[2J\\x0ahint: rm\n");
    }
    {
        const PrintedText printed;
        fail({}, error(Errc::failed, "cursor " + name + "; its log:\n    a line", name));
        EXPECT_EQ(
            printed.text(),
            "raftctl: cursor a\\x1b[2J\\x0ahint: rm; its log:\n    a line\nhint: a\\x1b[2J\\x0ahint: rm\n");
    }
    const PrintedText printed;
    write_text("one\x1b\ntwo\n");
    EXPECT_EQ(printed.text(), "one\\x1b\ntwo\n");
}

TEST(Text, OfBytesAndDurations) {
    EXPECT_EQ(text_of_bytes(512), "512 B");
    EXPECT_EQ(text_of_bytes(64u << 20), "64 MiB");
    EXPECT_EQ(text_of_bytes(1536), "1.5 KiB");
    EXPECT_EQ(text_of_duration(milliseconds(150)), "150 ms");
    EXPECT_EQ(text_of_duration(seconds(2)), "2 s");
    EXPECT_EQ(text_of_duration(seconds(90)), "90 s");
    EXPECT_EQ(text_of_duration(seconds(1800)), "30 min");
    EXPECT_EQ(text_of_duration(seconds(5001)), "1 h 23 min 21 s");
    EXPECT_EQ(text_of_duration(seconds(100 * 3600)), "4 d 4 h");
    EXPECT_EQ(text_of_duration(seconds(12 * 3600)), "12 h");
    EXPECT_EQ(text_of_duration(seconds(7 * 86400)), "7 d");
    EXPECT_EQ(text_of_duration(seconds(3650 * 86400)), "3650 d");
}

// What a hint names is copied into a shell.
TEST(Text, OfAWordForAShell) {
    EXPECT_EQ(shell_word("./demo-1/n1"), "./demo-1/n1");
    EXPECT_EQ(shell_word("my demo"), "'my demo'");
    EXPECT_EQ(shell_word("it's"), "'it'\\''s'");
    EXPECT_EQ(shell_word(""), "''");
    EXPECT_EQ(shell_word("~"), "'~'");
    EXPECT_EQ(shell_word("it's\\ \x1b[2J"), "$'it\\'s\\\\ \\x1b[2J'");
}

// `start` and `why` show the daemon's own reason and hint, and none of an earlier life.
TEST(Ending, IsThatOfTheLastLife) {
    Ending ending = ending_of({"T info recovered member=n1",
                               "T error start_failed why=\"no room\" hint=\"make \\\"room\\\"\" exit=20"});
    EXPECT_EQ(ending.why, "no room (exit code 20)");
    EXPECT_EQ(ending.hint, "make \"room\"");
    EXPECT_EQ(ending_of({"T error fatal why=\"no room\" exit=20", "T info recovered member=n1"}).why, "");
    EXPECT_EQ(ending_of({"T error check_failed left=1 right=2"}).why, "check_failed left=1 right=2");
    EXPECT_EQ(ending_of({}).why, "");
}

TEST(Ending, IsTheSameInBothLogFormats) {
    for (const bool is_json : {false, true}) {
        const auto format = [is_json](std::string_view event) {
            std::string line = io::asio::format_log_line(is_json, 0, LogLevel::error, event);
            line.pop_back();
            return line;
        };
        const std::string fatal = format("fatal why=\"no /d\xc3\xa4ta,} \\\\ \\x0a\" hint=mount exit=20");
        EXPECT_EQ(ending_of({fatal}).why, "no /d\xc3\xa4ta,} \\ \\x0a (exit code 20)");
        EXPECT_EQ(ending_of({fatal}).hint, "mount");
        EXPECT_EQ(ending_of({fatal, format("recovered member=n1")}).why, "");
        EXPECT_EQ(ending_of({format("reload_failed why=\"a fatal typo\"")}).why, "");
        EXPECT_EQ(ending_of({format("check_failed right=2 level=1")}).why, "check_failed right=2 level=1");
        const std::string refused = format("refused_by_peer why=\"another cluster\"");
        EXPECT_EQ(refusal_in({refused}).why, "another cluster");
        EXPECT_EQ(refusal_in({refused, format("peer_linked peer=n2")}).why, "");
    }
}

TEST(Exit, FollowsTheErrorCode) {
    EXPECT_EQ(exit_of(Errc::unavailable), Exit::unavailable);
    EXPECT_EQ(exit_of(Errc::bad_input), Exit::usage);
    EXPECT_EQ(exit_of(Errc::io), Exit::failed);
}

}  // namespace
}  // namespace raftd::cli
