// Distributes new records to all readers that follow the end of the log. Each record is fetched from the
// cluster once and encoded once per output format. A reader catches up through its own tail before it
// subscribes, and opens its own tail again if it falls behind. Records are delivered immediately under light load,
// and in paced batches under heavy load. Single-threaded.
//
// Readers of a topic share the same tail of the entire log, and a record visits only the channels of its topic. When
// such a channel is created, the shared tail may already have passed newer records of the topic, or its deletion. A
// history of the latest batches rules out the records, and a linearizable lookup of the name detects the deletion.
// The deletion or trim of a topic closes its channels, so that a member decides what their readers may still read.
// Records also expire or are compacted away while they are in a channel, which kStaleTimeMax accounts for. If the
// members remove entries that the shared tail has not read, the tail fails, and all channels close.
#pragma once

#include <deque>
#include <list>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/codec.h"
#include "client/session/session.h"
#include "view/records.h"

namespace raftd::gateway {

/// Records in a gateway's memory may have become dead since they arrived. A reader gets them for at most this long
/// before it asks a member again.
inline constexpr Duration kStaleTimeMax = seconds(5);

/// Describes how records are encoded in a response body.
struct RecordFormat {
    /// `binary` keeps the data, times and metadata of a record for decode_binary().
    enum class Kind : uint8_t { framed, json_lines, event_stream, packed, binary, none };
    Kind kind = Kind::json_lines;
    view::Framing framing = view::Framing::lines;                 // for Kind::framed
    view::DataEncoding encoding = view::DataEncoding::automatic;  // of the record data in JSON
    uint64_t bytes_max = UINT64_MAX;                              // JSON truncates records to this size
    std::string id_prefix = {};                                   // starts each ID in an event stream
    Scope scope = {};  // has the name and the ID if the response contains only one topic
    /// Appends the encoded record to `text`. `id_suffix` follows the record's position in the ID of an event.
    void encode(std::string& text, const client::StreamRecord& record, std::string_view id_suffix = {}) const;
    /// Returns the notice that the LSNs in [begin, end) are missing, or an empty string if the format has no notices.
    std::string encode_gap(Lsn begin, Lsn end, std::string_view id_suffix) const;
    /// Reads one record that was encoded as Kind::binary. The result points into the reader's buffer.
    static client::StreamRecord decode_binary(ByteReader& reader);
    bool operator==(const RecordFormat&) const = default;
};

/// A queue of consecutive encoded records.
class EncodedRecords {
public:
    void append(const RecordFormat& format, const client::StreamRecord& record, std::string_view id_suffix = {});
    /// Appends `text`, which may be empty, in place of a record.
    void append_notice(std::string_view text);
    /// Returns as many complete records starting at index `next` as fit in `bytes_max`, but at least one, and
    /// advances `next` past them. The view is valid until the queue changes. Requires that `next` is below size().
    std::string_view read(uint64_t& next, size_t bytes_max) const;
    /// Removes the oldest records once more than twice `kept_bytes` are held, and returns their number.
    uint64_t shrink(uint64_t kept_bytes);
    /// Removes all records, and frees the buffer if it is larger than `kept_bytes`.
    void clear(size_t kept_bytes = 0);
    uint64_t size() const { return end_offsets_.size(); }
    uint64_t memory_bytes() const { return buffer_.capacity() + size() * sizeof(uint64_t); }

private:
    std::string buffer_;
    std::deque<uint64_t> end_offsets_;  // where each record ends, counting dropped_bytes_
    uint64_t dropped_bytes_ = 0;        // bytes removed from the front of buffer_ so far
};

/// Shares one tail of the log among all readers that have caught up, with one Channel per RecordFormat.
class TailFanout {
public:
    class Channel;

    /// All channels together use at most about `bytes_max` of memory. The TailFanout must outlive its channels.
    TailFanout(client::Session& session, uint64_t bytes_max) : session_(session), bytes_max_(bytes_max) {}

    /// Returns the channel for a reader that needs the records starting at the position `next`, and whose own `tail`
    /// has caught up. Returns null if the reader must catch up again or if there are too many channels. A channel
    /// with Kind::none stores no records: it stops serving `next` when that record arrives, which wakes the reader. The
    /// format's scope must not be a pattern.
    std::shared_ptr<Channel> subscribe(const RecordFormat& format, Position next, const client::TailStream& tail) {
        return subscribe(format, next, tail.last_position() + 1, tail.caught_up_lsn());
    }
    /// Subscribes a reader without a tail, which knows that the position `end` followed the last record of the format's
    /// scope when the log ended at the LSN `log_last`.
    std::shared_ptr<Channel> subscribe(const RecordFormat& format, Position next, Position end, Lsn log_last);
    /// Reads new records into the channels. Call this in each turn. Returns the topics whose subscribers need to
    /// run, because records arrived or their channels were closed. kNoTopic stands for the entire log.
    std::vector<TopicId> run(Instant now);
    /// Records the time at which the subscribers finished running. Call this after each run() that returned a topic.
    /// Time spent on a delivery does not count as idle time. Otherwise, slow deliveries could hold an appender
    /// below the rate at which pacing starts.
    void end_delivery(Instant now) { delivered_at_ = now; }
    /// Returns the time at which run() must be called even if no event arrives, or kNever.
    Instant deadline() const;

private:
    using Channels = std::multimap<TopicId, Channel*>;
    /// Adjacent records of one topic.
    struct TopicRun {
        TopicId topic;
        Lsn last;
    };

    /// A copy of a record whose append may have another record in the same topic.
    struct HeldRecord {
        client::StreamRecord record;  // its views are replaced with the other fields
        std::string data, metadata, topic_name;
    };

    void start(Lsn from);
    void open_tail(Lsn from, uint32_t batch_delay_ms);
    bool may_have_passed(TopicId topic, Lsn after) const;
    void read_records(Instant now);
    void distribute(const client::StreamRecord& record, uint64_t log_kept_bytes);
    void distribute_in_topic(const client::StreamRecord& record);
    void release(HeldRecord& held, bool is_continued);
    void append_to_topics(const client::StreamRecord& record);
    void append_to_topic(Channel& channel, const client::StreamRecord& record);
    void release_memory(Channel& channel);
    void verify_topic(Channel& channel);
    void close_topic(TopicId topic);
    void wake(Channel& channel);
    Duration update_pacing(Instant now, int64_t appends);

    client::Session& session_;
    const uint64_t bytes_max_;
    Channels channels_;                   // the open channels: one per format in use
    std::optional<client::TailId> tail_;  // open while there are channels
    Lsn next_lsn_{};                      // LSN of the next record to distribute
    bool has_position_ = false;           // a member has chosen where tail_ starts, so tail_ sees all later deletions
    std::deque<TopicRun> history_;        // all distributed records of topics after history_after_
    Lsn history_after_{};
    std::map<TopicId, HeldRecord> held_;  // the latest record of each topic with channels in the unfinished append
    std::vector<std::weak_ptr<Channel>> unverified_;  // channels whose topic may have been deleted earlier
    std::list<Channel*> buffering_;                   // topic channels with records, least recently used first
    uint64_t topic_bytes_ = 0;                        // the memory of the records in buffering_
    std::vector<TopicId> woken_;                      // the result of the current run()
    int64_t woken_readers_ = 0;
    uint64_t run_count_ = 0;
    uint32_t batch_delay_ms_ = 0;  // how long the member batches records for tail_
    Instant next_read_at_ = kDistantPast;
    Instant delivered_at_{};
    Duration load_{};  // the level of the leaky bucket at delivered_at_
    bool is_paced_ = false;
};

/// A bounded buffer of the newest records of the log or of one topic, encoded in one format. Records are identified
/// by their positions in RecordFormat::scope.
class TailFanout::Channel : public std::enable_shared_from_this<Channel> {
public:
    Channel(TailFanout& fanout, const RecordFormat& format, Position first)
        : fanout_(fanout), format_(format), first_(first), entry_(fanout.channels_.emplace(format.scope.id(), this)) {}
    ~Channel() { close(); }
    Channel(const Channel&) = delete;
    Channel& operator=(const Channel&) = delete;

    /// Returns true if the record at `next` is buffered or will be. Returns false if the record is older than
    /// the buffer or the channel is closed.
    bool can_serve(Position next) const { return entry_ && next >= first_; }
    /// Returns true if the record at `next` has arrived. Requires can_serve(next).
    bool has_record(Position next) const { return next < end(); }
    /// Returns the position of the next record to arrive.
    Position end() const { return first_ + records_.size(); }
    /// Returns as many complete encoded records starting at `next` as fit in `bytes_max`, but at least one,
    /// and advances `next` past them. The view is valid until the next call to TailFanout::run(). Requires
    /// has_record(next).
    std::string_view read(Position& next, size_t bytes_max) const;
    /// Empties the buffer if it may have a record before the LSN `floor`. A reader that subscribes
    /// without a tail of its own must call this, or it could receive records that were removed long ago.
    void drop_if_before(Lsn floor);

private:
    friend class TailFanout;
    void append(const client::StreamRecord& record, uint64_t kept_bytes);
    void drop_records();
    void close();

    TailFanout& fanout_;
    const RecordFormat format_;
    Position first_;    // the position of the first stored record
    Lsn oldest_lsn_{};  // no record in the buffer of a topic's channel is older
    EncodedRecords records_;
    std::optional<Channels::iterator> entry_;                 // empty once the channel is closed
    std::optional<std::list<Channel*>::iterator> buffering_;  // set while records_ counts toward topic_bytes_
    std::shared_ptr<const client::TopicLookup> lookup_;       // verifies that the topic still exists
    bool is_verified_ = false;
    uint64_t woken_in_run_ = 0;
};

}  // namespace raftd::gateway
