// `raftctl bench failover` measures how long appends stall when the leader is paused, is killed or transfers
// leadership.
#include <signal.h>

#include <algorithm>
#include <functional>

#include "base/format.h"
#include "base/random.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/connect.h"
#include "cli/cluster/observe.h"
#include "cli/framework/flags.h"
#include "cli/local/launch.h"

namespace raftd::cli {
namespace {

struct BenchFailoverOptions {
    uint32_t silent = 20, kills = 20, transfers = 20;  // repetitions of each scenario
    uint32_t rate = 500;                               // appends per second (open loop)
    ConfirmOptions confirm;
};

constexpr Duration kFailoverQueryTimeout = milliseconds(500);
constexpr int kLoadRecordBytes = 64;

/// Submits appends at a fixed rate (open loop) while the benchmark waits for a condition.
class LoadGenerator {
public:
    LoadGenerator(Client& client, uint32_t rate) : client_(client), admin_(client), interval_{1'000'000'000 / rate} {
        next_due_ = last_ack_ = admin_.now();
    }
    Instant now() const { return admin_.now(); }
    uint64_t next_ticket() const { return ticket_ + 1; }

    /// Generates load until `is_done` returns true. Returns false if `limit` expires first or the command is
    /// interrupted.
    bool run_until(Duration limit, const std::function<bool()>& is_done) {
        Instant end = now() + limit;
        while (!is_done()) {
            if (now() >= end || is_interrupted()) return false;
            poll_once();
        }
        return true;
    }
    void run_for(Duration duration) {
        run_until(duration, [] { return false; });
    }
    /// Restarts the measurement of the longest gap between acknowledgments.
    void reset_longest_gap() { longest_gap_ = {}; }
    Duration longest_gap() const { return longest_gap_; }

    uint64_t committed = 0, refused = 0, unknown = 0;
    uint64_t last_committed_ticket = 0;  // ticket of the newest committed append
    Term term{};                         // term of that append
    Instant last_committed_at{};         // when its acknowledgment arrived

private:
    void poll_once() {
        static const Batch kRecord(std::string(kLoadRecordBytes, 'x'));
        for (; next_due_ <= now(); next_due_ = next_due_ + interval_) {
            const std::optional<Ticket> ticket = client_.submit(kRecord);
            if (!ticket) break;  // the window is full; retry later
            ticket_ = raw(*ticket);
        }
        Duration wait = std::clamp(next_due_ - now(), Duration{}, milliseconds(100));
        const auto results = admin_.poll_receipts(wait);
        Instant received_at = now();
        for (const client::AppendReceipt& result : results) {
            refused += result.outcome == Outcome::refused;
            unknown += result.outcome == Outcome::unknown;
            if (result.outcome != Outcome::committed) continue;
            ++committed;
            last_committed_ticket = result.ticket;
            term = result.term;
            last_committed_at = received_at;
            longest_gap_ = std::max(longest_gap_, received_at - last_ack_);
            last_ack_ = received_at;
        }
    }

    Client& client_;
    client::Admin admin_;
    Duration interval_;
    Instant next_due_, last_ack_;
    Duration longest_gap_{};
    uint64_t ticket_ = 0;
};

class FailoverBench {
public:
    FailoverBench(const Context& context, ClusterConnection& connection, const BenchFailoverOptions& options)
        : context_(context), cluster_(connection.cluster), load_(connection.client, options.rate) {}

    enum class FailureMode : uint8_t { silent, killed, transfer };

    Result<void> prepare() {
        TRY(daemon, find_daemon());
        daemon_ = std::move(daemon);
        TRY(leader, wait_for_healthy_leader());
        election_timeout_ = milliseconds(static_cast<int64_t>(leader.status->election_timeout_ms()));
        return {};
    }
    Duration election_timeout() const { return election_timeout_; }
    const LoadGenerator& load() const { return load_; }

    /// Injects the failure `count` times and returns how long appends stalled each time.
    Result<std::vector<Duration>> measure(FailureMode mode, uint32_t count) {
        std::vector<Duration> gaps;
        while (gaps.size() < count) {
            if (is_interrupted()) return error(Errc::failed, "interrupted");
            TRY(leader, wait_for_healthy_leader());
            // Let a new leader settle, then fail at a random point between two heartbeats.
            load_.run_for(election_timeout_ +
                          Duration{static_cast<int64_t>(random_.below(static_cast<uint64_t>(election_timeout_.ns)))});
            TRY(gap, mode == FailureMode::transfer ? measure_transfer(leader)
                                                   : measure_failure(leader, mode == FailureMode::killed));
            gaps.push_back(gap);
            if (is_progress_enabled(context_)) print_note(context_, fmt::format("{}/{}", gaps.size(), count));
        }
        return gaps;
    }

private:
    Error no_ack_error() const {
        if (is_interrupted()) return error(Errc::failed, "interrupted");
        return error(Errc::unavailable, "no append was acknowledged for 30 election timeouts", "raftctl why");
    }

    Result<MemberView> wait_for_healthy_leader() {
        ClusterView view;
        auto healthy = [&] {
            view = observe(cluster_, kFailoverQueryTimeout);
            return view.is_intact || !check_status_allowed();
        };
        const bool is_healthy = load_.run_until(context_.timeout, healthy);
        TRY_VOID(check_status_allowed());
        if (!is_healthy)
            return error(Errc::degraded, "all members must be up and connected: " + format_summary(view),
                         "raftctl why");
        return *view.leader;
    }

    Result<LocalMember> find_local_leader(const MemberView& leader) const {
        auto members = local_members(cluster_, {leader.name});
        if (!members || running_pid(members->front()) <= 0)
            return error(Errc::bad_input,
                         fmt::format("cannot stop leader {}: it is not running on this machine", leader.name),
                         "use raftctl transfer-leader to move leadership to a member on this machine");
        return members->front();
    }

    /// Pauses or kills the leader. Returns the time from the signal until an append submitted after the
    /// signal is acknowledged.
    Result<Duration> measure_failure(const MemberView& leader, bool should_kill) {
        TRY(member, find_local_leader(leader));
        pid_t pid = running_pid(member);
        uint64_t first = load_.next_ticket();
        Instant failed_at = load_.now();
        ::kill(pid, should_kill ? SIGKILL : SIGSTOP);
        bool is_acked = load_.run_until(election_timeout_ * 30, [&] { return load_.last_committed_ticket >= first; });
        Duration gap = load_.last_committed_at - failed_at;
        if (!should_kill) ::kill(pid, SIGCONT);
        if (should_kill) {
            for (LaunchedProcess& child : launched_) poll_exit(child);  // reap it if it is our child
            load_.run_until(seconds(10), [&] { return running_pid(member) == 0; });
            TRY(restarted, launch(context_, daemon_, member));
            launched_.push_back(std::move(restarted));
        }
        if (!is_acked) return no_ack_error();
        return gap;
    }

    /// Transfers leadership. Returns the longest gap between acknowledgments until the new leader commits an
    /// append.
    Result<Duration> measure_transfer(const MemberView& leader) {
        std::vector<uint64_t> others;
        for (uint64_t id : leader.status->voters())
            if (id != leader.id) others.push_back(id);
        if (others.empty()) return error(Errc::bad_input, "the cluster has no other voter", "raftctl member add");
        pb::Request request;
        request.mutable_transfer_leader()->set_to(others[random_.below(others.size())]);
        Term old_term = load_.term;
        load_.reset_longest_gap();
        MemberResponse reply = std::move(query_each({leader.client}, request, kFailoverQueryTimeout).front());
        if (!reply.response || reply.response->has_error())
            return error(Errc::unavailable,
                         fmt::format("cannot transfer leadership from {}: {}", leader.name,
                                     reply.response ? reply.response->error().message() : reply.failure),
                         "raftctl why");
        if (!load_.run_until(election_timeout_ * 30, [&] { return load_.term > old_term; })) return no_ack_error();
        return load_.longest_gap();
    }

    const Context& context_;
    const LocatedCluster& cluster_;
    LoadGenerator load_;
    Random random_{1};
    std::string daemon_;
    Duration election_timeout_{};
    std::vector<LaunchedProcess> launched_;
};

/// Returns the `fraction` quantile of `values`, or zero if `values` is empty.
Duration duration_quantile(std::vector<Duration> values, double fraction) {
    if (values.empty()) return {};
    std::ranges::sort(values);
    auto rank = static_cast<size_t>(fraction * static_cast<double>(values.size()));
    return values[std::min(rank, values.size() - 1)];
}

double in_election_timeouts(Duration value, Duration timeout) {
    return static_cast<double>(value.ns) / static_cast<double>(std::max<int64_t>(timeout.ns, 1));
}

std::vector<std::string> gap_table_row(const char* name, const std::vector<Duration>& gaps, Duration timeout) {
    std::vector<std::string> row{name, std::to_string(gaps.size())};
    for (double fraction : {0.5, 0.9, 0.99, 1.0})
        row.push_back(fmt::format("{:.2f} T", in_election_timeouts(duration_quantile(gaps, fraction), timeout)));
    return row;
}

Json gaps_to_json(const std::vector<Duration>& gaps, Duration timeout) {
    Json samples = Json::array();
    for (Duration gap : gaps) samples.add(Json::object().add("ms", static_cast<double>(gap.ns) / 1e6));
    Json json = Json::object();
    json.add("count", uint64_t{gaps.size()});
    json.add("p50_t", in_election_timeouts(duration_quantile(gaps, 0.5), timeout))
        .add("p90_t", in_election_timeouts(duration_quantile(gaps, 0.9), timeout));
    json.add("p99_t", in_election_timeouts(duration_quantile(gaps, 0.99), timeout))
        .add("max_t", in_election_timeouts(duration_quantile(gaps, 1), timeout));
    return json.add("each_ms", samples);
}

Result<ExitCode> bench_failover(const Context& context, const BenchFailoverOptions& options) {
    client::SessionOptions session;
    session.window_batches = 1u << 16;
    session.window_bytes = 256u << 20;
    TRY(connection, connect(context, session));
    const std::string loss =
        fmt::format("pause the leader {} times and kill it {} times, while permanently appending {} records per second",
                    options.silent, options.kills, options.rate);
    if (auto exit = confirm(context, connection.cluster, options.confirm, loss)) return *exit;
    FailoverBench bench(context, connection, options);
    TRY_VOID(bench.prepare());
    using FailureMode = FailoverBench::FailureMode;
    std::vector<std::vector<std::string>> rows{{"append stall", "runs", "p50", "p90", "p99", "max"}};
    Json json = Json::object();
    json.add("bench", "failover")
        .add("election_timeout_ms", bench.election_timeout().ns / 1'000'000)
        .add("rate", options.rate);
    struct Scenario {
        FailureMode mode;
        uint32_t times;
        const char *name, *key;
    };
    for (const Scenario& scenario : {Scenario{FailureMode::silent, options.silent, "silent leader", "silent"},
                                     Scenario{FailureMode::killed, options.kills, "killed leader", "killed"},
                                     Scenario{FailureMode::transfer, options.transfers, "transfer", "transfer"}}) {
        auto gaps = bench.measure(scenario.mode, scenario.times);
        if (is_interrupted()) return ExitCode::interrupted;
        if (!gaps) return fail_with_cluster(context, connection, gaps.error());
        if (!gaps->empty()) rows.push_back(gap_table_row(scenario.name, *gaps, bench.election_timeout()));
        json.add(scenario.key, gaps_to_json(*gaps, bench.election_timeout()));
    }
    const LoadGenerator& load = bench.load();
    json.add("committed", load.committed).add("refused", load.refused).add("unknown", load.unknown);
    const std::string header = fmt::format(
        "T is the election timeout ({}); {} appends/s, open loop: {} committed, {} refused, {} unknown\n",
        format_duration(bench.election_timeout()), options.rate, load.committed, load.refused, load.unknown);
    write_stdout(context.output == Output::text ? header + format_table(rows, "lrrrrr") : json.to_line());
    return finish_output(ExitCode::success);
}

}  // namespace

void add_bench_failover(Command& bench) {
    Command& command = bench.add_subcommand(
        {.name = "failover",
         .summary = "measure how long appends stall when a local leader is paused, killed or replaced",
         .examples = "raftctl bench failover --yes\n"
                     "raftctl bench failover --silent 100 --kills 0 --transfers 0"});
    BenchFailoverOptions& options = command.set_handler(bench_failover);
    command.add_number("--silent N", options.silent, "number of times to pause the leader; default 20");
    command.add_number("--kills N", options.kills, "number of times to kill and restart the leader; default 20");
    command.add_number("--transfers N", options.transfers, "number of leadership transfers; default 20");
    command.add_number("--rate N", options.rate, "appends per second; the records stay in the log; default 500",
                       {1, 100000});
    command.add_confirm_flags(options.confirm);
}

}  // namespace raftd::cli
