// A tail of a key sends the live records with that key from one topic or from the topics of a pattern. It is a
// PatternTail that reduces each batch to those records, and that reads only the LSNs which the key index names. Where
// the index has a gap or is disabled, the tail reads the topics like any PatternTail, with the same result.
//
// To start at the last N records, the tail first counts backward. It takes LSNs from the index where it can trust them,
// and otherwise reads windows of the log without sending them. Loop thread only.
// Read next: daemon/keys/key_index.h.
#pragma once

#include <deque>
#include <map>

#include "daemon/keys/key_index.h"
#include "daemon/tails/pattern_tail.h"

namespace raftd::daemon {

/// The parts of a proto::KeyTailOpen that a tail of a pattern lacks.
struct KeySelection {
    std::string key;
    bool is_one_topic = false;  // the pattern is the name of a topic, and does not cover its other partitions
    bool is_bare_name = false;  // see proto::kTailBareName
    TopicId topic = kNoTopic;   // the ID that the topic must have, if any
};

/// Streams the live records that have one key.
///
/// Invariants:
/// - `rows_` is in order and precedes `rows_end_`.
/// - The tail has a Countdown exactly while it counts.
class KeyTail final : public PatternTail {
public:
    KeyTail(TailContext& shared, const TailRequest& request, Pattern pattern, const proto::PatternTailOpen& open,
            KeySelection selection);

    bool names_unknown_topic() const override;
    void seek(uint64_t& budget) override;
    bool check_invariants() const override;

private:
    /// The progress of the search for the last records.
    struct Countdown {
        uint64_t missing;          // the number of records that remain to be found
        Lsn stop;                  // the value of `stop_` for the records that are sent
        state::LsnRange counted;   // grows backward, and includes the window that is being read
        Lsn found_end;             // `found` has the LSNs of all counted records before this one
        uint64_t window_lsns;      // the size of the next window in a gap
        std::deque<Lsn> found{};   // in order
        std::deque<Lsn> window{};  // the last `missing` records that the current window has had so far

        /// Counts the record that precedes all those counted so far.
        void add(Lsn lsn);
    };
    /// What the index tells about a range of LSNs.
    struct Rows {
        state::LsnRange covered;  // the part of the range, from where the search began, that `lsns` is complete for
        state::LsnRange gap{};    // follows `covered` in the direction of the search; may be empty
        std::vector<Lsn> lsns{};  // of the rows whose records are not dead, in the direction of the search
        bool may_be_compacted = false;  // compaction may have removed one of these records
    };
    /// A search of the index, with what is needed to interpret its result.
    struct Search {
        state::LsnRange range;
        KeySearch request;
        std::map<snapshot::KeyHash, TopicId> topics{};
    };

    bool has_lost_topic();
    bool check_deletions() override;

    void start_countdown(Lsn stop);
    void finish(uint64_t& budget) override;
    void count_rows(const Rows& rows);
    void read_window(const state::LsnRange& lsns);
    void end_countdown();

    void read_next(uint64_t& budget) override;
    void search_keys(const state::LsnRange& range, uint64_t& budget);
    void on_matches(const Search& search, const KeyMatches& matches);
    void pass_other_keys();
    void read_rows(uint64_t& budget);
    void read_rows_from_files();
    void on_read(const wal::ReadResult& result) override;
    void on_unreadable() override;

    bool take_batch(const EntryHeader& header, ByteView entry, proto::PatternBatch description, Frame& frame) override;
    void report_progress() override;
    Lsn last_lsn() const override;
    void send(const Frame& frame) override;

    const KeySelection selection_;
    std::optional<Countdown> countdown_;
    std::deque<Lsn> rows_;  // Between `next_lsn_` and `rows_end_`, only the records with these LSNs can have the key.
    Lsn rows_end_{};
    Lsn scan_end_{};                  // The index is not used for the records before this LSN.
    std::optional<Lsn> reading_row_;  // The read of files that is in flight starts at this one of `rows_`.
};

}  // namespace raftd::daemon
