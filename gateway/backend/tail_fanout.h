// The newest records for all who follow the log at its end: read once, and written out once for all who want
// them in the same form. A reader joins once it has caught up by a tail of its own. One that falls behind
// needs such a tail again. Single-threaded.
#pragma once

#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "client/session.h"
#include "view/records.h"

namespace raftd::gateway {

/// How records are written out, one behind the other.
struct RecordFormat {
    enum class Kind : uint8_t { framed, json_lines, event_stream, none };
    Kind kind = Kind::json_lines;
    view::Framing framing = view::Framing::lines;                 // of framed ones
    view::DataEncoding encoding = view::DataEncoding::automatic;  // in JSON
    uint64_t bytes_max = UINT64_MAX;                              // of a record, in JSON
    std::string id_prefix = {};                                   // of events

    /// Appends the encoded record to `text`. `id_suffix` follows the LSN in the ID of an event.
    void encode(std::string& text, const client::Record& record, std::string_view id_suffix = {}) const;
    bool operator==(const RecordFormat&) const = default;
};

class TailFanout {
public:
    class Channel;

    /// All channels together use at most about `bytes_max` of memory.
    TailFanout(client::Session& session, uint64_t bytes_max) : session_(session), bytes_max_(bytes_max) {}

    /// Returns the channel for a reader that needs the records from `next` on and has seen the log end before
    /// `end`. Returns null if the reader must catch up first or if there are too many channels. A channel
    /// with Shape::none keeps no records: it stops serving `next` when that record arrives, which wakes the
    /// reader.
    std::shared_ptr<Channel> subscribe(const RecordFormat& format, Lsn next, Lsn end);
    /// Once a turn. True: there are new records.
    bool run(Instant now);
    /// When it wants the next turn, whatever happens.
    Instant deadline() const;

private:
    void close_channels();
    void open_tail(Lsn from, uint32_t batch_delay_ms);

    client::Session& session_;
    const uint64_t bytes_max_;
    std::vector<std::weak_ptr<Channel>> channels_;  // one for each form that somebody reads
    std::optional<client::TailId> tail_;            // while there are any
    uint32_t batch_delay_ms_ = 0;                   // its member gathers records for so long
    Instant next_read_at_ = kDistantPast;
};

/// The newest records in one form.
class TailFanout::Channel {
public:
    Channel(RecordFormat format, Lsn first) : format_(std::move(format)), first_lsn_(raw(first)) {}

    /// False: it has no longer, or will never have, what a reader needs that has all before `next`.
    bool can_serve(Lsn next) const { return !is_closed_ && raw(next) >= first_lsn_; }
    /// There is something new for it. Requires: serves(next).
    bool has_record(Lsn next) const { return raw(next) < first_lsn_ + end_offsets_.size(); }
    /// Whole records from `next` on, which then is the one behind them; one, or what fits `bytes_max`. The
    /// view holds until the next turn. Requires: has(next).
    std::string_view read(Lsn& next, size_t bytes_max);

private:
    friend class TailFanout;
    void append(const client::Record& record, uint64_t kept_bytes);

    const RecordFormat format_;
    uint64_t first_lsn_;                // LSN of the first record that is kept
    std::string buffer_;                // of the records kept
    std::deque<uint64_t> end_offsets_;  // of each of them, counted from the first that there was
    uint64_t dropped_bytes_ = 0;        // bytes before text_, counted so
    bool is_closed_ = false;
};

}  // namespace raftd::gateway
