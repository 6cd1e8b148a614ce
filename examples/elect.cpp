// Uses the Raft core on its own: three cores in one process elect a leader. The network, disks and clock are
// simulated in a few lines, without a daemon or threads. raft/README.md describes the caller's
// responsibilities.
#include <cstdio>
#include <deque>
#include <optional>
#include <vector>

#include <raftd/raft.h>

using namespace raftd;

struct Packet {
    NodeId from;
    raft::OutgoingMessage send;
    std::vector<raft::EntryMeta> entries;
};

struct Node {
    NodeId id;
    raft::Core core;
    std::vector<raft::EntryMeta> log;  // without payloads
};

std::deque<Packet> network;
Instant now{0};

std::vector<raft::EntryMeta> entries_to_send(const Node& node, const raft::msg::AppendEntries& append) {
    return {node.log.begin() + static_cast<std::ptrdiff_t>(raw(append.prev.index)),
            node.log.begin() + static_cast<std::ptrdiff_t>(raw(append.last))};
}

// Passes an event to the core, updates the node's log to match, and then processes the core's output.
void step(Node& node, raft::Event event, const std::vector<raft::EntryMeta>& entries) {
    const auto result = node.core.step(event);
    node.log.resize(raw(result.keep_upto));
    for (const auto& entry : entries)
        if (entry.id.index > result.keep_upto && entry.id.index <= result.last) node.log.push_back(entry);

    raft::Output output;
    node.core.collect_output(output);
    // Simulated writes complete immediately, so messages that depend on a write can be sent with the others.
    for (const auto& send : output.send) {
        Packet packet{node.id, send, {}};
        if (const auto* append = std::get_if<raft::msg::AppendEntries>(&send.message))
            packet.entries = entries_to_send(node, *append);
        network.push_back(std::move(packet));
    }

    if (output.write) step(node, {now, raft::ev::Durable{output.write->id}}, {});
    if (output.proposal) {  // a new leader appends a no-op entry
        const std::vector<raft::EntryMeta> noop{{node.core.next_id(), 96, nullptr}};
        step(node, {now, raft::ev::Propose{noop}}, noop);
    }
}

int main() {
    const Configuration members{.current = {{NodeId{1}}, {NodeId{2}}, {NodeId{3}}}, .incoming = {}};
    const std::vector<ConfigEntry> genesis{{Index{0}, members}};
    std::vector<Node> nodes;
    for (const Member& member : members.current) {
        raft::RecoveredState empty{};
        empty.configs = genesis;
        empty.boot = 1;
        nodes.push_back({member.id, raft::Core({}, member.id, empty, 7 * raw(member.id), now), {}});
    }

    const auto leader = [&]() -> const Node* {
        for (const Node& node : nodes)
            if (node.core.role() == raft::Role::leader && node.core.commit() > Index{0}) return &node;
        return nullptr;
    };

    while (leader() == nullptr) {
        if (network.empty()) {  // no messages in flight, so advance the clock to the next deadline
            Instant next = kNever;
            for (const Node& node : nodes) next = std::min(next, node.core.deadline());
            now = std::max(now, next);
            for (Node& node : nodes) step(node, {now, raft::ev::Tick{}}, {});
            continue;
        }

        const Packet packet = std::move(network.front());
        network.pop_front();
        Node& to = nodes[raw(packet.send.to) - 1];
        step(to, {now, raft::ev::Message{packet.from, packet.send.message, packet.entries}}, packet.entries);
    }

    std::printf("leader n%llu (term %llu) after %lld ms\n", static_cast<unsigned long long>(raw(leader()->id)),
                static_cast<unsigned long long>(raw(leader()->core.term())), static_cast<long long>(now.ms()));
    return 0;
}
