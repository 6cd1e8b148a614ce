// Gives filters to the runs in which searches often find nothing, as in every run if appends have new keys or IDs.
// Such a search then ends in memory, without waiting for a worker. A member that is rarely searched builds no filter.
// Loop thread only. daemon/keys/key_index.h is the only user.
#pragma once

#include "daemon/context.h"
#include "daemon/keys/key_ranges.h"

namespace raftd::daemon {

/// Builds one filter at a time, in short jobs, and sets KeyPart::filter once it has every row of the run.
///
/// Invariant: the filters, including the one that is being built, have at most KeyIndexLimits::filter_bytes.
class KeyFilters {
public:
    KeyFilters(Context& context, const KeyRanges& ranges) : context_(context), ranges_(ranges) {}

    /// Records that a search has read the run of `part` and found nothing.
    void note_miss(const SharedKeyPart& part);

private:
    struct GroupJob;

    bool make_room(uint64_t row_count);
    void submit(std::unique_ptr<GroupJob> job);

    Context& context_;
    const KeyRanges& ranges_;
    SharedKeyPart building_;
};

}  // namespace raftd::daemon
