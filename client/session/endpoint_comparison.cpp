#include "client/session/endpoint_comparison.h"

#include <algorithm>
#include <utility>

namespace raftd::client {
namespace {

constexpr Duration kComparisonWait = seconds(1);

/// Returns the cluster of the `links` that have responded, or their disagreement.
ClusterPin compare_responses(std::span<const ConnectionPool::Link> links) {
    std::optional<ClusterId> common;
    bool has_difference = false;
    std::string responses;
    for (const ConnectionPool::Link& link : links) {
        if (!link.reported_cluster) continue;
        has_difference |= common && common != link.reported_cluster;
        common = link.reported_cluster;
        responses += (responses.empty() ? "" : "; ") + link.address + " is in cluster " + to_hex(*common);
    }

    if (!has_difference) return {.id = common};
    return {.disagreement =
                error(Errc::conflict, Reason::wrong_cluster, "the endpoints belong to different clusters: " + responses,
                      "remove the other cluster's endpoints, or specify the cluster")};
}

/// Closes the connection of `link` without counting that as a failure.
void release_link(ConnectionPool::Link& link, io::Network& network, ConnectionPool::State state) {
    if (link.conn != io::kNoConn) network.close(link.conn);
    link.conn = io::kNoConn;
    link.state = state;
    link.deadline = kDistantPast;
    link.held_accept.clear();
}

}  // namespace

bool needs_comparison(const SessionOptions& options, const ClusterPin& pin) {
    return !pin.id && options.endpoints.size() > 1;
}

Duration comparison_wait(const SessionOptions& options, std::optional<Duration> round_trip) {
    // The limit leaves time for the operation that is waiting.
    return std::min(allow_for_distance(kComparisonWait, round_trip), options.timeout / 2);
}

Instant comparison_deadline(std::span<const ConnectionPool::Link> links, const SessionOptions& options) {
    using State = ConnectionPool::State;
    Instant first_response_at = kNever;
    Duration wait{};
    for (const ConnectionPool::Link& link : links) {
        if (link.reported_cluster)
            first_response_at = std::min(first_response_at, link.last_active_at);
        else if (link.state == State::dialing || link.state == State::handshaking)
            wait = std::max(wait, comparison_wait(options, link.round_trip));
    }
    return first_response_at == kNever ? kNever : first_response_at + wait;
}

ConnectionPool::Link* finish_comparison(std::span<ConnectionPool::Link> links, size_t first, ClusterPin& pin,
                                        io::Network& network, const SessionOptions& options, Instant now) {
    using State = ConnectionPool::State;
    const auto has_response = [](const ConnectionPool::Link& link) { return link.reported_cluster.has_value(); };
    if (!pin.disagreement && std::ranges::none_of(links, has_response)) return nullptr;

    if (!pin.id && !pin.disagreement) {
        if (now < comparison_deadline(links, options)) return nullptr;
        pin = compare_responses(links);
    }

    // A client keeps no more connections than one that was given the cluster's ID.
    ConnectionPool::Link* kept = nullptr;
    for (size_t i = 0; i < links.size(); ++i) {
        ConnectionPool::Link& link = links[(first + i) % links.size()];
        const bool has_responded = std::exchange(link.reported_cluster, std::nullopt).has_value();
        if (pin.disagreement) {
            release_link(link, network, State::rejected);
            link.error = Errc::conflict;
        } else if (has_responded && link.state == State::handshaking) {
            if (kept == nullptr)
                kept = &link;
            else
                release_link(link, network, State::idle);
        }
    }
    return kept;
}

}  // namespace raftd::client
