// A LevelDB environment on a simulated disk (sim/world/storage.h). It makes the same calls as LevelDB's POSIX
// environment, so a simulated power loss can lose the same data as a real one. LevelDB has a background
// thread, so one mutex protects the disk while a database is open.
#pragma once

#include <leveldb/env.h>

#include <mutex>

#include "sim/world/storage.h"

namespace raftd::snapshot {

class SimEnv final : public leveldb::EnvWrapper {
public:
    explicit SimEnv(sim::SimStorage& disk) : EnvWrapper(leveldb::Env::Default()), disk_(disk) {}
    /// Returns the mutex that must be held to change any state that the disk's `fault_hook` reads.
    std::mutex& mutex() { return mutex_; }

    leveldb::Status NewSequentialFile(const std::string& name, leveldb::SequentialFile** result) override;
    leveldb::Status NewRandomAccessFile(const std::string& name, leveldb::RandomAccessFile** result) override;
    leveldb::Status NewWritableFile(const std::string& name, leveldb::WritableFile** result) override;
    leveldb::Status NewAppendableFile(const std::string& name, leveldb::WritableFile** result) override;
    bool FileExists(const std::string& name) override;
    leveldb::Status GetChildren(const std::string& dir, std::vector<std::string>* result) override;
    leveldb::Status RemoveFile(const std::string& name) override;
    leveldb::Status CreateDir(const std::string& name) override;
    leveldb::Status RemoveDir(const std::string& name) override;
    leveldb::Status GetFileSize(const std::string& name, uint64_t* size) override;
    leveldb::Status RenameFile(const std::string& from, const std::string& to) override;
    leveldb::Status LockFile(const std::string& name, leveldb::FileLock** lock) override;
    leveldb::Status UnlockFile(leveldb::FileLock* lock) override;

private:
    class Reader;
    class Writer;
    template <class Made>
    leveldb::Status open_reader(const std::string& name, Made** result);
    leveldb::Status open_writer(const std::string& name, bool truncate, leveldb::WritableFile** result);

    sim::SimStorage& disk_;
    std::mutex mutex_;
};

}  // namespace raftd::snapshot
