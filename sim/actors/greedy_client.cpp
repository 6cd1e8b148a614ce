#include "sim/actors/greedy_client.h"

#include "base/format.h"
#include "client/session/leader_call.h"
#include "proto/client.h"
#include "proto/control.pb.h"

namespace raftd::sim {
namespace {

/// A member reads up to 64 open requests from a connection.
constexpr uint32_t kGreedyConnections = 8, kQueriesPerConnection = 60;
/// Without TLS, each greedy connection is a client and gets one turn first. The rest allows for three of the member's
/// turns of 16 queries, because frames are observed only at the end of a turn and in the order of their connections.
constexpr uint64_t kServedFirstMax = kGreedyConnections + 3 * 16;
constexpr Duration kConnectTime = milliseconds(20), kBurstTime = milliseconds(200), kLeaderPoll = milliseconds(500);
/// The modest query follows the flood closely, so that it is confirmed while most of the flood is still queued.
constexpr Duration kProbeDelay = microseconds(200);

bool is_successful_response(ByteView payload) {
    pb::Response response;
    const ByteView message = proto::extract_message(payload);
    return response.ParseFromArray(message.data(), static_cast<int>(message.size())) && !response.has_error();
}

}  // namespace

/// A process that sends frames without waiting for responses, and ignores what it receives.
class GreedyClient::Process : io::Handler {
public:
    Process(Kernel& kernel, SimNetwork& network, uint32_t host, uint64_t seed)
        : machine_(kernel, storage_, disk_, clock_, network, host, seed) {
        machine_.set_handler(this);
    }

    void connect(const std::string& address, uint32_t connections) {
        machine_.run([&] {
            for (uint32_t i = 0; i < connections; ++i) machine_.io().network.connect(io::ConnClass::client, address);
        });
    }
    /// Sends `queries` queries and then opens `tail` on each open connection. Returns the total number of queries.
    uint64_t send(uint32_t queries, const proto::TailOpen& tail) {
        pb::Request request;
        request.mutable_cursors()->set_name("absent");
        const std::string query = request.SerializeAsString();
        std::vector<Slice> frames;
        for (uint32_t stream = 1; stream <= queries; ++stream)
            frames.push_back(client::make_request_frame(stream, query));
        frames.push_back(proto::make_frame(proto::FrameType::tail_open, queries + 1, proto::fixed_bytes(tail)));

        machine_.run([&] {
            for (const io::ConnId conn : open_)
                for (const Slice& frame : frames) machine_.io().network.send(conn, {&frame, 1});
        });
        return queries * open_.size();
    }

private:
    void handle(io::Event& event) override {
        if (const auto* closed = std::get_if<io::Closed>(&event.payload)) open_.erase(closed->conn);
        const auto* opened = std::get_if<io::Opened>(&event.payload);
        if (opened == nullptr) return;

        pb::Hello hello;
        hello.set_magic(0x52414654);
        hello.set_version_min(proto::kProtocolVersion);
        hello.set_version_max(proto::kProtocolVersion);
        const Slice frame = proto::make_message_frame(proto::FrameType::hello, 0, as_bytes(hello.SerializeAsString()));
        machine_.io().network.send(opened->conn, {&frame, 1});
        open_.insert(opened->conn);
    }
    void end_turn(Instant) override {}

    SimStorage storage_;
    DiskModel disk_;
    ClockModel clock_;
    Machine machine_;
    std::set<io::ConnId> open_;
};

GreedyClient::GreedyClient(SimContext& context, Cluster& cluster, uint32_t first_host, uint32_t bursts, Duration length)
    : SimActor(context),
      cluster_(cluster),
      greedy_host_(first_host),
      modest_host_(first_host + 1),
      random_(context.kernel.random.next()) {
    cluster_.checker().on_member_sent = std::bind_front(&GreedyClient::on_member_sent, this);
    for (uint32_t i = 0; i < bursts; ++i)
        kernel_.schedule_in(random_below(random_, length + kConnectTime), actor_, connect, 0);
}

GreedyClient::~GreedyClient() { cluster_.checker().on_member_sent = nullptr; }

void GreedyClient::fire(uint32_t kind, uint64_t) {
    constexpr uint32_t kSize = sizeof(proto::TailOpen);
    constexpr uint64_t kCreditBytes = 4096;
    switch (kind) {
        case connect: return start_burst();
        case flood:
            burst_.unanswered =
                greedy_->send(kQueriesPerConnection, {kSize, 0, proto::TailFrom::first, 0, 0, 0, kCreditBytes});
            break;
        case probe:
            modest_->send(1, {kSize, proto::kTailLinearizable, proto::TailFrom::end, 0, 0, 0, kCreditBytes});
            break;
        case disconnect:
            greedy_.reset();
            modest_.reset();
            burst_ = {};
            break;
    }
}

void GreedyClient::start_burst() {
    const uint32_t leader = cluster_.checker().leader();
    if (leader == 0 || greedy_) return kernel_.schedule_in(kLeaderPoll, actor_, connect, 0);

    trace_.print(kernel_.now(), "greedy", fmt::format("floods n{}", leader));
    burst_ = {.member = leader};

    greedy_ = std::make_unique<Process>(kernel_, network_, greedy_host_, random_.next());
    modest_ = std::make_unique<Process>(kernel_, network_, modest_host_, random_.next());
    greedy_->connect(cluster_.client_address(leader), kGreedyConnections);
    modest_->connect(cluster_.client_address(leader), 1);

    kernel_.schedule_in(kConnectTime, actor_, flood, 0);
    kernel_.schedule_in(kConnectTime + kProbeDelay, actor_, probe, 0);
    kernel_.schedule_in(kBurstTime, actor_, disconnect, 0);
}

// A faulty network may close the modest client's connection, so only a response that is actually sent can be late.
void GreedyClient::on_member_sent(uint32_t member, uint32_t to, proto::FrameType type, ByteView payload) {
    if (member != burst_.member || (to != greedy_host_ && to != modest_host_)) return;
    const daemon::Node* node = cluster_.node(member);
    if (node == nullptr) return;

    // The first frame of the tail shows that the modest query has been confirmed.
    if (to == modest_host_ && type == proto::FrameType::tail_data && !burst_.ready_at)
        burst_.ready_at = node->core().commit();

    if (type != proto::FrameType::response || !is_successful_response(payload)) return;
    if (to == greedy_host_) {
        if (burst_.unanswered != 0) --burst_.unanswered;
        if (burst_.ready_at && node->state().applied() >= *burst_.ready_at) ++burst_.served_first;
        return;
    }

    if (burst_.served_first > kServedFirstMax)
        throw Violation(FailureKind::liveness,
                        fmt::format("n{} answered {} queries of a greedy client while another client's query was ready",
                                    member, burst_.served_first));
    coverage_.hit(CoveragePoint::greedy_overtaken, burst_.unanswered > kServedFirstMax);
}

}  // namespace raftd::sim
