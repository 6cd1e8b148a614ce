#include "daemon/tails/tail.h"

#include <algorithm>

#include "proto/frame.h"

namespace raftd::daemon {
namespace {

// File reads start small and grow, so that a request for a few records does not wait for a 1 MiB read.
constexpr uint64_t kFirstReadBytes = 64u << 10;
constexpr uint64_t kReadGrowth = 4;
constexpr uint64_t kReadBytesMax = 1u << 20;

}  // namespace

void send_tail_end(Clients& clients, const TailKey& key, proto::TailCode code, uint64_t detail) {
    const proto::TailEnd fixed{sizeof fixed, code, detail};
    clients.send(key.first, proto::make_frame(proto::FrameType::tail_end, key.second, proto::fixed_bytes(fixed)));
}

Tail::Tail(TailContext& shared, const TailRequest& request)
    : shared_(shared),
      context_(shared.context),
      state_(shared.state),
      key_(request.key),
      follows_((request.open.flags & proto::kTailFollow) != 0),
      phase_((request.open.flags & proto::kTailLinearizable) != 0 ? Phase::confirming : Phase::catching_up),
      credit_(request.open.credit),
      claim_(request.claim),
      linger_(milliseconds(follows_ ? request.open.max_lag_ms : 0)),
      read_bytes_(kFirstReadBytes) {}

void Tail::add_credit(uint64_t bytes) { credit_ += std::min(bytes, UINT64_MAX - credit_); }

Instant Tail::deadline() const {
    const bool has_entries = phase_ == Phase::streaming && next_ <= shared_.committed.index;
    return has_entries && is_lingering() ? linger_until_ : kNever;
}

void Tail::start_streaming(Index next) {
    next_ = next;
    phase_ = Phase::streaming;
}

void Tail::send_prefix(ByteView fixed, uint64_t entry_bytes) {
    shared_.clients.send(key_.first,
                         proto::make_frame_prefix(proto::FrameType::tail_data, key_.second, fixed, entry_bytes));
}

void Tail::on_sent(uint64_t bytes, bool is_caught_up) {
    is_announced_ = true;
    if (bytes != 0) idle_visits_ = 0;
    credit_ -= std::min(credit_, bytes);
    ++context_.counters.tail_frames;
    context_.counters.tail_bytes += bytes;

    // Only a tail that has caught up delays entries in order to batch them.
    if (!is_caught_up) return;
    if (follows_ && bytes != 0) paced_until_ = shared_.pace.on_caught_up(context_.now, key_.first, paced_until_);
    linger_until_ = std::max(context_.now + linger_, paced_until_);
}

void Tail::put_topic_names(std::vector<TopicId> topics, ByteWriter& out) const {
    std::sort(topics.begin(), topics.end());
    topics.erase(std::unique(topics.begin(), topics.end()), topics.end());
    for (TopicId topic : topics) {
        const std::string_view name = state_.topics().name_of(topic);
        if (name.empty()) continue;
        out.put(topic);
        out.put_text(name);
    }
}

void Tail::end_with(proto::TailCode code, uint64_t detail) {
    send_tail_end(shared_.clients, key_, code, detail);
    is_done_ = true;
}

bool Tail::defer_read(Phase resume_in) {
    if (shared_.disk.admits(client())) return false;
    phase_ = Phase::reading;
    resume_in_ = resume_in;
    return true;
}

void Tail::read_files(wal::ReadRequest request, ReadFrom from, uint64_t bytes_min) {
    const uint64_t id = shared_.disk.on_started(client());
    request.bytes_max = std::max(bytes_min, std::min({request.bytes_max, read_bytes_, shared_.disk.bytes_per_read()}));
    read_bytes_ = std::min(read_bytes_ * kReadGrowth, kReadBytesMax);

    // The tail may be closed during the read, but its client's share must be released in any case.
    const auto on_done = [&disk = shared_.disk, id, self = weak_from_this()](const wal::ReadResult& result) {
        disk.on_finished(id);
        if (const std::shared_ptr<Tail> tail = self.lock()) tail->on_read_done(result);
    };
    shared_.reader.read_from_files(request, from, on_done, Sharing::shared);
}

void Tail::on_read_done(const wal::ReadResult& result) {
    if (is_done_) return;
    if (result.code == wal::ReadCode::corrupt || result.code == wal::ReadCode::failed) {
        context_.log(LogLevel::error, "log_read_failed")("message", result.message);
        return on_unreadable();
    }
    on_read(result);
}

bool Tail::check_invariants() const {
    CHECK(!resume_in_ || phase_ == Phase::reading);
    CHECK(!is_announced_ || phase_ == Phase::streaming || phase_ == Phase::reading);
    return true;
}

}  // namespace raftd::daemon
