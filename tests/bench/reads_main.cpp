// bench_reads measures random single-record reads of a log that bench_long_log created. It sends the reads
// sequentially through the client library, verifies each record, and prints the latencies in microseconds as
// one line of JSON. Run it without arguments for its usage.
//   --kind get:  reads a random LSN in [first, last].
//   --kind time: reads the first record at or after a random time in [first, last], in milliseconds.
#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <map>
#include <string>
#include <vector>

#include "base/random.h"
#include "client/admin.h"
#include "tests/bench/long_log.h"

namespace raftd::bench {
namespace {

struct ReadOptions {
    std::string address, kind = "get";
    uint64_t first = 1, last = 1, count = 1000, warm_up = 100, record_bytes = 100, seed = 1;
};

int fail(const std::string& message) {
    std::fprintf(stderr, "bench_reads: %s\n", message.c_str());
    return 1;
}

/// Returns an error message, or an empty string if `record` is the expected record.
std::string check_record(const ReadOptions& options, uint64_t value, const Record& record) {
    std::string text(options.record_bytes, '\0');
    fill_record(raw(record.lsn), text.data(), text.size());
    if (record.data != text) return "record " + std::to_string(raw(record.lsn)) + " has wrong data";
    const auto time_ms = static_cast<uint64_t>(record.time.time_since_epoch().count());
    const uint64_t actual = options.kind == "get" ? raw(record.lsn) : time_ms;
    if (actual != value) return "expected " + std::to_string(value) + ", got " + std::to_string(actual);
    return {};
}

int run(const ReadOptions& options) {
    auto reader = Client::open({.endpoints = {options.address}});
    if (!reader) return fail(reader.error().message);
    client::Admin admin(*reader);
    if (auto connected = admin.connect(seconds(10)); !connected) return fail(connected.error().message);
    admin.omit_topic_names();
    Random random(options.seed);
    std::vector<double> latencies_us;
    for (uint64_t i = 0; i < options.warm_up + options.count; ++i) {
        const uint64_t value = options.first + random.below(options.last - options.first + 1);
        const Instant begin = admin.now();
        Tail tail = options.kind == "get" ? reader->tail(From::lsn(value), {.to = Lsn{value}})
                                          : reader->tail(From::time(Timestamp(std::chrono::milliseconds(value))));
        const auto record = tail.next();
        if (!record || !*record) return fail(record ? "no such record" : record.error().message);
        if (i >= options.warm_up) latencies_us.push_back(static_cast<double>((admin.now() - begin).ns) / 1000);
        if (std::string message = check_record(options, value, **record); !message.empty()) return fail(message);
    }
    std::sort(latencies_us.begin(), latencies_us.end());
    auto at = [&](double fraction) {
        return latencies_us[static_cast<size_t>(fraction * static_cast<double>(latencies_us.size() - 1))];
    };
    std::printf("{\"kind\":\"%s\",\"count\":%zu,\"p50_us\":%.0f,\"p90_us\":%.0f,\"p99_us\":%.0f,\"max_us\":%.0f}\n",
                options.kind.c_str(), latencies_us.size(), at(0.5), at(0.9), at(0.99), at(1));
    return 0;
}

}  // namespace
}  // namespace raftd::bench

int main(int argc, char** argv) {
    raftd::bench::ReadOptions options;
    std::map<std::string, uint64_t*> numbers{
        {"--first", &options.first},     {"--last", &options.last},
        {"--count", &options.count},     {"--record-bytes", &options.record_bytes},
        {"--warm-up", &options.warm_up}, {"--seed", &options.seed},
    };
    bool is_valid = argc >= 2 && argc % 2 == 0;
    if (is_valid) options.address = argv[1];
    for (int i = 2; is_valid && i + 1 < argc; i += 2) {
        auto known = numbers.find(argv[i]);
        if (known != numbers.end())
            *known->second = std::strtoull(argv[i + 1], nullptr, 10);
        else if (std::string(argv[i]) == "--kind")
            options.kind = argv[i + 1];
        else
            is_valid = false;
    }
    is_valid = is_valid && (options.kind == "get" || options.kind == "time") && options.first <= options.last &&
               options.count > 0;
    if (!is_valid) {
        std::fputs(
            "usage: bench_reads HOST:PORT --kind get|time --first N --last N [--count N] [--warm-up N]\n"
            "       [--record-bytes B] [--seed N]\n",
            stderr);
        return 2;
    }
    return raftd::bench::run(options);
}
