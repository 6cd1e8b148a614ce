// Checks the ID and the key conditions of appends on the leader (P17, docs/internals/design.md#key-conditions).
//   1. start() watches the keys (daemon/requests/key_watcher.h).
//   2. Once the watch's barrier and an entry of this term are applied, a lookup searches the key index. It also reads
//      the record of an ID, and a record that compaction may have removed.
//   3. When the append's turn has come, check_id() and check_keys() decide without waiting. They combine the lookup,
//      the watch and the current floors. Whatever is not certain refuses the append.
// Loop thread only. daemon/requests/append_service.h is the only user.
#pragma once

#include <memory>
#include <optional>

#include "daemon/clients/clients.h"
#include "daemon/requests/key_checks.h"

namespace raftd::daemon {

/// Runs the lookups of appends, for which the clients take turns, and decides their checks.
///
/// Invariant, which check_invariants() verifies after each turn: a lookup waits only for its barrier, for a read, or
/// for a turn that is due.
class KeyChecker final : public Component {
public:
    /// Limits the searches of files in flight, which share a thread with the reads for replication.
    static constexpr size_t kReadsMax = 64;
    /// Limits the reads of records in flight. Each returns an entire batch, and all of them can end in the same turn.
    static constexpr size_t kRecordReadsMax = 8;
    /// Limit the searches that start, and the bytes of buffered entries that are decoded, before other work gets a
    /// turn. A tiny append can refer to the largest batch, so the size of the requests does not limit this work.
    static constexpr uint64_t kTurnSearchesMax = 256, kTurnBytesMax = 1u << 20;

    KeyChecker(Context& context, const Replica& replica, const state::State& state, LogReader& reader, KeyIndex& index,
               TopicService& topics);

    const KeyIndex& index() const { return index_; }
    /// Queues the lookups of `append`. They end when KeyChecks::running_lookups is 0, or when `append` is destroyed.
    /// Requires that this member is the leader.
    void start(const ClientConn& conn, const std::shared_ptr<KeyChecks>& append);
    /// Returns true if the last lookup of an append has ended since the previous call.
    bool take_progress() { return std::exchange(has_progress_, false); }

    /// Checks the format, the permissions, the ID and that the topics of the checks exist. Returns the response if
    /// `append` must not be appended. Requires leadership and kKeyIndexLevel.
    std::optional<AppendRefusal> check_id(const Permissions& permissions, const KeyChecks& append);
    /// Checks the key conditions. Requires that check_id() has just accepted `append`.
    std::optional<AppendRefusal> check_keys(const KeyChecks& append);

    void begin_turn() override { start_lookups(); }
    void end_turn() override;
    Instant deadline() const override { return has_progress_ || has_more_work_ ? context_.now : kNever; }
    void on_client_closed(const ClientConn& conn) override;
    bool check_invariants() const override;

private:
    /// Refers to one check. It does not keep the append alive, because a job can outlive this object.
    struct Lookup {
        std::weak_ptr<KeyChecks> append;
        size_t number = 0;
        io::ConnId conn{};
    };
    /// The newest live record of a key at the end of the log, or why it is not known. For an ID, it is the oldest one,
    /// because a writer that copies a record's headers also copies its ID.
    struct Found {
        std::optional<snapshot::KeyRow> row{};
        std::optional<AppendRefusal> refusal{};
    };

    void start_lookups();
    bool is_ready(const Lookup& lookup) const;
    void search(const Lookup& lookup, std::vector<KeyIndex::Query>& file_queries);
    void on_searched(const Lookup& lookup, const KeyMatches& matches);
    void read_record(const Lookup& lookup);
    void on_read(const Lookup& lookup, const wal::ReadResult& result, bool is_in_kept_files);
    KeyCheck::Lookup accept_record(KeyCheck& check, ByteView entry);
    void finish(KeyChecks& append, size_t number, KeyCheck::Lookup outcome);

    std::optional<TopicService::TopicEnd> find_topic(const Permissions& permissions, const KeyCheck& check);
    state::LsnRange live_range(TopicId topic) const;
    bool is_compacted(TopicId topic) const;
    std::optional<Slice> read_buffered(Lsn lsn);
    Found find_row(const KeyCheck& check);
    std::optional<AppendRefusal> find_original(const KeyChecks& append);
    AppendRefusal refusal(proto::AppendCode code, const KeyCheck& check, uint64_t value = 0) const;

    const Replica& replica_;
    const state::State& state_;
    LogReader& reader_;
    KeyIndex& index_;
    TopicService& topics_;
    KeyWatcher watcher_;
    FairQueue<Lookup> waiting_;
    FairQueue<Lookup> awaiting_records_;   // These have found a row, and need its record.
    size_t reads_ = 0, record_reads_ = 0;  // in flight
    uint64_t turn_bytes_ = 0;              // see kTurnBytesMax
    bool has_more_work_ = false;           // start_lookups() has stopped at a limit of the turn
    bool has_progress_ = false;
};

}  // namespace raftd::daemon
