#include "sim/world/storage.h"

#include <algorithm>
#include <cerrno>
#include <set>
#include <utility>

#include "base/check.h"

namespace raftd::sim {
namespace {

constexpr size_t kFreedBlocksMax = 256;
constexpr uint64_t kCachePageBytes = 4096;

std::string_view strip_trailing_slashes(std::string_view dir) {
    while (!dir.empty() && dir.back() == '/') dir.remove_suffix(1);
    return dir;
}

bool has_bad_sector(const Inode& file, uint64_t from, uint64_t to) {
    const auto bad = file.bad_sectors.lower_bound(from / kSectorBytes);
    return bad != file.bad_sectors.end() && *bad * kSectorBytes < to;
}

/// Returns true if a write that begins or ends at `edge` fails, because the kernel must first read the rest of a page
/// that has a bad sector.
bool splits_bad_page(const Inode& file, uint64_t edge) {
    const uint64_t page = edge / kCachePageBytes * kCachePageBytes;
    return edge != page && has_bad_sector(file, page, page + kCachePageBytes);
}

void heal_sectors(Inode& file, uint64_t from, uint64_t to) {
    std::erase_if(file.bad_sectors,
                  [&](uint64_t sector) { return sector >= from / kSectorBytes && sector * kSectorBytes < to; });
}

std::vector<std::string> file_paths(const auto& names) {
    std::vector<std::string> paths;
    for (const auto& [path, inode] : names)
        if (!inode->is_directory) paths.push_back(path);
    return paths;
}

void move_children(auto& names, const std::string& from, const std::string& to) {
    for (auto at = names.lower_bound(from); at != names.end() && at->first.starts_with(from);) {
        auto next = std::next(at);
        auto child = names.extract(at);
        child.key() = to + child.key().substr(from.size());
        names.insert(std::move(child));
        at = next;
    }
}

}  // namespace

std::string_view parent_of(std::string_view path) {
    size_t slash = path.rfind('/');
    return slash == std::string_view::npos ? std::string_view() : path.substr(0, slash);
}

const char* text_of(DiskOp op) {
    static constexpr const char* kNames[] = {"open",   "read",     "write",  "sync", "sync_dir", "rename",
                                             "remove", "make_dir", "resize", "fill", "list",     "drop_cache"};
    return kNames[static_cast<size_t>(op)];
}

SimStorage::SimStorage() = default;

SimStorage::SimStorage(const SimStorage& other) { *this = other; }

SimStorage& SimStorage::operator=(const SimStorage& other) {
    if (this == &other) return *this;

    // Several names can refer to one inode, so each inode is cloned only once.
    std::map<const Inode*, InodeRef> copies;
    auto copy = [&copies](const InodeRef& inode) {
        InodeRef& clone = copies[inode.get()];
        if (clone == nullptr && inode != nullptr) clone = std::make_shared<Inode>(*inode);
        return clone;
    };

    visible_.clear();
    durable_.clear();
    unsynced_names_.clear();
    for (const auto& [path, inode] : other.visible_) visible_[path] = copy(inode);
    for (const auto& [path, inode] : other.durable_) durable_[path] = copy(inode);
    for (const NameChange& change : other.unsynced_names_)
        unsynced_names_.push_back({change.kind, change.path, change.to, copy(change.inode)});

    freed_blocks_ = other.freed_blocks_;
    capacity_ = other.capacity_;
    used_ = other.used_;
    has_free_inodes_ = other.has_free_inodes_;
    is_down_ = other.is_down_;
    return *this;
}

DiskFault SimStorage::begin_call(const DiskCall& call) {
    ++call_count_;
    if (is_down_) return {EIO, false, 0};
    if (recording_) recorded_calls_.push_back({call.op, std::string(call.path), call.offset, call.bytes});

    DiskFault fault = fault_hook ? fault_hook(call_count_, call) : DiskFault{};
    if (fault.cut_power || fault.kill) {
        is_down_ = true;
        killed_ = fault.kill;
        fault.error = EIO;
    }

    if (lasting_fault && fault.error == 0) {
        const DiskFault lasting = lasting_fault(call);
        fault.error = lasting.error;
        fault.delay = fault.delay + lasting.delay;
    }
    total_delay = total_delay + fault.delay;
    return fault;
}

bool SimStorage::has_parent(std::string_view path) const {
    std::string_view parent = parent_of(path);
    if (parent.empty()) return true;
    auto found = visible_.find(parent);
    return found != visible_.end() && found->second->is_directory;
}

bool SimStorage::can_grow(const Inode& file, uint64_t size) const {
    uint64_t before = file.visible.size();
    return size <= before || size - before <= free_bytes();
}

void SimStorage::add_used(uint64_t before, uint64_t after) { used_ = used_ + after - before; }

uint64_t SimStorage::free_bytes() const {
    if (capacity_ == UINT64_MAX) return uint64_t{1} << 40;
    return capacity_ > used_ ? capacity_ - used_ : 0;
}

InodeRef SimStorage::open(std::string_view path, bool create, bool exclusive, bool truncate, int& error) {
    const bool creates = visible_.contains(path) ? truncate : create;
    DiskFault fault = begin_call({DiskOp::open, path, 0, 0, creates});
    error = fault.error;
    if (error != 0) return nullptr;

    // Look the file up again, because a test's fault hook may run the member, which may remove the file.
    if (const auto found = visible_.find(path); found != visible_.end()) {
        if (exclusive)
            error = EEXIST;
        else if (found->second->is_directory)
            error = EISDIR;
        if (error != 0) return nullptr;

        InodeRef file = found->second;
        file->path = path;
        if (truncate && file->visible.size() != 0) {
            file->unsynced.push_back({0, file->visible.size(), 0, {}});
            add_used(file->visible.size(), 0);
            retain_freed_blocks(*file);
            file->visible.resize(0);
            file->bad_sectors.clear();
        }
        return file;
    }

    if (!create || !has_parent(path)) error = ENOENT;
    if (error == 0 && !has_free_inodes_) error = ENOSPC;
    if (error != 0) return nullptr;

    InodeRef inode = std::make_shared<Inode>();
    inode->path = path;
    visible_[std::string(path)] = inode;
    unsynced_names_.push_back({NameChange::create, std::string(path), {}, inode});
    return inode;
}

int SimStorage::read(Inode& file, uint64_t offset, MutableBytes into, uint64_t& bytes) {
    bytes = 0;
    DiskFault fault = begin_call({DiskOp::read, file.path, offset, into.size()});
    if (fault.error != 0) return fault.error;

    if (has_bad_sector(file, offset, offset + into.size())) return EIO;

    bytes = file.visible.read(offset, into.first(std::min<uint64_t>(into.size(), fault.bytes_max)));
    bytes_read_ += bytes;
    return 0;
}

int SimStorage::write(Inode& file, uint64_t offset, ByteView content, uint64_t& bytes) {
    bytes = 0;
    DiskFault fault = begin_call({DiskOp::write, file.path, offset, content.size()});
    if (fault.error != 0) return fault.error;

    content = content.first(std::min<uint64_t>(content.size(), fault.bytes_max));
    uint64_t before = file.visible.size(), after = std::max(before, offset + content.size());
    // As on a real disk, a write that does not fit is shortened, and fails only if nothing fits.
    if (!can_grow(file, after)) {
        uint64_t limit = before + free_bytes();
        if (offset >= limit) return ENOSPC;
        content = content.first(std::min<uint64_t>(content.size(), limit - offset));
        after = std::max(before, offset + content.size());
    }
    if (content.empty()) return 0;
    if (splits_bad_page(file, offset) || splits_bad_page(file, offset + content.size())) return EIO;

    file.unsynced.push_back({offset, content.size(), after, {content.begin(), content.end()}});
    file.visible.write(offset, content);
    heal_sectors(file, offset, offset + content.size());
    add_used(before, after);
    bytes = content.size();
    return 0;
}

int SimStorage::fill(Inode& file, uint64_t from, uint64_t to) {
    if (int error = begin_call({DiskOp::fill, file.path, from, to - from}).error) return error;
    uint64_t before = file.visible.size();
    if (!can_grow(file, to)) return ENOSPC;
    if (from >= to) return 0;

    file.unsynced.push_back({from, to - from, std::max(before, to), {}});
    file.visible.zero(from, to);
    heal_sectors(file, from, to);
    add_used(before, file.visible.size());
    return 0;
}

int SimStorage::resize(Inode& file, uint64_t bytes) {
    if (int error = begin_call({DiskOp::resize, file.path, 0, bytes}).error) return error;
    uint64_t before = file.visible.size();
    if (bytes == before) return 0;
    if (!can_grow(file, bytes)) return ENOSPC;

    file.unsynced.push_back({std::min(before, bytes), std::max(before, bytes) - std::min(before, bytes), bytes, {}});
    if (bytes < before) retain_freed_blocks(file);
    file.visible.resize(bytes);
    add_used(before, bytes);
    return 0;
}

int SimStorage::sync(Inode& file) {
    DiskFault fault = begin_call({DiskOp::sync, file.path});
    if (is_down_ || fault.skip_sync) return fault.error;

    if (fault.error == 0) {
        for (const Inode::UnsyncedWrite& write : file.unsynced)
            file.durable.share_blocks(file.visible, write.offset, write.offset + write.bytes);
        if (file.durable.size() != file.visible.size()) file.durable.resize(file.visible.size());
    }
    file.unsynced.clear();  // even a failed sync marks the pages clean
    return fault.error;
}

int SimStorage::sync_dir(std::string_view path) {
    path = strip_trailing_slashes(path);
    DiskFault fault = begin_call({DiskOp::sync_dir, path});
    if (fault.error != 0 || fault.skip_sync) return fault.error;
    if (!path.empty() && !visible_.contains(path)) return ENOENT;

    std::erase_if(unsynced_names_, [&](const NameChange& change) {
        bool is_in_dir = parent_of(change.path) == path || (!change.to.empty() && parent_of(change.to) == path);
        if (is_in_dir) apply(durable_, change);
        return is_in_dir;
    });
    return 0;
}

void SimStorage::apply(NameTable& names, const NameChange& change) {
    switch (change.kind) {
        case NameChange::create: names[change.path] = change.inode; break;
        case NameChange::rename:
            names.erase(change.path);
            names[change.to] = change.inode;
            if (change.inode->is_directory) move_children(names, change.path + "/", change.to + "/");
            break;
        case NameChange::remove: names.erase(change.path); break;
    }
}

int SimStorage::rename(std::string_view from, std::string_view to) {
    if (int error = begin_call({DiskOp::rename, from}).error) return error;
    auto found = visible_.find(from);
    if (found == visible_.end() || !has_parent(to)) return ENOENT;

    InodeRef inode = found->second;
    if (auto old = visible_.find(to); old != visible_.end()) {
        if (old->second == inode) return 0;
        add_used(old->second->visible.size(), 0);
        retain_freed_blocks(*old->second);
    }

    unsynced_names_.push_back({NameChange::rename, std::string(from), std::string(to), inode});
    apply(visible_, unsynced_names_.back());
    inode->path = to;
    if (on_name_changed) on_name_changed(from, to);
    return 0;
}

int SimStorage::link(std::string_view from, std::string_view to) {
    if (const int error = begin_call({DiskOp::open, to, 0, 0, true}).error) return error;
    const auto found = visible_.find(from);
    if (found == visible_.end() || !has_parent(to)) return ENOENT;
    if (visible_.contains(to)) return EEXIST;

    add_used(0, found->second->visible.size());
    unsynced_names_.push_back({NameChange::create, std::string(to), {}, found->second});
    apply(visible_, unsynced_names_.back());
    return 0;
}

int SimStorage::remove(std::string_view path) {
    if (int error = begin_call({DiskOp::remove, path}).error) return error;
    auto found = visible_.find(path);
    if (found == visible_.end()) return ENOENT;
    if (found->second->is_directory) {
        auto next = std::next(found);
        if (next != visible_.end() && next->first.starts_with(std::string(path) + "/")) return ENOTEMPTY;
    }

    add_used(found->second->visible.size(), 0);
    retain_freed_blocks(*found->second);
    unsynced_names_.push_back({NameChange::remove, std::string(path), {}, nullptr});
    visible_.erase(found);
    if (on_name_changed) on_name_changed(path, {});
    return 0;
}

int SimStorage::make_dir(std::string_view path) {
    path = strip_trailing_slashes(path);
    if (int error = begin_call({DiskOp::make_dir, path}).error) return error;
    if (visible_.contains(path)) return EEXIST;
    if (!has_parent(path)) return ENOENT;

    InodeRef inode = std::make_shared<Inode>();
    inode->is_directory = true;
    inode->path = path;
    visible_[std::string(path)] = inode;
    unsynced_names_.push_back({NameChange::create, std::string(path), {}, inode});
    return 0;
}

int SimStorage::drop_cache(Inode& file) {
    if (int error = begin_call({DiskOp::drop_cache, file.path}).error) return error;
    if (file.unsynced.empty()) file.visible = file.durable;  // dirty pages cannot be dropped
    return 0;
}

std::vector<std::string> SimStorage::list(std::string_view dir, int& error) {
    dir = strip_trailing_slashes(dir);
    error = begin_call({DiskOp::list, dir}).error;
    std::vector<std::string> names;
    if (error != 0) return names;

    if (!dir.empty() && !visible_.contains(dir)) {
        error = ENOENT;
        return names;
    }

    std::string prefix = dir.empty() ? "" : std::string(dir) + "/";
    for (auto it = visible_.lower_bound(prefix); it != visible_.end() && it->first.starts_with(prefix); ++it)
        if (it->first.find('/', prefix.size()) == std::string::npos && it->first.size() > prefix.size())
            names.push_back(it->first.substr(prefix.size()));
    return names;
}

void SimStorage::retain_freed_blocks(const Inode& file) {
    for (const BlockRef& block : file.visible.blocks()) {
        if (!block) continue;
        if (freed_blocks_.size() < kFreedBlocksMax)
            freed_blocks_.push_back(block);
        else
            freed_blocks_[call_count_ % kFreedBlocksMax] = block;
    }
}

bool SimStorage::flip_bit(std::string_view path, uint64_t byte, int bit) {
    auto found = visible_.find(path);
    if (found == visible_.end() || byte >= found->second->visible.size()) return false;

    for (FileImage* image : {&found->second->visible, &found->second->durable}) {
        std::byte value{};
        if (image->read(byte, {&value, 1}) == 0) continue;
        value ^= std::byte{1} << bit;
        image->write(byte, {&value, 1});
    }
    return true;
}

void SimStorage::overwrite(std::string_view path, uint64_t offset, ByteView bytes) {
    auto found = visible_.find(path);
    if (found == visible_.end()) return;
    for (FileImage* image : {&found->second->visible, &found->second->durable})
        if (offset < image->size())
            image->write(offset, bytes.first(std::min<uint64_t>(bytes.size(), image->size() - offset)));
}

bool SimStorage::revive_after_kill() {
    if (!is_down_ || !killed_) return false;
    killed_ = false;
    is_down_ = false;
    return true;
}

void SimStorage::make_unreadable(std::string_view path, uint64_t offset, uint64_t bytes) {
    const auto found = visible_.find(path);
    if (found == visible_.end()) return;
    const uint64_t end = std::min(offset + bytes, found->second->visible.size());
    for (uint64_t sector = offset / kSectorBytes; sector * kSectorBytes < end; ++sector)
        found->second->bad_sectors.insert(sector);
}

void SimStorage::copy_directory(const SimStorage& image, const std::string& directory) {
    CHECK(!has_unsynced());
    const auto is_inside = [&](const auto& name) { return name.first.starts_with(directory + "/"); };
    std::erase_if(visible_, is_inside);
    for (const auto& name : image.visible_)
        if (is_inside(name)) visible_[name.first] = std::make_shared<Inode>(*name.second);
    durable_ = visible_;
    recount_used();
}

std::vector<std::string> SimStorage::paths() const { return file_paths(visible_); }
std::vector<std::string> SimStorage::durable_paths() const { return file_paths(durable_); }

uint64_t SimStorage::size_of(std::string_view path) const {
    auto found = visible_.find(path);
    return found == visible_.end() ? 0 : found->second->visible.size();
}

std::vector<std::byte> SimStorage::durable_bytes(std::string_view path) const {
    auto found = durable_.find(path);
    if (found == durable_.end()) return {};
    std::vector<std::byte> bytes(found->second->durable.size());
    found->second->durable.read(0, bytes);
    return bytes;
}

std::vector<std::byte> SimStorage::visible_bytes(std::string_view path) const {
    auto found = visible_.find(path);
    if (found == visible_.end()) return {};
    std::vector<std::byte> bytes(found->second->visible.size());
    found->second->visible.read(0, bytes);
    return bytes;
}

bool SimStorage::has_unsynced() const {
    return !unsynced_names_.empty() ||
           std::ranges::any_of(visible_, [](const auto& name) { return !name.second->unsynced.empty(); });
}

// Simulation of a power loss. The comment at the top of storage.h describes the model.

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
            case Decision::tear: return random_.chance(policy_.tear) ? random_.below(options - 1) : options - 1;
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

    // A name is lost if its directory is lost.
    for (auto it = durable_.begin(); it != durable_.end();) {  // parents sort before their children
        size_t slash = it->first.rfind('/');
        bool orphan = slash != std::string::npos && slash != 0 &&
                      durable_.find(std::string_view(it->first).substr(0, slash)) == durable_.end();
        it = orphan ? durable_.erase(it) : std::next(it);
    }

    // After a partly lost rename, an inode can have two names. Its content must be decided only once.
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

/// Applies a power loss to `file`. `choices` decides which parts of its unsynced writes survive.
void SimStorage::crash_content(Inode& file, CrashChoices& choices) {
    const uint64_t size_before = file.durable.size();
    uint64_t size = size_before;
    size_t torn = file.unsynced.size();  // index of the write with a torn sector; initially none
    if (!file.unsynced.empty()) torn = choices.choose(Decision::tear, torn + 1);

    for (size_t i = 0; i < file.unsynced.size(); ++i) {
        const Inode::UnsyncedWrite& write = file.unsynced[i];
        // The new size survives or not independently of the data.
        bool shrinks = write.data.empty() && write.size_after <= write.offset;
        const bool resizes = shrinks || write.size_after > size;
        bool size_kept = choices.choose(Decision::size, resizes ? 2 : 1) == 1;
        if (size_kept && resizes) size = write.size_after;
        if (shrinks) {
            if (size_kept) file.durable.resize(write.size_after);
            continue;
        }

        // Each sector survives or not on its own, and a torn sector keeps only a prefix. A lost sector past the old end
        // of the file may show the data of a deleted file.
        uint64_t end = write.offset + write.bytes;
        const uint64_t sectors = (write.bytes + kSectorBytes - 1) / kSectorBytes;
        uint64_t torn_sector =
            i == torn ? write.offset / kSectorBytes + choices.choose(Decision::torn_sector, sectors) : UINT64_MAX;
        for (uint64_t at = write.offset; at < end;) {
            uint64_t sector_end = std::min(end, (at / kSectorBytes + 1) * kSectorBytes);
            uint64_t to = sector_end;
            if (at / kSectorBytes == torn_sector) to = at + choices.choose(Decision::torn_byte, to - at);
            if (to != sector_end || choices.choose(Decision::sector, 2) == 1) {
                if (to > at) crash_sector(file, write, at, to);
            } else if (at >= size_before && !freed_blocks_.empty() && choices.choose(Decision::stale, 2) == 1) {
                const BlockRef& block = freed_blocks_[choices.choose(Decision::stale_block, freed_blocks_.size())];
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
