// kvd is a replicated key-value server on a raftd cluster. Any number of instances can serve the same data.
#include <CLI/CLI.hpp>
#include <csignal>
#include <cstdio>
#include <random>

#include "kv/cluster_file.h"
#include "kv/server.h"

namespace {

volatile sig_atomic_t g_stopping = 0;

void on_stop_signal(int) { g_stopping = 1; }

void install_signal_handlers() {
    struct sigaction action {};
    action.sa_handler = on_stop_signal;  // no SA_RESTART, so the signal interrupts poll()
    sigaction(SIGTERM, &action, nullptr);
    sigaction(SIGINT, &action, nullptr);
}

int fail(const raftd::Error& cause, int exit) {
    std::fprintf(stderr, "kvd: %s\n", cause.message.c_str());
    return exit;
}

int serve(const std::string& listen, const std::set<std::string>& users, kv::ReplicaOptions options) {
    auto server = kv::Server::listen(listen, users);
    if (!server) return fail(server.error(), 2);
    auto client = raftd::Client::open(options.session);
    if (!client) return fail(client.error(), 2);

    std::random_device random;
    kv::Replica replica(std::move(*client), std::move(options), uint64_t{random()} << 32 | random());
    // Keep trying while the cluster is down, so that kvd may start first.
    for (auto loaded = replica.load(); !loaded; loaded = replica.load()) {
        const raftd::Errc code = loaded.error().code;
        fail(loaded.error(), 0);
        if (code != raftd::Errc::unavailable && code != raftd::Errc::unreachable) return 1;
        if (g_stopping) return 0;
    }

    std::printf("kvd: listening on %s, starting from LSN %llu\n", server->address().c_str(),
                static_cast<unsigned long long>(raw(replica.applied()) + 1));
    std::fflush(stdout);
    auto served = server->run(replica, g_stopping);
    return served ? 0 : fail(served.error(), 1);
}

}  // namespace

int main(int argc, char** argv) {
    CLI::App app(
        "A replicated key-value server on a raftd cluster.\n"
        "  kvd --cluster demo --listen 127.0.0.1:7401\n"
        "  kvd --cluster demo --listen 127.0.0.1:7402 --checkpoint-every 1000");

    std::string cluster, listen;
    std::set<std::string> users;
    double timeout = 5;
    kv::ReplicaOptions options;
    app.add_option("--cluster", cluster, "cluster directory, or its cluster.toml")->required();
    app.add_option("--listen", listen, "HOST:PORT to listen on")->required();
    app.add_option("--users", users, "IDs of local users to serve besides root and kvd's own, or * for anyone")
        ->delimiter(',')
        ->check(CLI::NonNegativeNumber | CLI::IsMember({"*"}));
    app.add_option("--checkpoint-every", options.checkpoint_every,
                   "records between checkpoints; 0 disables checkpoints and trimming")
        ->capture_default_str();
    app.add_option("--timeout", timeout, "command timeout in seconds")
        ->check(CLI::Range(0.1, 600.0))
        ->capture_default_str();
    CLI11_PARSE(app, argc, argv);

    auto session = kv::read_cluster(cluster);
    if (!session) return fail(session.error(), 2);
    options.session = std::move(*session);
    options.session.timeout = std::chrono::milliseconds(static_cast<int64_t>(timeout * 1000));

    install_signal_handlers();
    return serve(listen, users, std::move(options));
}
