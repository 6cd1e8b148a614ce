// A simulated file system that tracks both the visible state (the page cache) and the durable state.
//
// File contents are durable after a sync. Before the sync, a power loss keeps any subset of the written
// 512-byte sectors and may tear one of them. It may also keep a new file size without the data, which exposes
// zeros or stale blocks.
//
// Names are durable after their directory is synced. Until then, each create, rename and remove may be lost.
//
// Killing a process loses no data; only crash() does. A failed sync marks the pages as clean without writing
// them, and drop_cache() or a power loss reveals the missing data.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/random.h"
#include "raftd/instant.h"
#include "sim/world/file_image.h"

namespace raftd::sim {

/// The type of a call to SimStorage.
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

/// Describes a call to SimStorage, as passed to SimStorage::fault_hook.
struct DiskCall {
    DiskOp op;
    std::string_view path;
    uint64_t offset = 0, bytes = 0;
    bool creates = false;  // true for an open that creates or truncates the file
};
/// The fault that SimStorage::fault_hook injects into one call. The default value injects no fault.
struct DiskFault {
    int error = 0;                    // fail with this errno and no effect; a failed sync also marks the pages clean
    bool cut_power = false;           // fail this call and all later calls until crash()
    uint64_t bytes_max = UINT64_MAX;  // shorten a read or write to this length
    bool skip_sync = false;           // report a sync as successful without performing it
    bool kill = false;                // like cut_power, but only the process dies (see revive_after_kill())
    Duration delay{};                 // postpone the completion of the job that makes the call
};

/// The probabilities with which a power loss keeps unsynced changes. The defaults allow every combination.
struct CrashPolicy {
    double keep_sector = 0.5;
    double keep_name = 0.5;
    double keep_size = 0.5;
    double tear = 0.5;   // probability that one sector of a file is partially written
    double stale = 0.2;  // probability that a lost sector past the old file end shows stale data
    static CrashPolicy keep_all() { return {1, 1, 1, 0, 0}; }
    static CrashPolicy lose_all() { return {0, 0, 0, 0, 0}; }
    /// Returns a random policy: lose everything, keep everything, or one of several mixtures.
    static CrashPolicy sample(Random& random);
};

/// Decides which unsynced changes survive a power loss. The sequence of decisions depends only on the disk's
/// state and on earlier choices, so the same choices always produce the same disk.
class CrashChoices {
public:
    /// The question that choose() is asked, and the meaning of its result.
    enum class Decision : uint8_t {
        name,         // 1 keeps a create, rename or remove
        size,         // 1 keeps the file size set by a write; has one option if the size is unchanged
        tear,         // the index of the unsynced write to tear; the last option tears none
        torn_sector,  // the sector to tear within that write
        torn_byte,    // the number of bytes of the torn sector to keep
        sector,       // 1 keeps a sector
        stale,        // 1 fills a lost sector past the old end of the file with stale data
        stale_block,  // the freed block that supplies the stale data
    };
    virtual ~CrashChoices() = default;
    /// Returns a value from 0 to `options` - 1 for `decision`. Requires: `options` > 0.
    virtual uint64_t choose(Decision decision, uint64_t options) = 0;
};

/// The contents of a simulated file or directory, independent of its name.
struct Inode {
    struct UnsyncedWrite {  // if `data` is empty, a zero fill or a size change
        uint64_t offset, bytes, size_after;
        std::vector<std::byte> data;
    };
    bool is_directory = false;
    FileImage visible, durable;
    std::vector<UnsyncedWrite> unsynced;
    std::set<uint64_t> bad_sectors;  // reading these sectors fails until they are overwritten
    std::string path;                // the most recent name, for describing calls
};
using InodeRef = std::shared_ptr<Inode>;

/// Returns the directory that contains `path`, or an empty string for the root directory.
std::string_view parent_of(std::string_view path);

/// One machine's simulated disk and file system. Tracks which changes are durable, simulates power loss and
/// corruption, and lets a hook inject a fault into any call.
class SimStorage {
public:
    SimStorage();
    /// Creates an independent image of the whole disk, including unsynced changes. The fault hook is not
    /// copied.
    SimStorage(const SimStorage& other);
    SimStorage& operator=(const SimStorage& other);
    SimStorage(SimStorage&&) = default;
    SimStorage& operator=(SimStorage&&) = default;

    // File system calls, modeled on POSIX. An int result or `error` is 0 on success and otherwise an errno
    // value.

    /// Opens the file `path`. The flags correspond to O_CREAT, O_EXCL and O_TRUNC. Returns null on failure.
    InodeRef open(std::string_view path, bool create, bool exclusive, bool truncate, int& error);
    /// Reads from `offset` and stores the length read in `bytes`. Returns 0 or an errno value.
    int read(Inode& file, uint64_t offset, MutableBytes into, uint64_t& bytes);
    /// Writes at `offset` and stores the length written in `bytes`, which may be short. Returns 0 or an errno
    /// value.
    int write(Inode& file, uint64_t offset, ByteView content, uint64_t& bytes);
    /// Writes zeros to the range [from, to). Returns 0 or an errno value.
    int fill(Inode& file, uint64_t from, uint64_t to);
    int resize(Inode& file, uint64_t bytes);
    int sync(Inode& file);
    int sync_dir(std::string_view path);
    int rename(std::string_view from, std::string_view to);
    /// Gives the file `from` the additional name `to`. The file uses space once for each name.
    int link(std::string_view from, std::string_view to);
    int remove(std::string_view path);
    int make_dir(std::string_view path);
    /// Reloads the file from its durable contents unless it has unsynced writes. Returns 0 or an errno value.
    int drop_cache(Inode& file);
    std::vector<std::string> list(std::string_view dir, int& error);
    uint64_t free_bytes() const;
    uint64_t size_bytes() const { return used_ + free_bytes(); }

    // Fault injection.

    /// Simulates a power loss and a reboot. `choices` decides which unsynced changes survive.
    void crash(CrashChoices& choices);
    /// Simulates a power loss and a reboot. Unsynced changes survive with the probabilities in `policy`.
    void crash(Random& random, const CrashPolicy& policy);
    /// Returns true between a power loss or injected kill and the next crash() or revive_after_kill(). While
    /// the disk is down, every call fails with EIO.
    bool is_down() const { return is_down_; }
    /// Makes every call fail with EIO until crash() is called.
    void cut_power() { is_down_ = true; }
    /// If DiskFault::kill took the disk down, brings it back with its page cache intact and returns true.
    /// Otherwise returns false.
    bool revive_after_kill();
    /// Makes reads of the sectors in this range fail with EIO until their pages of 4 KiB are overwritten. A write of
    /// only a part of such a page also fails.
    void make_unreadable(std::string_view path, uint64_t offset, uint64_t bytes);
    /// Replaces the files in `directory` with those that `image` has there, as an operator would from a
    /// backup. Requires: !has_unsynced().
    void copy_directory(const SimStorage& image, const std::string& directory);
    /// Flips one bit in both the visible and the durable contents of a file. Returns false if the file does
    /// not exist or `byte` is past its end.
    bool flip_bit(std::string_view path, uint64_t byte, int bit);
    /// Overwrites a range in both the visible and the durable contents of a file. Never extends the file.
    /// Does nothing if the file does not exist.
    void overwrite(std::string_view path, uint64_t offset, ByteView bytes);
    void set_capacity(uint64_t bytes) { capacity_ = bytes; }
    bool has_capacity_limit() const { return capacity_ != UINT64_MAX; }
    /// Sets whether inodes are available. If not, creating a file fails with ENOSPC.
    void set_has_free_inodes(bool available) { has_free_inodes_ = available; }
    bool has_free_inodes() const { return has_free_inodes_; }
    /// Sets the capacity so that exactly `bytes` are free.
    void set_free_bytes(uint64_t bytes) { capacity_ = used_ + bytes; }

    // Inspection, for tests and checkers.

    /// Returns the sorted paths of all visible files, excluding directories.
    std::vector<std::string> paths() const;
    /// Returns the sorted paths of the files whose names are durable.
    std::vector<std::string> durable_paths() const;
    /// Returns the number of visible files and directories.
    size_t name_count() const { return visible_.size(); }
    /// Returns true if `path` is a visible file or directory.
    bool exists(std::string_view path) const { return visible_.contains(path); }
    /// Returns the visible size of a file in bytes, or 0 if the file does not exist.
    uint64_t size_of(std::string_view path) const;
    /// Returns the synced contents of a file, or an empty vector if its name is not durable.
    std::vector<std::byte> durable_bytes(std::string_view path) const;
    /// Returns the contents that a read of the file would see, or an empty vector if the file does not exist.
    std::vector<std::byte> visible_bytes(std::string_view path) const;
    /// Returns true if any write or name change has not been synced.
    bool has_unsynced() const;
    uint64_t call_count() const { return call_count_; }
    uint64_t bytes_read() const { return bytes_read_; }
    /// Starts or stops appending calls to recorded_calls().
    void record_calls(bool on) { recording_ = on; }
    /// A file system call saved by record_calls().
    struct RecordedCall {
        DiskOp op;
        std::string path;
        uint64_t offset, bytes;
    };
    const std::vector<RecordedCall>& recorded_calls() const { return recorded_calls_; }
    /// If set, called before each file system call to choose a fault. `number` counts the calls from 1.
    std::function<DiskFault(uint64_t number, const DiskCall& call)> fault_hook;
    /// Like `fault_hook`, for a fault that outlasts processes and power losses. Applies to the calls for which
    /// `fault_hook` injects no error. Is not copied.
    std::function<DiskFault(const DiskCall& call)> lasting_fault;
    /// The sum of DiskFault::delay over all calls.
    Duration total_delay{};
    /// If set, called after a file was renamed, or with an empty `to` after it was removed. Is not copied.
    std::function<void(std::string_view from, std::string_view to)> on_name_changed;

private:
    struct NameChange {  // an unsynced change; `to` is set for a rename, `inode` except for a remove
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
    void recount_used();

    NameTable visible_, durable_;
    std::vector<NameChange> unsynced_names_;
    std::vector<BlockRef> freed_blocks_;  // blocks of removed files, the source of stale data
    uint64_t capacity_ = UINT64_MAX, used_ = 0, call_count_ = 0, bytes_read_ = 0;
    bool has_free_inodes_ = true;
    bool is_down_ = false, killed_ = false, recording_ = false;
    std::vector<RecordedCall> recorded_calls_;
};

}  // namespace raftd::sim
