// Plain values of the client library: options in, outcomes and records out. No promise of their own; usable
// on any thread. Read next: client/client.h (the interface), client/session.h (what runs below it).
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "base/instant.h"
#include "base/result.h"
#include "base/types.h"

namespace raftd::client {

struct ClientOptions {
    std::vector<std::string> endpoints = {};  // `host:port` or `unix:PATH`; any member answers
    /// Folder with client.pem, client.key and members-ca.pem, as `raftctl tls client` makes it; empty: in the
    /// clear.
    std::string tls_dir = {};
    std::optional<ClusterId> cluster = {};  // another cluster is refused; empty: the first found is kept to
    Duration timeout = seconds(10);         // without progress; then an append ends, see Outcome
    uint64_t window_bytes = 16u << 20;      // appends not yet answered, waiting ones included
    uint32_t window_batches = 4096;
    Duration dial_stagger = milliseconds(100);  // between attempts at one member and at the next
    Duration dial_timeout = seconds(3);         // connect and handshake together
    Duration backoff_min = milliseconds(10);
    Duration backoff_max = milliseconds(200);  // bounds what it adds to a change of leader
    /// Give up before `timeout` when each endpoint has refused the connection several times: no member is
    /// there, or, also later on, none takes this client's certificate.
    bool fail_fast = false;
    /// After an append that wasn't committed, refuse the later ones that were never sent: for a stream that
    /// must not have a hole in it.
    bool stop_on_failure = false;
    /// Registers as a producer before the first append, so that what a lost connection leaves in doubt is
    /// sent again and lands once. Without it, Client::resolve() can't tell what became of an append.
    bool exactly_once = true;
    /// The producer's name. A session that opens it again continues after its last batch, and fences this
    /// one. Empty: a producer of this session alone.
    std::string producer = {};
    uint64_t seed = 1;  // of the jitter
    /// Ends each question to the leader early when it says so; asked every 50 ms.
    std::function<bool()> should_cancel = {};
};

/// What a member allows; learned in the handshake.
struct Limits {
    uint64_t record_bytes_max = 1u << 20;
    uint64_t batch_bytes_max = 1u << 20;  // of a batch's body; a batch of one record may be larger
};

enum class Outcome : uint8_t {
    committed,  // durable on a majority, at the LSNs given
    refused,    // nothing happened and nothing will
    unknown,  // was handed to a leader that didn't answer: may land once, or not; Client::resolve() finds out
};

/// Why nothing happened, where a program may act on it.
enum class Refusal : uint8_t {
    other,
    busy,             // too much waits to be committed or archived
    disk_full,        // at the leader, or on most members
    too_large,        // than the cluster allows
    condition,        // expect_lsn isn't the next LSN
    fenced,           // the producer was opened again
    expired,          // the cluster doesn't know the producer
    out_of_order,     // the sequence isn't the next one
    sequence_reused,  // the sequence stands for other bytes
};

struct AppendResult {
    uint64_t ticket = 0;
    Outcome outcome = Outcome::refused;
    uint32_t count = 0;  // records of the batch
    /// committed: LSN of the first record, the others follow; 0 in the rare case that a retry came when the
    /// cluster remembered only that it is committed.
    Lsn first_lsn{};
    Term term{};
    uint64_t timestamp_ms = 0;
    /// committed: how long the leader had it. That is told only for the first of the batches that are
    /// answered together; 0 for the others.
    Duration leader_latency{};
    bool is_duplicate = false;  // committed: an attempt before had landed already
    uint64_t producer = 0;      // by which it was sent; 0: without
    uint64_t sequence = 0;
    Refusal refusal = Refusal::other;    // not committed: what kept it from that
    Lsn observed{};                      // refused since its condition failed: the LSN that it would have got
    std::shared_ptr<const Error> error;  // not committed: the reason; shared by batches that met the same end
    Lsn last_lsn() const { return first_lsn + (count == 0 ? 0 : count - 1); }
};

/// A producer as the cluster has it.
struct ProducerInfo {
    uint64_t id = 0;
    uint32_t epoch = 0;
    uint64_t last_sequence = 0;  // committed up to this sequence
    uint64_t records = 0;        // appended by it in all: where a resumed input continues
    std::string name;
    /// Nothing is known of the name, and the cluster no longer remembers all names that it had: `records` may
    /// be 0 of one that has appended before.
    bool is_uncertain = false;
};

/// What the cluster remembers of one batch.
struct BatchInfo {
    Lsn first_lsn{};
    uint32_t count = 0;
    Term term{};
    uint64_t timestamp_ms = 0, body_checksum = 0;
};

/// What became of one batch.
struct Resolution {
    enum class Status : uint8_t {
        committed,  // `first` and `count`, unless forgotten (both 0)
        aborted,    // isn't in the log and never will be
        pending,    // isn't in the log; may come as long as its sender is there
        forgotten,  // it can't land any more, and the cluster has forgotten whether it did
    };
    Status status = Status::pending;
    Lsn first_lsn{};
    uint32_t count = 0;
    ProducerInfo producer;
};

/// As programs are told it.
constexpr const char* status_name(Resolution::Status status) {
    switch (status) {
        case Resolution::Status::committed: return "committed";
        case Resolution::Status::aborted: return "never";
        case Resolution::Status::pending: return "open";
        case Resolution::Status::forgotten: return "forgotten";
    }
    return "?";
}

/// Appends that were sent and have no outcome: which sequences of a producer are in doubt.
struct UnresolvedAppends {
    uint64_t records = 0;
    uint64_t producer = 0;  // 0: sent without
    uint64_t first_sequence = 0, last_sequence = 0;
};

/// Where a tail begins.
enum class StartPosition : uint8_t {
    lsn,            // `value`; one beyond the end is waited for when following
    first,          // the first record there is
    end,            // the record after the last
    last_n,         // `value` records before the end
    time_ms,        // the first record stamped at `value` (milliseconds since 1970) or later
    command_index,  // no records, but commands as they stand in the log, from entry `value` on; LSNs are 0
};

struct TailOptions {
    StartPosition from = StartPosition::first;
    uint64_t value = 0;
    std::optional<Lsn> to = {};  // the last LSN wanted
    bool follow = false;         // wait for more at the end
    bool linearizable = true;    // see all that was acknowledged before; void when following
    /// Not linearizable: only from a member that can show that it lacks nothing that was acknowledged longer
    /// ago than this; refused otherwise (unavailable). 0: whatever it has.
    /// Following: how long records may wait at the member, so that they come together. 0: they don't.
    uint32_t max_lag_ms = 0;
    uint64_t window_bytes = 8u << 20;  // sent and not yet consumed
    std::string member = {};           // ask only the member of this name
};

/// What the cluster keeps of the log by itself; 0: no bound of that kind.
struct RetentionPolicy {
    uint64_t bytes = 0, age_ms = 0, records = 0;
};
/// Those parts of it that are to change.
struct RetentionChange {
    std::optional<uint64_t> bytes{}, age_ms{}, records{};
};
struct RetentionInfo {
    RetentionPolicy policy;
    Lsn first_lsn{}, last_lsn{};   // records there are: first > last when there is none
    uint64_t kept_bytes = 0;       // about the size of them all, encoded
    uint64_t trimmable_bytes = 0;  // about the size of those below the LSN that was asked for
    Lsn keep_from{};               // about where the newest ones of the size that was asked for begin
    uint64_t time_ms = 0;          // the log's time, by which records have an age
};
/// What a trim came to.
struct TrimResult {
    Lsn first_lsn{};               // the first record from now on
    std::optional<Lsn> held_at{};  // it was to come further, and this kept it
    std::string held_by;           // a cursor's name
};

/// A named position that the cluster keeps.
struct Cursor {
    std::string name;
    Lsn lsn{};                    // next one to be read
    bool hold = false;            // nothing at or above it is trimmed
    uint64_t hold_bytes_max = 0;  // the hold ends where it keeps more; 0: never
    uint64_t updated_ms = 0;      // when, by the log's time; given by the cluster
    bool hold_expired = false;    // its hold has ended so; given by the cluster
};

/// The application's own state, kept by the cluster, for all records up to `upto`.
struct Checkpoint {
    Lsn upto{};
    uint64_t size = 0;                   // bytes
    std::array<std::byte, 32> sha256{};  // of them, as given by the uploader: check what you read
    uint64_t id = 0;                     // given by the cluster
    uint64_t received_bytes = 0;         // less than `size`: an upload goes on
    bool is_complete = false;
    uint64_t time_ms = 0;
};

/// One record; `data` is valid until the next call of next().
struct Record {
    Lsn lsn{};
    ByteView data;
    Term term{};
    uint64_t timestamp_ms = 0;
};

}  // namespace raftd::client
