#include "cli/framework/command.h"

#include <gtest/gtest.h>

#include "base/log.h"
#include "base/random.h"
#include "cli/framework/flags.h"
#include "cli/local/exit_reason.h"
#include "io/asio/log_file.h"

namespace raftd::cli {
namespace {

TEST(Json, KeepsOrderAndNestsAndEscapes) {
    Json members = Json::array();
    members.add(Json::object().add("id", 1).add("name", "n\"1\n"));
    Json json = Json::object();
    json.add("schema", 1).add("ok", true).add_null("error").add("members", members).add("p99", 0.25);
    EXPECT_EQ(json.text(), R"({"schema":1,"ok":true,"error":null,"members":[{"id":1,"name":"n\"1\n"}],"p99":0.25})");
}

TEST(Json, WritesNullForMissingValues) {
    const Json json = Json::object()
                          .add("a", null_if_empty(std::string()))
                          .add("b", null_if_empty(3))
                          .add("c", std::optional<Json>());
    EXPECT_EQ(json.to_line(), "{\"schema\":1,\"a\":null,\"b\":3,\"c\":null}\n");
    EXPECT_EQ(Json::string_array(std::vector<std::string>{"x", "y"}).text(), R"(["x","y"])");
}

TEST(Json, EscapesBytesBetweenRunsOfPlainText) {
    EXPECT_EQ(quote_json(""), R"("")");
    EXPECT_EQ(quote_json("a b\"c\\d\ne\x1f~\x7fz"), R"("a b\"c\\d\ne\u001f~\u007fz")");
}

// A record may contain any bytes, but the output must be valid JSON in UTF-8.
TEST(Json, ReplacesInvalidUtf8) {
    EXPECT_EQ(quote_json("a\xff\xc3\xa9\x01"), "\"a\xef\xbf\xbd\xc3\xa9\\u0001\"");
    EXPECT_EQ(quote_json("\xed\xa0\x80"), "\"\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd\"");
    EXPECT_EQ(quote_json("\xf0\x9f\x98"), "\"\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd\"");
}

// A record must not be able to inject terminal escape sequences.
TEST(Printable, EscapesControlBytesAndInvalidUtf8) {
    EXPECT_EQ(escape_unprintable("a\x1b[2Jb\xc3\xa9"), "a\\x1b[2Jb\xc3\xa9");
    EXPECT_EQ(escape_unprintable("\xc2\x9b"), "\\xc2\\x9b");
    EXPECT_EQ(escape_unprintable("\xff\x00z"), "\\xff");
}

// Cursor and producer names are untrusted input that appears in messages.
TEST(Printable, EscapesEveryMessage) {
    const std::string name = "a\x1b[2J\nhint: rm";
    {
        const OutputCapture printed;
        print_note({}, "cursor " + name);
        EXPECT_EQ(printed.text(), "cursor a\\x1b[2J\\x0ahint: rm\n");
    }
    {
        const OutputCapture printed;
        fail({}, error(Errc::failed, "cursor " + name + "; its log:\n    a line", name));
        EXPECT_EQ(printed.text(),
                  "raftctl: cursor a\\x1b[2J\\x0ahint: rm; its log:\n    a line\nhint: a\\x1b[2J\\x0ahint: rm\n");
    }
    const OutputCapture printed;
    write_text("one\x1b\ntwo\n");
    EXPECT_EQ(printed.text(), "one\\x1b\ntwo\n");
}

TEST(Text, FormatsBytesAndDurations) {
    EXPECT_EQ(format_bytes(512), "512 B");
    EXPECT_EQ(format_bytes(64u << 20), "64 MiB");
    EXPECT_EQ(format_bytes(1536), "1.5 KiB");
    EXPECT_EQ(format_duration(milliseconds(150)), "150 ms");
    EXPECT_EQ(format_duration(seconds(2)), "2 s");
    EXPECT_EQ(format_duration(seconds(90)), "90 s");
    EXPECT_EQ(format_duration(seconds(1800)), "30 min");
    EXPECT_EQ(format_duration(seconds(5001)), "1 h 23 min 21 s");
    EXPECT_EQ(format_duration(seconds(100 * 3600)), "4 d 4 h");
    EXPECT_EQ(format_duration(seconds(12 * 3600)), "12 h");
    EXPECT_EQ(format_duration(seconds(7 * 86400)), "7 d");
    EXPECT_EQ(format_duration(seconds(3650 * 86400)), "3650 d");
}

// Users paste the commands in hints into a shell.
TEST(Text, QuotesShellWords) {
    EXPECT_EQ(shell_quote("./demo-1/n1"), "./demo-1/n1");
    EXPECT_EQ(shell_quote("my demo"), "'my demo'");
    EXPECT_EQ(shell_quote("it's"), "'it'\\''s'");
    EXPECT_EQ(shell_quote(""), "''");
    EXPECT_EQ(shell_quote("~"), "'~'");
    EXPECT_EQ(shell_quote("it's\\ \x1b[2J"), "$'it\\'s\\\\ \\x1b[2J'");
}

// Otherwise, a pasted hint would act on the cluster in the working directory.
TEST(Hints, RepeatTheClusterFlag) {
    Command raftctl("raftctl");
    for (const char* name : {"stop", "destroy", "cursor", "start", "status", "tail", "append"})
        raftctl.add_subcommand({.name = name});
    Context context;
    context.raftctl = &raftctl;
    context.cluster = "/c";
    raftctl.add_string("--credentials DIR", context.credentials, "");
    const std::pair<const char*, const char*> cases[] = {
        {"raftctl stop && raftctl destroy", "raftctl --cluster /c stop && raftctl --cluster /c destroy"},
        {"raftctl cursor set etcd 2", "raftctl --cluster /c cursor set etcd 2"},  // the name ends like `cd`
        {"cd new && raftctl start", "cd new && raftctl start"},
        {"raftctl --cluster /other status", "raftctl --cluster /other status"},
        {"raftctl status --cluster=/other", "raftctl status --cluster=/other"},
        {"raftctl tail --topic web--cluster", "raftctl --cluster /c tail --topic web--cluster"},
        {"raftctl tail --key 'a --endpoint b'", "raftctl --cluster /c tail --key 'a --endpoint b'"},
        {"raftctl tail --key='run raftctl stop'", "raftctl --cluster /c tail --key='run raftctl stop'"},
        {"raftctl append -- --cluster raftctl stop", "raftctl --cluster /c append -- --cluster raftctl stop"},
        {"raftctl tail --topic raftctl --from 1", "raftctl --cluster /c tail --topic raftctl --from 1"},
        {"upgrade raftctl to a later version", "upgrade raftctl to a later version"},
        {"n1's log (raftctl tail) or n2's", "n1's log (raftctl --cluster /c tail) or n2's"},
        {"raftctl --credentials 'a b' status", "raftctl --cluster /c --credentials 'a b' status"},
    };
    for (const auto& [hint, expected] : cases) EXPECT_EQ(add_cluster_flag(context, hint), expected);
}

TEST(Hints, QuotedWordsStayWhole) {
    Random random(1);
    for (int i = 0; i < 2000; ++i) {
        constexpr std::string_view kCharacters = "a '\"\\$=\n\x1b";
        std::vector<std::string> words(3);
        for (std::string& word : words)
            for (uint64_t size = random.below(6); size > 0; --size)
                word += kCharacters[random.below(kCharacters.size())];

        const std::string hint = "n1's remedy: " + shell_join(words);
        const std::vector<std::string_view> split = split_hint(hint);
        ASSERT_EQ(split.size(), 5u) << hint;
        for (size_t at = 0; at < words.size(); ++at) ASSERT_EQ(split[at + 2], shell_quote(words[at])) << hint;
    }
}

TEST(Hints, OnlyThePlaceholderBecomesTheMemberName) {
    EXPECT_EQ(substitute_member_name("cat NAME/raftd.pid; raftctl start NAME, or NAME", "n1"),
              "cat n1/raftd.pid; raftctl start n1, or n1");
    const std::string others = "set RAFTD_NAME, and chown /srv/NAME/data NAMES 'my NAME dir'";
    EXPECT_EQ(substitute_member_name(others, "n1"), others);
}

TEST(Printable, TerminalGetsTextButNoControls) {
    const auto shown = [](std::string_view text) { return escape_for_terminal(text, Colors::escaped); };
    // Persian with a non-joiner, joined emoji, and Hebrew with a directional mark.
    const std::string text = "\u0645\u06cc\u200c\u0631\u0648\u0645\t\U0001f469\u200d\U0001f4bb \u05d0\u200f!\u202f\n";
    EXPECT_EQ(shown(text), text);
    EXPECT_EQ(shown("\x1b[31m\r\a\x7f\xc2\x9b\xe2\x80"), R"(\x1b[31m\x0d\x07\x7f\xc2\x9b\xe2\x80)");
    EXPECT_EQ(escape_for_terminal(colorize("down", Highlight::error) + "\x1b[2J", Colors::kept),
              colorize("down", Highlight::error) + "\\x1b[2J");

    // The override and the isolate are built from bytes, because compilers warn of them in a literal.
    const std::string reversed{'\xe2', '\x80', '\xae', 'a', '\xe2', '\x81', '\xa7'};
    EXPECT_EQ(shown(reversed), "\\u202ea\\u2067");
    EXPECT_EQ(shell_quote(reversed), R"($'\xe2\x80\xaea\xe2\x81\xa7')");
    const LogRecord record{.event = "e", .fields = {{"name", reversed}}};
    EXPECT_EQ(record.event_text(), R"(e name="\xe2\x80\xaea\xe2\x81\xa7")");
}

// `start` and `why` show the daemon's exit reason and hint, but never those of an earlier run.
TEST(ExitReason, UsesOnlyTheLastRun) {
    ExitReason reason = find_exit_reason(
        {"T info recovered member=n1", "T error start_failed message=\"no room\" hint=\"make \\\"room\\\"\" exit=20"});
    EXPECT_EQ(reason.message, "no room (exit code 20)");
    EXPECT_EQ(reason.hint, "make \"room\"");
    EXPECT_EQ(find_exit_reason({"T error fatal message=\"no room\" exit=20", "T info recovered member=n1"}).message,
              "");
    EXPECT_EQ(find_exit_reason({"T error check_failed left=1 right=2"}).message, "check_failed left=1 right=2");
    EXPECT_EQ(find_exit_reason({}).message, "");
}

TEST(ExitReason, IsTheSameInBothLogFormats) {
    for (const bool is_json : {false, true}) {
        const auto format = [is_json](std::string_view event) {
            std::string line = io::asio::format_log_line(is_json, 0, LogLevel::error, event);
            line.pop_back();
            return line;
        };
        const std::string fatal = format("fatal message=\"no /d\xc3\xa4ta,} \\\\ \\x0a\" hint=mount exit=20");
        EXPECT_EQ(find_exit_reason({fatal}).message, "no /d\xc3\xa4ta,} \\ \\x0a (exit code 20)");
        EXPECT_EQ(find_exit_reason({fatal}).hint, "mount");
        EXPECT_EQ(find_exit_reason({fatal, format("recovered member=n1")}).message, "");
        EXPECT_EQ(find_exit_reason({format("reload_failed message=\"a fatal typo\"")}).message, "");
        EXPECT_EQ(find_exit_reason({format("check_failed right=2 level=1")}).message, "check_failed right=2 level=1");
        const std::string refused = format("refused_by_peer message=\"another cluster\"");
        EXPECT_EQ(find_peer_refusal({refused}).message, "another cluster");
        EXPECT_EQ(find_peer_refusal({refused, format("peer_connected peer=n2")}).message, "");
    }
}

TEST(ExitCode, MatchesErrorCode) {
    EXPECT_EQ(to_exit_code(Errc::unavailable), ExitCode::unavailable);
    EXPECT_EQ(to_exit_code(Errc::bad_input), ExitCode::usage);
    EXPECT_EQ(to_exit_code(Errc::io), ExitCode::failed);
}

}  // namespace
}  // namespace raftd::cli
