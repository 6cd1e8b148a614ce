#include "sim/actors/name_rivals.h"

namespace raftd::sim {
namespace {

constexpr uint32_t kFirstRivalHost = 170, kResolverHost = 172, kRaiseHost = 192;
constexpr uint32_t kRivalWindow = 6;
constexpr Duration kRivalAppendGapMax = milliseconds(200), kRivalIdleMax = seconds(2);
constexpr Duration kLookupGapMax = milliseconds(300);

}  // namespace

/// One host, on which one session follows another.
class NameRivals::Writer : public io::Handler, public SimActor {
public:
    Writer(SimContext& context, NameRivals& rivals, uint32_t host)
        : SimActor(context),
          cluster_(rivals.cluster_),
          load_(rivals.load_),
          checker_(rivals.checker_),
          doubts_(rivals.doubts_),
          host_(host),
          random_(context.kernel.random.next()) {
        kernel_.schedule_in(random_below(random_, seconds(2)), actor_, start_session, 0);
    }
    ~Writer() override { delay_frames({}); }

    void fire(uint32_t kind, uint64_t data) override {
        if (kind == start_session) return start();
        if (kind == end_delay) return delay_frames({});
        if (!process_ || data != raw(process_->id)) return;  // the event is for an earlier session

        if (kind == reset_connections) return network_.reset_between(host_, host_);
        process_.reset();
        kernel_.schedule_in(random_below(random_, load_.lifetime), actor_, start_session, 0);
    }

    void handle(io::Event& event) override {
        process_->session->handle(event);
        observe_producer();
    }

    void end_turn(Instant now) override {
        Process& process = *process_;
        process.session->end_turn(now);
        if (process.epoch.first != 0 && now >= process.next_append) {
            submit();
            // A long pause lets the cluster evict the producer.
            process.next_append =
                now + random_below(random_, random_.chance(0.03) ? kRivalIdleMax : kRivalAppendGapMax);
            process.session->end_turn(now);
        }

        observe_producer();
        collect_outcomes();
        if (process.epoch.first != 0) process.machine->io().clock.wake_at(process.next_append);
    }

private:
    enum Kind : uint32_t { start_session, kill_session, end_delay, reset_connections };
    using State = client::Producer::State;
    struct Process {
        NameChecker::SessionId id{};
        std::unique_ptr<Machine> machine{};
        std::unique_ptr<client::Session> session{};  // uses `machine`
        State state = State::unopened;               // as last observed
        NameChecker::EpochId epoch{};
        uint64_t next_line = 0;
        Instant next_append{};
        std::deque<InputLines> window{};
    };
    /// The mean delays of the frames to and from the members.
    struct Delays {
        Duration requests{}, responses{};
    };

    void start() {
        client::SessionOptions options;
        options.endpoints = cluster_.committed_addresses();
        options.timeout = load_.timeout;
        options.producer = NameChecker::kName;
        options.stop_on_failure = load_.resumes;
        options.automatic_batching = random_.chance(0.3);
        options.seed = random_.next();

        Process& process = process_.emplace(Process{});
        process.id = checker_.add_session();
        process.machine = std::make_unique<Machine>(kernel_, storage_, disk_, clock_, network_, host_, random_.next());
        io::World& io = process.machine->io();
        process.session = std::make_unique<client::Session>(io.network, io.clock, options);
        process.session->require_producer();
        process.machine->set_handler(this);

        io.clock.wake_at(io.clock.now());
        kernel_.schedule_in(random_below(random_, load_.lifetime * 2), actor_, kill_session, raw(process.id));
    }

    /// Reports a new epoch and the end of the session to the checker.
    void observe_producer() {
        Process& process = *process_;
        const client::Producer& producer = process.session->appender().producer();
        const NameChecker::EpochId epoch{producer.id(), producer.epoch()};
        if (producer.is_open() && epoch != process.epoch) {
            checker_.on_opened(process.id, epoch);
            if (process.epoch.first == 0) process.next_line = producer.info().records;
            process.epoch = epoch;
        }

        if (producer.state() == process.state) return;
        process.state = producer.state();
        if (process.state == State::fenced) checker_.on_fenced(process.id);
        if (process.state == State::opening && random_.chance(0.5)) disturb();
    }

    /// Submits the next lines. Their number depends only on the first line, so that both processes send equal batches.
    void submit() {
        Process& process = *process_;
        if (process.window.size() >= kRivalWindow) return;

        Random shape(process.next_line);
        const bool is_atomic = shape.chance(load_.atomic_share);
        InputLines lines{process.next_line, 0};
        std::vector<client::EncodedBatch> parts;
        while (parts.size() < (is_atomic ? 2u : 1u)) {
            std::vector<std::string> records(shape.between(1, 2));
            std::vector<ByteView> views;
            for (std::string& record : records) {
                record = NameChecker::record_of(lines.end());
                views.push_back(as_bytes(record));
                ++lines.count;
            }
            parts.push_back(client::EncodedBatch::encode(views));
        }

        // A condition on a later LSN fails now, but a delayed attempt may meet it.
        const Lsn expected = cluster_.checker().committed_lsn_end() + (random_.chance(0.3) ? random_.below(4) : 0);
        const bool is_conditional = random_.chance(load_.condition_share);
        client::EncodedBatch batch = client::EncodedBatch::join(parts, is_conditional ? expected : Lsn{}).value();
        if (process.session->submit(std::move(batch)) == 0) return;

        process.window.push_back(lines);
        process.next_line = lines.end();
        if (random_.chance(is_conditional ? 0.4 : 0.12)) disturb();
    }

    void collect_outcomes() {
        Process& process = *process_;
        for (client::AppendReceipt receipt; process.session->take_result(receipt); process.window.pop_front()) {
            checker_.on_outcome(process.id, process.window.front(), receipt);
            if (receipt.outcome == Outcome::unknown) doubts_.push_back({process.id, process.window.front(), receipt});
        }
    }

    /// Delays the frames of this turn, or the responses to them. A short fault affects only the current connection, so
    /// that a retry on a new one overtakes its frames. A long fault makes the session time out.
    void disturb() {
        const bool is_short = random_.chance(0.6);
        const Duration delay = random_below(random_, load_.timeout * 2);
        delay_frames(random_.chance(0.5) ? Delays{.requests = delay} : Delays{.responses = delay});
        kernel_.schedule_in(is_short ? milliseconds(15) : random_below(random_, load_.timeout * 2), actor_, end_delay,
                            0);
        if (random_.chance(0.4)) kernel_.schedule_in(milliseconds(20), actor_, reset_connections, raw(process_->id));
    }

    void delay_frames(const Delays& delays) {
        for (const uint32_t member : cluster_.machines()) {
            network_.slow_link(host_, member, delays.requests);
            network_.slow_link(member, host_, delays.responses);
        }
    }

    Cluster& cluster_;
    const RivalLoad& load_;
    NameChecker& checker_;
    std::deque<NameChecker::Doubt>& doubts_;
    uint32_t host_;
    Random random_;
    SimStorage storage_;
    DiskModel disk_;
    ClockModel clock_;
    std::optional<Process> process_;
};

NameRivals::NameRivals(SimContext& context, Cluster& cluster, const ClusterOptions& options, const RivalLoad& load)
    : SimActor(context),
      cluster_(cluster),
      load_(load),
      checker_(cluster.checker(), context.coverage,
               {.feature_level = options.feature_level,
                .resumes = load.resumes,
                .may_forget_names = options.state.evicted_max < state::StateLimits{}.evicted_max}),
      random_(context.kernel.random.next()),
      operator_(context.kernel, context.network, kRaiseHost),
      resolver_(context.kernel, context.network, kResolverHost) {
    for (uint32_t i = 0; i < 2; ++i) writers_.push_back(std::make_unique<Writer>(context, *this, kFirstRivalHost + i));
    if (load.raise_after) kernel_.schedule_in(*load.raise_after, actor_, raise_level, 0);
    resolver_.restart(cluster.committed_addresses());
    kernel_.schedule_in(kLookupGapMax, actor_, poll_lookup, 0);
}

NameRivals::~NameRivals() = default;

void NameRivals::stop() { writers_.clear(); }

void NameRivals::fire(uint32_t kind, uint64_t) {
    if (kind == raise_level) return request_raise();
    if (writers_.empty()) return;

    if (asked_ == nullptr)
        start_lookup();
    else if (const auto response = resolver_.session().leader_call().take_response())
        finish_lookup(*response);
    kernel_.schedule_in(random_below(random_, kLookupGapMax), actor_, poll_lookup, 0);
}

/// Asks about the latest or any unknown append. Some lookups reopen the producer, which makes the answer final.
void NameRivals::start_lookup() {
    if (doubts_.empty()) return;
    asked_ = random_.chance(0.4) ? &doubts_.back() : &doubts_[random_.below(doubts_.size())];
    const client::AppendReceipt& sent = asked_->receipt;

    const bool reopens = random_.chance(0.15);
    if (reopens) checker_.on_fencing(asked_->session);
    resolver_.session().leader_call().start(
        reopens ? client::open_producer_request({}, sent.producer, sent.epoch)
                : client::query_producer_request({}, sent.producer, sent.sequence, 0, sent.epoch));
}

void NameRivals::finish_lookup(const client::LeaderResponse& response) {
    NameChecker::Doubt& doubt = *std::exchange(asked_, nullptr);
    if (response.error) return;
    checker_.on_resolved(doubt, client::resolve_sequence(response, doubt.receipt.sequence, doubt.receipt.epoch));
}

/// Asks for the raise until it is committed. The leader refuses it while a member is unreachable.
void NameRivals::request_raise() {
    checker_.catch_up();
    if (checker_.feature_level() == feature_level_max()) return coverage_.hit(CoveragePoint::name_level_raised);
    if (writers_.empty()) return;

    pb::Request request;
    request.mutable_raise_feature();
    operator_.restart(cluster_.committed_addresses());
    operator_.send(request);
    kernel_.schedule_in(seconds(1), actor_, raise_level, 0);
}

}  // namespace raftd::sim
