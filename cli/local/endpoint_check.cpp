#include "cli/local/endpoint_check.h"

#include "client/admin.h"
#include "client/asio_runner.h"
#include "client/session/endpoint_comparison.h"

namespace raftd::cli {

Result<void> compare_endpoints(const Context& context, LocatedCluster& cluster) {
    client::SessionOptions options{
        .endpoints = cluster.endpoints, .tls_dir = cluster.tls_dir, .timeout = context.timeout, .fail_fast = true};
    if (cluster.spec || !client::needs_comparison(options, {.id = cluster.expected_id})) return {};

    // The command itself reports endpoints that do not respond, so this waits only briefly for the first response.
    const Duration wait = client::comparison_wait(options, Duration{}) * 2;
    TRY(client, client::open_client(std::move(options)));
    client::Admin admin(client);
    Result<void> connected = admin.connect(wait);
    if (!connected)  // The first response and the last one each take a handshake.
        connected = admin.connect(allow_for_distance(Duration{}, admin.round_trip(), 2 * kHandshakeRoundTrips));
    cluster.expected_id = admin.cluster().id;

    if (connected || connected.error().reason != Reason::wrong_cluster) return {};
    Error failure = connected.error();
    failure.hint = "remove the other cluster's addresses from " + cluster.origin + ", or add --cluster PATH";
    return failure;
}

}  // namespace raftd::cli
