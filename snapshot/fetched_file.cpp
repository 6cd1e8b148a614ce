#include "snapshot/fetched_file.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <vector>

#include "snapshot/archive_reader.h"

namespace raftd::snapshot {
namespace {
constexpr uint64_t kPieceBytes = 1u << 20;
}

Error FetchedFile::failed(int error) const { return raftd::os_error(Errc::io, path_, error); }

/// One descriptor from the first read to the sync: the system reports to it every write that failed since.
Result<bool> FetchedFile::go_on(io::Files& files) {
    int fault = 0;
    if (file_ == io::kNoFile) file_ = files.open(path_, io::OpenMode::read_write, fault);
    Result<bool> done = file_ == io::kNoFile ? failed(fault) : piece(files);
    if (done && !*done) return false;
    if (file_ != io::kNoFile) files.close(std::exchange(file_, io::kNoFile));
    if (!done) (void)files.remove(path_);
    return done;
}

Result<bool> FetchedFile::piece(io::Files& files) {
    if (right_) {  // the disk has worked meanwhile
        if (int error = files.sync(file_).error; error != 0) return failed(error);
        files.drop_cache(file_);  // others' pages are worth more than pages that aren't read yet
        return true;
    }
    const io::FileResult size = files.size(file_);
    if (size.error != 0) return failed(size.error);
    const uint64_t end = std::min(checked_ + kPieceBytes, size.bytes);
    std::vector<std::byte> bytes(wanted_.state || wanted_.begun_before ? end - checked_ : 0);
    const io::FileResult got = files.read(file_, checked_, bytes);
    if (got.error != 0 || got.bytes != bytes.size()) return failed(got.error != 0 ? got.error : EIO);
    if (wanted_.begun_before) {
        // After a failed sync, the written bytes may be readable and lost all the same: the next sync says
        // that all is well (H1). The process that saw it fail is gone, so the bytes it left are written once
        // more.
        const int error = io::write_gently(files, file_, checked_, bytes, io::Cache::keep);
        if (error != 0) return failed(error);
    }
    TRY_VOID(check_.check(files, {1, size.bytes, checked_, end, bytes}));
    checked_ = end;
    if (end < size.bytes) return false;
    if (wanted_.archive) TRY_VOID(compare_archive(files));
    right_ = true;
    return false;
}

/// Only the content of the file counts: members may pack it differently.
Result<void> FetchedFile::compare_archive(io::Files& files) {
    TRY(reader, ArchiveReader::open(files, path_));
    if (reader.info() != *wanted_.archive)
        return error(Errc::damaged, path_ + ": not the archive that the manifest names");
    wanted_.archive = reader.info();
    return {};
}

}  // namespace raftd::snapshot
