// An in-memory cluster in virtual time for client tests. Its members perform handshakes, append to one shared
// log, serve tails and can be scripted to misbehave. Frames arrive in order, each after `latency`.
//
// Use this cluster for behavior that a correct member never shows, such as a diverged log or an arbitrary
// response code, and to count requests exactly. Otherwise, test against real members (sim_fixture.h).
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/entry.h"
#include "io/world.h"
#include "proto/client.h"
#include "proto/frame.h"
#include "tests/support/fake_log.h"

namespace raftd::fakes {

class FakeCluster;

struct FakeMember {
    /// How a connection attempt ends. `denies` means that the member rejects the client's certificate.
    enum class Reachability : uint8_t { up, refuses, silent, denies };
    uint64_t id = 0;
    std::string address, name;
    Reachability reachability = Reachability::up;
    ClusterId cluster{7, 9};
    uint64_t leader = 1;             // the leader according to this member
    bool mute = false;               // accepts frames but never responds
    bool drops_responses = false;    // executes producer requests without responding
    bool denies_retention = false;   // denies the requests about cursors and retention
    bool next_open_unknown = false;  // executes the next OpenProducer but reports an unknown outcome
    bool commits_unknown = false;    // an append with a scripted `unknown` code is still committed
    Duration refusal_delay{};        // delay of rejections that depend on the log's content
    FakeLog* log = nullptr;
    std::vector<uint64_t> members;                  // the member IDs to announce; empty means all
    uint64_t config_index = 0;                      // the configuration index of `members`
    std::vector<proto::AppendCode> scripted_codes;  // overrides the codes of the next appends
    uint32_t responses_left = UINT32_MAX;           // further appends get no response
    std::optional<proto::TailCode> tail_code;       // if set, every tail ends at once with this code
    uint64_t tail_lsn = 0;                          // the LSN sent with tail_code, except for `end`
    uint64_t record_bytes_max = 1u << 20;
    bool repeats_responses = false;           // each append response is sent again when the next append arrives
    bool is_blocked = false;                  // reported in responses to pings
    uint64_t applied_index_max = UINT64_MAX;  // limits the applied index in responses to pings
    bool holds_responses = false;             // appends are committed, but responses wait for release()
    uint64_t frame_bytes_max = 64u << 10;     // limit for one TailData frame
    /// If set, modifies the entries of each TailData frame before it is sent.
    std::function<void(std::vector<std::byte>&)> edit_entries;
    std::function<void(proto::TailData&)> edit_tail_header;

    // Requests that the member has received.
    uint32_t hellos = 0, appends = 0, tails = 0, pings = 0, status_requests = 0, opens = 0, closes = 0, queries = 0;
    uint32_t pings_and_status_requests() const { return pings + status_requests; }
    std::vector<proto::TailOpen> tail_requests;
    std::vector<std::string> tail_accounts;  // the names from proto::kTailChargedTo

    struct Tail {
        io::ConnId conn;
        uint32_t stream;
        size_t next;  // position of the next entry to send
        size_t stop;  // one past the last entry, or SIZE_MAX to follow the log
        int64_t credit;
        uint64_t commit_lsn;
        bool announced;
    };
    std::vector<Tail> streams;
    std::vector<std::pair<io::ConnId, proto::AppendResponseItem>> held;
    std::optional<proto::AppendResponseItem> last_response;
    std::map<io::ConnId, bool> run_ended;
};

class FakeCluster : public io::Network, public io::Clock {
public:
    explicit FakeCluster(int members);
    FakeMember& member(uint64_t id) { return members_[id - 1]; }
    FakeLog& log() { return log_; }
    std::vector<std::string> addresses() const;
    void attach(io::Handler& handler) {
        handler_ = &handler;
        additional_handlers_.clear();
    }
    /// Attaches another client. Each client receives the events of its own connections.
    void attach_additional(io::Handler& handler) { additional_handlers_.push_back(&handler); }

    /// Runs turns until `done` returns true. Returns false if `limit` of virtual time passes first.
    bool run_until(const std::function<bool()>& done, Duration limit = seconds(60));
    void run_for(Duration time);
    /// Advances to the next scheduled instant and runs all events that are due. Returns false if no event is
    /// due by `until`.
    bool turn(Instant until);
    /// Advances the clock without calling the client. Events that become due wait for the next turn.
    void advance_clock(Duration time) { now_ = now_ + time; }
    /// Closes all connections to the member. `reachability` applies to later connection attempts.
    void disconnect(uint64_t id, FakeMember::Reachability reachability = FakeMember::Reachability::refuses,
                    io::CloseReason reason = io::CloseReason::reset);
    /// Closes all connections to the member, but delivers the frames in flight after `delay`. The responses
    /// are lost.
    void disconnect_with_late_delivery(uint64_t id, Duration delay);
    void release(uint64_t id);  // sends the held responses
    void serve_tails();
    void set_leader(uint64_t id) {
        for (FakeMember& member : members_) member.leader = id;
    }
    /// Resends the member list to all clients that are connected to the member.
    void announce_members(uint64_t id);
    /// Sends a `progress` frame to all clients that are connected to the member.
    void report_progress(uint64_t id);
    size_t connections(uint64_t id) const;
    Duration latency = microseconds(100);
    Duration reported_round_trip{};
    Duration tail_data_delay{};     // extra time for a TailData frame, which later frames of its connection wait for
    bool is_receiving = false;      // a delayed TailData frame is reported as arriving
    uint64_t bytes_per_second = 0;  // client upload rate per connection; 0 is unlimited
    uint64_t leader_term = 0, election_timeout_ms = 0;  // sent in the handshake; 0 means not sent
    /// If set, modifies each frame that a member sends.
    std::function<void(uint16_t& type, uint32_t& stream, std::vector<std::byte>& payload)> edit_frame;

    // io::Network, io::Clock
    io::ConnId connect(io::ConnClass kind, std::string_view address) override;
    int listen(io::ConnClass, std::string_view) override { return 95; }
    void send(io::ConnId conn, std::span<const Slice> parts) override;
    uint64_t queued_bytes(io::ConnId) override { return 0; }
    uint64_t unacknowledged_bytes(io::ConnId conn) override;
    std::optional<Duration> round_trip(io::ConnId) override { return reported_round_trip; }
    void pause_reading(io::ConnId, bool) override {}
    void close(io::ConnId conn) override;
    Instant now() override { return now_; }
    WallTime wall() override { return wall_time_at(1'000'000 + now_.ns / 1'000'000); }
    void wake_at(Instant at) override { wake_ = std::min(wake_, at); }

private:
    void schedule(std::function<void()> action);
    void deliver_to_client(io::Event event, io::ConnId conn);
    void end_turns();
    void respond(FakeMember& member, io::ConnId conn, const Slice& frame);
    void receive(io::ConnId conn, Slice frame);
    void on_hello(FakeMember& member, io::ConnId conn, ByteView payload);
    Slice make_hello_accept(const FakeMember& member) const;
    void on_append(FakeMember& member, io::ConnId conn, uint32_t stream, ByteView payload);
    void on_request(FakeMember& member, io::ConnId conn, uint32_t stream, ByteView payload);
    void on_tail_open(FakeMember& member, io::ConnId conn, uint32_t stream, ByteView payload);
    void serve_tail(FakeMember& member, FakeMember::Tail& tail);
    void send_append_done(FakeMember& member, io::ConnId conn, const proto::AppendResponseItem& item);

    std::vector<FakeMember> members_;
    FakeLog log_;
    io::Handler* handler_ = nullptr;
    std::vector<io::Handler*> additional_handlers_;
    io::Handler* running_ = nullptr;  // the handler that is being called
    std::map<io::ConnId, io::Handler*> owners_;
    Instant now_{1'000'000'000};
    Instant wake_ = kNever;
    uint64_t last_conn_ = 0;
    std::map<io::ConnId, uint64_t> conns_;  // the member ID of each connection
    std::map<io::ConnId, std::pair<uint64_t, Duration>> late_conns_;
    std::map<io::ConnId, Instant> send_done_at_;   // when the last rate-limited byte is sent
    std::map<io::ConnId, Instant> delayed_until_;  // when the last delayed TailData frame arrives
    std::multimap<Instant, std::function<void()>> queue_;
};

}  // namespace raftd::fakes
