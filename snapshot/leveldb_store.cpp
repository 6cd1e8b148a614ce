// The only file that includes LevelDB.
#include "snapshot/leveldb_store.h"

#include <leveldb/cache.h>
#include <leveldb/db.h>
#include <leveldb/env.h>
#include <leveldb/helpers/memenv.h>
#include <leveldb/write_batch.h>

#include <unordered_map>

#include "base/checksum.h"
#include "base/codec.h"
#include "snapshot/file_io.h"

namespace raftd::snapshot {
namespace {

constexpr std::string_view kMarkerKey = "!mark";
constexpr uint32_t kMarkerFormat = 1;
constexpr size_t kWriteBufferBytes = 2u << 20;
constexpr size_t kBlockCacheBytes = 256u << 10;  // small, because data is read only once, at startup

struct MarkerRecord {
    uint32_t format, reserved;
    ClusterId cluster_id;
    Incarnation incarnation;
    uint64_t index, term, chain, lsn_next, timestamp_ms;
    uint64_t sum;  // sum of the hashes of all other key-value pairs
};
static_assert(sizeof(MarkerRecord) == 88);

std::string_view to_string_view(const leveldb::Slice& slice) { return {slice.data(), slice.size()}; }
leveldb::Slice to_slice(std::string_view text) { return {text.data(), text.size()}; }

/// The directory of a database, as messages show it and as LevelDB opens it.
struct StorePath {
    std::string shown, opened;
};

/// Returns the status text with unprintable bytes replaced, because LevelDB may quote arbitrary file content.
std::string describe_status(const leveldb::Status& status, const StorePath& path) {
    std::string text = status.ToString();
    if (const size_t at = text.find(path.opened); at != std::string::npos)
        text.replace(at, path.opened.size(), path.shown);
    for (char& byte : text)
        if (byte < ' ' || byte > '~') byte = '?';
    return path.shown + ": " + text;
}

Error to_error(const leveldb::Status& status, const StorePath& path) {
    // A file missing from an existing database also counts as corruption.
    bool is_corrupt = status.IsCorruption() || status.IsNotFound() || status.IsInvalidArgument();
    Error result = error(is_corrupt ? Errc::damaged : Errc::io, describe_status(status, path));

    // LevelDB keeps only the description of an errno value.
    for (int error_number = 1; status.IsIOError() && error_number <= EHWPOISON; ++error_number)
        if (status.ToString().ends_with(std::string(": ") + std::strerror(error_number)))
            result.error_number = error_number;
    if (status.IsIOError()) result.code = code_of_read_error(result.error_number);
    return result;
}

uint64_t hash_key_value(std::string_view key, std::string_view value) {
    return checksum(as_bytes(value), checksum(as_bytes(key)));
}

/// Discards LevelDB's info log, which grows without limit and contains no useful information.
class NullLogger final : public leveldb::Logger {
public:
    void Logv(const char*, va_list) override {}
};

/// A table that is read with system calls. Each read opens the file, so concurrent reads share no position.
class UnmappedFile final : public leveldb::RandomAccessFile {
public:
    explicit UnmappedFile(std::string path) : path_(std::move(path)) {}
    leveldb::Status Read(uint64_t offset, size_t bytes, leveldb::Slice* result, char* scratch) const override {
        leveldb::SequentialFile* opened = nullptr;
        leveldb::Status status = leveldb::Env::Default()->NewSequentialFile(path_, &opened);
        const std::unique_ptr<leveldb::SequentialFile> file(opened);
        if (status.ok()) status = file->Skip(offset);
        return status.ok() ? file->Read(bytes, result, scratch) : status;
    }

private:
    std::string path_;
};

/// LevelDB's default environment, without two habits that are unsafe on a damaged disk.
class SafeEnv final : public leveldb::EnvWrapper {
public:
    SafeEnv() : EnvWrapper(leveldb::Env::Default()) {}
    /// Does not map the table, because a bad sector in a mapping raises SIGBUS instead of returning an error.
    leveldb::Status NewRandomAccessFile(const std::string& path, leveldb::RandomAccessFile** file) override {
        *file = new UnmappedFile(path);
        return leveldb::Status::OK();
    }
    /// Replaces an existing file instead of truncating it. After a power loss on ext4 without a journal, a name that
    /// LevelDB had removed can reappear as a hard link to another file, such as an archive, that reused the inode.
    leveldb::Status NewWritableFile(const std::string& path, leveldb::WritableFile** file) override {
        (void)target()->RemoveFile(path);
        return target()->NewWritableFile(path, file);
    }
};

class LevelDbStore final : public state::Store {
public:
    LevelDbStore(StorePath path, leveldb::Env* env) : path_(std::move(path)) {
        options_.paranoid_checks = true;
        options_.compression = leveldb::kNoCompression;
        options_.write_buffer_size = kWriteBufferBytes;
        options_.max_open_files = 64;
        cache_.reset(leveldb::NewLRUCache(kBlockCacheBytes));
        options_.block_cache = cache_.get();
        options_.info_log = &null_logger_;
        options_.env = env != nullptr ? env : &safe_env_;
    }

    /// Opens an in-memory copy of the database, because LevelDB rewrites files whenever it opens a database.
    Result<void> open_copy() {
        memory_env_.reset(leveldb::NewMemEnv(leveldb::Env::Default()));
        std::vector<std::string> names;
        leveldb::Status status = options_.env->GetChildren(path_.opened, &names);
        for (const std::string& name : names) {
            const bool is_data =
                name == "CURRENT" || name.starts_with("MANIFEST-") || name.ends_with(".log") || name.ends_with(".ldb");
            if (!is_data || !status.ok()) continue;
            const std::string file = path_.opened + "/" + name;
            std::string bytes;
            status = leveldb::ReadFileToString(options_.env, file, &bytes);
            if (status.ok()) status = leveldb::WriteStringToFile(memory_env_.get(), bytes, file);
        }
        if (!status.ok()) return to_error(status, path_);

        options_.env = memory_env_.get();
        // Reading from memory cannot fail, so an I/O error means that a file is missing.
        if (Result<void> opened = open(false); !opened)
            return wrap_error(opened.error(), Errc::damaged, opened.error().message);
        return {};
    }

    Result<void> open(bool create) {
        options_.create_if_missing = create;
        leveldb::DB* opened = nullptr;
        leveldb::Status status = leveldb::DB::Open(options_, path_.opened, &opened);
        db_.reset(opened);
        if (!status.ok()) return to_error(status, path_);
        return verify();
    }

    Result<void> write(const state::StoreBatch& batch) override {
        if (write_error_) return *write_error_;

        // The checksum is a sum of one hash per key, so each change updates it without reading the other keys.
        leveldb::WriteBatch changes;
        for (const auto& [key, value] : batch.keys) {
            auto it = hashes_.find(key);
            if (it != hashes_.end()) sum_ -= it->second;
            if (value) {
                uint64_t hash = hash_key_value(key, *value);
                sum_ += hash;
                hashes_[key] = hash;
                changes.Put(to_slice(key), to_slice(*value));
            } else {
                hashes_.erase(key);
                changes.Delete(to_slice(key));
            }
        }

        // The marker with the checksum goes into the same atomic batch as the changes.
        const MarkerRecord record = make_marker_record(batch.marker);
        changes.Put(to_slice(kMarkerKey), {reinterpret_cast<const char*>(&record), sizeof(record)});

        leveldb::Status status = db_->Write({}, &changes);
        if (!status.ok()) return fail(status);
        marker_ = batch.marker;
        return {};
    }

    Result<void> flush() override {
        if (write_error_) return *write_error_;

        // Flush the memtable to a synced table file, because syncing the current log file would not cover the
        // previous log file. The range contains no keys, so no existing table is compacted.
        const leveldb::Slice unused_key("\xff\xff");
        db_->CompactRange(&unused_key, &unused_key);

        leveldb::WriteOptions write_options;
        write_options.sync = true;
        leveldb::WriteBatch empty;
        leveldb::Status status = db_->Write(write_options, &empty);
        if (!status.ok()) return fail(status);
        return {};
    }

    Result<std::optional<state::AppliedMarker>> marker() const override { return marker_; }

    Result<void> for_each(const std::function<void(std::string_view, std::string_view)>& visit) const override {
        leveldb::ReadOptions read_options;
        read_options.verify_checksums = true;
        read_options.fill_cache = false;

        std::unique_ptr<leveldb::Iterator> it(db_->NewIterator(read_options));
        for (it->SeekToFirst(); it->Valid(); it->Next())
            if (to_string_view(it->key()) != kMarkerKey) visit(to_string_view(it->key()), to_string_view(it->value()));
        if (!it->status().ok()) return to_error(it->status(), path_);
        return {};
    }

private:
    /// Records a write error. The content of the store is then unknown until it is reopened.
    Error fail(const leveldb::Status& status) {
        write_error_ = to_error(status, path_);
        write_error_->code = Errc::io;
        return *write_error_;
    }

    /// Reads all keys to rebuild their hashes, checks the sum against the marker, and loads the marker.
    Result<void> verify() {
        leveldb::ReadOptions read_options;
        read_options.verify_checksums = true;
        std::string value;
        leveldb::Status status = db_->Get(read_options, to_slice(kMarkerKey), &value);
        if (!status.ok() && !status.IsNotFound()) return to_error(status, path_);

        TRY_VOID(for_each([&](std::string_view key, std::string_view stored_value) {
            uint64_t hash = hash_key_value(key, stored_value);
            sum_ += hash;
            hashes_.emplace(key, hash);
        }));

        // A store without a marker is valid only if it is new, and therefore empty.
        if (status.IsNotFound()) {
            if (hashes_.empty()) return {};
            return error(Errc::damaged, path_.shown + ": the store has keys but no applied-index marker");
        }

        ByteReader reader(as_bytes(value));
        auto record = reader.get<MarkerRecord>();
        if (!reader.is_at_end() || record.format != kMarkerFormat)
            return error(Errc::damaged, path_.shown + ": invalid applied-index marker");
        if (record.sum != sum_)
            return error(Errc::damaged, path_.shown + ": checksum mismatch: keys are missing or were modified");

        marker_ = {record.cluster_id, record.incarnation,
                   LogPoint{Index{record.index}, Term{record.term}, record.chain, Lsn{record.lsn_next},
                            LogTime{record.timestamp_ms}}};
        return {};
    }

    MarkerRecord make_marker_record(const state::AppliedMarker& marker) const {
        const LogPoint& at = marker.applied;
        return {kMarkerFormat, 0,        marker.cluster_id, marker.incarnation,   raw(at.index),
                raw(at.term),  at.chain, raw(at.lsn_next),  raw(at.timestamp_ms), sum_};
    }

    StorePath path_;
    NullLogger null_logger_;
    SafeEnv safe_env_;
    std::unique_ptr<leveldb::Env> memory_env_;  // set by open_copy()
    leveldb::Options options_;
    std::unique_ptr<leveldb::Cache> cache_;
    std::unordered_map<std::string, uint64_t> hashes_;  // hash of each key-value pair
    uint64_t sum_ = 0;
    std::optional<state::AppliedMarker> marker_;
    std::optional<Error> write_error_;
    std::unique_ptr<leveldb::DB> db_;  // declared last because it uses the members above
};

}  // namespace

Result<std::unique_ptr<state::Store>> LevelDbFactory::open() {
    auto store = std::make_unique<LevelDbStore>(StorePath{path_, hold_()}, env_);
    TRY_VOID(store->open(true));
    return std::unique_ptr<state::Store>(std::move(store));
}

Result<std::unique_ptr<state::Store>> LevelDbFactory::open_existing() {
    leveldb::Env* env = env_ != nullptr ? env_ : leveldb::Env::Default();
    if (!env->FileExists(hold_() + "/CURRENT")) return error(Errc::not_found, path_ + ": no state store found");
    auto store = std::make_unique<LevelDbStore>(StorePath{path_, hold_()}, env_);
    TRY_VOID(store->open_copy());
    return std::unique_ptr<state::Store>(std::move(store));
}

Result<void> LevelDbFactory::remove() {
    leveldb::Options options;
    if (env_ != nullptr) options.env = env_;
    const StorePath path{path_, hold_()};
    leveldb::Status status = leveldb::DestroyDB(path.opened, options);
    // DestroyDB() keeps files that do not belong to LevelDB. A missing database is not an error.
    if (!status.ok() && !status.IsNotFound()) return error(Errc::io, describe_status(status, path));
    return {};
}

}  // namespace raftd::snapshot
