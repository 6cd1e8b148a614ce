// Distributes new records to all readers that follow the end of the log. Each record is fetched from the
// cluster once and encoded once per output format. A reader catches up through its own tail before it
// subscribes, and opens its own tail again if it falls behind. Records are delivered immediately under light load,
// and in paced batches under heavy load. Single-threaded.
#pragma once

#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "client/session.h"
#include "view/records.h"

namespace raftd::gateway {

/// Describes how records are encoded in a response body.
struct RecordFormat {
    enum class Kind : uint8_t { framed, json_lines, event_stream, none };
    Kind kind = Kind::json_lines;
    view::Framing framing = view::Framing::lines;                 // for Kind::framed
    view::DataEncoding encoding = view::DataEncoding::automatic;  // of the record data in JSON
    uint64_t bytes_max = UINT64_MAX;                              // JSON truncates records to this size
    std::string id_prefix = {};                                   // starts each ID in an event stream

    /// Appends the encoded record to `text`. `id_suffix` follows the LSN in the ID of an event.
    void encode(std::string& text, const client::Record& record, std::string_view id_suffix = {}) const;
    bool operator==(const RecordFormat&) const = default;
};

/// Shares one tail of the log among all readers that have caught up, with one Channel per RecordFormat.
class TailFanout {
public:
    class Channel;

    /// All channels together use at most about `bytes_max` of memory.
    TailFanout(client::Session& session, uint64_t bytes_max) : session_(session), bytes_max_(bytes_max) {}

    /// Returns the channel for a reader that needs the records starting at `next`. `end` is the log sequence
    /// number (LSN) after the last record that the reader knows to exist. Returns null if the reader must
    /// catch up first or if there are too many channels. A channel of Kind::none keeps no records: it stops
    /// serving `next` when that record arrives, which wakes the reader.
    std::shared_ptr<Channel> subscribe(const RecordFormat& format, Lsn next, Lsn end);
    /// Reads new records into the channels. Call this in each turn. Returns true if the subscribers need to
    /// run, because records arrived or the channels were closed.
    bool run(Instant now);
    /// Records the time at which the subscribers finished running. Call this after each run() that returned true.
    /// Time spent on a delivery does not count as idle time. Otherwise, slow deliveries could hold an appender
    /// below the rate at which pacing starts.
    void end_delivery(Instant now) { delivered_at_ = now; }
    /// Returns the time at which run() must be called even if no event arrives, or kNever.
    Instant deadline() const;

private:
    void close_channels();
    void open_tail(Lsn from, uint32_t batch_delay_ms);
    Duration update_pacing(Instant now, int64_t appends);

    client::Session& session_;
    const uint64_t bytes_max_;
    std::vector<std::weak_ptr<Channel>> channels_;  // one per format in use
    std::optional<client::TailId> tail_;            // open while there are channels
    uint32_t batch_delay_ms_ = 0;                   // how long the member batches records for tail_
    Instant next_read_at_ = kDistantPast;
    Instant delivered_at_{};
    Duration load_{};  // the level of the leaky bucket at delivered_at_
    bool is_paced_ = false;
};

/// A bounded buffer of the newest records, encoded in one format.
class TailFanout::Channel {
public:
    Channel(RecordFormat format, Lsn first) : format_(std::move(format)), first_lsn_(raw(first)) {}

    /// Returns true if the record at `next` is buffered or will be. Returns false if the record is older than
    /// the buffer or the channel is closed.
    bool can_serve(Lsn next) const { return !is_closed_ && raw(next) >= first_lsn_; }
    /// Returns true if the record at `next` has arrived. Requires can_serve(next).
    bool has_record(Lsn next) const { return raw(next) < first_lsn_ + end_offsets_.size(); }
    /// Returns as many complete encoded records starting at `next` as fit in `bytes_max`, but at least one,
    /// and advances `next` past them. The view is valid until the next call to TailFanout::run(). Requires
    /// has_record(next).
    std::string_view read(Lsn& next, size_t bytes_max);

private:
    friend class TailFanout;
    void append(const client::Record& record, uint64_t kept_bytes);

    const RecordFormat format_;
    uint64_t first_lsn_;                // LSN of the first record that is kept
    std::string buffer_;                // the encoded records
    std::deque<uint64_t> end_offsets_;  // where each record ends, counting dropped_bytes_
    uint64_t dropped_bytes_ = 0;        // bytes removed from the front of buffer_ so far
    bool is_closed_ = false;
};

}  // namespace raftd::gateway
