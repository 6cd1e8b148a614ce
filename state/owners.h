// Who has filled the tables of the replicated state that limited credentials share
// (docs/internals/design.md#table-shares). Each entry of such a table records its *owner*: a hash of the name of the
// limited credential that added it, or 0. The state only counts, and the leader enforces the shares. A cursor can also
// be owned by a credential with plain permissions, which has no share. Performs no I/O. Not thread-safe. Read next:
// daemon/requests/table_shares.h.
#pragma once

#include <cstdint>
#include <map>
#include <string>

namespace raftd::state {

/// The feature level from which on clients with plain permissions own cursors, checkpoints have a name, a token can
/// have the `monitor` permission, and the removal of a member revokes the key of its gateway.
inline constexpr uint32_t kOwnershipLevel = 6;

/// A limit of the replicated state of which each limited credential has a share.
enum class SharedTable : uint8_t {
    cursors,
    kafka_offsets,
    kafka_offset_metadata_bytes,
    topics,
    topic_name_bytes,
    setting_sets,
    setting_bytes,
    producers,
    kafka_producers,
    producer_names,
};
inline constexpr size_t kSharedTables = 10;

/// Counts how much of one table each owner holds. A tally is not stored, because it follows from the table.
class Tally {
public:
    uint64_t of(uint64_t owner) const {
        const auto found = amounts_.find(owner);
        return found != amounts_.end() ? found->second : 0;
    }
    /// Returns the amounts by owner. None of them is 0.
    const std::map<uint64_t, uint64_t>& amounts() const { return amounts_; }
    void add(uint64_t owner, uint64_t amount = 1) {
        if (amount != 0) amounts_[owner] += amount;
    }
    /// Requires that `owner` holds at least `amount`.
    void subtract(uint64_t owner, uint64_t amount = 1) {
        if (amount == 0) return;
        uint64_t& held = amounts_.at(owner);
        held -= amount;
        if (held == 0) amounts_.erase(owner);
    }

private:
    std::map<uint64_t, uint64_t> amounts_;
};

/// Describes an owner that has come close to a share, so that an alarm can name it even after its credential is gone.
struct OwnerInfo {
    std::string name;
    uint32_t topics_max = 0;  // see Permissions::topics_max
    bool operator==(const OwnerInfo&) const = default;
};
inline constexpr size_t kOwnerInfosMax = 1024, kOwnerNameBytesMax = 64;
inline constexpr uint64_t kOwnerInfoBytes = sizeof(OwnerInfo) + kOwnerNameBytesMax + 80;  // estimated, with its node

}  // namespace raftd::state
