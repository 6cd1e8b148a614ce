#include "daemon/requests/append_window.h"

#include <algorithm>

#include "base/check.h"

namespace raftd::daemon {
namespace {

constexpr Duration kSmallWriterActiveTime = seconds(2);
/// While a small writer is active, the bulk lane has room for this many times the bytes of a small writer.
constexpr uint64_t kShortQueueFactor = 32;

}  // namespace

AppendWindow::AppendWindow(Context& context, Clients& clients)
    : Component(context),
      clients_(clients),
      window_(context.queue_delay()),
      lanes_{Lane{{"append_turns", context.delays()}}, Lane{{"append_turns", context.delays()}}} {}

/// The waiting batches of a connection share a lane, which keeps them in order.
AppendWindow::LaneId AppendWindow::lane_of(const ClientConn& conn, uint64_t bytes) const {
    if (conn.waiting_appends != 0) return static_cast<LaneId>(conn.waiting_lane);
    return clients_.is_small_writer(conn, bytes) ? kSmall : kBulk;
}

/// Returns true if `lane` can take another batch from `conn`. The size of that batch does not matter, because a batch
/// cannot be split, and one that exceeds the window must not wait forever.
bool AppendWindow::has_room(LaneId lane, io::ConnId conn) const {
    uint64_t bytes_max = window_.bytes(context_.now);

    // A small writer waits for everything that is in the log before its batch, so the bulk lane stays short while
    // another connection has an active small writer.
    const bool delays_small_writer = context_.now < small_writer_.active_until && conn != small_writer_.conn;
    if (lane == kBulk && delays_small_writer) {
        const uint64_t small_bytes = proto::small_writer_bytes(context_.options.settings.raft.batch_bytes_max);
        bytes_max = std::min(bytes_max, small_bytes * kShortQueueFactor);
    }

    return lanes_[lane].unsettled_bytes < bytes_max;
}

bool AppendWindow::must_wait(const ClientConn& conn, uint64_t bytes) const {
    const LaneId lane = lane_of(conn, bytes);
    return !lanes_[lane].waiting.empty() || !has_room(lane, conn.id);
}

void AppendWindow::add_waiting(ClientConn& conn, ReceivedAppend append) {
    const uint64_t bytes = append.frame.bytes.size();
    conn.waiting_lane = lane_of(conn, bytes);
    ++conn.waiting_appends;
    waiting_bytes_ += bytes;
    lanes_[conn.waiting_lane].waiting.push(conn.appends.client(), {std::move(append), conn.appends.add_claim(bytes)});
    clients_.update_backpressure(conn);
}

ReceivedAppend AppendWindow::pop(LaneId lane) {
    ReceivedAppend append = std::move(lanes_[lane].waiting.take()->append);
    --clients_.find(append.frame.conn)->waiting_appends;
    waiting_bytes_ -= append.frame.bytes.size();
    return append;
}

std::optional<ReceivedAppend> AppendWindow::pop_admitted() {
    // Small writers go first.
    for (const LaneId lane : {kSmall, kBulk})
        if (!lanes_[lane].waiting.empty() && has_room(lane, io::kNoConn)) return pop(lane);
    return std::nullopt;
}

std::vector<ReceivedAppend> AppendWindow::remove_waiting(const ClientConn& conn) {
    std::vector<ReceivedAppend> appends;
    if (conn.waiting_appends == 0) return appends;

    lanes_[conn.waiting_lane].waiting.erase_if([&](const WaitingAppend& waiting) {
        if (waiting.append.frame.conn == conn.id) appends.push_back(waiting.append);
        return waiting.append.frame.conn == conn.id;
    });
    for (const ReceivedAppend& append : appends) waiting_bytes_ -= append.frame.bytes.size();
    return appends;
}

std::vector<ReceivedAppend> AppendWindow::pop_waiting(ClientConn& conn) {
    if (conn.waiting_appends == 0) return {};
    std::vector<ReceivedAppend> appends = remove_waiting(conn);
    conn.waiting_appends = 0;
    clients_.update_backpressure(conn);
    return appends;
}

void AppendWindow::on_client_closed(const ClientConn& conn) { remove_waiting(conn); }

void AppendWindow::on_proposed(const ClientConn& conn, Index index, uint64_t bytes) {
    const LaneId lane = clients_.is_small_writer(conn, bytes) ? kSmall : kBulk;
    if (lane == kSmall) small_writer_ = {conn.id, context_.now + kSmallWriterActiveTime};
    lanes_[lane].unsettled_bytes += bytes;
    unsettled_.push_back({index, bytes, lane, context_.now});
}

void AppendWindow::on_settled(Index upto) {
    uint64_t bytes = 0;
    for (; !unsettled_.empty() && unsettled_.front().index <= upto; unsettled_.pop_front()) {
        const Entry& entry = unsettled_.front();
        lanes_[entry.lane].unsettled_bytes -= entry.bytes;
        bytes += entry.bytes;
    }
    if (bytes != 0) window_.add(bytes, context_.now);
}

void AppendWindow::on_leadership_lost() {
    unsettled_.clear();
    for (Lane& lane : lanes_) lane.unsettled_bytes = 0;
}

bool AppendWindow::check_invariants() const {
    CHECK_EQ(unsettled_.empty(), lanes_[kSmall].unsettled_bytes + lanes_[kBulk].unsettled_bytes == 0);
    CHECK_EQ(waiting_bytes_ == 0, lanes_[kSmall].waiting.empty() && lanes_[kBulk].waiting.empty());
    CHECK_IMPLIES(waiting_bytes_ != 0, !unsettled_.empty());
    return true;
}

}  // namespace raftd::daemon
