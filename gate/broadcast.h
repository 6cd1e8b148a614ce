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

namespace raftd::gate {

/// How records are written out, one behind the other.
struct RecordForm {
    enum class Shape : uint8_t { framed, lines_of_json, events, none };
    Shape shape = Shape::lines_of_json;
    view::Framing framing = view::Framing::lines;  // of framed ones
    view::DataAs data = view::DataAs::automatic;   // in JSON
    uint64_t bytes_max = UINT64_MAX;               // of a record, in JSON
    std::string id_prefix = {};                    // of events

    /// Appends the encoded record to `text`. `id_suffix` follows the LSN in the ID of an event.
    void add(std::string& text, const client::Record& record, std::string_view id_suffix = {}) const;
    bool operator==(const RecordForm&) const = default;
};

class Broadcast {
public:
    class Channel;

    /// All channels together use at most about `bytes_max` of memory.
    Broadcast(client::Session& session, uint64_t bytes_max) : session_(session), bytes_max_(bytes_max) {}

    /// Returns the channel for a reader that needs the records from `next` on and has seen the log end before
    /// `end`. Returns null if the reader must catch up first or if there are too many channels. A channel
    /// with Shape::none keeps no records: it stops serving `next` when that record arrives, which wakes the
    /// reader.
    std::shared_ptr<Channel> join(const RecordForm& form, Lsn next, Lsn end);
    /// Once a turn. True: there are new records.
    bool run(Instant now);
    /// When it wants the next turn, whatever happens.
    Instant deadline() const;

private:
    void end();
    void open(Lsn from, uint32_t gathers_ms);

    client::Session& session_;
    const uint64_t bytes_max_;
    std::vector<std::weak_ptr<Channel>> channels_;  // one for each form that somebody reads
    std::optional<client::TailId> tail_;            // while there are any
    uint32_t gathers_ms_ = 0;                       // its member gathers records for so long
    Instant next_at_{INT64_MIN};
};

/// The newest records in one form.
class Broadcast::Channel {
public:
    Channel(RecordForm form, Lsn first) : form_(std::move(form)), first_(raw(first)) {}

    /// False: it has no longer, or will never have, what a reader needs that has all before `next`.
    bool serves(Lsn next) const { return !over_ && raw(next) >= first_; }
    /// There is something new for it. Requires: serves(next).
    bool has(Lsn next) const { return raw(next) < first_ + ends_.size(); }
    /// Whole records from `next` on, which then is the one behind them; one, or what fits `bytes_max`. The
    /// view holds until the next turn. Requires: has(next).
    std::string_view take(Lsn& next, size_t bytes_max);

private:
    friend class Broadcast;
    void add(const client::Record& record, uint64_t kept_bytes);

    const RecordForm form_;
    uint64_t first_;             // LSN of the first record that is kept
    std::string text_;           // of the records kept
    std::deque<uint64_t> ends_;  // of each of them, counted from the first that there was
    uint64_t dropped_ = 0;       // bytes before text_, counted so
    bool over_ = false;
};

}  // namespace raftd::gate
