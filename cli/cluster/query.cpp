#include "cli/cluster/query.h"

#include <algorithm>
#include <map>

#include "base/format.h"
#include "base/transfer.h"
#include "cli/cluster/observe.h"
#include "cli/framework/command.h"
#include "cli/framework/deadline.h"
#include "cli/local/credentials.h"
#include "client/asio_runner.h"
#include "client/session/member_call.h"
#include "io/asio/resolver.h"
#include "io/network.h"
#include "proto/errors.h"
#include "proto/requests.h"
#include "view/diagnosis.h"

namespace raftd::cli {
namespace {

constexpr Duration kLeaderWaitBeforeCheck = milliseconds(500), kHungTimeout = milliseconds(250);
constexpr Duration kFirstConnectTimeout = seconds(1), kHungExpiry = seconds(10);

std::optional<Error> last_denial;    // the most recent `denied` error in this process
std::optional<Error> status_denial;  // the most recent one in response to a status request
/// An endpoint whose request timed out. Later requests use kHungTimeout, so that a command with many requests
/// waits for the full timeout only once. The entry expires because a busy member may need longer than
/// kHungTimeout.
struct HungEndpoint {
    explicit HungEndpoint(Error cause) : failure(std::move(cause)) {}
    Error failure;
    Deadline expiry{kHungExpiry};
};
std::map<std::string, HungEndpoint> hung_endpoints;  // by endpoint

client::Admin open_admin(const std::vector<std::string>& endpoints, std::optional<ClusterId> cluster_id,
                         Duration timeout, std::function<bool()> should_cancel = is_interrupted) {
    // The runner's timeout is longer so that the client's timeout expires first.
    auto runner = client::make_asio_runner(current_credentials(), timeout * 2 + kRoundTripMax);

    client::SessionOptions options;
    options.endpoints = endpoints;
    options.cluster = cluster_id;
    options.timeout = timeout;
    options.allows_for_distance = true;
    options.seed = static_cast<uint64_t>(runner->clock().now().ns);
    options.should_cancel = std::move(should_cancel);
    return client::Admin(client::make_client(std::move(runner), std::move(options)));
}

bool is_denial(const pb::Response& response) { return static_cast<Errc>(response.error().code()) == Errc::denied; }

void remember_denial(const pb::Response& response) {
    if (is_denial(response)) last_denial = raftd::decode_error(response.error());
}

/// Describes a request that timed out. Names the lookup as the cause if the endpoint was never resolved.
Error timeout_error(const std::string& endpoint, const std::string& failure, Duration timeout) {
    if (io::asio::Address address; io::asio::parse_address(endpoint, address) && !address.is_unix)
        if (const auto resolution = io::asio::last_resolution(address);
            resolution.addresses.empty() && !resolution.error.empty())
            return error(Errc::unavailable, Reason::name_unresolved,
                         std::string(io::text_of(io::CloseReason::unresolved)) + ": " + resolution.error);
    return error(Errc::unavailable, Reason::response_timeout,
                 fmt::format("{} within {}", failure, format_duration(timeout)));
}

/// Converts `reply`, and remembers a timeout or a denial for the later requests of this command.
MemberResponse record_reply(const std::string& endpoint, client::Reply reply, Duration timeout) {
    const bool timed_out = reply.timed_out;
    MemberResponse result = view::to_member_response(endpoint, std::move(reply));
    if (!timed_out) {
        hung_endpoints.erase(endpoint);
    } else if (is_interrupted()) {
        result.failure = "interrupted";
        result.reason = Reason::none;
    } else {
        const Error& first_error =
            hung_endpoints.try_emplace(endpoint, timeout_error(endpoint, result.failure, timeout))
                .first->second.failure;
        result.failure = first_error.message;
        result.reason = first_error.reason;
    }

    record_endpoint_result(endpoint, result.response ? "ok" : result.failure);
    if (result.response) remember_denial(*result.response);
    if (result.is_denied)
        last_denial = error(Errc::denied, result.reason, endpoint + " " + result.failure,
                            access_denied_hint(result.reason, result.denial_hint));
    return result;
}

}  // namespace

Error denial_or(Error fallback) { return last_denial ? *last_denial : std::move(fallback); }

Result<void> check_status_allowed() { return status_denial ? *status_denial : Result<void>(); }

std::vector<MemberResponse> query_each(const std::vector<std::string>& endpoints, const pb::Request& request,
                                       Duration timeout, std::optional<ClusterId> cluster_id) {
    std::vector<MemberResponse> results(endpoints.size());
    std::erase_if(hung_endpoints, [](const auto& entry) { return entry.second.expiry.has_expired(); });

    std::vector<size_t> order[2];  // indexes of the responsive endpoints, then of the hung ones
    for (size_t i = 0; i < endpoints.size(); ++i) order[hung_endpoints.contains(endpoints[i])].push_back(i);
    // The hung endpoints get their own call, with a shorter timeout.
    for (const std::vector<size_t>& indexes : order) {
        if (indexes.empty()) continue;
        const Duration attempt_timeout = &indexes == order ? timeout : std::min(timeout, kHungTimeout);
        std::vector<std::string> subset;
        for (const size_t index : indexes) subset.push_back(endpoints[index]);
        std::vector<client::Reply> replies = open_admin(subset, cluster_id, attempt_timeout).call_each(request);
        for (size_t i = 0; i < indexes.size(); ++i)
            results[indexes[i]] = record_reply(subset[i], std::move(replies[i]), attempt_timeout);
    }

    for (const MemberResponse& result : results)
        if (request.has_status() && result.response && is_denial(*result.response))
            status_denial = raftd::decode_error(result.response->error());
    return results;
}

void forget_timeouts() { hung_endpoints.clear(); }

Result<pb::Response> send_to_leader(const std::vector<std::string>& endpoints, const pb::Request& request,
                                    Duration timeout, std::optional<ClusterId> cluster_id,
                                    const std::function<bool()>& should_give_up) {
    const Deadline clock(seconds(3600));  // only measures the elapsed time
    std::optional<client::Admin> admin;
    std::optional<bool> gave_up;
    const auto should_cancel = [&] {
        // The check stalls the call, so it leaves time to reach a distant leader through another member.
        const Duration wait = allow_for_distance(kLeaderWaitBeforeCheck, admin->round_trip(), 3 * kHandshakeRoundTrips);
        if (!gave_up && clock.elapsed() >= wait) gave_up = should_give_up();
        return is_interrupted() || gave_up.value_or(false);
    };

    admin = open_admin(endpoints, cluster_id, timeout, should_cancel);
    auto response = admin->call_leader(request);
    if (response) remember_denial(*response);
    return response;
}

Result<MemberConnection> connect_to_member(const std::string& endpoint, std::optional<ClusterId> cluster_id,
                                           Duration timeout) {
    MemberConnection connection{open_admin({endpoint}, cluster_id, timeout), nullptr, timeout};
    connection.call = &connection.admin.open_call(endpoint);

    auto status = query_member(connection, make_status_request());
    if (status) return connection;
    if (status.error().code != Errc::unavailable) return status.error();
    return wrap_error(status.error(), Errc::unreachable, status.error().message, "raftctl status");
}

Result<pb::Response> query_member(MemberConnection& connection, const pb::Request& request) {
    connection.call->send(request);
    return receive_response(connection);
}

Result<pb::Response> receive_response(MemberConnection& connection) {
    client::Reply reply = connection.admin.wait(*connection.call, connection.timeout);
    const Errc code = reply.timed_out && is_interrupted() ? Errc::failed : reply.code;
    MemberResponse result = record_reply(connection.call->endpoint(), std::move(reply), connection.timeout);

    if (result.response) return std::move(*result.response);
    if (code == Errc::denied) return *last_denial;
    return error(code, result.reason,
                 result.endpoint + (result.is_wrong_cluster ? " belongs to another cluster: " : ": ") + result.failure);
}

std::vector<std::string> put_hung_last(std::vector<std::string> endpoints) {
    std::stable_partition(endpoints.begin(), endpoints.end(),
                          [](const std::string& endpoint) { return !hung_endpoints.contains(endpoint); });
    return endpoints;
}

Result<std::string> find_responsive_endpoint(const std::vector<std::string>& endpoints,
                                             std::optional<ClusterId> cluster_id, Duration timeout) {
    std::optional<Error> first_error;
    for (const Duration attempt_timeout : {std::min(timeout, kFirstConnectTimeout), timeout})
        for (const std::string& endpoint : endpoints) {
            auto connection = connect_to_member(endpoint, cluster_id, attempt_timeout);
            if (connection) return endpoint;
            if (!first_error) first_error = connection.error();
            if (is_interrupted()) return *first_error;
        }
    return *first_error;
}

std::optional<ClusterId> known_cluster_id(const LocatedCluster& cluster) {
    if (!cluster.spec) return cluster.expected_id;
    return cluster.spec->id;
}

Error change_interrupted_error() {
    return error(Errc::failed, "interrupted; any change already in progress will continue in the background");
}

Result<pb::Response> query_leader(const Context& context, const LocatedCluster& cluster, const pb::Request& request) {
    return query_leader(
        cluster.endpoints,
        [&](const std::vector<std::string>& endpoints) {
            return send_to_leader(endpoints, request, context.timeout, known_cluster_id(cluster),
                                  [&] { return is_election_impossible(cluster); });
        },
        [&] { return observe(cluster, kChangeQueryTimeout); });
}

/// Repeats a query that has failed with `cause` at the leader that `observe_cluster` finds, if there is one.
static Result<pb::Response> query_again(const Error& cause, const LeaderQuery& query,
                                        const std::function<ClusterView()>& observe_cluster) {
    if (is_interrupted()) return change_interrupted_error();

    const ClusterView view = observe_cluster();
    if (cluster_error_code(view) == Errc::conflict)
        return error(Errc::conflict, format_summary(view), kWrongClusterHint);
    if (view.state == ClusterState::unknown && view.reported_leader.empty())
        return denial_or(wrap_error(cause, Errc::unreachable, "no member of the cluster responded: " + cause.message,
                                    "raftctl start"));
    if (view.leader == nullptr)
        return error(Errc::unavailable, error_reason(view), format_summary(view), "raftctl why");

    // The previous leader may be hung, and this leader was elected in the meantime.
    const auto response = query({view.leader->client});
    if (response) return response;
    if (is_interrupted()) return change_interrupted_error();
    return wrap_error(response.error(), response.error().code, view.leader->name + ": " + response.error().message,
                      "raftctl status");
}

Result<pb::Response> query_leader(const std::vector<std::string>& endpoints, const LeaderQuery& query,
                                  const std::function<ClusterView()>& observe_cluster) {
    const auto first = query(endpoints);
    if (first) return first;
    auto second = query_again(first.error(), query, observe_cluster);
    if (first.error().code != Errc::unknown) return second;

    // The failure of the second call does not end the doubt about the first.
    if (!second) return proto::unknown_outcome(second.error());
    if (second->has_error())
        encode_error(proto::unknown_outcome(decode_error(second->error())), *second->mutable_error());
    return second;
}

Result<pb::Response> query_named_member(const Context& context, const LocatedCluster& cluster, const std::string& name,
                                        const pb::Request& request) {
    TRY(address, find_client_address(context, cluster, name));
    const MemberResponse reply = query_each({address}, request, context.timeout, known_cluster_id(cluster)).front();
    if (is_interrupted()) return interrupted_error();
    if (reply.response) return *reply.response;

    record_member_attempts({{address, reply.failure}});
    return denial_or(
        error(Errc::unreachable, fmt::format("{} ({}): {}", name, address, reply.failure), "raftctl status"));
}

pb::Request make_status_request() {
    pb::Request request;
    request.mutable_status();
    return request;
}

MemberResponse query_status(const std::string& endpoint, Duration timeout, std::optional<ClusterId> cluster_id) {
    return query_each({endpoint}, make_status_request(), timeout, cluster_id).front();
}

}  // namespace raftd::cli
