// One real member, n1, in a world where the test plays the other members of its cluster and its clients. What
// n1 sends is kept as the very memory that it sent, so that a test can also damage that. The other members
// behave correctly until they are told otherwise: they dial, shake hands, vote for n1 and acknowledge what
// they are sent.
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

class NodeHarness : public NetworkFabric {
public:
    /// A frame that n1 sent.
    struct SentFrame {
        io::ConnId conn;
        proto::FrameHeader header;
        std::vector<Slice> parts;  // header included
        proto::FrameType type() const { return static_cast<proto::FrameType>(header.type); }
        Slice payload() const;  // a copy, in one piece
    };
    struct FakePeer {
        NodeId id;
        io::ConnId conn{};
        bool linked = false;
        bool mute = false;                      // takes frames and answers none
        bool grants_votes = true;               // its vote
        Index acks_upto{~0ull};                 // acknowledges nothing behind this
        uint32_t trailer_flags = 0;             // of its trailers
        std::optional<LogPoint> claimed_point;  // what its trailers say of its log; else n1's own genesis
        proto::Trailer extra_trailer{};         // what else its trailers say: archives
        Index match{};                          // acknowledged by it so far
        std::vector<proto::FrameType> received;
        /// Sees each message first; true: it is answered already.
        std::function<bool(FakePeer& peer, const SentFrame& sent, const daemon::PeerMessage& message)>
            intercept;
        std::optional<Principal> principal{};  // shown with its next connection
        // What it greets with; else what a member of this cluster does.
        std::optional<Incarnation> incarnation{};
        std::optional<uint64_t> genesis{};
        snapshot::BootId boot{1, 0};
        uint64_t nonce() const { return boot.nonce != 0 ? boot.nonce : raw(id) << 32 | 1; }
    };

    explicit NodeHarness(uint32_t members = 3);
    ~NodeHarness() override;

    daemon::NodeOptions options;  // before start()
    SimStorage storage;
    SimStoreDisk store;
    DiskModel disk;
    ClockModel clock;
    Kernel kernel{77};
    snapshot::Genesis genesis;
    /// What n1 runs in, if a test stands between it and its machine (tests/unit/daemon/event_interceptor.h).
    std::function<io::World&(Machine& machine)> wrap_world;

    /// Makes the data directory if there is none, starts n1, and connects the others.
    void start();
    const daemon::Node& node() const { return *node_; }
    const std::optional<ProcessExit>& exit_status() const { return machine_->exit_status(); }
    FakePeer& peer(uint64_t id) { return peers_.at(NodeId{id}); }
    /// Somebody whom no configuration names yet dials too.
    FakePeer& add_peer(uint64_t id);
    /// The peer dials, and says nothing yet.
    void open_connection(FakePeer& peer);
    /// The peer dials, and says that it listens at `address`.
    void connect(FakePeer& peer, const std::string& address = {});
    /// A linked peer dials once more, to ask for files; what it is answered is in `others`.
    io::ConnId connect_bulk(const FakePeer& peer);
    /// What n1 dialed, oldest first. Nobody answers by itself.
    struct Dial {
        io::ConnId conn;
        io::ConnClass kind;
        std::string address;
    };
    std::vector<Dial> dials;
    /// The peer answers at the connection that n1 dialed.
    void accept_dial(FakePeer& peer, io::ConnId conn);
    /// It takes a connection that n1 dialed, and refuses to go on.
    void refuse_dial(const FakePeer& peer, io::ConnId conn, const pb::HelloReject& reject);
    void disconnect(FakePeer& peer);
    /// n1 is asked to stop.
    void stop();
    /// n1 is given this event, in a turn of its own.
    void inject_event(decltype(io::Event::payload) event) {
        machine_->post({kernel.now(), std::move(event)}, Inbox::kPeers);
        machine_->process_inbox();
    }
    /// For what daemon/main.cpp does to a node between two turns.
    daemon::Node& mutable_node() { return *node_; }
    void send_as(FakePeer& peer, const raft::msg::Any& message);
    /// Sends an append with these entries, encoded end to end.
    void send_append_as(FakePeer& peer, const raft::msg::AppendEntries& append, uint32_t count,
                        ByteView entries);

    void run_for(Duration time);
    /// At most 30 s; whether it came true.
    bool run_until(const std::function<bool()>& done);
    bool wait_for_leadership();  // waits until n1 leads and the no-op of its term is committed

    Responses responses;  // by the one client
    uint32_t send_append(const AppendDraft& draft);
    uint32_t send_request(const pb::Request& request);
    /// Appends or asks, and waits for the answer; code `unknown` when none comes.
    proto::AppendResponseItem append_and_wait(const AppendDraft& draft);
    pb::Response rpc(const pb::Request& request);

    /// A change to these members, from the configuration in force.
    pb::Request change_members_request(const std::vector<uint64_t>& voters,
                                       const std::vector<uint64_t>& learners);

    /// A client comes, and says nothing yet.
    io::ConnId open_client_connection(const std::optional<Principal>& principal = {},
                                      io::ConnClass kind = io::ConnClass::client);
    io::ConnId connect_client(const std::optional<Principal>& principal = {},
                              io::ConnClass kind = io::ConnClass::client);
    std::set<io::ConnId> paused, closed;  // by n1: it doesn't read from them, or hung up
    std::set<io::ConnId> backpressured;   // the other end doesn't read: there is no room to send more
    /// Like a client's frame, but n1 gets no turn for it: it comes with the next one.
    void post_as_client(decltype(io::Event::payload) event);
    /// From now on the one client is this one, on a new connection.
    void reconnect_client(const Principal& principal) { client_ = connect_client(principal); }
    io::ConnId client() const { return client_; }
    void deliver(io::ConnId conn, const Slice& frame, bool from_peer);
    /// Frames that went to nobody whom the stage plays by itself.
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
