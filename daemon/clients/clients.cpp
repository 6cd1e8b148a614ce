#include "daemon/clients/clients.h"

#include "daemon/peers/certificate_watch.h"
#include "daemon/peers/handshake.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {
constexpr Duration kClientGreetsWithin = seconds(5);
constexpr Duration kSilentMin = seconds(10), kGreetMin = seconds(1);  // then it may have to make way
constexpr Duration kMissedAfter = seconds(2 * 86'400);
constexpr uint32_t kAskedMax = 64;  // control requests of one connection at a time
constexpr uint64_t kAppendedBytesMax = 16u << 20;

std::pair<std::string, io::ConnId> share_key(const ClientConn& conn) {
    if (conn.certified) return {conn.certified->name, io::kNoConn};
    return {{}, conn.id};
}
}  // namespace

ClientConn* Clients::find(io::ConnId conn) {
    auto found = conns_.find(conn);
    return found == conns_.end() ? nullptr : found->second.get();
}

/// Ends the connection that was silent longest and has nothing under way. Those that haven't greeted yet go
/// first.
bool Clients::make_place() {
    ClientConn* longest = nullptr;
    for (const auto& [id, conn] : conns_) {
        const bool busy = conn->tails + conn->saves + conn->asked + conn->in_flight_bytes != 0;
        const Duration silent_min = conn->greeted ? kSilentMin : kGreetMin;
        if (conn->admin || busy || context_.now < conn->heard + silent_min) continue;
        if (longest == nullptr ||
            std::pair(conn->greeted, conn->heard) < std::pair(longest->greeted, longest->heard))
            longest = conn.get();
    }
    if (longest == nullptr) return false;
    close(longest->id);
    return true;
}

bool Clients::has_place_for(const io::Opened& opened) {
    const bool admin = opened.kind == io::ConnClass::admin;
    const uint64_t max = context_.options.settings.limits.connections_max;
    uint64_t mine = 0;
    if (opened.certified)
        if (auto found = shares_.find({opened.certified->name, io::kNoConn}); found != shares_.end())
            mine = found->second.connections;
    // A client that has a connection doesn't get the place that another one gives up.
    const bool has_one = !admin && mine != 0;
    while (!has_place({mine, conns_.size(), max}, admin))
        if (conns_.size() < max || has_one || !make_place()) return false;
    return true;
}

void Clients::opened(const io::Opened& opened) {
    if (context_.stopping || !has_place_for(opened)) {
        Slice no = encode_hello_no(
            context_, {Refusal::Code::busy, context_.stopping ? "is stopping" : "has too many connections",
                       "try another member, or later"});
        context_.world.network.send(opened.conn, {&no, 1});
        context_.world.network.close(opened.conn);
        return;
    }
    auto conn = std::make_unique<ClientConn>();
    conn->id = opened.conn;
    conn->peer = opened.peer;
    conn->certified = opened.certified;
    conn->admin = opened.kind == io::ConnClass::admin;
    conn->heard = context_.now;
    conn->share = &shares_[share_key(*conn)];
    ++conn->share->connections;
    if (opened.certificate_ends_s != 0) {
        std::erase_if(shown_, [this](const auto& one) { return !is_remembered(one.first, one.second); });
        shown_[opened.certified->name] = {opened.certificate_ends_s, context_.now};
    }
    ungreeted_.emplace_back(context_.now + kClientGreetsWithin, opened.conn);
    conns_.emplace(opened.conn, std::move(conn));
}

void Clients::closed(io::ConnId conn) {
    auto found = conns_.find(conn);
    if (found == conns_.end()) return;
    for (Part* part : context_.parts) part->closed(*found->second);
    if (found->second->certified)
        if (auto shown = shown_.find(found->second->certified->name); shown != shown_.end())
            shown->second.at = context_.now;
    if (--found->second->share->connections == 0) shares_.erase(share_key(*found->second));
    conns_.erase(found);
}

void Clients::close(io::ConnId conn) {
    context_.world.network.close(conn);
    closed(conn);
}

void Clients::close_all() {
    while (!conns_.empty()) close(conns_.begin()->first);
}

void Clients::pace(ClientConn& conn) {
    // No connection may have more in the queue of appends than it leaves to all others.
    const uint64_t max = context_.options.settings.limits.append_queue_bytes_max;
    const uint64_t left = max - std::min(max, context_.admitted_bytes);
    const uint64_t bytes_max = std::min(left, kAppendedBytesMax);
    const uint32_t part = conn.paused ? 2 : 1;  // once it has paused, until half of it is done
    const bool pause = conn.asked >= kAskedMax / part || conn.in_flight_bytes > bytes_max / part;
    if (pause == conn.paused) return;
    conn.paused = pause;
    context_.world.network.pause_reading(conn.id, pause);
}

void Clients::answered(io::ConnId id, uint64_t bytes) {
    answered_bytes_ += bytes;
    ClientConn* conn = find(id);
    if (conn == nullptr || conn->asked == 0) return;
    --conn->asked;
    pace(*conn);
}

void Clients::send(io::ConnId conn, const Slice& frame) { context_.world.network.send(conn, {&frame, 1}); }

void Clients::greet_again(NodeId leader) {
    Slice told = encode_hello_ok(context_, leader, false);
    for (const auto& [id, conn] : conns_)
        if (conn->greeted) send(id, told);
}

std::optional<Error> Clients::denial(ClientConn& conn, Right needed) {
    if (!conn.certified || may(conn.certified->rights, needed)) return std::nullopt;
    Error why = denied(*conn.certified, needed);
    if (!std::exchange(conn.was_denied, true))
        context_.log(LogLevel::warn, "client_denied")("client", conn.certified->name)("address", conn.peer)(
            "why", why.what);
    return why;
}

size_t Clients::tails() const {
    size_t all = 0;
    for (const auto& [id, conn] : conns_) all += conn->tails;
    return all;
}

/// Many a client comes once a day.
bool Clients::is_remembered(const std::string& name, const Shown& shown) const {
    return shares_.contains({name, io::kNoConn}) || context_.now < shown.at + kMissedAfter;
}

void Clients::add_alarms(std::vector<std::string>& alarms) const {
    const int64_t now_s = context_.world.clock.wall_ms() / 1000;
    for (const auto& [name, shown] : shown_) {
        const bool gate = std::ranges::any_of(  // of a member, which has an alarm for it
            context_.members, [&of = name](const auto& member) { return member.second.name == of; });
        if (!gate && shown.ends_s - now_s < kWarnedFor && is_remembered(name, shown))
            alarms.push_back(format_alarm(AlarmKind::client_certificate_ends, "client=" + name));
    }
}

Instant Clients::deadline() const { return ungreeted_.empty() ? kNever : ungreeted_.front().first; }

void Clients::tick(Instant now) {
    while (!ungreeted_.empty() && ungreeted_.front().first <= now) {
        ClientConn* conn = find(ungreeted_.front().second);
        ungreeted_.pop_front();
        if (conn != nullptr && !conn->greeted) close(conn->id);
    }
}

}  // namespace raftd::daemon
