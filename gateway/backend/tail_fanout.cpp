#include "gateway/backend/tail_fanout.h"

#include <algorithm>
#include <span>
#include <utility>

namespace raftd::gateway {
namespace {

constexpr size_t kFanoutReadRecords = 256;
constexpr uint64_t kChannelBytes = 1u << 20;  // per channel
/// The `bytes` parameter allows any number of formats, and each format costs CPU time for every record.
constexpr size_t kTruncatingChannelsMax = 4;
constexpr uint64_t kFanoutReadBytes = 256u << 10;  // per call to run()
/// A delivery costs one system call per reader, regardless of the number of records. Under heavy load, deliveries
/// are therefore paced to leave CPU time for appends: 1,000 readers get one delivery per 100 ms.
constexpr Duration kDelayPerReader = microseconds(100);
/// The load is measured with a leaky bucket. Each append adds a cost, and the bucket drains in real time between
/// deliveries. With 1,000 readers, the bucket fills above 30 appends/s, minus the time spent on deliveries.
constexpr Duration kAppendCostPerReader = microseconds(33);
/// Appends within one millisecond count as one, so a lower cost would not keep the bucket full under heavy load.
constexpr Duration kAppendCostMin = milliseconds(5);
/// This many bytes count as another append. A backlog that is read kFanoutReadBytes at a time thus remains paced.
constexpr uint64_t kBytesPerAppend = kFanoutReadBytes / 4;
/// The capacity of the bucket, in appends. Random arrivals at a third of the limit almost never fill the bucket.
constexpr int64_t kBurstAppends = 12;

}  // namespace

void RecordFormat::encode(std::string& text, const client::Record& record, std::string_view id_suffix) const {
    if (kind == Kind::framed) return view::write_record(text, framing, record.data, false);
    if (kind == Kind::event_stream)
        text.append("id: ")
            .append(id_prefix)
            .append(std::to_string(raw(record.lsn)))
            .append(id_suffix)
            .append("\ndata: ");
    text += view::format_record_json(raw(record.lsn), record.timestamp_ms, record.data, encoding, bytes_max);
    text += kind == Kind::event_stream ? "\n\n" : "\n";
}

std::string_view TailFanout::Channel::read(Lsn& next, size_t bytes_max) {
    const uint64_t skipped = raw(next) - first_lsn_;
    const uint64_t begin = skipped == 0 ? dropped_bytes_ : end_offsets_[skipped - 1];
    const auto from = end_offsets_.begin() + static_cast<ptrdiff_t>(skipped);
    const auto end = std::max(from + 1, std::upper_bound(from, end_offsets_.end(), begin + bytes_max));
    next = next + static_cast<uint64_t>(end - from);
    return std::string_view(buffer_).substr(begin - dropped_bytes_, *(end - 1) - begin);
}

/// Keeps between one and two times `kept_bytes`. Readers fetch a larger record through their own tails.
void TailFanout::Channel::append(const client::Record& record, uint64_t kept_bytes) {
    if (format_.kind == RecordFormat::Kind::none) {
        ++first_lsn_;
        return;
    }
    format_.encode(buffer_, record);
    end_offsets_.push_back(dropped_bytes_ + buffer_.size());
    uint64_t begin = dropped_bytes_;
    const auto held_bytes = [&] {
        return dropped_bytes_ + buffer_.size() - begin + end_offsets_.size() * sizeof(uint64_t);
    };
    if (held_bytes() <= 2 * kept_bytes) return;
    for (; held_bytes() > (end_offsets_.size() > 1 ? kept_bytes : 2 * kept_bytes); ++first_lsn_) {
        begin = end_offsets_.front();
        end_offsets_.pop_front();
    }
    buffer_.erase(0, begin - dropped_bytes_);
    dropped_bytes_ = begin;
    if (buffer_.capacity() > 4 * kept_bytes) buffer_.shrink_to_fit();
}

std::shared_ptr<TailFanout::Channel> TailFanout::subscribe(const RecordFormat& format, Lsn next, Lsn end) {
    size_t truncating = 0;
    for (const auto& entry : channels_) {
        const auto channel = entry.lock();
        if (channel && channel->format_ == format) return channel->can_serve(next) ? channel : nullptr;
        truncating += channel && channel->format_.bytes_max != UINT64_MAX;
    }
    if (format.bytes_max != UINT64_MAX && truncating >= kTruncatingChannelsMax) return nullptr;
    // The first reader may wait for a future record, while later readers need the records before that one.
    if (!tail_) open_tail(std::min(next, end), 0);
    auto channel = std::make_shared<Channel>(format, session_.tail(*tail_).next_lsn());
    channels_.push_back(channel);
    return channel->can_serve(next) ? channel : nullptr;
}

void TailFanout::open_tail(Lsn from, uint32_t batch_delay_ms) {
    batch_delay_ms_ = batch_delay_ms;
    tail_ = session_.open_tail({.from = client::StartPosition::lsn,
                                .value = raw(from),
                                .follow = true,
                                .max_lag_ms = batch_delay_ms,
                                .window_bytes = bytes_max_ / 4});
}

void TailFanout::close_channels() {
    for (const auto& entry : channels_)
        if (const auto channel = entry.lock()) channel->is_closed_ = true;
    channels_.clear();
    session_.close_tail(*tail_);
    tail_.reset();
}

bool TailFanout::run(Instant now) {
    if (!tail_) return false;
    std::erase_if(channels_, [](const auto& entry) { return entry.expired(); });
    client::TailStream& tail = session_.tail(*tail_);
    if (channels_.empty() || tail.has_ended()) {
        close_channels();
        return true;
    }
    if (now < next_read_at_) return false;
    client::Record records[kFanoutReadRecords];
    uint64_t bytes_read = 0, appends = 0, timestamp_ms = UINT64_MAX;
    const uint64_t kept_bytes = std::min(kChannelBytes, bytes_max_ / 6 / channels_.size());
    while (bytes_read < kFanoutReadBytes) {
        const size_t count = tail.next(records);
        if (count == 0) break;
        for (const client::Record& record : std::span(records, count)) {
            bytes_read += std::max<uint64_t>(record.data.size(), 1);
            // The records of one append have the same timestamp.
            appends += std::exchange(timestamp_ms, record.timestamp_ms) != record.timestamp_ms;
            for (const auto& entry : channels_) entry.lock()->append(record, kept_bytes);
        }
    }
    if (bytes_read == 0) return false;
    const Duration delay = update_pacing(now, static_cast<int64_t>(appends + bytes_read / kBytesPerAppend));
    next_read_at_ = now + delay;
    // Have the member batch records for the same delay. That requires reopening the tail, so do it only when
    // the delay has doubled or halved.
    const auto batch_delay_ms = static_cast<uint32_t>(delay.ns / milliseconds(1).ns);
    if (batch_delay_ms / 2 > batch_delay_ms_ || batch_delay_ms < batch_delay_ms_ / 2) {
        const Lsn next = tail.next_lsn();
        if (tail.queued_bytes() > 0) return true;
        session_.close_tail(*tail_);
        open_tail(next, batch_delay_ms);
    }
    return true;
}

/// Adds `appends` to the load and returns the minimum time until the next delivery. Pacing starts when the bucket
/// is full and stops only when the bucket is empty, because each change reopens the tail.
Duration TailFanout::update_pacing(Instant now, int64_t appends) {
    int64_t readers = 0;
    for (const auto& entry : channels_) readers += entry.use_count();
    const Duration cost = std::max(kAppendCostPerReader * readers, kAppendCostMin), capacity = cost * kBurstAppends;
    if (now > delivered_at_) load_ = load_ - std::min(load_, now - delivered_at_);
    if (load_ == Duration{}) is_paced_ = false;
    load_ = std::min(load_ + cost * appends, capacity);
    if (load_ == capacity) is_paced_ = true;
    return is_paced_ ? kDelayPerReader * readers : Duration{};
}

Instant TailFanout::deadline() const {
    return tail_ && session_.tail(*tail_).queued_bytes() > 0 ? next_read_at_ : kNever;
}

}  // namespace raftd::gateway
