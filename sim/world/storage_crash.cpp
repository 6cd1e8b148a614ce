// What a power cut leaves of one disk (SimStorage::crash). Its rules are at the top of storage.h.
#include <algorithm>
#include <set>

#include "sim/world/storage.h"

namespace raftd::sim {

CrashPolicy CrashPolicy::sample(Random& random) {
    switch (random.below(6)) {
        case 0: return lose_all();
        case 1: return keep_all();
        case 2: return {0.1, 0.1, 0.9, 0.5, 0.3};
        case 3: return {0.9, 0.5, 0.5, 0.5, 0.1};
        default: return {};
    }
}

namespace {

using Decision = CrashChoices::Decision;

class RandomChoices final : public CrashChoices {
public:
    RandomChoices(Random& random, const CrashPolicy& policy) : random_(random), policy_(policy) {}
    uint64_t choose(Decision decision, uint64_t options) override {
        switch (decision) {
            case Decision::name: return random_.chance(policy_.keep_name);
            case Decision::size: return random_.chance(policy_.keep_size);
            case Decision::sector: return random_.chance(policy_.keep_sector);
            case Decision::stale: return random_.chance(policy_.stale);
            case Decision::tear:
                return random_.chance(policy_.tear) ? random_.below(options - 1) : options - 1;
            default: return random_.below(options);
        }
    }

private:
    Random& random_;
    const CrashPolicy& policy_;
};

}  // namespace

void SimStorage::crash(Random& random, const CrashPolicy& policy) {
    RandomChoices choices(random, policy);
    crash(choices);
}

void SimStorage::crash(CrashChoices& choices) {
    is_down_ = killed_ = false;
    for (const NameChange& change : unsynced_names_)
        if (choices.choose(Decision::name, 2) == 1) apply(durable_, change);
    unsynced_names_.clear();
    for (auto it = durable_.begin(); it != durable_.end();) {  // parents stand before their children
        size_t slash = it->first.rfind('/');
        bool orphan = slash != std::string::npos && slash != 0 &&
                      durable_.find(std::string_view(it->first).substr(0, slash)) == durable_.end();
        it = orphan ? durable_.erase(it) : std::next(it);
    }
    std::set<const Inode*> done;
    for (auto& [path, inode] : durable_)
        if (done.insert(inode.get()).second) {
            crash_content(*inode, choices);
            inode->path = path;
        }
    visible_ = durable_;
    recount_used();
}

void SimStorage::recount_used() {
    used_ = 0;
    for (const auto& [path, inode] : visible_) used_ += inode->visible.size();
}

void SimStorage::crash_content(Inode& file, CrashChoices& choices) {
    const uint64_t size_before = file.durable.size();
    uint64_t size = size_before;
    size_t torn = file.unsynced.size();  // which pending write has a torn sector: none
    if (!file.unsynced.empty()) torn = choices.choose(Decision::tear, torn + 1);
    for (size_t i = 0; i < file.unsynced.size(); ++i) {
        const Inode::UnsyncedWrite& write = file.unsynced[i];
        bool shrinks = write.data.empty() && write.size_after <= write.offset;
        const bool resizes = shrinks || write.size_after > size;
        bool size_kept = choices.choose(Decision::size, resizes ? 2 : 1) == 1;
        if (size_kept && resizes) size = write.size_after;
        if (shrinks) {
            if (size_kept) file.durable.resize(write.size_after);
            continue;
        }
        uint64_t end = write.offset + write.bytes;
        const uint64_t sectors = (write.bytes + kSectorBytes - 1) / kSectorBytes;
        uint64_t torn_sector =
            i == torn ? write.offset / kSectorBytes + choices.choose(Decision::torn_sector, sectors)
                      : UINT64_MAX;
        for (uint64_t at = write.offset; at < end;) {
            uint64_t sector_end = std::min(end, (at / kSectorBytes + 1) * kSectorBytes);
            uint64_t to = sector_end;
            if (at / kSectorBytes == torn_sector) to = at + choices.choose(Decision::torn_byte, to - at);
            if (to != sector_end || choices.choose(Decision::sector, 2) == 1) {
                if (to > at) crash_sector(file, write, at, to);
            } else if (at >= size_before && !freed_blocks_.empty() &&
                       choices.choose(Decision::stale, 2) == 1) {
                const BlockRef& block =
                    freed_blocks_[choices.choose(Decision::stale_block, freed_blocks_.size())];
                file.durable.write(at, {block->bytes + at % kBlockBytes, sector_end - at});
            }
            at = sector_end;
        }
    }
    file.durable.resize(size);
    file.visible = file.durable;
    file.unsynced.clear();
}

void SimStorage::crash_sector(Inode& file, const Inode::UnsyncedWrite& write, uint64_t from, uint64_t to) {
    if (write.data.empty())
        file.durable.zero(from, to);
    else
        file.durable.write(from, ByteView(write.data).subspan(from - write.offset, to - from));
}

}  // namespace raftd::sim
