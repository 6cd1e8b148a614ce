#include "gateway/kafka/backlog_planner.h"

#include "base/check.h"

namespace raftd::gateway::kafka {
namespace {

/// If partitions take turns, a turn lasts this many fetches, so that little read-ahead is wasted.
constexpr uint64_t kFetchesPerTurn = 8;
/// The Java client fetches after every 500 records, so it processes a full response within this many fetches.
constexpr uint64_t kBufferedFetchesMax = 128;
/// A stall is a response without records, although a requested partition has some. Stalls may outnumber the responses
/// with records by this many, which covers the time in which the Java client processes one large batch.
constexpr uint64_t kStallExcessMax = 32;

}  // namespace

bool BacklogPlanner::add_to_fetch(PartitionReader& reader) {
    CHECK_LE(reader.served_in, reader.requested_in);
    reader.is_left_behind = false;
    processed_in_ = std::max(processed_in_, reader.served_in);
    return std::exchange(reader.requested_in, fetch_number_) != fetch_number_;
}

bool BacklogPlanner::can_keep(Backlog& backlog, Instant now) {
    // A short pause needs no new backlog, but the paused partitions must leave room for the others.
    if (count_bytes(backlog, Demand::paused) > kFetchBytesMax / 2) leave_paused_behind();

    // The backlog stays only if each of its partitions continues where the client does, with a batch that fits the
    // client's current limit.
    size_t usable = 0;
    for (const auto& [name, reader] : readers_) {
        Backlog::Partition* source = demand_of(reader) != Demand::none ? backlog.find(*reader.topic) : nullptr;
        if (source == nullptr || source->first != reader.next) continue;  // The reader may have expired in between.
        source->bytes_max = reader.bytes_max;
        if (source->batch.size() <= source->bytes_max || source->batch.record_count() <= 1) ++usable;
    }
    if (usable != backlog.size() || now >= turn_started_at_ + kStaleTimeMax) return false;

    // Partitions that are missing from the backlog or starved get a new one once this turn is over. A backlog that was
    // meant for all partitions is replaced as soon as one is missing.
    const bool is_turn_over = fetch_number_ >= turn_started_in_ + kFetchesPerTurn;
    if (has_outsider(backlog)) return !is_turn_over && turn_ != Turn::all;
    return !is_turn_over || list_starved().empty();
}

// At most every other turn is reserved for the starved readers, so that the others can catch up with them.
std::vector<Backlog::Partition> BacklogPlanner::start_turn(bool can_read_ahead) {
    Readers chosen = turn_ == Turn::starved ? Readers() : list_starved();
    turn_ = chosen.empty() ? Turn::all : Turn::starved;
    turn_started_in_ = fetch_number_;
    if (turn_ == Turn::all) chosen = list(Demand::waiting);
    CHECK(!chosen.empty());

    // The readers that were served least recently come first, in case not all of them fit.
    std::ranges::stable_sort(chosen, {}, &PartitionReader::served_in);
    if (turn_ == Turn::all && can_read_ahead && can_stall())
        for (Demand omitted : {Demand::buffered, Demand::paused})
            std::ranges::copy(list(omitted), std::back_inserter(chosen));

    std::vector<Backlog::Partition> partitions;
    const bool is_log = chosen.front()->topic == kNoTopic;  // The entire log needs a tail of its own.
    for (const PartitionReader* reader : chosen)
        if ((reader->topic == kNoTopic) == is_log && partitions.size() < proto::kTopicSetSizeMax)
            partitions.push_back({*reader->topic, reader->next, reader->bytes_max});
    if (turn_ == Turn::all && partitions.size() != chosen.size()) turn_ = Turn::as_many_as_fit;
    return partitions;
}

bool BacklogPlanner::should_replace(Backlog& backlog, bool has_records) {
    if (count_bytes(backlog, Demand::paused) != 0 && count_bytes(backlog, Demand::buffered) == 0) {
        leave_paused_behind();
        return true;
    }

    if (turn_started_in_ == fetch_number_) return false;
    return backlog.has_ended() || (!has_records && (has_outsider(backlog) || !can_stall()));
}

void BacklogPlanner::end_fetch(bool has_records, Instant now) {
    // The wait for the first records does not count, or a slow search would be repeated for each response.
    if (turn_started_in_ == fetch_number_) turn_started_at_ = now;

    bool is_waiting = false;
    for (auto& [name, reader] : readers_) {
        if (reader.requested_in != fetch_number_) continue;
        const bool is_unserved = demand_of(reader) == Demand::waiting;
        reader.passed_over = is_unserved ? reader.passed_over + has_records : 0;
        is_waiting |= is_unserved;
    }

    if (has_records && stall_excess_ != 0) --stall_excess_;
    if (!has_records && is_waiting && can_stall()) ++stall_excess_;
}

// A client processes responses in order. If it requests a partition again that a later response has served, it has
// therefore processed or set aside the records of this reader.
BacklogPlanner::Demand BacklogPlanner::demand_of(const PartitionReader& reader) const {
    if (!reader.needs_backlog() || reader.is_left_behind || reader.served_in == fetch_number_) return Demand::none;
    if (reader.requested_in == fetch_number_) return Demand::waiting;
    const bool is_buffered = reader.served_in == reader.requested_in && reader.served_in >= processed_in_ &&
                             fetch_number_ < reader.served_in + kBufferedFetchesMax;
    return is_buffered ? Demand::buffered : Demand::paused;
}

BacklogPlanner::Readers BacklogPlanner::list(Demand demand) const {
    Readers found;
    for (const auto& [name, reader] : readers_)
        if (demand_of(reader) == demand) found.push_back(&reader);
    return found;
}

/// Returns the readers that have waited for longer than a turn of each other reader would take. The records of such a
/// partition are probably much later in the log.
BacklogPlanner::Readers BacklogPlanner::list_starved() const {
    Readers waiting = list(Demand::waiting);
    const uint64_t others = std::max<size_t>(waiting.size() + list(Demand::buffered).size(), 2) - 1;
    std::erase_if(waiting, [&](const auto* reader) { return reader->passed_over < kFetchesPerTurn * others; });
    return waiting;
}

/// Returns true if a waiting reader is not part of `backlog`.
bool BacklogPlanner::has_outsider(Backlog& backlog) const {
    return std::ranges::any_of(list(Demand::waiting),
                               [&](const auto* reader) { return backlog.find(*reader->topic) == nullptr; });
}

/// Returns the size of the batches that `backlog` has for the readers with `demand`.
uint64_t BacklogPlanner::count_bytes(Backlog& backlog, Demand demand) const {
    uint64_t bytes = 0;
    for (const PartitionReader* reader : list(demand))
        if (const Backlog::Partition* source = backlog.find(*reader->topic)) bytes += source->batch.size();
    return bytes;
}

void BacklogPlanner::leave_paused_behind() {
    for (auto& [name, reader] : readers_) reader.is_left_behind |= demand_of(reader) == Demand::paused;
}

/// Returns true if a fetch may return without records in order to keep omitted partitions in the same pass.
bool BacklogPlanner::can_stall() const { return stall_excess_ < kStallExcessMax; }

}  // namespace raftd::gateway::kafka
