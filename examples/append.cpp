// Appends each argument as a record and prints its LSN.
//     append 127.0.0.1:7201 hello world
// An append has one of three outcomes: committed (durable on a majority), refused (not appended) or unknown
// (possibly committed, so check the log before appending the record again).
#include <cstdio>

#include <raftd/client/client.h>

using namespace raftd;

int main(int argc, char** argv) {
    if (argc < 3) {
        std::fputs("usage: append HOST:PORT RECORD...\n", stderr);
        return 2;
    }  // any member works; the client discovers the others
    client::ClientOptions options;
    options.endpoints = {argv[1]};  // any member; it tells the others' addresses
    auto opened = client::Client::open(options);
    if (!opened) {
        std::fprintf(stderr, "append: %s\n", opened.error().message.c_str());
        return 2;
    }
    client::Client client = std::move(*opened);
    for (int i = 2; i < argc; ++i) {
        const client::AppendResult result = client.append(argv[i]);
        switch (result.outcome) {
            case client::Outcome::committed:
                std::printf("%llu\n", static_cast<unsigned long long>(raw(result.first_lsn)));
                break;
            case client::Outcome::refused:
                std::fprintf(stderr, "append: refused: %s\n", result.error ? result.error->message.c_str() : "");
                return 4;
            case client::Outcome::unknown:
                std::fprintf(stderr, "append: unknown: %s\n", result.error ? result.error->message.c_str() : "");
                return 5;
        }
    }
    return 0;
}
