// The member of a Stage as a follower. The test plays its leader, member 2, and the members that it asks for
// files and entries. They have tests/support/given_log.h, and answer correctly until they are told otherwise.
#pragma once

#include <gtest/gtest.h>

#include "base/checksum.h"
#include "daemon/files/entry_fetch.h"
#include "snapshot/archive_reader.h"
#include "snapshot/state_file.h"
#include "tests/support/given_log.h"
#include "tests/support/meddler.h"
#include "tests/support/played_leader.h"

namespace raftd::sim {

struct PlayedSources {
    static constexpr const char* kFolder = "/data/snapshot";
    static constexpr uint64_t kTag = 7;  // of every file

    /// An answer that is about to go to n1.
    struct Reply {
        uint64_t from;
        std::string name;  // that was asked for
        proto::FrameType type = proto::FrameType::file_part;
        proto::FilePart part{};
        Term term{};  // 0: the answer has none, as those of version 0.1.0
        std::string bytes{};
        int times = 1;  // that it is sent
        bool hangs_up = false;

        void set(std::string content) {
            bytes = std::move(content);
            part.checksum = checksum(as_bytes(bytes));
        }
        void refuse() { part.code = static_cast<uint32_t>(proto::FileCode::gone), bytes.clear(); }
    };
    using Lie = std::function<void(Reply& reply)>;

    const GivenLog& given = given_log();
    Meddler meddler;
    Stage stage;
    Term term{5};
    GivenLog::Snapshot theirs = given.snapshots.at(6);
    bool leads = true, offers = false;  // member 2 sends heartbeats; and offers its snapshot with each
    Lie lie;
    uint64_t unreachable = 0;               // this member is linked, but can't be dialed
    int dials = 0;                          // by n1, to ask for something
    std::map<io::ConnId, uint64_t> picked;  // those of them that are open, and who is there

    explicit PlayedSources(uint32_t members = 3) : stage(members) {
        stage.world_of = [this](Machine& machine) -> io::World& { return meddler.around(machine); };
        stage.options.state_limits.archive.entries = GivenLog::kArchiveEntries;
        stage.options.transfer_part_bytes = 256;
        stage.options.settings.log.scrub_rate = 0;
        for (uint64_t id = 2; id <= members; ++id) stage.peer(id).grants = false;
    }
    /// Also after a kill.
    void start() {
        picked.clear();
        stage.dialed.clear();
        stage.start();
        run_for(milliseconds(30));
    }
    const daemon::Node& node() const { return stage.node(); }
    Index snapshot_at() const { return node().snapshot() ? node().snapshot()->at.index : Index{}; }

    void run_for(Duration time) {
        const Instant end = stage.kernel.now() + time;
        while (stage.kernel.now() < end && !stage.ended()) step();
    }
    /// At most a minute; whether it came true.
    bool until(const std::function<bool()>& done) {
        const Instant end = stage.kernel.now() + seconds(60);
        while (!done() && stage.kernel.now() < end && !stage.ended()) step();
        return done();
    }
    /// n1 learns in one turn of what `meanwhile` does, and of the end of the jobs that were held.
    void in_one_turn(const std::function<void()>& meanwhile) {
        meddler.machine->pause(true);
        meddler.release();
        stage.run_for(milliseconds(25));
        meanwhile();
        meddler.machine->pause(false);
    }

    /// The entries that n1 lacks up to here, each in a write of its own.
    void feed(Index upto, bool committed = true) {
        for (Index at = node().core().last() + 1; at <= upto; at = at + 1) {
            const raft::msg::Append append{term, given.points.at(at - 1).id(), at, committed ? at : Index{},
                                           0};
            stage.send_append_as(stage.peer(2), append, 1, as_bytes(given.entries.at(at)));
            run_for(milliseconds(2));
            until([&] { return node().core().view().durable >= std::min(at, node().core().last()); });
        }
    }
    /// Until n1 has taken the snapshot that ends with this archive.
    void feed_snapshot(uint64_t archive) {
        feed(given.end(archive));
        EXPECT_TRUE(until([&] { return snapshot_at() == given.end(archive); }));
        run_for(milliseconds(30));
    }
    /// A leader of the next term puts one entry of its own behind `keep`.
    void replace_after(Index keep) {
        term = term + 1;
        OwnLog own(given.points.at(keep));
        own.append("another", term);
        stage.send_append_as(stage.peer(2), {term, own.id(keep), keep + 1, Index{}, 0}, 1,
                             own.bytes(keep + 1, keep + 1));
    }
    void hang_up(io::ConnId conn) {
        meddler.machine->post({stage.kernel.now(), io::Closed{conn, io::CloseReason::reset}}, Inbox::kPeers);
        meddler.machine->settle();
    }
    void hang_up_all() {
        for (const auto& [conn, id] : std::exchange(picked, {})) hang_up(conn);
    }
    /// Another member asks n1.
    void ask(io::ConnId conn, const std::string& name, uint64_t offset = 0) {
        proto::FileAsk asked{sizeof asked, 1u << 20, 1, offset, 0, {}};
        std::memcpy(asked.name, name.data(), name.size());
        stage.deliver(conn, proto::make_frame(proto::FrameType::file_ask, 0, proto::fixed_bytes(asked)),
                      true);
    }
    std::vector<Reply> replies;  // of n1, to that

    pb::Status status() {
        pb::Request request;
        request.mutable_status();
        return stage.asked(request).status();
    }
    bool has_alarm(const std::string& alarm) const {
        return node().dump().find("alarm=" + alarm) != std::string::npos;
    }
    void verify() {
        pb::Request request;
        request.mutable_verify()->set_run(++verified_);
        stage.ask(request);
    }
    static std::string path(const std::string& name) { return std::string(kFolder) + "/" + name; }
    bool has(const std::string& name) const { return std::ranges::count(stage.storage.paths(), path(name)); }
    void put(const std::string& name, const std::string& content) {
        SimFiles files(stage.storage);
        EXPECT_EQ(io::write_file_atomically(files, kFolder, name, as_bytes(content)).error, 0);
    }
    /// The disk is full for manifests, until `stage.storage.fault` is changed.
    void refuse_manifests() {
        stage.storage.fault = [](uint64_t, const DiskCall& call) {
            return Verdict{call.makes && call.path.find("manifest-") != call.path.npos ? ENOSPC : 0};
        };
    }

    /// The snapshot that ends with this archive comes to be in force, and each of its files is right.
    void expect_snapshot(uint64_t archive) {
        ASSERT_TRUE(until([&] { return snapshot_at() == given.end(archive); }))
            << (stage.ended() ? stage.ended()->why : node().dump());
        run_for(milliseconds(100));
        ASSERT_FALSE(stage.ended()) << stage.ended()->why;
        EXPECT_GE(node().state().applied(), given.end(archive));
        SimFiles files(stage.storage);
        const auto current = snapshot::read_current(files, kFolder);
        ASSERT_TRUE(current && current->snapshot);
        EXPECT_EQ(current->snapshot->at, given.points.at(given.end(archive)));
        EXPECT_TRUE(snapshot::StateFile::open(files, kFolder, current->snapshot->state));
        for (const snapshot::ArchiveInfo& info : current->snapshot->archives)
            EXPECT_TRUE(snapshot::verify_archive(files, kFolder, info.name())) << info.name();
    }
    /// Files that the snapshot in force doesn't need.
    std::vector<std::string> leftovers() {
        SimFiles files(stage.storage);
        return *snapshot::find_leftovers(files, kFolder, *snapshot::read_current(files, kFolder));
    }

private:
    /// Time passes up to the next thing that happens, so a long wait costs little.
    void step() {
        if (stage.kernel.now() >= beat_at_) beat();
        stage.kernel.run_until(std::min(stage.kernel.next_at(), stage.kernel.now() + milliseconds(5)));
        stage.run_for(microseconds(1));
        for (const Stage::Dialed& dialed : std::exchange(stage.dialed, {})) {
            if (dialed.kind != io::ConnClass::peer_bulk) continue;
            ++dials;
            Stage::Peer source = stage.peer(std::stoull(dialed.address.substr(1)));
            if (raw(source.id) == unreachable) {
                hang_up(dialed.conn);
                continue;
            }
            picked[dialed.conn] = raw(source.id);
            stage.take_dial(source, dialed.conn);
        }
        for (const Stage::Sent& sent : std::exchange(stage.others, {})) {
            if (sent.type() == proto::FrameType::file_ask && picked.contains(sent.conn)) answer(sent);
            if (sent.type() == proto::FrameType::file_part) note(sent.payload());
        }
    }
    void beat() {
        beat_at_ = stage.kernel.now() + milliseconds(100);
        if (!leads || !stage.peer(2).linked) return;
        const LogPoint& genesis = given.points.begin()->second;
        stage.send_append_as(stage.peer(2), {term, genesis.id(), genesis.index, Index{}, 0}, 0, {});
        if (offers) stage.send_as(stage.peer(2), raft::msg::Snapshot{term, theirs.manifest.at.id()});
    }
    void note(const Slice& payload) {
        Reply& reply = replies.emplace_back(Reply{1, {}});
        EXPECT_TRUE(proto::read_fixed(payload.view(), reply.part));
        reply.bytes = as_text(payload.from(proto::fixed_size(payload.view())).view());
    }
    void answer(const Stage::Sent& sent) {
        proto::FileAsk asked{};
        EXPECT_TRUE(proto::read_fixed(sent.payload().view(), asked));
        Reply reply{picked.at(sent.conn), asked.name};
        reply.part = {sizeof reply.part, 0, asked.request, asked.offset, 0, kTag, 0};
        if (const auto range = daemon::parse_range_name(reply.name)) {
            reply.set(given.entries.at(range->first));
        } else if (reply.name.empty() || theirs.files.contains(reply.name)) {
            const std::string file =
                reply.name.empty() ? snapshot::encode_snapshot(theirs.manifest) : theirs.files.at(reply.name);
            reply.part.file_bytes = file.size();
            reply.set(file.substr(asked.offset, asked.bytes_max));
        } else {
            reply.refuse();
        }
        if (lie) lie(reply);
        proto::FilePartAndTerm longer{reply.part, raw(reply.term)};
        longer.part.size = sizeof longer;
        const ByteView fixed =
            reply.term == Term{} ? proto::fixed_bytes(reply.part) : proto::fixed_bytes(longer);
        const Slice frame = proto::make_frame(reply.type, 0, fixed, as_bytes(reply.bytes));
        for (int i = 0; i < reply.times; ++i) stage.deliver(sent.conn, frame, true);
        if (reply.hangs_up) picked.erase(sent.conn), hang_up(sent.conn);
    }

    Instant beat_at_{};
    uint64_t verified_ = 0;
};

/// Runs a case once for each job that n1 needs to get from `begin` to `done`. That job is held back when
/// `go_on` is called.
inline void at_each_job(const std::function<void(PlayedSources&)>& begin,
                        const std::function<bool(PlayedSources&)>& done,
                        const std::function<void(PlayedSources&)>& go_on) {
    for (int jobs = 0; !testing::Test::HasFailure(); ++jobs) {
        SCOPED_TRACE("after " + std::to_string(jobs) + " jobs");
        PlayedSources rig;
        begin(rig);
        rig.meddler.hold_after(jobs);
        ASSERT_TRUE(rig.until([&] { return rig.meddler.holds_a_job() || done(rig); }));
        if (done(rig)) {
            EXPECT_GT(jobs, 1);
            return;
        }
        go_on(rig);
    }
}

}  // namespace raftd::sim
