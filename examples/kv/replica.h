// One kvd's copy of the state, and its way to the log. A write is appended, and answered when it comes back
// in the log: its place there decides its result, the same in every kvd. A read asks the cluster how far the
// log is committed (ReadIndex), and is answered when this copy has come so far. Both are linearizable. One
// thread; nothing here waits but load().
#pragma once

#include <deque>
#include <functional>
#include <map>

#include "kv/checkpoint.h"

namespace kv {

struct ReplicaOptions {
    raftd::client::ClientOptions session;
    uint64_t checkpoint_every = 10000;  // records between one checkpoint and the next; 0: none are made
};

class Replica {
public:
    /// Called once: in some later turn(), or at once.
    using Callback = std::function<void(const Json& answer)>;

    Replica(raftd::client::Client client, ReplicaOptions options, uint64_t instance);

    /// Starts from the newest checkpoint, then follows the log from there. Blocks. Errors: load_newest().
    raftd::Result<void> load();

    void write(Command command, Callback callback);
    void read(std::string key, Callback callback);

    /// Sends what was written, takes what has come, and doesn't wait; true: there is more. Errors: only a
    /// restart helps.
    raftd::Result<bool> turn();
    /// Readable when turn() has something to do; it needs a call every 100 ms besides.
    int wait_fd() { return client_.wait_fd(); }
    raftd::Lsn applied() const { return applied_; }

private:
    struct Write {
        raftd::Instant deadline;
        Callback callback;
    };
    struct Read {
        std::string key;
        raftd::Instant deadline;
        Callback callback;
    };
    struct ConfirmedRead {
        raftd::Lsn lsn;  // may be answered once this one is applied
        Read read;
    };

    void poll_append_results();
    size_t apply_records();
    void poll_read_index();
    void on_read_index();
    void complete_reads();
    void expire_requests();
    raftd::Result<void> reload_from_checkpoint();
    void maybe_checkpoint();
    void complete_write(uint64_t number, const Json& response);

    raftd::client::Client client_;  // before the tails: they end first
    ReplicaOptions options_;
    Uploader uploader_;
    std::string id_prefix_;  // of the ids of this kvd's own commands
    uint64_t stagger_;       // so that of several kvd one comes first, and the others see its checkpoint
    Store store_;
    raftd::Lsn applied_{};
    raftd::Lsn checkpoint_{};       // the newest one known
    raftd::Lsn next_checkpoint_{};  // when one is tried again
    std::optional<raftd::client::Tail> tail_;
    std::map<uint64_t, Write> writes_;      // by number: the order in which they were submitted
    std::map<uint64_t, uint64_t> tickets_;  // ticket -> number
    uint64_t last_number_ = 0;
    std::optional<raftd::client::Tail> read_index_tail_;
    std::deque<Read> queued_reads_;              // came after the question under way was asked
    std::deque<Read> unconfirmed_reads_;         // the question under way is theirs
    std::deque<ConfirmedRead> confirmed_reads_;  // rising
};

}  // namespace kv
