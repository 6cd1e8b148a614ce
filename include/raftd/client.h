// The client library: append records to a cluster's log, read them, and consume them through a cursor. Each
// record has a log sequence number (LSN). LSNs are consecutive and start at 1. docs/guides/cpp.md has examples. A
// record may also belong to a topic, a named stream within the log that numbers its records 1, 2, 3 and so on.
//
// Threads: the library works on the caller's thread, inside its functions, and makes no progress between calls. Calls
// on a Client and its tails must not overlap, so use one Client per thread. The process aborts if two calls overlap, or
// if a forked child makes a call. The other types in this file are plain values that can be used on any thread.
#pragma once

#include <array>
#include <chrono>
#include <concepts>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <initializer_list>
#include <iterator>
#include <memory>
#include <optional>
#include <ranges>
#include <span>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

#include "raftd/bytes.h"
#include "raftd/client_types.h"
#include "raftd/result.h"
#include "raftd/types.h"

namespace raftd {

namespace client {
struct Internals;  // not installed
}

/// Settings for Client::open(). Only `endpoints` is required.
struct ClientOptions {
    /// The addresses of one or more members, as `HOST:PORT` or `unix:PATH`. The client discovers the other members.
    std::vector<std::string> endpoints = {};
    /// The directory that `raftctl tls client` creates, or one with tls.crt, tls.key and ca.crt. If not set,
    /// connections are not encrypted.
    std::optional<std::string> tls_dir = {};
    /// The expected cluster ID. Endpoints of other clusters are skipped. If not set, the client first compares its
    /// endpoints, which takes up to a second if one is silent, and fails with `conflict` if their clusters differ.
    std::optional<ClusterId> cluster = {};
    /// How long an operation may make no progress before it fails. Must be positive. A pause between two calls counts
    /// as at most a tenth of this time, or 100 ms if that is longer.
    std::chrono::milliseconds timeout = std::chrono::seconds(10);
    /// The producer name. A later client with the same name continues after the last committed batch and fences this
    /// client, whose appends are then refused with Reason::fenced. If not set, the producer is anonymous.
    std::optional<std::string> producer = {};
    /// If true, an append that is not committed causes all later unsent appends to be refused. Use this for a stream
    /// of records that must not have gaps.
    bool stop_on_failure = false;
    /// If true, adjacent unconditional appends that are waiting to be sent are combined into one log entry of up to
    /// 64 KiB, which raises the throughput of small appends. No append waits for others, and each append keeps its own
    /// outcome and LSNs.
    bool automatic_batching = true;
    /// The size of the send window: the maximum total size in bytes of the batches that have no outcome yet.
    uint64_t window_bytes = 16u << 20;
    /// The maximum number of batches in the send window.
    uint32_t window_batches = 4096;
};

/// A time by the leader's wall clock. Timestamps never decrease along the log.
using Timestamp = std::chrono::sys_time<std::chrono::milliseconds>;

/// A record that was read from the log. To append a record with a key or headers, pass a Record as well, such as
/// `Record{.data = "blue", .key = "color"}`.
struct Record {
    Lsn lsn{};                   // the record's number in the entire log
    std::string_view data = {};  // arbitrary bytes; valid until the tail returns its next record or is destroyed
    Timestamp time{};            // when the leader appended the record
    /// The name of the record's topic, which is valid as long as `data`. Is empty if the record has no topic or its
    /// topic was deleted.
    std::string_view topic = {};
    std::optional<Position> position = {};  // within the topic, even a deleted one; empty if the record has no topic
    /// Arbitrary bytes that are valid as long as `data`. A compacted topic keeps the newest record of each key.
    std::optional<std::string_view> key = {};
    std::span<const RecordHeader> headers = {};  // valid as long as `data`
    bool is_tombstone = false;                   // the record deletes its key, and `data` is empty
    /// Is true if the next record of the read may belong to the same append, so that a state that is saved now could
    /// have half of that append. Is false where compaction has removed a part of the batch. Appends ignore this field.
    bool is_continued = false;

    /// Returns the record's position in `scope`, which must contain the record.
    [[nodiscard]] Position position_in(const Scope& scope) const {
        return scope.position_of(lsn, position.value_or(Position{}));
    }
};

/// Matches the types that can be appended as one record: strings, contiguous std::byte ranges and Record.
template <class T>
concept RecordData = !std::is_null_pointer_v<T> && (std::convertible_to<const T&, std::string_view> ||
                                                    std::convertible_to<const T&, ByteView> || std::same_as<T, Record>);

/// Records that are appended atomically and get consecutive LSNs. A Batch owns a copy of its records. The constructors
/// are implicit, so Client::append() accepts a record, a braced list of strings, or a range of records.
///
/// With add_to(), a batch can write to several topics. Such a batch, like one with a condition on another topic, needs
/// feature level 5, and is refused with `too_new` below it. It may have 64 runs of adjacent records with the same
/// topic, 64 conditions, and 1,000,000 bytes, of which each run and each condition on an unwritten topic takes 96.
class Batch {
public:
    /// Creates an empty batch.
    Batch() = default;
    /// Creates a batch with a single record.
    template <RecordData T>
    Batch(const T& record) {
        add(record);
    }
    /// Creates a batch with one record for each string.
    Batch(std::initializer_list<std::string_view> records) {
        for (std::string_view record : records) add(record);
    }
    /// Creates a batch with one record for each element of `records`.
    template <std::ranges::input_range Range>
    requires RecordData<std::ranges::range_value_t<Range>> Batch(Range&& records) {
        for (const auto& record : records) add(record);
    }

    /// Adds a copy of `record` to the end of the batch. Of a Record, this copies `data`, `key`, `headers` and
    /// `is_tombstone`. The last three count toward the size limit of the batch. If the Record has a `topic`, the batch
    /// is refused unless AppendOptions::topic says where to append it.
    template <RecordData T>
    void add(const T& record) {
        if constexpr (std::same_as<T, Record>)
            add_record(record);
        else if constexpr (std::convertible_to<const T&, std::string_view>)
            add_text(record);
        else
            add_text(as_text(record));
    }
    /// Like add(), but the record goes to `topic`, whatever AppendOptions::topic and Record::topic say. `topic` is
    /// created or refused like AppendOptions::topic. If it is the entire log, the record gets no topic.
    template <RecordData T>
    void add_to(const Scope& topic, const T& record) {
        const bool had_topic_record = has_topic_record_;
        add(record);
        has_topic_record_ = had_topic_record;
        assign_last_record(topic);
    }
    /// Returns the number of records.
    [[nodiscard]] size_t size() const { return lengths_.size(); }
    /// Removes all records, but keeps the memory for the next ones.
    void clear() {
        lengths_.clear();
        payload_.clear();
        metadata_.clear();
        ranges_.clear();
        has_invalid_tombstone_ = has_topic_record_ = false;
    }

private:
    friend struct client::Internals;
    /// The records in [begin, end) were added with add_to().
    struct TopicRange {
        Scope topic;
        size_t begin, end;
    };

    void add_record(const Record& record);
    void assign_last_record(const Scope& topic);
    void add_text(std::string_view record) {
        payload_.append(record);
        lengths_.push_back(static_cast<uint32_t>(record.size()));  // a batch of 4 GiB or more is refused
        if (!metadata_.empty()) metadata_.push_back(0);
    }

    // The parts of a batch's body in the wire format.
    std::vector<uint32_t> lengths_;
    std::string payload_;
    std::string metadata_;  // empty if no record has metadata; otherwise each record's item, preceded by its length
    std::vector<TopicRange> ranges_;
    bool has_invalid_tombstone_ = false;
    bool has_topic_record_ = false;  // a Record with a `topic` was added
};

/// A condition of an append: `topic` must have `position` as its next position before the append.
struct ExpectedPosition {
    Scope topic;
    Position position;
};

/// A condition of an append: `key` must have the version `lsn` in `topic` before the append. The version is the LSN of
/// the key's newest record, or 0 if the key has no record or that record is a tombstone.
struct ExpectedKey {
    Scope topic;
    std::string key;
    Lsn lsn;
};

/// Settings for Client::append() and Client::submit().
struct AppendOptions {
    /// If this is a topic, the batch is appended to it. A missing topic is created, unless the scope has an ID or
    /// `expected` is a position above 1. The batch is then refused with `not_found` and Reason::no_topic, as it is if
    /// the topic has another ID. An ID therefore keeps a condition from matching a newer topic of the same name.
    /// A pattern is refused with `bad_input`.
    Scope topic = {};
    /// If set, the batch is committed only if its first record gets this Lsn, or this Position in `topic`. Otherwise
    /// the batch is refused with `conflict` and Reason::condition_failed. Any other form is refused with `bad_input`.
    std::optional<Location> expected = {};
    /// The batch is committed only if all of these conditions hold, and is otherwise refused as for `expected`, which
    /// must not be an Lsn. A topic that the batch does not write to must exist. Its condition locks nothing, so two
    /// batches can both pass it.
    std::vector<ExpectedPosition> expected_positions = {};
    /// The batch is committed only if all of these keys have their versions, and is otherwise refused with `conflict`
    /// and Reason::key_changed. They count toward the 64 conditions, and need the `read` permission and feature
    /// level 6. A missing topic is created only if the batch writes to it and all of its expected versions are 0.
    std::vector<ExpectedKey> expected_keys = {};
    /// If set, the append can be repeated, even by another process. While the topic of the first record has a record
    /// with this ID, nothing is appended. The result is then that of the first append if the records are the same, and
    /// otherwise `conflict` with Reason::id_reused. Needs feature level 6, a topic that was never compacted, and a
    /// client without ClientOptions::producer.
    std::optional<std::string> id = {};
};

/// Identifies a batch among those of one Client. Later batches have higher tickets.
enum class Ticket : uint64_t {};

/// Identifies a batch in the cluster, also for `raftctl append --resolve PRODUCER:SEQUENCE[/EPOCH]`.
/// Appends that were combined (ClientOptions::automatic_batching) differ only in `offset`.
struct BatchId {
    uint64_t producer = 0;  // see ProducerInfo::id
    uint64_t sequence = 0;  // the number of the batch within the producer
    uint32_t offset = 0;    // the number of records of other appends that come first in the batch
    uint32_t epoch = 0;     // set for a named producer, whose next epoch reuses the numbers of uncommitted batches
};

/// The result of appending one batch.
struct [[nodiscard]] AppendResult {
    Ticket ticket{};                     // as returned by Client::submit()
    Outcome outcome = Outcome::refused;  // whether the batch is in the log
    uint32_t count = 0;                  // the number of records in the batch
    /// The LSN of the first record of a committed batch. Is empty if the batch was not committed, and in the rare
    /// case that the batch was resent after the cluster had forgotten its position.
    std::optional<Lsn> first_lsn = {};
    /// Set if and only if the batch is not known to be committed. The `reason` of a refusal is one of `busy`,
    /// `disk_full`, `too_large`, `condition_failed`, `fenced`, `producer_expired`, `sequence_reused`, `no_topic`,
    /// `topic_limit`, `key_changed`, `id_reused`, `topic_compacted` and `indexing`, if any applies.
    std::optional<Error> error = {};
    std::optional<Lsn> next_lsn = {};  // if a condition on the entire log failed, the LSN that the batch would have had
    std::optional<BatchId> id = {};    // set if the batch was sent, unless `is_repeated`
    /// The position of the first record of a batch that was committed to one topic. Like `first_lsn`, it may be
    /// unknown. Is empty if the records have several topics.
    std::optional<Position> first_position = {};
    std::optional<Position> next_position = {};  // if a condition on a topic failed, that topic's next position
    /// The name of the topic whose condition failed, or that is missing or has another ID.
    std::optional<std::string> refused_topic = {};
    std::optional<std::string> refused_key = {};  // if a key condition failed, that key
    std::optional<Lsn> key_lsn = {};              // if a key condition failed, the version of `refused_key`
    bool is_repeated = false;  // nothing was appended, and this is the result of an earlier append with the same ID

    /// Returns true if the batch was committed.
    explicit operator bool() const { return outcome == Outcome::committed; }
};

/// Settings for Client::tail(). By default, a tail ends at the end of the log and includes every append that was
/// acknowledged before the tail started (a linearizable read).
struct TailOptions {
    /// If true, the tail waits for new records at the end of the log. Once it has reached a member, such a tail also
    /// waits through outages of any length. If `topic` does not exist yet, the tail waits for it, and From::end() and
    /// From::last() start at its first record.
    bool follow = false;
    /// If set, the tail ends after the record with this number, or before the first record that is newer than this
    /// time. Location::end() is the default, and cannot be combined with `follow`. The other forms are invalid.
    /// From::last() counts back from here. With `follow` or `max_staleness`, that requires a `key` and a number.
    std::optional<Location> to = {};
    /// If set, the tail may omit appends that were acknowledged less than this long ago, which usually saves a round
    /// trip to the leader. Must be positive, and cannot be combined with `follow`. milliseconds::max() accepts any
    /// staleness, so the tail works without a leader.
    std::optional<std::chrono::milliseconds> max_staleness = {};
    /// If set, the tail reads only from the member with this name.
    std::optional<std::string> member = {};
    /// If this is a topic, the tail returns only its records, and the start and `to` count in its positions.
    ///
    /// If this is a pattern such as `order/*`, the tail returns the records of all matching topics in log order,
    /// including topics that are created later. It omits deleted topics. The start and `to` count in LSNs, and
    /// From::last() accepts only 0. A tail that starts at an LSN fails with Reason::trimmed if a matching topic may
    /// have lost records at or after that LSN. The other starts accept earlier losses.
    Scope topic = {};
    /// For a pattern, a value of Tail::accepted_loss() or Cursor::accepted_loss. The losses that had happened when that
    /// value was reported are not an error.
    Lsn accepted_loss{};
    /// For a pattern, the Tail::as_of() or Cursor::as_of of the read that this tail continues. The tail fails with
    /// Reason::trimmed if a matching topic is deleted after that read began, or by default after this tail began, and
    /// the topic has records that the tail has not received.
    Index as_of{};
    /// If true, a tail of the entire log skips the LSNs whose records were deleted from their topics, so the next
    /// record has a higher LSN. Otherwise the tail fails there with Reason::gap. Has no effect on a topic or a pattern.
    /// Without `follow`, a record is skipped as soon as it is deleted, unless a hold precedes it.
    bool allow_gaps = false;
    /// If set, the tail returns only the records with this key, including tombstones. Requires `topic`. Such a tail
    /// counts in LSNs and reports losses as for a pattern, even if `topic` is one topic. From::last() counts the key's
    /// records. Unless it is a tombstone, the record at From::last(1) has the key's version as its Record::lsn.
    std::optional<std::string> key = {};
};

/// A stream of records in LSN order, without gaps or duplicates, that survives reconnects and leader changes. Only
/// in a compacted topic or with TailOptions::allow_gaps can numbers be missing. A tail that starts at such a number
/// begins with the next record.
///
/// A Tail is an input range of Record. Iterating blocks while no record is available, and throws Exception if the
/// tail fails, so a loop that ends normally has seen every requested record. next() reports errors without throwing.
///
/// A Tail shares the connections of its Client and may outlive it. Calls on the two must not overlap.
class Tail {
public:
    /// An input iterator over the records. It reads a record only when it is compared or dereferenced, so a loop that
    /// stops early neither waits for nor discards the next record. Each operator blocks until the current record has
    /// arrived, and throws Exception if Tail::next() fails. Is invalidated if the tail is moved or destroyed.
    class Iterator {
    public:
        using value_type = Record;
        using difference_type = std::ptrdiff_t;

        /// Returns the current record. The iterator must not be at the end.
        const Record& operator*() const { return *tail_->load_current(); }
        /// Accesses the current record. The iterator must not be at the end.
        const Record* operator->() const { return &**this; }
        /// Advances past the current record.
        Iterator& operator++() {
            tail_->load_current();
            tail_->is_current_loaded_ = false;
            return *this;
        }
        /// Advances like the prefix operator and returns nothing, because the previous record is no longer valid.
        void operator++(int) { ++*this; }
        /// Returns true if the tail has returned all requested records.
        bool operator==(std::default_sentinel_t) const { return !tail_->load_current(); }

    private:
        friend class Tail;
        Tail* tail_ = nullptr;
    };

    /// Moves the stream. The source may then only be destroyed or assigned to.
    Tail(Tail&&) noexcept;
    /// Closes this stream and replaces it. The source may then only be destroyed or assigned to.
    Tail& operator=(Tail&&) noexcept;
    /// Closes the stream without blocking.
    ~Tail();

    /// Returns an iterator to the first record that the tail has not returned yet. Does not block.
    [[nodiscard]] Iterator begin();
    /// Returns the sentinel that an iterator equals once the tail has returned all requested records.
    [[nodiscard]] std::default_sentinel_t end() const { return {}; }

    /// Returns the next record, whose data is valid until the next call. Blocks for at most `wait`, or without a
    /// limit if `wait` is not set. Returns std::nullopt if `wait` has elapsed or the tail has returned all requested
    /// records; has_ended() distinguishes the two.
    ///
    /// An error ends the tail. It is returned after all earlier records, and again by every later call:
    /// - `not_found` with Reason::trimmed if a requested record was trimmed, even while the tail was running; if a
    ///   checkpoint covers the record, continue with Client::load_checkpoint();
    /// - `not_found` with Reason::gap if a requested LSN of the entire log has no record; see TailOptions::allow_gaps;
    /// - `not_found` with Reason::beyond_end if a tail without `follow` starts after the next LSN or position;
    /// - `not_found` with Reason::no_topic if the topic is deleted, even if it is created again, or if a tail without
    ///   `follow` does not find the topic;
    /// - `not_found` with Reason::unknown_member if no member has the name TailOptions::member;
    /// - `bad_input` if the start or the options are invalid;
    /// - `damaged` if no member can supply intact records;
    /// - one of the errors that are common to all functions of Client.
    [[nodiscard]] Result<std::optional<Record>> next(std::optional<std::chrono::milliseconds> wait = {});
    /// Returns true if next() has returned all requested records, or has returned an error. Does not block.
    [[nodiscard]] bool has_ended() const;
    /// Returns true if next() has returned all received records and the member had no newer ones when it last sent
    /// data. Returns false while the tail is reconnecting. Does not block.
    [[nodiscard]] bool is_caught_up() const;
    /// Returns the position of the last committed record of the log or topic that a member has reported to this tail.
    /// Returns std::nullopt before the first report, and if there has never been a record. Does not block.
    [[nodiscard]] std::optional<Position> last_position() const;
    /// Returns where a new tail would continue this one, or std::nullopt if the start is not known yet. The tail of a
    /// pattern also advances past the records of other topics. Does not block.
    [[nodiscard]] std::optional<Position> next_position() const;
    /// For a pattern, returns the TailOptions::accepted_loss with which a new tail can continue at next_position().
    /// After next() has failed with Reason::trimmed, the result includes that loss. Does not block.
    [[nodiscard]] Lsn accepted_loss() const;
    /// For a pattern, returns the TailOptions::as_of with which a new tail can continue. Does not block.
    [[nodiscard]] Index as_of() const;
    /// Returns the oldest available position in the log or topic if From::first(), From::last() or From::time()
    /// started there and earlier records were trimmed. The tail may then lack records of the requested range. For a
    /// pattern, returns an LSN before which records may be missing. The result is final once next() has returned a
    /// record or the tail has ended. Does not block.
    [[nodiscard]] std::optional<Position> trimmed_before() const;

private:
    friend class Client;
    friend struct client::Internals;
    struct Impl;
    explicit Tail(std::unique_ptr<Impl> impl);
    const std::optional<Record>& load_current();

    std::unique_ptr<Impl> impl_;
    std::optional<Record> current_;  // the record that an iterator refers to; empty at the end
    bool is_current_loaded_ = false;
};

/// Settings for Client::consume().
struct ConsumeOptions {
    /// If true, the consumer waits for new records at the end of the log, and through outages of any length.
    /// Otherwise consume() returns at the end of the log, and fails if an outage exceeds ClientOptions::timeout.
    bool follow = true;
    /// If true and the next record was trimmed, the consumer continues at the oldest available record instead of
    /// failing. The skipped records are never processed. The consumer of a pattern skips only the lost records.
    bool skip_trimmed = false;
    /// If set, is called before each record and every 100 ms while the consumer waits for records. If the function
    /// returns true, consume() saves the cursor and returns. During an outage, the function is called between attempts,
    /// each of which takes up to ClientOptions::timeout.
    std::function<bool()> should_stop = {};
    /// If this is a topic, the consumer reads only its records, and the cursor belongs to it. With `follow`, the
    /// consumer waits for a topic that does not exist yet. consume() fails with `not_found` and Reason::no_topic if the
    /// topic is deleted, even if it is created again, or if a consumer without `follow` does not find the topic.
    /// If this is a pattern, the consumer reads the matching topics in log order (see TailOptions::topic).
    Scope topic = {};
    /// If set, is called with the problems that consume() does not return: records that it skips (Reason::trimmed), a
    /// request that it repeats because of an outage, and a failure to save the cursor after the handler has failed.
    std::function<void(const Error&)> on_warning = {};
    /// If true, the consumer of the entire log skips the LSNs whose records were deleted from their topics. Otherwise
    /// consume() fails there with `not_found` and Reason::gap. A cursor with a hold meets no gap.
    bool allow_gaps = false;
    /// If true, the cursor is saved only at the end of an append, so after a stop, a failure or a crash, the next run
    /// repeats the unfinished append. Set it if the handler collects records until one lacks Record::is_continued.
    bool whole_appends = false;
    /// If set, consume() returns after the record with this number, or before the first record that is newer than this
    /// time, even with `follow`. The other forms are invalid.
    std::optional<Location> to = {};
};

/// Settings for Client::set_cursor().
struct CursorOptions {
    /// If true, the records at and after the cursor are not trimmed. If false, an existing hold is released. If not
    /// set, an existing hold moves with the cursor and keeps its limit.
    std::optional<bool> hold = {};
    /// If set, the hold expires once it retains more than this many bytes. Must be positive, and requires `hold`.
    std::optional<uint64_t> hold_bytes_max = {};
    /// If set, the cursor must exist and be at this number (compare-and-set). The other forms are invalid.
    std::optional<Location> expected = {};
    /// If true, the cursor must not exist yet. Cannot be combined with `expected`.
    bool must_not_exist = false;
    /// The topic or the pattern to which the cursor belongs, if any. Such a cursor cannot have a hold.
    Scope topic = {};
    /// For a pattern, the cursor's consumer accepts the losses that this value of Tail::accepted_loss() includes.
    Lsn accepted_loss{};
    /// For a pattern, the cursor's consumer disregards the topics that were deleted before the read with this
    /// Tail::as_of() began.
    Index as_of{};
};

/// The limits beyond which the cluster trims the log automatically. They are the default for topics without an age of
/// their own, and `bytes` does not count the records of the other topics. A limit that is not set does not apply.
struct RetentionPolicy {
    std::optional<uint64_t> bytes = {};                 // approximate size of the log to keep
    std::optional<std::chrono::milliseconds> age = {};  // how long to keep a record
    std::optional<uint64_t> records = {};               // number of records to keep
};

/// Settings for Client::set_retention_rule().
struct RuleOptions {
    /// If true, only the newest record of each key is kept.
    bool compact = false;
    /// How long a tombstone stays after it has been compacted; forever if not set. A reader that falls further behind
    /// can miss a deletion. Must be positive, and requires `compact`.
    std::optional<std::chrono::milliseconds> tombstone_age = {};
    /// If set, each partition loses its oldest records beyond approximately this size. Must be positive.
    std::optional<uint64_t> bytes = {};
};

/// Settings for Client::erase().
struct EraseOptions {
    /// If true, the call returns only when no member has the records any longer.
    bool wait = false;
    /// If false, the call waits only for the trimmed, expired and deleted records, and not for the superseded records
    /// of compacted topics. False requires `wait`.
    bool superseded = true;
    /// How long to wait while the erasure makes no progress; ClientOptions::timeout if not set. Requires `wait`.
    std::optional<std::chrono::milliseconds> timeout = {};
};

/// The retention policy and the extent of the log. The available records are those in [first_lsn, next_lsn).
struct RetentionInfo {
    RetentionPolicy policy;                 // the active limits
    Lsn first_lsn{};                        // the oldest record that has not been trimmed
    Lsn next_lsn{};                         // the LSN that the next appended record will get
    uint64_t data_bytes = 0;                // approximate encoded size of the available records
    std::vector<RetentionRule> rules = {};  // in order of pattern
    bool is_expiry_paused = false;          // the cluster was restored, and its rules delete nothing yet
    uint64_t kept_file_bytes = 0;           // disk space per member for the records before `gapless_lsn`
    /// The number and the approximate size of the topics whose policy comes from TopicInfo::settings.
    uint64_t settings_topics = 0, settings_bytes = 0;
    /// From this LSN on, the log is complete. Between `first_lsn` and this LSN, the records that topics have lost may
    /// be missing, so no hold or checkpoint can start there.
    Lsn gapless_lsn{};
};

/// The content of a checkpoint, as Client::load_checkpoint() returns it.
struct CheckpointData {
    Lsn upto{};             // the last record that the state reflects
    std::string data = {};  // arbitrary bytes
};

/// A client of one cluster. The client finds the leader, follows leader changes and reconnects automatically. It is
/// not thread-safe: calls on a Client and its tails must not overlap.
///
/// Unless its comment says otherwise, a function blocks until the leader has responded, for at most
/// ClientOptions::timeout per request. These errors are common to all functions:
/// - `bad_input` if an argument is invalid;
/// - `unreachable` if no member can be reached;
/// - `unavailable` if members can be reached, but no leader responds;
/// - `denied` if authentication fails or the client's certificate lacks the permission;
/// - `conflict` if the members belong to another cluster, and `too_new` if their protocol is incompatible;
/// - `not_found` with Reason::no_topic if an argument names a topic that must exist but does not, or that has
///   another ID than the Scope requires;
/// - `conflict` if a cursor belongs to another pattern than the argument, or only one of the two is a pattern;
/// - `unknown` if a change was not acknowledged but may have taken effect.
class Client {
public:
    /// Creates a client without blocking. The client connects on first use. Fails with `bad_input` if there is no
    /// endpoint or an option is invalid. Also fails if the files in `options.tls_dir` cannot be loaded.
    [[nodiscard]] static Result<Client> open(const ClientOptions& options);
    /// Moves the client. Its tails remain valid. The source may then only be destroyed or assigned to.
    Client(Client&&) noexcept = default;
    /// Closes this client and replaces it. The source may then only be destroyed or assigned to.
    Client& operator=(Client&&) noexcept = default;
    /// Closes the connections as soon as no tail uses them. First waits for the outcomes of all batches from submit(),
    /// unless they make no progress for ClientOptions::timeout. Only poll() tells whether they were committed.
    ~Client() = default;

    /// Appends `records` atomically and blocks until the outcome is committed, refused or unknown. If a response is
    /// lost, the client resends the batch and the cluster commits it only once. An empty or oversized batch, or a
    /// tombstone with data, is refused with `bad_input`. The outcomes of batches from submit() remain available to
    /// poll().
    [[nodiscard]] AppendResult append(const Batch& records, const AppendOptions& options = {});
    /// Queues `records` as one atomic batch and returns immediately. The next call to poll() sends the batch, and a
    /// later call reports its outcome, including any error. Batches are appended in the order of submission.
    ///
    /// Returns the ticket that identifies the batch in the results of poll(). Returns std::nullopt if the send window
    /// (ClientOptions::window_bytes and window_batches) is full. In that case nothing was queued: call poll() and try
    /// again.
    [[nodiscard]] std::optional<Ticket> submit(const Batch& records, const AppendOptions& options = {});
    /// Sends queued batches and returns the outcomes that have become available, in ticket order. Blocks for at most
    /// `wait` until there is at least one outcome. Does not block if no batch is pending.
    [[nodiscard]] std::vector<AppendResult> poll(std::chrono::milliseconds wait);
    /// Returns the number of submitted batches whose outcome poll() has not reported yet. Does not block.
    [[nodiscard]] uint64_t pending_appends() const;
    /// Determines whether an append of this client with Outcome::unknown was committed. An uncommitted batch of a
    /// named producer stays `pending` until the next append or open_producer(), and the result may be `forgotten` after
    /// 64 more epochs. Fails with `bad_input` if the outcome of `unknown` is committed or refused.
    [[nodiscard]] Result<Resolution> resolve(const AppendResult& unknown);
    /// Opens the producer now instead of with the first append, and returns its state. ProducerInfo::records tells a
    /// named producer where to resume its input. Fences any other client with the same ClientOptions::producer.
    /// Fails with `bad_input` if that name is invalid.
    [[nodiscard]] Result<ProducerInfo> open_producer();

    /// Starts reading the log at its oldest available record, or `options.topic` at position 1, without blocking. The
    /// tail of a topic or a pattern therefore returns the complete history or fails with Reason::trimmed. The Tail
    /// reports all errors, including invalid arguments.
    [[nodiscard]] Tail tail(const TailOptions& options = {});
    /// Starts reading the log at `from`. The Tail reports all errors, including invalid arguments. Does not block,
    /// except that a tail that follows from From::end() or From::last() waits for a member to report the end, so that
    /// the tail includes every append that begins after this call. With TailOptions::follow or `max_staleness`, the end
    /// is the last commit that the serving member knows of, so such a tail can start earlier. A tail from From::last()
    /// to an earlier end also blocks, while it looks up its start.
    [[nodiscard]] Tail tail(Location from, const TailOptions& options = {});
    /// Returns the position of `location` in the entire log or in `topic`, using linearizable reads. The result is at
    /// most the position after the last record, except that a number is returned without checking that it exists.
    /// Fails with the errors of Tail::next() if a record has to be read. For a pattern, the result is an LSN. In a
    /// compacted topic, the result may be a position without a record, and Location::last() counts such positions too.
    [[nodiscard]] Result<Position> locate(Location location, const Scope& topic = {});
    /// Calls `handler` for each record in order, starting at the cursor `name`, and advances the cursor past the
    /// records for which `handler` has succeeded. Blocks until `options` end the loop or an error occurs. `handler` may
    /// use this client.
    ///
    /// A missing cursor is created at position 1 of ConsumeOptions::topic, or else at the oldest available record. In
    /// the latter case, consume() fails with `conflict` if a topic has a cursor with the same name.
    ///
    /// Each record is processed at least once. The cursor is saved about every 100 ms (at least every second on a slow
    /// link), whenever the consumer has caught up, and when the loop ends. After a crash, the records since the last
    /// save are processed again.
    ///
    /// If `handler` returns an error or throws, the cursor stays at that record and consume() returns the error or
    /// propagates the exception. Fails with `conflict` and Reason::cursor_moved if a save finds that another client
    /// has moved or deleted the cursor. Fails with `not_found` and Reason::trimmed if the next record was trimmed,
    /// unless ConsumeOptions::skip_trimmed is set. Also fails with the errors of Tail::next() and advance_cursor(),
    /// except that ConsumeOptions::follow waits through an outage. The final save is attempted only once, so a consumer
    /// that is stopped during an outage fails if it has unsaved progress.
    [[nodiscard]] Result<void> consume(std::string_view name, const std::function<Result<void>(const Record&)>& handler,
                                       const ConsumeOptions& options = {});
    /// Runs the at-least-once consumer loop on the cursor `name` with a handler that returns nothing. Such a handler
    /// reports a failure by throwing. The overload for a handler that returns a Result documents the loop's errors.
    template <class Handler>
    requires std::is_void_v<std::invoke_result_t<Handler&, const Record&>>
    [[nodiscard]] Result<void> consume(std::string_view name, Handler handler, const ConsumeOptions& options = {}) {
        const auto call = [&handler](const Record& record) -> Result<void> {
            handler(record);
            return {};
        };
        return consume(name, call, options);
    }

    /// Returns the cursor `name`, using a linearizable read. Fails with `not_found` if there is no such cursor.
    /// Each topic has its own cursors. Without `topic`, `name` refers to a cursor of the entire log. The cursors of
    /// patterns share their names with those of the entire log.
    [[nodiscard]] Result<Cursor> cursor(std::string_view name, const Scope& topic = {});
    /// Returns the cursors of the topic or pattern `topic`, or all cursors if there is none, using a linearizable read.
    [[nodiscard]] Result<std::vector<Cursor>> cursors(const Scope& topic = {});
    /// Creates the cursor `name` or moves it in either direction, so that locate(`next`) is the next record to read.
    /// Fails with `not_found` if `next` was trimmed or is beyond the end, with `unavailable` if the cursor limit is
    /// reached, and with `conflict` and Reason::cursor_moved if a condition in `options` is false. The cursor of a
    /// topic or a pattern accepts a trimmed position, and reading from it then fails. If `next` is Location::first() or
    /// a time, the cursor of a pattern accepts the losses so far. A hold must not precede RetentionInfo::gapless_lsn,
    /// so a hold at Location::first() fails if a record does precede that LSN. If a topic has a cursor called `name`,
    /// creating one for the entire log fails with `conflict` unless CursorOptions::must_not_exist is true.
    [[nodiscard]] Result<void> set_cursor(std::string_view name, Location next, const CursorOptions& options = {});
    /// Creates the cursor `name` of `topic` or of the entire log, or moves it forward to locate(`next`). Never moves
    /// the cursor back and does not change its hold. Fails with `not_found` if `next` is beyond the end, or if it was
    /// trimmed and there is no topic. If `expected` is set, fails with `conflict` and Reason::cursor_moved unless the
    /// cursor is at that number. The cursor of a pattern does not advance past records that it had not read when their
    /// topic was deleted: the call fails with Reason::trimmed, and only set_cursor() passes them.
    [[nodiscard]] Result<void> advance_cursor(std::string_view name, Location next,
                                              std::optional<Location> expected = {}, const Scope& topic = {});
    /// Deletes the cursor `name` of `topic`, or of the entire log if there is no topic, and releases its hold. Fails
    /// with `not_found` if there is no such cursor. The cursor of a pattern can also be deleted without the pattern.
    [[nodiscard]] Result<void> delete_cursor(std::string_view name, const Scope& topic = {});

    /// Returns the topic `name`, using a linearizable read. Fails with `not_found` if there is no such topic.
    [[nodiscard]] Result<TopicInfo> topic(std::string_view name);
    /// Returns the topics whose names start with `prefix`, in order of name. Each request reads up to 1,000 topics, so
    /// a longer list is not an atomic snapshot.
    [[nodiscard]] Result<std::vector<TopicInfo>> topics(std::string_view prefix = {});
    /// Atomically creates those of up to 1,024 topics that do not exist, and returns all of them in the order of
    /// `names`. A name has 1 to 255 letters, digits and characters from `._-:/`, and must not be `__all` or have
    /// only dots. A new name must not end in `:NUMBER`. Fails with `conflict` and Reason::topic_limit if the cluster
    /// cannot hold that many topics.
    [[nodiscard]] Result<std::vector<TopicInfo>> create_topics(const std::vector<std::string>& names);
    /// Atomically creates those of the first `count` partitions of the topic `name` that do not exist, and returns all
    /// of them in order. Their names are NAME, NAME:1 and so on, and `count` is at most 1,024. Adding partitions to an
    /// existing topic requires the admin permission, makes Kafka producers move keys, and makes the name alone
    /// ambiguous. Fails with `conflict` and Reason::topic_exists if the topic would have more than `count` partitions.
    [[nodiscard]] Result<std::vector<TopicInfo>> create_partitions(std::string_view name, uint32_t count);
    /// Atomically deletes up to 1,024 topics and their cursors, and ends their tails. The records leave the disks
    /// within a day. Readers and cursors of patterns that have not read them fail with Reason::trimmed. Fails with
    /// `not_found` and deletes nothing if one of the topics does not exist.
    [[nodiscard]] Result<void> delete_topics(const std::vector<std::string>& names);

    /// Removes the records of the entire log that precede locate(`before`), and returns the new start of the log.
    /// Topics with their own age keep their records. If a cursor has a hold before that location, removes only the
    /// records before the hold, and fails with `conflict` and Reason::held. Fails with `not_found` if `before` is after
    /// the log's next LSN. If `before` is a time, fails with `bad_input` if it is more than a minute ahead, and with
    /// `conflict` if the members' clocks have made the timestamps around it unreliable.
    ///
    /// If `topic` is a topic, removes only its records before that position, regardless of rules and holds. Readers
    /// of the entire log may see them until they leave the disks. Fails with `not_found` if `before` is after the
    /// topic's next position.
    [[nodiscard]] Result<TrimResult> trim(Location before, const Scope& topic = {});
    /// Makes all members erase the trimmed, expired, deleted and superseded records from their disks now instead of
    /// within a day. Without EraseOptions::wait, returns once the request is committed, which proves nothing.
    ///
    /// With EraseOptions::wait, succeeds only when every member has erased the records. Otherwise the message names
    /// the obstacles. The error is `conflict` if something keeps the records, such as a hold, a checkpoint or a
    /// compaction lag, and `unavailable` if a member has not finished. Call erase() again once the obstacle is gone.
    [[nodiscard]] Result<EraseResult> erase(const EraseOptions& options = {});
    /// Returns the retention policy and the extent of the log.
    [[nodiscard]] Result<RetentionInfo> retention();
    /// Replaces the entire retention policy and returns the resulting state. Fails with `bad_input` if a limit is set
    /// but not positive.
    [[nodiscard]] Result<RetentionInfo> set_retention(const RetentionPolicy& policy);
    /// Creates or replaces the rule for `pattern`, which keeps the matching topics for `age`, or forever if `age` is
    /// not set. The rule does not bring back trimmed records. Fails with `bad_input` if an argument is invalid or `age`
    /// is not positive, and with `conflict` and Reason::rule_limit if the cluster has 1,024 other rules.
    [[nodiscard]] Result<RetentionInfo> set_retention_rule(std::string_view pattern,
                                                           std::optional<std::chrono::milliseconds> age,
                                                           const RuleOptions& options = {});
    /// Removes the rule for `pattern`, if there is one. Its topics that return to the default immediately lose the
    /// records that precede the start of the log. Fails with `bad_input` if the pattern is invalid.
    [[nodiscard]] Result<RetentionInfo> delete_retention_rule(std::string_view pattern);
    /// Lets the rules of a restored cluster delete records again (see RetentionInfo::is_expiry_paused).
    [[nodiscard]] Result<RetentionInfo> resume_retention_rules();

    /// Stores `data` as a checkpoint: the application's state after the record `upto`. Reads the checkpoint back and
    /// verifies it, so trim(`upto` + 1) is safe if the call succeeds. An identical call can be repeated, and resumes an
    /// interrupted upload. docs/guides/cpp.md shows a complete replica.
    ///
    /// A cluster has one series of checkpoints, so only one application per cluster can use checkpoints. `name`
    /// identifies that application with up to 64 letters, digits and `-_.`. As long as the series has another name,
    /// every function that takes a name fails with `conflict` and Reason::other_checkpoint.
    ///
    /// Fails with `conflict` if another checkpoint for `upto` or a later LSN exists, and with `not_found` if `upto` is
    /// outside the log, the log has gaps after it, or the checkpoint is dropped before it has been verified. Both are
    /// normal if another replica is ahead. Fails with `damaged` if the stored bytes differ from `data`.
    [[nodiscard]] Result<Checkpoint> store_checkpoint(std::string_view name, Lsn upto, std::string_view data);
    /// Stores the content of the file `path` like store_checkpoint(), without holding it in memory. Also fails with
    /// `io` if the file cannot be read, and with `failed` if it changes during the call.
    [[nodiscard]] Result<Checkpoint> store_checkpoint_file(std::string_view name, Lsn upto, const std::string& path);
    /// Downloads the newest checkpoint and verifies its SHA-256. Continue with a tail from its `upto` + 1, and load
    /// again if that tail fails with Reason::trimmed. Returns std::nullopt if there is no checkpoint and the log still
    /// starts at LSN 1. Starts over if the checkpoint is dropped during the download.
    ///
    /// Fails with `not_found` if there is no checkpoint and records were trimmed, with `damaged` if the data is
    /// corrupt, and with `unavailable` if five checkpoints in a row are dropped. No error has Reason::trimmed.
    [[nodiscard]] Result<std::optional<CheckpointData>> load_checkpoint(std::string_view name);
    /// Downloads the newest checkpoint like load_checkpoint(), but into the file `path`, which is left alone if there
    /// is no checkpoint. The data is verified and synced as `PATH.tmp-XXXXXX` with mode 0600, and then renamed. After a
    /// failure or a crash, `path` is therefore unchanged or complete. Only a crash leaves the temporary file behind.
    ///
    /// Also fails with `io` if the file cannot be written, and with `bad_input` if `path` exists and is not a regular
    /// file, which includes a symbolic link.
    [[nodiscard]] Result<std::optional<Checkpoint>> load_checkpoint_file(std::string_view name,
                                                                         const std::string& path);

    /// Uploads a checkpoint of `size` bytes that covers the records through `upto`. Each call to `read` must fill its
    /// argument with the next bytes of the data, whose hash is `sha256`. `read` must not use this client. For data in
    /// a string or a file, use store_checkpoint() or store_checkpoint_file() instead.
    ///
    /// An earlier upload with the same LSN, size and hash is compared with the data and then resumed. Parts from a
    /// concurrent upload are not compared, so verify the result with get_checkpoint() before trimming.
    ///
    /// Fails with `not_found` if `upto` is outside the log or the log has gaps after it, with `conflict` if a
    /// checkpoint for `upto` or a later LSN exists, with `damaged` if the earlier upload differs, or with the error of
    /// `read`.
    [[nodiscard]] Result<Checkpoint> put_checkpoint(std::string_view name, Lsn upto, uint64_t size,
                                                    const std::array<std::byte, 32>& sha256,
                                                    const std::function<Result<void>(MutableBytes)>& read);
    /// Returns the checkpoints, oldest first, including incomplete uploads. Without `name`, the series may have any
    /// name.
    [[nodiscard]] Result<std::vector<Checkpoint>> checkpoints(std::optional<std::string_view> name = std::nullopt);
    /// Downloads a complete checkpoint and passes its bytes to `write` in order. The caller must verify the SHA-256.
    /// Fails with `not_found` if the checkpoint has been dropped, with `damaged` if its data is corrupt, or with the
    /// error of `write`. load_checkpoint() and load_checkpoint_file() are simpler, and verify the data.
    [[nodiscard]] Result<void> get_checkpoint(std::string_view name, const Checkpoint& checkpoint,
                                              const std::function<Result<void>(ByteView)>& write);
    /// Removes a checkpoint or an incomplete upload that checkpoints() has returned, so that it no longer keeps deleted
    /// records on disk. Fails with `not_found` if the cluster does not have it, unless this call may have deleted it
    /// with a request whose response was lost. Fails with `conflict` if the upload has been completed since. `name`
    /// must be the name of the series, and can be omitted only if the series has none.
    [[nodiscard]] Result<void> delete_checkpoint(const Checkpoint& checkpoint, std::string_view name = {});

    /// Returns a file descriptor for an external event loop, without blocking. The descriptor becomes readable when
    /// poll() or Tail::next() has work to do. While appends are pending or a tail is open, also call those functions
    /// at least every 100 ms so that timeouts are handled. The client owns the descriptor, which can be added
    /// to an epoll set. Returns -1 if the process is out of file descriptors.
    [[nodiscard]] int wait_fd();

    /// Without a topic, these functions need an LSN. If a position counts in the entire log, convert it with as_lsn().
    void tail(Position) = delete;
    void locate(Position) = delete;
    void set_cursor(std::string_view, Position) = delete;
    void advance_cursor(std::string_view, Position) = delete;
    void trim(Position) = delete;

    /// The internal state, whose definition is not installed.
    struct Impl;
    /// Creates a client from its internal state. raftd's tests use this constructor to run in the simulator.
    explicit Client(std::shared_ptr<Impl> impl) : impl_(std::move(impl)) {}

private:
    friend struct client::Internals;

    std::shared_ptr<Impl> impl_;
};

}  // namespace raftd
