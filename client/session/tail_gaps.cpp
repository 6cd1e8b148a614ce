// The parts of TailStream that deal with records that are missing on purpose.
//
// A read of the entire log has two phases. An ordinary stream has every entry and is verified by its chain, but a
// member serves it only from its gapless point on, and otherwise ends it with TailCode::has_gaps. The tail then reads
// the live records up to that point with a *sparse* stream, and opens an ordinary stream there. The point may overtake
// a tail any number of times. Every change of phase continues at the LSN after the received ones, on any member.
//
// A gap takes effect when next() reaches it, so the records before a gap are always returned.
#include <algorithm>

#include "client/session/tail_stream.h"

namespace raftd::client {

/// Returns the last LSN that the sparse phase reads.
Lsn TailStream::last_sparse_lsn() const {
    const Lsn last = received_.sparse_end - 1;
    const bool has_earlier_end = tail_options_.to > Position{} && as_lsn(*tail_options_.to) < last;
    return has_earlier_end ? as_lsn(*tail_options_.to) : last;
}

/// Handles a report that the next entry precedes the member's gapless point, which is at the LSN `gapless`.
void TailStream::on_has_gaps(Lsn gapless, Instant now) {
    const bool is_ordinary_stream = scope().is_log() && !reads_set() && !is_sparse();
    if (!is_ordinary_stream || gapless <= Lsn{1}) return on_invalid_data("unexpected report of gaps", now);

    // A tail that needs every entry cannot use a sparse stream, which has only the live records.
    if (reads_commands() || tail_options_.with_deletions) return fail_trimmed(as_position(gapless));

    const bool was_by_index = received_.log_point && !received_.resumes_by_lsn;
    Lsn next = as_lsn(next_);
    if (received_.log_point) {
        next = std::max(next, received_.log_point->lsn_next);
        received_.log_point->lsn_next = next;
        received_.resumes_by_lsn = true;
    }

    const bool starts_at_end = next == Lsn{} && tail_options_.from == From::end();
    if (next < gapless && !starts_at_end)
        received_.sparse_end = gapless;
    else if (!was_by_index)  // otherwise only internal entries are missing
        retry(now, Errc::unavailable, "the log was cleaned while the start position was being located");
}

/// Handles the regular end of a sparse stream.
void TailStream::on_sparse_end(Instant now) {
    if (!received_.log_point || received_.log_point->lsn_next <= last_sparse_lsn())
        return on_invalid_data("the stream ended before the requested LSN", now);
    received_.sparse_end = {};
    if (tail_options_.to && as_position(received_.log_point->lsn_next) > *tail_options_.to) finish({});
}

/// Moves a tail of the entire log over the LSNs before `available`, which have no record. Returns false if that has
/// ended the tail.
bool TailStream::pass_gap(Position available) {
    if (available <= next_ || (tail_options_.to && next_ > *tail_options_.to)) return true;
    if (tail_options_.allow_gaps) {
        if (first_gap_ == Lsn{}) first_gap_ = as_lsn(next_);
        next_ = available;
        return true;
    }

    nearest_ = available;
    finish(gap_error(as_lsn(next_)));
    discard_buffer();
    return false;
}

/// Returns true if a stream has ended on a member that lacks records which supersede those that another member has
/// omitted. Only a read that accepts stale data can meet such a member.
bool TailStream::is_behind_compaction(const proto::TailEnd& end) const {
    const bool is_at_end = end.code == proto::TailCode::end || end.code == proto::TailCode::beyond_end;
    return is_at_end && !tail_options_.to && Position{end.lsn} < received_.compacted_last;
}

}  // namespace raftd::client
