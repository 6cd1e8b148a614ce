#include "gateway/backend/tail_fanout.h"

#include <algorithm>
#include <span>
#include <utility>

#include "base/check.h"
#include "base/format.h"
#include "gateway/backend/packed_records.h"
#include "view/json.h"

namespace raftd::gateway {
namespace {

constexpr size_t kFanoutReadRecords = 256;
constexpr uint64_t kChannelBytes = 1u << 20;  // per channel
/// The `bytes` parameter allows any number of formats, and each format costs CPU time for every record.
constexpr size_t kTruncatingChannelsMax = 4;
/// A reader of a topic can subscribe only if its own tail has caught up within this many runs of records.
constexpr size_t kHistoryRunsMax = 8192;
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

/// Precedes the data and the metadata of a record in RecordFormat::Kind::binary.
struct BinaryHeader {
    uint64_t timestamp_ms;
    int64_t base_time_ms;
    uint32_t data_bytes, metadata_bytes;
};

}  // namespace

void RecordFormat::encode(std::string& text, const client::StreamRecord& record, std::string_view id_suffix) const {
    if (kind == Kind::framed) return view::write_record(text, framing, record.data, false);
    // The reader of one topic knows the name.
    if (kind == Kind::packed) return append_packed_record(text, record, scope.is_topic() ? "" : record.topic_name);

    if (kind == Kind::binary) {
        const BinaryHeader header{record.timestamp_ms, record.base_time_ms, static_cast<uint32_t>(record.data.size()),
                                  static_cast<uint32_t>(record.metadata.size())};
        text.append(reinterpret_cast<const char*>(&header), sizeof header)
            .append(as_text(record.data))
            .append(as_text(record.metadata));
        return;
    }

    if (kind == Kind::event_stream)
        text.append("id: ")
            .append(id_prefix)
            .append(std::to_string(raw(record.position_in(scope))))
            .append(id_suffix)
            .append("\ndata: ");
    text += view::format_record_json(
        raw(record.lsn), record.timestamp_ms, record.data, encoding, bytes_max,
        {record.topic, record.position, record.topic_name, record.metadata, record.is_continued});
    text += kind == Kind::event_stream ? "\n\n" : "\n";
}

std::string RecordFormat::encode_gap(Lsn begin, Lsn end, std::string_view id_suffix) const {
    if (kind == Kind::packed) return encode_packed_notice(view::Json::object().add("next", end));

    const view::Json range = view::Json::object().add("first_lsn", begin).add("last_lsn", end - 1);
    const std::string line = view::Json::object().add("gap", range).to_line();
    if (kind == Kind::event_stream)
        return fmt::format("event: gap\nid: {}{}{}\ndata: {}\n", id_prefix, end - 1, id_suffix, line);
    return kind == Kind::json_lines ? line : std::string();
}

client::StreamRecord RecordFormat::decode_binary(ByteReader& reader) {
    const auto header = reader.get<BinaryHeader>();
    return {.data = reader.get_bytes(header.data_bytes),
            .timestamp_ms = header.timestamp_ms,
            .metadata = reader.get_bytes(header.metadata_bytes),
            .base_time_ms = header.base_time_ms};
}

void EncodedRecords::append(const RecordFormat& format, const client::StreamRecord& record,
                            std::string_view id_suffix) {
    format.encode(buffer_, record, id_suffix);
    end_offsets_.push_back(dropped_bytes_ + buffer_.size());
}

void EncodedRecords::append_notice(std::string_view text) {
    buffer_ += text;
    end_offsets_.push_back(dropped_bytes_ + buffer_.size());
}

std::string_view EncodedRecords::read(uint64_t& next, size_t bytes_max) const {
    const uint64_t begin = next == 0 ? dropped_bytes_ : end_offsets_[next - 1];
    const auto from = end_offsets_.begin() + static_cast<ptrdiff_t>(next);
    const auto end = std::max(from + 1, std::upper_bound(from, end_offsets_.end(), begin + bytes_max));
    next += static_cast<uint64_t>(end - from);
    return std::string_view(buffer_).substr(begin - dropped_bytes_, *(end - 1) - begin);
}

uint64_t EncodedRecords::shrink(uint64_t kept_bytes) {
    uint64_t begin = dropped_bytes_, dropped = 0;
    const auto held_bytes = [&] { return dropped_bytes_ + buffer_.size() - begin + size() * sizeof(uint64_t); };
    if (held_bytes() <= 2 * kept_bytes) return 0;

    // Drop records until `kept_bytes` remain. The newest record stays unless it alone exceeds twice that size.
    for (; held_bytes() > (size() > 1 ? kept_bytes : 2 * kept_bytes); ++dropped) {
        begin = end_offsets_.front();
        end_offsets_.pop_front();
    }

    buffer_.erase(0, begin - dropped_bytes_);
    dropped_bytes_ = begin;
    if (buffer_.capacity() > 4 * kept_bytes) buffer_.shrink_to_fit();
    return dropped;
}

void EncodedRecords::clear(size_t kept_bytes) {
    end_offsets_.clear();
    buffer_.clear();
    if (buffer_.capacity() > kept_bytes) buffer_.shrink_to_fit();
}

std::string_view TailFanout::Channel::read(Position& next, size_t bytes_max) const {
    uint64_t index = next - first_;
    const std::string_view text = records_.read(index, bytes_max);
    next = first_ + index;
    return text;
}

void TailFanout::Channel::drop_if_before(Lsn floor) {
    if (oldest_lsn_ < floor) fanout_.release_memory(*this);
    if (format_.scope.is_log() && as_lsn(first_) < floor) drop_records();
}

void TailFanout::Channel::drop_records() {
    first_ = end();
    records_.clear();
}

/// Keeps between one and two times `kept_bytes`. Readers fetch a larger record through their own tails.
void TailFanout::Channel::append(const client::StreamRecord& record, uint64_t kept_bytes) {
    if (format_.kind == RecordFormat::Kind::none) {
        ++first_;
        return;
    }
    records_.append(format_, record);
    first_ = first_ + records_.shrink(kept_bytes);
}

void TailFanout::Channel::close() {
    fanout_.release_memory(*this);
    if (entry_) fanout_.channels_.erase(*std::exchange(entry_, std::nullopt));
}

std::shared_ptr<TailFanout::Channel> TailFanout::subscribe(const RecordFormat& format, Position next, Position end,
                                                           Lsn log_last) {
    CHECK(!format.scope.is_pattern());  // its channel would receive the entire log

    // Readers with the same format share a channel.
    size_t truncating = 0;
    for (auto [entry, last] = channels_.equal_range(format.scope.id()); entry != last; ++entry) {
        Channel& channel = *entry->second;
        if (channel.format_ == format) return channel.can_serve(next) ? channel.shared_from_this() : nullptr;
        truncating += channel.format_.bytes_max != UINT64_MAX;
    }
    if (format.bytes_max != UINT64_MAX && truncating >= kTruncatingChannelsMax) return nullptr;

    // The first reader may wait for a future record, while later readers need the records before that one.
    const Position first = std::min(next, end);
    if (!format.scope.is_topic()) {
        if (!tail_) start(as_lsn(first));
        return as_lsn(next) >= next_lsn_ ? std::make_shared<Channel>(*this, format, as_position(next_lsn_)) : nullptr;
    }

    if (!tail_) start(log_last + 1);
    if (may_have_passed(format.scope.id(), log_last)) return nullptr;
    auto channel = std::make_shared<Channel>(*this, format, first);
    unverified_.push_back(channel);
    verify_topic(*channel);
    return channel;
}

void TailFanout::start(Lsn from) {
    next_lsn_ = from;
    has_position_ = false;
    history_.clear();
    held_.clear();
    history_after_ = from - 1;
    open_tail(from, 0);
}

void TailFanout::open_tail(Lsn from, uint32_t batch_delay_ms) {
    batch_delay_ms_ = batch_delay_ms;
    tail_ = session_.open_tail({.from = from,
                                .follow = true,
                                .max_lag_ms = batch_delay_ms,
                                .window_bytes = bytes_max_ / 4,
                                .with_topic_names = true,
                                .with_deletions = true});
}

/// Returns true unless it is certain that the shared tail has passed no record of `topic` after the LSN `after`.
bool TailFanout::may_have_passed(TopicId topic, Lsn after) const {
    if (after < history_after_) return true;
    const auto newer = std::ranges::upper_bound(history_, after, {}, &TopicRun::last);
    return std::ranges::find(newer, history_.end(), topic, &TopicRun::topic) != history_.end();
}

std::vector<TopicId> TailFanout::run(Instant now) {
    if (!tail_) return {};
    ++run_count_;
    woken_readers_ = 0;

    if (channels_.empty() || session_.tail(*tail_).has_ended()) {
        while (!channels_.empty()) close_topic(channels_.begin()->first);
        session_.close_tail(*std::exchange(tail_, std::nullopt));
    } else if (now >= next_read_at_) {
        read_records(now);
    }

    std::erase_if(unverified_, [this](const std::weak_ptr<Channel>& entry) {
        const auto channel = entry.lock();
        if (channel && channel->entry_) verify_topic(*channel);
        return !channel || !channel->entry_ || channel->is_verified_;
    });
    return std::exchange(woken_, {});
}

/// Distributes the new records of the shared tail to the channels, and adapts the pace of reading to the rate of
/// appends.
void TailFanout::read_records(Instant now) {
    client::TailStream& tail = session_.tail(*tail_);
    client::StreamRecord records[kFanoutReadRecords];
    uint64_t bytes_read = 0, appends = 0, timestamp_ms = UINT64_MAX;

    // A buffer can take four times the kept bytes. The channels get two thirds of the memory, and channels of topics
    // get half of that if there are any.
    const size_t log_channels = channels_.count(kNoTopic);
    const uint64_t log_bytes = bytes_max_ / (log_channels == channels_.size() ? 6 : 12);
    const uint64_t kept_bytes = std::min(kChannelBytes, log_bytes / std::max<size_t>(log_channels, 1));

    while (bytes_read < kFanoutReadBytes) {
        const size_t count = tail.next(records);
        if (count == 0) break;
        for (const client::StreamRecord& record : std::span(records, count)) {
            if (record.lsn < next_lsn_) continue;
            bytes_read += std::max<uint64_t>(record.data.size() + record.metadata.size(), 1);
            // The records of one append have the same timestamp.
            appends += std::exchange(timestamp_ms, record.timestamp_ms) != record.timestamp_ms;
            distribute(record, kept_bytes);
        }
    }

    for (TopicId topic : tail.take_deleted_topics()) close_topic(topic);
    // A member that lags behind the requested LSN also reports that the tail has caught up, but has not started it.
    has_position_ |= bytes_read != 0 || (tail.is_caught_up() && as_lsn(tail.last_position()) + 1 >= next_lsn_);
    if (bytes_read == 0) return;

    const Duration delay = update_pacing(now, static_cast<int64_t>(appends + bytes_read / kBytesPerAppend));
    next_read_at_ = now + delay;

    // Have the member batch records for the same delay. That requires reopening the tail, so do it only when
    // the delay has doubled or halved.
    const auto batch_delay_ms = static_cast<uint32_t>(delay.ns / milliseconds(1).ns);
    const bool has_changed = batch_delay_ms / 2 > batch_delay_ms_ || batch_delay_ms < batch_delay_ms_ / 2;
    if (!has_changed || tail.queued_bytes() > 0) return;
    session_.close_tail(*tail_);
    open_tail(next_lsn_ - 1, batch_delay_ms);  // starting at the next record would skip the deletions before it
}

void TailFanout::distribute(const client::StreamRecord& record, uint64_t log_kept_bytes) {
    next_lsn_ = record.lsn + 1;
    // The channels of the entire log come first in the map, and receive every record.
    for (auto entry = channels_.begin(); entry != channels_.end() && entry->first == kNoTopic; ++entry) {
        entry->second->append(record, log_kept_bytes);
        wake(*entry->second);
    }

    if (record.topic != kNoTopic) distribute_in_topic(record);
    if (record.is_continued) return;
    for (auto& [topic, held] : held_) release(held, false);
    held_.clear();
}

/// The reader of a topic must be told whether the append continues in that topic, as its own tail would tell it. A
/// record is therefore held back until its append has another one in the topic, or ends.
void TailFanout::distribute_in_topic(const client::StreamRecord& record) {
    // The history lets subscribe() tell whether a new reader of a topic has missed a record.
    if (history_.empty() || history_.back().topic != record.topic) history_.push_back({record.topic, {}});
    history_.back().last = record.lsn;
    if (history_.size() > kHistoryRunsMax) {
        history_after_ = history_.front().last;
        history_.pop_front();
    }

    if (record.topic_name.empty()) return close_topic(record.topic);  // the member has applied the deletion

    if (const auto held = held_.find(record.topic); held != held_.end()) {
        release(held->second, true);
        held_.erase(held);
    }
    if (!record.is_continued) return append_to_topics(record);
    if (channels_.contains(record.topic))
        held_[record.topic] = {record, std::string(as_text(record.data)), std::string(as_text(record.metadata)),
                               std::string(record.topic_name)};
}

void TailFanout::release(HeldRecord& held, bool is_continued) {
    held.record.data = as_bytes(held.data);
    held.record.metadata = as_bytes(held.metadata);
    held.record.topic_name = held.topic_name;
    held.record.is_continued = is_continued;
    append_to_topics(held.record);
}

void TailFanout::append_to_topics(const client::StreamRecord& record) {
    for (auto [entry, last] = channels_.equal_range(record.topic); entry != last; ++entry)
        append_to_topic(*entry->second, record);
}

/// All channels of topics share their memory, so that a busy topic gets a useful buffer among thousands of idle ones.
void TailFanout::append_to_topic(Channel& channel, const client::StreamRecord& record) {
    if (channel.has_record(record.position)) return;  // the first reader's own tail was ahead of the shared tail
    if (record.position != channel.end()) {           // the channel starts at positions that compaction has emptied
        release_memory(channel);
        channel.first_ = record.position;
    }

    if (channel.buffering_) {
        topic_bytes_ -= channel.records_.memory_bytes();
        buffering_.splice(buffering_.end(), buffering_, *channel.buffering_);
    } else {
        channel.buffering_ = buffering_.insert(buffering_.end(), &channel);
        channel.oldest_lsn_ = record.lsn;
    }

    channel.append(record, std::min(kChannelBytes, bytes_max_ / 16));
    topic_bytes_ += channel.records_.memory_bytes();
    wake(channel);

    while (topic_bytes_ > bytes_max_ / 3) release_memory(*buffering_.front());
}

/// Drops the records of a topic's channel. Readers that still need them fetch them through their own tails.
void TailFanout::release_memory(Channel& channel) {
    if (!channel.buffering_) return;
    buffering_.erase(*std::exchange(channel.buffering_, std::nullopt));
    topic_bytes_ -= channel.records_.memory_bytes();
    channel.drop_records();
}

/// Looks up the channel's topic once the shared tail has a position. If the topic still exists then, its deletion
/// comes later in the log than anything that the shared tail has passed or skipped.
void TailFanout::verify_topic(Channel& channel) {
    if (!has_position_) return;
    if (!channel.lookup_) channel.lookup_ = session_.topics().look_up({}, channel.format_.scope.as_partition(), false);
    if (!channel.lookup_->is_done()) return;
    channel.is_verified_ = std::exchange(channel.lookup_, nullptr)->id == channel.format_.scope.id();
    if (!channel.is_verified_) close_topic(channel.format_.scope.id());
}

/// Closes all channels of `topic`. Their readers open their own tails, which report a deletion or a trim.
void TailFanout::close_topic(TopicId topic) {
    for (auto [entry, last] = channels_.equal_range(topic); entry != last;) {
        Channel& channel = *entry++->second;
        wake(channel);
        channel.close();
    }
}

void TailFanout::wake(Channel& channel) {
    if (channel.woken_in_run_ == run_count_) return;
    channel.woken_in_run_ = run_count_;
    woken_.push_back(channel.format_.scope.id());
    woken_readers_ += channel.weak_from_this().use_count();
}

/// Adds `appends` to the load and returns the minimum time until the next delivery. Pacing starts when the bucket
/// is full and stops only when the bucket is empty, because each change reopens the tail.
Duration TailFanout::update_pacing(Instant now, int64_t appends) {
    const int64_t readers = woken_readers_;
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
