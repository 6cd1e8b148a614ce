// Standalone leader election with raftd::raft over UDP. An application starts from the two callbacks at the
// top. Each member keeps its persistent state in one file in DIR. ID is the member's position in the address
// list, starting at 1.
//   election ID DIR HOST:PORT HOST:PORT ...
#include <arpa/inet.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <string>
#include <vector>

#include <raftd/raft.h>

using namespace raftd;
void on_leading(Term term) { std::printf("leading term=%lu\n", raw(term)); }
void on_following(Term term, NodeId leader) { std::printf("following n%lu term=%lu\n", raw(leader), raw(term)); }

/// The persistent state: the current term, the vote and the log. The log contains only each leader's no-op
/// entry, so only the terms of the entries are stored.
struct DurableState {
    HardState hard_state;
    std::vector<uint64_t> terms;
};

void check_or_exit(bool ok, const char* message) {
    if (!ok) {
        std::perror(message);
        std::exit(1);
    }
}
void save(const std::string& dir, const DurableState& disk) {
    std::vector<uint64_t> words{raw(disk.hard_state.term), raw(disk.hard_state.vote)};
    words.insert(words.end(), disk.terms.begin(), disk.terms.end());

    // Replace the file atomically, so that a crash leaves either the old or the new state.
    const std::string path = dir + "/raft", temp_path = path + ".new";
    const int file = open(temp_path.c_str(), O_WRONLY | O_CREAT | O_TRUNC, 0600);
    const int dir_fd = open(dir.c_str(), O_RDONLY);
    const auto size = static_cast<ssize_t>(words.size() * sizeof words[0]);
    check_or_exit(write(file, words.data(), static_cast<size_t>(size)) == size && fsync(file) == 0, "write");
    check_or_exit(rename(temp_path.c_str(), path.c_str()) == 0 && fsync(dir_fd) == 0, "rename");
    close(file);
    close(dir_fd);
}
DurableState load(const std::string& dir) {
    std::vector<uint64_t> words(1u << 20);
    FILE* file = std::fopen((dir + "/raft").c_str(), "r");
    if (file == nullptr) return {};

    words.resize(std::fread(words.data(), sizeof words[0], words.size(), file));
    check_or_exit(std::fclose(file) == 0 && words.size() >= 2, "the state file is corrupt");
    return {{Term{words[0]}, NodeId{words[1]}}, {words.begin() + 2, words.end()}};
}

constexpr ssize_t kMessageWords = (sizeof(raft::msg::Any) + 7) / 8;
struct Elector {
    NodeId id;
    std::string dir;
    std::vector<sockaddr_in> addresses;
    int socket;
    DurableState disk;
    raft::Core core;
    static Instant now() {
        timespec time{};
        clock_gettime(CLOCK_MONOTONIC, &time);
        return Instant{} + seconds(time.tv_sec) + Duration{time.tv_nsec};
    }
    void step(decltype(raft::Event::payload) event, const std::vector<raft::EntryMeta>& entries = {}) {
        const auto result = core.step({now(), std::move(event)});

        disk.terms.resize(std::min<size_t>(disk.terms.size(), raw(result.keep_upto)));
        for (const auto& entry : entries)
            if (entry.id.index > result.keep_upto && entry.id.index <= result.last)
                disk.terms.push_back(raw(entry.id.term));
    }
    /// Processes the core's output (see raft/README.md). Writes are synchronous, so all messages can be sent
    /// immediately afterward.
    void turn() {
        raft::Output output;
        core.collect_output(output);
        if (output.write) {
            disk.hard_state = output.write->hard;
            save(dir, disk);
        }
        for (const raft::OutgoingMessage& outgoing : output.send) send(outgoing);

        const auto& role = output.role;
        if (role && role->is_leader) on_leading(role->term);
        if (role && !role->is_leader && role->leader != NodeId{}) on_following(role->term, role->leader);

        if (output.write) step(raft::ev::Durable{output.write->id});
        if (output.proposal) {
            const std::vector<raft::EntryMeta> noop{{core.next_id(), 96, nullptr}};
            step(raft::ev::Propose{noop}, noop);
        }
        for (const auto& fetch : output.fetch)  // entries have no payload to read
            step(raft::ev::Fetched{fetch.id, fetch.to, fetch.first, core.last(), 96, raft::ev::FetchStatus::ok});
        if (output.write || output.proposal || !output.fetch.empty()) turn();
    }
    /// Sends the message's raw bytes, followed by the terms of its entries. This encoding works only because
    /// all members run the same binary.
    void send(const raft::OutgoingMessage& outgoing) {
        std::vector<uint64_t> words(1 + kMessageWords);
        words[0] = raw(id);
        std::memcpy(&words[1], &outgoing.message, sizeof outgoing.message);
        if (const auto* append = std::get_if<raft::msg::AppendEntries>(&outgoing.message))
            for (Index i = append->prev.index + 1; i <= append->last; ++i) words.push_back(raw(core.term_at(i)));

        const auto* to = reinterpret_cast<const sockaddr*>(&addresses[raw(outgoing.to) - 1]);
        (void)sendto(socket, words.data(), words.size() * 8, 0, to, sizeof addresses[0]);
    }
    void receive() {
        uint64_t words[512] = {};
        const auto size = recv(socket, words, sizeof words, MSG_DONTWAIT) / 8;
        raft::msg::Any message;
        std::memcpy(static_cast<void*>(&message), words + 1, sizeof message);
        const bool is_valid = message.index() < std::variant_size_v<raft::msg::Any>;
        if (!is_valid || size < 1 + kMessageWords) return;
        if (words[0] == 0 || words[0] > addresses.size()) return;  // unknown sender

        std::vector<raft::EntryMeta> entries;
        if (const auto* append = std::get_if<raft::msg::AppendEntries>(&message))
            for (auto i = 1 + kMessageWords; i < size; ++i)
                entries.push_back({{Term{words[i]}, append->prev.index + entries.size() + 1}, 96, nullptr});
        step(raft::ev::Message{NodeId{words[0]}, message, entries}, entries);
    }
};

int main(int argc, char** argv) {
    check_or_exit(argc > 3, "election ID DIR HOST:PORT ...");
    std::setvbuf(stdout, nullptr, _IOLBF, 0);
    const NodeId id{std::strtoull(argv[1], nullptr, 10)};

    std::vector<sockaddr_in> addresses;
    Configuration members;
    for (int i = 3; i < argc; ++i) {
        const std::string text = argv[i], host = text.substr(0, text.find(':'));
        const int port = std::atoi(text.c_str() + host.size() + 1);
        addresses.push_back({AF_INET, htons(static_cast<uint16_t>(port)), {inet_addr(host.c_str())}, {}});
        members.current.push_back({NodeId{addresses.size()}});
    }

    const int udp = socket(AF_INET, SOCK_DGRAM, 0);
    const auto* own_address = reinterpret_cast<const sockaddr*>(&addresses.at(raw(id) - 1));
    check_or_exit(bind(udp, own_address, sizeof addresses[0]) == 0, "bind");

    // Recover the core from the stored state. It takes the log as runs of entries with the same term.
    const DurableState disk = load(argv[2]);
    std::vector<TermRun> runs;
    for (size_t i = 0; i < disk.terms.size(); ++i)
        if (runs.empty() || raw(runs.back().term) != disk.terms[i]) runs.push_back({Term{disk.terms[i]}, Index{i + 1}});
    const std::vector<ConfigEntry> genesis{{Index{0}, members}};
    const raft::RecoveredState restart{disk.hard_state, {}, runs, Index{disk.terms.size()}, genesis, {}, 1, {}};
    const auto seed = static_cast<uint64_t>(getpid());
    Elector elector{id, argv[2], addresses, udp, disk, raft::Core({}, id, restart, seed, Elector::now())};

    for (;;) {
        elector.turn();
        const int64_t wait_ms = (elector.core.deadline() - Elector::now()).ms() + 1;
        pollfd ready{udp, POLLIN, 0};
        poll(&ready, 1, static_cast<int>(std::clamp<int64_t>(wait_ms, 0, 1000)));
        elector.receive();
        elector.step(raft::ev::Tick{});
    }
}
