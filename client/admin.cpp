#include "client/admin.h"

#include <algorithm>

#include "base/check.h"
#include "client/client_impl.h"
#include "client/decode.h"
#include "client/operations.h"
#include "proto/control.pb.h"
#include "proto/serialize.h"

namespace raftd::client {
namespace {

constexpr size_t kConcurrentCallsMax = 64;  // connections

}  // namespace

Admin::Admin(const Client& client) : impl_(Internals::of(client)) {}

Instant Admin::now() const { return impl_->now(); }

Result<void> Admin::connect(Duration wait) { return impl_->connect(wait); }

bool Admin::connect_leader(Duration wait) {
    const auto scope = impl_->use_check.enter();
    impl_->session.require_connection(true, true);

    const ConnectionPool& pool = impl_->session.pool();
    auto is_leader_ready = [&pool] {
        return std::ranges::any_of(pool.links(), [&pool](const ConnectionPool::Link& link) {
            return link.id == pool.leader() && link.state == ConnectionPool::State::ready;
        });
    };
    impl_->pump_until(allow_for_distance(wait, pool.round_trip()),
                      [&] { return is_leader_ready() || pool.leader() == NodeId{}; });

    impl_->session.require_connection(false);
    return is_leader_ready();
}

Duration Admin::round_trip() const { return impl_->session.pool().round_trip(); }

bool Admin::has_fatal_error() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.pool().fatal_error().has_value();
}

ClusterInfo Admin::cluster() const {
    const auto scope = impl_->use_check.enter();
    const ConnectionPool& pool = impl_->session.pool();
    ClusterInfo info;
    info.id = pool.cluster();
    info.name = pool.cluster_name();
    info.leader = pool.leader();
    info.limits = pool.limits();
    for (const ConnectionPool::Link& link : pool.links())
        info.members.push_back(
            {link.id, link.name, link.address, link.state == ConnectionPool::State::ready, link.last_attempt});
    return info;
}

Result<pb::Response> Admin::call_leader(const pb::Request& request) {
    TRY(response, impl_->call_leader(proto::serialize(request), true));
    return *response.message;
}

std::vector<Reply> Admin::call_each(const pb::Request& request) {
    const auto scope = impl_->use_check.enter();
    struct PendingCall {
        MemberCall* call;
        Reply* reply;
        Instant started_at;
    };

    Session& session = impl_->session;
    const SessionOptions& options = session.options();
    std::vector<Reply> replies(options.endpoints.size());
    std::vector<PendingCall> pending;
    const auto deadline_of = [&](const PendingCall& entry) {
        return entry.call->timeout_at(entry.started_at, options.timeout);
    };
    // Keep a bounded number of connections open. The oldest pending call determines how long to wait.
    for (size_t next = 0; next < replies.size() || !pending.empty();) {
        for (; next < replies.size() && pending.size() < kConcurrentCallsMax; ++next) {
            pending.push_back({&session.open_member_call(options.endpoints[next]), &replies[next], now()});
            pending.back().call->send(request);
        }

        const bool is_canceled = impl_->is_canceled();
        const Duration remaining = is_canceled ? Duration{} : deadline_of(pending.front()) - now();
        impl_->pump_until(std::min(remaining, kCancelPollInterval), [&] {
            return std::ranges::any_of(pending, [](const PendingCall& entry) { return entry.call->has_reply(); });
        });

        std::erase_if(pending, [&](const PendingCall& entry) {
            if (!is_canceled && !entry.call->has_reply() && now() < deadline_of(entry)) return false;
            *entry.reply = entry.call->take_reply();
            session.close(*entry.call);
            return true;
        });
    }
    return replies;
}

MemberCall& Admin::open_call(const std::string& endpoint) {
    const auto scope = impl_->use_check.enter();
    return impl_->session.open_member_call(endpoint);
}

Reply Admin::wait(MemberCall& call, Duration timeout) {
    const auto scope = impl_->use_check.enter();
    const Instant started_at = now();
    impl_->pump_until_stalled(
        Duration{}, [&] { return call.timeout_at(started_at, timeout); }, [&] { return call.has_reply(); });
    return call.take_reply();
}

void Admin::add_record(Batch& batch, ByteView data, ByteView metadata) {
    Internals::add_record(batch, as_text(data), as_text(metadata));
}

std::optional<Ticket> Admin::submit(EncodedBatch batch) {
    const auto scope = impl_->use_check.enter();
    return unless_zero(Ticket{impl_->session.submit(std::move(batch))});
}

std::span<const AppendReceipt> Admin::last_receipts() const { return impl_->reported_appends; }

std::span<const AppendReceipt> Admin::poll_receipts(Duration wait) {
    impl_->poll(wait);
    return last_receipts();
}

void Admin::cancel_appends() {
    const auto scope = impl_->use_check.enter();
    impl_->session.cancel_appends();
}

Result<std::vector<BatchInfo>> Admin::last_batches() {
    const ProducerInfo info = [&] {
        const auto scope = impl_->use_check.enter();
        return impl_->session.appender().producer().info();
    }();
    return query_batches(*impl_, info.id, info.last_sequence, proto::kProducerInFlightMax);
}

Result<std::vector<SequenceStatus>> Admin::resolve(const BatchRange& batches) { return impl_->resolve(batches, false); }

bool Admin::has_log_passed(uint64_t to_ms, Instant since) {
    const auto scope = impl_->use_check.enter();
    return to_ms != UINT64_MAX && impl_->session.log_clock().has_passed(to_ms, since);
}

void Admin::omit_topic_names() { impl_->with_topic_names = false; }

void Admin::start_tails_lazily() { impl_->awaits_tail_start = false; }

void Admin::allow_bounded_last() { impl_->can_bound_last = true; }

const StreamRecord& Admin::last_record(const Tail& tail) {
    const auto& state = Internals::of(tail);
    CHECK(state.index > 0);
    return state.buffer[state.index - 1];
}

TailEnding Admin::ending(const Tail& tail) {
    CHECK(tail.has_ended());
    const auto& state = Internals::of(tail);
    if (state.stream == nullptr) return {state.failure};
    return {state.stream->failure(), state.stream->nearest_position()};
}

Lsn Admin::first_gap(const Tail& tail) {
    const TailStream* stream = Internals::of(tail).stream;
    return stream != nullptr ? stream->first_gap() : Lsn{};
}

bool Admin::may_have_gaps(const Tail& tail) { return Internals::of(tail).stream->may_have_gaps(); }

}  // namespace raftd::client
