#include "sim/checks/log_time_checker.h"

#include <algorithm>

#include "base/format.h"
#include "proto/control.pb.h"
#include "state/command.h"

namespace raftd::sim {
namespace {

// A frame may be delayed by a minute and then reports a clock reading of that age. The allowed skew also
// covers clock_skew_max and the drift between clocks during the delay.
constexpr Duration kResponseAgeMax = seconds(65);
constexpr int64_t kSkewMsMax = 120'000;
// An upper bound on the rate of a machine's monotonic clock relative to virtual time.
constexpr int64_t kRateMax = 2;
constexpr int64_t kJumpMsMin = 1000;

}  // namespace

bool LogTimeChecker::has_clock_reached(const ClockModel& clock, uint64_t timestamp_ms) const {
    Instant now = kernel_.now();
    int64_t since_start = kWallStartMs + clock.local_time(now).ms();
    auto has_reached = [&](int64_t offset_ms) {
        return static_cast<int64_t>(timestamp_ms) - (since_start + offset_ms) <= kSkewMsMax;
    };

    // The leader may act on an old report of this clock, so an offset that the clock had recently counts too.
    return has_reached(clock.wall_offset_ms) ||
           std::ranges::any_of(clock.past_offsets, [&](const ClockModel::PastOffset& past) {
               return now - past.until <= kResponseAgeMax && has_reached(past.wall_offset_ms);
           });
}

std::optional<std::string> LogTimeChecker::check_timestamp(uint64_t timestamp_ms, uint64_t previous_ms,
                                                           Instant previous_at,
                                                           const std::function<std::vector<uint32_t>()>& voters) const {
    if (timestamp_ms < previous_ms)
        return fmt::format("created an entry with timestamp {} after an entry with timestamp {}", timestamp_ms,
                           previous_ms);

    // A step that the elapsed time explains is always valid.
    int64_t elapsed_ms = (kernel_.now() - previous_at).ms();
    if (timestamp_ms - previous_ms <= static_cast<uint64_t>(elapsed_ms * kRateMax + kJumpMsMin)) return std::nullopt;
    if (clocks_.empty()) return std::nullopt;

    // A larger jump needs the clocks of a majority. Otherwise one wrong clock could make records expire on all members.
    const std::vector<uint32_t> voter_list = voters();
    auto agreeing = static_cast<size_t>(std::ranges::count_if(
        voter_list, [&](uint32_t number) { return has_clock_reached(*clocks_[number - 1], timestamp_ms); }));
    if (agreeing * 2 > voter_list.size()) return std::nullopt;
    return fmt::format("advanced the log's timestamp by {} ms within {} ms, but only {} of {} clocks have reached it",
                       timestamp_ms - previous_ms, elapsed_ms, agreeing, voter_list.size());
}

bool LogTimeChecker::has_moved_forward(uint32_t number, Instant until) const {
    const ClockModel& clock = *clocks_[number - 1];
    const auto& past = clock.past_offsets;
    for (size_t at = 0; at < past.size() && past[at].until <= until; ++at) {
        const int64_t next_ms = at + 1 < past.size() ? past[at + 1].wall_offset_ms : clock.wall_offset_ms;
        if (next_ms > past[at].wall_offset_ms) return true;
    }
    return false;
}

// A jump looks like downtime only if the leader's process has not seen it and a majority of the clocks confirms it.
void LogTimeChecker::on_elected(uint32_t number, const std::vector<uint32_t>& voters) {
    if (clocks_.empty() || !has_moved_forward(number, started_at_[number])) return;
    const auto moved = std::ranges::count_if(voters, [&](uint32_t id) { return has_moved_forward(id, kernel_.now()); });
    if (static_cast<size_t>(moved) * 2 > voters.size()) excused_before_ = kernel_.now();
}

std::optional<std::string> LogTimeChecker::check_expiry(ByteView entry) {
    EntryCursor cursor(entry);
    const EntryHeader& header = *cursor.next();
    if (header.kind == EntryKind::batch) uncommitted_[header.chain] = {point_after(header).lsn_next, kernel_.now()};
    if (header.kind != EntryKind::command) return std::nullopt;

    // An expiry and a trim by age both name an LSN and an age limit. Other commands yield LSN 0, which precedes every
    // batch.
    const pb::Command command = state::decode_command(cursor.body());
    const pb::KeepStep::Expire& expire = command.request().keep().expire();
    const bool is_trim = command.request().has_trim() && command.trim_reason() == pb::Command::AGE;
    const Lsn before{is_trim ? command.request().trim().before() : expire.before()};
    const uint64_t limit_ms = is_trim ? command.age_ms() : expire.age_ms();

    // It is enough to check the newest batch that expires. Its true age is scaled up for fast clocks and skew. A batch
    // is exempt if a later leader started with wrong clocks, which it cannot tell from a long downtime.
    const auto later = std::ranges::upper_bound(batches_, before, {}, &Batch::end);
    if (later == batches_.begin()) return std::nullopt;
    const Batch& newest = *std::prev(later);
    const int64_t age_ms = (kernel_.now() - newest.created_at).ms();
    if (newest.created_at < excused_before_ || static_cast<uint64_t>(age_ms * kRateMax + kSkewMsMax) >= limit_ms)
        return std::nullopt;
    return fmt::format("expires LSN {} after {} ms of true time, but the age limit is {} ms", newest.end - 1, age_ms,
                       limit_ms);
}

void LogTimeChecker::on_committed(uint64_t chain) {
    if (const auto batch = uncommitted_.extract(chain); !batch.empty()) batches_.push_back(batch.mapped());
}

}  // namespace raftd::sim
