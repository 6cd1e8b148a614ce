#include "client/session/connection_pool.h"

#include <algorithm>
#include <utility>

#include "base/uuid.h"
#include "client/session/endpoint_comparison.h"
#include "proto/client.h"
#include "proto/control.pb.h"
#include "proto/frame.h"

namespace raftd::client {
namespace {

constexpr uint32_t kMagic = 0x52414654;
constexpr uint32_t kPingStream = UINT32_MAX;
constexpr Duration kSearchInterval = seconds(1);
constexpr Duration kSilenceTimeoutMin = milliseconds(250);  // tolerates a busy machine
constexpr uint32_t kFailFastRefusals = 3;                   // per endpoint, before fail_fast gives up

ClusterId decode_cluster_id(const pb::Id128& id) { return {id.high(), id.low()}; }

/// Returns the client address of the member `id`, or an empty string if `accept` does not list that member.
std::string_view announced_address(const pb::HelloAccept& accept, NodeId id) {
    for (const pb::MemberInfo& member : accept.members())
        if (NodeId{member.id()} == id) return member.client();
    return {};
}

bool leads_to(const ConnectionPool::Link& link, std::string_view address) {
    return link.address == address || link.alias_of == address;
}

bool is_silent(const ConnectionPool::Link& link, Instant now) {
    return now >= link.last_active_at + link.silence_timeout / 4;
}

}  // namespace

ConnectionPool::ConnectionPool(io::Network& network, const SessionOptions& options)
    : network_(network),
      options_(options),
      random_(options.seed),
      pin_(options.pin ? options.pin : std::make_shared<ClusterPin>(ClusterPin{.id = options.cluster})) {
    for (const std::string& address : options.endpoints) {
        Link& link = links_.emplace_back();
        link.address = address;
        link.is_seed = true;
    }
    if (options.starts_at_random_endpoint && !links_.empty())
        next_ready_index_ = next_idle_index_ = random_.below(links_.size());
}

ConnectionPool::~ConnectionPool() {
    for (const Link& link : links_)
        if (link.conn != io::kNoConn) network_.close(link.conn);
}

ConnectionPool::Link* ConnectionPool::find(io::ConnId conn) {
    for (Link& link : links_)
        if (link.conn == conn) return &link;
    return nullptr;
}

ConnectionPool::Link* ConnectionPool::find_by_id(NodeId id) {
    Link* match = nullptr;  // prefer the ready link if a member has several addresses
    for (Link& link : links_)
        if (link.id == id && (match == nullptr || link.state == State::ready)) match = &link;
    return match;
}

ConnectionPool::Link* ConnectionPool::find_ready(io::ConnId conn) {
    if (conn == io::kNoConn) return nullptr;
    Link* link = find(conn);
    return link != nullptr && link->state == State::ready ? link : nullptr;
}

ConnectionPool::Link* ConnectionPool::ready_leader() {
    if (leader_ == NodeId{}) return nullptr;
    Link* link = find_by_id(leader_);
    return link != nullptr && link->state == State::ready ? link : nullptr;
}

bool ConnectionPool::is_leader_pending() {
    if (leader_ == NodeId{}) return false;
    Link* link = find_by_id(leader_);
    return link != nullptr && link->state != State::ready && link->state != State::rejected;
}

ConnectionPool::Link* ConnectionPool::find_ready_by_name(std::string_view name) {
    for (Link& link : links_)
        if (link.state == State::ready && link.name == name) return &link;
    return nullptr;
}

bool ConnectionPool::has_member(std::string_view name) const {
    return std::ranges::any_of(links_, [&](const Link& link) { return link.name == name; });
}

ConnectionPool::Link* ConnectionPool::next_ready(const std::function<bool(const Link&)>& is_suitable) {
    for (size_t i = 0; i < links_.size(); ++i) {
        Link& link = links_[next_ready_index_++ % links_.size()];
        if (link.state == State::ready && (!is_suitable || is_suitable(link))) return &link;
    }
    return nullptr;
}

bool ConnectionPool::has_ready(io::ConnId exclude) const {
    return std::ranges::any_of(links_,
                               [&](const Link& link) { return link.state == State::ready && link.conn != exclude; });
}

/// Returns true if another cluster has responded at a member's address, although this cluster still runs. The member
/// may get the address back.
bool ConnectionPool::is_displaced(const Link& link) const {
    return link.state == State::rejected && link.error == Errc::conflict && link.id != NodeId{} && has_ready();
}

ConnectionPool::Link* ConnectionPool::next_idle(Instant now) {
    for (size_t i = 0; i < links_.size(); ++i) {
        Link& link = links_[next_idle_index_++ % links_.size()];
        // Retry after access was denied, because the TLS configuration may have changed.
        const bool can_retry = (link.state == State::rejected && link.error == Errc::denied) || is_displaced(link);
        if ((link.state != State::idle && !can_retry) || link.deadline > now) continue;
        // Skip other addresses of a member that is already connected.
        if (link.id != NodeId{} && find_by_id(link.id)->state == State::ready) continue;
        return &link;
    }
    return nullptr;
}

void ConnectionPool::connect(Link& link, Instant now) {
    link.conn = network_.connect(io::ConnClass::client, link.address);
    link.state = State::dialing;
    link.deadline = now + options_.dial_timeout;
    link.round_trip.reset();
    link.watch_requested = link.watched = link.pinged = false;
    link.requested_timeout = kNoTimeout;
}

void ConnectionPool::fail(Link& link, Instant now, Errc code, std::string_view description, Reason reason) {
    if (link.conn != io::kNoConn) network_.close(link.conn);
    if (link.id != NodeId{} && link.id == leader_) leader_ = NodeId{};
    link.conn = io::kNoConn;

    link.state = State::idle;
    link.error = code;
    link.reason = reason;
    link.last_attempt = description;
    const Duration delay = link.backoff.fail({options_.backoff_min * 2, options_.backoff_max});

    // Add jitter so that clients that lost the same member do not all reconnect at once.
    auto half = static_cast<uint64_t>(delay.ns / 2);
    link.deadline = now + Duration{static_cast<int64_t>(half + random_.below(half + 1))};
}

void ConnectionPool::mark_rejected(Link& link, Errc code, std::string description) {
    network_.close(link.conn);
    link.conn = io::kNoConn;
    link.state = State::rejected;
    link.error = code;
    link.reason = Reason::none;
    link.last_attempt = std::move(description);
}

void ConnectionPool::send_hello(Link& link, Instant now) {
    link.round_trip = network_.round_trip(link.conn);
    link.last_active_at = now;

    pb::Hello hello;
    hello.set_magic(kMagic);
    hello.set_version_min(proto::kProtocolVersion);
    hello.set_version_max(proto::kProtocolVersion);
    if (pin_->id) {
        hello.mutable_cluster_id()->set_high(pin_->id->high);
        hello.mutable_cluster_id()->set_low(pin_->id->low);
    }
    hello.set_expect_node_id(raw(link.id));
    hello.set_accepts_progress(true);
    hello.set_reports_writers(options_.reports_writers);

    Slice frame = proto::make_message_frame(proto::FrameType::hello, 0, as_bytes(hello.SerializeAsString()));
    network_.send(link.conn, {&frame, 1});
    link.state = State::handshaking;
}

void ConnectionPool::send_ping(Link& link, Instant now) {
    pb::Request request;
    request.mutable_ping();
    Slice frame =
        proto::make_message_frame(proto::FrameType::request, kPingStream, as_bytes(request.SerializeAsString()));
    link.bytes_until_ping = network_.unacknowledged_bytes(link.conn);
    network_.send(link.conn, {&frame, 1});
    link.pinged = true;
    link.pinged_at = now;
}

void ConnectionPool::ping_if_due(Link& link, Instant heard_at, Instant now) {
    if (link.state == State::ready && !link.pinged && now >= std::max(heard_at, link.pinged_at) + silence_timeout() / 4)
        send_ping(link, now);
}

bool ConnectionPool::watch_pinged() {
    bool has_pinged = false;
    for (Link& link : links_) {
        if (link.state != State::ready || !link.pinged) continue;
        watch(link);
        has_pinged = true;
    }
    return has_pinged;
}

/// Makes `link` ready, and adopts what the member reports about the cluster: its ID, leader, limits and members.
void ConnectionPool::on_hello_accept(Link& link, Instant now, ByteView payload) {
    pb::HelloAccept accept;
    ByteView message = proto::extract_message(payload);
    if (!accept.ParseFromArray(message.data(), static_cast<int>(message.size())) ||
        accept.version() != proto::kProtocolVersion)
        return fail(link, now, Errc::failed, "sent an invalid handshake response");

    ClusterId cluster_id = decode_cluster_id(accept.cluster_id());
    if (needs_comparison(options_, *pin_)) {
        link.reported_cluster = cluster_id;
        link.held_accept = as_text(payload);
        return;
    }
    if (pin_->id && cluster_id != *pin_->id)
        return mark_rejected(link, Errc::conflict,
                             "reported cluster ID " + to_hex(cluster_id) + " instead of " + to_hex(*pin_->id));

    pin_->id = cluster_id;
    cluster_name_ = accept.cluster_name();
    genesis_ = accept.genesis();

    // A member repeats this message when the membership changes, so the link may already be ready.
    if (link.state != State::ready) {
        link.alias_of = announced_address(accept, NodeId{accept.node_id()});
        link.pong = {};
        link.pinged_at = now;  // the handshake counts as a ping
        link.due_lsn = commit_lsn_;
    }

    link.state = State::ready;
    link.stale_pongs = 0;
    link.id = NodeId{accept.node_id()};
    link.name = accept.name();
    link.last_active_at = now;
    link.backoff.reset();
    link.refused_connects = 0;
    link.reason = Reason::none;
    link.last_attempt = "ok";
    has_connected_ = true;

    if (accept.leader() != 0 && (accept.leader_term() == 0 || accept.leader_term() >= leader_term_)) {
        leader_ = NodeId{accept.leader()};
        leader_term_ = std::max(leader_term_, accept.leader_term());
    }

    if (accept.record_bytes_max() != 0) {
        // Only the leader enforces its limits. Another member may have other settings.
        if (const Link* leader = ready_leader(); leader == nullptr || leader->id == link.id)
            limits_ = {accept.record_bytes_max(), accept.batch_bytes_max(), accept.append_queue_bytes_max()};
        lowest_limits_ = {std::min<uint64_t>(lowest_limits_.record_bytes_max, accept.record_bytes_max()),
                          std::min<uint64_t>(lowest_limits_.batch_bytes_max, accept.batch_bytes_max())};
    }

    election_timeout_ = milliseconds(static_cast<int64_t>(std::min<uint64_t>(accept.election_timeout_ms(), 60'000)));

    // Take the list of members only from the newest configuration seen.
    if (accept.config_index() < config_index_) return;  // the member's view is out of date
    // Members with the same configuration can announce different addresses, because each one also uses the unapplied
    // edits in its cluster.toml. Any of those addresses may be the one in use.
    if (accept.config_index() > config_index_) forget_old_addresses(accept);
    config_index_ = accept.config_index();
    update_members(accept);
}

/// Detaches the links from their members if those have moved. Ready links evidently still reach their members.
void ConnectionPool::forget_old_addresses(const pb::HelloAccept& accept) {
    for (Link& link : links_) {
        const std::string_view address = announced_address(accept, link.id);
        if (link.state != State::ready && !address.empty() && !leads_to(link, address)) link.id = NodeId{};
    }
}

/// Gives each member in `accept` a link to its address. Invalidates all pointers and references to links.
void ConnectionPool::update_members(const pb::HelloAccept& accept) {
    for (const pb::MemberInfo& member : accept.members()) {
        NodeId id{member.id()};
        bool known = false;
        for (Link& other : links_) {
            if (other.id != id && !(other.id == NodeId{} && other.address == member.client())) continue;
            other.id = id;
            other.name = member.name();
            known |= leads_to(other, member.client());
        }

        if (known || member.client().empty()) continue;
        Link& added = links_.emplace_back();
        added.address = member.client();
        added.id = id;
        added.name = member.name();
    }
    drop_removed(accept);
}

/// Drops the idle links that belong to no current member, except for configured endpoints.
void ConnectionPool::drop_removed(const pb::HelloAccept& accept) {
    std::erase_if(links_, [&](const Link& link) {
        if (link.is_seed || link.state != State::idle) return false;
        return std::ranges::none_of(accept.members(),
                                    [&](const pb::MemberInfo& member) { return NodeId{member.id()} == link.id; });
    });
}

void ConnectionPool::on_pong(Link& link, Instant now, ByteView payload) {
    pb::Response response;
    ByteView message = proto::extract_message(payload);
    if (!response.ParseFromArray(message.data(), static_cast<int>(message.size())) || !response.has_pong()) return;
    const pb::Pong& pong = response.pong();

    // A member is stale if it cannot receive new entries, because it has no leader or is blocked.
    const bool has_leader = pong.leader() != 0;
    const bool is_follower = has_leader && NodeId{pong.leader()} != link.id;
    const bool is_stale = !has_leader || (is_follower && pong.is_blocked());
    link.stale_pongs = is_stale ? link.stale_pongs + 1 : 0;

    link.pong = {.at = now,
                 .commit_index = pong.commit_index(),
                 .commit_lsn = pong.commit_lsn(),
                 .is_follower = is_follower,
                 .is_behind = is_follower && pong.commit_lsn() < link.due_lsn,
                 .is_applying = is_follower && pong.applied_index() < link.pong.commit_index};

    record_commit(pong.commit_lsn());
    link.due_lsn = commit_lsn_;
}

void ConnectionPool::on_hello_reject(Link& link, Instant now, ByteView payload) {
    pb::HelloReject reject;
    ByteView message = proto::extract_message(payload);
    if (!reject.ParseFromArray(message.data(), static_cast<int>(message.size())))
        return fail(link, now, Errc::failed, "sent an invalid handshake response");

    switch (reject.code()) {
        case pb::HelloReject::WRONG_CLUSTER:
            return mark_rejected(link, Errc::conflict,
                                 reject.message().empty() ? "did not report its cluster ID" : reject.message());
        case pb::HelloReject::CERTIFICATE_REVOKED:
            mark_rejected(link, Errc::denied, reject.message());
            link.reason = Reason::certificate_revoked;
            return;
        case pb::HelloReject::TLS_REQUIRED: return mark_rejected(link, Errc::denied, reject.message());
        case pb::HelloReject::USER_DENIED:
            mark_rejected(link, Errc::denied, reject.message());
            link.reason = Reason::user_denied;
            link.denial_hint = reject.hint();
            return;
        case pb::HelloReject::VERSION:
            return mark_rejected(link, Errc::too_new, "refused the handshake: the client " + reject.message());
        case pb::HelloReject::WRONG_NODE:
            link.id = NodeId{};
            break;  // another member now has this address, so retry without an expected ID
        default: break;
    }
    fail(link, now, Errc::unavailable, reject.message().empty() ? "refused the handshake" : reject.message());
}

void ConnectionPool::on_progress(Link& link, Instant now) {
    link.last_active_at = link.progress_at = now;
    if (link.state == State::ready && link.id == leader_) leader_progress_at_ = now;
}

void ConnectionPool::on_frame(Link& link, io::Frame& frame, Instant now, bool& should_forward) {
    link.last_active_at = now;
    link.pinged = false;
    auto type = static_cast<proto::FrameType>(frame.type);

    if (link.state == State::handshaking) {
        if (type == proto::FrameType::hello_accept) return on_hello_accept(link, now, frame.bytes.view());
        if (type == proto::FrameType::hello_reject) return on_hello_reject(link, now, frame.bytes.view());
        return fail(link, now, Errc::failed, "sent data before the handshake");
    }

    if (type == proto::FrameType::hello_accept)
        return on_hello_accept(link, now, frame.bytes.view());  // membership update
    if (type == proto::FrameType::progress) return on_progress(link, now);
    bool pong = type == proto::FrameType::response && frame.stream == kPingStream;
    if (pong) on_pong(link, now, frame.bytes.view());
    should_forward = !pong;
}

bool ConnectionPool::handle(io::Event& event) {
    bool should_forward = false;
    if (auto* frame = std::get_if<io::Frame>(&event.payload)) {
        if (Link* link = find(frame->conn)) on_frame(*link, *frame, event.now, should_forward);
    } else if (auto* receiving = std::get_if<io::Receiving>(&event.payload)) {
        if (Link* link = find(receiving->conn)) on_progress(*link, event.now);
    } else if (auto* opened = std::get_if<io::Opened>(&event.payload)) {
        if (Link* link = find(opened->conn)) send_hello(*link, event.now);
    } else if (auto* closed = std::get_if<io::Closed>(&event.payload)) {
        if (Link* link = find(closed->conn)) {
            link->conn = io::kNoConn;

            using enum io::CloseReason;
            const bool denied = closed->close_reason == peer_untrusted ||
                                closed->close_reason == certificate_rejected || closed->close_reason == no_tls;
            const bool is_unreachable = closed->close_reason == refused || closed->close_reason == unreachable ||
                                        closed->close_reason == unresolved;
            link->refused_connects = is_unreachable || denied ? link->refused_connects + 1 : 0;

            const NodeId leader = leader_;
            fail(*link, event.now, denied ? Errc::denied : Errc::unreachable, closed->text(), closed->reason());

            // This end has a new certificate. A gateway would lose its lease while it searches for the leader.
            if (closed->close_reason == local) {
                leader_ = leader;
                link->deadline = event.now;
            }
        }
    }
    return should_forward;
}

Duration ConnectionPool::round_trip() const {
    Duration longest{};
    for (const Link& link : links_)
        if (link.conn != io::kNoConn && link.round_trip) longest = std::max(longest, *link.round_trip);
    return longest;
}

Duration ConnectionPool::timeout() const {
    // The client connects to a member and then to the leader, which needs a round trip of its own for the request.
    constexpr int64_t kLeaderCallRoundTrips = 2 * kHandshakeRoundTrips + 2;
    if (!options_.allows_for_distance) return options_.timeout;
    return allow_for_distance(options_.timeout, round_trip(), kLeaderCallRoundTrips);
}

Duration ConnectionPool::silence_timeout() const {
    Duration timeout = options_.timeout / 4;
    if (election_timeout_.ns != 0) timeout = std::min(timeout, std::max(election_timeout_ * 2, kSilenceTimeoutMin));
    return std::max(timeout, allow_for_distance(Duration{}, round_trip()));
}

/// Counts acknowledged bytes as activity while they hold up the ping. The ping and later bytes prove nothing, because
/// the kernel also acknowledges data for a process that is frozen.
void ConnectionPool::record_transfer_progress(Link& link, Instant now) {
    // Nothing was sent since the last turn, so a lower count means that the member acknowledged data.
    const uint64_t acked = link.unacked_bytes - std::min(link.unacked_bytes, network_.unacknowledged_bytes(link.conn));
    if (acked != 0 && (!link.pinged || link.bytes_until_ping != 0)) link.last_active_at = now;
    link.bytes_until_ping -= std::min(link.bytes_until_ping, acked);
}

void ConnectionPool::expire(Instant now) {
    // No event reports the start of the TLS handshake, which the timers must already allow for.
    for (Link& link : links_)
        if (link.state == State::dialing && !link.round_trip) link.round_trip = network_.round_trip(link.conn);

    // next_idle() has just passed the link that a client with the cluster's ID would have dialed.
    if (Link* kept = finish_comparison(links_, next_idle_index_ - 1, *pin_, network_, options_, now))
        on_hello_accept(*kept, now, as_bytes(std::exchange(kept->held_accept, {})));

    for (Link& link : links_) {
        bool is_connecting = link.state == State::dialing || link.state == State::handshaking;
        if (is_connecting && now >= link.deadline) fail(link, now, Errc::unreachable, "timed out");
        if (link.state != State::ready || !link.watched) continue;

        // A silent connection is pinged first, and is closed only if the ping gets no response in time.
        const bool was_silent = is_silent(link, now);
        if (link.unacked_bytes != 0) record_transfer_progress(link, now);
        if (!was_silent) continue;
        if (!link.pinged)
            send_ping(link, now);
        else if (now >= close_at(link))
            fail(link, now, Errc::unreachable, "stopped responding");
    }
}

/// Applies this turn's watch() calls to `link` and returns the time at which it must be checked next.
Instant ConnectionPool::update_deadline(Link& link, Instant now, bool is_satisfied) {
    switch (link.state) {
        case State::dialing:
        case State::handshaking: return link.deadline;
        case State::rejected:
            if (!is_displaced(link)) return kNever;
            [[fallthrough]];
        case State::idle:
            if (is_satisfied || (link.id != NodeId{} && find_by_id(link.id)->state == State::ready)) return kNever;
            return std::max({next_dial_at_, link.deadline, now + milliseconds(1)});
        case State::ready: break;
    }

    if (link.watch_requested && !link.watched)
        link.last_active_at = std::max(link.last_active_at, now);  // silence is measured from now
    link.watched = std::exchange(link.watch_requested, false);
    link.silence_timeout = std::exchange(link.requested_timeout, kNoTimeout);
    if (!link.watched) return kNever;

    link.unacked_bytes = link.pinged || is_silent(link, now) ? network_.unacknowledged_bytes(link.conn) : 0;
    return link.pinged ? close_at(link) : link.last_active_at + link.silence_timeout / 4;
}

/// Adds links from SessionOptions::find_endpoints if no link is ready and an attempt has ended. Invalidates all
/// pointers and references to links.
void ConnectionPool::find_more_endpoints(Instant now) {
    if (!options_.find_endpoints || now < next_search_at_ || has_ready()) return;
    if (std::ranges::all_of(links_, [](const Link& link) { return link.last_attempt.empty(); })) return;

    next_search_at_ = now + kSearchInterval;
    for (const std::string& address : options_.find_endpoints())
        if (std::ranges::count(links_, address, &Link::address) == 0) links_.emplace_back().address = address;
}

void ConnectionPool::dial(Instant now, const ConnectionDemand& demand) {
    // A member that is needed in particular is dialed as soon as its own backoff allows.
    Link* leader = leader_ == NodeId{} ? nullptr : find_by_id(leader_);
    const bool can_dial_leader = leader != nullptr && leader->state == State::idle && leader->deadline <= now;
    if (demand.leader && can_dial_leader) connect(*leader, now);

    Link* named = nullptr;
    for (Link& link : links_)
        if (!demand.member.empty() && link.name == demand.member) named = &link;
    if (named != nullptr && named->id != NodeId{}) named = find_by_id(named->id);  // it may have several addresses
    if (named != nullptr && named->state == State::idle && named->deadline <= now) connect(*named, now);

    // While any demand is not met, try the other addresses, one in each interval of dial_stagger.
    bool has_leader = leader != nullptr && leader->state == State::ready;
    bool has_named = named != nullptr && named->state == State::ready;
    bool is_satisfied = !demand.all && (!demand.any || has_ready(demand.exclude)) && (!demand.leader || has_leader) &&
                        (demand.member.empty() || has_named || (named == nullptr && has_ready()));
    const bool is_comparing = needs_comparison(options_, *pin_);
    const Instant compared_at = is_comparing ? comparison_deadline(links_, options_) : kNever;
    is_satisfied |= compared_at != kNever;  // an endpoint has responded, and is about to be used
    if (!is_satisfied && now >= next_dial_at_) {
        if (Link* link = next_idle(now)) {
            connect(*link, now);
            for (Link& other : links_)
                if (is_comparing && other.state == State::idle) connect(other, now);
            next_dial_at_ = now + options_.dial_stagger;
        }
    }

    find_more_endpoints(now);  // not earlier, because `demand` may refer to the name of a link

    deadline_ = compared_at;
    for (Link& link : links_) deadline_ = std::min(deadline_, update_deadline(link, now, is_satisfied));
}

/// Returns true if nothing listens at `link`, and the link was only a guess or a current address of the same member has
/// rejected the handshake.
bool ConnectionPool::is_unused_address(const Link& link) const {
    if (link.refused_connects < kFailFastRefusals) return false;
    if (!link.is_seed && link.name.empty()) return true;
    return std::ranges::any_of(links_, [&](const Link& other) {
        return other.state == State::rejected && other.id != NodeId{} && other.name == link.name;
    });
}

std::optional<Error> ConnectionPool::fatal_error() const {
    const bool denied = std::ranges::any_of(links_, [](const Link& link) { return link.error == Errc::denied; });
    // Members that were reachable before may come back, but a certificate rejection is permanent.
    bool all_rejected = true, is_unreachable = options_.fail_fast && (!has_connected_ || denied);
    // A user whom the running members refuse does not wait for the stopped ones.
    is_unreachable |= !has_connected_ && std::ranges::count(links_, Reason::user_denied, &Link::reason) != 0;
    for (const Link& link : links_) {
        if (link.state != State::rejected && !is_unused_address(link)) all_rejected = false;
        if (link.state != State::rejected && link.refused_connects < kFailFastRefusals) is_unreachable = false;
    }

    if (!all_rejected && !is_unreachable) return std::nullopt;
    if (!all_rejected) return make_connect_error(denied ? Errc::denied : Errc::unreachable);
    const auto rejected = std::ranges::find(links_, State::rejected, &Link::state);
    return make_connect_error(rejected == links_.end() ? Errc::bad_input : rejected->error);
}

Error ConnectionPool::make_connect_error(Errc code) const {
    if (pin_->disagreement) return *pin_->disagreement;
    for (const Reason reason : {Reason::name_unresolved, Reason::certificate_expired, Reason::peer_certificate_expired,
                                Reason::tls_unsupported, Reason::user_denied})
        if (const auto link = std::ranges::find(links_, reason, &Link::reason); link != links_.end())
            return error(code, reason, summary(), reason == Reason::user_denied ? link->denial_hint : "");

    const Reason first = links_.empty() ? Reason::none : links_.front().reason;
    const bool is_common = std::ranges::all_of(links_, [&](const Link& link) { return link.reason == first; });
    return error(code, is_common ? first : Reason::none, summary());
}

std::string ConnectionPool::summary() const {
    if (links_.empty()) return "no endpoint given";
    std::string text;
    for (const Link& link : links_) {
        if (!text.empty()) text += "; ";
        text += link.name.empty() ? link.address : link.name + " (" + link.address + ")";
        if (link.state == State::rejected && link.error == Errc::conflict) text += " is in another cluster: it";
        text += link.last_attempt.empty() ? " no response" : " " + link.last_attempt;
    }
    return text;
}

}  // namespace raftd::client
