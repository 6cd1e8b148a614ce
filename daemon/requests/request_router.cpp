#include "daemon/requests/request_router.h"

#include <google/protobuf/io/coded_stream.h>

#include <algorithm>

#include "base/format.h"
#include "proto/control.pb.h"
#include "proto/frame.h"
#include "proto/requests.h"

namespace raftd::daemon {
namespace {

using ControlRequest = pb::Request;

template <class Part>
Part& handler_for(const Handlers& handlers, void (Part::*)(const Requester&, const ControlRequest&)) {
    return std::get<Part&>(handlers);
}
/// Calls the member function `kFunction` on the handler of the matching class.
template <auto kFunction>
void dispatch(const Handlers& handlers, const Requester& from, const ControlRequest& request) {
    (handler_for(handlers, kFunction).*kFunction)(from, request);
}

/// Which members may handle a request.
enum class RunsOn : uint8_t { any, leader };
/// Which clients may send a request, if they have its permission.
enum class Sender : uint8_t {
    unlimited,
    any,  // also a limited client with any grant of that permission; the handler must check and filter each name
    gateway,
};

struct Route {
    ControlRequest::BodyCase request;
    Permission permission;
    RunsOn runs_on;
    void (*handler)(const Handlers&, const Requester&, const ControlRequest&);
    Sender sender = Sender::unlimited;
};

constexpr Route kRoutes[] = {
    {ControlRequest::kPing, Permission::any, RunsOn::any, dispatch<&StatusRequests::handle_ping>, Sender::any},
    {ControlRequest::kStatus, Permission::any, RunsOn::any, dispatch<&StatusRequests::handle_status>, Sender::any},
    {ControlRequest::kTimes, Permission::any, RunsOn::any, dispatch<&StatusRequests::handle_latencies>},
    {ControlRequest::kEvents, Permission::monitor, RunsOn::any, dispatch<&StatusRequests::handle_events>},
    {ControlRequest::kDump, Permission::admin, RunsOn::any, dispatch<&StatusRequests::handle_dump>},
    {ControlRequest::kFault, Permission::admin, RunsOn::any, dispatch<&FaultRequests::handle_fault>},

    {ControlRequest::kListMembers, Permission::monitor, RunsOn::any, dispatch<&MemberRequests::handle_list>},
    {ControlRequest::kGenesis, Permission::read, RunsOn::any,
     dispatch<&MemberRequests::handle_genesis>},  // backups contain the genesis too
    // Even a dry run makes this member connect to arbitrary addresses.
    {ControlRequest::kChangeMembers, Permission::admin, RunsOn::leader, dispatch<&MemberRequests::handle_change>},
    {ControlRequest::kTransferLeader, Permission::admin, RunsOn::leader, dispatch<&MemberRequests::handle_transfer>},
    {ControlRequest::kFeatures, Permission::monitor, RunsOn::leader, dispatch<&FeatureRequests::handle_show>},
    {ControlRequest::kRaiseFeature, Permission::admin, RunsOn::leader, dispatch<&FeatureRequests::handle_raise>},

    {ControlRequest::kOpenProducer, Permission::append, RunsOn::leader, dispatch<&ProducerService::handle_open>,
     Sender::any},
    {ControlRequest::kCloseProducer, Permission::append, RunsOn::leader, dispatch<&ProducerService::handle_close>,
     Sender::any},
    {ControlRequest::kQueryProducer, Permission::append, RunsOn::leader, dispatch<&ProducerService::handle_query>,
     Sender::any},

    {ControlRequest::kCreateTopics, Permission::append, RunsOn::leader, dispatch<&TopicService::handle_create>,
     Sender::any},
    {ControlRequest::kDeleteTopics, Permission::admin, RunsOn::leader, dispatch<&TopicService::handle_delete>,
     Sender::any},
    // For a list, the plain append permission does not suffice.
    {ControlRequest::kGetTopics, Permission::describe, RunsOn::leader, dispatch<&TopicService::handle_get>,
     Sender::any},

    {ControlRequest::kTrim, Permission::admin, RunsOn::leader, dispatch<&RetentionRequests::handle_trim>},
    {ControlRequest::kRetention, Permission::read, RunsOn::leader, dispatch<&RetentionRequests::handle_get_policy>,
     Sender::any},
    {ControlRequest::kChangeRetention, Permission::admin, RunsOn::leader,
     dispatch<&RetentionRequests::handle_set_policy>},
    {ControlRequest::kChangeRule, Permission::admin, RunsOn::leader, dispatch<&RetentionRequests::handle_change_rule>},
    {ControlRequest::kTrimTopic, Permission::admin, RunsOn::leader, dispatch<&RetentionRequests::handle_trim_topic>,
     Sender::any},
    {ControlRequest::kChangeSettings, Permission::admin, RunsOn::leader,
     dispatch<&RetentionRequests::handle_change_settings>, Sender::any},
    {ControlRequest::kErase, Permission::admin, RunsOn::leader, dispatch<&RetentionRequests::handle_erase>},

    {ControlRequest::kCursors, Permission::cursor, RunsOn::leader, dispatch<&CursorRequests::handle_list>, Sender::any},
    // The handler also requires the admin permission if a hold is involved.
    {ControlRequest::kChangeCursor, Permission::cursor, RunsOn::leader, dispatch<&CursorRequests::handle_change>,
     Sender::any},
    {ControlRequest::kCommitOffsets, Permission::read, RunsOn::leader, dispatch<&CursorRequests::handle_commit_offsets>,
     Sender::any},

    {ControlRequest::kCheckpoints, Permission::read, RunsOn::leader, dispatch<&CheckpointRequests::handle_list>},
    // Applications restore from the latest checkpoint, and a new checkpoint can evict the oldest.
    {ControlRequest::kPutCheckpoint, Permission::admin, RunsOn::leader, dispatch<&CheckpointRequests::handle_put>},
    {ControlRequest::kDeleteCheckpoint, Permission::admin, RunsOn::leader,
     dispatch<&CheckpointRequests::handle_delete>},

    {ControlRequest::kGatewayHeartbeat, Permission::any, RunsOn::leader, dispatch<&GatewayService::handle_heartbeat>,
     Sender::gateway},
    {ControlRequest::kStoreGroups, Permission::append, RunsOn::leader, dispatch<&GatewayService::handle_store_groups>,
     Sender::gateway},
    {ControlRequest::kTokens, Permission::admin, RunsOn::leader, dispatch<&GatewayService::handle_list_tokens>},
    {ControlRequest::kChangeTokens, Permission::admin, RunsOn::leader, dispatch<&GatewayService::handle_change_tokens>},

    // Every backup starts with this request. Taking a snapshot deletes no records and is rate-limited.
    {ControlRequest::kTakeSnapshot, Permission::read, RunsOn::leader, dispatch<&SnapshotRequests::handle_take>},
    {ControlRequest::kSnapshots, Permission::read, RunsOn::any, dispatch<&SnapshotRequests::handle_list>},
    {ControlRequest::kBeginBackup, Permission::read, RunsOn::any, dispatch<&BackupRequests::handle_request>},
    {ControlRequest::kListBackup, Permission::read, RunsOn::any, dispatch<&BackupRequests::handle_request>},
    {ControlRequest::kReadBackup, Permission::read, RunsOn::any, dispatch<&BackupRequests::handle_request>},
    // The handler also requires the admin permission for a saver's report.
    {ControlRequest::kEndBackup, Permission::read, RunsOn::any, dispatch<&BackupRequests::handle_request>},
    {ControlRequest::kReadEntries, Permission::read, RunsOn::any, dispatch<&BackupRequests::handle_read_entries>},
    {ControlRequest::kChain, Permission::read, RunsOn::any, dispatch<&VerifyRequests::handle_chain>},
    // Reads every file, which slows down other work.
    {ControlRequest::kVerify, Permission::admin, RunsOn::any, dispatch<&VerifyRequests::handle_verify>},
};

/// Returns true if `bytes` encode nothing but a create_topics request with an acceptable number and size of names.
bool is_topic_creation(ByteView bytes) {
    const auto tag_of = [](uint32_t field) { return field << 3 | 2; };  // 2 means length-delimited
    google::protobuf::io::CodedInputStream input(reinterpret_cast<const uint8_t*>(bytes.data()),
                                                 static_cast<int>(bytes.size()));

    // The request must be a single create_topics field that extends to the end.
    uint32_t length = 0;
    if (input.ReadTag() != tag_of(ControlRequest::kCreateTopics) || !input.ReadVarint32(&length)) return false;
    if (length != bytes.size() - static_cast<size_t>(input.CurrentPosition())) return false;

    const auto skip_value = [&input](uint64_t bytes_max) {
        uint32_t value_bytes = 0;
        return input.ReadVarint32(&value_bytes) && value_bytes <= bytes_max &&
               input.Skip(static_cast<int>(value_bytes));
    };

    // The fields are expected in the order in which protobuf serializes them.
    for (uint64_t count = 0;
         count < kTopicsPerCommandMax && input.ExpectTag(tag_of(pb::CreateTopics::kNamesFieldNumber)); ++count)
        if (!skip_value(kTopicNameBytesMax)) return false;

    // A flag has wire type 0, and its value is a varint of one byte.
    const auto skip_flag = [&input](uint32_t field) { return !input.ExpectTag(field << 3) || input.Skip(1); };
    if (!skip_flag(pb::CreateTopics::kIsExclusiveFieldNumber)) return false;
    constexpr uint32_t kSettingsBytesMax = 64;
    if (input.ExpectTag(tag_of(pb::CreateTopics::kSettingsFieldNumber)) && !skip_value(kSettingsBytesMax)) return false;

    return skip_flag(pb::CreateTopics::kKeepsPartitionCountsFieldNumber) &&
           skip_flag(pb::CreateTopics::kCreatesPartitionsFieldNumber) && input.ExpectAtEnd();
}

Error not_a_gateway_error(const ClientConn& conn) {
    return error(Errc::denied, fmt::format("client {} does not have a gateway's certificate", conn.caller->name),
                 "raftctl tls gateway NAME --host HOST; with another CA, list the name in `gateways` under [tls]");
}

/// Returns the error of the member `name`, which follows `leader`. That ID is 0 if the member knows of no leader.
Error not_leader_error(const std::string& name, NodeId leader) {
    const bool has_leader = leader != NodeId{};
    return error(Errc::unavailable,
                 fmt::format("{} is not the leader{}", name, has_leader ? "" : ", and no leader is known"),
                 has_leader ? "raftctl status shows the leader" : "raftctl why explains why there is no leader");
}

/// Returns the permission that a client needs before its request is parsed, because parsing a large request costs time
/// and memory. Only lists of topics, groups, tokens or grants, checkpoint uploads and membership changes exceed 4 KiB.
std::pair<Permission, Subject> permission_to_parse(const ClientConn& conn, ByteView bytes) {
    constexpr size_t kSmallRequestBytesMax = 4096, kMediumRequestBytesMax = 16u << 10, kStoredGroupsBytesMax = 1u << 20;
    const bool is_gateway = may_act_as_gateway(conn);
    if (bytes.size() <= (is_gateway ? kMediumRequestBytesMax : kSmallRequestBytesMax))
        return {Permission::any, Subject::some()};
    if ((is_gateway && bytes.size() <= kStoredGroupsBytesMax) || is_topic_creation(bytes))
        return {Permission::append, Subject::some()};
    return {Permission::admin, bytes.size() <= kMediumRequestBytesMax ? Subject::some() : Subject()};
}

/// Returns the client on whose behalf `request` was sent. Only gateways know the tokens, so members trust them to name
/// their callers. Other clients can only give up permissions, which a gateway does if its certificate from another CA
/// is listed as a client's.
Result<std::shared_ptr<const Principal>> identify_caller(const ClientConn& conn, const ControlRequest& request) {
    const bool is_trusted = may_act_as_gateway(conn);
    if (!request.has_caller_permissions() && (request.caller().empty() || !is_trusted)) return conn.caller;

    // The request names a caller or its permissions. Only a gateway may combine that with limited permissions, or
    // choose the name.
    std::optional<Permissions> permissions =
        request.has_caller_permissions() ? parse_permissions(request.caller_permissions()) : conn.caller->permissions;
    if (!permissions) return error(Errc::bad_input, "the caller's permissions are invalid");
    if (!is_trusted && (permissions->is_limited() || conn.caller->permissions.is_limited()))
        return not_a_gateway_error(conn);
    // A handler may grant more to a caller that is an admin, and only a gateway can vouch for that.
    if (!is_trusted && !conn.caller->permissions.admin) permissions->admin = false;

    const bool has_name = is_trusted || request.caller() == conn.caller->name;
    return std::make_shared<const Principal>(
        Principal{.cluster = {}, .permissions = *permissions, .name = has_name ? request.caller() : ""});
}

}  // namespace

bool RequestRouter::on_frame(ClientConn& conn, const io::Frame& frame) {
    const ByteView bytes = proto::extract_message(frame.bytes.view());
    Requester from{conn.id, frame.stream, conn.caller};
    if (const auto [needed, subject] = permission_to_parse(conn, bytes);
        !check_permission(clients_, from, needed, subject))
        return true;

    ControlRequest request;
    if (!request.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) return false;
    // Some requests become log entries. An unknown field would enter the log unvalidated, and a newer member
    // would apply it.
    request.DiscardUnknownFields();

    const auto caller = identify_caller(conn, request);
    if (caller) from.caller = *caller;

    const raft::Core& core = replica_.core();
    const auto* route = std::ranges::find(kRoutes, request.body_case(), &Route::request);

    // The first check that fails determines the response. A client is redirected only if it is authorized, and only a
    // request that reaches its handler uses a slot.
    if (route == std::end(kRoutes))
        send_error(clients_, from,
                   error(Errc::bad_input, "this member does not support the request",
                         "compare the versions: raftctl version, raftctl status"));
    else if (!caller)
        send_error(clients_, from, caller.error());
    else if (auto err = clients_.authorize(conn, **caller, route->permission,
                                           route->sender == Sender::any ? Subject::some() : Subject()))
        send_error(clients_, from, *err);
    else if (route->sender == Sender::gateway && !may_act_as_gateway(conn))
        send_error(clients_, from, not_a_gateway_error(conn));
    else if (route->runs_on == RunsOn::leader && core.role() != raft::Role::leader)
        send_error(clients_, from, not_leader_error(context_.dir.identity.name, core.leader()), core.leader());
    else if (claim_slot(conn, request, from))
        route->handler(handlers_, from, request);
    return true;
}

/// Sets the slot of `from` and returns true, or responds with an error. Requires that `request` is authorized.
bool RequestRouter::claim_slot(ClientConn& conn, const ControlRequest& request, Requester& from) {
    if (!request.charged_to().empty() && !proto::is_account_name(request.charged_to())) {
        send_error(clients_, from, error(Errc::bad_input, "the name in charged_to is too long or not printable"));
        return false;
    }

    // A gateway loses its lease if its heartbeats are delayed, so its connection may use the reserve for urgent work.
    if (request.has_gateway_heartbeat()) clients_.make_urgent(conn);
    std::optional<Shares::Claim> slot = clients_.requests().try_claim(conn.payer(request.charged_to()));
    if (!slot) {
        send_error(clients_, from, busy_error(), context_.dir.identity.id);  // do not redirect the client
        return false;
    }
    from.slot = std::make_shared<const Shares::Claim>(std::move(*slot));
    return true;
}

}  // namespace raftd::daemon
