#include "tests/unit/daemon/node_harness.h"

#include "base/check.h"
#include "base/features.h"
#include "daemon/peers/handshake.h"
#include "wal/wal.h"

namespace raftd::sim {
namespace {

namespace msg = raft::msg;
constexpr const char* kDataDir = "/data";

io::Opened accepted(io::ConnId conn, io::ConnClass kind, const std::optional<Principal>& principal) {
    return {conn, kind, true, "played", principal, 0, {.is_granted = !principal}};
}

}  // namespace

/// A network that records dials and sent frames in the harness instead of delivering them.
class NodeHarness::FakeNetwork : public NetworkInterface {
public:
    explicit FakeNetwork(NodeHarness& harness) : harness_(harness) {}
    io::ConnId connect(io::ConnClass kind, std::string_view address) override {
        const io::ConnId conn{++harness_.last_conn_};
        harness_.dials.push_back({conn, kind, std::string(address)});
        return conn;
    }
    int listen(io::ConnClass, std::string_view) override { return 0; }
    void send(io::ConnId conn, std::span<const Slice> parts) override {
        SentFrame& frame = partial_frames_[conn];
        for (const Slice& part : parts) {
            if (frame.parts.empty()) {
                frame.conn = conn;
                CHECK_GE(part.size(), proto::kFrameHeaderBytes);
                std::memcpy(&frame.header, part.data(), sizeof frame.header);
                bytes_left_[conn] = frame.header.length;
            }
            frame.parts.push_back(part);
            CHECK_LE(part.size(), bytes_left_[conn]);
            bytes_left_[conn] -= part.size();
            if (bytes_left_[conn] != 0) continue;
            harness_.sent_.push_back(std::move(frame));
            frame = {};
        }
    }
    uint64_t queued_bytes(io::ConnId conn) override {
        return harness_.backpressured.contains(conn) ? kHighWaterBytes : 0;
    }
    uint64_t unacknowledged_bytes(io::ConnId) override { return 0; }
    void pause_reading(io::ConnId conn, bool paused) override {
        if (paused)
            harness_.paused.insert(conn);
        else
            harness_.paused.erase(conn);
    }
    void close(io::ConnId conn) override {
        harness_.closed.insert(conn);
        for (auto& [id, peer] : harness_.peers_)
            if (peer.conn == conn) peer.conn = {}, peer.linked = false;
    }
    void flush() override {}
    void on_resumed() override {}

private:
    NodeHarness& harness_;
    std::map<io::ConnId, SentFrame> partial_frames_;
    std::map<io::ConnId, uint64_t> bytes_left_;
};

Slice NodeHarness::SentFrame::payload() const {
    std::vector<std::byte> bytes;
    for (const Slice& part : parts) bytes.insert(bytes.end(), part.view().begin(), part.view().end());
    return Slice::copy_of(ByteView(bytes).subspan(proto::kFrameHeaderBytes));
}

NodeHarness::NodeHarness(uint32_t members) {
    genesis.cluster_id = {0x57a6e, members};
    genesis.cluster_name = "staged";
    genesis.feature_level = feature_level_max();
    for (uint32_t i = 1; i <= members; ++i) {
        std::string name = "n" + std::to_string(i);
        genesis.members.push_back({NodeId{i}, name, name + ":7001", name + ":7002",
                                   snapshot::genesis_incarnation(genesis.cluster_id, NodeId{i}), false, 0});
        if (i != 1) peers_[NodeId{i}].id = NodeId{i};
    }
    options.settings.name = "n1";
    options.settings.data_dir = kDataDir;
    options.settings.log.segment_bytes = 256u << 10;
    options.settings.log.disk_free_min = 512u << 10;
    options.settings.log.disk_free_reserve = 256u << 10;
    options.first_segment_bytes = 256u << 10;
    options.simulated = true;
    options.black_box = false;
}

NodeHarness::~NodeHarness() {
    node_.reset();
    machine_.reset();
}

std::unique_ptr<NetworkInterface> NodeHarness::attach(Machine&) { return std::make_unique<FakeNetwork>(*this); }

void NodeHarness::start() {
    SimFiles files(storage);
    if (storage.paths().empty()) {
        CHECK(snapshot::create_data_dir(files, kDataDir, genesis, NodeId{1}).has_value());
        wal::Options wal{.dir = std::string(kDataDir) + "/wal",
                         .cluster_id = genesis.cluster_id,
                         .incarnation = genesis.members[0].incarnation,
                         .base = snapshot::genesis_point(genesis),
                         .first_segment_bytes = options.first_segment_bytes,
                         .segment_bytes = options.settings.log.segment_bytes};
        CHECK(wal::create_first_segment(files, wal).has_value());
    }
    node_.reset();
    machine_ = std::make_unique<Machine>(kernel, storage, disk, clock, *this, 1, 5);
    machine_->turn_model.batch_chance = 0;
    store_factory_ = std::make_unique<SimStoreFactory>(store);
    options.store_factory = store_factory_.get();
    bool up = machine_->run([&] {
        auto opened = daemon::Node::open(wrap_world ? wrap_world(*machine_) : machine_->io(), options);
        CHECK(opened.has_value());
        node_ = std::move(*opened);
        CHECK(node_->start().has_value());
    });
    CHECK(up);
    machine_->set_handler(node_.get());
    client_ = connect_client();
    for (auto& [id, peer] : peers_) connect(peer);
    run_for(milliseconds(10));
    // The peers' connections have superseded the first dials, which no test should see as pending or closed.
    superseded_dials = std::erase_if(dials, [this](const Dial& dial) { return closed.erase(dial.conn) != 0; });
}

NodeHarness::FakePeer& NodeHarness::add_peer(uint64_t id) {
    FakePeer& peer = peers_[NodeId{id}];
    peer.id = NodeId{id};
    connect(peer);
    return peer;
}

/// Fills in the identity fields that Hello and HelloAccept share.
template <class Greeting>
void NodeHarness::fill_identity(const FakePeer& peer, Greeting& hello) const {
    hello.mutable_cluster_id()->set_high(genesis.cluster_id.high);
    hello.mutable_cluster_id()->set_low(genesis.cluster_id.low);
    hello.set_node_id(raw(peer.id));
    const Incarnation incarnation =
        peer.incarnation.value_or(snapshot::genesis_incarnation(genesis.cluster_id, peer.id));
    hello.mutable_incarnation()->set_high(incarnation.high);
    hello.mutable_incarnation()->set_low(incarnation.low);
    hello.set_genesis(peer.genesis.value_or(snapshot::genesis_hash(genesis)));
    hello.set_boot(peer.boot.number);
    hello.set_boot_nonce(peer.nonce());
    hello.set_features(feature_level_max());
}

void NodeHarness::open_connection(FakePeer& peer) {
    peer.conn = io::ConnId{++last_conn_};
    peer.linked = false;
    machine_->post({kernel.now(), accepted(peer.conn, io::ConnClass::peer_control, peer.principal)}, Inbox::kPeers);
}

void NodeHarness::connect(FakePeer& peer, const std::string& address) {
    open_connection(peer);
    pb::Hello hello = client_hello();
    fill_identity(peer, hello);
    hello.set_peer(address);
    deliver(peer.conn, message_frame(proto::FrameType::hello, 0, hello), true);
}

io::ConnId NodeHarness::connect_bulk(const FakePeer& peer) {
    const io::ConnId conn{++last_conn_};
    machine_->post({kernel.now(), accepted(conn, io::ConnClass::peer_bulk, peer.principal)}, Inbox::kPeers);
    pb::Hello hello = client_hello();
    fill_identity(peer, hello);
    hello.set_bulk(true);
    deliver(conn, message_frame(proto::FrameType::hello, 0, hello), true);
    return conn;
}

void NodeHarness::complete_dial(const FakePeer& peer, io::ConnId conn) {
    machine_->post({kernel.now(), io::Opened{conn, io::ConnClass::peer_control, false, "played", peer.principal}},
                   Inbox::kPeers);
}

void NodeHarness::refuse_dial(const FakePeer& peer, io::ConnId conn, const pb::HelloReject& reject) {
    complete_dial(peer, conn);
    deliver(conn, message_frame(proto::FrameType::hello_reject, 0, reject), true);
}

void NodeHarness::accept_dial(FakePeer& peer, io::ConnId conn) {
    peer.conn = conn;
    peer.linked = true;
    complete_dial(peer, conn);
    pb::HelloAccept hello;
    fill_identity(peer, hello);
    hello.set_version(proto::kProtocolVersion);
    deliver(conn, message_frame(proto::FrameType::hello_accept, 0, hello), true);
}

void NodeHarness::disconnect(FakePeer& peer) {
    peer.linked = false;
    machine_->post({kernel.now(), io::Closed{std::exchange(peer.conn, {}), io::CloseReason::reset}}, Inbox::kPeers);
}

pb::Request NodeHarness::change_members_request(const std::vector<uint64_t>& voters,
                                                const std::vector<uint64_t>& learners) {
    pb::Request request;
    pb::ChangeMembers& change = *request.mutable_change_members();
    change.set_expected_config_index(raw(node_->core().status().membership.index));
    auto add_target = [&](uint64_t id, bool voter) {
        pb::MemberInfo& info = *change.add_target();
        std::string name = "n" + std::to_string(id);
        Incarnation incarnation = snapshot::genesis_incarnation(genesis.cluster_id, NodeId{id});
        info.set_id(id);
        info.set_name(name);
        info.set_peer(name + ":7001");
        info.set_client(name + ":7002");
        info.set_voter(voter);
        info.mutable_incarnation()->set_high(incarnation.high);
        info.mutable_incarnation()->set_low(incarnation.low);
    };
    for (uint64_t id : voters) add_target(id, true);
    for (uint64_t id : learners) add_target(id, false);
    return request;
}

io::ConnId NodeHarness::open_client_connection(const std::optional<Principal>& principal, io::ConnClass kind) {
    io::ConnId conn{++last_conn_};
    machine_->post({kernel.now(), accepted(conn, kind, principal)}, Inbox::kClients);
    return conn;
}

void NodeHarness::post_as_client(decltype(io::Event::payload) event) {
    machine_->post({kernel.now(), std::move(event)}, Inbox::kClients);
}

io::ConnId NodeHarness::connect_client(const std::optional<Principal>& principal, io::ConnClass kind) {
    const io::ConnId conn = open_client_connection(principal, kind);
    deliver(conn, message_frame(proto::FrameType::hello, 0, client_hello()), false);
    return conn;
}

void NodeHarness::stop() {
    machine_->post({machine_->local_now(), io::Stop{}}, Inbox::kCompletions);
    machine_->process_inbox();
}

void NodeHarness::deliver(io::ConnId conn, const Slice& frame, bool from_peer) {
    proto::FrameHeader header;
    std::memcpy(&header, frame.data(), sizeof header);
    Slice payload = Slice::copy_of(frame.view().subspan(sizeof header));
    machine_->post({kernel.now(), io::Frame{conn, header.type, header.flags, header.stream, payload}},
                   from_peer ? Inbox::kPeers : Inbox::kClients);
    machine_->process_inbox();
}

proto::Trailer NodeHarness::trailer(const FakePeer& peer) const {
    LogPoint claimed = peer.claimed_point.value_or(snapshot::genesis_point(genesis));
    auto wall = raw(machine_->io().clock.wall());
    proto::Trailer trailer = peer.extra_trailer;
    trailer.wall_ms = wall;
    trailer.boot = 1;
    trailer.chain_index = raw(claimed.index);
    trailer.chain = claimed.chain;
    trailer.disk_available_bytes = (peer.trailer_flags & proto::kTrailerDiskFull) != 0 ? 0 : uint64_t{1} << 40;
    trailer.flags = peer.trailer_flags;
    return trailer;
}

void NodeHarness::send_as(FakePeer& peer, const msg::Any& message) {
    deliver(peer.conn, daemon::encode_peer_message(message, 0, 0, trailer(peer)), true);
}

void NodeHarness::send_append_as(FakePeer& peer, const msg::AppendEntries& append, uint32_t count, ByteView entries) {
    Slice head = daemon::encode_peer_message(append, count, entries.size(), {});
    std::vector<std::byte> bytes(head.view().begin(), head.view().end());
    bytes.insert(bytes.end(), entries.begin(), entries.end());
    deliver(peer.conn, Slice::copy_of(bytes), true);
}

void NodeHarness::dispatch_sent() {
    while (!sent_.empty() && !exit_status()) {
        SentFrame sent = std::move(sent_.front());
        sent_.pop_front();
        auto found =
            std::find_if(peers_.begin(), peers_.end(), [&](const auto& item) { return item.second.conn == sent.conn; });
        if (found != peers_.end())
            dispatch_sent(found->second, sent);
        else if (!responses.on_frame(sent.header.type, sent.header.stream, sent.payload().view()))
            unhandled.push_back(std::move(sent));
    }
}

void NodeHarness::dispatch_sent(FakePeer& peer, const SentFrame& sent) {
    peer.received.push_back(sent.type());
    if (sent.type() == proto::FrameType::hello_accept) peer.linked = true;
    auto message = daemon::decode_peer_message({sent.conn, sent.header.type, 0, 0, sent.payload()});
    if (!message || peer.mute) return;
    if (peer.intercept && peer.intercept(peer, sent, *message)) return;
    if (auto* vote = std::get_if<msg::RequestVote>(&message->message)) {
        // A peer that rejects a pre-vote responds with its current term, not the proposed term.
        Term term = vote->pre_vote && !peer.grants_votes ? vote->term - 1 : vote->term;
        return send_as(peer, msg::VoteResponse{term, peer.grants_votes, vote->pre_vote, {}});
    }
    auto* append = std::get_if<msg::AppendEntries>(&message->message);
    if (append == nullptr) return;
    if (append->last <= peer.acks_upto) peer.match = append->last;
    send_as(peer, msg::AppendAck{append->term, peer.match, append->round, false});
}

void NodeHarness::run_for(Duration time) {
    Instant end = kernel.now() + time;
    while (kernel.now() < end && !exit_status()) {
        kernel.run_until(std::min(end, kernel.now() + microseconds(200)));
        dispatch_sent();
    }
}

bool NodeHarness::run_until(const std::function<bool()>& done) {
    Instant end = kernel.now() + seconds(30);
    while (!done() && !exit_status() && kernel.now() < end) run_for(microseconds(200));
    return done();
}

bool NodeHarness::wait_for_leadership() {
    return run_until([&] {
        const raft::Core& core = node_->core();
        return core.role() == raft::Role::leader && node_->state().applied() == core.last();
    });
}

uint32_t NodeHarness::send_append(const AppendDraft& draft) {
    deliver(client_, draft.frame(++stream_), false);
    return stream_;
}

uint32_t NodeHarness::send_request(const pb::Request& request) {
    deliver(client_, message_frame(proto::FrameType::request, ++stream_, request), false);
    return stream_;
}

proto::AppendResponseItem NodeHarness::append_and_wait(const AppendDraft& draft) {
    uint32_t stream = send_append(draft);
    if (!run_until([&] { return responses.appends.contains(stream); }))
        return {stream, proto::AppendCode::unknown, 0, 0, 0};
    return responses.appends[stream];
}

pb::Response NodeHarness::rpc(const pb::Request& request) {
    uint32_t stream = send_request(request);
    run_until([&] { return responses.control.contains(stream); });
    return responses.control[stream];
}

}  // namespace raftd::sim
