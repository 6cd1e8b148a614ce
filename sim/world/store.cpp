#include "sim/world/store.h"

#include <algorithm>

namespace raftd::sim {
namespace {

constexpr size_t kRecentBatchesMax = 64;  // older batches count as written back by the OS

Error no_space_error() { return os_error(Errc::io, "state", ENOSPC); }

void apply_batch(const state::StoreBatch& batch, std::map<std::string, std::string>& keys) {
    for (const auto& [key, value] : batch.keys) {
        if (value)
            keys[key] = *value;
        else
            keys.erase(key);
    }
}

}  // namespace

class SimStore final : public state::Store {
public:
    explicit SimStore(SimStoreDisk& disk) : disk_(disk) {}

    Result<void> write(const state::StoreBatch& batch) override {
        if (disk_.should_fail()) failed_ = true;
        if (failed_) return no_space_error();
        disk_.recent_.push_back(batch);
        if (disk_.recent_.size() > kRecentBatchesMax) disk_.fold_oldest();
        return {};
    }
    Result<void> flush() override {
        if (disk_.should_fail()) failed_ = true;
        if (failed_) return no_space_error();
        disk_.synced_ = disk_.recent_.size();
        return {};
    }
    Result<std::optional<state::AppliedMarker>> marker() const override {
        return disk_.recent_.empty() ? disk_.base_marker_ : std::optional(disk_.recent_.back().marker);
    }
    Result<void> for_each(const std::function<void(std::string_view, std::string_view)>& visit) const override {
        if (disk_.is_unreadable_) return os_error(Errc::damaged, "state", EIO);
        std::map<std::string, std::string> keys = disk_.base_;
        for (const state::StoreBatch& batch : disk_.recent_) apply_batch(batch, keys);
        for (const auto& [key, value] : keys) visit(key, value);
        return {};
    }

private:
    SimStoreDisk& disk_;
    bool failed_ = false;
};

void SimStoreDisk::fold_oldest() {
    apply_batch(recent_.front(), base_);
    base_marker_ = recent_.front().marker;
    recent_.pop_front();
    if (synced_ > 0) --synced_;
}

void SimStoreDisk::cut_power(Random& random) {
    recent_.resize(recent_.size() - random.below(recent_.size() - synced_ + 1));
}

bool SimStoreDisk::should_fail() {
    ++operations_;
    bool fails = fail_at_ != 0 && (operations_ == fail_at_ || (operations_ > fail_at_ && fail_permanently_));
    has_failed_ |= fails;
    return fails;
}

void SimStoreDisk::delete_all() {
    base_.clear();
    base_marker_.reset();
    recent_.clear();
    synced_ = 0;
    is_corrupt_ = is_unreadable_ = false;
}

void SimStoreDisk::roll_back(size_t batches) {
    recent_.resize(recent_.size() - std::min(batches, recent_.size()));
    synced_ = std::min(synced_, recent_.size());
}

void SimStoreDisk::copy_from(const SimStoreDisk& other) {
    base_ = other.base_;
    base_marker_ = other.base_marker_;
    recent_ = other.recent_;
    synced_ = other.synced_;
    is_corrupt_ = other.is_corrupt_;
}

Result<std::unique_ptr<state::Store>> SimStoreFactory::open() {
    if (disk_.should_fail()) return no_space_error();
    if (disk_.is_corrupt_) return error(Errc::damaged, "state: checksum mismatch");
    return std::unique_ptr<state::Store>(std::make_unique<SimStore>(disk_));
}

Result<void> SimStoreFactory::remove() {
    if (disk_.should_fail()) return no_space_error();
    disk_.delete_all();
    return {};
}

}  // namespace raftd::sim
