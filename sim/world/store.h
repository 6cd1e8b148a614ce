// An in-memory implementation of the replicated state's store, with injectable faults.
#pragma once

#include <deque>

#include "base/random.h"
#include "state/store.h"

namespace raftd::sim {

/// The persistent contents of one machine's state store, which outlive its processes. Only one store may be
/// open on it at a time.
class SimStoreDisk {
public:
    /// Simulates a power loss, which discards a random suffix of the unsynced batches.
    void cut_power(Random& random);
    /// Deletes the contents, as an operator might delete the directory. Requires: no store is open.
    void delete_all();
    /// Discards up to `batches` of the newest batches, as if an old copy had been restored. Only the 64 most
    /// recent batches can be discarded.
    void roll_back(size_t batches);
    /// Marks the store as corrupt, so that opening it fails with Errc::damaged until it is deleted.
    void corrupt() { is_corrupt_ = true; }
    /// Makes reading the keys fail with EIO until the store is deleted.
    void make_unreadable() { is_unreadable_ = true; }
    /// Replaces the contents with those of another machine's store.
    void copy_from(const SimStoreDisk& other);
    /// Makes the `n`th operation from now fail and, if `permanent` is true, all later operations too. 0
    /// disables the fault. After a failure, the store must be reopened.
    void fail_at(uint64_t n, bool permanent) {
        fail_at_ = n;
        fail_permanently_ = permanent;
        operations_ = 0;
        has_failed_ = false;
    }
    /// Returns true if an operation has failed since the last call of fail_at().
    bool has_failed() const { return has_failed_; }

    bool empty() const { return recent_.empty() && !base_marker_; }

private:
    friend class SimStore;
    friend class SimStoreFactory;
    void fold_oldest();
    bool should_fail();

    std::map<std::string, std::string> base_;  // the contents before the batches in recent_
    std::optional<state::AppliedMarker> base_marker_;
    std::deque<state::StoreBatch> recent_;
    size_t synced_ = 0;  // the number of synced batches at the front of recent_
    bool is_corrupt_ = false, is_unreadable_ = false;
    uint64_t fail_at_ = 0, operations_ = 0;
    bool fail_permanently_ = false, has_failed_ = false;
};

/// Opens and removes the simulated state store on a SimStoreDisk.
class SimStoreFactory final : public state::StoreFactory {
public:
    explicit SimStoreFactory(SimStoreDisk& disk) : disk_(disk) {}
    Result<std::unique_ptr<state::Store>> open() override;
    Result<void> remove() override;

private:
    SimStoreDisk& disk_;
};

}  // namespace raftd::sim
