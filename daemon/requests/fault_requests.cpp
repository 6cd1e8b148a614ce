#include "daemon/requests/fault_requests.h"

#include "base/format.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

using Request = pb::FaultRequest;
constexpr Duration kFaultDurationMin = milliseconds(10), kFaultDurationMax = seconds(3600),
                   kFaultDelayMax = seconds(60);
constexpr uint32_t kOneMillion = 1'000'000;

Request::Kind kind_of(FaultKind kind) {
    switch (kind) {
        case FaultKind::disconnect: return Request::DISCONNECT;
        case FaultKind::drop: return Request::DROP;
        case FaultKind::delay: return Request::DELAY;
        case FaultKind::duplicate: return Request::DUPLICATE;
    }
    return Request::SHOW;
}

std::optional<FaultKind> kind_of(Request::Kind kind) {
    switch (kind) {
        case Request::DISCONNECT: return FaultKind::disconnect;
        case Request::DROP: return FaultKind::drop;
        case Request::DELAY: return FaultKind::delay;
        case Request::DUPLICATE: return FaultKind::duplicate;
        default: return std::nullopt;
    }
}

Duration capped_microseconds(uint64_t us, Duration limit) {
    return microseconds(static_cast<int64_t>(std::min(us, static_cast<uint64_t>(limit.ns / 1000) + 1)));
}

}  // namespace

void FaultRequests::handle_fault(const Requester& from, const pb::Request& request) {
    if (auto result = execute(request.fault()); !result) return send_error(clients_, from, result.error());
    pb::Response response;
    fill(*response.mutable_faults());
    send_response(clients_, from, response);
}

Result<void> FaultRequests::execute(const pb::FaultRequest& request) {
    const std::string& self_name = context_.dir.identity.name;
    if (!context_.options.settings.debug.faults)
        return error(Errc::denied, fmt::format("fault injection is disabled on {}", self_name),
                     fmt::format("on a test cluster, set faults = true under [debug] in {0}/raftd.toml, then "
                                 "run raftctl restart {0}",
                                 self_name));

    TRY(channels, channels_of(request));
    if (auto kind = kind_of(request.kind())) return inject(*kind, request, channels);
    switch (request.kind()) {
        case Request::SHOW: return {};
        case Request::TIMEOUT: return campaign();
        case Request::RECONNECT:
            for (auto [peer, direction] : channels)
                peers_.faults().clear(FaultKind::disconnect, peer, direction, context_.now);
            break;
        case Request::CLEAR: peers_.faults().clear_all(context_.now); break;
        default:
            return error(Errc::bad_input, self_name + " does not support this type of fault",
                         "compare the output of raftctl version on both hosts");
    }

    context_.log(LogLevel::info, "fault_cleared")("message", "cleared on request");
    peers_.on_faults_changed();
    return {};
}

Result<void> FaultRequests::inject(FaultKind kind, const pb::FaultRequest& request, const Channels& channels) {
    Duration duration = capped_microseconds(request.for_ms() * 1000, kFaultDurationMax);
    if (request.for_ms() > 3'600'000 || duration < kFaultDurationMin)
        return error(Errc::bad_input, "the fault duration must be between 10ms and 1h", "the default is --for 1m");

    Fault fault{.until = context_.now + duration,
                .per_million = request.per_million(),
                .delay = capped_microseconds(request.delay_us(), kFaultDelayMax)};
    bool is_random = kind == FaultKind::drop || kind == FaultKind::duplicate;
    if (is_random && (fault.per_million == 0 || fault.per_million > kOneMillion))
        return error(Errc::bad_input, "the percentage of messages must be above 0 and at most 100", "");
    if (kind == FaultKind::delay && (fault.delay.ns == 0 || fault.delay > kFaultDelayMax))
        return error(Errc::bad_input, "the delay must be between 1us and 1m", "");

    for (auto [peer, direction] : channels) peers_.faults().set(kind, peer, direction, fault, context_.now);
    for (const std::string& line : peers_.fault_lines())
        context_.log(LogLevel::warn, "fault")("message", line)("for_ms", request.for_ms());
    peers_.on_faults_changed();
    return {};
}

/// Starts an election by simulating a TimeoutNow message from the leader. As in a leadership transfer, a
/// non-voter or a member with a slow disk does not campaign.
Result<void> FaultRequests::campaign() {
    const raft::Core& core = replica_.core();
    const std::string& self_name = context_.dir.identity.name;
    if (core.role() == raft::Role::leader)
        return error(Errc::conflict, self_name + " is already the leader", "choose a follower from raftctl status");
    if (core.leader() == NodeId{})
        return error(Errc::unavailable, self_name + " has no leader and will start an election on its own",
                     "raftctl wait leader");

    // The core does not report whether it has campaigned, but an election raises the term.
    Term before = core.term();
    replica_.step(context_.now, raft::ev::Message{core.leader(), raft::msg::TimeoutNow{before}, {}});
    if (core.term() == before)
        return error(Errc::unavailable,
                     self_name + " cannot start an election: it is not a voter, or its disk is slow or full",
                     "raftctl why");

    context_.log(LogLevel::warn, "fault")("message", "fault timeout")("term", raw(core.term()));
    return {};
}

Result<FaultRequests::Channels> FaultRequests::channels_of(const pb::FaultRequest& request) const {
    // A request that names no member applies to all links.
    if (request.to_size() + request.from_size() == 0)
        return Channels{{NodeId{}, Direction::outbound}, {NodeId{}, Direction::inbound}};

    Channels channels;
    for (Direction direction : {Direction::outbound, Direction::inbound}) {
        for (const std::string& name : direction == Direction::outbound ? request.to() : request.from()) {
            auto has_name = [&](const auto& item) { return item.second.name == name; };
            auto found = std::ranges::find_if(context_.members, has_name);
            if (found == context_.members.end())
                return error(Errc::not_found, Reason::unknown_member, fmt::format("no member is named `{}`", name),
                             "raftctl member list shows the names");
            if (found->first == context_.dir.identity.id)
                return error(Errc::bad_input, name + " has no link to itself", "specify another member");
            channels.emplace_back(found->first, direction);
        }
    }
    return channels;
}

void FaultRequests::fill(pb::Faults& faults) const {
    for (const FaultInjector::ActiveFault& active : peers_.faults().active_faults(context_.now)) {
        pb::ActiveFault& to = *faults.add_faults();
        to.set_kind(kind_of(active.kind));
        to.set_outgoing(active.direction == Direction::outbound);
        if (auto member = context_.members.find(active.peer); member != context_.members.end())
            to.set_peer(member->second.name);
        to.set_per_million(active.fault.per_million);
        to.set_delay_us(static_cast<uint64_t>(active.fault.delay.ns / 1000));
        to.set_ends_in_ms(static_cast<uint64_t>((active.fault.until - context_.now).ms()));
    }

    const FaultInjector::Counts& counts = peers_.faults().counts();
    faults.set_lost(counts.lost);
    faults.set_late(counts.late);
    faults.set_doubled(counts.doubled);
    faults.set_term(raw(replica_.core().term()));
}

}  // namespace raftd::daemon
