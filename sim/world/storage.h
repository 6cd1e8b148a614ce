// One machine's disk: what programs see (the page cache) and what a power cut leaves, side by side.
//   content   durable once synced. Until then a power cut keeps any subset of the written 512-byte sectors,
//             may tear one of them, and may keep a new size without its data (zeros or stale blocks show).
//   names     durable once their directory is synced. Until then each create, rename and remove may be lost.
// A killed process loses nothing of this; only crash() does. A failed sync leaves pages that look clean and
// never reach the disk: drop_cache shows the truth, as does a power cut. Every call is counted, may be
// recorded, and may be made to fail or to cut the power (`fault`).
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/random.h"
#include "sim/world/file_image.h"

namespace raftd::sim {

enum class DiskOp : uint8_t {
    open,
    read,
    write,
    sync,
    sync_dir,
    rename,
    remove,
    make_dir,
    resize,
    fill,
    list,
    drop_cache,
};
const char* text_of(DiskOp op);

struct DiskCall {
    DiskOp op;
    std::string_view path;
    uint64_t offset = 0, bytes = 0;
    bool creates = false;  // an open that makes the file, or empties it
};
/// What becomes of one call. `error`: it fails, nothing is done (a sync: subset done, pages clean).
/// `cut_power`: nothing is done and the machine is dead from here on. `bytes_max`: a write or read is short.
/// `lie`: a sync that says it is done and does nothing, as a disk without one or a forgotten call.
/// `kill`: like `cut_power`, but only the process dies (see SimStorage::revive_after_kill).
struct DiskFault {
    int error = 0;
    bool cut_power = false;
    uint64_t bytes_max = UINT64_MAX;
    bool skip_sync = false;
    bool kill = false;
};

/// Chances for each thing that wasn't synced. The defaults make every order and subset possible.
struct CrashPolicy {
    double keep_sector = 0.5;
    double keep_name = 0.5;
    double keep_size = 0.5;
    double tear = 0.5;   // that one kept or lost sector is torn at a byte
    double stale = 0.2;  // that a sector which never reached its new place shows a freed block's content
    static CrashPolicy keep_all() { return {1, 1, 1, 0, 0}; }
    static CrashPolicy lose_all() { return {0, 0, 0, 0, 0}; }
    /// One of: lose all, keep all, each in between.
    static CrashPolicy sample(Random& random);
};

/// Decides what a power cut keeps of what wasn't synced. Asked in a fixed order, which depends on the disk
/// and on the answers so far only: the same answers make the same disk.
class CrashChoices {
public:
    enum class Decision : uint8_t {
        name,         // 1: this change of a name is kept
        size,         // 1: so is the new size that this write gave its file; one option: it gave none
        tear,         // in which pending write a sector is torn; as many as there are: in none
        torn_sector,  // which one of it
        torn_byte,    // how much of it is kept
        sector,       // 1: this one is kept
        stale,        // 1: one that is lost, where nothing was before, shows a freed block's content
        stale_block,  // which
    };
    virtual ~CrashChoices() = default;
    /// One of 0 .. options - 1. Requires: options > 0.
    virtual uint64_t choose(Decision decision, uint64_t options) = 0;
};

/// One file or directory, independent of its names.
struct Inode {
    struct UnsyncedWrite {  // a write that isn't synced; no data: zeros, or only a new size
        uint64_t offset, bytes, size_after;
        std::vector<std::byte> data;
    };
    bool is_directory = false;
    FileImage visible, durable;
    std::vector<UnsyncedWrite> unsynced;
    std::set<uint64_t> bad_sectors;  // reading these sectors fails until they are overwritten
    std::string path;                // as it was opened last, for the record of calls
};
using InodeRef = std::shared_ptr<Inode>;

class SimStorage {
public:
    SimStorage();
    /// A copy is an image of the whole disk, for copied and rolled-back machines. Hooks don't go with it.
    SimStorage(const SimStorage& other);
    SimStorage& operator=(const SimStorage& other);
    SimStorage(SimStorage&&) = default;
    SimStorage& operator=(SimStorage&&) = default;

    // The calls of a program. Errors are errno values; 0 is done.
    InodeRef open(std::string_view path, bool create, bool exclusive, bool truncate, int& error);
    int read(Inode& file, uint64_t offset, MutableBytes into, uint64_t& bytes);
    int write(Inode& file, uint64_t offset, ByteView content, uint64_t& bytes);
    int fill(Inode& file, uint64_t from, uint64_t to);
    int resize(Inode& file, uint64_t bytes);
    int sync(Inode& file);
    int sync_dir(std::string_view path);
    int rename(std::string_view from, std::string_view to);
    int remove(std::string_view path);
    int make_dir(std::string_view path);
    int drop_cache(Inode& file);
    std::vector<std::string> list(std::string_view dir, int& error);
    uint64_t free_bytes() const;

    // What happens to the machine.
    /// The power goes and comes back: visible is from now on what the disk kept.
    void crash(CrashChoices& choices);
    void crash(Random& random, const CrashPolicy& policy);
    /// True from a cut_power verdict until crash(): every call fails without effect.
    bool is_down() const { return is_down_; }
    void cut_power() { is_down_ = true; }
    /// If a `kill` verdict made the disk dead, makes it work again with its page cache intact and returns
    /// true.
    bool revive_after_kill();
    /// Makes reads of the sectors in this range fail with EIO until the sectors are overwritten.
    void make_unreadable(std::string_view path, uint64_t offset, uint64_t bytes);
    /// Replaces the files in `directory` with those that `image` has there, as an operator would from a
    /// backup.
    void copy_directory(const SimStorage& image, const std::string& directory);
    /// Rot at rest: the bit changes on the disk and in what is seen.
    bool flip_bit(std::string_view path, uint64_t byte, int bit);
    /// The same for whole bytes; what comes after the file's end is cut off.
    void overwrite(std::string_view path, uint64_t offset, ByteView bytes);
    void set_capacity(uint64_t bytes) { capacity_ = bytes; }
    bool has_capacity_limit() const { return capacity_ != UINT64_MAX; }
    void set_has_free_inodes(bool available) { has_free_inodes_ = available; }  // false: no inode is left
    bool has_free_inodes() const { return has_free_inodes_; }
    void set_free_bytes(uint64_t bytes) { capacity_ = used_ + bytes; }  // that much more fits from now on

    // For tests and checkers.
    std::vector<std::string> paths() const;          // files one can see
    std::vector<std::string> durable_paths() const;  // files whose names are on the disk
    size_t name_count() const { return visible_.size(); }
    uint64_t size_of(std::string_view path) const;  // 0 when there is none
    /// Bytes on the disk now, whatever a program sees.
    std::vector<std::byte> durable_bytes(std::string_view path) const;
    std::vector<std::byte> visible_bytes(std::string_view path) const;
    bool has_unsynced() const;
    uint64_t call_count() const { return call_count_; }
    uint64_t bytes_read() const { return bytes_read_; }
    void record_calls(bool on) { recording_ = on; }
    struct RecordedCall {
        DiskOp op;
        std::string path;
        uint64_t offset, bytes;
    };
    const std::vector<RecordedCall>& recorded_calls() const { return recorded_calls_; }
    /// Asked before each call with its number (the first is 1).
    std::function<DiskFault(uint64_t number, const DiskCall& call)> fault_hook;

private:
    struct NameChange {  // not synced yet; `to` of a rename, `inode` of a create or rename
        enum Kind : uint8_t { create, rename, remove } kind;
        std::string path, to;
        InodeRef inode;
    };
    using NameTable = std::map<std::string, InodeRef, std::less<>>;

    DiskFault begin_call(const DiskCall& call);
    bool has_parent(std::string_view path) const;
    bool can_grow(const Inode& file, uint64_t size) const;
    void add_used(uint64_t before, uint64_t after);
    void retain_freed_blocks(const Inode& file);
    void crash_content(Inode& file, CrashChoices& choices);
    static void crash_sector(Inode& file, const Inode::UnsyncedWrite& write, uint64_t from, uint64_t to);
    static void apply(NameTable& names, const NameChange& change);
    static void move_children(NameTable& names, const std::string& from, const std::string& to);
    void recount_used();

    NameTable visible_, durable_;
    std::vector<NameChange> unsynced_names_;
    std::vector<BlockRef> freed_blocks_;  // blocks of removed files, what "stale" shows
    uint64_t capacity_ = UINT64_MAX, used_ = 0, call_count_ = 0, bytes_read_ = 0;
    bool has_free_inodes_ = true;
    bool is_down_ = false, killed_ = false, recording_ = false;
    std::vector<RecordedCall> recorded_calls_;
};

}  // namespace raftd::sim
