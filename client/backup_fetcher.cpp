#include "client/backup_fetcher.h"

#include <algorithm>

#include "base/layout.h"
#include "proto/errors.h"

namespace raftd::client {

Result<void> BackupFetcher::start() {
    TRY_VOID(sink_.begin_file(layout::kCurrentFile, info_.current().size()));
    return sink_.write(as_bytes(info_.current()));
}

/// A backup may have tens of thousands of files, so they are listed incrementally.
std::optional<pb::Request> BackupFetcher::next_request() {
    if (in_flight_.size() >= kInFlightMax) return std::nullopt;
    pb::Request request;

    // Once all listed files are requested, ask for the next part of the list, unless that request is already in flight.
    if (next_file_ == files_.size()) {
        if (listed_files_ == info_.files()) return std::nullopt;
        if (!in_flight_.empty() && in_flight_.back().bytes == 0) return std::nullopt;
        request.mutable_list_backup()->set_id(info_.id());
        request.mutable_list_backup()->set_from(listed_files_);
        in_flight_.push_back({0, 0});
        return request;
    }

    const uint64_t size = files_[next_file_].info.bytes();
    const auto bytes = static_cast<uint32_t>(std::min<uint64_t>(kChunkBytes, size - next_offset_));
    pb::ReadBackup& read = *request.mutable_read_backup();
    read.set_id(info_.id());
    read.set_file(files_[next_file_].number);
    read.set_offset(next_offset_);
    read.set_bytes_max(bytes);
    in_flight_.push_back({next_offset_, bytes});

    next_offset_ += bytes;
    if (next_offset_ == size) {
        ++next_file_;
        next_offset_ = 0;
    }
    return request;
}

Result<void> BackupFetcher::on_file_list(const pb::Response& response) {
    const auto count = static_cast<uint32_t>(response.backup_files().files_size());
    if (count == 0 || count > info_.files() - listed_files_)
        return error(Errc::damaged, "the member's file list does not match the announced number of files");

    for (const pb::BackupFileInfo& file : response.backup_files().files()) {
        if (file.bytes() == 0) return error(Errc::damaged, "the member listed an empty backup file");
        if (sink_.has_file(file.name()))
            bytes_skipped_ += file.bytes();
        else
            files_.push_back({listed_files_, file});
        ++listed_files_;
    }
    return {};
}

Result<void> BackupFetcher::on_response(const pb::Response& response) {
    if (response.has_error()) return raftd::decode_error(response.error());
    if (in_flight_.empty() || response.backup_chunk().data().size() != in_flight_.front().bytes)
        return error(Errc::damaged, "the member sent a backup chunk that does not match the request");

    const ChunkRequest chunk = in_flight_.front();
    in_flight_.pop_front();
    if (chunk.bytes == 0) return on_file_list(response);

    const pb::BackupFileInfo& file = files_.front().info;
    if (chunk.offset == 0) TRY_VOID(sink_.begin_file(file.name(), file.bytes()));
    bytes_received_ += chunk.bytes;
    TRY_VOID(sink_.write(as_bytes(response.backup_chunk().data())));

    if (chunk.offset + chunk.bytes == file.bytes()) {
        files_.pop_front();
        --next_file_;
    }
    return {};
}

}  // namespace raftd::client
