#include "client/session/session.h"

#include <algorithm>
#include <utility>

#include "proto/frame.h"

namespace raftd::client {
namespace {

SessionOptions with_pin(SessionOptions options) {
    if (!options.pin) options.pin = std::make_shared<ClusterPin>(ClusterPin{.id = options.cluster});
    return options;
}

}  // namespace

Session::Session(io::Network& network, io::Clock& clock, SessionOptions options)
    : network_(network),
      clock_(clock),
      options_(with_pin(std::move(options))),
      pool_(network_, options_),
      topics_(network_, pool_, options_, last_request_stream_),
      log_clock_(network_, pool_, options_, last_request_stream_),
      appender_(network_, pool_, topics_, options_, last_request_stream_) {
    open_leader_call();
}

void Session::handle(io::Event& event) {
    for (MemberCall& call : member_calls_) call.handle(event);
    if (!pool_.handle(event)) return;

    auto& frame = std::get<io::Frame>(event.payload);
    switch (static_cast<proto::FrameType>(frame.type)) {
        case proto::FrameType::append_response:
            return appender_.on_append_done(frame.conn, frame.bytes.view(), event.now);
        case proto::FrameType::response:
            if (appender_.on_response(frame, event.now) || topics_.on_frame(frame, event.now)) return;
            if (log_clock_.on_frame(frame, event.now)) return;
            for (LeaderCall& leader_call : leader_calls_)
                if (leader_call.on_frame(frame, event.now)) return;
            return;  // response to an abandoned request
        case proto::FrameType::tail_data:
        case proto::FrameType::tail_end:
            for (auto& [id, tail] : tails_)
                if (tail->owns_stream(frame.stream)) return tail->on_frame(frame.conn, frame, event.now);
            return;  // the tail was closed
        default:
            if (ConnectionPool::Link* link = pool_.find_ready(frame.conn))
                pool_.fail(*link, event.now, Errc::failed, "sent a frame of an unknown type");
    }
}

void Session::end_turn(Instant now) {
    const Duration pause = std::exchange(pause_, {});

    // The resolver and the clock run last, so that the queries that appends and tails start are sent in the same turn.
    pool_.expire(now);
    appender_.run(now, pause);
    for (LeaderCall& leader_call : leader_calls_) leader_call.run(now);
    for (auto& [id, tail] : tails_) tail->run(now, pause);
    topics_.run(now);
    log_clock_.run(now);

    // Open the connections that the components need.
    ConnectionDemand demand;
    demand.any = needs_member_;
    demand.leader = needs_leader_;
    appender_.add_demand(demand);
    topics_.add_demand(demand);
    log_clock_.add_demand(demand);
    for (const LeaderCall& leader_call : leader_calls_) leader_call.add_demand(demand);
    for (const auto& [id, tail] : tails_) tail->add_demand(demand);
    pool_.dial(now, demand);

    Instant earliest = std::min({pool_.deadline(), appender_.deadline(), topics_.deadline(), log_clock_.deadline()});
    for (const LeaderCall& leader_call : leader_calls_) earliest = std::min(earliest, leader_call.deadline());
    for (const auto& [id, tail] : tails_) earliest = std::min(earliest, tail->deadline());
    for (MemberCall& call : member_calls_) earliest = std::min(earliest, call.run(now));
    if (earliest != kNever) clock_.wake_at(earliest);
#ifdef RAFTD_DCHECK
    appender_.check_invariants();
    for (const auto& [id, tail] : tails_) tail->check_invariants();
#endif
}

void Session::close_producer() {
    Slice frame = appender_.make_close_frame();
    ConnectionPool::Link* link = pool_.ready_leader();
    if (frame.size() != 0 && link != nullptr) network_.send(link->conn, {&frame, 1});
}

TailId Session::open_tail(TailRequest options) {
    TailId id{++last_tail_id_};
    tails_.emplace(id, std::make_unique<TailStream>(network_, pool_, topics_, log_clock_, options_, std::move(options),
                                                    last_tail_stream_));
    return id;
}

void Session::close_tail(TailId id) {
    auto it = tails_.find(id);
    if (it == tails_.end()) return;
    it->second->close();
    tails_.erase(it);
}

}  // namespace raftd::client
