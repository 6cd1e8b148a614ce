// `raftctl bench` measures the cluster's throughput and latency as seen by one client.
#include <sys/resource.h>

#include <algorithm>
#include <deque>

#include "base/format.h"
#include "base/histogram.h"
#include "base/random.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/connect.h"
#include "cli/cluster/latency_breakdown.h"
#include "cli/framework/flags.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

struct BenchAppendOptions {
    uint32_t record_bytes = 256;      // --size
    uint32_t batch = 1;               // --batch: records per append
    uint32_t in_flight = 1;           // --in-flight: concurrent appends (closed loop)
    uint32_t rate = 0;                // --rate: appends per second (open loop); 0 means closed loop
    Duration duration = seconds(10);  // --duration: excludes the warm-up
    Duration warm_up = seconds(1);    // --warm-up: not measured
    bool no_producer = false;         // --no-producer: disables deduplication
    bool no_batching = false;         // --no-batching: each append is its own entry
    bool yes = false;                 // --yes: run even if the log has records
};

struct BenchTailOptions {
    bool stale = false;
    std::string node;
};

double to_seconds(Duration duration) { return static_cast<double>(duration.ns) / 1e9; }

/// Returns the CPU time that this process has used.
Duration cpu_time() {
    rusage usage{};
    ::getrusage(RUSAGE_SELF, &usage);
    auto us = [](const timeval& time) { return int64_t{time.tv_sec} * 1'000'000 + time.tv_usec; };
    return microseconds(us(usage.ru_utime) + us(usage.ru_stime));
}

/// Returns the batches that the benchmark submits in rotation. They are generated in advance, so that generating them
/// does not affect the measurement. They hold at least 1 MiB of random bytes, unless the records are tiny, because a
/// repetition would make an archive's 256 KiB frames compressible.
std::vector<Batch> generate_batches(const BenchAppendOptions& options) {
    constexpr uint64_t kPoolBytes = 1u << 20;
    std::vector<Batch> batches(kPoolBytes / std::max<uint64_t>(uint64_t{options.record_bytes} * options.batch, 16) + 1);
    Random random(1);
    std::string record(options.record_bytes, '\0');

    for (Batch& batch : batches) {
        while (batch.size() < options.batch) {
            for (char& byte : record) byte = static_cast<char>(random.next());
            batch.add(record);
        }
    }
    return batches;
}

struct BenchStats {
    Histogram<6> latency;
    Histogram<3> client_latency;  // latency minus the time spent in the leader; sampled
    uint64_t committed = 0, refused = 0, unknown = 0;
    Duration time{}, cpu{};
    Duration longest_gap{};  // longest time without an acknowledgment
    std::optional<Error> failure;
};

class AppendBench {
public:
    AppendBench(ClusterConnection& connection, const BenchAppendOptions& options)
        : client_(connection.client),
          admin_(connection.admin),
          options_(options),
          batches_(generate_batches(options)),
          interval_{options.rate == 0 ? 0 : 1'000'000'000 / options.rate} {}

    /// Appends through the warm-up and the measured period, and returns the statistics of the latter. With a rate,
    /// appends follow a schedule (open loop). Without one, they follow the results of earlier appends (closed loop).
    BenchStats run() {
        Instant start = admin_.now();
        next_due_ = start;
        measure_from_ = start + options_.warm_up;
        last_ack_ = measure_from_;
        Instant end = measure_from_ + options_.duration;

        Duration cpu_before = cpu_time();
        bool is_warm = false;
        while (admin_.now() < end && !is_interrupted() && !stats_.failure) {
            // Like the appends, the CPU time of the warm-up does not count.
            if (!is_warm && admin_.now() >= measure_from_) {
                is_warm = true;
                cpu_before = cpu_time();
            }
            if (options_.rate == 0)
                submit_closed_loop();
            else
                submit_open_loop(end);
            collect_results(end);
        }

        stats_.time = std::max(admin_.now() - measure_from_, Duration{});
        stats_.cpu = cpu_time() - cpu_before;
        stats_.longest_gap = std::max(stats_.longest_gap, admin_.now() - last_ack_);

        // Appends still in flight are not measured, but wait for their results before closing the connection.
        is_draining_ = true;
        while (client_.pending_appends() > 0 && !is_interrupted()) on_results(admin_.poll_receipts(milliseconds(100)));
        return std::move(stats_);
    }

private:
    bool submit(Instant sent_at) {
        if (!client_.submit(batches_[next_batch_])) return false;
        next_batch_ = (next_batch_ + 1) % batches_.size();
        send_times_.push_back(sent_at);
        return true;
    }
    void submit_closed_loop() {
        while (client_.pending_appends() < options_.in_flight && submit(admin_.now())) {
        }
    }
    void submit_open_loop(Instant end) {
        // Latency counts from the time at which an append was due, so a stall also shows in the appends that it delays.
        for (Instant now = admin_.now(); next_due_ <= now && next_due_ < end; next_due_ = next_due_ + interval_)
            if (!submit(next_due_)) return;  // the window is full; retry later
    }
    void collect_results(Instant end) {
        // In an open loop, wake up in time for the next append.
        Instant until = options_.rate == 0 ? end : std::min(end, next_due_);
        Duration wait = std::clamp(until - admin_.now(), Duration{}, milliseconds(100));
        on_results(admin_.poll_receipts(wait));
    }

    void on_results(std::span<const client::AppendReceipt> results) {
        Instant now = admin_.now();
        for (const client::AppendReceipt& result : results) {
            // Results arrive in the order of the appends.
            Instant sent_at = send_times_.front();
            send_times_.pop_front();
            if (is_draining_) continue;

            if (result.outcome == Outcome::refused) ++stats_.refused;
            if (result.outcome == Outcome::unknown) ++stats_.unknown;
            // An invalid or denied append ends the run, because all later ones would fail too.
            if (result.error && (result.error->code == Errc::bad_input || result.error->code == Errc::denied))
                stats_.failure = *result.error;

            // Only committed appends that were sent after the warm-up are measured.
            if (result.outcome != Outcome::committed || sent_at < measure_from_) continue;
            ++stats_.committed;
            stats_.latency.add(now - sent_at);
            if (result.leader_latency > Duration{}) stats_.client_latency.add(now - sent_at - result.leader_latency);
            stats_.longest_gap = std::max(stats_.longest_gap, now - last_ack_);
            last_ack_ = now;
        }
    }

    Client& client_;
    client::Admin& admin_;
    const BenchAppendOptions& options_;
    const std::vector<Batch> batches_;
    size_t next_batch_ = 0;
    Duration interval_;
    BenchStats stats_;
    bool is_draining_ = false;
    std::deque<Instant> send_times_;  // one for each pending append, oldest first
    Instant next_due_{}, measure_from_{}, last_ack_{};
};

Json bench_stats_to_json(const BenchStats& stats, const BenchAppendOptions& options) {
    double time = std::max(to_seconds(stats.time), 1e-9), count = static_cast<double>(stats.committed);
    Json json = Json::object();
    json.add("bench", "append").add("mode", options.rate == 0 ? "closed" : "open");
    json.add("size", options.record_bytes).add("batch", options.batch);
    json.add("automatic_batching", !options.no_batching && !options.no_producer);
    json.add("in_flight", null_if_empty(options.rate == 0 ? options.in_flight : 0))
        .add("rate", null_if_empty(options.rate));

    json.add("seconds", to_seconds(stats.time)).add("appends", stats.committed);
    json.add("refused", stats.refused).add("unknown", stats.unknown);
    json.add("appends_per_s", count / time).add("records_per_s", count * options.batch / time);
    json.add("bytes_per_s", count * options.batch * options.record_bytes / time);

    json.add("p50_ms", stats.latency.quantile(0.5).fractional_ms())
        .add("p99_ms", stats.latency.quantile(0.99).fractional_ms());
    json.add("p99_9_ms", stats.latency.quantile(0.999).fractional_ms())
        .add("max_ms", stats.latency.max().fractional_ms());
    json.add("longest_silence_ms", stats.longest_gap.fractional_ms());
    json.add("client_cpu_us_per_append", count == 0 ? 0 : static_cast<double>(stats.cpu.ns) / 1e3 / count);
    return json;
}

std::string format_rate(double per_second) { return std::to_string(static_cast<uint64_t>(per_second)); }

std::string format_bench_stats(const BenchStats& stats, const BenchAppendOptions& options) {
    double time = std::max(to_seconds(stats.time), 1e-9), count = static_cast<double>(stats.committed);
    std::string text = fmt::format("{} appends of {} x {} in {}: {} appends/s, {} records/s\n", stats.committed,
                                   options.batch, format_bytes(options.record_bytes), format_duration(stats.time),
                                   format_rate(count / time), format_rate(count * options.batch / time));
    text += fmt::format("latency  p50 {}  p99 {}  p99.9 {}  max {}\n", format_duration(stats.latency.quantile(0.5)),
                        format_duration(stats.latency.quantile(0.99)), format_duration(stats.latency.quantile(0.999)),
                        format_duration(stats.latency.max()));
    if (stats.refused + stats.unknown > 0)
        text += fmt::format("refused {}  unknown {}\n", stats.refused, stats.unknown);
    return text;
}

/// Benchmark records stay in the log and reach its consumers, so the user must confirm if the log is not empty, in case
/// this is the wrong cluster. Returns what the command must return if the benchmark must not run.
std::optional<Result<Report>> confirm_if_log_in_use(const Context& context, ClusterConnection& connection, bool yes) {
    const auto log = connection.client.retention();
    if (!log) return log.error();
    if (log->next_lsn == log->first_lsn || yes) return std::nullopt;

    const std::string loss = fmt::format("permanently append random records to a log that already has {}",
                                         format_count(log->next_lsn - log->first_lsn, "record"));
    return confirm(context, connection.cluster, {}, loss);
}

Result<Report> bench_append(const Context& context, const BenchAppendOptions& options) {
    if (options.batch == 0 || (options.in_flight == 0 && options.rate == 0))
        return error(Errc::bad_input, "--batch and --in-flight must be at least 1");
    if (uint64_t{options.record_bytes} * options.batch > (1u << 30))  // far above any limit, and slow to generate
        return error(Errc::bad_input, "a batch of --batch records of --size bytes must not exceed 1 GiB");

    // The window is large so that --in-flight or --rate, and not the client, limits the load.
    client::SessionOptions session;
    session.window_batches = std::max(options.in_flight, 1u << 16);
    session.window_bytes = 256u << 20;
    session.exactly_once = !options.no_producer;
    session.automatic_batching = !options.no_batching;

    TRY(connection, connect(context, session));
    if (auto end = confirm_if_log_in_use(context, connection, options.yes)) return *end;

    LatencyBreakdown breakdown(connection.cluster);
    BenchStats stats = AppendBench(connection, options).run();
    if (stats.failure) return *stats.failure;
    breakdown.finish(stats.client_latency);

    Json json = bench_stats_to_json(stats, options);
    breakdown.add_to_json(json);
    Report report(json);
    report.data(format_bench_stats(stats, options) + breakdown.to_text());
    if (is_interrupted()) return report.fail(interrupted_error(), Formats::all);
    return report.set_outcome(stats.committed == 0 ? Errc::unavailable : Errc::ok);
}

Result<Report> bench_tail(const Context& context, const BenchTailOptions& options) {
    TRY(connection, connect(context));
    client::Admin& admin = connection.admin;
    admin.omit_topic_names();
    TailOptions tail_options{.member = client::unless_zero(options.node), .allow_gaps = true};
    if (options.stale) tail_options.max_staleness = std::chrono::milliseconds::max();

    Duration cpu_before = cpu_time();
    Instant start = admin.now();
    Tail tail = connection.client.tail(tail_options);
    uint64_t records = 0, bytes = 0;
    for (;;) {
        const auto record = tail.next(std::chrono::milliseconds(100));
        if (record && *record) {
            bytes += (*record)->data.size();
            ++records;
            // While records keep arriving, check for an interrupt only once in 1024 records.
            if (records % 1024 != 0) continue;
        }
        if (is_interrupted()) return interrupted_error();
        if (tail.has_ended()) break;
    }
    if (auto failure = client::Admin::ending(tail).cause) return *failure;

    double time = std::max(to_seconds(admin.now() - start), 1e-9), cpu = to_seconds(cpu_time() - cpu_before);
    Json json = Json::object();
    json.add("bench", "tail").add("seconds", time).add("records", records).add("bytes", bytes);
    json.add("records_per_s", static_cast<double>(records) / time)
        .add("bytes_per_s", static_cast<double>(bytes) / time);
    json.add("client_cpu_s", cpu);

    std::string text =
        fmt::format("{} records, {} in {}: {} records/s, {}/s\n", records, format_bytes(bytes),
                    format_duration(admin.now() - start), format_rate(static_cast<double>(records) / time),
                    format_bytes(static_cast<uint64_t>(static_cast<double>(bytes) / time)));
    return Report(json).data(text);
}

}  // namespace

void add_bench(Command& raftctl) {
    Command& bench = raftctl.add_subcommand(
        {.name = "bench",
         .arguments = "append|tail",
         .group = "diagnostics",
         .summary = "benchmark the cluster from this client",
         .examples = "raftctl bench append --in-flight 64\nraftctl bench append --rate 1000 -o json"});

    Command& append =
        bench.add_subcommand({.name = "append",
                              .summary = "measure append throughput and latency; the records stay in the log",
                              .examples = "raftctl bench append --in-flight 64\n"
                                          "raftctl bench append --rate 1000 --duration 60s"});

    BenchAppendOptions& options = append.set_handler(bench_append);
    append.add_custom("--size SIZE", "record size, such as 64KiB; default 256", [&options](const std::string& text) {
        const auto bytes = conf::parse_bytes(text);
        if (!bytes || *bytes > UINT32_MAX)
            return fmt::format("`{}` is not a valid size; expected a value such as 4096 or 64KiB", text);
        options.record_bytes = static_cast<uint32_t>(*bytes);
        return std::string();
    });
    append.add_number("--batch N", options.batch, "records per append; default 1", {1, 65536});
    const Flag in_flight =
        append.add_number("--in-flight N", options.in_flight, "number of concurrent appends; default 1", {1, 65536});
    append
        .add_number("--rate N", options.rate,
                    "appends per second (open loop); latency is measured from the scheduled send time", {1, 10000000})
        .excludes(in_flight);

    append.add_duration("--duration DUR", options.duration, "how long to measure; default 10s");
    append.add_duration("--warm-up DUR", options.warm_up, "warm-up time before measuring; default 1s");
    append.add_flag("--no-producer", options.no_producer, "disable deduplication, and with it automatic batching");
    append.add_flag("--no-batching", options.no_batching, "do not combine waiting appends into one batch");
    append.add_flag("--yes", options.yes, "skip confirmation when the log is not empty");

    Command& tail = bench.add_subcommand({.name = "tail",
                                          .summary = "measure throughput by reading the whole log once",
                                          .examples = "raftctl bench tail\nraftctl bench tail --stale --member n2"});
    BenchTailOptions& tail_options = tail.set_handler(bench_tail);
    tail.add_flag("--stale", tail_options.stale, "read the member's local copy without contacting the leader");
    tail.add_string("--member MEMBER", tail_options.node, "read from this member");
}

}  // namespace raftd::cli
