// The client library's interface: append records, read them, follow them. Everything runs on the caller's
// thread inside these calls; there are no other threads and nothing happens between calls. Use one Client per
// thread. The process aborts if two calls on a Client or its tails overlap, or if a forked child uses them.
// Guarantees: client/appender.h (outcomes), client/tail_stream.h (no gap, no repeat, no other history).
#pragma once

#include <functional>
#include <initializer_list>
#include <memory>
#include <span>
#include <string_view>

#include "client/types.h"

namespace raftd::pb {
class Response;
class Request;
}  // namespace raftd::pb

namespace raftd::proto {
struct Reply;
}

namespace raftd::client {

class MemberCall;
using proto::Reply;
class Runner;
class Tail;

/// What is known of the cluster from the members that shook hands.
struct ClusterInfo {
    struct Member {
        NodeId id{};
        std::string name, address;
        bool connected = false;
        std::string last_attempt;  // what became of the last attempt to connect
    };
    std::optional<ClusterId> id;
    std::string name;
    NodeId leader{};  // 0: not known
    Limits limits;
    std::vector<Member> members;
};

class Client {
public:
    /// Names the cluster; connects with the first call that needs it. Errors: bad_input (no endpoint, or one
    /// that is no address), and what is wrong with the files in `tls`.
    static Result<Client> open(ClientOptions options);
    /// The same over another world, for tests.
    Client(std::unique_ptr<Runner> runner, ClientOptions options);
    ~Client();
    Client(Client&&) noexcept;
    Client& operator=(Client&&) noexcept;

    /// Appends one batch, all or nothing, and waits for its outcome. Outcomes of earlier submits stay for
    /// poll(). With `expect` it is refused (conflict, AppendResult::observed) unless the first record gets
    /// that LSN.
    AppendResult append(std::span<const std::string_view> records, Lsn expected_lsn = {});
    /// append({"one", "two"}): without this, they would be taken for the ends of one record.
    AppendResult append(std::initializer_list<std::string_view> records, Lsn expected_lsn = {}) {
        return append({records.begin(), records.size()}, expected_lsn);
    }
    AppendResult append(std::string_view record, Lsn expected_lsn = {}) {
        return append({&record, 1}, expected_lsn);
    }

    /// Queues one batch; its ticket, or 0 when the window is full: poll() and try again. A batch without
    /// records is refused, as its outcome says. The next poll() sends it: a loop of one's own calls that
    /// before it waits for wait_fd(). What has no outcome when the client ends may have landed or not.
    uint64_t submit(std::span<const std::string_view> records, Lsn expected_lsn = {});
    uint64_t submit(std::initializer_list<std::string_view> records, Lsn expected_lsn = {}) {
        return submit({records.begin(), records.size()}, expected_lsn);
    }
    uint64_t submit(std::string_view record) { return submit({&record, 1}); }
    /// Sends what is queued, takes what has come, and gives outcomes in the order of the tickets; waits at
    /// most `wait` for the first one.
    size_t poll(std::span<AppendResult> out, Duration wait);
    /// Batches without an outcome that poll() gave.
    uint64_t pending_appends() const;
    /// Batches that a leader may have and that have no outcome yet.
    UnresolvedAppends unresolved() const;
    /// Refuses the batches that were never sent.
    void cancel_unsent();

    /// Opens the session's producer now, instead of with the first append: says where it stands. Waits at
    /// most `wait`; with unavailable and unreachable it goes on with the next call. Errors besides: bad_input
    /// (the name).
    Result<ProducerInfo> open_producer(Duration wait);
    /// The last batches of the session's open producer, newest first, as far as the cluster remembers them.
    /// Waits at most the time-out, or until `give_up` says so. Errors: unavailable, unreachable.
    Result<std::vector<BatchInfo>> last_batches(const std::function<bool()>& should_cancel = {});
    /// What became of an append of this client whose outcome is unknown. Ask before or after further appends.
    /// One of a named producer that hasn't landed is `open` until the next append or open_producer().
    /// Waits at most the time-out, or until `give_up` says so. Errors: unavailable, unreachable, bad_input
    /// (it isn't unknown, or was sent without a producer).
    Result<Resolution> resolve(const AppendResult& unknown, const std::function<bool()>& should_cancel = {});
    /// The same for another process, by producer and sequence. A named producer that went on appending may
    /// have given that sequence to a later batch; the answer is about that one then. Digits are an id,
    /// whatever names there are; all else is a name. An unnamed producer is opened again for that if need be,
    /// so that the answer is final: nothing of its process lands afterwards. Waits at most the time-out, or
    /// until `give_up` says so. Errors: unavailable, unreachable, not_found (there was never a producer of
    /// that name), bad_input (digits that are a name, and no id).
    Result<Resolution> resolve(std::string_view producer, uint64_t sequence,
                               const std::function<bool()>& should_cancel = {});

    // What stays of the log. Each waits at most the time-out. Errors of all:
    // unavailable, unreachable. A change fails with unknown if it may have taken effect.
    /// Removes records below `before`, as far as holds let it. Errors besides: not_found (beyond the end).
    Result<TrimResult> trim(Lsn before);
    /// The present state; also estimates what a trim to `before`, or a bound of `keep_bytes`, would do.
    Result<RetentionInfo> retention(Lsn before = {}, uint64_t keep_bytes = 0);
    Result<RetentionInfo> set_retention(const RetentionChange& change);
    /// Linearizable. Errors besides: not_found.
    Result<Cursor> cursor(std::string_view name);
    Result<std::vector<Cursor>> cursors();
    /// To `cursor.lsn`, with its hold. Errors besides: not_found (trimmed, beyond the end), unavailable
    /// (full).
    Result<void> set_cursor(const Cursor& cursor);
    /// As set_cursor, but never back, and the hold stays as it is: for a reader that has come so far.
    Result<void> advance_cursor(std::string_view name, Lsn lsn);
    /// Errors besides: not_found.
    Result<void> delete_cursor(std::string_view name);

    // Checkpoints.
    /// Uploads a checkpoint of `size` bytes, which becomes visible when it is complete. Each call to `read`
    /// must fill its argument with the next bytes of the data that has the given SHA-256.
    ///
    /// An earlier upload with the same LSN, size and SHA-256 is compared with the data and then resumed.
    /// Parts from a concurrent upload are not compared, so verify the result with get_checkpoint() before
    /// trimming.
    ///
    /// Fails with not_found if `upto` is beyond the end or was trimmed, with conflict if a checkpoint for
    /// `upto` or a later LSN exists, with damaged if the earlier upload differs, or with the error of `read`.
    Result<Checkpoint> put_checkpoint(Lsn upto, uint64_t size, const std::array<std::byte, 32>& sha256,
                                      const std::function<Result<void>(MutableBytes)>& read);
    /// Oldest first; uploads too.
    Result<std::vector<Checkpoint>> checkpoints();
    /// Gives the bytes of a complete one to `write`, in order. The caller compares the SHA-256. Errors
    /// besides: not_found (it was dropped meanwhile), damaged, and those of `write`.
    Result<void> get_checkpoint(const Checkpoint& checkpoint,
                                const std::function<Result<void>(ByteView)>& write);

    // Any control request (lib/proto/control.proto). Each ends early when `give_up` says
    // so, which is asked every 50 ms. What members answer them is in client/member_call.h.
    /// Asks the leader, for at most the time-out: its answer, which may be an error. Errors: unavailable,
    /// unreachable.
    Result<pb::Response> call_leader(const pb::Request& request,
                                     const std::function<bool()>& should_cancel = {});
    /// Asks each endpoint by itself, all at the same time: one answer each, in their order. Each member has
    /// the whole time-out.
    std::vector<Reply> call_each(const pb::Request& request, const std::function<bool()>& should_cancel = {});
    /// A connection to one member, for several requests; it ends with the client.
    MemberCall& open_call(const std::string& endpoint);
    /// Until the next answer, or the end of the connection, or nothing came for the time-out.
    Reply wait(MemberCall& call, const std::function<bool()>& should_cancel = {});

    /// Readable when poll() or Tail::next() has something to do: for a loop of one's own. Time-outs need a
    /// call at least every 100 ms besides, while something is open.
    int wait_fd();

    /// The clocks of these calls: monotonic, and milliseconds since 1970.
    Instant now() const;
    int64_t wall_ms() const;

    /// The tail must not outlive the client.
    Tail tail(const TailOptions& options);

    /// Waits until some member has shaken hands. Errors: unreachable, conflict (another cluster), too_new.
    Result<void> connect(Duration wait);
    /// The same with the member that is believed to lead. False: none is, or it isn't there.
    bool connect_leader(Duration wait);
    /// Waiting won't help: another cluster, or (fail_fast) no member is there.
    bool has_fatal_error() const;
    ClusterInfo cluster() const;

private:
    friend class Tail;
    struct Impl;
    Result<void> change_cursor(std::string request);
    std::unique_ptr<Impl> impl_;
};

class Tail {
public:
    ~Tail();
    Tail(Tail&& other) noexcept;
    Tail& operator=(Tail&&) = delete;

    /// Fills `out` with the next records, waiting at most `wait` for the first; 0: none came, or ended(). The
    /// views are valid until the next call.
    size_t next(std::span<Record> out, Duration wait);
    bool has_ended() const;
    /// Why it ended early; empty while it goes on, and when all requested records have come.
    std::optional<Error> failure() const;
    Lsn nearest_lsn() const;  // with not_found: the first LSN there is, or the last
    /// The member that it reads from had nothing newer when it last sent something; false while there is
    /// none.
    bool is_caught_up() const;
    uint64_t commit_lsn() const;  // as of the last bytes that came

private:
    friend class Client;
    Tail(Client::Impl& impl, const TailOptions& options);
    Client::Impl* impl_;
    uint64_t id_;
};

}  // namespace raftd::client
