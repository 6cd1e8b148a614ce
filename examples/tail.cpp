// Prints the first records of a cluster, then goes on with new ones as they commit.
//     tail 127.0.0.1:7203 5        ends after five records
// From any member; when it goes away, the next one continues without gap or repeat.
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
    std::array<client::Record, 64> records;  // their bytes are valid until the next call of next()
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
