// Tests the incident timeline. A misordered or invented event would point an investigation to the wrong
// cause.
#include "view/timeline/incident.h"

#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>

#include "base/bytes.h"
#include "cli/local/member_history.h"
#include "daemon/log/black_box.h"

namespace raftd::cli {
namespace {
namespace fs = std::filesystem;

constexpr int64_t kEightOClockMs = 1'800'000'000'000;

/// Returns a view of three members, of which the first `up` are running.
ClusterView cluster_with_members_up(size_t up) {
    ClusterView view;
    view.name = "demo";
    for (uint64_t id = 1; id <= 3; ++id) {
        MemberView& member = view.members.emplace_back();
        member.id = id;
        member.name = "n" + std::to_string(id);
        if (id > up) continue;
        pb::Status& status = member.status.emplace();
        status.set_role(id == 1 ? "leader" : "follower");
        status.set_term(4);
        status.set_last_index(20);
    }
    return view;
}
/// Parses lines of the form `MS MEMBER EVENT KEY=VALUE ...`, where MS is milliseconds after 08:00.
std::vector<EventEntry> parse_test_events(const std::vector<std::string>& lines) {
    std::vector<EventEntry> events;
    for (const std::string& line : lines) {
        const size_t name = line.find(' ') + 1, event = line.find(' ', name) + 1;
        events.push_back({kEightOClockMs + std::stoll(line), line.substr(name, event - name - 1), line.substr(event)});
    }
    return events;
}
Timeline make_timeline(const ClusterView& view, const std::vector<std::string>& lines) {
    return build_incident(view, parse_test_events(lines), {}, kEightOClockMs + 10'000).timeline;
}
/// Returns one `MS: text` line for each event after `since`.
std::string timeline_summary(const Timeline& timeline, int64_t since = -1) {
    std::string text;
    for (const Timeline::Event& moment : timeline.events)
        if (moment.at.ns / 1'000'000 > since)
            text += std::to_string(moment.at.ns / 1'000'000) + ": " + moment.text + "\n";
    return text;
}
Timeline::Role role_at(const Timeline& timeline, uint32_t member, int64_t ms) {
    Timeline::Role role{};
    for (const Timeline::MemberState& state : timeline.member_states)
        if (state.node == member && state.at <= Instant{} + milliseconds(ms)) role = state.role;
    return role;
}

const std::vector<std::string> kStartupEvents = {"0 n1 recovered term=0 last=0 boot=1",
                                                 "0 n2 recovered term=0 last=0 boot=1",
                                                 "0 n3 recovered term=0 last=0 boot=1",
                                                 "100 n1 became_leader term=1 leader=n1 commit=0 last=0",
                                                 "101 n2 following term=1 leader=n1 commit=0 last=1",
                                                 "101 n3 following term=1 leader=n1 commit=0 last=1"};
std::vector<std::string> after_startup(const std::vector<std::string>& lines) {
    std::vector<std::string> events = kStartupEvents;
    events.insert(events.end(), lines.begin(), lines.end());
    return events;
}

// A killed process logs nothing. Its peers report the lost connection, and its next start confirms the exit.
TEST(Incident, InfersKilledLeaderFromLostConnections) {
    const Timeline timeline = make_timeline(
        cluster_with_members_up(3), after_startup({"2000 n2 peer_lost peer=n1 id=1", "2003 n3 peer_lost peer=n1 id=1",
                                                   "2900 n2 became_leader term=2 leader=n2 commit=9 last=9",
                                                   "2901 n3 following term=2 leader=n2 commit=9 last=10",
                                                   "5000 n1 recovered term=1 last=9 boot=2"}));
    EXPECT_EQ(timeline_summary(timeline, 200),
              "2000: n1 stops responding\n2900: n2 becomes leader (term 2)\n5000: n1 restarts\n");
    const auto& moments = timeline.events;
    EXPECT_EQ(moments[moments.size() - 2].cause, "no leader for 900 ms; entries up to 9 were committed");
    EXPECT_EQ(role_at(timeline, 1, 1999), Timeline::Role::leader);
    EXPECT_EQ(role_at(timeline, 1, 4999), Timeline::Role::down);
    EXPECT_EQ(role_at(timeline, 2, 3000), Timeline::Role::leader);
    EXPECT_TRUE(timeline.faults.empty());  // a dead member is not a link failure
}

// A paused leader must not be drawn as a second leader.
TEST(Incident, InfersPausedLeaderFromItsSuccessor) {
    const Timeline timeline = make_timeline(cluster_with_members_up(3),
                                            after_startup({"3000 n2 became_leader term=2 leader=n2 commit=9 last=9",
                                                           "3001 n3 following term=2 leader=n2 commit=9 last=10",
                                                           "9000 n1 following term=2 leader=n2 commit=9 last=9",
                                                           "9500 n3 became_leader term=3 leader=n3 commit=9 last=9",
                                                           "9501 n2 following term=3 leader=n3 commit=9 last=10"}));
    EXPECT_EQ(timeline_summary(timeline, 200),
              "3000: n1 is unresponsive\n3000: n2 becomes leader (term 2)\n9000: n1 resumes\n"
              "9500: n3 becomes leader (term 3)\n9501: n2 steps down\n");
    EXPECT_EQ(role_at(timeline, 1, 8999), Timeline::Role::paused);
    EXPECT_EQ(role_at(timeline, 1, 9000), Timeline::Role::follower);
}

TEST(Incident, InfersEventsOfDownMemberFromPeers) {
    const ClusterView view = cluster_with_members_up(2);  // n3 is down, and its log is on another machine
    const Timeline timeline = make_timeline(
        view, {"0 n1 following term=3 leader=n3 commit=5 last=5", "1 n2 following term=3 leader=n3 commit=5 last=5",
               "50 n1 peer_lost peer=n3 id=3", "90 n1 became_leader term=4 leader=n1 commit=5 last=5"});
    EXPECT_EQ(timeline.names, (std::vector<std::string>{"n1", "n2", "n3"}));
    EXPECT_EQ(timeline_summary(timeline),
              "0: n3 becomes leader (term 3)\n50: n3 stops responding\n90: n1 becomes leader (term 4)\n");
    EXPECT_EQ(role_at(timeline, 3, 49), Timeline::Role::leader);
    EXPECT_EQ(role_at(timeline, 3, 51), Timeline::Role::down);
}

// The leader may have transferred leadership and recorded that in a log that is not available here.
TEST(Incident, DoesNotInferPauseWithoutLeaderEvents) {
    const Timeline timeline =
        make_timeline(cluster_with_members_up(2), {"0 n1 following term=3 leader=n3 commit=5 last=5",
                                                   "1 n2 following term=3 leader=n3 commit=5 last=5",
                                                   "9000 n1 became_leader term=4 leader=n1 commit=5 last=5"});
    EXPECT_EQ(timeline_summary(timeline), "0: n3 becomes leader (term 3)\n9000: n1 becomes leader (term 4)\n");
}

TEST(Incident, CorrectsClockSkewSoElectionPrecedesFollowers) {
    ClusterView view = cluster_with_members_up(3);
    const Incident incident = build_incident(
        view,
        parse_test_events({"0 n1 recovered term=0 last=0 boot=1",
                           "5000 n1 became_leader term=1 leader=n1 commit=0 last=0",
                           "1000 n2 following term=1 leader=n1 commit=0 last=1", "1500 n2 alarm_raised alarm=disk_full",
                           "5002 n3 following term=1 leader=n1 commit=0 last=1"}),
        {}, kEightOClockMs + 10'000);
    EXPECT_EQ(role_at(incident.timeline, 2, 4999), Timeline::Role::non_member);
    EXPECT_EQ(role_at(incident.timeline, 2, 5000), Timeline::Role::follower);
    EXPECT_EQ(timeline_summary(incident.timeline, 5000), "5500: n2 is low on disk space\n");
    EXPECT_EQ(incident.clock_notes, std::vector<std::string>{"n2's clock was behind by at least 4 s."});
}

// A machine without a clock battery may boot in another year. One such event would compress the rest of the
// timeline into a point.
TEST(Incident, BackwardClockJumpDoesNotStretchTimeline) {
    const Timeline timeline =
        make_timeline(cluster_with_members_up(3), {"99999999999 n1 recovered term=1 last=0 boot=2",
                                                   "100 n1 became_leader term=2 leader=n1 commit=0 last=0",
                                                   "101 n2 following term=2 leader=n1 commit=0 last=0"});
    EXPECT_EQ(timeline_summary(timeline), "0: n1 restarts\n0: n1 becomes leader (term 2)\n");
    EXPECT_EQ(timeline.end, Instant{} + milliseconds(9'900));
}

TEST(Incident, IgnoresBriefLinkLoss) {
    const Timeline timeline =
        make_timeline(cluster_with_members_up(3),
                      after_startup({"1000 n2 peer_lost peer=n3 id=3", "1100 n2 peer_connected peer=n3 id=3",
                                     "2000 n2 peer_lost peer=n3 id=3", "2000 n3 peer_lost peer=n2 id=2",
                                     "4500 n3 peer_connected peer=n2 id=2", "4500 n2 peer_connected peer=n3 id=3"}));
    EXPECT_EQ(timeline_summary(timeline, 200), "2000: n2 and n3 lose their connection\n");
    ASSERT_EQ(timeline.faults.size(), 1u);
    EXPECT_EQ(timeline.faults[0].until - timeline.faults[0].from, milliseconds(2500));
}

TEST(Incident, AlarmLastsUntilClearedOrProcessExits) {
    const Timeline timeline =
        make_timeline(cluster_with_members_up(3),
                      after_startup({"1000 n2 alarm_raised alarm=disk_full", "2000 n2 alarm_cleared alarm=disk_full",
                                     "3000 n3 alarm_raised alarm=disk_stalled", "4000 n3 stopping leading=false"}));
    ASSERT_EQ(timeline.faults.size(), 2u);
    EXPECT_EQ(timeline.faults[0].until, Instant{} + milliseconds(2000));
    EXPECT_EQ(timeline.faults[1].until, Instant{} + milliseconds(4000));
}

// The election events may be too old to be retained.
TEST(Incident, AssumesCurrentLeaderWithoutElectionEvents) {
    const Timeline timeline = make_timeline(cluster_with_members_up(3), {"0 n2 disk_slow ms=300 more=0"});
    EXPECT_EQ(timeline_summary(timeline), "0: n1 is leader (term 4)\n0: n2 has a slow disk\n");
    EXPECT_EQ(role_at(timeline, 1, 0), Timeline::Role::leader);
    EXPECT_EQ(role_at(timeline, 3, 0), Timeline::Role::follower);
}

TEST(EventEntry, ParsesTextAndJsonIdentically) {
    const std::string text = "2027-01-15T08:00:00.250Z warn peer_refused peer=2 message=\"says \\\"n1\\\"\"";
    const std::string json =
        R"({"time":"2027-01-15T08:00:00.250Z","level":"warn","event":"peer_refused","peer":2,"message":"says \"n1\""})";
    for (const std::string& line : {text, json}) {
        const auto event = parse_event_entry("n3", line);
        ASSERT_TRUE(event) << line;
        EXPECT_EQ(event->time_ms, kEightOClockMs + 250);
        EXPECT_EQ(event->member, "n3");
        EXPECT_EQ(event->line, "peer_refused peer=2 message=\"says \\\"n1\\\"\"");
    }
    for (const char* line : {"", "{", "{}", "Segmentation fault", "2027-01-15T08:00:00.250Z"})
        EXPECT_FALSE(parse_event_entry("n3", line)) << line;
}

struct MemberHistoryTest : testing::Test {
    void SetUp() override {
        std::string name = (fs::temp_directory_path() / "raftd-past-XXXXXX").string();
        ASSERT_NE(::mkdtemp(name.data()), nullptr);
        member.dir = name;
        member.spec.name = "n2";
    }
    void TearDown() override { fs::remove_all(member.dir); }
    void write(const std::string& name, std::string_view text) const {
        std::ofstream(fs::path(member.dir) / name, std::ios::binary) << text;
    }
    LocalMember member;
};

TEST_F(MemberHistoryTest, ReadsOlderEventsFromLogFiles) {
    write("raftd.log.1", "2027-01-15T08:00:01.000Z info recovered boot=1\n");
    write("raftd.log",
          "2027-01-15T08:00:02.000Z info recovered boot=2\n2027-01-15T08:00:03.000Z info recovered boot=3\n");
    const EventEntry since{kEightOClockMs + 3000, "n2", "recovered boot=3"};
    const MemberHistory history = read_member_history(member, &since);
    ASSERT_EQ(history.events.size(), 2u);
    EXPECT_EQ(history.events[0].line, "recovered boot=1");
    EXPECT_EQ(history.events[1].line, "recovered boot=2");
    EXPECT_EQ(read_member_history(member, nullptr).events.size(), 3u);
}

// Only black boxes record messages. Their monotonic timestamps must be converted to wall-clock time.
TEST_F(MemberHistoryTest, ReadsMessagesFromBlackBox) {
    static const std::vector<ConfigEntry> configs{{Index{0}, Configuration{{{NodeId{1}}, {NodeId{2}}}, {}, false}}};
    const raft::RecoveredState recovered{
        .hard = {}, .base = {}, .runs = {}, .last = {}, .configs = configs, .health = {}, .boot = 1};
    const raft::Core core(raft::Options{}, NodeId{2}, recovered, 7, Instant{});
    daemon::BlackBox box(true);
    box.record_step(core, {Instant{} + seconds(500), raft::ev::Message{NodeId{1}, raft::msg::TimeoutNow{Term{3}}, {}}});
    box.record_collect(core);
    box.record_step(core, {Instant{} + seconds(502), raft::ev::Tick{}});
    write("blackbox-1800000009.bin", as_text(box.bytes()));
    write("blackbox-1800000001.bin", "of another build");
    write("raftd.log", "2027-01-15T08:00:08.900Z error check_failed message=\"x\"\n");
    const MemberHistory history = read_member_history(member, nullptr);
    EXPECT_EQ(history.unreadable_black_boxes, 1u);
    ASSERT_EQ(history.messages.size(), 1u);
    EXPECT_EQ(history.messages[0].time_us, (kEightOClockMs + 6900) * 1000);

    const Timeline timeline =
        build_incident(cluster_with_members_up(3), parse_test_events({"0 n1 peer_connected peer=n2 id=2"}),
                       history.messages, kEightOClockMs + 10'000)
            .timeline;
    ASSERT_EQ(timeline.messages.size(), 1u);
    EXPECT_EQ(timeline.messages[0].received_at, Instant{} + milliseconds(6900));
    EXPECT_EQ(timeline.messages[0].from, 1u);
    EXPECT_EQ(timeline.messages[0].to, 2u);
    EXPECT_EQ(timeline.messages[0].text, "timeout-now t3");
}

}  // namespace
}  // namespace raftd::cli
