// Connects a BucketSaver to a simulated cluster, and checks restores from its bucket against the committed log. The
// saver's blocking calls advance the simulation.
#pragma once

#include "backup/bucket_saver.h"
#include "backup/restored_cluster.h"
#include "base/atomic_append.h"
#include "proto/errors.h"
#include "sim/actors/control_client.h"
#include "tests/support/raw_client.h"
#include "tests/support/sim_bucket.h"
#include "tests/support/sim_fixture.h"

namespace raftd::sim {

using backup::BackupObject;
using backup::BucketReader;
using backup::RestoreTarget;

/// A member that runs alone, in its own world, on a disk that has a restored cluster.
class RestoredMember {
public:
    static constexpr const char* kDir = "/new";

    RestoredMember(SimStorage& storage, daemon::NodeOptions options, Instant started_at)
        : options_(std::move(options)), machine_(world_.kernel, storage, disk_, clock_, world_.network, 1, 1) {
        world_.kernel.run_until(started_at);
        options_.settings.data_dir = std::string(kDir) + "/n1/data";
        options_.settings.name = "n1";
        options_.settings.listen_peer = {};
        options_.store_factory = &store_;
        machine_.run([&] {
            node_ = std::move(daemon::Node::open(machine_.io(), options_).value());
            node_->start().value();
            machine_.set_handler(node_.get());
        });
        run_until(
            [&] { return node_->state().point().term == node_->core().term() && node_->core().accepts_proposals(); });
        client_.restart({"n1:7002"});
    }
    const state::State& state() const { return node_->state(); }

    /// Returns the LSNs of all records in `scope`, and has `oracle` check them unless it is null.
    std::set<Lsn> read(const Scope& scope, ClientOracle* oracle) {
        std::set<Lsn> lsns;
        client::TailRequest request{.scope = scope, .with_topic_names = true};
        request.allow_gaps = true;
        const client::TailId id = client_.session().open_tail(request);
        run_until([&] {
            client::TailStream& tail = client_.session().tail(id);
            for (client::StreamRecord record; tail.next({&record, 1}) != 0; lsns.insert(record.lsn))
                if (oracle != nullptr) oracle->on_delivered(record);
            if (tail.failure()) fail_run("cannot read from the restored member: {}", tail.failure()->message);
            return tail.has_ended();
        });
        return lsns;
    }
    /// Waits for a snapshot of the entire log.
    void take_snapshot() {
        pb::Request request;
        request.mutable_take_snapshot();
        pb::SnapshotStarted started;
        do {
            world_.kernel.run_until(world_.kernel.now() + milliseconds(static_cast<int64_t>(started.wait_ms())));
            client_.send(request);
            run_until([&] { return !client_.is_pending(); });
            started = client_.take_response().value().snapshot_started();
        } while (started.wait_ms() != 0);
        run_until([&] { return raw(node_->snapshot()->at.index) >= started.index(); });
    }

private:
    void run_until(const std::function<bool()>& is_done) {
        for (const Instant end = world_.kernel.now() + seconds(200);;) {
            if (machine_.exit_status()) fail_run("the restored member has exited: {}", machine_.exit_status()->message);
            if (is_done()) return;
            if (world_.kernel.now() > end) fail_run("the restored member is stuck: {}", node_->dump());
            world_.kernel.run_until(world_.kernel.now() + milliseconds(20));
        }
    }

    SimContext world_{1};
    DiskModel disk_;
    ClockModel clock_;
    SimStoreDisk store_disk_;
    SimStoreFactory store_{store_disk_};
    daemon::NodeOptions options_;
    Machine machine_;
    std::unique_ptr<daemon::Node> node_;
    ControlClient client_{world_.kernel, world_.network, 190};
};

struct BucketFixture : SimFixture, io::Clock {
    SimBucket::Objects objects;
    SimBucket bucket{objects, kernel.random.next()};  // for savers
    SimBucket reliable{objects};                      // for checks
    /// Lets time pass for a blocking call.
    std::function<void(Duration)> advance = [this](Duration time) { run_for(time); };
    std::map<std::string, uint64_t> reached;  // how often each interesting case has occurred

    BucketFixture(uint64_t seed, const ClusterOptions& options) : SimFixture(seed, options) {
        trace.enabled = std::getenv("RAFTD_TRACE") != nullptr;
        cluster.checker().on_created = [this](ByteView entry) {
            EntryCursor cursor(entry);
            entries_[cursor.next()->chain] = as_text(entry);
        };
    }

    Instant now() override { return kernel.now(); }
    WallTime wall() override { return wall_time_at(kWallStartMs + kernel.now().ns / 1'000'000); }
    void wake_at(Instant) override {}

    Index committed() { return Index{cluster.checker().committed()}; }
    /// Returns the committed entry `index`.
    const std::string& entry(Index index) { return entries_.at(cluster.checker().commit_chain(raw(index))); }
    LogPoint point(Index index) {
        EntryCursor cursor(as_bytes(entry(index)));
        return point_after(*cursor.next());
    }
    /// Returns true if the committed entry `index` belongs to an atomic append and is not its last batch.
    bool is_inside_append(Index index) {
        EntryCursor cursor(as_bytes(entry(index)));
        return batches_after(*cursor.next()) != 0;
    }
    /// Returns the objects of one kind, in the order of their names.
    std::vector<BackupObject> stored(BackupObject::Kind kind) const {
        std::vector<BackupObject> found;
        for (const auto& [name, content] : objects)
            if (auto object = backup::parse_object({name, content.size()}); object && object->kind == kind)
                found.push_back(std::move(*object));
        return found;
    }
    std::unique_ptr<BucketReader> open_reader() { return BucketReader::open(reliable).value(); }

    /// Restores as raftctl does, checks the result, and returns its end. If `starts_member` is true, also checks what
    /// the new member serves.
    Result<LogPoint> restore(const std::optional<RestoreTarget>& target = {}, bool starts_member = false) {
        TRY(reader, BucketReader::open(reliable));
        for (;;) {
            const size_t lost = reader->lost_objects();
            const Result<LogPoint> end = try_restore(*reader, target, starts_member);
            if (end) return end;
            if (reader->lost_objects() == lost) return reader->explain(end.error());
        }
    }

private:
    Result<LogPoint> try_restore(BucketReader& reader, const std::optional<RestoreTarget>& target, bool starts_member) {
        SimStorage storage;
        SimFiles files(storage);
        TRY(source, backup::open_bucket_source(reader, target));
        if (target) TRY_VOID(backup::truncate_source(files, source, *target));
        backup::RestoredCluster fresh;
        fresh.dir = RestoredMember::kDir;
        fresh.spec.name = "fresh";
        fresh.spec.id = {7, 8};
        fresh.spec.members = {
            {.id = source.next_id, .name = "n1", .peer = "n1:7001", .client = "n1:7002", .data = "n1"}};
        TRY_VOID(backup::create_restored_cluster(files, source, fresh));
        const LogPoint end = source.last;
        check_restored_files(files, end);
        if (target) check_end(end, *target);
        const bool is_pruned = source.complete_at > source.dir.base.index;
        reached["restore of a pruned snapshot"] += is_pruned;
        reached["restore inside a snapshot"] += source.truncation.has_value();
        if (!starts_member) return end;
        RestoredMember member(storage, cluster.node_options(1), kernel.now());
        if (!source.truncation) check_cursors(member, source.dir.genesis, end.index);
        check_records(member, source);
        member.take_snapshot();
        check_records(member, source);
        const state::SharedPlan& plan = member.state().cleaning().plan();
        reached["start with an unfinished round"] += plan && plan->round > source.backup->snapshot().cleaning.finished;
        reached["start with kept files"] += !source.backup->snapshot().kept.empty();
        return end;
    }

    /// Requires that the archives and the log of the new member have the committed entries up to `end`.
    void check_restored_files(io::Files& files, const LogPoint& end) {
        if (end.index > committed() || end != point(end.index)) fail_run("entry {} is not committed", end.index);
        const auto member = backup::open_member_source(files, "/new/n1/data").value();
        Index last = member.backup->snapshot().log_start().index;
        const auto compare = [&](ByteView entries) {
            for (EntryCursor cursor(entries); last < end.index && cursor.next(); last = last + 1)
                if (as_text(cursor.entry()) != entry(last + 1)) fail_run("the restored entry {} differs", last + 1);
            return Result<void>();
        };
        for (const snapshot::ArchiveInfo& info : member.backup->snapshot().archives) {
            auto archive = member.backup->open_archive(info).value();
            for (size_t frame = 0; frame < archive.frames().size(); ++frame)
                (void)compare(archive.read_frame(frame).value());
        }
        backup::for_each_log_chunk(files, member, compare).value();
        if (last != end.index || member.last.lsn_next != end.lsn_next)
            fail_run("the restored log ends at entry {} instead of {}", last, end.index);
    }

    /// Requires that `end` is the last point within `target`. A period may end within a millisecond.
    void check_end(const LogPoint& end, const RestoreTarget& target) {
        const auto position = [&](const LogPoint& at) {
            return target.by == RestoreTarget::By::lsn ? raw(at.lsn_next) - 1 : raw(at.timestamp_ms);
        };

        // An atomic append is restored as a whole or not at all (H31), so only its last batch is a point.
        if (is_inside_append(end.index)) fail_run("a restore ends inside an atomic append, with entry {}", end.index);

        Index next = end.index + 1;
        while (next <= committed() && (position(point(next)) == position(end) || is_inside_append(next)))
            next = next + 1;
        const bool ends_early =
            position(end) < target.value && (next > committed() || position(point(next)) <= target.value);
        if (position(end) > target.value || ends_early)
            fail_run("a restore to {} ends at {}, with entry {}", target.value, position(end), end.index);
    }

    void check_cursors(RestoredMember& member, const snapshot::Genesis& genesis, Index end) {
        state::State expected(member.state().limits(), snapshot::genesis_point(genesis), genesis.feature_level,
                              snapshot::genesis_config(genesis));
        while (expected.applied() < end) {
            EntryCursor cursor(as_bytes(entry(expected.applied() + 1)));
            const EntryHeader& header = *cursor.next();
            expected.apply(header, cursor.body());
        }
        if (member.state().retention().cursors().all() != expected.retention().cursors().all() ||
            member.state().trim_point() != expected.trim_point())
            fail_run("the cursors or the trim point differ from those at entry {}", end);
        reached["start with cursors"] += expected.retention().cursors().count() != 0;
    }

    /// Requires that the member serves exactly the records that were live at the end of `source`. Inside a snapshot,
    /// they must also be live at the snapshot's end, and the restore must name the topics of the others.
    void check_records(RestoredMember& member, const backup::RestoreSource& source) {
        const LogPoint& end = source.last;
        const std::set<Lsn> log = member.read({}, cluster.checker().topics ? &oracle : nullptr);
        const Lsn gapless = member.state().gapless_lsn();
        const auto complete = static_cast<uint64_t>(std::distance(log.lower_bound(gapless), log.end()));
        if (complete != end.lsn_next - gapless || (!log.empty() && *log.rbegin() >= end.lsn_next))
            fail_run("a member that was restored to entry {} serves {} records", end.index, log.size());
        const std::optional<RetentionChecker>& model = cluster.checker().retention;
        if (!model) return;
        const Index state_index = source.truncation ? source.backup->snapshot().at.index : end.index;
        const state::TopicLosses losses =
            backup::load_restored_state(*source.backup, source.truncation, [] { return true; }).value().losses;
        const std::set<Lsn> served = member.read("*", &oracle);
        for (Lsn lsn{1}; lsn < end.lsn_next; lsn = lsn + 1) {
            const CompactionChecker::Record& record = model->compaction().at(lsn);
            const bool may_be_compacted =
                lsn < gapless && (record.expired_after_ms != 0 || (record.is_superseded && record.next < end.lsn_next));
            if (model->is_live(lsn, state_index) ? !served.contains(lsn) && !may_be_compacted : served.contains(lsn))
                fail_run("a member that was restored to entry {} wrongly serves or omits LSN {}", end.index, lsn);
            reached["compacted record"] += model->is_live(lsn, state_index) && !served.contains(lsn);
            reached["kept record"] += lsn < member.state().trim_point() && served.contains(lsn);
            if (!model->is_live(lsn, end.index) || model->is_live(lsn, state_index)) continue;
            const TopicChecker::Topic& topic = model->topics().at(model->topics().locate(lsn).topic);
            if (std::ranges::count(topic.exists_at(state_index) ? losses.incomplete : losses.deleted, topic.name) == 0)
                fail_run("a restore to entry {} loses LSN {} without naming topic {}", end.index, lsn, topic.name);
        }
    }

    std::map<uint64_t, std::string> entries_;  // all entries that leaders have created, by chain value
};

/// The cluster as one saver process sees it. Each number uses two network hosts.
class SimOrigin final : public backup::BackupOrigin {
public:
    SimOrigin(BucketFixture& fixture, uint32_t number) : fixture_(fixture), host_(150 + 2 * number) {}

    double follower_chance = 0;      // that a read does not go to the leader
    uint32_t snapshot_member = 0;    // the member that snapshots come from, or 0 for any
    backup::SaverProgress progress;  // the latest report
    std::vector<std::string> warnings;
    std::function<void()> on_report = [] {};

    /// Sends `request` to `member`, or to the leader if that is 0.
    Result<pb::Response> call(const pb::Request& request, uint32_t member = 0) {
        return call(reader_, host_, member != 0 ? member : fixture_.leader(), request);
    }

    Result<pb::LogEntries> read_entries(Index after) override {
        const pb::Request request = backup::make_entries_request(after);
        const uint32_t other = random_member();
        const daemon::Node* node = fixture_.cluster.node(other);
        const bool is_follower = node != nullptr && node->core().role() != raft::Role::leader;
        TRY(response, call(request, is_follower && fixture_.kernel.random.chance(follower_chance) ? other : 0));
        return response.log_entries();
    }
    Result<Index> take_snapshot() override {
        pb::Request request;
        request.mutable_take_snapshot();
        TRY(response, call(request));
        if (response.snapshot_started().wait_ms() != 0) return error(Errc::unavailable, "too many snapshots");
        return Index{response.snapshot_started().index()};
    }
    Result<pb::BackupStarted> begin_backup(Index index_min, uint64_t finished_min) override {
        pb::Request request;
        request.mutable_begin_backup()->set_index_min(raw(index_min));
        request.mutable_begin_backup()->set_finished_min(finished_min);
        request.mutable_begin_backup()->set_accepts_pruned(true);
        for (int attempt = 0;; ++attempt, fixture_.advance(milliseconds(20))) {
            const Result<pb::Response> response =
                call(session_, host_ + 1, snapshot_member != 0 ? snapshot_member : random_member(), request);
            if (response) return response->backup_started();
            if (attempt == 30) return response.error();
        }
    }
    Result<void> download(client::BackupFetcher& fetcher) override {
        Connection session = std::exchange(session_, {});  // closing the connection ends the backup
        TRY_VOID(fetcher.start());
        while (!fetcher.is_done()) {
            TRY(response, call(session, host_ + 1, session.member, fetcher.next_request().value()));
            TRY_VOID(fetcher.on_response(response));
        }
        return {};
    }
    bool has_tls() const override { return false; }
    // A simulation has one history, so no gap needs an operator.
    Result<Duration> find_longest_uptime() override { return seconds(86'400); }
    void warn(const std::string& warning) override { warnings.push_back(warning); }
    Result<void> report(const backup::SaverProgress& latest) override {
        progress = latest;
        on_report();
        return {};
    }

private:
    struct Connection {
        uint32_t member = 0;
        std::unique_ptr<RawClient> client;
    };
    uint32_t random_member() {
        const std::vector<uint32_t> machines = fixture_.cluster.machines();
        return machines[fixture_.kernel.random.below(machines.size())];
    }
    Result<pb::Response> call(Connection& connection, uint32_t host, uint32_t member, const pb::Request& request) {
        if (member == 0 || !fixture_.cluster.is_up(member)) return error(Errc::unreachable, "the member is down");
        if (connection.member != member) {
            connection = {};
            connection = {member, std::make_unique<RawClient>(fixture_.kernel, fixture_.network, host)};
            connection.client->connect_to(Cluster::name_of(member));
        }
        std::map<uint32_t, pb::Response>& responses = connection.client->responses.control;
        const uint32_t stream = connection.client->send_request(request);
        for (const Instant end = fixture_.now() + milliseconds(500); !responses.contains(stream);) {
            fixture_.advance(milliseconds(1));
            if (fixture_.now() < end) continue;
            connection = {};
            return error(Errc::unreachable, "the member has not responded");
        }
        pb::Response response = std::move(responses.extract(stream).mapped());
        if (response.has_error()) return decode_error(response.error());
        return response;
    }

    BucketFixture& fixture_;
    const uint32_t host_;
    Connection reader_, session_;
};

/// A process that saves the cluster of a fixture. Destroying the object kills the process.
struct SaverProcess {
    SaverProcess(BucketFixture& fixture, const backup::SaverOptions& options, uint32_t number = 0)
        : origin(fixture, number), saver(fixture.bucket, origin, fixture, options) {}
    SimOrigin origin;
    backup::BucketSaver saver;

    /// Calls BucketSaver::follow(), and fails with the problem that it has reported.
    Result<Duration> follow() {
        const Duration wait = saver.follow();
        if (origin.progress.problem) return *origin.progress.problem;
        return wait;
    }
    Index restorable() const { return origin.progress.restorable ? origin.progress.restorable->end().index : Index{}; }
};
/// The exception with which a test kills a saver inside a call.
struct SaverKilled {};

using StoredKind = BackupObject::Kind;

template <class T>
Errc code_of(const Result<T>& result) {
    return result ? Errc::ok : result.error().code;
}

/// A running cluster with a client that appends, and one saver.
struct BucketCluster : BucketFixture {
    backup::SaverOptions options{.keep = {}, .snapshot_interval = seconds(10), .part_bytes = 1024};
    SimOrigin admin{*this, 5};
    RawClient appender{kernel, network, 170};
    std::optional<SaverProcess> process;

    explicit BucketCluster(const ClusterOptions& cluster_options = no_log_kept(), bool has_rules = false)
        : BucketFixture(66, cluster_options) {
        if (has_rules) {
            cluster.checker().topics.emplace(100);
            cluster.add_retention_checker();
        }
        start_all();
        appender.connect_to(Cluster::name_of(leader()));
    }
    void append(int batches, const std::string& record = "record") {
        for (int i = 0; i < batches; ++i) {
            const uint32_t stream = appender.send_append(AppendDraft::of({record}));
            run_until([&] { return appender.responses.appends.contains(stream); });
        }
        run_for(milliseconds(500));
    }
    /// Trims all records but the last one.
    void trim() {
        pb::Request request;
        request.mutable_trim()->set_before(raw(point(committed()).lsn_next) - 1);
        admin.call(request).value();
        run_for(seconds(2));
    }
    Result<backup::BucketSaver::Summary> save() { return SaverProcess(*this, options, 1).saver.save(); }
    Result<Duration> follow() {
        if (!process) process.emplace(*this, options);
        return process->follow();
    }
    /// Appends, and saves the entries and the cluster's snapshot.
    void append_and_follow(int batches) {
        append(batches);
        run_for(options.snapshot_interval);
        follow().value();
        if (process->restorable() < committed()) follow().value();  // the saver has started over from the snapshot
        ASSERT_EQ(process->restorable(), committed());
    }
    /// Follows the cluster for `time`, and returns the outcome of the last call.
    Result<Duration> follow_for(Duration time) {
        for (const Instant end = now() + time; now() < end; run_for(seconds(2))) (void)follow();
        return follow();
    }
    /// Returns the first part of the newest snapshot's state file.
    std::string newest_state_part() {
        const backup::SavedSnapshot saved = open_reader()->newest_snapshot().value();
        return saved.manifest.files().at(saved.current.snapshot->state.name).front().info.name;
    }
    /// Adds a copy of `object` that belongs to another cluster, and returns its name.
    std::string add_foreign(BackupObject object) {
        const std::string content = objects.at(object.info.name), file(object.file());
        ++object.history;
        object.set_content(content, file);
        objects[object.info.name] = content;
        return object.info.name;
    }
    pb::Status status() {
        pb::Request request;
        request.mutable_status();
        return admin.call(request).value().status();
    }
};

}  // namespace raftd::sim
