// A client of one cluster: appends by the leader, tails from any member, over reconnects and leader changes.
// Sans-io: runs on io::Network and io::Clock alone, so the simulator runs this very code. Events go in by
// handle() and end_turn(); outcomes and records are taken out by the caller, between turns. What is submitted
// or opened between turns leaves with the next end_turn(). Single-threaded. Read next: client/appender.h,
// tail_stream.h.
#pragma once

#include <list>
#include <map>
#include <memory>

#include "client/appender.h"
#include "client/member_call.h"
#include "client/tail_stream.h"

namespace raftd::client {

enum class TailId : uint64_t {};

class Session : public io::Handler {
public:
    Session(io::Network& network, io::Clock& clock, ClientOptions options);

    void handle(io::Event& event) override;
    void end_turn(Instant now) override;

    /// A ticket, or 0 when the window is full: nothing was taken then; take outcomes and try again.
    uint64_t submit(Batch batch) { return appender_.submit(std::move(batch), clock_.now()); }
    bool take_result(AppendResult& into) { return appender_.take_result(into); }
    /// Refuses the batches that were never sent, e.g. before giving up.
    void cancel_unsent(const Error& cause) { appender_.cancel_unsent(cause); }
    const Appender& appender() const { return appender_; }
    /// Registers the producer although nothing is to be sent yet: to see where it stands.
    void require_producer() { appender_.require_producer(); }

    TailId open_tail(TailOptions options);
    /// Requires: open. The reference holds until close_tail.
    TailStream& tail(TailId id) { return *tails_.at(id); }
    void close_tail(TailId id);

    /// Asks the leader something else (client/leader_call.h); one question at a time.
    LeaderCall& leader_call() { return leader_calls_.front(); }
    /// One more that can be under way beside it. The reference holds until close().
    LeaderCall& open_leader_call() {
        return leader_calls_.emplace_back(network_, pool_, options_, last_request_stream_);
    }
    void close(const LeaderCall& leader_call) {
        leader_calls_.remove_if([&](const LeaderCall& entry) { return &entry == &leader_call; });
    }
    /// Connects to this member, to ask it by itself. The reference holds until close().
    MemberCall& open_member_call(const std::string& endpoint) {
        return member_calls_.emplace_back(network_, options_, endpoint);
    }
    void close(const MemberCall& call) {
        member_calls_.remove_if([&](const MemberCall& entry) { return &entry == &call; });
    }
    /// Tells the leader that the producer is no longer needed, without waiting for the answer. For a clean
    /// end.
    void close_producer();

    /// Connects although nothing is asked for yet: to learn limits and members.
    void require_connection(bool any, bool leader = false) { needs_member_ = any, needs_leader_ = leader; }
    const ConnectionPool& pool() const { return pool_; }
    const ClientOptions& options() const { return options_; }

private:
    io::Network& network_;
    io::Clock& clock_;
    ClientOptions options_;
    ConnectionPool pool_;
    uint32_t last_request_stream_ = 0;  // streams of control requests
    Appender appender_;
    std::list<LeaderCall> leader_calls_;
    std::list<MemberCall> member_calls_;
    std::map<TailId, std::unique_ptr<TailStream>> tails_;
    uint64_t last_tail_id_ = 0;
    uint32_t last_tail_stream_ = 0x80000000u;  // of tails; those of appends have this bit clear
    bool needs_member_ = false, needs_leader_ = false;
};

}  // namespace raftd::client
