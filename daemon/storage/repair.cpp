#include "daemon/storage/repair.h"

#include <algorithm>

#include "base/check.h"
#include "base/format.h"
#include "wal/format.h"

namespace raftd::daemon {
namespace {

constexpr Backoff::Limits kRepairBackoff{milliseconds(200), milliseconds(6400)};
constexpr uint32_t kFailedRoundsMax = 6;  // rounds refused by all members before giving up
constexpr Duration kScanInterval = seconds(1);
constexpr uint64_t kRepairReadBytes = 1u << 20;

}  // namespace

void set_hole_limits(raft::Health& health, const std::vector<wal::Hole>& holes) {
    health.hole_first = health.terms_known_from = Index{};
    if (holes.empty()) return;
    health.hole_first = holes.front().from.index + 1;
    // The core still knows the terms in a hole that appeared after startup.
    for (const wal::Hole& hole : holes)
        if (hole.found_at_startup && !hole.has_known_terms()) health.terms_known_from = hole.to.index;
}

Repair::Repair(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Peers& peers,
               Snapshotter& snapshotter, SnapshotFiles& files, WalLimiter& wal_limiter, SnapshotInstaller& installer)
    : Component(context),
      replica_(replica),
      wal_(wal),
      reader_(reader),
      peers_(peers),
      snapshotter_(snapshotter),
      files_(files),
      wal_limiter_(wal_limiter),
      installer_(installer),
      fetcher_(context, peers),
      file_repair_(context, peers, reader, files) {}

void Repair::begin_turn() {
    // Snapshot files are repaired independently of the log. If no member has a file, a whole snapshot may replace it.
    file_repair_.turn();
    for (const std::string& name : file_repair_.take_repaired()) repaired_files_.push_back("snapshot/" + name);
    if (auto name = file_repair_.take_unavailable()) installer_.rescue(std::move(*name), [](NodeId) {});
    wal_limiter_.request_boundary(BoundaryUser::repair, installer_.too_early_snapshot());

    scan_corruption();
    if (fetcher_.deadline() <= context_.now) fetcher_.tick(context_.now);
    if (auto done = wal_.take_repair_result()) on_repair_done(*done);

    // Abandon a hole that has changed, for example by a truncation. A repair that is already writing must finish first.
    if (hole_ && stage_ != Stage::repairing && !is_hole_unchanged()) {  // truncated or dropped
        fetcher_.disconnect();
        (void)fetcher_.take_outcome();
        hole_.reset();
        search_.reset();
        if (stage_ == Stage::fetching) stage_ = Stage::idle;
    }

    if (auto outcome = fetcher_.take_outcome(); outcome && stage_ == Stage::fetching)
        on_fetch_done(std::move(*outcome));

    // Continue with the current hole, or start on the next one.
    const bool is_waiting = stage_ == Stage::idle && !wal_.holes().empty();
    if (!is_waiting || context_.now < retry_at_ || context_.stopping) return;
    if (hole_) return fetch_next();
    if (const wal::Hole* next = next_hole()) return begin(*next);
    back_off();
}

/// Returns the first hole whose segment can be repaired with the available disk space, or nullptr.
const wal::Hole* Repair::next_hole() {
    const std::vector<wal::Hole>& holes = wal_.holes();
    auto next = std::find_if(holes.begin(), holes.end(),
                             [this](const wal::Hole& hole) { return wal_.has_space_to_repair(hole); });
    const bool has_space = next != holes.end();
    if (!has_space && !out_of_space_)
        context_.log(LogLevel::warn, "repair_blocked")("file", file_of(holes.front()))("message",
                                                                                       "not enough disk space");
    out_of_space_ = !has_space;
    return has_space ? &*next : nullptr;
}

void Repair::back_off() { retry_at_ = context_.now + backoff_.fail(kRepairBackoff); }

/// Starts a scan for the extent of corruption that a reader found. Scans are rate-limited, because readers
/// may hit the same corruption repeatedly.
void Repair::scan_corruption() {
    std::set<Index>& corrupt = reader_.corrupt_entries();
    if (context_.now < scan_at_) return;

    while (!corrupt.empty()) {
        const Index index = *corrupt.begin();
        const bool in_known_hole = std::ranges::any_of(
            wal_.holes(), [&](const wal::Hole& hole) { return index > hole.from.index && index <= hole.to.index; });
        // The log runs one scan or repair at a time, so the index stays in the set for later.
        if (!in_known_hole && wal_.is_repairing()) return;
        corrupt.erase(corrupt.begin());
        if (in_known_hole) continue;
        scan_at_ = context_.now + kScanInterval;
        return wal_.scan_for_corruption(index);
    }
}

bool Repair::is_hole_unchanged() const {
    return std::ranges::any_of(
        wal_.holes(), [this](const wal::Hole& hole) { return hole.from == hole_->from && hole.to == hole_->to; });
}

Instant Repair::deadline() const {
    Instant at = std::min(fetcher_.deadline(), file_repair_.deadline());
    if (!reader_.corrupt_entries().empty()) at = std::min(at, std::max(scan_at_, context_.now + milliseconds(20)));
    if (stage_ == Stage::repairing && !wal_.is_repairing()) return context_.now;  // finished synchronously
    if (stage_ == Stage::idle && !wal_.holes().empty())
        at = std::min(at, std::max(retry_at_, context_.now + milliseconds(20)));
    return at;
}

void Repair::begin(const wal::Hole& hole) {
    hole_ = hole;
    search_.reset();
    refusals_.clear();
    without_snapshot_.clear();
    furthest_ = hole.from;
    round_backoff_.reset();
    failed_rounds_ = 0;
    started_at_ = context_.now;
    source_ = {};
    range_.emplace(hole.from, hole.to);

    context_.log(LogLevel::warn, "repair_started")("first", raw(hole.from.index) + 1)("last", raw(hole.to.index))(
        "message", hole.message);
    try_memory();
}

/// Tries the local sources: first the log buffer, then the archives and the readable part of the segment.
void Repair::try_memory() {
    std::vector<Slice> slices;
    const Index first = range_->at.index + 1;
    if (reader_.read_from_memory(first, hole_->to.index, UINT64_MAX, slices)) {
        bool valid = true;
        for (const Slice& slice : slices) valid = valid && range_->append(slice);
        if (valid && range_->is_complete()) return write_entries(std::move(*range_));
        range_.emplace(hole_->from, hole_->to);
    }
    try_local_files();
}

void Repair::try_local_files() {
    stage_ = Stage::reading_local;
    reader_.read_from_files({wal::ReadRequest::By::index, raw(range_->at.index) + 1, kRepairReadBytes, hole_->to.index},
                            ReadFrom::segments_or_archives,
                            [this](const wal::ReadResult& result) { on_read_done(result); });
}

void Repair::on_read_done(const wal::ReadResult& result) {
    if (stage_ != Stage::reading_local) return;
    stage_ = Stage::idle;
    if (!hole_) return;
    const bool valid = result.code == wal::ReadCode::ok && range_->append(result.entries);
    if (!valid) return fetch_next();
    if (range_->is_complete()) return write_entries(std::move(*range_));
    try_local_files();
}

/// Requests entries from the next source, or ends the round. In each round, every member is tried once from
/// every position that has been reached.
void Repair::fetch_next() {
    // A round starts from the entries that the local files have supplied.
    if (!search_) {
        search_.emplace(EntryRange(hole_->from, hole_->to));
        if (range_) search_->record_partial(context_.dir.identity.id, *range_);
        round_conclusive_ = true;
    }

    if (auto next = search_->next_source(peers_.reachable_peers())) {
        source_ = *next;
        stage_ = Stage::fetching;
        return fetcher_.begin(*next, search_->range());
    }

    // The round is over. It counts toward giving up only if every other member has definitively refused. A member that
    // is merely unreachable may still have the entries.
    bool all_refused = round_conclusive_;
    for (const auto& [id, info] : context_.members)
        if (id != context_.dir.identity.id && !peers_.is_connected(id))
            all_refused = all_refused && refusals_.contains(id);
    if (search_->furthest().index > furthest_.index) furthest_ = search_->furthest();
    search_.reset();
    failed_rounds_ = all_refused ? failed_rounds_ + 1 : 0;
    end_round();
}

/// Returns true if another member is known to exist. A configuration inside a hole may name unknown members.
/// However, members connect before they can vote, so at least one of them has been seen and will reconnect.
bool Repair::has_known_peers() const {
    return context_.members.size() > 1 || !peers_.reachable_peers().empty() || !context_.dir.boots.peers.empty();
}

void Repair::end_round() {
    retry_at_ = context_.now + round_backoff_.fail(kRepairBackoff);
    // The hole needs no repair if its segment can be dropped.
    if (is_hole_obsolete()) return wal_limiter_.drop_covered_segments();

    // The member gives up only if the entries are still needed, and no snapshot can replace them.
    const bool lost = (!has_known_peers() && failed_rounds_ != 0) || failed_rounds_ >= kFailedRoundsMax;
    if (lost && snapshotter_.discard_through(hole_->to.index)) return;
    if (lost && !may_be_rescued()) exit_with_data_loss();
    // A member that refuses may have cleaned the entries, and its snapshot then replaces them.
    if (!refusals_.empty()) request_rescue();
}

/// Returns true if the current snapshot, which may come from a rescue, replaces the segment that has the hole.
bool Repair::is_hole_obsolete() const {
    const SharedManifest& current = files_.current();
    return current && has_cleaned(*current, *hole_) && covers_segment(current->at.index, wal_, *hole_);
}

void Repair::request_rescue() {
    installer_.rescue(*hole_, [this, from = hole_->from](NodeId member) {
        if (hole_ && hole_->from == from) without_snapshot_.insert(member);
    });
}

/// Returns true if a snapshot is being installed, or a member that lacks the entries may have one that replaces them.
bool Repair::may_be_rescued() const {
    const auto may_have_snapshot = [this](const auto& refusal) {
        const NodeId id = refusal.first;
        return !without_snapshot_.contains(id) && (context_.members.contains(id) || peers_.is_connected(id));
    };
    return installer_.progress().has_value() || std::ranges::any_of(refusals_, may_have_snapshot);
}

void Repair::exit_with_data_loss() {
    std::string details;
    for (const auto& [id, reason] : refusals_) details += fmt::format("; {}: {}", context_.name_of(id), reason);
    if (furthest_.index > hole_->from.index)
        details += fmt::format("; entries up to index {} are available", furthest_.index);

    const std::string hint =
        refusals_.empty() && has_known_peers()
            ? "start the other members so that they can repair this member; if they are lost"
            : fmt::format(
                  "run raftctl member replace {} --local to give this member a new data directory; if no "
                  "member has the entries",
                  context_.dir.identity.name);

    const std::string records = furthest_.lsn_next == hole_->to.lsn_next
                                    ? "no records"
                                    : fmt::format("records {} to {}", furthest_.lsn_next, raw(hole_->to.lsn_next) - 1);
    fatal(ExitCode::damaged,
          fmt::format("entries {} to {} ({}) are missing from this member, and no other member has a copy: {}{}",
                      raw(furthest_.index) + 1, hole_->to.index, records, hole_->message, details),
          hint + ", run raftctl recover --force-new-cluster on the intact member with the most recent log");
}

void Repair::on_fetch_done(EntryFetcher::Outcome&& outcome) {
    stage_ = Stage::idle;
    if (outcome.complete) return write_entries(std::move(outcome.range));

    // The source may have supplied a part of the range, which another member can continue.
    context_.log(LogLevel::info, "repair_refused")("by", context_.name_of(source_))("message", outcome.reason)(
        "first", raw(hole_->from.index) + 1)("last", raw(hole_->to.index));
    if (outcome.definitive) refusals_[source_] = outcome.reason;
    round_conclusive_ = round_conclusive_ && refusals_.contains(source_);
    search_->record_partial(source_, std::move(outcome.range));
    fetch_next();
}

void Repair::write_entries(EntryRange range) {
    stage_ = Stage::repairing;
    range_ = std::move(range);
    wal_.repair(*hole_, range_->slices);
}

/// Handles the end of the write that fills the current hole, which is a range of corrupt entries in the log.
void Repair::on_repair_done(const wal::RepairResult& done) {
    CHECK(stage_ == Stage::repairing);
    stage_ = Stage::idle;
    range_->slices.clear();
    const bool hole_remains = is_hole_unchanged();

    if (!done.error_message.empty()) {
        back_off();
        context_.log(LogLevel::warn, "repair_failed")("message", done.error_message);
        hole_.reset();
        return;
    }

    // Tell the core which terms and configurations the hole has hidden.
    if (!hole_remains) {
        const std::vector<ConfigEntry> configs = to_core_configs(range_->configs);
        const Index first = hole_->from.index + 1, last = hole_->to.index;
        // The range may have been truncated and overwritten during the repair.
        if (last > replica_.core().status().base.index && replica_.core().term_at(last) == hole_->to.term) {
            replica_.step(context_.now, raft::ev::Repaired{first, last, range_->runs, configs});
            for (ClusterConfig& config : range_->configs) replica_.config_history().insert(std::move(config));
        }
    }

    backoff_.reset();
    ++context_.counters.repaired_holes;
    context_.counters.repaired_entries += hole_->to.index - hole_->from.index;
    const std::string file = file_of(*hole_);
    const bool has_more_holes = std::ranges::count(wal_.holes(), hole_->segment_id, &wal::Hole::segment_id) != 0;
    if (!has_more_holes) repaired_files_.push_back(file);
    context_.log(LogLevel::info, "repaired")("file", file)("first", raw(hole_->from.index) + 1)(
        "last", raw(hole_->to.index))("from", source_ == NodeId{} ? "here" : context_.name_of(source_))(
        "ms", (context_.now - started_at_).ms());

    hole_.reset();
    retry_at_ = context_.now;
}

std::string Repair::file_of(const wal::Hole& hole) const { return "wal/" + wal::segment_name(hole.segment_id); }

void Repair::add_alarms(std::vector<std::string>& alarms) const {
    auto add = [&alarms](std::string line) {
        if (std::find(alarms.begin(), alarms.end(), line) == alarms.end()) alarms.push_back(std::move(line));
    };
    for (const std::string& name : file_repair_.corrupt_files())
        add(format_alarm(AlarmKind::corrupt, "snapshot/" + name));
    for (const wal::Hole& hole : wal_.holes()) add(format_alarm(AlarmKind::corrupt, file_of(hole)));
    if (out_of_space_ && !wal_.holes().empty())
        add(format_alarm(AlarmKind::repair_blocked, file_of(wal_.holes().front())));
}

bool Repair::check_invariants() const {
    CHECK_IMPLIES(stage_ == Stage::fetching, hole_ && search_);
    CHECK_IMPLIES(stage_ == Stage::repairing, hole_.has_value());
    CHECK_IMPLIES(hole_.has_value(), range_.has_value());
    CHECK_LE(failed_rounds_, round_backoff_.failures());
    return file_repair_.check_invariants();
}

}  // namespace raftd::daemon
