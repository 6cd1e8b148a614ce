#include "cli/text/passed_over.h"

#include "client/batch.h"
#include "view/text.h"

namespace raftd::cli {

PassedOver::PassedOver(uint64_t records, std::vector<client::BatchFacts> batches)
    : records_(records), compared_(records), batches_(std::move(batches)) {
    for (const client::BatchFacts& batch : batches_) compared_ -= std::min<uint64_t>(compared_, batch.count);
}

std::string PassedOver::describe_shortfall(const std::string& producer) const {
    return view::counted(passed_, "record") + ", and " + producer + " has appended " +
           std::to_string(records_) + " before";
}

Result<void> PassedOver::pass(ByteView record) {
    if (++passed_ <= compared_ || batches_.empty()) return {};
    batch_.emplace_back(as_text(record));
    const client::BatchFacts& there = batches_.back();
    if (batch_.size() < there.count) return {};
    std::vector<ByteView> views;
    for (const std::string& text : batch_) views.push_back(as_bytes(text));
    if (client::Batch::of(views).body_checksum() != there.body_checksum) {
        const std::string last = std::to_string(passed_), lsn = std::to_string(raw(there.first));
        if (there.count == 1)
            return error(
                Errc::bad_input,
                "record " + last + " of the input isn't the one that was appended before, as LSN " + lsn);
        return error(Errc::bad_input, "records " + std::to_string(compared_ + 1) + " to " + last +
                                          " of the input aren't those that were appended before, from LSN " +
                                          lsn + " on");
    }
    compared_ = passed_;
    batch_.clear();
    batches_.pop_back();
    return {};
}

}  // namespace raftd::cli
