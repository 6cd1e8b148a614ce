// Prints a cluster's records from the beginning and then follows new records as they are committed.
//     tail 127.0.0.1:7203 5        exits after five records
// Any member can serve the tail. If that member fails, the client continues on another member without gaps or
// duplicates.
#include <cstdlib>
#include <iostream>

#include <raftd/client.h>

int main(int argc, char** argv) {
    long remaining = argc == 3 ? std::strtol(argv[2], nullptr, 10) : 0;
    if (remaining <= 0) {
        std::cerr << "usage: tail HOST:PORT COUNT\n";
        return 2;
    }

    try {
        raftd::Client client = raftd::Client::open({.endpoints = {argv[1]}}).value();
        for (const raftd::Record& record : client.tail(raftd::From::first(), {.follow = true})) {
            std::cout << record.lsn << ' ' << record.data << std::endl;
            --remaining;
            if (remaining == 0) break;
        }
    } catch (const raftd::Exception& failure) {
        std::cerr << "tail: " << failure.what() << '\n';
        return failure.error().code == raftd::Errc::bad_input ? 2 : 1;
    }
    return 0;
}
