// Finds where a trim of one topic falls in the log. The replicated state knows neither the LSN of a position nor the
// size of a topic's newest records, so the leader looks both up before it proposes the trim. Loop thread only.
#pragma once

#include <deque>
#include <functional>
#include <optional>

#include "base/shares.h"
#include "daemon/log/topic_index.h"

namespace raftd::daemon {

/// The point at which a topic is cut.
struct TopicCut {
    Position before{};  // the first position that remains; 0 if there is nothing to trim
    Lsn lsn{};          // see pb::TrimTopic
    /// True if some records could not be measured, so that a later search may find a higher position.
    bool is_too_low = false;
};

/// Searches the applied log for one cut at a time. The clients take turns, so that one with many trims holds up neither
/// the others nor the size limits. Callbacks run at the end of a turn.
///
/// Invariant: a read or a job runs only for the current search.
class TrimFinder final : public Component {
public:
    using Callback = std::function<void(const Result<TopicCut>&)>;

    TrimFinder(Context& context, const state::State& state, LogReader& reader, TopicIndex& index)
        : Component(context), state_(state), reader_(reader), index_(index), waiting_("trims", context.delays()) {}

    /// Finds the LSN for the trim of `topic` before the position `before` that `client` has requested. Errors:
    /// not_found if the topic does not exist or ends earlier; damaged if the position is in an unreadable file;
    /// unavailable. The number of searches has no limit of its own, so `done` must hold the request's slot.
    void find_position(const ClientId& client, TopicId topic, Position before, Callback done);
    /// Finds the highest cut between two batches that leaves at least `bytes` of encoded batches. Errors: as above.
    void find_size(TopicId topic, uint64_t bytes, Callback done);

    void end_turn() override;
    Instant deadline() const override;

private:
    struct RowsJob;
    enum class Phase : uint8_t { starting, summing, scanning, done };
    /// A batch that the scan has met at or after the cut.
    struct Batch {
        Position end{};
        Lsn end_lsn{};
        uint64_t bytes = 0;
    };
    /// Every search scans the batches forward from the position before the cut. A search by size first sums the topic's
    /// rows backward to find the row that reaches the limit, and its scan then moves the cut through that row.
    struct Search {
        TopicId topic = kNoTopic;
        uint64_t bytes = 0;  // the size to keep, or 0 for a search by position
        Callback done;
        TopicCut cut{};
        Phase phase = Phase::starting;
        uint64_t summed = 0;  // the size of the rows and batches from `cut.before` on that have been counted
        Position scan_end{};
        std::deque<Batch> scanned{};      // from `cut.before` on
        Index next{};                     // summing continues before this entry, and scanning at it
        Index last{};                     // the topic's last entry when the search started
        std::deque<IndexRange> ranges{};  // remain to be scanned up to `searched`
        Index searched{};
        bool has_lsn = false;           // the scan has met the batch with the last trimmed position
        bool needs_live_batch = false;  // only an earlier live batch can prove that the cut removes live records
        bool has_skipped = false;       // the scan has passed an unreadable file
        std::optional<EntryHeader> first_remaining{};  // the first batch after the initial cut
        uint32_t failures = 0;
        std::optional<Error> error{};
    };

    bool has_work() const;
    void advance(Search& search);
    void start(Search& search, const state::NamedTopic& topic);
    void add_rows(Search& search, std::span<const snapshot::TopicRow> rows);
    void sum_files(Search& search, Lsn live_begin);
    void begin_scan(Search& search, Position end);
    void scan(Search& search, Lsn live_begin);
    void on_read(Search& search, const wal::ReadResult& result);
    void scan_entries(Search& search, ByteView entries);
    void on_batch(Search& search, const EntryHeader& batch);
    void note_earlier_batch(Search& search, const EntryHeader& batch);
    void finish_scan(Search& search);
    bool check_invariants() const override;

    const state::State& state_;
    LogReader& reader_;
    TopicIndex& index_;
    FairQueue<Search> waiting_;  // the searches by size count as one client without a name
    std::optional<Search> current_;
    bool is_waiting_ = false;  // for a read or a job
    Instant retry_at_{};
};

}  // namespace raftd::daemon
