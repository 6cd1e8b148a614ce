// The in-memory log and producer table of FakeCluster (tests/support/fake_cluster.h).
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/entry.h"
#include "proto/client.h"

namespace raftd::fakes {

struct FakeProducer {
    uint64_t id = 0;
    uint32_t epoch = 1;
    uint64_t last = 0, records = 0;
    std::string name;
    std::map<uint64_t, EntryHeader> batches;  // by sequence
    uint32_t holder = 1;
    std::map<uint32_t, uint64_t> epoch_ends{};
};

struct FakeLog {
    std::map<uint64_t, FakeProducer> producers;
    std::vector<std::vector<std::byte>> entries;
    bool keeps_epochs = true;                  // as at feature level 6
    std::vector<LogPoint> points{LogPoint{}};  // points[i] is the point after entry i
    const LogPoint& end() const { return points.back(); }
    /// Appends one entry and returns its final header.
    EntryHeader add(const EntryHeader& draft, ByteView body, Term term = Term{1});
    void add_text(const std::vector<std::string>& records, Term term = Term{1});
    void add_noop(Term term);
    /// Returns true if the batch has no producer, or has its producer's current epoch and next sequence
    /// number.
    bool is_next_in_sequence(const EntryHeader& draft) const;
    /// Handles a sequenced batch like a leader. Returns `committed` if the batch was appended. Sets `header`
    /// if the log contains a batch with this sequence number. Sets `value` to the producer's epoch if the
    /// batch is fenced, and otherwise to the previous last sequence number.
    proto::AppendCode add_sequenced(const EntryHeader& draft, ByteView body, EntryHeader& header, uint64_t& value);
    /// Creates the producer or increments its epoch. Returns nullptr if `id` is nonzero and unknown.
    FakeProducer* open_producer(const std::string& name, uint64_t id, uint32_t holder = 0);
    FakeProducer* find_producer(const std::string& name, uint64_t id);
    std::vector<std::string> records() const;
};

}  // namespace raftd::fakes
