#include "cli/records/resume_skipper.h"

#include "client/batch.h"
#include "view/text.h"

namespace raftd::cli {

ResumeSkipper::ResumeSkipper(uint64_t records, std::vector<client::BatchInfo> batches)
    : records_(records), compared_(records), batches_(std::move(batches)) {
    for (const client::BatchInfo& batch : batches_) compared_ -= std::min<uint64_t>(compared_, batch.count);
}

std::string ResumeSkipper::describe_shortfall(const std::string& producer) const {
    return view::format_count(skipped_, "record") + ", and " + producer + " has appended " +
           std::to_string(records_) + " before";
}

Result<void> ResumeSkipper::skip(ByteView record) {
    if (++skipped_ <= compared_ || batches_.empty()) return {};
    partial_batch_.emplace_back(as_text(record));
    const client::BatchInfo& expected = batches_.back();
    if (partial_batch_.size() < expected.count) return {};
    std::vector<ByteView> views;
    for (const std::string& text : partial_batch_) views.push_back(as_bytes(text));
    if (client::Batch::encode(views).body_checksum() != expected.body_checksum) {
        const std::string last = std::to_string(skipped_), lsn = std::to_string(raw(expected.first_lsn));
        if (expected.count == 1)
            return error(
                Errc::bad_input,
                "record " + last + " of the input isn't the one that was appended before, as LSN " + lsn);
        return error(Errc::bad_input, "records " + std::to_string(compared_ + 1) + " to " + last +
                                          " of the input aren't those that were appended before, from LSN " +
                                          lsn + " on");
    }
    compared_ = skipped_;
    partial_batch_.clear();
    batches_.pop_back();
    return {};
}

}  // namespace raftd::cli
