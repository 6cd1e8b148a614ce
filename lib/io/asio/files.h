// The POSIX implementation of io::Files.
#pragma once

#include "io/asio/file_table.h"

namespace raftd::io::asio {

class Directory;
class FileRemover;

/// Blocking file operations, for recovery before the loop starts and for jobs on worker threads.
class PosixFiles : public Files {
public:
    PosixFiles() : table_(own_table_) {}
    /// Uses the `shared` table of open files. If `remover` is set, large files are freed gradually so that
    /// they do not delay syncs of the log. If `root` is set, all paths must be inside it and are resolved through it.
    explicit PosixFiles(FileTable& shared, FileRemover* remover = nullptr, const Directory* root = nullptr)
        : table_(shared), remover_(remover), root_(root) {}

    FileId open(std::string_view path, OpenMode mode, int& error) override;
    void close(FileId file) override;
    FileResult read(FileId file, uint64_t offset, MutableBytes into) override;
    FileResult write(FileId file, uint64_t offset, ByteView bytes) override;
    FileResult write_through(FileId file, uint64_t offset, ByteView bytes, CacheMode cache) override;
    FileResult sync(FileId file) override;
    FileResult sync_dir(std::string_view path) override;
    FileResult rename(std::string_view from, std::string_view to) override;
    FileResult rename_no_replace(std::string_view from, std::string_view to) override;
    FileResult link(std::string_view from, std::string_view to) override;
    FileResult remove(std::string_view path) override;
    FileResult create_dir(std::string_view path) override;
    FileResult size(FileId file) override;
    FileResult drop_cache(FileId file) override;
    FileResult fill_zeros(FileId file, uint64_t from, uint64_t to) override;
    std::vector<std::string> list(std::string_view dir, int& error) override;

private:
    FileTable own_table_;
    FileTable& table_;
    FileRemover* remover_ = nullptr;
    const Directory* root_ = nullptr;
};

}  // namespace raftd::io::asio
