// Appends each argument as a record and prints its LSN.
//     append 127.0.0.1:7201 hello world
// An append has one of three outcomes: committed (durable on a majority), refused (not appended) or unknown
// (possibly committed, so call Client::resolve() before appending the record again).
#include <iostream>

#include <raftd/client.h>

int main(int argc, char** argv) {
    if (argc < 3) {
        std::cerr << "usage: append HOST:PORT RECORD...\n";
        return 2;
    }

    auto client = raftd::Client::open({.endpoints = {argv[1]}});  // any member; the client discovers the others
    if (!client) {
        std::cerr << "append: " << client.error().message << '\n';
        return 2;
    }

    for (int i = 2; i < argc; ++i) {
        const raftd::AppendResult result = client->append(argv[i]);
        if (!result) {
            const bool is_refused = result.outcome == raftd::Outcome::refused;
            std::cerr << "append: " << (is_refused ? "refused: " : "unknown: ") << result.error->message << '\n';
            return is_refused ? 4 : 5;
        }
        if (result.first_lsn) std::cout << *result.first_lsn << '\n';
    }
    return 0;
}
