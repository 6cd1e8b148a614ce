// bench_long_log fills a new member's data directory as if the member had run for a long time (see
// tests/bench/long_log.h) and prints a summary as one line of JSON. Run it without arguments for its usage.
#include <cstdio>
#include <cstdlib>
#include <map>

#include "tests/bench/long_log.h"

int main(int argc, char** argv) {
    raftd::bench::LongLogOptions options;
    std::map<std::string, uint64_t*> numbers{
        {"--records", &options.records},
        {"--record-bytes", &options.record_bytes},
        {"--unstored", &options.unstored_entries},
        {"--batch-records", &options.batch_records},
        {"--producers", &options.producers},
        {"--segment-bytes", &options.segment_bytes},
        {"--archive-records", &options.archive_records},
        {"--topic-interval", &options.topic_interval},
    };
    bool is_valid = argc >= 2 && argc % 2 == 0;
    for (int i = 2; is_valid && i + 1 < argc; i += 2) {
        auto known = numbers.find(argv[i]);
        if (known != numbers.end())
            *known->second = std::strtoull(argv[i + 1], nullptr, 10);
        else if (std::string(argv[i]) == "--archived-fraction")
            options.archived_fraction = std::atof(argv[i + 1]);
        else
            is_valid = false;
    }
    is_valid =
        is_valid && options.batch_records > 0 && options.archived_fraction >= 0 && options.archived_fraction <= 1;
    if (!is_valid) {
        std::fputs(
            "usage: bench_long_log DATA_DIR [--records N] [--record-bytes B] [--batch-records N]\n"
            "       [--archived-fraction F] [--unstored ENTRIES] [--producers N] [--segment-bytes B]\n"
            "       [--archive-records N] [--topic-interval BATCHES]\n",
            stderr);
        return 2;
    }
    auto summary = raftd::bench::make_long_log(argv[1], options);
    if (!summary) return std::fprintf(stderr, "%s\n", summary.error().message.c_str()), 1;
    auto number = [](uint64_t value) { return static_cast<unsigned long long>(value); };
    std::printf(
        "{\"entries\":%llu,\"records\":%llu,\"archives\":%llu,\"archived_records\":%llu,"
        "\"first_ms\":%llu,\"last_ms\":%llu,\"producers\":%llu,\"digest\":\"%016llx\"}\n",
        number(summary->entries), number(summary->records), number(summary->archives),
        number(summary->archived_records), number(summary->first_ms), number(summary->last_ms),
        number(summary->producers), number(summary->digest));
    return 0;
}
