#include "daemon/requests/key_watcher.h"

namespace raftd::daemon {
namespace {

/// The first watch waits for a larger backlog to be applied, because scanning it at once would stall the event loop.
constexpr uint64_t kBacklogBytesMax = 1u << 20;

}  // namespace

KeyWatcher::Watch::Watch(KeyWatcher& watcher, Slots::iterator slot)
    : watcher_(watcher), slot_(slot), barrier_(watcher.barrier_), generation_(watcher.generation_) {
    ++slot_->second.references;
    ++watcher_.watch_count_;
}

KeyWatcher::Watch::~Watch() {
    --watcher_.watch_count_;
    watcher_.release(slot_);
}

std::unique_ptr<KeyWatcher::Watch> KeyWatcher::watch(const snapshot::KeyHash& hash) {
    catch_up();
    return std::make_unique<Watch>(*this, slots_.try_emplace(hash).first);
}

void KeyWatcher::catch_up() {
    // The log may have changed while another member led.
    if (term_ != replica_.core().term()) return restart();

    // Without a watch, the applied entries can be skipped. No slot survives that, so none becomes outdated.
    drop_rows_upto(state_.applied());
    if (watch_count_ == 0) scanned_ = std::max(scanned_, state_.applied());

    const LogBuffer& buffer = replica_.buffer();
    if (scanned_ == buffer.last()) return;
    if (!buffer.contains(scanned_ + 1)) return restart();
    if (watch_count_ == 0 && buffer.bytes_of(scanned_ + 1, buffer.last()) > kBacklogBytesMax) return restart();

    std::vector<Slice> slices;
    buffer.slices(scanned_ + 1, buffer.last(), slices);
    for (const Slice& slice : slices)
        for (EntryCursor cursor(slice.view()); const EntryHeader* header = cursor.next();) scan(*header, cursor.body());
    scanned_ = buffer.last();
}

void KeyWatcher::end_turn() {
    const bool is_leader = replica_.core().role() == raft::Role::leader;
    if (is_leader && watch_count_ != 0) return catch_up();
    drop_rows_upto(state_.applied());
}

/// Continues after the end of the log. The index will have the earlier rows once they are applied.
void KeyWatcher::restart() {
    drop_rows_upto(Index{UINT64_MAX});
    for (auto& [hash, slot] : slots_) slot.newest.reset();
    ++generation_;
    term_ = replica_.core().term();
    scanned_ = replica_.buffer().last();
    barrier_ = scanned_;
}

void KeyWatcher::scan(const EntryHeader& header, ByteView body) {
    const Index index{header.index};
    rows_.clear();
    snapshot::append_key_rows(index_.secret(), header, body, rows_);

    const bool is_kept = unapplied_.size() + rows_.size() <= kUnappliedRowsMax;
    if (!is_kept || header.kind == EntryKind::command) barrier_ = index;

    // A row that is not kept for later watches still updates an existing slot.
    for (const snapshot::KeyRow& row : rows_) {
        const auto slot = is_kept ? slots_.try_emplace(row.hash).first : slots_.find(row.hash);
        if (slot == slots_.end()) continue;
        slot->second.previous = slot->second.newest ? slot->second.newest->lsn : Lsn{};
        slot->second.newest = row;
        if (!is_kept) continue;
        ++slot->second.references;
        unapplied_.push_back({index, slot});
    }
}

void KeyWatcher::drop_rows_upto(Index index) {
    for (; !unapplied_.empty() && unapplied_.front().index <= index; unapplied_.pop_front())
        release(unapplied_.front().slot);
}

void KeyWatcher::release(Slots::iterator slot) {
    --slot->second.references;
    if (slot->second.references == 0) slots_.erase(slot);
}

}  // namespace raftd::daemon
