// Trims, cursors, policy and checkpoints of a whole cluster whose members crash: equal everywhere, true to
// what was answered.
#include <gtest/gtest.h>

#include <cstring>
#include <map>

#include "tests/support/sim_requester.h"
#include "tests/support/talker.h"

namespace raftd::sim {
namespace {

struct RetentionTest : SimFixture, testing::Test {
    explicit RetentionTest(const ClusterOptions& options = {}) : SimFixture(51, options) {}

    void SetUp() override {
        start_all();
        ClientLoad load;
        load.appends_per_second = 100;
        load.reads_per_second = 0;
        load.follow = false;
        start_writer(load);
        requester = std::make_unique<Requester>(*this, 160);
        until([&] { return writer->acked() > 50; });
    }

    client::LeaderAnswer ask(const pb::Request& request) {
        requester->ask(request);
        std::optional<client::LeaderAnswer> answer;
        until([&] { return answer || (answer = requester->take()); });
        return answer.value_or(client::LeaderAnswer{});
    }
    /// One member crashes or is cut from power, and comes back; never two at once.
    void hurt() {
        auto hurt = static_cast<uint32_t>(1 + kernel.random.below(cluster.count()));
        if (kernel.random.below(2) == 0)
            cluster.kill(hurt);
        else
            cluster.cut_power(hurt, CrashPolicy::draw(kernel.random));
        run_for(milliseconds(static_cast<int64_t>(100 + kernel.random.below(1500))));
        cluster.start(hurt);
    }
    void expect_all_equal() {
        expect_states_equal();
        for (uint32_t i = 1; i <= cluster.count(); ++i)
            EXPECT_EQ(state(i).first_index(), state(1).first_index());
    }

    std::unique_ptr<Requester> requester;
};

struct FullDiskTest : RetentionTest {
    FullDiskTest() : RetentionTest(small_archives()) {}
};
struct InstallTest : RetentionTest {
    InstallTest() : RetentionTest(no_log_kept()) {}
};

pb::Request trim_request(uint64_t before) {
    pb::Request request;
    request.mutable_trim()->set_before(before);
    return request;
}

pb::Request cursor_request(pb::CursorChange::Op op, const std::string& name, uint64_t lsn,
                           bool hold = false) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_op(op);
    change.set_name(name);
    change.set_lsn(lsn);
    change.set_hold(hold);
    return request;
}

// What was answered holds under any leader: no trim goes back, none passes a hold that was acknowledged.
TEST_F(RetentionTest, EqualOnAllMembersOverCrashes) {
    Random random(9);
    std::map<std::string, uint64_t> held;  // by acknowledged holds
    uint64_t first = 1, trims = 0, kept = 0, crashes = 0;
    for (int round = 0; round < 150; ++round) {
        if (random.below(6) == 0) hurt(), ++crashes;
        pb::Request question;
        question.mutable_retention();
        auto now = ask(question).retained;
        ASSERT_TRUE(now);
        ASSERT_GE(now->first_lsn(), first);
        first = now->first_lsn();
        const uint64_t some = first + random.below(now->last_lsn() + 2 - first);
        const std::string name(1, static_cast<char>('a' + random.below(3)));
        switch (random.below(5)) {
            case 0:
                held.erase(name);  // unknown until it is answered
                if (!ask(cursor_request(pb::CursorChange::SET, name, some, true)).error) held[name] = some;
                break;
            case 1:
                held.erase(name);
                ask(cursor_request(pb::CursorChange::REMOVE, name, 0));
                break;
            case 2: {
                auto answer = ask(cursor_request(pb::CursorChange::ADVANCE, name, some));
                if (!answer.error && held.contains(name)) held[name] = std::max(held[name], some);
                break;
            }
            case 3: {
                pb::Request change;
                change.mutable_change_retention()->set_records(random.below(3) * 40);
                EXPECT_FALSE(ask(change).error);
                break;
            }
            default: {
                auto answer = ask(trim_request(some));
                ASSERT_FALSE(answer.error) << answer.error->what;
                trims += answer.retained->first_lsn() > first;
                kept += answer.retained->held_at() != 0;
                first = answer.retained->first_lsn();
            }
        }
        for (const auto& [cursor, lsn] : held) ASSERT_LE(first, lsn) << cursor;
    }
    expect_all_equal();
    EXPECT_GT(trims, 5u);
    EXPECT_GT(kept, 3u);
    EXPECT_GT(crashes, 10u);
    EXPECT_GT(raw(state(1).first_lsn()), 1u);
}

// A trim is how room is made, so it must not wait for a snapshot that lacks room; and what that one had
// written is given back.
TEST_F(FullDiskTest, ATrimFreesArchivesWhileNoSnapshotCanBeTaken) {
    const uint32_t member = leader();
    auto archives = [&] {
        const auto* snapshot = cluster.node(member)->snapshot();
        return snapshot == nullptr ? 0 : snapshot->archives.size();
    };
    until([&] { return archives() > 5; }, seconds(20));
    cluster.storage(member).fault = [](uint64_t, const DiskCall& call) {
        const bool writes =
            call.op == DiskOp::write && call.path.find("/snapshot/archive.tmp") != std::string_view::npos;
        return Verdict{writes ? ENOSPC : 0, false};
    };
    until([&] { return cluster.node(member)->dump().find("alarm=snapshot") != std::string::npos; },
          seconds(20));
    int error = 0;
    for (const std::string& name : cluster.storage(member).list("/data/snapshot", error))
        EXPECT_NE(name, "archive.tmp");
    ASSERT_FALSE(ask(trim_request(raw(state(member).point().lsn_next) - 1)).error);
    until([&] { return archives() <= 2; }, seconds(5));
    cluster.storage(member).fault = nullptr;
    run_for(seconds(3));
    expect_all_equal();
}

// A member was away while the others trimmed past all that it has: what it installs doesn't name its old
// archives, so nothing else would ever remove them.
TEST_F(InstallTest, OldArchivesGoWithTheSnapshotThatNamedThem) {
    const uint32_t member = follower();
    const auto archives = [&](uint32_t of) {
        const auto* snapshot = cluster.node(of)->snapshot();
        return snapshot == nullptr ? std::vector<snapshot::ArchiveInfo>() : snapshot->archives;
    };
    until([&] { return archives(member).size() > 5; });
    const Index last = cluster.node(member)->core().last();
    cluster.kill(member);
    run_for(seconds(10));
    ASSERT_FALSE(ask(trim_request(raw(state(leader()).point().lsn_next) - 1)).error);
    until([&] { return archives(leader()).front().before.index > last; });
    cluster.start(member);
    // Even if the folder can't be looked through for what is left, once the new snapshot is in force.
    cluster.storage(member).fault = [renamed = false](uint64_t, const DiskCall& call) mutable {
        renamed |= call.op == DiskOp::rename && call.path.find("/CURRENT") != std::string_view::npos;
        return Verdict{call.op == DiskOp::list && std::exchange(renamed, false) ? EIO : 0};
    };
    until([&] { return archives(member).front().before.index > last; });
    cluster.storage(member).fault = nullptr;
    EXPECT_EQ(reached[Reach::snapshot_installed], 1u);
    run_for(seconds(2));
    int error = 0;
    for (const std::string& name : cluster.storage(member).list("/data/snapshot", error))
        if (snapshot::is_archive_name(name)) {
            EXPECT_NE(snapshot::find_archive(archives(member), name), nullptr) << name;
        }
    expect_all_equal();
}

/// Clients fill some four archives a second. A follower that no majority needs makes about one.
struct BehindTest : RetentionTest {
    static ClusterOptions options() {
        ClusterOptions options = small_archives();
        options.wal_keep_bytes = 2u << 20;  // after a restart it needs no other member's snapshot
        options.state.archive = {.bytes = 1u << 20, .entries = 25};
        return options;
    }
    BehindTest() : RetentionTest(options()) {}

    void SetUp() override {
        RetentionTest::SetUp();
        slow = follower();
        until([&] { return cluster.node(slow)->snapshot() != nullptr; });
    }
    void keep_records(uint64_t records) {
        pb::Request change;
        change.mutable_change_retention()->set_records(records);
        ASSERT_FALSE(ask(change).error);
    }
    const snapshot::SnapshotManifest& in_force() const { return *cluster.node(slow)->snapshot(); }
    int64_t state_files() {
        int error = 0;
        return std::ranges::count_if(cluster.storage(slow).list("/data/snapshot", error),
                                     snapshot::is_state_file_name);
    }
    /// Runs until another snapshot is in force, and returns how many entries further it is.
    uint64_t next_snapshot() {
        const Index before = in_force().at.index;
        until([&] { return in_force().at.index > before; });
        return in_force().at.index - before;
    }
    /// What it has is what the others have, and nothing else is left.
    void expect_caught_up() {
        cluster.disk(slow).archive = {};
        expect_all_equal();
        run_for(seconds(3));
        EXPECT_EQ(in_force().state, cluster.node(leader())->snapshot()->state);
        cluster.truth().check_archives(slow, in_force().archives);
        EXPECT_LE(in_force().begin().index + 1, state(slow).first_index());
        SimFiles files(cluster.storage(slow));
        const auto current = snapshot::read_current(files, "/data/snapshot");
        EXPECT_EQ(snapshot::find_leftovers(files, "/data/snapshot", current.value()).value(),
                  std::vector<std::string>());
    }

    uint32_t slow = 0;
};

// Segments go with each one.
TEST_F(BehindTest, AMemberTakesASnapshotAtEachEnd) {
    cluster.disk(slow).archive = milliseconds(400);
    until([&] { return state(slow).applied() > in_force().at.index + 7 * 25; });
    for (int i = 0; i < 6; ++i) ASSERT_EQ(next_snapshot(), 25u) << i;
    run_for(seconds(20));
    EXPECT_LE(state_files(), 1 + 1 + 8 + 4);  // in force, being taken, waiting, about to go
    expect_caught_up();
}

// On a full disk no archive ends, so nothing else would let them go.
TEST_F(BehindTest, StatesThatWaitGoWhenASnapshotFails) {
    cluster.disk(slow).archive = milliseconds(400);
    until([&] { return state_files() >= 10; });
    writer->set_appending(false);
    run_for(milliseconds(100));
    cluster.storage(slow).fault = [](uint64_t, const DiskCall& call) {
        return Verdict{call.op == DiskOp::write && call.path.ends_with("archive.tmp") ? ENOSPC : 0};
    };
    run_for(seconds(3));
    EXPECT_EQ(state_files(), 3);  // in force, being taken, the newest
    cluster.storage(slow).fault = nullptr;
    run_for(seconds(5));
    expect_caught_up();
}

// P7: with a policy its log is bounded, though it never keeps up and is killed again and again.
TEST_F(BehindTest, ArchivesThatWereTrimmedMeanwhileAreNotMade) {
    keep_records(50);
    cluster.disk(slow).archive = milliseconds(400);
    uint64_t most = 0;
    for (int look = 0; look < 200; ++look) {
        run_for(milliseconds(100));
        most = std::max(most, state(slow).applied() - in_force().at.index);
    }
    EXPECT_LT(most, 400u);  // what is kept, a second until the trim, and the time of two snapshots
    uint64_t made = 0;
    cluster.comes_back = false;
    for (int round = 0; round < 12; ++round) {
        cluster.storage(slow).fault = [&made](uint64_t, const DiskCall& call) {
            made += call.op == DiskOp::rename && call.path.find("archive.tmp") != std::string_view::npos;
            return Verdict{};
        };
        for (int look = 0; look < 40 + round; ++look) {
            run_for(milliseconds(100));
            ASSERT_LT(state(slow).applied(), in_force().at.index + 800) << round;
            cluster.truth().check_archives(slow, in_force().archives);
        }
        cluster.kill(slow);
        cluster.start(slow);
    }
    cluster.storage(slow).fault = nullptr;
    EXPECT_EQ(reached[Reach::snapshot_installed], 0u);
    EXPECT_GT(made, 0u);
    EXPECT_LT(made, raw(state(slow).applied()) / 25 / 2);
    expect_caught_up();
}

// A backup needs all archives that its state counts on.
TEST_F(BehindTest, ASnapshotThatWasAskedForLacksNothing) {
    keep_records(200);
    cluster.disk(slow).archive = milliseconds(400);
    run_for(seconds(10));
    Talker talker(kernel, network, 150);
    talker.be_client_of(Cluster::name_of(leader()));
    const auto take = [&] {
        pb::Request request;
        request.mutable_take_snapshot();
        const uint32_t stream = talker.ask(request);
        until([&] { return talker.heard.answers.contains(stream); });
        return Index{talker.heard.answers.at(stream).snapshot_begun().index()};
    };
    const Index asked = take();
    run_for(seconds(1));
    ASSERT_GT(take(), asked);  // for another client, after another trim
    ASSERT_LT(in_force().at.index, asked);
    while (in_force().at.index < asked) ASSERT_NO_FATAL_FAILURE(next_snapshot());
    EXPECT_LT(in_force().begin().index + 1, state(slow).first_index()) << "no trim came meanwhile";
    EXPECT_FALSE(in_force().released(false));
    expect_caught_up();
}

// Chunks are sent again when their answers are lost, beside appends and over leaders: what is read back from
// the log is what was sent.
TEST_F(RetentionTest, AnUploadOverCrashesComesBackWhole) {
    Random random(17);
    std::vector<std::byte> content(40'000);
    for (std::byte& byte : content) byte = static_cast<std::byte>(random.next());
    pb::Request request;
    pb::CheckpointPart& part = *request.mutable_put_checkpoint();
    part.set_upto(20);
    part.set_size(content.size());
    part.set_sha256(std::string(32, 'x'));
    uint64_t id = 0;
    for (uint64_t at = 0; at < content.size();) {
        if (random.below(4) == 0) hurt();
        const uint64_t bytes = std::min<uint64_t>(1000 + random.below(3000), content.size() - at);
        part.set_offset(at);
        part.set_data(std::string(as_text(ByteView(content).subspan(at, bytes))));
        auto answer = ask(request);
        ASSERT_FALSE(answer.error) << answer.error->what;
        at += bytes;
        ASSERT_EQ(answer.retained->checkpoints_size(), 1);
        ASSERT_EQ(answer.retained->checkpoints(0).received(), at);
        id = answer.retained->checkpoints(0).id();
    }
    ASSERT_FALSE(ask(trim_request(21)).error);
    hurt();

    std::vector<std::byte> back;
    requester->open({.from = client::From::chunks, .value = id});
    until([&] {
        for (const auto& body : std::exchange(requester->bodies, {})) {
            pb::Command command;
            EXPECT_TRUE(command.ParseFromArray(body.data(), static_cast<int>(body.size())));
            const pb::CheckpointPart& kept = command.request().put_checkpoint();
            const ByteView data = as_bytes(kept.data());
            if (kept.offset() == back.size()) back.insert(back.end(), data.begin(), data.end());
        }
        return back.size() >= content.size() || requester->failed();
    });
    EXPECT_EQ(back, content);
    expect_all_equal();
    ASSERT_NE(state(1).retained().newest(), nullptr);
    EXPECT_EQ(state(1).retained().newest()->upto, Lsn{20});
}

}  // namespace
}  // namespace raftd::sim
