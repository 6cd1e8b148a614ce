// A member in the model: a real Raft core with the log, disk and deferred messages that its caller would
// maintain. Machine is a value type. After each step, its timers and counters are normalized so that
// equivalent states compare equal: every peer was just heard from, and any timer may fire next.
#pragma once

#include <array>
#include <optional>
#include <stdexcept>
#include <string>
#include <vector>

#include "raftd/raft.h"

namespace raftd::raft::model {

struct Violation : std::runtime_error {
    using std::runtime_error::runtime_error;
};

/// A log entry. `creator` and `boot` replace the payload and identify the process that created the entry.
struct Entry {
    EntryId id;
    NodeId creator{};
    uint64_t boot = 0;
    std::optional<Configuration> members;
    bool operator==(const Entry&) const = default;
};

/// Returns a log of `count` entries of term 1.
std::vector<Entry> first_entries(uint64_t count);

struct SentMessage {
    NodeId from, to;
    msg::Any message;
    std::vector<Entry> entries;
};

/// Maps each member ID, used as the index, to its replacement.
using Permutation = std::array<NodeId, 8>;
Configuration permuted(const Configuration& members, const Permutation& permutation);
Entry permuted(Entry entry, const Permutation& permutation);
SentMessage permuted(SentMessage sent, const Permutation& permutation);

/// Two checksums with different seeds.
struct Fingerprint {
    uint64_t high, low;
    bool operator==(const Fingerprint&) const = default;
};
struct FingerprintHash {
    size_t operator()(const Fingerprint& key) const { return key.low; }
};
Fingerprint fingerprint_of(const SentMessage& sent);
Fingerprint fingerprint_of(const std::vector<Entry>& entries, const std::vector<uint64_t>& extra_words);

struct MachineConfig {
    Options options;
    Configuration genesis;
    bool slow_disk = false;                 // if true, writes stay volatile until a separate sync action
    std::vector<uint64_t> initial_entries;  // the length of each member's log at the start; empty if all logs are empty
};

class Machine {
public:
    Machine(NodeId id, const MachineConfig& config);

    bool is_up() const { return core_.has_value(); }
    bool has_pending_writes() const { return !writes_.empty(); }
    NodeId id() const { return id_; }
    const Core& core() const { return *core_; }
    const std::vector<Entry>& log() const { return is_up() ? log_ : durable_; }
    const std::vector<Entry>& durable() const { return durable_; }
    Term durable_term() const { return hard_.term; }
    bool has_durable(const Entry& entry) const;

    void start(std::vector<SentMessage>& out);
    void crash();
    void tick(std::vector<SentMessage>& out);
    void deliver(const SentMessage& sent, std::vector<SentMessage>& out);
    void propose(std::vector<SentMessage>& out);
    void propose_membership(const Configuration& target, std::vector<SentMessage>& out);
    /// Makes the oldest pending write durable and notifies the core.
    void sync(std::vector<SentMessage>& out);

    Fingerprint fingerprint() const;
    Machine permuted(const Permutation& permutation) const;

private:
    struct Write {
        WriteId id;
        HardState hard;
        Index keep;
        std::vector<Entry> entries;
    };

    void step(decltype(Event::payload) event, const std::vector<Entry>& entries);
    void turn(std::vector<SentMessage>& out);
    void perform(const Output& output, std::vector<SentMessage>& out);
    void send(const OutgoingMessage& send, std::vector<SentMessage>& out) const;
    void persist_oldest_write();
    void normalize();
    void check() const;

    NodeId id_;
    MachineConfig config_;
    std::optional<Core> core_;
    uint64_t boot_ = 0;
    HardState hard_;
    std::vector<Entry> durable_, log_;
    std::vector<Write> writes_;
    std::vector<OutgoingMessage> parked_;
};

}  // namespace raftd::raft::model
