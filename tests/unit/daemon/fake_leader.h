// A fake leader that replicates a scripted log to the real member of a NodeHarness.
#pragma once

#include <string>
#include <vector>

#include "daemon/log/log_buffer.h"
#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {

/// An in-memory log that the test writes.
struct ScriptedLog {
    daemon::LogBuffer buffer;
    explicit ScriptedLog(const LogPoint& base) : buffer(base) {}
    void append(const std::string& text, Term term) {
        AppendDraft draft = AppendDraft::of({text});
        buffer.append(draft.header, draft.body, term, LogTime{1'700'000'000'000});
    }
    Index last() const { return buffer.last(); }
    EntryId id(Index index) const { return buffer.point_at(index)->id(); }
    std::vector<std::byte> bytes(Index first, Index upto) const {
        std::vector<Slice> slices;
        buffer.slices(first, upto, slices);
        std::vector<std::byte> all;
        for (const Slice& slice : slices) all.insert(all.end(), slice.view().begin(), slice.view().end());
        return all;
    }
};

/// Acts as member 2, the leader of `term`. No peer votes for n1.
struct FakeLeader {
    NodeHarness& harness;
    Term term{5};
    ScriptedLog log{snapshot::genesis_point(harness.genesis)};
    uint64_t round = 0;
    Index commit{};                         // the commit index to send
    std::vector<raft::msg::Any> responses;  // n1's messages since the last send
    std::optional<proto::Trailer> trailer;  // the latest trailer in `responses`

    explicit FakeLeader(NodeHarness& the_harness) : harness(the_harness) {
        harness.peer(2).grants_votes = harness.peer(3).grants_votes = false;
        harness.peer(2).intercept = [this](NodeHarness::FakePeer&, const NodeHarness::SentFrame&,
                                           const daemon::PeerMessage& message) {
            responses.push_back(message.message);
            if (message.trailer) trailer = message.trailer;
            return std::holds_alternative<raft::msg::AppendEntries>(message.message);
        };
    }
    /// Sends entries [first, upto] of `from`. If `upto` is `first - 1`, sends a heartbeat with that previous
    /// entry.
    void send(const ScriptedLog& from, Index first, Index upto) {
        std::vector<std::byte> bytes;
        if (upto >= first) bytes = from.bytes(first, upto);
        send_bytes(from.id(first - 1), upto, bytes);
    }
    void send(Index first, Index upto) { send(log, first, upto); }
    void send_bytes(EntryId prev, Index upto, ByteView bytes) {
        responses.clear();
        trailer.reset();
        auto count = static_cast<uint32_t>(upto - prev.index);
        harness.send_append_as(harness.peer(2), {term, prev, upto, commit, ++round}, count, bytes);
        harness.run_for(milliseconds(20));
    }
    template <class Message>
    const Message* last_response() const {
        for (auto at = responses.rbegin(); at != responses.rend(); ++at)
            if (auto* found = std::get_if<Message>(&*at)) return found;
        return nullptr;
    }
    bool has_acked(Index upto) const {
        auto* ok = last_response<raft::msg::AppendAck>();
        return ok != nullptr && ok->match >= upto;
    }
};

}  // namespace raftd::sim
