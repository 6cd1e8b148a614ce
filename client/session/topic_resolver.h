// Translates topic names to IDs for a session's appends and tails, and creates missing topics on request.
//
// An ID stays valid until its topic is deleted, so IDs are cached without a time limit. A caller whose request is
// refused with `no_topic` calls forget() and looks the name up again. Lookups that wait together share one request to
// the leader, and one request is in flight at a time. The callers of a gateway take turns in starting a request.
//
// The resolver refuses the bare name of a partitioned topic (base/bare_name.h). A topic can get partitions and keep its
// ID, so the cache answers for a bare name only during the second after a lookup.
#pragma once

#include <deque>
#include <map>
#include <set>
#include <unordered_map>

#include "base/principal.h"
#include "client/session/leader_call.h"

namespace raftd::pb {
class TopicInfo;
}

namespace raftd::client {

/// Returns a `not_found` error with Reason::no_topic for a topic `name` that exists, but not with the ID `expected`.
Error wrong_topic_id_error(std::string_view name, TopicId expected);

/// A lookup of one name. The resolver abandons the lookup when the caller drops its reference.
struct TopicLookup {
    std::string charged_to;  // see TopicResolver::look_up()
    Scope topic;
    bool may_create = false;
    TopicId id = kNoTopic;               // set on success
    std::shared_ptr<const Error> error;  // set on failure
    std::optional<Principal> caller = {};
    std::shared_ptr<const pb::TopicInfo> info = {};  // set on success
    bool needs_own_request = false;  // a request for several lookups has failed, possibly because of another one
    bool is_done() const { return id != kNoTopic || error; }
};

/// Looks up and caches topic IDs. A lookup has no timeout of its own. Single-threaded and sans-I/O.
class TopicResolver {
public:
    TopicResolver(io::Network& network, ConnectionPool& pool, const SessionOptions& options, uint32_t& last_stream)
        : options_(options), call_(network, pool, options, last_stream) {}

    /// Returns the cached ID of `topic`, or kNoTopic if that takes a lookup, as a bare name always does without `now`.
    /// The topic may have been deleted since.
    TopicId find_cached(const Scope& topic, Instant now = kNever) const;
    /// Starts a linearizable lookup, which completes in a later turn. If the topic does not exist, creates it if
    /// `may_create` is true, and otherwise fails with Reason::no_topic. An invalid name fails immediately, and
    /// the bare name of a partitioned topic with bare_name_error(). A gateway passes `caller` if that client's
    /// permissions must apply.
    ///
    /// `charged_to` is the name of a gateway's caller, or empty for the session's own lookups. The lookups of one
    /// caller are sent in order, and wait for at most one request of each other caller.
    std::shared_ptr<const TopicLookup> look_up(const std::string& charged_to, Scope topic, bool may_create,
                                               std::optional<Principal> caller = {});
    /// Adds an ID to the cache. Empties a cache that has reached SessionOptions::topic_cache_bytes.
    void remember(const std::string& name, TopicId id);
    /// Removes `topic` from the cache if it maps to `id`.
    void forget(const Scope& topic, TopicId id);
    /// Returns the error of the latest failed attempt of the request in progress, or nullptr if no attempt failed.
    std::shared_ptr<const Error> last_error() const { return sent_.empty() ? nullptr : call_.last_error(); }

    /// Handles a response frame. Returns false if `frame` does not belong to this resolver.
    bool on_frame(const io::Frame& frame, Instant now);
    /// Sends the next request when it is due. Call once per turn, after the components that start lookups.
    void run(Instant now);
    void add_demand(ConnectionDemand& demand) const { call_.add_demand(demand); }
    Instant deadline() const { return call_.deadline(); }

private:
    using Lookups = std::deque<std::shared_ptr<TopicLookup>>;
    struct Cached {
        TopicId id = kNoTopic;
        Instant unpartitioned_until = kDistantPast;  // the bare name needs no lookup before this time
    };
    /// The distinct names in the request that is being assembled.
    struct RequestNames {
        std::set<std::string_view> names;
        size_t bytes = 0;
    };

    void prune();
    bool must_yield(Instant now) const;
    void put_back(const Lookups& lookups);
    void take_lookups(Lookups& line, RequestNames& request);
    void start_request();
    void on_response(const LeaderResponse& response, Instant now);
    void complete(TopicLookup& lookup, const pb::TopicInfo& info, Instant now);

    const SessionOptions& options_;
    LeaderCall call_;
    std::map<std::string, Lookups> waiting_;  // by TopicLookup::charged_to
    std::string last_served_;                 // the caller of the first lookup in the latest request
    size_t lookups_until_pruning_ = 1;
    Lookups sent_;
    std::unordered_map<std::string, Cached> ids_;
    uint64_t cached_bytes_ = 0;
};

}  // namespace raftd::client
