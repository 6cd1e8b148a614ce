#include "daemon/requests/gateway_service.h"

#include "base/check.h"
#include "base/features.h"
#include "base/format.h"
#include "base/text.h"
#include "base/transfer.h"
#include "conf/tls.h"
#include "conf/tokens.h"
#include "daemon/peers/handshake.h"
#include "proto/gateways.h"
#include "proto/serialize.h"

namespace raftd::daemon {
namespace {

using pb::GatewayInfo;

constexpr int64_t kElectionTimeoutsPerLease = 4;
/// A gateway shares its machine with applications, so a short election timeout must not shorten its lease below this.
constexpr Duration kLeasePeriodMin = seconds(2);
/// A client closes its connection to a leader that was paused. A gateway that is still alive reconnects in this time.
constexpr Duration kReconnectTime = milliseconds(250);
/// How long a standalone gateway that has failed is reported. It may have been shut down for good.
constexpr Duration kFailureReportTime = seconds(600);
constexpr size_t kGatewayInfoBytesMax = 3584;    // with alarms
constexpr size_t kGatewayReportBytesMax = 4096;  // the status has the reports of all gateways

uint64_t to_ms(Duration time) { return static_cast<uint64_t>(time.ms()); }

const char* state_text(GatewayInfo::State state) {
    constexpr const char* kNames[] = {"live", "stopped", "disconnected", "silent"};
    return kNames[state];
}

std::string certificate_name(const ClientConn& conn) { return conn.principal ? conn.principal->name : ""; }

bool has_valid_listeners(const GatewayInfo& row) {
    if (static_cast<uint64_t>(row.listeners_size()) > kKafkaListenersMax) return false;
    return std::ranges::all_of(row.listeners(), [&row](const pb::KafkaListener& listener) {
        const bool has_unique_name = proto::find_listener(row, listener.name()) == &listener;
        return has_unique_name && listener.port() <= UINT16_MAX;
    });
}

/// Returns true if a gateway may describe itself as `row`. Only the leader declares a gateway failed.
bool is_valid_description(const GatewayInfo& row) {
    const bool is_standalone_id = row.id() == 0 || (row.id() >= kStandaloneBrokerIdMin && row.id() <= INT32_MAX);
    if (row.is_standalone() && !is_standalone_id) return false;
    if (row.state() != GatewayInfo::LIVE && row.state() != GatewayInfo::STOPPED) return false;
    return row.incarnation() != 0 && row.ByteSizeLong() <= kGatewayInfoBytesMax && has_valid_listeners(row);
}

Result<void> check_tokens(const pb::ChangeTokens& params, uint32_t feature_level) {
    const bool needs_rotation =
        !params.revoke_hashes().empty() || std::ranges::any_of(params.put(), &pb::TokenInfo::has_previous);
    if (needs_rotation && feature_level < proto::kTokenRotationLevel) return proto::token_rotation_level_error();

    for (const pb::TokenInfo& row : params.put()) {
        const auto is_valid = [&row](const auto& token) {
            const auto permissions = parse_permissions(token.permissions());
            return permissions && conf::is_valid_token({row.name(), *permissions, token.hash()});
        };
        const bool is_previous_valid = is_valid(row.previous()) && row.previous().hash() != row.hash();
        if (!is_valid(row) || (row.has_previous() && !is_previous_valid))
            return error(Errc::bad_input, "a token has an invalid name, permission or hash");
    }
    return {};
}

Result<void> check_revoked_keys(const pb::ChangeTokens& params, const conf::TlsSettings& tls) {
    for (const pb::RevokedKey& key : params.revoke_keys())
        if ((key.id() & kKeyIdFlag) == 0 || key.name().size() > proto::kCallerNameBytesMax)
            return error(Errc::bad_input, "a revoked key has an invalid ID or name");

    // The certificate of a member or a gateway cannot be revoked. The request names the certificate's hosts for this
    // check.
    if (params.certificate_hosts().empty()) return {};
    TRY(access, conf::parse_access_list(tls));
    if (!access.has_members())
        return error(Errc::bad_input, "the certificate is from a CA that the cluster does not use");
    const auto holder = access.identify({params.certificate_hosts().begin(), params.certificate_hosts().end()}, false);
    if (!holder || !holder->is_gateway) return {};
    return error(Errc::bad_input, holder->name + " is a member or a gateway, whose certificates cannot be revoked",
                 "remove the name from the lists under [tls] in the raftd.toml of every member");
}

/// Returns the error for a change that has exceeded a limit.
Error table_full_error(bool revokes_keys) {
    if (revokes_keys)
        return error(
            Errc::conflict, fmt::format("a cluster can have {} revoked keys", proto::kRevokedKeysMax),
            "find keys whose certificates have expired with raftctl tls revoked, and run raftctl tls unrevoke KEY");
    return error(Errc::conflict,
                 fmt::format("a cluster can have {} tokens, with {} bytes of permissions in total", proto::kTokensMax,
                             proto::kTokenPermissionBytesMax),
                 "raftctl token revoke USER");
}

}  // namespace

/// A heartbeat that has not been answered yet.
struct GatewayService::Waiter {
    Requester from;
    uint64_t table_version, tokens_version;
    Instant arrived_at;
    Duration wait;
};

/// What the leader knows about a gateway that is live, or whose row in the table is not up to date yet.
struct GatewayService::Lease {
    GatewayInfo row;
    Instant expires_at;
    GatewayInfo::State state_after_expiry = GatewayInfo::SILENT;
    io::ConnId conn = io::kNoConn;  // of the latest heartbeat, while that connection is open; IDs increase over time
    std::optional<Duration> round_trip = {};  // of that connection
    std::vector<std::string> alarms = {};
    std::optional<pb::GatewayReport> report = {};
    std::optional<Waiter> waiter = {};
    bool is_responding = false;  // the gateway cannot send a heartbeat, because the leader's read is in progress
    Index proposed{};
    uint64_t tokens_version = 0;             // that the gateway has reported
    uint32_t feature_level = 0;              // the highest that the gateway supports, while `conn` is open
    std::optional<std::string> holder = {};  // the name in the certificate, while `conn` is open
};

GatewayService::GatewayService(Context& context, Replica& replica, const state::State& state, const Peers& peers,
                               Clients& clients, PendingRequests& pending)
    : Component(context),
      LogListener(context),
      replica_(replica),
      state_(state),
      peers_(peers),
      clients_(clients),
      pending_(pending) {}

GatewayService::~GatewayService() = default;

const pb::GatewayState& GatewayService::contents() const {
    return state_.gateways().contents(context_.dir.identity.cluster_id);
}

Duration GatewayService::lease_period() const {
    return std::max(context_.options.settings.raft.election_timeout * kElectionTimeoutsPerLease, kLeasePeriodMin);
}

pb::Command GatewayService::make_command(const pb::Request& request) const {
    pb::Command command = state::command_of(request);
    proto::set_id(*command.mutable_cluster_id(), context_.dir.identity.cluster_id);
    return command;
}

/// Drops the leases of an earlier term, and grants every live gateway a full lease once this member leads and its table
/// is up to date. Returns true if that is the case.
bool GatewayService::update_term() {
    const raft::Core& core = replica_.core();
    const bool is_ready = core.role() == raft::Role::leader && state_.point().term == core.term() && !context_.stopping;
    const Term term = is_ready ? core.term() : Term{};
    if (term == term_) return is_ready;

    // Everything that this member knew as a leader belongs to the previous term.
    term_ = term;
    for (const auto& [id, lease] : std::exchange(leases_, {}))
        refuse_waiter(*lease, error(Errc::unavailable, "a leader change is in progress"));
    for (const auto& [version, waiter] : std::exchange(token_waiters_, {}))
        send_error(clients_, waiter, error(Errc::unknown, "the leader changed before all gateways had the tokens"));
    tokens_proposed_ = {};
    proposed_level_ = 0;
    failed_since_.clear();

    // A gateway cannot renew its lease during an election, so each live one starts with a full lease.
    for (const GatewayInfo& row : contents().table().gateways())
        if (is_ready && row.state() == GatewayInfo::LIVE)
            leases_[row.id()] = std::make_unique<Lease>(Lease{row, context_.now + lease_period()});
    deadline_ = is_ready && !contents().table().gateways().empty() ? context_.now : kNever;
    return is_ready;
}

bool GatewayService::check_ready(const Requester& from) {
    if (update_term()) return true;
    send_error(clients_, from, not_applied_error(), context_.stopping ? NodeId{} : context_.dir.identity.id);
    return false;
}

/// Returns the key that is revoked when `member` is removed, after its gateway has sent a heartbeat on `conn`.
uint64_t GatewayService::key_to_revoke(const ClientConn& conn, const MemberInfo& member, bool has_stated_id) const {
    if (!conn.principal || state_.feature_level() < state::kOwnershipLevel) return 0;

    // A certificate states only the member's name, which a replacement shares. The key of the successor's gateway must
    // not be recorded for its predecessor.
    const bool has_successor = std::ranges::any_of(context_.members, [&](const auto& other) {
        return other.first > member.id && other.second.name == member.name;
    });
    if (has_stated_id && !has_successor) return conn.principal->key_id;
    const GatewayInfo* stored = proto::find_gateway(contents().table(), raw(member.id));
    return stored != nullptr ? stored->key_id() : 0;
}

/// Validates a gateway's description of itself, and fills in the fields that the leader decides.
Result<GatewayInfo> GatewayService::make_row(const ClientConn& conn, GatewayInfo row) const {
    row.set_can_append(!conn.principal || (has_permission(conn.principal->permissions, Permission::append) &&
                                           has_permission(conn.principal->permissions, Permission::read)));
    if (!is_valid_description(row))
        return error(Errc::conflict, "the gateway's ID, name or addresses are invalid or too long");

    // Alarms and reports change often, so they stay out of the replicated table.
    row.clear_alarms();
    row.clear_report();
    row.clear_key_id();

    // A standalone gateway without a broker ID gets an ID from its incarnation. The highest bit keeps it apart from the
    // IDs of brokers and members.
    if (row.is_standalone()) {
        if (row.id() == 0) row.set_id(row.incarnation() | uint64_t{1} << 63);
        return row;
    }

    // Any other gateway belongs to a member and takes its ID, so its certificate must be valid for that member.
    const bool is_external = conn.principal && !conn.principal->hosts.empty();
    if (conn.principal && !is_external && conn.principal->name != row.name())
        return error(Errc::denied,
                     fmt::format("the certificate of gateway {} is not valid for the gateway of member {}",
                                 conn.principal->name, row.name()),
                     fmt::format("raftctl tls gateway {}", row.name()));

    for (const auto& [id, member] : context_.members) {
        if (member.name != row.name() || (row.id() != 0 && row.id() != raw(id))) continue;
        if (is_external && !is_issued_for_member(*conn.principal, member))
            return error(Errc::denied,
                         fmt::format("the certificate of {} is not valid for the gateway of member {}",
                                     conn.principal->name, row.name()),
                         "give the gateway the certificate of its member");
        row.set_key_id(key_to_revoke(conn, member, row.id() != 0));
        row.set_id(raw(id));
        return row;
    }
    return error(Errc::not_found, fmt::format("the cluster has no member {} with ID {}", row.name(), row.id()),
                 "stop the gateway if its member was removed or replaced");
}

/// Fails if another process holds the lease for the ID of `row`, or if the table is full.
Result<void> GatewayService::check_available(const GatewayInfo& row) const {
    const auto found = leases_.find(row.id());
    if (found == leases_.end()) {
        const auto standalone =
            std::ranges::count_if(leases_, [](const auto& entry) { return entry.second->row.is_standalone(); });
        if (!row.is_standalone() || static_cast<uint64_t>(standalone) < proto::kStandaloneGatewaysMax) return {};
        return error(Errc::conflict, fmt::format("the cluster already has {} standalone gateways", standalone),
                     "stop one of them");
    }

    // The ID is available to the process that holds it, and to any other once the holder has stopped or disconnected.
    const Lease& lease = *found->second;
    if (lease.row.incarnation() == row.incarnation() || lease.row.state() != GatewayInfo::LIVE ||
        lease.state_after_expiry == GatewayInfo::DISCONNECTED)
        return {};
    // A member's directory admits one gateway at a time, so the lease that this leader inherited is a predecessor's.
    if (!row.is_standalone() && lease.conn == io::kNoConn) return {};

    return error(Errc::conflict, fmt::format("the gateway at {} is registered with ID {}", lease.row.url(), row.id()),
                 "stop one of the two gateways, or give each standalone gateway its own broker_id");
}

void GatewayService::handle_heartbeat(const Requester& from, const pb::Request& request) {
    if (!check_ready(from)) return;
    const pb::GatewayHeartbeat& params = request.gateway_heartbeat();
    const uint32_t level = params.feature_level();
    if (level < required_feature_level(std::max(state_.feature_level(), proposed_level_)))
        return send_error(clients_, from, outdated_program_error("gateway"));

    const Result<GatewayInfo> row = make_row(*clients_.find(from.conn), params.gateway());
    if (!row) return send_error(clients_, from, row.error());
    if (const Result<void> available = check_available(*row); !available)
        return send_error(clients_, from, available.error());

    // While a gateway is connected, no client with another certificate may take over its lease.
    const std::string holder = certificate_name(*clients_.find(from.conn));
    std::unique_ptr<Lease>& lease = leases_[row->id()];
    if (lease && lease->holder.value_or(holder) != holder)
        return send_error(clients_, from, error(Errc::denied, "the lease belongs to another gateway's certificate"));

    // Only the newest connection renews a lease. After a partition, TCP still delivers what a gateway sent on a
    // connection that it has since abandoned. Closing is safer than an error, which a gateway that does use the older
    // connection would get until its lease expires.
    if (lease && from.conn < lease->conn) return clients_.close(from.conn);

    if (lease) refuse_waiter(*lease, error(Errc::conflict, "the gateway has sent a newer heartbeat"));
    // A heartbeat waits for news, for up to a quarter of the lease. One on a new connection does not: it is a retry, so
    // little of the lease may be left.
    const uint64_t wait_ms = lease && lease->conn == from.conn ? params.wait_ms() : 0;
    const Duration wait = milliseconds(static_cast<int64_t>(std::min(wait_ms, to_ms(lease_period() / 4))));

    lease = std::make_unique<Lease>(
        Lease{.row = *row,
              .expires_at = context_.now + lease_period(),
              .conn = from.conn,
              .round_trip = context_.world.network.round_trip(from.conn),
              .alarms = {params.gateway().alarms().begin(), params.gateway().alarms().end()},
              .waiter = Waiter{from, params.table_version(), params.tokens_version(), context_.now, wait},
              .proposed = lease ? lease->proposed : Index{},
              .tokens_version = params.tokens_version(),
              .feature_level = level,
              .holder = holder});
    if (params.has_report() && params.report().ByteSizeLong() <= kGatewayReportBytesMax)
        lease->report = params.report();

    // The next turn updates the table and responds.
    deadline_ = context_.now;
}

void GatewayService::refuse_waiter(Lease& lease, const Error& cause) {
    const std::optional<Waiter> waiter = std::exchange(lease.waiter, std::nullopt);
    if (waiter) send_error(clients_, waiter->from, cause, replica_.core().leader());
}

void GatewayService::on_client_closed(const ClientConn& conn) {
    std::erase_if(token_waiters_, [&](const auto& entry) { return entry.second.conn == conn.id; });

    // A closed connection usually means that the gateway has died, so its lease ends unless it reconnects soon.
    for (const auto& [id, lease] : leases_) {
        if (lease->conn != conn.id) continue;
        *lease = {.row = std::move(lease->row),
                  .expires_at =
                      context_.now + allow_for_distance(kReconnectTime, lease->round_trip, kHandshakeRoundTrips + 1),
                  .state_after_expiry = GatewayInfo::DISCONNECTED,
                  .proposed = lease->proposed};
        deadline_ = context_.now;
    }
}

/// Grants full leases after a period in which this member may have been unable to serve heartbeats.
void GatewayService::extend_leases() {
    for (const auto& [id, lease] : leases_) {
        lease->expires_at = context_.now + lease_period();
        lease->is_responding = false;
    }
}

void GatewayService::on_applied(const EntryHeader& header, const state::ApplyResult&) {
    if (header.kind == EntryKind::batch || !update_term()) return;

    const pb::GatewayTable& table = contents().table();
    if (table.version() == header.index || contents().tokens().version() == header.index) deadline_ = context_.now;
    if (table.epoch() == header.index)
        context_.log(LogLevel::info, "coordinator_changed")(
            "gateway", proto::find_gateway(table, table.coordinator())->name())("epoch", table.epoch());
}

void GatewayService::begin_turn() {
    if (!update_term() || context_.now < deadline_) return;
    const Duration check_interval = lease_period() / 4;

    // Leases run out only while heartbeats can be served, which excludes a pause and a transfer of leadership.
    if (context_.now > checked_at_ + check_interval * 2 || !replica_.core().accepts_proposals()) extend_leases();
    checked_at_ = context_.now;
    deadline_ = context_.now + check_interval;

    if (!replica_.core().accepts_proposals()) return;
    std::erase_if(leases_, [this](const auto& entry) { return !advance(*entry.second); });
    retire_failed_gateways();
    if (leases_.empty() && failed_since_.empty()) deadline_ = kNever;
    confirm_token_changes();
}

/// Records standalone gateways as stopped once their failure has been reported for long enough, which removes their
/// rows. The row of a broker stays while no broker is live, because it is the only sign of that outage.
void GatewayService::retire_failed_gateways() {
    const auto& rows = contents().table().gateways();
    const bool has_broker = std::ranges::any_of(rows, proto::is_live_broker);
    const std::map<uint64_t, Instant> earlier = std::exchange(failed_since_, {});
    for (const GatewayInfo& row : rows) {
        if (!row.is_standalone() || leases_.contains(row.id())) continue;
        const Instant since = earlier.contains(row.id()) ? earlier.at(row.id()) : context_.now;
        failed_since_[row.id()] = since;
        if (context_.now < since + kFailureReportTime || (proto::is_broker(row) && !has_broker)) continue;

        // A temporary lease carries the row until its removal is applied.
        leases_[row.id()] = std::make_unique<Lease>(Lease{row, context_.now});
        Lease& lease = *leases_.at(row.id());
        lease.row.set_state(GatewayInfo::STOPPED);
        propose_row(lease);
    }
}

/// Takes the next step for one gateway. Returns false if the lease is no longer needed.
bool GatewayService::advance(Lease& lease) {
    GatewayInfo& row = lease.row;
    if (!row.is_standalone() && !context_.members.contains(NodeId{row.id()})) {
        refuse_waiter(lease, error(Errc::not_found, "the gateway's member was removed"));
        return false;
    }

    // A lease cannot expire while the gateway waits for the leader's response.
    if (row.state() == GatewayInfo::LIVE && !lease.waiter && !lease.is_responding) {
        if (context_.now >= lease.expires_at)
            row.set_state(lease.state_after_expiry);
        else
            deadline_ = std::min(deadline_, lease.expires_at);
    }

    // Bring the table up to date first, with one command at a time.
    if (lease.proposed > state_.applied()) return true;
    const pb::GatewayState& shared = contents();
    const GatewayInfo* stored = proto::find_gateway(shared.table(), row.id());
    const bool is_table_outdated =
        stored != nullptr ? stored->SerializeAsString() != row.SerializeAsString() : row.state() == GatewayInfo::LIVE;
    if (is_table_outdated) {
        propose_row(lease);
        return true;
    }

    // Hold the heartbeat until there is news or its wait has ended. The lease of a gateway that is not live can go.
    if (!lease.waiter) return row.state() == GatewayInfo::LIVE;
    const Instant due_at = lease.waiter->arrived_at + lease.waiter->wait;
    const bool has_news = lease.waiter->table_version != shared.table().version() ||
                          lease.waiter->tokens_version != shared.tokens().version();
    if (context_.now < due_at && !has_news) {
        deadline_ = std::min(deadline_, due_at);
        return true;
    }

    // Only a confirmed leader may grant a lease, so the response follows a linearizable read.
    const Waiter waiter = *std::exchange(lease.waiter, std::nullopt);
    lease.is_responding = true;
    pending_.read(waiter.from, [this, id = row.id(), waiter](const Requester&, Index) { respond(id, waiter); });
    return true;
}

// The command is proposed even if the disk is almost full, because consumers depend on it.
void GatewayService::propose_row(Lease& lease) {
    const GatewayInfo& row = lease.row;
    pb::Request request;
    *request.mutable_change_gateway() = row;
    lease.proposed = Index{replica_.propose(context_, make_command(request)).index};
    const bool has_failed = row.state() == GatewayInfo::DISCONNECTED || row.state() == GatewayInfo::SILENT;
    context_.log(has_failed ? LogLevel::warn : LogLevel::info, "gateway_changed")("gateway", row.name())(
        "state", state_text(row.state()))("url", row.url());
}

/// Answers a gateway's heartbeat with the lease `id`, and with the shared state that the gateway lacks.
void GatewayService::respond(uint64_t id, const Waiter& waiter) {
    if (const auto found = leases_.find(id); found != leases_.end() && found->second->is_responding) {
        Lease& lease = *found->second;
        lease.is_responding = false;
        // A gateway is not at fault for a late response.
        lease.expires_at = std::max(lease.expires_at, context_.now + lease_period() - waiter.wait);
    }

    const pb::GatewayState& shared = contents();
    pb::Response response;
    pb::GatewayLease& granted = *response.mutable_gateway_lease();
    granted.set_id(id);
    granted.set_policies_changed(raw(state_.topic_retention().record().policies_changed));
    granted.set_lease_ms(to_ms(lease_period() + std::min(context_.now - waiter.arrived_at, waiter.wait)));

    // Send only the tables that the gateway lacks. A coordinator also gets the stored groups if it has not seen its
    // epoch yet.
    if (waiter.table_version != shared.table().version()) *granted.mutable_table() = shared.table();
    if (waiter.tokens_version != shared.tokens().version()) *granted.mutable_tokens() = shared.tokens();
    if (shared.table().coordinator() == id && waiter.table_version < shared.table().epoch())
        *granted.mutable_groups() = shared.groups();

    granted.set_voter_count(replica_.config_history().active().voter_count());
    for (const auto& [member, info] : context_.members) granted.add_members(raw(member));
    for (const auto& follower : replica_.core().status().followers)
        if (!follower.caught_up || !peers_.is_connected(follower.id)) granted.add_lagging_members(raw(follower.id));
    send_response(clients_, waiter.from, response);
}

void GatewayService::handle_store_groups(const Requester& from, const pb::Request& request) {
    if (!check_ready(from)) return;
    const pb::StoreGroups& params = request.store_groups();
    const auto is_valid = [](const pb::StoredGroup& group) {
        return group.name().size() <= proto::kGroupNameBytesMax && group.caller().size() <= proto::kCallerNameBytesMax;
    };
    if (!std::ranges::all_of(params.groups(), is_valid))
        return send_error(clients_, from, error(Errc::bad_input, "the name of a group or of its caller is too long"));

    // Only the holder of the coordinator's lease may store groups, because the epoch is no secret. The error is
    // temporary, because the coordinator may have yet to send a heartbeat to this leader.
    const auto coordinator = leases_.find(contents().table().coordinator());
    if (state_.gateways().is_current_epoch(params.epoch()) &&
        (coordinator == leases_.end() || coordinator->second->holder != certificate_name(*clients_.find(from.conn))))
        return send_error(clients_, from, error(Errc::unavailable, "the client does not hold the coordinator's lease"),
                          context_.dir.identity.id);
    // An epoch is the index of the entry that began it. A future one would escape the check above, and could be current
    // when the command is applied.
    if (params.epoch() > raw(state_.applied()))
        return send_error(clients_, from, error(Errc::bad_input, "the epoch has not begun"));

    // The command reports no result, so the state has to show whether it took effect.
    const auto on_applied = [this, epoch = params.epoch(), serial = params.serial()](const Requester& to,
                                                                                     const state::ApplyResult&) {
        if (!state_.gateways().is_current_epoch(epoch))
            return send_error(clients_, to,
                              error(Errc::conflict, Reason::fenced, "another coordinator has taken over"));
        if (contents().groups_serial() < serial)
            return send_error(clients_, to, error(Errc::conflict, "the table of consumer groups is full"));

        pb::Response response;
        response.mutable_gateways()->set_epoch(epoch);
        response.mutable_gateways()->set_applied_index(raw(state_.applied()));
        send_response(clients_, to, response);
    };

    pending_.propose(from, make_command(request), on_applied);
}

void GatewayService::handle_list_tokens(const Requester& from, const pb::Request&) {
    if (!check_ready(from)) return;
    pending_.read(from, [this](const Requester& to, Index) {
        pb::Response response;
        *response.mutable_tokens() = contents().tokens();
        send_response(clients_, to, response);
    });
}

void GatewayService::handle_change_tokens(const Requester& from, const pb::Request& request) {
    if (!check_ready(from)) return;
    if (const Result<void> valid = check_tokens(request.change_tokens(), state_.feature_level()); !valid)
        return send_error(clients_, from, valid.error());
    if (const Result<void> valid = check_revoked_keys(request.change_tokens(), context_.options.settings.tls); !valid)
        return send_error(clients_, from, valid.error());

    if (tokens_proposed_ > state_.applied())
        return send_error(clients_, from, error(Errc::unavailable, "another change of the tokens is in progress"),
                          context_.dir.identity.id);
    if (!pending_.check_precondition(from, request, "tokens")) return;

    // A change that exceeds a limit has no effect, so it leaves the version as it was. After any other, the response
    // waits until the gateways have the change.
    const bool revokes_keys = !request.change_tokens().revoke_keys().empty();
    const auto entry = pending_.propose(
        from, make_command(request), [this, revokes_keys](const Requester& to, const state::ApplyResult&) {
            if (Index{contents().tokens().version()} != state_.applied())
                return send_error(clients_, to, table_full_error(revokes_keys));
            if (!update_term()) return send_error(clients_, to, error(Errc::unknown, "the leader changed"));
            token_waiters_.emplace(contents().tokens().version(), to);
        });
    if (entry) tokens_proposed_ = Index{entry->index};
}

/// Responds to the changes that every live gateway has received. A gateway can therefore reject an unknown token
/// without asking the leader, and unauthenticated callers cause no work for the members.
void GatewayService::confirm_token_changes() {
    uint64_t delivered = UINT64_MAX;
    for (const auto& [id, lease] : leases_)
        if (lease->row.state() == GatewayInfo::LIVE) delivered = std::min(delivered, lease->tokens_version);
    while (!token_waiters_.empty() && token_waiters_.begin()->first <= delivered) {
        const auto waiter = token_waiters_.extract(token_waiters_.begin());
        pb::Response response;
        response.mutable_tokens()->set_version(waiter.key());
        send_response(clients_, waiter.mapped(), response);
    }
}

void GatewayService::add_gateways(pb::Status& status) const {
    *status.mutable_gateways() = contents().table();
    for (GatewayInfo& row : *status.mutable_gateways()->mutable_gateways()) {
        const auto lease = leases_.find(row.id());
        if (lease == leases_.end()) continue;
        for (const std::string& alarm : lease->second->alarms) row.add_alarms(alarm);
        if (lease->second->report) *row.mutable_report() = *lease->second->report;
    }
    for (const pb::RevokedKey& key : contents().tokens().revoked_keys()) status.add_revoked_keys(key.id());
}

void GatewayService::add_gateways(pb::Features& features) const {
    for (const auto& [id, lease] : leases_) {
        pb::MemberFeatures& gateway = *features.add_gateways();
        gateway.set_id(id);
        gateway.set_name(escape_unprintable(lease->row.name()));
        if (lease->row.state() == GatewayInfo::LIVE) gateway.set_level_max(lease->feature_level);
    }
}

bool GatewayService::check_invariants() const {
    if (term_ == Term{}) {
        CHECK(leases_.empty() && failed_since_.empty() && token_waiters_.empty());
        CHECK(tokens_proposed_ == Index{} && proposed_level_ == 0 && deadline_ == kNever);
    }
    CHECK_IMPLIES(!leases_.empty(), deadline_ != kNever);
    for (const auto& [id, lease] : leases_) {
        CHECK(lease->row.id() == id);
        CHECK(lease->holder.has_value() == (lease->conn != io::kNoConn));
        CHECK_IMPLIES(lease->waiter, lease->waiter->from.conn == lease->conn && !lease->is_responding);
    }
    return true;
}

}  // namespace raftd::daemon
