// Keeps consumers that catch up together at about the same place in the log (docs/internals/design.md#topic-sets).
//
// While the gateway's memory is contended, connections take turns to open a Backlog. If each turn filled a response, a
// consumer of a few interleaved partitions would pass more of the log than a member caches (snapshot/archive_cache.h),
// and the member would decode the same frames again for the next consumer. The pacer only ends turns early. It holds
// no records and makes no fetch wait. Single-threaded. Read next: fetch_requests.cpp.
#pragma once

#include <algorithm>
#include <set>

#include "raftd/types.h"

namespace raftd::gateway::kafka {

/// The part of the log from which a backlog has encoded records.
struct BacklogExtent {
    Lsn first{}, last{};  // both are 0 until there is a record
    uint64_t records = 0, bytes = 0;
    uint64_t runs = 0;  // of consecutive LSNs

    void add(Lsn lsn, uint64_t record_bytes) {
        if (records == 0) first = lsn;
        if (records == 0 || lsn != last + 1) ++runs;
        last = std::max(last, lsn);  // a member can go back in the log for one topic of a set
        ++records;
        bytes += record_bytes;
    }
};

/// Knows where in the log the fetches are that wait for a backlog or read one. Only fetches with the same credential
/// affect each other.
class BacklogPacer {
    using Places = std::multiset<std::pair<uint64_t, Lsn>>;  // by credential

public:
    /// A turn ends this far after the hindmost fetch. The other half of a member's cache is for reading ahead.
    static constexpr uint64_t kStrideBytes = 8u << 20;
    /// A fetch that is further behind would take too long to catch up, and is ignored.
    static constexpr uint64_t kReachBytes = 256u << 20;
    /// Each run can cost the member a read. A turn with fewer runs or bytes would not be worth opening a tail.
    static constexpr uint64_t kRunsMin = 8, kTurnBytesMin = 64u << 10;
    /// A member should read about this much of the log ahead of the gateway, but may always send kWindowBytesMin.
    static constexpr uint64_t kReadAheadBytes = 2u << 20, kWindowBytesMin = 16u << 10;

    /// Announces, for as long as it exists, a fetch that continues after `lsn`. Must not outlive the pacer.
    class Place {
    public:
        Place(BacklogPacer& pacer, uint64_t credential_id, Lsn lsn)
            : places_(pacer.places_), at_(places_.emplace(credential_id, lsn)) {}
        ~Place() { places_.erase(at_); }
        Place(const Place&) = delete;
        Place& operator=(const Place&) = delete;

    private:
        Places& places_;
        const Places::iterator at_;
    };

    /// Returns the window, up to `bytes_max`, for a backlog that continues after `previous`. A window counts only the
    /// requested records, so the fewer they are, the more of the log it spans.
    static uint64_t limit_window(uint64_t bytes_max, const BacklogExtent& previous) {
        if (previous.records == 0) return kWindowBytesMin;
        const uint64_t bytes = kReadAheadBytes * previous.records / (previous.last - previous.first + 1);
        return std::min(bytes_max, std::max(bytes, kWindowBytesMin));
    }

    /// Returns true if a backlog that has read `extent` should make room for another one.
    bool is_turn_over(uint64_t credential_id, const BacklogExtent& extent) const {
        if (extent.runs < kRunsMin || extent.bytes < kTurnBytesMin) return false;

        // One of the places belongs to this fetch. Without a second one, there is nobody to stay close to.
        const auto begin = places_.lower_bound({credential_id, Lsn{}});
        const auto end = places_.upper_bound({credential_id, Lsn{UINT64_MAX}});
        if (begin == end || std::next(begin) == end) return false;

        // The gateway sees only LSNs, so it assumes that the records in between are as large as those of the backlog.
        const uint64_t record_bytes = std::max<uint64_t>(extent.bytes / extent.records, 1);
        const Lsn reach{raw(extent.first) - std::min(raw(extent.first), kReachBytes / record_bytes)};
        const auto other = places_.lower_bound({credential_id, reach});
        const Lsn hindmost = other != end ? std::min(other->second, extent.first) : extent.first;
        return extent.last - hindmost >= kStrideBytes / record_bytes;
    }

private:
    Places places_;
};

}  // namespace raftd::gateway::kafka
