// Runs the member of a NodeHarness as a follower. The test acts as the leader (member 2) and as the members
// from which n1 fetches files and entries. These serve the log in reference_log.h and reply correctly unless
// `edit_reply` is set.
#pragma once

#include <gtest/gtest.h>

#include "base/checksum.h"
#include "daemon/storage/entry_fetcher.h"
#include "snapshot/archive_reader.h"
#include "snapshot/state_file.h"
#include "tests/unit/daemon/event_interceptor.h"
#include "tests/unit/daemon/fake_leader.h"
#include "tests/unit/daemon/reference_log.h"

namespace raftd::sim {

struct FakeSources {
    static constexpr const char* kSnapshotDir = "/data/snapshot";
    static constexpr uint64_t kTag = 7;  // the tag of every file

    /// A reply to a file request.
    struct Reply {
        uint64_t from;
        std::string name;  // the requested file or entry range
        proto::FrameType type = proto::FrameType::file_chunk;
        proto::FileChunk chunk{};
        std::string bytes{};
        int times = 1;  // how many times the reply is sent
        bool disconnects = false;

        void set(std::string content) {
            bytes = std::move(content);
            chunk.checksum = checksum(as_bytes(bytes));
        }
        void refuse() { chunk.code = static_cast<uint32_t>(proto::FileCode::gone), bytes.clear(); }
    };
    using ReplyEditor = std::function<void(Reply& reply)>;

    const ReferenceLog& reference = reference_log();
    EventInterceptor interceptor;
    NodeHarness harness;
    Term term{5};
    ReferenceLog::Snapshot source_snapshot = reference.snapshots.at(6);
    bool sends_heartbeats = true;  // whether member 2 sends heartbeats
    bool offers_snapshot = false;  // whether member 2 offers its snapshot with each heartbeat
    ReplyEditor edit_reply;
    uint64_t unreachable = 0;                 // a member that is connected but cannot be dialed
    int dial_count = 0;                       // bulk connections that n1 has dialed
    std::map<io::ConnId, uint64_t> accepted;  // the open bulk connections and their member ids

    explicit FakeSources(uint32_t members = 3) : harness(members) {
        harness.wrap_world = [this](Machine& machine) -> io::World& { return interceptor.wrap(machine); };
        harness.options.state_limits.archive.entries = ReferenceLog::kArchiveEntries;
        harness.options.transfer_chunk_bytes = 256;
        harness.options.settings.log.scrub_rate = 0;
        for (uint64_t id = 2; id <= members; ++id) harness.peer(id).grants_votes = false;
    }
    /// Starts or restarts n1.
    void start() {
        accepted.clear();
        harness.dials.clear();
        harness.start();
        run_for(milliseconds(30));
    }
    const daemon::Node& node() const { return harness.node(); }
    Index snapshot_at() const { return node().snapshot() ? node().snapshot()->at.index : Index{}; }

    void run_for(Duration time) {
        const Instant end = harness.kernel.now() + time;
        while (harness.kernel.now() < end && !harness.exit_status()) step();
    }
    /// Runs until `done` returns true, n1 exits or a simulated minute passes. Returns `done()`.
    bool run_until(const std::function<bool()>& done) {
        const Instant end = harness.kernel.now() + seconds(60);
        while (!done() && harness.kernel.now() < end && !harness.exit_status()) step();
        return done();
    }
    /// Releases the held jobs and runs `action`, so that n1 sees the results of both in a single turn.
    void in_one_turn(const std::function<void()>& action) {
        interceptor.machine->set_paused(true);
        interceptor.release();
        harness.run_for(milliseconds(25));
        action();
        interceptor.machine->set_paused(false);
    }

    /// Sends n1 its missing entries through `upto`, each in a separate write.
    void feed(Index upto, bool committed = true) {
        for (Index at = node().core().last() + 1; at <= upto; at = at + 1) {
            const raft::msg::AppendEntries append{term, reference.points.at(at - 1).id(), at, committed ? at : Index{},
                                                  0};
            harness.send_append_as(harness.peer(2), append, 1, as_bytes(reference.entries.at(at)));
            run_for(milliseconds(2));
            run_until([&] { return node().core().status().durable >= std::min(at, node().core().last()); });
        }
    }
    /// Sends entries until n1 has taken the snapshot that ends with `archive`.
    void feed_snapshot(uint64_t archive) {
        feed(reference.end(archive));
        EXPECT_TRUE(run_until([&] { return snapshot_at() == reference.end(archive); }));
        run_for(milliseconds(30));
    }
    /// Starts a new term whose leader overwrites the log after `keep` with one entry.
    void replace_after(Index keep) {
        term = term + 1;
        ScriptedLog log(reference.points.at(keep));
        log.append("another", term);
        harness.send_append_as(harness.peer(2), {term, log.id(keep), keep + 1, Index{}, 0}, 1,
                               log.bytes(keep + 1, keep + 1));
    }
    void disconnect(io::ConnId conn) {
        interceptor.machine->post({harness.kernel.now(), io::Closed{conn, io::CloseReason::reset}}, Inbox::kPeers);
        interceptor.machine->process_inbox();
    }
    void disconnect_all() {
        for (const auto& [conn, id] : std::exchange(accepted, {})) disconnect(conn);
    }
    /// Requests a file from n1, as another member would.
    void request_file(io::ConnId conn, const std::string& name, uint64_t offset = 0) {
        proto::FileRequest request{sizeof request, 1u << 20, 1, offset, 0, {}};
        std::memcpy(request.name, name.data(), name.size());
        harness.deliver(conn, proto::make_frame(proto::FrameType::file_request, 0, proto::fixed_bytes(request)), true);
    }
    std::vector<Reply> replies;  // n1's replies to request_file()

    pb::Status status() {
        pb::Request request;
        request.mutable_status();
        return harness.rpc(request).status();
    }
    bool has_alarm(const std::string& alarm) const { return node().dump().find("alarm=" + alarm) != std::string::npos; }
    void verify() {
        pb::Request request;
        request.mutable_verify()->set_run(++verify_runs_);
        harness.send_request(request);
    }
    static std::string path(const std::string& name) { return std::string(kSnapshotDir) + "/" + name; }
    bool has_file(const std::string& name) const { return std::ranges::count(harness.storage.paths(), path(name)); }
    void put_file(const std::string& name, const std::string& content) {
        SimFiles files(harness.storage);
        EXPECT_EQ(io::write_file_atomically(files, kSnapshotDir, name, as_bytes(content)).error, 0);
    }
    /// Makes the creation of manifests fail with ENOSPC until `harness.storage.fault_hook` is changed.
    void fail_manifest_writes() {
        harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {
            return DiskFault{call.creates && call.path.find("manifest-") != call.path.npos ? ENOSPC : 0};
        };
    }

    /// Expects that the snapshot ending with `archive` becomes current and that all its files are valid.
    void expect_snapshot(uint64_t archive) {
        ASSERT_TRUE(run_until([&] { return snapshot_at() == reference.end(archive); }))
            << (harness.exit_status() ? harness.exit_status()->message : node().dump());
        run_for(milliseconds(100));
        ASSERT_FALSE(harness.exit_status()) << harness.exit_status()->message;
        EXPECT_GE(node().state().applied(), reference.end(archive));
        SimFiles files(harness.storage);
        const auto current = snapshot::read_current(files, kSnapshotDir);
        ASSERT_TRUE(current && current->snapshot);
        EXPECT_EQ(current->snapshot->at, reference.points.at(reference.end(archive)));
        EXPECT_TRUE(snapshot::StateFile::open(files, kSnapshotDir, current->snapshot->state));
        for (const snapshot::ArchiveInfo& info : current->snapshot->archives)
            EXPECT_TRUE(snapshot::verify_archive(files, kSnapshotDir, info.name())) << info.name();
    }
    /// Returns the files that the current snapshot does not need.
    std::vector<std::string> leftovers() {
        SimFiles files(harness.storage);
        return *snapshot::find_leftovers(files, kSnapshotDir, *snapshot::read_current(files, kSnapshotDir));
    }

private:
    /// Advances time to the next event, which makes long waits cheap, and serves n1's requests.
    void step() {
        if (harness.kernel.now() >= next_heartbeat_) send_heartbeat();
        harness.kernel.run_until(std::min(harness.kernel.next_at(), harness.kernel.now() + milliseconds(5)));
        harness.run_for(microseconds(1));
        for (const NodeHarness::Dial& dial : std::exchange(harness.dials, {})) {
            if (dial.kind != io::ConnClass::peer_bulk) continue;
            ++dial_count;
            NodeHarness::FakePeer source = harness.peer(std::stoull(dial.address.substr(1)));
            if (raw(source.id) == unreachable) {
                disconnect(dial.conn);
                continue;
            }
            accepted[dial.conn] = raw(source.id);
            harness.accept_dial(source, dial.conn);
        }
        for (const NodeHarness::SentFrame& sent : std::exchange(harness.unhandled, {})) {
            if (sent.type() == proto::FrameType::file_request && accepted.contains(sent.conn)) serve_file_request(sent);
            if (sent.type() == proto::FrameType::file_chunk) record_reply(sent.payload());
        }
    }
    void send_heartbeat() {
        next_heartbeat_ = harness.kernel.now() + milliseconds(100);
        if (!sends_heartbeats || !harness.peer(2).linked) return;
        const LogPoint& genesis = reference.points.begin()->second;
        harness.send_append_as(harness.peer(2), {term, genesis.id(), genesis.index, Index{}, 0}, 0, {});
        if (offers_snapshot)
            harness.send_as(harness.peer(2), raft::msg::InstallSnapshot{term, source_snapshot.manifest.at.id()});
    }
    void record_reply(const Slice& payload) {
        Reply& reply = replies.emplace_back(Reply{1, {}});
        EXPECT_TRUE(proto::read_fixed(payload.view(), reply.chunk));
        reply.bytes = as_text(payload.suffix(proto::fixed_size(payload.view())).view());
    }
    void serve_file_request(const NodeHarness::SentFrame& sent) {
        proto::FileRequest request{};
        EXPECT_TRUE(proto::read_fixed(sent.payload().view(), request));
        Reply reply{accepted.at(sent.conn), request.name};
        reply.chunk = {sizeof reply.chunk, 0, request.request_id, request.offset, 0, kTag, 0, 0};
        if (const auto range = daemon::parse_range_name(reply.name)) {
            reply.set(reference.entries.at(range->first));
        } else if (reply.name.empty() || source_snapshot.files.contains(reply.name)) {
            const std::string file = reply.name.empty() ? snapshot::encode_snapshot_manifest(source_snapshot.manifest)
                                                        : source_snapshot.files.at(reply.name);
            reply.chunk.file_bytes = file.size();
            reply.set(file.substr(request.offset, request.bytes_max));
        } else {
            reply.refuse();
        }
        if (edit_reply) edit_reply(reply);
        const Slice frame = proto::make_frame(reply.type, 0, proto::fixed_bytes(reply.chunk), as_bytes(reply.bytes));
        for (int i = 0; i < reply.times; ++i) harness.deliver(sent.conn, frame, true);
        if (reply.disconnects) accepted.erase(sent.conn), disconnect(sent.conn);
    }

    Instant next_heartbeat_{};
    uint64_t verify_runs_ = 0;
};

/// Runs a scenario once for each job that n1 needs to get from `begin` to `done`. In each run, `resume` is
/// called while that job is held back.
inline void for_each_held_job(const std::function<void(FakeSources&)>& begin,
                              const std::function<bool(FakeSources&)>& done,
                              const std::function<void(FakeSources&)>& resume) {
    for (int jobs = 0; !testing::Test::HasFailure(); ++jobs) {
        SCOPED_TRACE("after " + std::to_string(jobs) + " jobs");
        FakeSources sources;
        begin(sources);
        sources.interceptor.hold_after(jobs);
        ASSERT_TRUE(sources.run_until([&] { return sources.interceptor.has_held_job() || done(sources); }));
        if (done(sources)) {
            EXPECT_GT(jobs, 1);
            return;
        }
        resume(sources);
    }
}

}  // namespace raftd::sim
