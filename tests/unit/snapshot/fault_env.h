// An in-memory LevelDB environment with fault injection. Any operation can be made to fail. A crash loses a
// suffix of each file's unsynced data and a suffix of the directory changes since the last MANIFEST sync,
// which is when LevelDB syncs the directory. One mutex guards all state because LevelDB uses its own threads.
#pragma once

#include <leveldb/env.h>

#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "base/random.h"

namespace raftd::snapshot {

class FaultEnv final : public leveldb::EnvWrapper {
public:
    FaultEnv();

    /// Makes the nth operation from now fail, and all later operations too if `permanent` is true. Zero
    /// disables failures.
    void fail_at(uint64_t n, bool permanent);
    bool has_failed();
    void crash(Random& random);
    /// Changes a random byte of a random file. Returns false if there is no nonempty file.
    bool corrupt(Random& random);

    leveldb::Status NewSequentialFile(const std::string& name, leveldb::SequentialFile** result) override;
    leveldb::Status NewRandomAccessFile(const std::string& name, leveldb::RandomAccessFile** result) override;
    leveldb::Status NewWritableFile(const std::string& name, leveldb::WritableFile** result) override;
    leveldb::Status NewAppendableFile(const std::string& name, leveldb::WritableFile** result) override;
    bool FileExists(const std::string& name) override;
    leveldb::Status GetChildren(const std::string& dir, std::vector<std::string>* result) override;
    leveldb::Status RemoveFile(const std::string& name) override;
    leveldb::Status CreateDir(const std::string&) override { return begin_operation(); }
    leveldb::Status RemoveDir(const std::string&) override { return leveldb::Status::OK(); }
    leveldb::Status GetFileSize(const std::string& name, uint64_t* size) override;
    leveldb::Status RenameFile(const std::string& from, const std::string& to) override;
    leveldb::Status LockFile(const std::string& name, leveldb::FileLock** lock) override;
    leveldb::Status UnlockFile(leveldb::FileLock* lock) override;

private:
    struct File {
        std::string content;
        size_t synced = 0;
    };
    using FileRef = std::shared_ptr<File>;
    using Names = std::map<std::string, FileRef>;
    class Reader;
    class Writer;

    leveldb::Status begin_operation();  // counts the operation and injects a failure if due
    leveldb::Status begin_operation_locked();
    FileRef find_locked(const std::string& name) const;
    void record_names() { history_.push_back(names_); }

    std::mutex mutex_;
    Names names_;
    std::vector<Names> history_;  // directory states since the last sync; the first is durable
    uint64_t fail_at_ = 0, operations_ = 0;
    bool permanent_ = false, failed_ = false;
};

}  // namespace raftd::snapshot
