// An in-memory file system for unit tests that can simulate a power loss at any operation. A power loss
// discards unsynced content and unsynced directory entries. See sim/world/disk.h for the full fault model.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>
#include <cerrno>
#include <map>
#include <memory>
#include <set>
#include <utility>

#include "base/result.h"
#include "io/files.h"

namespace raftd::fakes {

class MemoryFiles : public io::Files {
public:
    /// The number of modifying operations that still succeed. Later ones fail with EIO until power_cut().
    uint64_t changes_left = UINT64_MAX;
    /// If nonzero, the nth call from now fails with EIO. Other calls are not affected.
    uint64_t fails_at = 0;
    /// The most bytes that one sync had to flush, excluding data written with write_through().
    uint64_t dirty_bytes_max = 0;
    /// The most bytes by which a file grew between two syncs.
    int64_t sync_growth_max = 0;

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

    void power_cut() {
        names_ = durable_names_;
        for (auto& [path, file] : names_)
            if (file) file->content = file->synced;
        open_.clear();
        changes_left = UINT64_MAX;
    }
    std::string content(const std::string& path) { return names_.at(path)->content; }
    void put(const std::string& path, const std::string& content) {
        auto file = std::make_shared<File>();
        file->content = file->synced = content;
        names_[path] = durable_names_[path] = file;
    }
    bool exists(const std::string& path) const { return names_.contains(path); }

    io::FileId open(std::string_view path, io::OpenMode mode, int& error) override {
        auto found = names_.find(std::string(path));
        bool is_present = found != names_.end();
        bool creates = mode == io::OpenMode::create_new || mode == io::OpenMode::truncate;
        error = should_fail()                                    ? EIO
                : !is_present && !creates                        ? ENOENT
                : is_present && mode == io::OpenMode::create_new ? EEXIST
                                                                 : 0;
        if (error == 0 && is_present && !found->second) error = EISDIR;
        if (error == 0 && creates && (!is_present || !found->second->content.empty()) && is_out_of_changes())
            error = EIO;
        if (error == 0 && !is_present && !names_.contains(parent(path))) error = ENOENT;
        if (error != 0) return io::kNoFile;
        std::shared_ptr<File>& file = names_[std::string(path)];
        if (!file) file = std::make_shared<File>();
        if (mode == io::OpenMode::truncate) file->content.clear();
        open_[io::FileId{++last_id_}] = file;
        return io::FileId{last_id_};
    }
    void close(io::FileId file) override { open_.erase(file); }
    io::FileResult read(io::FileId file, uint64_t offset, MutableBytes into) override {
        if (should_fail()) return {EIO, 0};
        const std::string& content = open_.at(file)->content;
        uint64_t count = std::min<uint64_t>(into.size(), content.size() - std::min(offset, content.size()));
        if (count != 0) std::memcpy(into.data(), content.data() + offset, count);
        return {0, count};
    }
    io::FileResult write(io::FileId file, uint64_t offset, ByteView bytes) override {
        if (should_fail() || is_out_of_changes()) return {EIO, 0};
        std::string& content = open_.at(file)->content;
        if (content.size() < offset + bytes.size()) content.resize(offset + bytes.size());
        content.replace(offset, bytes.size(), as_text(bytes));
        dirty_bytes_ += bytes.size();
        return {0, bytes.size()};
    }
    io::FileResult write_through(io::FileId file, uint64_t offset, ByteView bytes, io::CacheMode) override {
        const io::FileResult done = write(file, offset, bytes);
        dirty_bytes_ -= done.bytes;
        return done;
    }
    io::FileResult sync(io::FileId file) override {
        if (should_fail() || is_out_of_changes()) return {EIO, 0};
        sync_growth_max =
            std::max(sync_growth_max, std::ssize(open_.at(file)->content) - std::ssize(open_.at(file)->synced));
        open_.at(file)->synced = open_.at(file)->content;
        dirty_bytes_max = std::max(dirty_bytes_max, std::exchange(dirty_bytes_, 0));
        return {};
    }
    io::FileResult sync_dir(std::string_view path) override {
        if (should_fail() || is_out_of_changes()) return {EIO, 0};
        std::erase_if(durable_names_, [&](const auto& item) { return parent(item.first) == path; });
        for (const auto& [name, file] : names_)
            if (parent(name) == path) durable_names_[name] = file;
        return {};
    }
    io::FileResult rename(std::string_view from, std::string_view to) override {
        if (should_fail() || is_out_of_changes()) return {EIO, 0};
        auto found = names_.find(std::string(from));
        if (found == names_.end()) return {ENOENT, 0};
        names_[std::string(to)] = found->second;
        names_.erase(std::string(from));
        return {};
    }
    io::FileResult remove(std::string_view path) override {
        if (should_fail() || is_out_of_changes()) return {EIO, 0};
        return {names_.erase(std::string(path)) == 0 ? ENOENT : 0, 0};
    }
    io::FileResult create_dir(std::string_view path) override {
        if (names_.contains(std::string(path))) return {EEXIST, 0};
        if (should_fail() || is_out_of_changes()) return {EIO, 0};
        names_[std::string(path)] = nullptr;
        return {};
    }
    io::FileResult size(io::FileId file) override {
        return should_fail() ? io::FileResult{EIO, 0} : io::FileResult{0, open_.at(file)->content.size()};
    }
    io::FileResult drop_cache(io::FileId) override { return {should_fail() ? EIO : 0, 0}; }
    io::FileResult fill_zeros(io::FileId file, uint64_t from, uint64_t to) override {
        return write(file, from, as_bytes(std::string(to - from, '\0')));
    }
    std::vector<std::string> list(std::string_view dir, int& error) override {
        std::vector<std::string> found;
        auto self = names_.find(std::string(dir));
        error = should_fail() ? EIO : self == names_.end() ? ENOENT : self->second ? ENOTDIR : 0;
        for (const auto& [name, file] : names_)
            if (error == 0 && name != dir && parent(name) == dir) found.push_back(name.substr(name.rfind('/') + 1));
        return found;
    }

private:
    struct File {
        std::string content, synced;
    };
    static std::string parent(std::string_view path) {
        size_t slash = path.rfind('/');
        return slash == 0 ? "/" : std::string(path.substr(0, slash));
    }
    bool should_fail() { return fails_at != 0 && --fails_at == 0; }
    bool is_out_of_changes() {
        if (changes_left == 0) return true;
        --changes_left;
        return false;
    }

    uint64_t dirty_bytes_ = 0;
    std::map<std::string, std::shared_ptr<File>> names_{{"/", nullptr}}, durable_names_{{"/", nullptr}};
    std::map<io::FileId, std::shared_ptr<File>> open_;
    uint32_t last_id_ = 0;
};

}  // namespace raftd::fakes
