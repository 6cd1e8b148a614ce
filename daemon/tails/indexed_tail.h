// The common part of the tails of known topics (P11). The topic index tells which ranges of the log to read
// (daemon/log/topic_index.h). If the index proves wrong, the tail scans all applied entries instead.
//
// Such a tail delivers the records at or above each topic's floor, whichever files still contain others. The floor does
// not tell which position is the first live one. The tail finds that out when the first live record has a higher
// position than expected. It passes a missing position of a compacted topic only if that position is certainly live.
//
// The tail reads on after an unreadable file, and fails only once a position is missing that the file may have had.
// Loop thread only.
// Read next: daemon/tails/topic_tail.h and daemon/tails/topic_set_tail.h.
#pragma once

#include <functional>
#include <span>

#include "daemon/tails/filtered_tail.h"

namespace raftd::daemon {

/// How far a tail has read one topic.
struct TopicRead {
    TopicId id = kNoTopic;
    Position position{};          // The next record to send has this position.
    Position stop{UINT64_MAX};    // No record at or after this position is sent.
    bool is_start_open = false;   // The tail starts at the first suitable record at or after `position`.
    bool by_record_time = false;  // `time_ms` refers to record times, which may be in any order.
    bool uses_index = true;       // This is false once the index has proven wrong.
    uint64_t time_ms = 0;         // While is_start_open, records before this time are not suitable.
    Lsn lsn_min{1};               // The record at `position` has at least this LSN, which is 0 if unknown.
    Index index_min{};            // That record is in this entry or a later one.
    /// If `stop` is the end that the topic had, and not the client's choice, the LSN after its last record. Otherwise
    /// 0.
    Lsn stop_lsn{};
    bool may_need_unreadable =
        false;                  // The record at `position` may be in an unreadable file that the tail has passed.
    Lsn looked_back_to{};       // The tail has looked for a live record before `position` when the floor had this LSN.
    state::TopicFloor floor{};  // IndexedTail::refresh() updates the floor and `start`.
    state::StartBounds start{};

    bool is_finished() const { return position >= stop; }
    /// Makes the read end at the current end of `topic`.
    void stop_at_end_of(const state::NamedTopic& topic) {
        stop = topic.record.next_position;
        stop_lsn = topic.details.end_lsn;
    }
    /// Returns true if `position` is certainly live, even if it has no record.
    bool is_live() const { return position >= start.first_max || (position >= floor.position && lsn_min >= floor.lsn); }
    /// Returns true if the topic has gaps, and only an earlier live record could prove that `position` is live.
    bool may_have_missed() const { return floor.has_gaps && position > start.first_min && !is_live(); }
    /// Returns true if only compaction can have removed the records from `position` on.
    bool accepts_gap() const { return floor.has_gaps && is_live() && !may_need_unreadable; }
};

/// The operations on a TopicRead. The subclass owns one TopicRead for each of its topics.
class IndexedTail : public FilteredTail {
protected:
    /// What to do with a batch of a topic that the tail reads.
    enum class Verdict : uint8_t {
        skip,  // the batch has no requested record
        take,  // the caller describes the batch in the frame and calls take_batch()
        stop,  // the tail cannot proceed past the batch in the same frame
    };

    using FilteredTail::FilteredTail;

    /// Ends the tail for a reason that concerns the topic of `read`.
    virtual void end_for(const TopicRead& read, proto::TailCode code, Position position) = 0;

    /// Starts `read` at the creation of its topic, and returns that topic. Ends the tail and returns std::nullopt if
    /// the topic does not exist or the client may not read it.
    std::optional<state::NamedTopic> start_read(TopicRead& read);
    /// Returns the topic of `read` and applies its current floor and plan. Ends the tail and returns std::nullopt if
    /// the topic was deleted or this member cannot serve it.
    std::optional<state::NamedTopic> refresh(TopicRead& read);
    /// Returns the first entry from `next_` on that may have a live record of `topic`, whose read is `read`.
    Index skip_dead_entries(const TopicRead& read, const state::NamedTopic& topic) const;
    /// Continues after the range whose read has failed. `reads` are all unfinished reads of the tail.
    void skip_unreadable(std::span<TopicRead> reads);
    /// Calls search_index() for `reads`, which are in order of ID.
    void search(std::span<const TopicRead> reads, std::function<void()> on_done = {});
    /// Decides about the batch `entry` of the topic of `read`. May end the tail or move it back.
    Verdict judge_batch(TopicRead& read, const EntryHeader& header, ByteView entry, const Frame& frame);
    /// Adds the batch `entry` to `frame` and advances `read` past it.
    void take_batch(TopicRead& read, const EntryHeader& header, ByteView entry, Frame& frame);
    /// Handles missing records between the position of `read` and the position `available`. Returns true if the tail
    /// now continues at `available`, or has reached its stop. Otherwise the tail has ended or will search again.
    bool skip_gap(TopicRead& read, Position available);

private:
    void note_earlier_batch(TopicRead& read, const EntryHeader& header);
    void search_again(Index from);

    bool looks_back_ = false;  // a search for a read that is in doubt starts at its floor
};

}  // namespace raftd::daemon
