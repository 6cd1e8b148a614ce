// Blocking files on a simulated disk (sim/world/storage.h), with counters that schedule faults. For unit
// tests and fuzz targets that need no event loop. All errors are returned, including those of a failed sync.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>
#include <cerrno>
#include <utility>

#include "base/result.h"
#include "sim/world/files.h"

namespace raftd::fakes {

class FaultyFiles : public sim::SimFiles {
public:
    /// The number of modifying operations that still succeed. Later ones fail with EIO until power_cut().
    uint64_t changes_left = UINT64_MAX;
    /// If nonzero, only the nth call from now fails, with ENXIO. Unlike EIO, that must never count as corruption.
    uint64_t fails_at = 0;
    /// If nonzero, the nth read or write from now omits its last byte.
    uint64_t short_read_at = 0, short_write_at = 0;
    /// The most bytes that were written between two syncs.
    uint64_t synced_bytes_max = 0;
    /// The number of bytes that were written with write() instead of write_through().
    uint64_t cached_bytes = 0;

    FaultyFiles() : FaultyFiles(sim::SimStorage()) {}
    /// Copies the disk of `other`, but not its open files or scheduled faults.
    FaultyFiles(const FaultyFiles& other) : FaultyFiles(other.disk_) {}

    /// Runs `work` repeatedly, failing its first file call, then its second, and so on. Expects `work` to
    /// report all but `harmless` of the failures. Returns the number of calls in a successful run.
    template <class Work>
    uint64_t fail_each_call(Work work, uint64_t harmless = 0) {
        uint64_t unreported = 0;
        for (uint64_t nth = 1;; ++nth) {
            fails_at = nth;
            const auto done = work();
            const bool failed = std::exchange(fails_at, 0) == 0;
            unreported += failed && done;
            EXPECT_TRUE(done || (failed && done.error().code == Errc::io))
                << "call " << nth << ": " << done.error().message;
            if (failed) continue;
            EXPECT_EQ(unreported, harmless);
            return nth - 1;
        }
    }

    /// Discards all content and directory entries that have not been synced.
    void power_cut() {
        Random random(1);
        disk_.crash(random, sim::CrashPolicy::lose_all());
        changes_left = UINT64_MAX;
    }
    /// Replaces the file `path` durably, without triggering a fault. The file's directory must exist.
    void put(const std::string& path, std::string_view content) {
        auto hook = std::exchange(disk_.fault_hook, nullptr);
        int error = 0;
        uint64_t written = 0;
        disk_.remove(path);
        const sim::InodeRef file = disk_.open(path, true, true, false, error);
        CHECK_EQ(error, 0);
        disk_.write(*file, 0, as_bytes(content), written);
        disk_.sync(*file);
        disk_.sync_dir(sim::parent_of(path));
        disk_.fault_hook = std::move(hook);
    }
    std::string content(const std::string& path) const {
        CHECK(exists(path));
        return std::string(as_text(disk_.visible_bytes(path)));
    }
    bool exists(const std::string& path) const { return disk_.exists(path); }

    io::FileResult size(io::FileId file) override {
        return is_due(fails_at) ? io::FileResult{ENXIO, 0} : SimFiles::size(file);
    }
    io::FileResult write(io::FileId file, uint64_t offset, ByteView bytes) override {
        cached_bytes += bytes.size();
        return SimFiles::write(file, offset, bytes);
    }
    io::FileResult write_through(io::FileId file, uint64_t offset, ByteView bytes, io::CacheMode) override {
        return SimFiles::write(file, offset, bytes);
    }

private:
    explicit FaultyFiles(const sim::SimStorage& image) : SimFiles(disk_), disk_(image) {
        set_in_job(true);
        disk_.fault_hook = [this](uint64_t, const sim::DiskCall& call) { return choose_fault(call); };
    }

    static bool is_due(uint64_t& countdown) {
        if (countdown == 0) return false;
        --countdown;
        return countdown == 0;
    }

    sim::DiskFault choose_fault(const sim::DiskCall& call) {
        using enum sim::DiskOp;
        if (is_due(fails_at)) return {.error = ENXIO};
        const bool is_read_only = call.op == read || call.op == list || call.op == drop_cache || call.op == open;
        if (call.creates || !is_read_only) {
            if (changes_left == 0) return {.error = EIO};
            --changes_left;
        }
        if (call.op == write) unsynced_bytes_ += call.bytes;
        if (call.op == sync) synced_bytes_max = std::max(synced_bytes_max, std::exchange(unsynced_bytes_, 0));
        const bool transfers_bytes = (call.op == read || call.op == write) && call.bytes != 0;
        if (transfers_bytes && is_due(call.op == read ? short_read_at : short_write_at))
            return {.bytes_max = call.bytes - 1};
        return {};
    }

    sim::SimStorage disk_;
    uint64_t unsynced_bytes_ = 0;
};

}  // namespace raftd::fakes
