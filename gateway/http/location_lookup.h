// Converts the location in a request to a position, as Client::locate() does for a blocking caller. Single-threaded.
#pragma once

#include <algorithm>

#include "client/session/locator.h"
#include "gateway/backend/caller_requests.h"
#include "proto/control.pb.h"

namespace raftd::gateway {

/// The lowest LSN that `first` or a time can select. A hold cannot start where the log may have gaps.
enum class LogStart : uint8_t { trim_point, gapless_lsn };

/// Requests the extent of a scope from the leader, and passes it to a client::Locator. Has no timeout of its own.
class LocationLookup {
public:
    /// A topic in `scope` must have its name and its ID. The request and the read are charged to `usage`.
    LocationLookup(client::Session& session, Quotas::Usage& usage, const Scope& scope, const Location& location,
                   LogStart start)
        : session_(session), usage_(usage), scope_(scope), location_(location), start_(start), call_(session, usage) {
        pb::Request request;
        if (scope.is_topic())
            request.mutable_get_topics()->add_names(scope.name());
        else
            request.mutable_retention();
        call_.start(request.SerializeAsString());
    }
    ~LocationLookup() { usage_.set(Resource::download_bytes, 0); }
    LocationLookup(const LocationLookup&) = delete;
    LocationLookup& operator=(const LocationLookup&) = delete;

    /// Returns the position, or std::nullopt if the lookup is still in progress. Fails with Reason::no_topic if the
    /// topic was deleted.
    std::optional<Result<Position>> poll() {
        if (const auto response = call_.take_response()) extent_ = parse_extent(*response);
        if (!extent_) return std::nullopt;
        if (!*extent_) return extent_->error();

        if (!locator_) {
            const client::Limits& limits = session_.pool().limits();
            const uint64_t entry_bytes = std::max(limits.record_bytes_max, limits.batch_bytes_max);
            if (!usage_.acquire(Resource::download_bytes, client::Locator::kWindowBytes + entry_bytes))
                return std::nullopt;
            locator_.emplace(session_, scope_, location_, **extent_, usage_.caller());
        }
        return locator_->poll();
    }
    /// For a pattern, these return the losses that a reader at the position accepts. Require that poll() has succeeded.
    Lsn accepted_loss() const { return locator_->accepted_loss(); }
    Index as_of() const { return locator_->as_of(); }

private:
    using Extent = client::Locator::Extent;

    Result<Extent> parse_extent(const client::LeaderResponse& response) const {
        if (response.error) return *response.error;
        if (!scope_.is_topic()) {
            const pb::RetentionInfo& log = response.message->retained();
            const uint64_t first = start_ == LogStart::gapless_lsn ? log.gapless_lsn() : log.first_lsn();
            return Extent{Position{first}, Position{log.last_lsn()} + 1};
        }

        const auto& topics = response.message->topics().topics();
        if (topics.empty() || TopicId{topics[0].id()} != scope_.id()) return deleted_topic_error(scope_.name());
        return Extent{.end = Position{topics[0].next_position()}};
    }

    client::Session& session_;
    Quotas::Usage& usage_;
    const Scope scope_;
    const Location location_;
    const LogStart start_;
    CallerCall call_;
    std::optional<Result<Extent>> extent_;
    std::optional<client::Locator> locator_;
};

}  // namespace raftd::gateway
