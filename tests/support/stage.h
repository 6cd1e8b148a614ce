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
#include "sim/world/process.h"
#include "sim/world/store.h"
#include "tests/support/frames.h"

namespace raftd::sim {

class Stage : public Fabric {
public:
    /// A frame that n1 sent.
    struct Sent {
        io::ConnId conn;
        proto::FrameHeader header;
        std::vector<Slice> parts;  // header included
        proto::FrameType type() const { return static_cast<proto::FrameType>(header.type); }
        Slice payload() const;  // a copy, in one piece
    };
    struct Peer {
        NodeId id;
        io::ConnId conn{};
        bool linked = false;
        bool mute = false;               // takes frames and answers none
        bool grants = true;              // its vote
        Index acks_upto{~0ull};          // acknowledges nothing behind this
        uint32_t flags = 0;              // of its trailers
        std::optional<LogPoint> claims;  // what its trailers say of its log; else n1's own genesis
        proto::Trailer adds{};           // what else its trailers say: archives
        Index match{};                   // acknowledged by it so far
        std::vector<proto::FrameType> got;
        /// Sees each message first; true: it is answered already.
        std::function<bool(Peer& peer, const Sent& sent, const daemon::PeerMessage& message)> instead;
        std::optional<Certified> certified{};  // shown with its next connection
        // What it greets with; else what a member of this cluster does.
        std::optional<Incarnation> incarnation{};
        std::optional<uint64_t> genesis{};
        snapshot::Boot boot{1, 0};
        uint64_t nonce() const { return boot.nonce != 0 ? boot.nonce : raw(id) << 32 | 1; }
    };

    explicit Stage(uint32_t members = 3);
    ~Stage() override;

    daemon::NodeOptions options;  // before start()
    SimStorage storage;
    SimStoreDisk store;
    DiskModel disk;
    ClockModel clock;
    Kernel kernel{77};
    snapshot::Manifest manifest;
    /// What n1 runs in, if a test stands between it and its machine (tests/support/meddler.h).
    std::function<io::World&(Machine& machine)> world_of;

    /// Makes the data directory if there is none, starts n1, and connects the others.
    void start();
    const daemon::Node& node() const { return *node_; }
    const std::optional<ProcessEnded>& ended() const { return machine_->ended(); }
    Peer& peer(uint64_t id) { return peers_.at(NodeId{id}); }
    /// Somebody whom no configuration names yet dials too.
    Peer& add_peer(uint64_t id);
    /// The peer dials, and says nothing yet.
    void arrive(Peer& peer);
    /// The peer dials, and says that it listens at `address`.
    void connect(Peer& peer, const std::string& address = {});
    /// A linked peer dials once more, to ask for files; what it is answered is in `others`.
    io::ConnId connect_bulk(const Peer& peer);
    /// What n1 dialed, oldest first. Nobody answers by itself.
    struct Dialed {
        io::ConnId conn;
        io::ConnClass kind;
        std::string address;
    };
    std::vector<Dialed> dialed;
    /// The peer answers at the connection that n1 dialed.
    void take_dial(Peer& peer, io::ConnId conn);
    /// It takes a connection that n1 dialed, and refuses to go on.
    void refuse_dial(const Peer& peer, io::ConnId conn, const pb::HelloNo& no);
    void hang_up(Peer& peer);
    /// n1 is asked to stop.
    void stop();
    /// n1 is given this event, in a turn of its own.
    void happen(decltype(io::Event::what) what) {
        machine_->post({kernel.now(), std::move(what)}, Inbox::kPeers);
        machine_->settle();
    }
    /// For what daemon/main.cpp does to a node between two turns.
    daemon::Node& node_to_change() { return *node_; }
    void send_as(Peer& peer, const raft::msg::Any& message);
    /// Sends an append with these entries, encoded end to end.
    void send_append_as(Peer& peer, const raft::msg::Append& append, uint32_t count, ByteView entries);

    void run_for(Duration time);
    /// At most 30 s; whether it came true.
    bool until(const std::function<bool()>& done);
    bool lead();  // waits until n1 leads and the no-op of its term is committed

    Heard heard;  // by the one client
    uint32_t append(const Draft& draft);
    uint32_t ask(const pb::Request& request);
    /// Appends or asks, and waits for the answer; code `unknown` when none comes.
    proto::AppendDoneItem appended(const Draft& draft);
    pb::Answer asked(const pb::Request& request);

    /// A change to these members, from the configuration in force.
    pb::Request members_wanted(const std::vector<uint64_t>& voters, const std::vector<uint64_t>& learners);

    /// A client comes, and says nothing yet.
    io::ConnId arrive_client(const std::optional<Certified>& shown = {},
                             io::ConnClass kind = io::ConnClass::client);
    io::ConnId dial_client(const std::optional<Certified>& shown = {},
                           io::ConnClass kind = io::ConnClass::client);
    std::set<io::ConnId> paused, closed;  // by n1: it doesn't read from them, or hung up
    std::set<io::ConnId> clogged;         // the other end doesn't read: there is no room to send more
    /// Like a client's frame, but n1 gets no turn for it: it comes with the next one.
    void post_as_client(decltype(io::Event::what) what);
    /// From now on the one client is this one, on a new connection.
    void be_client(const Certified& shown) { client_ = dial_client(shown); }
    io::ConnId client() const { return client_; }
    void deliver(io::ConnId conn, const Slice& frame, bool from_peer);
    /// Frames that went to nobody whom the stage plays by itself.
    std::deque<Sent> others;

private:
    class HandWire;
    std::unique_ptr<Wire> attach(Machine& machine) override;
    template <class Greeting>
    void introduce(const Peer& peer, Greeting& hello) const;
    void pick_up(const Peer& peer, io::ConnId conn);
    void play();
    void play(Peer& peer, const Sent& sent);
    proto::Trailer trailer(const Peer& peer) const;

    std::map<NodeId, Peer> peers_;
    std::unique_ptr<SimStoreMaker> maker_;
    std::unique_ptr<Machine> machine_;
    std::unique_ptr<daemon::Node> node_;
    std::deque<Sent> sent_;
    io::ConnId client_{};
    uint64_t conn_last_ = 0;
    uint32_t stream_ = 0;
};

}  // namespace raftd::sim
