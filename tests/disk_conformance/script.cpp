#include "tests/disk_conformance/script.h"

#include <algorithm>
#include <sstream>

#include "base/uuid.h"
#include "snapshot/archive_reader.h"
#include "snapshot/datadir/data_dir.h"
#include "snapshot/snapshot_dir.h"
#include "tests/support/archive_log.h"
#include "tests/support/memory_store.h"

namespace raftd::disk_calls {
namespace {

const std::string kDir = std::string(kWorkDir) + "/data";
const std::string kSnapshotDir = kDir + "/snapshot";
constexpr size_t kFirstSnapshotIndex = 6, kSecondSnapshotIndex = 12;  // entries

snapshot::Genesis one_member_genesis() {
    snapshot::Genesis genesis;
    genesis.cluster_id = {1, 2};
    genesis.cluster_name = "calls";
    genesis.members.push_back(
        {NodeId{1}, "n1", "n1:1", "n1:2", snapshot::genesis_incarnation(genesis.cluster_id, NodeId{1}), false, 0});
    return genesis;
}

std::string text_of(const LogPoint& point) {
    return std::to_string(raw(point.index)) + ":" + std::to_string(point.chain);
}

}  // namespace

/// All entries that the workload writes. A fixed seed makes them identical in every run.
struct Script::Plan {
    ArchiveLog log, replacement;  // `replacement` overwrites the end of `log`
    uint64_t kept_entries = 0;    // number of entries of `log` that are not overwritten
    explicit Plan(const LogPoint& begin) : log(begin) {
        Random random(3);
        log.add_random(random, 26, 700);
        kept_entries = log.points.size() - 3;
        replacement = ArchiveLog(log.points[kept_entries - 1]);
        for (int i = 0; i < 6; ++i) replacement.add_batch({std::string(900, 'o')}, Term{3});
    }
    static ByteView entry_bytes(const ArchiveLog& log, size_t from, size_t upto) {
        const uint64_t begin = from == 0 ? 0 : log.end_offsets[from - 1];
        return log.view().subspan(begin, log.end_offsets[upto - 1] - begin);
    }
    static std::vector<LogPoint> points(const ArchiveLog& log, size_t from, size_t upto) {
        return {log.points.begin() + static_cast<std::ptrdiff_t>(from),
                log.points.begin() + static_cast<std::ptrdiff_t>(upto)};
    }
};

Script::Script(io::World& world, Duration stall_timeout, std::function<bool()> step,
               std::function<void(const std::string&)> print_line)
    : world_(world),
      stall_timeout_(stall_timeout),
      step_(std::move(step)),
      print_line_(std::move(print_line)),
      genesis_(one_member_genesis()) {}

wal::Options Script::options() const {
    wal::Options options;
    options.dir = kDir + "/wal";
    options.cluster_id = genesis_.cluster_id;
    options.incarnation = genesis_.members[0].incarnation;
    options.base = base_;
    options.first_segment_bytes = options.segment_bytes = 32 << 10;
    options.disk_free_reserve = 0;
    options.closing_marker_delay = seconds(3600);  // written only on request, regardless of timing
    options.salt_seed = 5;
    return options;
}

void Script::handle(io::Event& event) {
    if (wal_ == nullptr) return;
    if (auto* done = std::get_if<io::Completed>(&event.payload)) {
        if (done->job)
            done->job->on_done();
        else
            wal_->on_completion(*done);
    }
    if (std::holds_alternative<io::Wakeup>(event.payload)) wal_->tick(world_.clock.now());
    if (const auto id = wal_->take_durable(); id && *id != durable_) {
        durable_ = *id;
        print_line_("durable " + std::to_string(raw(durable_)));
    }
    if (wal_->deadline() != kNever) world_.clock.wake_at(wal_->deadline());
}

bool Script::run_until(const std::function<bool()>& done) {
    const Instant until = world_.clock.now() + stall_timeout_;
    while (!done() && world_.clock.now() < until) {
        if (wal_ != nullptr && wal_->deadline() != kNever) world_.clock.wake_at(wal_->deadline());
        step_();
    }
    return done();
}

Result<void> Script::create_member() {
    TRY_VOID(snapshot::create_data_dir(world_.files, kDir, genesis_, NodeId{1}));
    base_ = snapshot::genesis_point(genesis_);
    return wal::create_first_segment(world_.files, options());
}

Result<wal::RecoveryResult> Script::open() {
    TRY(dir, snapshot::prepare_startup(world_.files, kDir, 7));
    TRY_VOID(snapshot::commit_startup(world_.files, dir));
    base_ = dir.base;
    print_line_("boot " + std::to_string(dir.boots.own.number));
    return wal::open(world_, options());
}

/// Reports a write, submits it and waits until it is durable. Returns false if the write stalls.
bool Script::write(const std::string& name, const LogPoint& before, const std::vector<LogPoint>& points,
                   ByteView entries, HardState hard) {
    submitted_ = WriteId{raw(submitted_) + 1};
    std::string line = "ask " + std::to_string(raw(submitted_)) + " " + std::to_string(raw(hard.term)) + " " +
                       std::to_string(raw(hard.vote)) + " " + std::to_string(raw(before.index));
    for (const LogPoint& point : points) line += " " + text_of(point);
    print_line_(line);
    std::vector<Slice> slices;
    if (!entries.empty()) slices.push_back(Slice::copy_of(entries));
    const Index last = points.empty() ? before.index : points.back().index;
    wal_->write({submitted_, hard, before, last, slices});
    if (run_until([this] { return durable_ >= submitted_; })) return true;
    print_line_("waits " + name);
    return false;
}

bool Script::write_all(const Plan& plan) {
    const ArchiveLog& log = plan.log;
    HardState hard{Term{1}, NodeId{1}};
    LogPoint at = log.before;
    for (size_t from = 0; from < log.points.size();) {
        const size_t upto = std::min(from + 3, log.points.size());
        hard.term = std::max(hard.term, log.points[upto - 1].term);
        if (!write("entries", at, Plan::points(log, from, upto), Plan::entry_bytes(log, from, upto), hard))
            return false;
        at = log.points[upto - 1];
        from = upto;
    }
    hard = {hard.term + 1, NodeId{}};
    if (!write("term", at, {}, {}, hard)) return false;
    hard.vote = NodeId{2};
    if (!write("vote", at, {}, {}, hard)) return false;
    hard = {hard.term + 5, NodeId{}};
    const ArchiveLog& replacement = plan.replacement;
    return write("cut", replacement.before, Plan::points(replacement, 0, 4), Plan::entry_bytes(replacement, 0, 4),
                 hard) &&
           write("behind", replacement.points[3], Plan::points(replacement, 4, 6), Plan::entry_bytes(replacement, 4, 6),
                 hard);
}

Result<void> Script::try_take_snapshot(const Plan& plan, size_t from, size_t upto) {
    TRY(current, snapshot::read_current(world_.files, kSnapshotDir));
    if (current.snapshot && raw(current.base().index) >= upto) return {};  // an earlier try failed after the rename
    snapshot::SnapshotManifest manifest = current.snapshot.value_or(snapshot::SnapshotManifest{});
    manifest.cluster_id = genesis_.cluster_id;
    manifest.cluster_name = genesis_.cluster_name;
    manifest.genesis_name = current.genesis_name;
    manifest.genesis_hash = snapshot::genesis_hash(genesis_);
    manifest.configs = {{Index{}, snapshot::genesis_membership(genesis_), genesis_.members}};
    snapshot::ArchiveWriter writer(kSnapshotDir, from == 0 ? plan.log.before : plan.log.points[from - 1], 1);
    TRY_VOID(writer.add(world_.files, Plan::entry_bytes(plan.log, from, upto)));
    TRY(info, writer.finish(world_.files));
    manifest.archives.push_back(info);
    ++manifest.archive_count;
    manifest.at = info.end;
    snapshot::MemoryStore store;
    for (size_t i = 0; i < upto; ++i) store.keys["k" + std::to_string(i)] = std::string(i * 9, 'v');
    TRY(state, snapshot::write_state_file(world_.files, kSnapshotDir, manifest.at, store));
    manifest.state = state;
    TRY_VOID(snapshot::publish(world_.files, kSnapshotDir, manifest));
    print_line_("snapshot " + text_of(manifest.at));
    base_ = manifest.at;
    TRY(updated, snapshot::read_current(world_.files, kSnapshotDir));
    TRY(removed, snapshot::remove_leftovers(world_.files, kSnapshotDir, updated));
    (void)removed;
    return {};
}

/// Takes a snapshot. Like a member, retries if the attempt fails.
void Script::take_snapshot(const Plan& plan, size_t from, size_t upto) {
    for (int tries = 0; tries < 3; ++tries) {
        const Result<void> done = try_take_snapshot(plan, from, upto);
        if (done) return;
        print_line_("snapshot_refused " + done.error().message);
    }
}

ScriptExit Script::run_workload() {
    const Result<void> created = create_member();
    if (!created) {
        print_line_("refused " + created.error().message);
        return ScriptExit::refused;
    }
    print_line_("made");
    auto opened = open();
    if (!opened) {
        print_line_("refused " + opened.error().message);
        return ScriptExit::refused;
    }
    wal_ = std::move(opened->wal);
    const Plan plan(snapshot::genesis_point(genesis_));
    if (!write_all(plan)) return ScriptExit::stalled;
    take_snapshot(plan, 0, kFirstSnapshotIndex);
    if (raw(base_.index) == kFirstSnapshotIndex) take_snapshot(plan, kFirstSnapshotIndex, kSecondSnapshotIndex);
    if (raw(base_.index) != 0) wal_->drop_below(base_);
    wal_->begin_close();
    if (!run_until([this] { return wal_->is_closed(); })) return ScriptExit::stalled;
    while (step_()) {  // finish preallocating the next segment and removing old ones
    }
    wal_.reset();
    print_line_("done");
    return ScriptExit::done;
}

ScriptExit Script::run_blocking_workload() {
    if (!create_member()) return ScriptExit::refused;
    const Plan plan(snapshot::genesis_point(genesis_));
    take_snapshot(plan, 0, kFirstSnapshotIndex);
    take_snapshot(plan, kFirstSnapshotIndex, kSecondSnapshotIndex);
    auto dir = snapshot::prepare_startup(world_.files, kDir, 9);
    return dir && snapshot::commit_startup(world_.files, *dir) ? ScriptExit::done : ScriptExit::refused;
}

std::vector<LogPoint> Script::read_all(const LogPoint& base, const LogPoint& last) {
    std::vector<LogPoint> points;
    for (Index next = base.index + 1; next <= last.index;) {
        const wal::ReadResult result =
            wal_->read_blocking({wal::ReadRequest::By::index, raw(next), 1u << 20, Index{UINT64_MAX}});
        if (result.code != wal::ReadCode::ok) return points;
        EntryCursor cursor(result.entries.view());
        while (const EntryHeader* header = cursor.next()) points.push_back(point_after(*header));
        next = result.last + 1;
    }
    return points;
}

namespace {

/// The parsed output of a run: each submitted write with the log that it produces, and the last durable
/// write.
struct RunReport {
    struct SubmittedWrite {
        uint64_t id = 0, term = 0, vote = 0, keep = 0;
        std::vector<std::string> log;
    };
    std::vector<SubmittedWrite> writes{SubmittedWrite{}};
    uint64_t durable = 0, boots = 0, snapshot = 0;
    bool is_created = false;

    explicit RunReport(const std::vector<std::string>& lines) {
        for (const std::string& line : lines) parse_line(line);
    }
    void parse_line(const std::string& line) {
        std::istringstream in(line);
        std::string keyword;
        in >> keyword;
        if (keyword == "made") is_created = true;
        if (keyword == "durable") in >> durable;
        if (keyword == "boot") in >> boots;
        if (keyword == "snapshot") {
            char colon = 0;
            in >> snapshot >> colon;
        }
        if (keyword != "ask") return;
        SubmittedWrite next;
        in >> next.id >> next.term >> next.vote >> next.keep;
        next.log.assign(writes.back().log.begin(), writes.back().log.begin() + static_cast<std::ptrdiff_t>(next.keep));
        for (std::string point; in >> point;) next.log.push_back(point);
        writes.push_back(std::move(next));
    }
};

}  // namespace

ScriptExit Script::verify(const std::vector<std::string>& lines) {
    const RunReport report(lines);
    auto lost = [this](const std::string& reason) {
        print_line_("LOST " + reason);
        return ScriptExit::data_lost;
    };
    auto opened = open();
    if (!opened && !report.is_created)
        return ScriptExit::refused;  // initialization did not finish, so nothing was acknowledged
    if (!opened) return lost(opened.error().message);
    wal_ = std::move(opened->wal);
    if (raw(base_.index) < report.snapshot) return lost("the current snapshot");
    if (auto current = snapshot::read_current(world_.files, kSnapshotDir); current && current->snapshot)
        for (const snapshot::ArchiveInfo& archive : current->snapshot->archives)
            if (!snapshot::verify_archive(world_.files, kSnapshotDir, archive.name()))
                return lost("archive " + archive.name());
    const LogPoint begin = wal_->base();
    std::vector<LogPoint> log = read_all(begin, opened->last);
    if (begin.index + log.size() != opened->last.index) return lost("some entries are unreadable");
    const RunReport::SubmittedWrite* acked = nullptr;
    for (const RunReport::SubmittedWrite& submitted : report.writes)
        if (submitted.id <= report.durable) acked = &submitted;
    uint64_t kept = acked->log.size();
    bool hard_state_matches = report.durable == 0, log_matches = false;
    for (const RunReport::SubmittedWrite& submitted : report.writes) {
        if (submitted.id < acked->id) continue;
        if (submitted.id > acked->id) kept = std::min(kept, submitted.keep);
        hard_state_matches |= HardState{Term{submitted.term}, NodeId{submitted.vote}} == opened->hard_state;
        bool fits = raw(opened->last.index) <= submitted.log.size();
        for (size_t i = 0; fits && i < log.size(); ++i) fits = text_of(log[i]) == submitted.log[raw(log[i].index) - 1];
        log_matches |= fits;
    }
    if (!hard_state_matches) return lost("term and vote");
    if (!log_matches) return lost("the log does not match any submitted write");
    if (raw(opened->last.index) < kept) return lost("entries up to " + std::to_string(kept));
    wal_.reset();
    return ScriptExit::done;
}

}  // namespace raftd::disk_calls
