#include "client/save_fetch.h"

#include <algorithm>

#include "proto/errors.h"

namespace raftd::client {

Result<void> SaveFetch::begin() {
    TRY_VOID(sink_.begin("CURRENT", begun_.current().size()));
    return sink_.add(as_bytes(begun_.current()));
}

/// There may be tens of thousands of files: they are named as the backup goes on.
std::optional<pb::Request> SaveFetch::next() {
    if (open_.size() >= kWindow || asked_file_ == begun_.files()) return std::nullopt;
    pb::Request request;
    if (asked_file_ == named_) {
        if (!open_.empty() && open_.back().bytes == 0) return std::nullopt;
        request.mutable_list_save()->set_id(begun_.id());
        request.mutable_list_save()->set_from(named_);
        open_.push_back({0, 0});
        return request;
    }
    const uint64_t size = files_[files_.size() - (named_ - asked_file_)].bytes();
    const auto bytes = static_cast<uint32_t>(std::min<uint64_t>(kPartBytes, size - asked_offset_));
    pb::ReadSave& read = *request.mutable_read_save();
    read.set_id(begun_.id());
    read.set_file(asked_file_);
    read.set_offset(asked_offset_);
    read.set_bytes_max(bytes);
    open_.push_back({asked_offset_, bytes});
    asked_offset_ += bytes;
    if (asked_offset_ == size) ++asked_file_, asked_offset_ = 0;
    return request;
}

Result<void> SaveFetch::take_names(const pb::Answer& answer) {
    const auto count = static_cast<uint32_t>(answer.save_files().files_size());
    if (count == 0 || count > begun_.files() - named_)
        return error(Errc::damaged, "the member names other files than it said there are");
    for (const pb::SaveFile& file : answer.save_files().files()) {
        if (file.bytes() == 0) return error(Errc::damaged, "the member offers an empty file");
        files_.push_back(file);
    }
    named_ += count;
    return {};
}

Result<void> SaveFetch::take(const pb::Answer& answer) {
    if (answer.has_error()) return raftd::error_of(answer.error());
    if (open_.empty() || answer.save_part().data().size() != open_.front().bytes)
        return error(Errc::damaged, "the member sent another part of the backup than it was asked for");
    const Part part = open_.front();
    open_.pop_front();
    if (part.bytes == 0) return take_names(answer);
    const pb::SaveFile& file = files_.front();
    if (part.offset == 0) TRY_VOID(sink_.begin(file.name(), file.bytes()));
    taken_ += part.bytes;
    TRY_VOID(sink_.add(as_bytes(answer.save_part().data())));
    if (part.offset + part.bytes == file.bytes()) files_.pop_front();
    return {};
}

}  // namespace raftd::client
