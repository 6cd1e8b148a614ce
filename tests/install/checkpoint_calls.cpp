// Makes one call of the installed library for checkpoint_test.py, and prints the result.
//     checkpoint_calls HOST:PORT store LSN <DATA | store_file LSN PATH | load | load_file PATH | tail
// A failure has exit code 1, and standard error then starts with the name of the error's code.
#include <iostream>
#include <map>
#include <sstream>

#include <raftd/client.h>

namespace {

void make_call(raftd::Client& client, const std::vector<std::string>& words) {
    if (words[0] == "store") {
        std::ostringstream data;
        data << std::cin.rdbuf();
        std::cout << client.store_checkpoint("app", raftd::Lsn{std::stoull(words[1])}, data.str()).value().size;
    } else if (words[0] == "store_file") {
        std::cout << client.store_checkpoint_file("app", raftd::Lsn{std::stoull(words[1])}, words[2]).value().size;
    } else if (words[0] == "load") {
        if (const auto loaded = client.load_checkpoint("app").value()) std::cout << loaded->upto << ' ' << loaded->data;
    } else if (words[0] == "load_file") {
        if (const auto loaded = client.load_checkpoint_file("app", words[1]).value()) std::cout << loaded->upto;
    } else {
        client.tail(raftd::Lsn{1}).next().value();
    }
}

}  // namespace

int main(int argc, char** argv) {
    using enum raftd::Errc;
    std::map<raftd::Errc, std::string> names = {
        {bad_input, "bad_input"}, {not_found, "not_found"}, {conflict, "conflict"}, {damaged, "damaged"}, {io, "io"}};

    try {
        auto client = raftd::Client::open({.endpoints = {argv[1]}, .timeout = std::chrono::seconds(60)}).value();
        make_call(client, {argv + 2, argv + argc});
    } catch (const raftd::Exception& failure) {
        std::cerr << names[failure.error().code] << ": " << failure.what() << "; " << failure.error().hint << '\n';
        return 1;
    }
    return 0;
}
