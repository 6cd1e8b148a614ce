#include "daemon/files/repair.h"

#include <algorithm>

#include "base/check.h"
#include "wal/format.h"

namespace raftd::daemon {
namespace {

constexpr Duration kRepairAgainAfter = milliseconds(200);
constexpr uint32_t kRepairAgainDoublings = 5;  // 0.2 s to 6.4 s between rounds of asking all members
constexpr uint32_t kHopelessRounds = 6;        // in which all others said no, until it is believed
constexpr Duration kScanApart = seconds(1);
constexpr uint64_t kPieceBytes = 1u << 20;

}  // namespace

void tell_holes(raft::Health& health, const std::vector<wal::Hole>& holes) {
    health.hole_first = health.known_from = Index{};
    if (holes.empty()) return;
    health.hole_first = holes.front().from.index + 1;
    for (const wal::Hole& hole : holes)
        if (hole.at_start && !hole.terms_known()) health.known_from = hole.to.index;
}

Repair::Repair(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Peers& peers,
               Compaction& compaction)
    : Part(context),
      context_(context),
      replica_(replica),
      wal_(wal),
      reader_(reader),
      peers_(peers),
      compaction_(compaction),
      fetch_(context, peers),
      files_(context, peers, reader, compaction) {}

void Repair::begin_turn() {
    files_.turn();
    while (auto name = files_.take_repaired()) whole_files_.push_back("snapshot/" + *name);
    scan_damage();
    if (fetch_.deadline() <= context_.now) fetch_.tick(context_.now);
    if (auto done = wal_.take_repaired_hole()) repaired(*done);
    if (hole_ && stage_ != Stage::repairing && !same_hole()) {  // cut off, or below a snapshot now
        fetch_.hang_up();
        (void)fetch_.take_ended();
        hole_.reset();
        search_.reset();
        if (stage_ == Stage::fetching) stage_ = Stage::idle;
    }
    if (auto ended = fetch_.take_ended(); ended && stage_ == Stage::fetching) fetched(std::move(*ended));
    if (stage_ != Stage::idle || wal_.holes().empty() || context_.now < again_at_ || context_.stopping)
        return;
    if (hole_) return fetch_next();
    if (const wal::Hole* next = next_hole()) return begin(*next);
    wait_longer();
}

/// The first hole in a segment that there is room to repair: what couldn't be written isn't fetched.
const wal::Hole* Repair::next_hole() {
    const std::vector<wal::Hole>& holes = wal_.holes();
    auto next = std::find_if(holes.begin(), holes.end(),
                             [this](const wal::Hole& hole) { return wal_.room_to_repair(hole); });
    const bool room = next != holes.end();
    if (!room && !no_room_)
        context_.log(LogLevel::warn, "repair_waits")("file", file_of(holes.front()))("why", "no room");
    no_room_ = !room;
    return room ? &*next : nullptr;
}

void Repair::wait_longer() {
    again_at_ = context_.now + kRepairAgainAfter * (1 << std::min(failures_++, kRepairAgainDoublings));
}

/// Scans damage that a reader met from end to end, but only once in a while: it may be read again and again.
void Repair::scan_damage() {
    std::set<Index>& seen = reader_.damaged_entries();
    if (context_.now < scan_at_) return;
    while (!seen.empty()) {
        const Index index = *seen.begin();
        const bool known = std::any_of(wal_.holes().begin(), wal_.holes().end(), [&](const wal::Hole& hole) {
            return index > hole.from.index && index <= hole.to.index;
        });
        if (!known && wal_.repairing()) return;
        seen.erase(seen.begin());
        if (known) continue;
        scan_at_ = context_.now + kScanApart;
        return wal_.scan_damage(index);
    }
}

bool Repair::same_hole() const {
    return std::any_of(wal_.holes().begin(), wal_.holes().end(), [this](const wal::Hole& hole) {
        return hole.from == hole_->from && hole.to == hole_->to;
    });
}

Instant Repair::deadline() const {
    Instant at = std::min(fetch_.deadline(), files_.deadline());
    if (!reader_.damaged_entries().empty())
        at = std::min(at, std::max(scan_at_, context_.now + milliseconds(20)));
    if (stage_ == Stage::repairing && !wal_.repairing()) return context_.now;  // it ended at once
    if (stage_ == Stage::idle && !wal_.holes().empty())
        at = std::min(at, std::max(again_at_, context_.now + milliseconds(20)));
    return at;
}

void Repair::begin(const wal::Hole& hole) {
    hole_ = hole;
    search_.reset();
    cannot_.clear();
    furthest_ = hole.from;
    rounds_ = hopeless_ = 0;
    began_at_ = context_.now;
    source_ = {};
    range_.emplace(hole.from, hole.to);
    context_.log(LogLevel::warn, "repair_begun")("first", raw(hole.from.index) + 1)(
        "last", raw(hole.to.index))("what", hole.what);
    from_memory();
}

/// What is at hand: the log buffer, then this member's own archives (and what can be read of the segment).
void Repair::from_memory() {
    std::vector<Slice> slices;
    const Index first = range_->at.index + 1;
    if (reader_.in_memory(first, hole_->to.index, UINT64_MAX, slices)) {
        bool good = true;
        for (const Slice& slice : slices) good = good && range_->take(slice);
        if (good && range_->whole()) return repair(std::move(*range_));
        range_.emplace(hole_->from, hole_->to);
    }
    from_files();
}

void Repair::from_files() {
    stage_ = Stage::own;
    reader_.from_files({wal::ReadRequest::By::index, raw(range_->at.index) + 1, kPieceBytes, hole_->to.index},
                       ReadFrom::archives_too, [this](const wal::ReadResult& result) { read_done(result); });
}

void Repair::read_done(const wal::ReadResult& result) {
    if (stage_ != Stage::own) return;
    stage_ = Stage::idle;
    if (!hole_) return;
    const bool good = result.code == wal::ReadCode::ok && range_->take(result.entries);
    if (!good) return fetch_next();
    if (range_->whole()) return repair(std::move(*range_));
    from_files();
}

/// The members that can be asked, also those that no configuration known here names.
std::vector<NodeId> Repair::others() const { return peers_.sources(); }

/// Asks one member after the other: in each round, each one once from every place that any of them got to.
void Repair::fetch_next() {
    if (!search_) {
        search_.emplace(EntryRange(hole_->from, hole_->to));
        if (range_) search_->gave(context_.dir.identity.id, *range_);
        sure_ = true;
    }
    if (auto next = search_->next(others())) {
        source_ = *next;
        stage_ = Stage::fetching;
        return fetch_.begin(*next, search_->range());
    }
    bool all = sure_;
    for (const auto& [id, info] : context_.members)
        if (id != context_.dir.identity.id && !peers_.linked(id)) all = all && cannot_.contains(id);
    if (search_->furthest().index > furthest_.index) furthest_ = search_->furthest();
    search_.reset();
    hopeless_ = all ? hopeless_ + 1 : 0;
    round_over();
}

/// A configuration inside a hole may name members that are unknown here. But one of them was heard from,
/// since members link before they count, and it will link again.
bool Repair::knows_others() const {
    return context_.members.size() > 1 || !others().empty() || !context_.dir.boots.peers.empty();
}

void Repair::round_over() {
    const bool lost = (!knows_others() && hopeless_ != 0) || hopeless_ >= kHopelessRounds;
    if (lost && !compaction_.let_go(hole_->to.index)) give_up();
    again_at_ = context_.now + kRepairAgainAfter * (1 << std::min(rounds_, kRepairAgainDoublings));
    ++rounds_;
}

void Repair::give_up() {
    std::string who;
    for (const auto& [id, why] : cannot_) who += "; " + name_of(id) + ": " + why;
    if (furthest_.index > hole_->from.index)
        who += "; up to " + std::to_string(raw(furthest_.index)) + " they have them";
    const std::string hint = cannot_.empty() && knows_others()
                                 ? "start the other members, which repair this one; when they are gone, "
                                 : "raftctl member replace " + context_.dir.identity.name +
                                       " --local gives this member a new data "
                                       "directory; when no member has them, ";
    const std::string records = furthest_.lsn_next == hole_->to.lsn_next
                                    ? "no records"
                                    : "records " + std::to_string(raw(furthest_.lsn_next)) + " to " +
                                          std::to_string(raw(hole_->to.lsn_next) - 1);
    fatal(
        ExitCode::damaged,
        "entries " + std::to_string(raw(furthest_.index) + 1) + " to " +
            std::to_string(raw(hole_->to.index)) + " (" + records + ") are lost here and " +
            "no other member has them: " + hole_->what + who,
        hint + "raftctl recover --force-new-cluster makes a new cluster of a member whose own log is whole");
}

void Repair::fetched(EntryFetch::Ended&& ended) {
    stage_ = Stage::idle;
    if (ended.whole) return repair(std::move(ended.range));
    context_.log(LogLevel::info, "repair_refused")("by", name_of(source_))("why", ended.why)(
        "first", raw(hole_->from.index) + 1)("last", raw(hole_->to.index));
    if (ended.definite) cannot_[source_] = ended.why;
    sure_ = sure_ && cannot_.contains(source_);
    search_->gave(source_, std::move(ended.range));
    fetch_next();
}

void Repair::repair(EntryRange range) {
    stage_ = Stage::repairing;
    range_ = std::move(range);
    wal_.repair(*hole_, range_->pieces);
}

void Repair::repaired(const wal::Repaired& done) {
    CHECK(stage_ == Stage::repairing);
    stage_ = Stage::idle;
    range_->pieces.clear();
    const bool still = same_hole();
    if (!done.failure.empty()) {
        wait_longer();
        context_.log(LogLevel::warn, "repair_failed")("why", done.failure);
        hole_.reset();
        return;
    }
    if (!still) {
        std::vector<ConfigAt> configs;
        for (const Configuration& config : range_->configs)
            configs.push_back({config.index, config.membership});
        const Index first = hole_->from.index + 1, last = hole_->to.index;
        // It may have been cut off meanwhile, and other entries stand there.
        if (last > replica_.core().view().base.index && replica_.core().term_at(last) == hole_->to.term) {
            replica_.step(context_.now, raft::ev::Repaired{first, last, range_->runs, configs});
            for (Configuration& config : range_->configs) replica_.members().insert(std::move(config));
        }
    }
    failures_ = 0;
    ++context_.counters.repaired_holes;
    context_.counters.repaired_entries += hole_->to.index - hole_->from.index;
    const std::string file = file_of(*hole_);
    const bool more = std::any_of(wal_.holes().begin(), wal_.holes().end(), [this](const wal::Hole& other) {
        return other.segment_id == hole_->segment_id;
    });
    if (!more) whole_files_.push_back(file);
    context_.log(LogLevel::info, "repaired")("file", file)("first", raw(hole_->from.index) + 1)(
        "last", raw(hole_->to.index))("from", source_ == NodeId{} ? "here" : name_of(source_))(
        "ms", (context_.now - began_at_).ns / 1'000'000);
    hole_.reset();
    again_at_ = context_.now;
}

std::string Repair::name_of(NodeId id) const {
    auto found = context_.members.find(id);
    return found != context_.members.end() ? found->second.name : std::to_string(raw(id));
}

std::string Repair::file_of(const wal::Hole& hole) const {
    return "wal/" + wal::segment_name(hole.segment_id);
}

std::optional<std::string> Repair::take_whole_file() {
    if (whole_files_.empty()) return std::nullopt;
    std::string file = std::move(whole_files_.back());
    whole_files_.pop_back();
    return file;
}

void Repair::add_alarms(std::vector<std::string>& alarms) const {
    auto add = [&alarms](std::string line) {
        if (std::find(alarms.begin(), alarms.end(), line) == alarms.end()) alarms.push_back(std::move(line));
    };
    for (const std::string& name : files_.names()) add(format_alarm(AlarmKind::damaged, "snapshot/" + name));
    for (const wal::Hole& hole : wal_.holes()) add(format_alarm(AlarmKind::damaged, file_of(hole)));
    if (no_room_ && !wal_.holes().empty())
        add(format_alarm(AlarmKind::repair_waits, file_of(wal_.holes().front())));
}

}  // namespace raftd::daemon
