// The replicated state's store over LevelDB, in a directory of its own. LevelDB doesn't promise that what it
// lost in a power cut is only a suffix: when it changes its log file, the older one isn't synced. So each
// batch also writes a sum over all keys and values; content that doesn't have its sum is damage, and the
// state is made again from the log. Called on one thread at a time.
#pragma once

#include "snapshot/state/store.h"

namespace leveldb {
class Env;
}

namespace raftd::snapshot {

class LevelDbFactory final : public StoreFactory {
public:
    /// `env`: where files are; nothing: the file system. Tests give one that fails.
    explicit LevelDbFactory(std::string path, leveldb::Env* env = nullptr)
        : path_(std::move(path)), env_(env) {}
    /// Reads and verifies all there is.
    Result<std::unique_ptr<Store>> open() override;
    /// Opens and verifies an in-memory copy of the store, so no file is created or changed. The caller must
    /// hold the data directory's lock. Errors: not_found if there is no store, damaged, io.
    Result<std::unique_ptr<Store>> open_existing();
    Result<void> remove() override;

private:
    std::string path_;
    leveldb::Env* env_;
};

}  // namespace raftd::snapshot
