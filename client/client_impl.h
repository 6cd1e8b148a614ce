// The private state of Client and Tail (include/raftd/client.h). A Client is a Session (client/session/session.h) and
// an event loop, which each blocking call runs on the caller's thread until the session has the result.
//
// client.cpp implements appends, tail.cpp reads, requests.cpp the requests to the leader, consumer.cpp the consumer
// loop, and checkpoints.cpp the verified transfer of checkpoints. client/admin.h adds what only raftctl needs.
#pragma once

#include <algorithm>
#include <array>
#include <chrono>
#include <memory>
#include <string>
#include <vector>

#include "client/admin.h"
#include "client/leader.h"
#include "client/lookups.h"
#include "client/runner.h"
#include "client/session/session.h"
#include "client/use_check.h"
#include "raftd/client.h"

namespace raftd {
namespace client {

inline constexpr Duration kCancelPollInterval = milliseconds(50);

/// Returns the settings for the session of Client::open(). Fails with `bad_input` if the timeout is not positive or an
/// optional string is set but empty.
Result<SessionOptions> make_session_options(const ClientOptions& options);

/// Converts `time`, limiting it to the range from 0 to ten years so that deadlines cannot overflow.
inline Duration to_bounded_duration(std::chrono::milliseconds time) {
    constexpr std::chrono::milliseconds kTimeMax = std::chrono::years(10);
    return milliseconds(std::clamp(time, std::chrono::milliseconds(0), kTimeMax).count());
}

/// Fails with `bad_input` if `location` is 0, or is an LSN although `scope` is a topic.
Result<void> check_location(const Location& location, const Scope& scope);

/// Gives the code in client/ access to the private state of the public classes.
struct Internals {
    static const std::shared_ptr<Client::Impl>& of(const Client& client) { return client.impl_; }
    static const Tail::Impl& of(const Tail& tail) { return *tail.impl_; }
    /// Adds a record with an encoded metadata item, which may be empty, to `batch`.
    static void add_record(Batch& batch, std::string_view data, std::string_view item);
    /// Returns the size of the body of `batch` if `record` and its metadata `item` were added.
    static uint64_t body_bytes_with(const Batch& batch, ByteView record, std::string_view item);
    /// Returns the number of bytes that `batch` has allocated.
    static uint64_t memory_bytes(const Batch& batch);
    /// Returns true if `batch` has a Record that names a topic.
    static bool has_topic_record(const Batch& batch) { return batch.has_topic_record_; }
    /// Returns `batch` in wire format.
    static EncodedBatch encode(const Batch& batch);
    /// Returns true if `batch` has a record from Batch::add_to().
    static bool has_own_topics(const Batch& batch) { return !batch.ranges_.empty(); }
    /// Returns the input of EncodedBatch::join() for `batch`. The records without their own topic go to `topic`.
    static std::vector<EncodedBatch> encode_parts(const Batch& batch, const Scope& topic);
    /// Starts a tail without validating `request`.
    static Tail open_tail(const Client& client, TailRequest request);
};

}  // namespace client

/// The state that a Client shares with its tails. The functions that enter `use_check` say so.
struct Client::Impl final : client::Leader {
    Impl(std::unique_ptr<client::Runner> the_runner, client::SessionOptions options)
        : runner(std::move(the_runner)), session(runner->network(), runner->clock(), std::move(options)) {}
    ~Impl() override;

    Instant now() { return runner->clock().now(); }
    Duration timeout() const { return session.options().timeout; }
    bool is_canceled() const { return session.options().should_cancel && session.options().should_cancel(); }

    /// Sends queued data and handles pending events without blocking. After a long pause, handles the events
    /// before it checks any timeout.
    void pump();
    /// Runs the event loop until `done` returns true or `wait` has elapsed.
    template <class Done>
    void pump_until(Duration wait, Done done) {
        pump();
        Instant deadline = now() + wait;
        while (!done() && now() < deadline) runner->turn(session, deadline);
        pumped_at = now();
    }
    /// Runs the event loop until `done` or is_canceled() returns true, or until there has been no progress for `wait`.
    /// `progress_at` returns the time of the latest progress.
    template <class ProgressAt, class Done>
    void pump_until_stalled(Duration wait, ProgressAt progress_at, Done done) {
        const Instant started_at = now();
        const auto remaining = [&] { return std::max(started_at, progress_at()) + wait - now(); };
        while (!done() && remaining() > Duration{} && !is_canceled())
            pump_until(std::min(client::kCancelPollInterval, remaining()), done);
    }
    /// Calls pump_until_stalled() with timeout() for a response from the leader. Also returns if retrying cannot help.
    template <class Done>
    void wait_for_leader(Done done) {
        const client::ConnectionPool& pool = session.pool();
        const Instant started_at = now();
        // The pool's timeout grows once it has measured the round trip.
        const auto progress_at = [&] {
            return std::max(started_at, pool.leader_progress_at()) + (pool.timeout() - timeout());
        };
        pump_until_stalled(timeout(), progress_at, [&] { return done() || pool.fatal_error(); });
    }

    Result<client::ReadAllowance> reserve_read(uint64_t window_bytes) override {
        return client::ReadAllowance{window_bytes};
    }
    client::Session& borrow_session() override { return session; }

    // The following functions enter `use_check`.

    Result<client::LeaderResponse> call(std::string request, client::Authority /*authority*/) override {
        return call_leader(std::move(request));
    }
    Result<void> wait_until(const std::function<bool()>& is_done) override;
    /// Implements Client::poll(), and stores the outcomes in `reported_appends`.
    void poll(Duration wait);
    /// Blocks for at most `wait` until a handshake with any member has completed.
    Result<void> connect(Duration wait);
    /// Implements client::Admin::resolve(). If `is_sender` is true, a named producer is not fenced.
    Result<std::vector<client::SequenceStatus>> resolve(client::BatchRange batches, bool is_sender);
    /// Sends a serialized request to the leader and waits for the response with wait_for_leader(). See
    /// LeaderCall::start() for `accept_any`.
    Result<client::LeaderResponse> call_leader(std::string request, bool accept_any = false);
    /// Returns the cursor `name` of `scope`, which must have an ID if it is a topic. Fails with `conflict` if the
    /// cursor belongs to another pattern or to the entire log.
    Result<Cursor> read_cursor(const Scope& scope, std::string_view name);

    client::UseCheck use_check;
    std::unique_ptr<client::Runner> runner;  // declared first because the session uses its network
    client::Session session;
    Instant pumped_at{};                                  // when the event loop last ran
    std::vector<client::AppendReceipt> finished_appends;  // collected by append() and kept for poll()
    std::vector<client::AppendReceipt> reported_appends;  // the outcomes that the latest call to poll() reported
    bool with_topic_names = true;                         // new tails of the entire log request topic names
    bool awaits_tail_start = true;                        // see client::Admin::start_tails_lazily()
    bool can_bound_last = false;                          // see client::Admin::allow_bounded_last()
};

struct Tail::Impl {
    explicit Impl(std::shared_ptr<Client::Impl> the_owner) : owner(std::move(the_owner)) {}
    ~Impl() { close(); }

    void close();
    /// Replaces the buffered records with the next ones, for which it blocks for at most `wait`. Returns false if
    /// `wait` has elapsed or the stream has ended. Sets `failure` if the stream has failed.
    bool refill(std::optional<std::chrono::milliseconds> wait);
    /// Returns the error that ended `stream`, in the form that Tail::next() documents.
    std::optional<Error> stream_failure() const;
    bool has_buffered() const { return index < count; }

    const std::shared_ptr<Client::Impl> owner;
    client::TailId id{};
    client::TailStream* stream = nullptr;  // null if the tail could not start, in which case `failure` is set
    std::optional<Position> start;         // set if the tail starts at a number
    std::optional<Error> failure;          // the error that next() returns from now on
    bool has_reported_failure = false;
    std::array<client::StreamRecord, 128> buffer;
    size_t index = 0, count = 0;        // next() has yet to return the records in [index, count)
    std::vector<RecordHeader> headers;  // the headers of the record that next() has returned last
};

}  // namespace raftd
