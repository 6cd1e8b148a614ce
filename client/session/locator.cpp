#include "client/session/locator.h"

#include <algorithm>

namespace raftd::client {

Locator::Locator(Session& session, const Scope& scope, const Location& location, const Extent& extent,
                 const std::string& charged_to)
    : session_(session),
      scope_(scope),
      extent_(extent),
      number_(location.number()),
      is_topic_start_(scope.is_topic() && location == Location::first()) {
    if (scope.is_pattern())
        tail_ = session.open_tail({.from = number_ ? Location::end() : location,
                                   .window_bytes = kWindowBytes,
                                   .scope = scope,
                                   .charged_to = charged_to});
    else if (location.number())
        result_ = *location.number();
    else if (location == Location::end())
        result_ = extent.end;
    else if (location == Location::first() && scope.is_log())
        result_ = extent.first;
    else
        tail_ = session.open_tail({.from = location,
                                   .window_bytes = kWindowBytes,
                                   .scope = scope,
                                   .allow_gaps = true,
                                   .charged_to = charged_to});
}

Locator::~Locator() {
    if (tail_) session_.close_tail(*tail_);
}

const std::optional<Result<Position>>& Locator::poll() {
    if (result_) return result_;

    TailStream& tail = session_.tail(*tail_);
    if (StreamRecord record; tail.next({&record, 1}) != 0) {
        // A compacted topic starts where it was trimmed, even if that position no longer has a record.
        const Position found = is_topic_start_ ? tail.trimmed_before() : record.position_in(scope_);
        // The member has every committed record, but may not have applied the latest trim.
        result_ = std::max(found, scope_.is_pattern() ? Position{} : extent_.first);
    } else if (tail.failure()) {
        result_ = *tail.failure();
    } else if (tail.has_ended()) {
        // The tail has searched all records before extent_.end. Its own last position may include newer records that
        // it has not searched, and a trim up to there would remove them.
        result_ = number_.value_or(std::max(extent_.end, tail.next_position()));
    }

    accepted_loss_ = tail.accepted_loss();
    if (!number_) as_of_ = tail.as_of();
    return result_;
}

}  // namespace raftd::client
