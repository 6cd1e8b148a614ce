// Tests command-line parsing and usage errors.
#include "cli/framework/flags.h"

#include <gtest/gtest.h>

namespace raftd::cli {
namespace {

struct StopTestOptions {
    std::vector<std::string> nodes;
    uint16_t port = 7;
    bool kill = false;
};
std::vector<StopTestOptions> recorded_options;
Result<ExitCode> record_options(const Context&, const StopTestOptions& options) {
    recorded_options.push_back(options);
    return ExitCode::success;
}

class Flags : public testing::Test {
protected:
    Flags() {
        Command& stop =
            raftctl_.add_subcommand({.name = "stop", .summary = "stops", .examples = "raftctl stop\nraftctl stop n1"});
        StopTestOptions& options = stop.set_handler(record_options, {.nodes = {}, .port = 9, .kill = false});
        stop.add_string("MEMBER", options.nodes, "members");
        stop.add_number("--port N", options.port, "a port", {1});
        stop.add_flag("--kill", options.kill, "at once");
        recorded_options.clear();
    }
    std::string usage_output(const std::vector<std::string>& args) {
        const OutputCapture printed;
        EXPECT_EQ(raftctl_.run({}, args), ExitCode::usage);
        return printed.text();
    }
    Command raftctl_{"raftctl"};
};

// `restart --rolling` runs the stop command once for each member in the same process.
TEST_F(Flags, ResetsOptionsBetweenRuns) {
    EXPECT_EQ(raftctl_.run({}, {"stop", "n1", "n2", "--port", "5"}), ExitCode::success);
    EXPECT_EQ(raftctl_.run({}, {"stop", "n3"}), ExitCode::success);
    ASSERT_EQ(recorded_options.size(), 2u);
    EXPECT_EQ(recorded_options[0].nodes, (std::vector<std::string>{"n1", "n2"}));
    EXPECT_EQ(recorded_options[0].port, 5);
    EXPECT_EQ(recorded_options[1].nodes, (std::vector<std::string>{"n3"}));
    EXPECT_EQ(recorded_options[1].port, 9);
}

// Records are passed as arguments and may contain any bytes, including syntax that the parser could mistake
// for a list, a terminator or a flag.
TEST_F(Flags, PassesArgumentsVerbatim) {
    const std::vector<std::string> before_dashes{"[1,2]", "[]", "++", "", "{}", "%%", "@x", "stop", "a,b", "-"},
        after_dashes{"-x", "--port", "--port=5", "--", "[-1]", "--help"};
    std::vector<std::string> args{"stop"}, expected = before_dashes;
    args.insert(args.end(), before_dashes.begin(), before_dashes.end());
    args.emplace_back("--");
    args.insert(args.end(), after_dashes.begin(), after_dashes.end());
    expected.insert(expected.end(), after_dashes.begin(), after_dashes.end());
    EXPECT_EQ(raftctl_.run({}, args), ExitCode::success);
    ASSERT_EQ(recorded_options.size(), 1u);
    EXPECT_EQ(recorded_options[0].nodes, expected);
    EXPECT_EQ(recorded_options[0].port, 9);
}

// This happens with `--port=$PORT n1` if PORT is unset.
TEST_F(Flags, EmptyValueDoesNotConsumeNextArgument) {
    EXPECT_NE(usage_output({"stop", "--port=", "5"}).find("`` is not a number"), std::string::npos);
    EXPECT_NE(usage_output({"stop", "--kill="}).find("--kill does not take a value"), std::string::npos);
    EXPECT_NE(usage_output({"--", "[x]"}).find("unknown command `[x]`"), std::string::npos);
}

TEST_F(Flags, RejectsOutOfRangeAndRepeatedNumbers) {
    EXPECT_EQ(usage_output({"stop", "--port", "65536"}),
              "raftctl: --port: `65536` is not a number between 1 and 65535\nhint: raftctl stop --help\n");
    EXPECT_EQ(raftctl_.run({}, {"stop", "--port", "65535"}), ExitCode::success);
    EXPECT_NE(usage_output({"stop", "--port", "0"}).find("`0` is not"), std::string::npos);
    EXPECT_NE(usage_output({"stop", "--port", "5", "--port", "6"}).find("--port was specified more than once"),
              std::string::npos);
}

}  // namespace
}  // namespace raftd::cli
