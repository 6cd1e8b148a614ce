#include "daemon/clients/clients.h"

#include <set>

#include "base/check.h"
#include "base/layout.h"
#include "daemon/peers/handshake.h"

namespace raftd::daemon {
namespace {
constexpr Duration kClientHelloTimeout = seconds(5);
// Idle times after which a connection may be evicted to free its slot.
constexpr Duration kEvictIdleMin = seconds(10), kEvictBeforeHelloMin = seconds(1);
constexpr Duration kCertificateMemory = seconds(2 * 86'400);
constexpr uint32_t kOpenRequestsMax = 64;  // concurrent control requests per connection
constexpr uint64_t kConnAppendBytesMax = 16u << 20;
constexpr uint64_t kUrgentRequestsMax = 1024;  // in addition to kRequestsMax

/// Returns the client to which a new connection belongs: its certificate, or without one, the connection itself.
ClientId identify(const io::Opened& opened) {
    if (opened.kind == io::ConnClass::admin)
        return {ClientId::Kind::urgent, layout::kAdminSocket, static_cast<uint64_t>(opened.conn)};
    if (!opened.principal) return {ClientId::Kind::client, opened.peer, static_cast<uint64_t>(opened.conn)};
    return {opened.principal->is_gateway ? ClientId::Kind::gateway : ClientId::Kind::client, opened.principal->name};
}
}  // namespace

ClientId ClientConn::payer(std::string_view charged_to) const {
    if (charged_to.empty() || !may_act_as_gateway(*this)) return client;
    return {ClientId::Kind::client, std::string(charged_to)};
}

Clients::Clients(Context& context)
    : Component(context),
      connections_({.name = "connections", .urgent_reserve = kUrgentReserve}, context.delays()),
      requests_({.name = "requests", .limit = kRequestsMax, .urgent_reserve = kUrgentRequestsMax}, context.delays()),
      append_bytes_({.name = "appends",
                     .factor = 3,
                     .is_buffer = true,
                     .urgent_reserve = context.options.settings.raft.batch_bytes_max},
                    context.delays()),
      tails_({.name = "tails", .urgent_reserve = kUrgentReserve}, context.delays()) {
    update_limits();
}

void Clients::update_limits() {
    const auto& limits = context_.options.settings.limits;
    connections_.set_limit(limits.connections_max);
    append_bytes_.set_limit(limits.append_queue_bytes_max);
    tails_.set_limit(limits.tails_max);
}

ClientConn* Clients::find(io::ConnId conn) {
    auto found = conns_.find(conn);
    return found == conns_.end() ? nullptr : found->second.get();
}

/// Closes the connection that has been idle longest, preferring connections that have not completed the
/// handshake. Returns false if no connection can be evicted.
bool Clients::evict_idle_conn() {
    ClientConn* oldest = nullptr;
    for (const auto& [id, conn] : conns_) {
        const bool busy =
            conn->tails + conn->backups + conn->open_requests + conn->in_flight_bytes + conn->waiting_appends != 0;
        const Duration idle_min = conn->handshake_done ? kEvictIdleMin : kEvictBeforeHelloMin;
        if (conn->is_admin_socket || busy || context_.now < conn->last_active_at + idle_min) continue;
        if (oldest == nullptr || std::pair(conn->handshake_done, conn->last_active_at) <
                                     std::pair(oldest->handshake_done, oldest->last_active_at))
            oldest = conn.get();
    }

    if (oldest == nullptr) return false;
    close(oldest->id);
    return true;
}

/// Returns a slot for another connection of `client`, for which it may evict idle connections.
std::optional<Shares::Claim> Clients::claim_connection(const ClientId& client) {
    Shares::Claim slot(connections_, client);
    // Never evict for a client that already has a connection.
    const bool has_connection = slot.held_by_client() != 0;
    while (!slot.try_add(1))
        if (has_connection || !evict_idle_conn()) return std::nullopt;
    return slot;
}

void Clients::on_opened(const io::Opened& opened) {
    std::optional<Shares::Claim> slot = context_.stopping ? std::nullopt : claim_connection(identify(opened));
    if (!slot) {
        Slice reject = encode_hello_reject(
            context_, {HandshakeError::Code::busy, context_.stopping ? "is stopping" : "has too many connections",
                       "try another member, or try again later"});
        context_.world.network.send(opened.conn, {&reject, 1});
        context_.world.network.close(opened.conn);
        return;
    }

    auto conn = std::make_unique<ClientConn>(std::move(*slot), append_bytes_);
    conn->id = opened.conn;
    conn->peer = opened.peer;
    conn->principal = opened.principal;
    conn->caller = std::make_shared<Principal>(
        opened.principal.value_or(Principal{.cluster = {}, .permissions = opened.admission.permissions()}));
    conn->is_admin_socket = opened.kind == io::ConnClass::admin;
    conn->last_active_at = context_.now;
    context_.world.network.assign(conn->id, conn->client);

    // Remember the certificate for the alarm about its expiry. A member's certificate, which its gateway may present,
    // is tracked per connection, and any other by the client's name.
    const auto is_own = [&](const auto& member) { return is_issued_for_member(*opened.principal, member.second); };
    if (opened.certificate_warning_s != 0 && std::ranges::any_of(context_.members, is_own)) {
        conn->member_certificate_warning_s = opened.certificate_warning_s;
    } else if (opened.certificate_warning_s != 0) {
        std::erase_if(certificates_, [this](const auto& item) { return !is_remembered(item.second); });
        certificates_.insert_or_assign(opened.principal->name, SeenCertificate{opened.certificate_warning_s,
                                                                               context_.now, conn->slot.add_claim(0)});
    }

    handshake_deadlines_.emplace_back(context_.now + kClientHelloTimeout, opened.conn);
    conns_.emplace(opened.conn, std::move(conn));
}

void Clients::on_closed(io::ConnId conn) {
    auto found = conns_.find(conn);
    if (found == conns_.end()) return;
    for (Component* component : context_.components) component->on_client_closed(*found->second);

    // The certificate is remembered for a while from the end of its last connection.
    if (found->second->principal)
        if (auto certificate = certificates_.find(found->second->principal->name); certificate != certificates_.end())
            certificate->second.seen_at = context_.now;
    conns_.erase(found);
}

void Clients::close(io::ConnId conn) {
    context_.world.network.close(conn);
    on_closed(conn);
}

void Clients::close_all() {
    while (!conns_.empty()) close(conns_.begin()->first);
}

void Clients::make_urgent(ClientConn& conn) {
    if (conn.client.is_urgent()) return;
    conn.client = {ClientId::Kind::urgent, conn.client.name, static_cast<uint64_t>(conn.id)};
    context_.world.network.assign(conn.id, conn.client);
}

bool Clients::is_small_writer(const ClientConn& conn, uint64_t more_bytes) const {
    const uint64_t batch_bytes_max = context_.options.settings.raft.batch_bytes_max;
    return conn.in_flight_bytes + more_bytes <= proto::small_writer_bytes(batch_bytes_max);
}

Shares::Claim Clients::admit_append(ClientConn& conn, uint64_t bytes) {
    Shares::Claim claim = conn.appends.add_claim(bytes);
    conn.in_flight_bytes += bytes;
    update_backpressure(conn);
    return claim;
}

void Clients::count_written(const ClientId& client, uint64_t bytes) {
    // Without TLS the name is an address, whose port changes with each connection.
    const std::string_view name = client.name;
    const size_t length = client.connection != 0 ? name.rfind(':') : name.size();
    writers_.add(context_.now, name.substr(0, length), bytes);
}

void Clients::update_backpressure(ClientConn& conn) {
    // A connection pauses once it has more in the append queue than its client could still add, which is normally
    // before an append is refused.
    const uint64_t bytes_max = std::min(conn.appends.room(), kConnAppendBytesMax);

    const uint32_t divisor = conn.paused ? 2 : 1;  // hysteresis: resume at half the limit
    const bool has_many_requests = conn.open_requests >= kOpenRequestsMax / divisor;
    const bool pause = has_many_requests || conn.in_flight_bytes > bytes_max / divisor || conn.waiting_appends != 0;

    if (pause == conn.paused) return;
    conn.paused = pause;
    context_.world.network.pause_reading(conn.id, pause);
}

void Clients::on_response_sent(io::ConnId id, uint64_t bytes) {
    response_bytes_ += bytes;
    ClientConn* conn = find(id);
    if (conn == nullptr || conn->open_requests == 0) return;
    --conn->open_requests;
    update_backpressure(*conn);
}

void Clients::send(io::ConnId conn, const Slice& frame) { context_.world.network.send(conn, {&frame, 1}); }

void Clients::broadcast_cluster_info(NodeId leader) {
    const Slice frame = encode_hello_accept(context_, leader, false);
    for (const auto& [id, conn] : conns_)
        if (conn->handshake_done) send(id, frame);
}

std::optional<Error> Clients::authorize(ClientConn& conn, const Principal& caller, Permission needed, Subject subject) {
    for (const Principal* principal : {conn.caller.get(), &caller}) {  // they differ for a gateway's client
        if (has_permission(principal->permissions, needed, subject)) continue;
        Error err = permission_denied(*principal, needed, subject);
        if (!conn.was_denied)
            context_.log(LogLevel::warn, "client_denied")("client", principal->name)("address", conn.peer)("message",
                                                                                                           err.message);
        conn.was_denied = true;
        return err;
    }
    return std::nullopt;
}

size_t Clients::tail_count() const {
    size_t total = 0;
    for (const auto& [id, conn] : conns_) total += conn->tails;
    return total;
}

/// Returns true if the client is connected or was seen recently. Many clients connect only once a day.
bool Clients::is_remembered(const SeenCertificate& certificate) const {
    return certificate.is_connected() || context_.now < certificate.seen_at + kCertificateMemory;
}

void Clients::add_alarms(std::vector<std::string>& alarms) const {
    context_.delays().add_alarms(context_.now, alarms);

    const int64_t now_s = unix_ms(context_.world.clock.wall()) / 1000;
    for (const auto& [name, certificate] : certificates_) {
        const bool is_gateway = std::ranges::any_of(  // the member raises its own alarm
            context_.members, [&of = name](const auto& member) { return member.second.name == of; });
        // A client that left before its certificate was due may have renewed the certificate since.
        const int64_t absent_s =
            certificate.is_connected() ? 0 : (context_.now - certificate.seen_at).ns / seconds(1).ns;
        if (!is_gateway && now_s - absent_s >= certificate.warning_s && is_remembered(certificate))
            alarms.push_back(format_alarm(AlarmKind::client_certificate_expiring, "client=" + name));
    }

    // A gateway that cannot read its member's renewed files keeps the old certificate, which only its connections show.
    if (now_s >= context_.options.certificates_warning_s) return;  // the members are due as well
    std::set<std::string_view> reported;
    for (const auto& [id, conn] : conns_)
        if (now_s >= conn->member_certificate_warning_s && reported.insert(conn->principal->name).second)
            alarms.push_back(format_alarm(AlarmKind::client_certificate_expiring, "client=" + conn->principal->name));
}

Instant Clients::deadline() const { return handshake_deadlines_.empty() ? kNever : handshake_deadlines_.front().first; }

void Clients::tick(Instant now) {
    while (!handshake_deadlines_.empty() && handshake_deadlines_.front().first <= now) {
        ClientConn* conn = find(handshake_deadlines_.front().second);
        handshake_deadlines_.pop_front();
        if (conn != nullptr && !conn->handshake_done) close(conn->id);
    }
}

bool Clients::check_invariants() const {
    CHECK_EQ(connections_.used(), conns_.size());
    if (conns_.empty()) return true;
    const ClientConn& newest = *conns_.rbegin()->second;
    CHECK_IMPLIES(!newest.handshake_done, !handshake_deadlines_.empty());
    return true;
}

}  // namespace raftd::daemon
