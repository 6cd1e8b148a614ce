#include "gate/broadcast.h"

#include <algorithm>
#include <span>

namespace raftd::gate {
namespace {

constexpr size_t kRecordsTaken = 256;
constexpr uint64_t kKeptBytes = 1u << 20;  // in each form
/// The `bytes` parameter allows any number of forms, and each form costs CPU time for every record.
constexpr size_t kTruncatingChannelsMax = 4;
constexpr uint64_t kTakenBytes = 256u << 10;  // at once
/// To wake up a reader is what costs. So the more there are, the more records each of them gets at once:
/// 1,000 readers wait up to 100 ms.
constexpr Duration kRestForAReader = microseconds(100);

}  // namespace

void RecordForm::add(std::string& text, const client::Record& record, std::string_view id_suffix) const {
    if (shape == Shape::framed) return view::write_record(text, framing, record.data, false);
    if (shape == Shape::events)
        text.append("id: ")
            .append(id_prefix)
            .append(std::to_string(raw(record.lsn)))
            .append(id_suffix)
            .append("\ndata: ");
    text += view::record_json(raw(record.lsn), record.timestamp_ms, record.data, data, bytes_max);
    text += shape == Shape::events ? "\n\n" : "\n";
}

std::string_view Broadcast::Channel::take(Lsn& next, size_t bytes_max) {
    const uint64_t skipped = raw(next) - first_;
    const uint64_t begin = skipped == 0 ? dropped_ : ends_[skipped - 1];
    const auto from = ends_.begin() + static_cast<ptrdiff_t>(skipped);
    const auto end = std::max(from + 1, std::upper_bound(from, ends_.end(), begin + bytes_max));
    next = next + static_cast<uint64_t>(end - from);
    return std::string_view(text_).substr(begin - dropped_, *(end - 1) - begin);
}

/// Keeps between one and two times `kept_bytes`. Readers fetch a larger record through their own tails.
void Broadcast::Channel::add(const client::Record& record, uint64_t kept_bytes) {
    if (form_.shape == RecordForm::Shape::none) {
        ++first_;
        return;
    }
    form_.add(text_, record);
    ends_.push_back(dropped_ + text_.size());
    uint64_t begin = dropped_;
    const auto held_bytes = [&] { return dropped_ + text_.size() - begin + ends_.size() * sizeof(uint64_t); };
    if (held_bytes() <= 2 * kept_bytes) return;
    for (; held_bytes() > (ends_.size() > 1 ? kept_bytes : 2 * kept_bytes); ++first_) {
        begin = ends_.front();
        ends_.pop_front();
    }
    text_.erase(0, begin - dropped_);
    dropped_ = begin;
    if (text_.capacity() > 4 * kept_bytes) text_.shrink_to_fit();
}

std::shared_ptr<Broadcast::Channel> Broadcast::join(const RecordForm& form, Lsn next, Lsn end) {
    size_t truncating = 0;
    for (const auto& one : channels_) {
        const auto channel = one.lock();
        if (channel && channel->form_ == form) return channel->serves(next) ? channel : nullptr;
        truncating += channel && channel->form_.bytes_max != UINT64_MAX;
    }
    if (form.bytes_max != UINT64_MAX && truncating >= kTruncatingChannelsMax) return nullptr;
    // The first reader may wait for a future record, while later readers need the records before that one.
    if (!tail_) open(std::min(next, end), 0);
    auto channel = std::make_shared<Channel>(form, session_.tail(*tail_).next_lsn());
    channels_.push_back(channel);
    return channel->serves(next) ? channel : nullptr;
}

void Broadcast::open(Lsn from, uint32_t gathers_ms) {
    gathers_ms_ = gathers_ms;
    tail_ = session_.open_tail({.from = client::From::lsn,
                                .value = raw(from),
                                .follow = true,
                                .max_lag_ms = gathers_ms,
                                .window_bytes = bytes_max_ / 4});
}

void Broadcast::end() {
    for (const auto& one : channels_)
        if (const auto channel = one.lock()) channel->over_ = true;
    channels_.clear();
    session_.close_tail(*tail_);
    tail_.reset();
}

bool Broadcast::run(Instant now) {
    if (!tail_) return false;
    std::erase_if(channels_, [](const auto& one) { return one.expired(); });
    client::TailStream& tail = session_.tail(*tail_);
    if (channels_.empty() || tail.ended()) {
        end();
        return true;
    }
    if (now < next_at_) return false;
    client::Record some[kRecordsTaken];
    uint64_t taken = 0;
    const uint64_t kept_bytes = std::min(kKeptBytes, bytes_max_ / 6 / channels_.size());
    while (taken < kTakenBytes) {
        const size_t count = tail.next(some);
        if (count == 0) break;
        for (const client::Record& record : std::span(some, count)) {
            taken += std::max<uint64_t>(record.data.size(), 1);
            for (const auto& one : channels_) one.lock()->add(record, kept_bytes);
        }
    }
    if (taken == 0) return false;
    int64_t readers = 0;
    for (const auto& one : channels_) readers += one.use_count();
    const Duration rest = kRestForAReader * readers;
    next_at_ = now + rest;
    // What nobody will look at before then needn't come one by one. Not for each new reader.
    const auto gathers_ms = static_cast<uint32_t>(rest.ns / milliseconds(1).ns);
    if (gathers_ms / 2 > gathers_ms_ || gathers_ms < gathers_ms_ / 2) {
        const Lsn next = tail.next_lsn();
        if (tail.queued_bytes() > 0) return true;
        session_.close_tail(*tail_);
        open(next, gathers_ms);
    }
    return true;
}

Instant Broadcast::deadline() const {
    return tail_ && session_.tail(*tail_).queued_bytes() > 0 ? next_at_ : kNever;
}

}  // namespace raftd::gate
