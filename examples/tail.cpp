// Prints a cluster's records from the beginning and then follows new records as they are committed.
//     tail 127.0.0.1:7203 5        exits after five records
// Any member can serve the tail. If that member fails, the client continues on another member without gaps or
// duplicates.
#include <array>
#include <cstdio>
#include <cstdlib>

#include <raftd/client/client.h>

using namespace raftd;

int main(int argc, char** argv) {
    if (argc != 3) {
        std::fputs("usage: tail HOST:PORT COUNT\n", stderr);
        return 2;
    }
    client::ClientOptions options;
    options.endpoints = {argv[1]};
    auto client = client::Client::open(options);
    if (!client) {
        std::fprintf(stderr, "tail: %s\n", client.error().message.c_str());
        return 2;
    }
    client::TailOptions tail_options;
    tail_options.follow = true;
    client::Tail tail = client->tail(tail_options);
    std::array<client::Record, 64> records;  // record data is valid until the next call to next()
    for (long remaining = std::strtol(argv[2], nullptr, 10); remaining > 0 && !tail.has_ended();) {
        const size_t count = tail.next(records, seconds(1));
        for (size_t i = 0; i < count && remaining > 0; ++i, --remaining) {
            std::printf("%llu ", static_cast<unsigned long long>(raw(records[i].lsn)));
            std::fwrite(records[i].data.data(), 1, records[i].data.size(), stdout);
            std::putchar('\n');
        }
    }
    if (const auto failure = tail.failure()) {
        std::fprintf(stderr, "tail: %s\n", failure->message.c_str());
        return 1;
    }
    return 0;
}
