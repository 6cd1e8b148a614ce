#include "cli/records/count_back.h"

#include <algorithm>
#include <deque>

#include "cli/cluster/connect.h"
#include "cli/framework/command.h"
#include "client/admin.h"
#include "client/operations.h"

namespace raftd::cli {
namespace {

/// Returns true if a read with `options` omits deleted records even where the log is still complete.
bool omits_deleted(const TailOptions& options) {
    return options.topic.is_log() && options.allow_gaps && !options.follow;
}

/// Returns the last position up to `to`, or std::nullopt if each of the `count` positions that end there has a record.
Result<std::optional<Position>> find_end_after_gaps(Client& client, const TailOptions& options, Position to,
                                                    uint64_t count) {
    if (options.topic.is_topic()) {
        const Result<TopicInfo> topic = client::find_topic(client, options.topic);
        if (!topic && is_outage(topic.error())) return topic.error();
        if (!topic || !topic->has_gaps) return std::optional<Position>();
        return std::optional(std::min(to, topic->next_position - 1));
    }

    const Result<client::LogState> queried = client::query_log(client::leader_of(client));
    if (!queried && is_outage(queried.error())) return queried.error();
    if (!queried) return std::optional<Position>();
    const pb::RetentionInfo& log = **queried;
    const Position last = std::min(to, Position{log.last_lsn()});
    const bool may_have_deleted = log.erase_index() != 0;
    if (omits_deleted(options) && may_have_deleted) return std::optional(last);

    // Any other read meets gaps only between the first LSN and `gapless_lsn`.
    const Position gapless{log.gapless_lsn()};
    const bool is_gapless = log.gapless_lsn() <= log.first_lsn() || (last >= gapless && last - gapless + 1 >= count);
    return is_gapless ? std::nullopt : std::optional(last);
}

/// Returns the positions of the last `count` records of `tail`, or std::nullopt if it fails or has no gaps.
Result<std::optional<std::deque<Position>>> collect_last(Tail tail, const Scope& scope, uint64_t count,
                                                         bool may_be_gapless) {
    std::deque<Position> found;
    while (!tail.has_ended()) {
        const auto record = tail.next(std::chrono::milliseconds(100));
        if (is_interrupted()) return error(Errc::failed, "interrupted");
        if (!record && is_outage(record.error())) return record.error();
        if (!record) return std::optional<std::deque<Position>>();
        if (!*record) continue;

        if (may_be_gapless && found.empty() && !client::Admin::may_have_gaps(tail))
            return std::optional<std::deque<Position>>();
        found.push_back((*record)->position_in(scope));
        if (found.size() > count) found.pop_front();
    }
    return std::optional(std::move(found));
}

}  // namespace

Result<std::optional<Location>> count_back_over_gaps(Client& client, const TailOptions& options,
                                                     std::optional<Position> to, uint64_t count) {
    const Scope& scope = options.topic;
    TRY(end, find_end_after_gaps(client, options, to.value_or(Position{UINT64_MAX}), count));
    if (!end) return std::optional<Location>();

    const Position last = *end;
    TRY(first, client.locate(Location::first(), scope));
    if (last < first) return std::optional<Location>();

    TailOptions search = options;
    search.follow = false;
    search.allow_gaps = true;  // the read itself reports them
    search.to = client::in_scope(last, scope);

    // Read a span that ends at `last`, and keep the positions of its last `count` records. If there are too few, read a
    // span that is four times as long, until it reaches the first record.
    for (uint64_t span = count;; span *= 4) {
        const Position start = last - std::min(span - 1, last - first);
        const Location from = client::in_scope(start, scope);
        Tail tail =
            omits_deleted(options) ? client.tail(from, search) : client::open_consumer_tail(client, from, search);
        TRY(found, collect_last(std::move(tail), scope, count, scope.is_log() && span == count));

        if (!found) return std::optional<Location>();
        if (found->size() == count) return std::optional<Location>(found->front());
        if (start == first) return std::optional(Location::first());
    }
}

}  // namespace raftd::cli
