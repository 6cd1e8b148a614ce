#include "snapshot/fetched_file.h"

#include <algorithm>
#include <cerrno>
#include <vector>

#include "snapshot/archive_reader.h"

namespace raftd::snapshot {
namespace {
constexpr uint64_t kVerifyChunkBytes = 1u << 20;
}

Error FetchedFile::make_io_error(int err) const { return raftd::os_error(Errc::io, path_, err); }

/// Uses one descriptor from the first read to the sync, so that the sync reports every writeback error in
/// between.
Result<bool> FetchedFile::verify_step(io::Files& files) {
    int err = 0;
    if (file_ == io::kNoFile) file_ = files.open(path_, io::OpenMode::read_write, err);
    Result<bool> result = file_ == io::kNoFile ? make_io_error(err) : process_chunk(files);
    if (result && !*result) return false;

    if (file_ != io::kNoFile) files.close(std::exchange(file_, io::kNoFile));
    if (!result) (void)files.remove(path_);
    return result;
}

/// Verifies the next chunk of the file, or syncs the file once all of it is verified. Returns true after that sync.
Result<bool> FetchedFile::process_chunk(io::Files& files) {
    if (is_verified_) {  // writeback has had time to progress since the previous step
        if (int err = files.sync(file_).error; err != 0) return make_io_error(err);
        files.drop_cache(file_);  // leave the page cache to data that is being read
        return true;
    }

    const io::FileResult size = files.size(file_);
    if (size.error != 0) return make_io_error(size.error);
    const uint64_t end = std::min(verified_bytes_ + kVerifyChunkBytes, size.bytes);
    // The verifier reads the frames of an archive itself, so the bytes are needed here only to hash a state file or to
    // rewrite a resumed file.
    std::vector<std::byte> bytes(expected_.state || expected_.is_resumed ? end - verified_bytes_ : 0);
    const io::FileResult result = files.read(file_, verified_bytes_, bytes);
    if (result.error != 0 || result.bytes != bytes.size()) return make_io_error(result.error != 0 ? result.error : EIO);

    if (expected_.is_resumed) {
        // After a failed sync, written data may still be readable although it never reaches the disk, and the
        // next sync succeeds (H1). An earlier process may have seen such a failure, so rewrite the data that
        // it left.
        const int err = io::write_with_periodic_sync(files, file_, verified_bytes_, bytes, io::CacheMode::keep);
        if (err != 0) return make_io_error(err);
    }

    // There is only one file, so any nonzero tag will do.
    TRY_VOID(verifier_.verify(files, {1, size.bytes, verified_bytes_, end, bytes}));
    verified_bytes_ = end;
    if (end < size.bytes) return false;

    if (expected_.archive) TRY_VOID(compare_archive(files));
    is_verified_ = true;
    return false;
}

/// Compares only the archive's content with the manifest, because members may compress it differently.
Result<void> FetchedFile::compare_archive(io::Files& files) {
    TRY(reader, ArchiveReader::open(files, path_));
    if (reader.info() != *expected_.archive)
        return error(Errc::damaged, path_ + ": the archive does not match the manifest");
    expected_.archive->file_bytes = reader.info().file_bytes;
    return {};
}

}  // namespace raftd::snapshot
