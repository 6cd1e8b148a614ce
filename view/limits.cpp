#include "view/limits.h"

#include <algorithm>
#include <iterator>
#include <set>

#include "base/format.h"
#include "view/cluster.h"

namespace raftd::view {
namespace {

/// Describes one limit. docs/reference/operations.md repeats the table.
struct LimitInfo {
    std::string_view name;
    std::string_view what;  // completes "its limit on"
    const char* hint;
    bool is_replicated = false;
    bool can_be_freed = true;  // if false, the limit does not degrade the cluster, which would never recover
};

constexpr const char* kConnectionsHint =
    "look for clients that do not close their connections, or raise [limits] connections_max and restart the member";
constexpr const char* kTailsHint = "stop unneeded readers, or raise [limits] tails_max and send SIGHUP to the member";
constexpr const char* kTopicsHint = "find unused topics with raftctl topic list, and run raftctl topic delete NAME";
constexpr const char* kGatewayHint =
    "spread the clients over more gateways, or raise connections_max and memory_bytes_max in gateway.toml; if "
    "the gateway has logged connections_limited, raise its limit on open files first";
constexpr const char* kOffsetsHint = "find unused groups with raftctl group list, and run raftctl group delete GROUP";
constexpr const char* kGroupsHint = "stop unneeded Kafka consumers";

// The columns are name, what, hint, is_replicated and can_be_freed.
constexpr LimitInfo kLimitInfos[] = {
    {"cursors", "cursors",
     "find unused cursors with raftctl cursor list, and run raftctl cursor delete NAME [--topic TOPIC]", true},
    {"kafka_offsets", "committed offsets of Kafka groups", kOffsetsHint, true},
    {"kafka_offset_metadata_bytes", "bytes of metadata of committed offsets", kOffsetsHint, true},
    {"topics", "topics", kTopicsHint, true},
    {"topic_name_bytes", "bytes of topic names", kTopicsHint, true},
    {"setting_sets", "different sets of topic settings", kTopicsHint, true},
    {"setting_bytes", "bytes of topic settings", kTopicsHint, true},
    {"retention_rules", "retention rules",
     "combine rules with a pattern, and remove the others: raftctl retention show", true, false},
    {"producers", "active producers", "look for a client that keeps registering new producers", true},
    {"kafka_producers", "active pairs of a Kafka producer and a partition",
     "look for a program that creates a new Kafka producer for each record", true},
    {"producer_names", "remembered producer names",
     "finish interrupted jobs soon, because the names beyond the limit, oldest first, can no longer resume", true,
     false},
    {"tokens", "tokens", "find unused tokens with raftctl token list, and run raftctl token revoke NAME", true},
    {"revoked_keys", "revoked keys",
     "find keys whose certificates have expired with raftctl tls revoked, and run raftctl tls unrevoke KEY", true},
    {"standalone_gateways", "standalone gateways", "stop unneeded standalone gateways", true},
    {"connections", "client connections", kConnectionsHint},
    {"client_connections", "connections of one client", kConnectionsHint},
    {"tails", "readers", kTailsHint},
    {"client_tails", "readers of one client", kTailsHint},
    {"requests", "requests and Kafka connections", kGatewayHint},
    {"caller_requests", "requests and Kafka connections of one caller",
     "give each application its own token, or raise caller_connections_max in gateway.toml"},
    {"streams", "streams", kGatewayHint},
    {"caller_streams", "streams of one caller",
     "give each application its own token, or raise caller_streams_max in gateway.toml"},
    {"kafka_bytes", "memory for Kafka clients", "raise memory_bytes_max in gateway.toml"},
    {"kafka_groups", "Kafka groups", kGroupsHint},
    {"kafka_group_members", "members of Kafka groups", kGroupsHint},
};

/// Describes the limit `name`, which may come from a newer version.
LimitInfo describe_limit(std::string_view name) {
    const auto* found = std::ranges::find(kLimitInfos, name, &LimitInfo::name);
    return found != std::end(kLimitInfos) ? *found : LimitInfo{name, name, "see the limits in the reference"};
}

/// Returns a text such as " (8000 of 9900)" or " (5 of 5, client shop)", or an empty string if `limits` lack the limit.
std::string format_limit_usage(const LimitStatuses& limits, std::string_view name) {
    const std::string client = find_limit_client(limits, name);
    const std::string suffix = client.empty() ? "" : ", client " + client;
    for (const pb::LimitStatus& limit : limits)
        if (limit.name() == name) return fmt::format(" ({} of {}{})", limit.used(), limit.max(), suffix);
    return {};
}

/// Describes a share that one client has nearly or completely used up. Other clients are not affected, so the cluster
/// is not degraded.
LimitProblem describe_share(const LimitInfo& info, std::string_view client, bool is_reached) {
    return {is_reached, false, "",
            fmt::format("client {} {} its share of the {}", client, is_reached ? "has used up" : "is near", info.what),
            info.hint};
}

}  // namespace

bool is_limit_alarm(std::string_view alarm) {
    const std::string_view name = split_alarm(alarm).name;
    return name == alarm_name(AlarmKind::limit_near) || name == alarm_name(AlarmKind::limit_reached);
}

std::string find_limit_client(const LimitStatuses& limits, std::string_view name) {
    for (const pb::LimitStatus& limit : limits)
        if (limit.name() == name) return escape_unprintable(limit.client());
    return {};
}

std::vector<LimitProblem> find_limit_problems(const ClusterView& view) {
    std::vector<LimitProblem> problems;
    std::set<std::string_view> replicated;
    // The limits that have been reached come first.
    for (const bool is_reached : {true, false}) {
        const auto add = [&](std::string_view alarm, const std::string& member, const std::string& owner,
                             const LimitStatuses& limits) {
            const AlarmParts parts = split_alarm(alarm);
            if (parts.name != alarm_name(is_reached ? AlarmKind::limit_reached : AlarmKind::limit_near)) return;

            const auto [limit, client] = split_alarm(parts.detail);  // see format_share()
            const LimitInfo info = describe_limit(limit);
            if (info.is_replicated && !replicated.insert(parts.detail).second) return;
            if (!client.empty()) return problems.push_back(describe_share(info, client, is_reached));

            const std::string subject = info.is_replicated ? "the cluster" : owner;
            problems.push_back({is_reached, is_reached && info.can_be_freed, info.is_replicated ? "" : member,
                                fmt::format("{} {} its limit on {}{}", subject, is_reached ? "has reached" : "is near",
                                            info.what, format_limit_usage(limits, info.name)),
                                info.hint});
        };

        for (const MemberView& member : view.members)
            if (member.status)
                for (const std::string& alarm : member.status->alarms())
                    add(alarm, member.name, member.name, member.status->limits());
        for (const GatewayView& gateway : view.gateways)
            for (const std::string& alarm : gateway.alarms)
                add(alarm, gateway.member, gateway.subject(), gateway.row.report().limits());
    }
    return problems;
}

}  // namespace raftd::view
