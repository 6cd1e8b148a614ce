// Delivers committed entries to subscribers: from an LSN, an index, the ends or a time; once or following;
// with credit, bounded bytes per turn, and nothing kept in memory that isn't on its way. Entries leave
// exactly as they stand in the log. Loop thread only.
#pragma once

#include <algorithm>
#include <map>
#include <vector>

#include "daemon/clients/clients.h"
#include "daemon/log/log_reader.h"
#include "daemon/state/state.h"

namespace raftd::daemon {

class TailService final : public Component, public LogListener {
public:
    TailService(Context& context, Replica& replica, LogReader& reader, Clients& clients, const State& state);

    /// Frames of a client; false when it isn't a proper one (the connection is closed).
    bool on_open(ClientConn& conn, const io::Frame& frame);
    /// Its client may not read.
    void deny(const ClientConn& conn, uint32_t stream) {
        send_end({conn.id, stream}, proto::TailCode::denied, 0);
    }
    bool on_credit(ClientConn& conn, const io::Frame& frame);
    bool on_close(ClientConn& conn, const io::Frame& frame);
    void on_client_closed(const ClientConn& conn) override;
    void on_writable(io::ConnId conn);

    void on_read_confirmed(ReadId read, Index index) override;
    void on_read_failed(ReadId read) override;

    /// The log is known to be committed up to `committed` (in memory and delivered here). Sends what there
    /// is, at most a bounded number of bytes; true when some tail could go on at once in another turn.
    bool serve(const LogPoint& committed);
    /// When a bounded read that waits would be too old.
    Instant deadline() const override;
    /// A tail waits for the next commit.
    bool has_waiters() const { return has_waiters_; }

private:
    using Key = std::pair<io::ConnId, uint32_t>;
    /// By both clocks: one that stood still (a machine asleep) or was set back makes nothing look fresher.
    struct DualTimestamp {
        Instant at{};
        int64_t wall_ms = 0;
    };
    enum class Phase : uint8_t {
        confirming,      // a ReadIndex is under way
        catching_up,     // until everything up to read_index is committed here
        awaiting_start,  // until the log reaches the requested LSN or time
        locating,        // the first entry is looked up in files
        streaming,
        reading,  // entries come from files
    };
    struct Tail {
        Key key;
        uint64_t generation;  // a result that comes for an older tail of the same name is dropped
        bool follow;
        proto::TailFrom from;
        uint64_t value, to_lsn, credit;
        Phase phase;
        ReadId read{};
        Index read_index{};
        Duration max_lag{};            // 0: none; else what it sees lacks nothing older than that
        Duration linger{};             // how long entries may wait, so that they leave together
        Instant linger_until{};        // what is committed before then waits
        DualTimestamp read_started{};  // when the read began that read_index is from
        bool owns_read = false;        // not for another tail
        Index next{};                  // entry to be sent next
        Index stop_at{};               // last entry to be sent; ~0 when following
        uint64_t read_bytes;           // of the next read from files, at most
        uint64_t initial_lsn_end = 1;  // after the committed end when it was placed
        bool announced = false;        // the first frame has gone
        bool can_wait = false;         // the client sent kTailCanWait
        bool done = false;
    };

    void start_read_index(Tail& tail);
    bool serve_one(Tail& tail, uint64_t& budget);
    bool exceeds_max_lag(const Tail& tail) const;
    Duration age(const DualTimestamp& since) const;
    void seek(Tail& tail);
    bool starts_in_future(const Tail& tail) const;
    void wait_for_start(Tail& tail);
    void start_streaming(Tail& tail, Index next);
    void seek_to_first(Tail& tail);
    void locate(Tail& tail, wal::ReadRequest::By by, uint64_t value);
    bool send_from_memory(Tail& tail, uint64_t& budget);
    void read_files(Tail& tail, uint64_t budget);
    void read(Tail& tail, wal::ReadRequest request);
    Instant catch_up_deadline(const Tail& tail) const;
    void on_read_done(const Key& key, uint64_t generation, const wal::ReadResult& result);
    /// `after`: the log's point after the last of the entries.
    void send(Tail& tail, const LogPoint& before, const LogPoint& after, const std::vector<Slice>& entries);
    void end(Tail& tail, proto::TailCode code, uint64_t lsn);
    void send_end(const Key& key, proto::TailCode code, uint64_t lsn);
    bool can_send(const Tail& tail) const;
    Index clamp_to_end_lsn(const Tail& tail, Index last) const;
    /// The first one that may be asked for.
    Lsn first_lsn() const { return std::max(reader_.base().lsn_next, state_.first_lsn()); }
    Tail* find(const Key& key, uint64_t generation);

    Context& context_;
    Replica& replica_;
    LogReader& reader_;
    Clients& clients_;
    const State& state_;
    std::map<Key, Tail> tails_;
    std::map<ReadId, std::pair<Key, uint64_t>> reads_;
    LogPoint committed_;
    uint64_t last_generation_ = 0;
    uint64_t reads_in_flight_ = 0;  // from files, of tails that have ended too
    /// All that was acknowledged before `asked` lies at or below `index`: the newest confirmed read, of any
    /// tail.
    struct ConfirmedRead {
        DualTimestamp read_started;
        Index index;
    };
    std::optional<ConfirmedRead> last_confirmed_;
    bool has_waiters_ = false;
};

}  // namespace raftd::daemon
