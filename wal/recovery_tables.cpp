// The two decision tables declared in wal/recovery.h, and their lookup functions.
#include <initializer_list>

#include "base/check.h"
#include "wal/recovery.h"

namespace raftd::wal {
namespace {

/// A set of enumerators that a rule matches.
template <class E>
struct EnumSet {
    uint32_t bits = 0;
    constexpr bool contains(E value) const { return (bits >> static_cast<int>(value) & 1) != 0; }
};
template <class E>
constexpr EnumSet<E> any_of(std::initializer_list<E> values) {
    EnumSet<E> set;
    for (E value : values) set.bits |= 1u << static_cast<int>(value);
    return set;
}
template <class E>
constexpr EnumSet<E> any() {
    return {~0u};
}

struct FileRule {
    EnumSet<SealState> seal;
    EnumSet<NextFileState> next;
    EnumSet<FileBody> body;
    FileOutcome outcome;
};
using S = SealState;
using N = NextFileState;
using F = FileOutcome;

/// A roll syncs the new header, then syncs the old seal, and only then writes groups. An invalid header
/// therefore indicates an interrupted creation only if the previous seal is zero and the file has no groups.
constexpr FileRule kFileRules[] = {
    {any<S>(), any_of({N::too_new}), any<FileBody>(), F::too_new},
    {any<S>(), any_of({N::foreign}), any<FileBody>(), F::foreign},

    {any_of({S::no_segment}), any_of({N::absent, N::zero, N::corrupt}), any<FileBody>(), F::corrupt},
    {any_of({S::no_segment}), any_of({N::successor, N::not_successor}), any<FileBody>(),
     F::accept},  // older segments were dropped

    {any_of({S::zero}), any_of({N::absent}), any<FileBody>(), F::end_of_log},
    {any_of({S::zero, S::torn}), any_of({N::successor}), any<FileBody>(), F::finish_roll},
    {any_of({S::zero, S::points_to_other}), any_of({N::zero}), any_of({FileBody::no_groups}), F::spare},
    {any_of({S::zero}), any_of({N::corrupt}), any_of({FileBody::no_groups}), F::remove},
    {any_of({S::zero}), any_of({N::zero, N::corrupt}), any_of({FileBody::has_groups}), F::corrupt},
    {any_of({S::zero}), any_of({N::not_successor}), any<FileBody>(), F::corrupt},

    {any_of({S::torn}), any_of({N::absent, N::zero, N::corrupt, N::not_successor}), any<FileBody>(), F::corrupt},

    {any_of({S::points_to_next}), any_of({N::successor}), any<FileBody>(), F::accept},
    {any_of({S::points_to_next}), any_of({N::absent, N::zero, N::corrupt, N::not_successor}), any<FileBody>(),
     F::corrupt},

    {any_of({S::points_to_other}), any_of({N::zero}), any_of({FileBody::has_groups}), F::corrupt},
    {any_of({S::points_to_other}), any_of({N::absent, N::corrupt, N::successor, N::not_successor}), any<FileBody>(),
     F::corrupt},
};

struct GroupRule {
    EnumSet<GroupStatus> status;
    EnumSet<LaterGroup> later;
    EnumSet<KnownEnd> end;
    GroupOutcome outcome;
};
using GS = GroupStatus;
using L = LaterGroup;
using K = KnownEnd;
using G = GroupOutcome;

/// Only one group is in flight at a time, so only the last group can be torn. Any later group proves that the
/// earlier groups were synced.
constexpr GroupRule kGroupRules[] = {
    {any_of({GS::valid}), any<L>(), any_of({K::none, K::further}), G::accept},
    {any_of({GS::valid}), any<L>(), any_of({K::here}), G::corrupt},
    {any_of({GS::zero, GS::bad_header, GS::bad_entries, GS::out_of_order}), any<L>(), any_of({K::here}), G::end},

    {any_of({GS::out_of_order}), any<L>(), any_of({K::none, K::further}), G::corrupt},
    {any_of({GS::zero}), any_of({L::none}), any_of({K::none}), G::end},
    {any_of({GS::bad_header, GS::bad_entries}), any_of({L::none}), any_of({K::none}), G::torn},
    {any_of({GS::zero, GS::bad_header, GS::bad_entries}), any_of({L::none}), any_of({K::further}), G::corrupt},
    {any_of({GS::zero, GS::bad_header}), any_of({L::contiguous}), any_of({K::none, K::further}), G::skip},
    {any_of({GS::bad_entries}), any_of({L::contiguous}), any_of({K::none, K::further}), G::corrupt},
    {any_of({GS::zero, GS::bad_header, GS::bad_entries}), any_of({L::after_gap}), any_of({K::none, K::further}),
     G::corrupt},
};

}  // namespace

FileOutcome decide_file(SealState seal, NextFileState next, FileBody body) {
    for (const FileRule& rule : kFileRules)
        if (rule.seal.contains(seal) && rule.next.contains(next) && rule.body.contains(body)) return rule.outcome;
    UNREACHABLE();
}

GroupOutcome decide_group(GroupStatus status, LaterGroup later, KnownEnd known_end) {
    for (const GroupRule& rule : kGroupRules)
        if (rule.status.contains(status) && rule.later.contains(later) && rule.end.contains(known_end))
            return rule.outcome;
    UNREACHABLE();
}

int count_matching_file_rules(SealState seal, NextFileState next, FileBody body) {
    int count = 0;
    for (const FileRule& rule : kFileRules)
        if (rule.seal.contains(seal) && rule.next.contains(next) && rule.body.contains(body)) ++count;
    return count;
}

int count_matching_group_rules(GroupStatus status, LaterGroup later, KnownEnd known_end) {
    int count = 0;
    for (const GroupRule& rule : kGroupRules)
        if (rule.status.contains(status) && rule.later.contains(later) && rule.end.contains(known_end)) ++count;
    return count;
}

}  // namespace raftd::wal
