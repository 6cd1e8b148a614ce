// Runs one real member, n1, while the test acts as the other members and the clients. Frames that n1 sends
// are kept without copying, so a test can corrupt n1's memory through them. By default the fake peers behave
// correctly: they connect, complete the handshake, vote for n1 and acknowledge its entries.
#pragma once

#include <deque>
#include <map>
#include <optional>
#include <set>

#include "daemon/node.h"
#include "daemon/peers/peer_codec.h"
#include "sim/world/machine.h"
#include "sim/world/process_exit.h"
#include "sim/world/store.h"
#include "tests/support/frames.h"

namespace raftd::sim {

/// Owns n1 and its simulated machine. Set the public options, then call start().
class NodeHarness : public NetworkFabric {
public:
    /// A frame that n1 sent.
    struct SentFrame {
        io::ConnId conn;
        proto::FrameHeader header;
        std::vector<Slice> parts;  // includes the header
        proto::FrameType type() const { return static_cast<proto::FrameType>(header.type); }
        Slice payload() const;  // returns a contiguous copy
    };
    /// Another member, whose behavior the test controls through these fields.
    struct FakePeer {
        NodeId id;
        io::ConnId conn{};
        bool linked = false;
        bool mute = false;  // receives frames but never responds
        bool grants_votes = true;
        Index acks_upto{~0ull};                 // acknowledges no entry after this index
        uint32_t trailer_flags = 0;             // flags in the trailers that the peer sends
        std::optional<LogPoint> claimed_point;  // log position in its trailers; defaults to the genesis
        proto::Trailer extra_trailer{};         // source of the other trailer fields, such as archives
        Index match{};                          // highest index acknowledged so far
        std::vector<proto::FrameType> received;
        /// Called first for each Raft message. Returns true to suppress the default response.
        std::function<bool(FakePeer& peer, const SentFrame& sent, const daemon::PeerMessage& message)> intercept;
        std::optional<Principal> principal{};  // certificate presented on the next connection
        // Handshake fields. The defaults are those of a valid member of this cluster.
        std::optional<Incarnation> incarnation{};
        std::optional<uint64_t> genesis{};
        snapshot::BootId boot{1, 0};
        uint64_t nonce() const { return boot.nonce != 0 ? boot.nonce : raw(id) << 32 | 1; }
    };

    explicit NodeHarness(uint32_t members = 3);
    ~NodeHarness() override;

    daemon::NodeOptions options;  // set before start()
    SimStorage storage;
    SimStoreDisk store;
    DiskModel disk;
    ClockModel clock;
    Kernel kernel{77};
    snapshot::Genesis genesis;
    /// If set, returns the world that n1 runs in instead of its machine's (see event_interceptor.h).
    std::function<io::World&(Machine& machine)> wrap_world;

    /// Creates the data directory if necessary, starts or restarts n1, and connects the peers and the client.
    void start();
    const daemon::Node& node() const { return *node_; }
    const std::optional<ProcessExit>& exit_status() const { return machine_->exit_status(); }
    FakePeer& peer(uint64_t id) { return peers_.at(NodeId{id}); }
    /// Adds and connects a peer that is not in the genesis configuration.
    FakePeer& add_peer(uint64_t id);
    /// Opens a connection from `peer` without sending Hello.
    void open_connection(FakePeer& peer);
    /// Opens a connection from `peer` and sends a Hello that advertises `address`.
    void connect(FakePeer& peer, const std::string& address = {});
    /// Opens a file transfer connection from a linked peer. The responses appear in `unhandled`.
    io::ConnId connect_bulk(const FakePeer& peer);
    /// A connection attempt by n1. It stays pending until the test accepts or refuses it.
    struct Dial {
        io::ConnId conn;
        io::ConnClass kind;
        std::string address;
    };
    std::vector<Dial> dials;      // oldest first
    size_t superseded_dials = 0;  // the number of closed dials that the last start() has removed from `dials`
    /// Completes the connection that n1 dialed and sends HelloAccept as `peer`.
    void accept_dial(FakePeer& peer, io::ConnId conn);
    /// Completes the connection that n1 dialed and sends `reject` as `peer`.
    void refuse_dial(const FakePeer& peer, io::ConnId conn, const pb::HelloReject& reject);
    void disconnect(FakePeer& peer);
    /// Requests a graceful shutdown of n1.
    void stop();
    /// Delivers `event` to n1 and runs a turn.
    void inject_event(decltype(io::Event::payload) event) {
        machine_->post({kernel.now(), std::move(event)}, Inbox::kPeers);
        machine_->process_inbox();
    }
    /// Returns the node for calls that daemon/main.cpp makes between turns, such as reload().
    daemon::Node& mutable_node() { return *node_; }
    void send_as(FakePeer& peer, const raft::msg::Any& message);
    /// Sends AppendEntries as `peer`. `entries` holds `count` encoded entries back to back.
    void send_append_as(FakePeer& peer, const raft::msg::AppendEntries& append, uint32_t count, ByteView entries);

    void run_for(Duration time);
    /// Runs until `done` returns true, n1 exits or 30 simulated seconds pass. Returns the final value of
    /// `done`.
    bool run_until(const std::function<bool()>& done);
    bool wait_for_leadership();  // waits until n1 leads and the no-op of its term is applied

    Responses responses;  // client responses, by stream id
    uint32_t send_append(const AppendDraft& draft);
    uint32_t send_request(const pb::Request& request);
    /// Sends an append and waits for the response. Returns the code `unknown` if no response arrives.
    proto::AppendResponseItem append_and_wait(const AppendDraft& draft);
    pb::Response rpc(const pb::Request& request);

    /// Returns a request that changes the active configuration to the given members.
    pb::Request change_members_request(const std::vector<uint64_t>& voters, const std::vector<uint64_t>& learners);

    /// Opens a client connection without sending Hello.
    io::ConnId open_client_connection(const std::optional<Principal>& principal = {},
                                      io::ConnClass kind = io::ConnClass::client);
    io::ConnId connect_client(const std::optional<Principal>& principal = {},
                              io::ConnClass kind = io::ConnClass::client);
    std::set<io::ConnId> paused, closed;  // connections that n1 stopped reading or closed
    std::set<io::ConnId> backpressured;   // connections whose send buffer appears full to n1
    /// Queues a client event without running a turn. n1 handles the event in its next turn.
    void post_as_client(decltype(io::Event::payload) event);
    /// Replaces the default client connection with a new connection that presents `principal`.
    void reconnect_client(const Principal& principal) { client_ = connect_client(principal); }
    io::ConnId client() const { return client_; }
    void deliver(io::ConnId conn, const Slice& frame, bool from_peer);
    /// Frames from n1 that neither a fake peer nor `responses` consumed.
    std::deque<SentFrame> unhandled;

private:
    class FakeNetwork;
    std::unique_ptr<NetworkInterface> attach(Machine& machine) override;
    template <class Greeting>
    void fill_identity(const FakePeer& peer, Greeting& hello) const;
    void complete_dial(const FakePeer& peer, io::ConnId conn);
    void dispatch_sent();
    void dispatch_sent(FakePeer& peer, const SentFrame& sent);
    proto::Trailer trailer(const FakePeer& peer) const;

    std::map<NodeId, FakePeer> peers_;
    std::unique_ptr<SimStoreFactory> store_factory_;
    std::unique_ptr<Machine> machine_;
    std::unique_ptr<daemon::Node> node_;
    std::deque<SentFrame> sent_;
    io::ConnId client_{};
    uint64_t last_conn_ = 0;
    uint32_t stream_ = 0;
};

}  // namespace raftd::sim
