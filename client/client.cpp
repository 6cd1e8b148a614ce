#include "client/client.h"

#include <algorithm>
#include <charconv>
#include <cstring>
#include <utility>

#include "client/checkpoint_parts.h"
#include "client/client_impl.h"
#include "proto/control.pb.h"
#include "proto/serialize.h"

namespace raftd::client {
namespace {
constexpr size_t kConcurrentCallsMax = 64;  // connections
constexpr Duration kCancelPollInterval = milliseconds(50);

Cursor decode_cursor(const pb::CursorInfo& source) {
    const bool has_topic = source.topic() != 0;
    return {source.name(),
            Lsn{has_topic ? 0 : source.lsn()},
            source.hold(),
            source.hold_bytes_max() == 0 ? std::nullopt : std::optional(source.hold_bytes_max()),
            source.updated_ms(),
            source.hold_expired(),
            source.lag_records(),
            source.has_lag_ms() ? std::optional(source.lag_ms()) : std::nullopt,
            source.is_trimmed(),
            source.topic_name(),
            has_topic ? source.lsn() : 0};
}

std::vector<TopicInfo> decode_topics(const pb::Topics& source) {
    std::vector<TopicInfo> topics;
    for (const pb::TopicInfo& topic : source.topics())
        topics.push_back({topic.id(), topic.name(), topic.next_position(), topic.is_new()});
    return topics;
}

RetentionInfo decode_retention(const pb::RetentionInfo& source) {
    return {{source.bytes(), source.age_ms(), source.records()},
            Lsn{source.first_lsn()},
            Lsn{source.last_lsn()},
            source.kept_bytes(),
            source.below_bytes(),
            Lsn{source.keep_lsn()},
            source.time_ms()};
}

std::string cursor_change_request(pb::CursorChange::Op op, TopicId topic, std::string_view name, Lsn lsn,
                                  std::optional<Lsn> expected = {}) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_op(op);
    change.set_topic(topic);
    change.set_name(std::string(name));
    change.set_lsn(raw(lsn));
    if (expected) set_expected_lsn(request, *expected);
    return request.SerializeAsString();
}

/// Returns the single checkpoint in the response to an upload request.
Result<Checkpoint> extract_checkpoint(const LeaderResponse& response) {
    if (!response.retention || response.retention->checkpoints_size() != 1)
        return error(Errc::failed, "a member sent an unexpected response", "compare the versions: raftctl version");
    return decode_checkpoint(response.retention->checkpoints(0));
}

/// Passes the stored parts of a checkpoint or an unfinished upload to `write`, up to the part that ends at
/// byte `length`.
Result<void> download(Client& client, const Checkpoint& checkpoint, uint64_t length,
                      const std::function<Result<void>(ByteView)>& write) {
    TailRequest options;
    options.from = StartPosition::command_index;
    options.value = checkpoint.id;
    Tail stream = client.tail(options);
    uint64_t offset = 0;
    while (offset < length) {
        StreamRecord records[32];
        const size_t count = stream.next(records, milliseconds(100));
        for (size_t i = 0; i < count && offset < length; ++i) {
            const std::string data = extract_checkpoint_part(checkpoint, offset, records[i].data);
            if (data.empty()) continue;
            TRY_VOID(write(as_bytes(data)));
            offset += data.size();
        }
        if (count != 0 || !stream.has_ended()) continue;
        if (auto cause = stream.failure()) return *cause;
        return error(Errc::damaged, "the log ends before the last part of the checkpoint");
    }
    return {};
}

/// Compares the stored bytes of an upload with the next bytes from `read`. The members never check the
/// SHA-256, so another client may have uploaded different bytes under the same one.
Result<void> compare_stored(Client& client, const Checkpoint& upload,
                            const std::function<Result<void>(MutableBytes)>& read) {
    std::vector<std::byte> expected;
    return download(client, upload, upload.received_bytes, [&](ByteView stored) -> Result<void> {
        expected.resize(stored.size());
        TRY_VOID(read(expected));
        if (std::ranges::equal(stored, expected)) return {};
        return error(Errc::damaged,
                     "cannot store the checkpoint for LSN " + std::to_string(raw(upload.upto)) +
                         ": an earlier upload has the same SHA-256 but different bytes",
                     "store a checkpoint for a later LSN");
    });
}

}  // namespace

void Client::Impl::pump() {
    if (now() > pumped_at + seconds(1)) runner->turn(session, Instant{});
    pumped_at = now();
    session.end_turn(pumped_at);
    while (runner->turn(session, Instant{})) {
    }
}

Client::Client(std::unique_ptr<Runner> runner, SessionOptions options)
    : impl_(std::make_unique<Impl>(std::move(runner), std::move(options))) {}
Client::~Client() {
    if (!impl_) return;
    // A forked child shares the sockets and the epoll instance with its parent, so it must not touch them.
    if (impl_->use_check.is_inherited()) {
        [[maybe_unused]] const Impl* leaked = impl_.release();
        return;
    }
    const auto scope = impl_->use_check.enter();
    impl_->session.close_producer();
    impl_->runner->turn(impl_->session, Instant{});
}
Client::Client(Client&&) noexcept = default;
Client& Client::operator=(Client&& other) noexcept {
    Client replaced(std::move(other));
    std::swap(impl_, replaced.impl_);
    return *this;
}

EncodedBatch make_batch(std::span<const std::string_view> records, Lsn expected_lsn) {
    std::vector<ByteView> views;
    views.reserve(records.size());
    for (std::string_view record : records) views.push_back(as_bytes(record));
    EncodedBatch batch = EncodedBatch::encode(views);
    batch.expected_lsn = expected_lsn;
    return batch;
}

AppendReceipt Client::append(std::span<const std::string_view> records, Lsn expected_lsn) {
    return append_batch(make_batch(records, expected_lsn));
}

AppendReceipt Client::append_batch(const EncodedBatch& batch) {
    const auto scope = impl_->use_check.enter();
    std::optional<AppendReceipt> result;
    uint64_t ticket = 0;
    auto collect = [&] {
        AppendReceipt finished;
        while (!result && impl_->session.take_result(finished)) {
            if (finished.ticket == ticket)
                result = std::move(finished);
            else
                impl_->finished_appends.push_back(std::move(finished));
        }
        return result.has_value();
    };
    // A full window eventually drains, because every earlier batch finishes or times out.
    const Appender& appender = impl_->session.appender();
    while ((ticket = impl_->session.submit(batch)) == 0)
        impl_->pump_until(seconds(1), [&, before = appender.size()] { return collect() || appender.size() < before; });
    while (!result) impl_->pump_until(seconds(1), collect);
    return std::move(*result);
}

uint64_t Client::submit(std::span<const std::string_view> records, Lsn expected_lsn) {
    return submit_batch(make_batch(records, expected_lsn));
}

uint64_t Client::submit_batch(EncodedBatch batch) {
    const auto scope = impl_->use_check.enter();
    return impl_->session.submit(std::move(batch));
}

size_t Client::poll(std::span<AppendReceipt> out, Duration wait) {
    const auto scope = impl_->use_check.enter();
    size_t count = 0;
    auto collect = [&] {
        while (count < out.size() && !impl_->finished_appends.empty()) {
            out[count++] = std::move(impl_->finished_appends.front());
            impl_->finished_appends.pop_front();
        }
        while (count < out.size() && impl_->session.take_result(out[count])) ++count;
        return count > 0 || (impl_->session.appender().empty() && wait != Duration{});
    };
    impl_->pump_until(wait, collect);
    collect();
    return count;
}

uint64_t Client::pending_appends() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.appender().size() + impl_->finished_appends.size();
}

UnresolvedAppends Client::unresolved() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.appender().unresolved();
}
bool Client::has_fatal_error() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.pool().fatal_error().has_value();
}

void Client::cancel_unsent() {
    const auto scope = impl_->use_check.enter();
    impl_->session.cancel_unsent(error(Errc::unavailable, "the request was canceled before it was sent"));
}

Result<ProducerInfo> Client::open_producer(Duration wait) {
    const auto scope = impl_->use_check.enter();
    Session& session = impl_->session;
    const Producer& producer = session.appender().producer();
    session.require_producer();
    using State = Producer::State;
    auto is_settled = [&] { return producer.state() != State::unopened && producer.state() != State::opening; };
    impl_->pump_until(wait, [&] { return is_settled() || session.pool().fatal_error(); });
    if (producer.is_open()) return producer.info();
    if (is_settled()) return *producer.terminal_error();
    if (auto fatal = session.pool().fatal_error()) return *fatal;
    if (!session.pool().has_ready()) return session.pool().make_connect_error(Errc::unreachable);
    // Report any error as temporary: the producer is still being opened, and opening it twice is harmless.
    const auto& last_error = producer.last_error();
    return last_error ? wrap_error(*last_error, Errc::unavailable, last_error->message, last_error->hint)
                      : error(Errc::unavailable, "no leader responded");
}

Result<std::vector<BatchInfo>> Client::last_batches(const std::function<bool()>& should_cancel) {
    const ProducerInfo info = [&] {
        const auto scope = impl_->use_check.enter();
        return impl_->session.appender().producer().info();
    }();
    TRY(response,
        impl_->call_leader(query_producer_request({}, info.id, info.last_sequence, proto::kProducerInFlightMax),
                           should_cancel));
    std::vector<BatchInfo> batches;
    if (response.batch) batches.push_back(*response.batch);
    batches.insert(batches.end(), response.earlier_batches.begin(), response.earlier_batches.end());
    return batches;
}

namespace {

/// Returns the decimal number in `text`, or 0 if `text` is not a number.
uint64_t parse_producer_id(std::string_view text) {
    uint64_t id = 0;
    auto [end, parse_error] = std::from_chars(text.data(), text.data() + text.size(), id);
    return parse_error == std::errc() && end == text.data() + text.size() ? id : 0;
}

}  // namespace

Result<Resolution> Client::resolve(const AppendReceipt& unknown, const std::function<bool()>& should_cancel) {
    TRY(resolution, resolve_batch(unknown, should_cancel));
    if (resolution.first_lsn == Lsn{}) return resolution;
    resolution.first_lsn = resolution.first_lsn + unknown.offset;
    if (resolution.first_position != 0) resolution.first_position += unknown.offset;
    resolution.count = unknown.count;
    return resolution;
}

/// Resolves the entire batch that contains the records of `unknown`.
Result<Resolution> Client::resolve_batch(const AppendReceipt& unknown, const std::function<bool()>& should_cancel) {
    if (unknown.outcome != Outcome::unknown || unknown.producer == 0)
        return error(Errc::bad_input,
                     "an append can be resolved only if its outcome is unknown and it was sent by a producer");
    const Appender::InDoubtBatch* in_doubt = [&] {
        const auto scope = impl_->use_check.enter();
        return impl_->session.appender().find_in_doubt(unknown.ticket);
    }();
    if (in_doubt == nullptr) return resolve(std::to_string(unknown.producer), unknown.sequence, should_cancel);
    TRY(response, impl_->call_leader(query_producer_request({}, unknown.producer, unknown.sequence), should_cancel));
    const auto with_status = [&](Resolution::Status status) { return Resolution{status, {}, 0, response.producer}; };
    const bool has_other_body = response.batch && response.batch->body_checksum != in_doubt->body_checksum;
    if (in_doubt->is_committed == false || has_other_body) return with_status(Resolution::Status::aborted);
    if (response.batch) return resolve_sequence(response, unknown.sequence);
    if (in_doubt->is_committed == true) return with_status(Resolution::Status::committed);
    // Another process may have used the sequence number, and there is no checksum left to compare.
    const Resolution resolution = resolve_sequence(response, unknown.sequence);
    return resolution.status == Resolution::Status::committed ? with_status(Resolution::Status::forgotten) : resolution;
}

Result<Resolution> Client::resolve(std::string_view producer, uint64_t sequence,
                                   const std::function<bool()>& should_cancel) {
    auto call = [&](std::string request) { return impl_->call_leader(std::move(request), should_cancel); };
    const std::string name(producer);
    const uint64_t id = parse_producer_id(producer);
    TRY(response, call(query_producer_request(id == 0 ? name : "", id, sequence)));
    if (response.producer.id == 0 && id != 0) {
        TRY(named, call(query_producer_request(name, 0, 0)));
        if (named.producer.id != 0)
            return error(
                Errc::bad_input,
                "no producer has ID " + name + "; the producer with that name has ID " +
                    std::to_string(named.producer.id),
                "raftctl append --resolve " + std::to_string(named.producer.id) + ":" + std::to_string(sequence));
    } else if (response.producer.id == 0 && response.producer.records == 0 && !response.producer.is_uncertain) {
        return error(Errc::not_found, "no producer named " + name + " has ever appended a record");
    }
    Resolution resolution = resolve_sequence(response, sequence);
    // Another process may be using a named producer, and a query must not fence that process.
    if (resolution.status != Resolution::Status::pending || !resolution.producer.name.empty()) return resolution;
    TRY(opened, call(open_producer_request({}, resolution.producer.id, 0)));
    if (sequence > opened.producer.last_sequence) {
        resolution = resolve_sequence(opened, sequence);
        resolution.status = Resolution::Status::aborted;
        return resolution;
    }
    TRY(final_response, call(query_producer_request({}, resolution.producer.id, sequence)));
    return resolve_sequence(final_response, sequence);
}

int Client::wait_fd() {
    const auto scope = impl_->use_check.enter();
    return impl_->runner->wait_fd();
}

Instant Client::now() const { return impl_->now(); }
int64_t Client::wall_ms() const { return impl_->runner->clock().wall_ms(); }

Tail Client::tail(const TailRequest& options) {
    const auto scope = impl_->use_check.enter();
    return {*impl_, options};
}

Result<void> Client::connect(Duration wait) {
    const auto scope = impl_->use_check.enter();
    impl_->session.require_connection(true);
    const ConnectionPool& pool = impl_->session.pool();
    impl_->pump_until(wait, [&] { return pool.has_ready() || pool.fatal_error(); });
    impl_->session.require_connection(false);
    if (pool.has_ready()) return {};
    if (auto cause = pool.fatal_error()) return *cause;
    return pool.make_connect_error(Errc::unreachable);
}

bool Client::connect_leader(Duration wait) {
    const auto scope = impl_->use_check.enter();
    impl_->session.require_connection(true, true);
    const ConnectionPool& pool = impl_->session.pool();
    auto is_leader_ready = [&pool] {
        return std::ranges::any_of(pool.links(), [&pool](const ConnectionPool::Link& link) {
            return link.id == pool.leader() && link.state == ConnectionPool::State::ready;
        });
    };
    impl_->pump_until(wait, [&] { return is_leader_ready() || pool.leader() == NodeId{}; });
    impl_->session.require_connection(false);
    return is_leader_ready();
}

ClusterInfo Client::cluster() const {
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

Tail::Tail(Client::Impl& impl, const TailRequest& options)
    : impl_(&impl), id_(static_cast<uint64_t>(impl.session.open_tail(options))) {}
Tail::Tail(Tail&& other) noexcept : impl_(std::exchange(other.impl_, nullptr)), id_(other.id_) {}
Tail::~Tail() {
    if (impl_ == nullptr || impl_->use_check.is_inherited()) return;
    const auto scope = impl_->use_check.enter();
    impl_->session.close_tail(TailId{id_});
    impl_->pump();
}

size_t Tail::next(std::span<StreamRecord> out, Duration wait) {
    const auto scope = impl_->use_check.enter();
    TailStream& stream = impl_->session.tail(TailId{id_});
    size_t count = stream.next(out);
    if (count > 0 || stream.has_ended()) return count;
    impl_->pump_until(wait, [&] { return (count = stream.next(out)) > 0 || stream.has_ended(); });
    return count > 0 ? count : stream.next(out);
}

bool Tail::wait_for_start(Duration wait) {
    const auto scope = impl_->use_check.enter();
    const TailStream& stream = impl_->session.tail(TailId{id_});
    const auto has_start = [&stream] { return stream.next_lsn() != Lsn{} || stream.has_ended(); };
    impl_->pump_until(wait, has_start);
    return has_start();
}

bool Tail::has_ended() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.tail(TailId{id_}).has_ended();
}
std::optional<Error> Tail::failure() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.tail(TailId{id_}).failure();
}
Lsn Tail::nearest_lsn() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.tail(TailId{id_}).nearest_lsn();
}
Lsn Tail::trimmed_before() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.tail(TailId{id_}).trimmed_before();
}
bool Tail::is_caught_up() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.tail(TailId{id_}).is_caught_up();
}
uint64_t Tail::commit_lsn() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.tail(TailId{id_}).commit_lsn();
}

TopicId Tail::topic_id() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.tail(TailId{id_}).topic_id();
}

// Client: control requests to the leader, to one member, or to all of them at once.

Result<LeaderResponse> Client::Impl::call_leader(std::string request, const std::function<bool()>& should_cancel,
                                                 bool accept_any) {
    const auto scope = use_check.enter();
    LeaderCall& call = session.leader_call();
    call.take_lost_attempts();
    call.start(std::move(request), accept_any);
    std::optional<LeaderResponse> response;
    const std::function<bool()>& session_cancel = session.options().should_cancel;
    auto is_canceled = [&] { return (should_cancel && should_cancel()) || (session_cancel && session_cancel()); };
    Instant deadline = now() + session.options().timeout;
    while (!response && !session.pool().fatal_error() && now() < deadline && !is_canceled())
        pump_until(kCancelPollInterval, [&] { return (response = call.take_response()).has_value(); });
    if (response && response->error && response->error->reason == Reason::cursor_moved && call.is_in_doubt())
        return error(Errc::unknown, Reason::cursor_moved,
                     "the change may have taken effect before another client's change: " + response->error->message);
    if (response && response->error && !accept_any) return *response->error;
    if (response) return std::move(*response);
    std::shared_ptr<const Error> cause = call.last_error();
    call.cancel();
    if (call.is_in_doubt())
        return error(Errc::unknown, "the change may have taken effect: " +
                                        (cause ? cause->message : std::string("the leader did not respond")));
    if (auto fatal = session.pool().fatal_error()) return *fatal;
    if (!session.pool().has_ready()) return session.pool().make_connect_error(Errc::unreachable);
    return cause ? *cause : error(Errc::unavailable, "no leader responded");
}

Result<pb::Response> Client::call_leader(const pb::Request& request, const std::function<bool()>& should_cancel) {
    TRY(response, impl_->call_leader(proto::serialize(request), should_cancel, true));
    return *response.message;
}

MemberCall& Client::open_call(const std::string& endpoint) {
    const auto scope = impl_->use_check.enter();
    return impl_->session.open_member_call(endpoint);
}

Reply Client::wait(MemberCall& call, const std::function<bool()>& should_cancel) {
    const auto scope = impl_->use_check.enter();
    const Instant deadline = now() + impl_->session.options().timeout;
    while (!call.has_reply() && now() < deadline && !(should_cancel && should_cancel()))
        impl_->pump_until(std::min(kCancelPollInterval, deadline - now()), [&] { return call.has_reply(); });
    return call.take_reply();
}

std::vector<Reply> Client::call_each(const pb::Request& request, const std::function<bool()>& should_cancel) {
    const auto scope = impl_->use_check.enter();
    struct PendingCall {
        MemberCall* call;
        Reply* reply;
        Instant deadline;
    };
    Session& session = impl_->session;
    const SessionOptions& options = session.options();
    std::vector<Reply> replies(options.endpoints.size());
    std::vector<PendingCall> pending;
    for (size_t next = 0; next < replies.size() || !pending.empty();) {
        for (; next < replies.size() && pending.size() < kConcurrentCallsMax; ++next) {
            pending.push_back(
                {&session.open_member_call(options.endpoints[next]), &replies[next], now() + options.timeout});
            pending.back().call->send(request);
        }
        const bool is_canceled = should_cancel && should_cancel();
        const Duration remaining = is_canceled ? Duration{} : pending.front().deadline - now();
        impl_->pump_until(std::min(remaining, kCancelPollInterval), [&] {
            return std::ranges::any_of(pending, [](const PendingCall& entry) { return entry.call->has_reply(); });
        });
        std::erase_if(pending, [&](const PendingCall& entry) {
            if (!is_canceled && !entry.call->has_reply() && now() < entry.deadline) return false;
            *entry.reply = entry.call->take_reply();
            session.close(*entry.call);
            return true;
        });
    }
    return replies;
}

// Client: topics.

Result<std::vector<TopicInfo>> Client::find_topics(std::span<const std::string> names, bool may_create) {
    if (names.empty()) return std::vector<TopicInfo>();
    pb::Request request;
    for (const std::string& name : names) {
        TRY_VOID(check_topic_name(name));
        may_create ? request.mutable_create_topics()->add_names(name) : request.mutable_get_topics()->add_names(name);
    }
    TRY(response, impl_->call_leader(request.SerializeAsString(), {}));
    std::vector<TopicInfo> topics = decode_topics(response.message->topics());
    const auto scope = impl_->use_check.enter();
    for (size_t i = 0; i < names.size(); ++i) {
        if (i == topics.size() || topics[i].name != names[i])
            return no_topic_error(names[i], response.message->topics().closest());
        impl_->session.topics().remember(names[i], topics[i].id);
    }
    return topics;
}

Result<TopicInfo> Client::topic(std::string_view name, std::optional<TopicId> expected_id) {
    const std::string names[] = {std::string(name)};
    TRY(found, find_topics(names, false));
    if (expected_id && *expected_id != found.front().id) return wrong_topic_id_error(name, *expected_id);
    return found.front();
}

Result<TopicPage> Client::topics(std::string_view prefix, std::string_view after, uint32_t limit) {
    pb::Request request;
    request.mutable_get_topics()->set_prefix(std::string(prefix));
    request.mutable_get_topics()->set_after(std::string(after));
    request.mutable_get_topics()->set_limit(limit);
    TRY(response, impl_->call_leader(request.SerializeAsString(), {}));
    const pb::Topics& page = response.message->topics();
    return TopicPage{decode_topics(page), page.more(), page.total()};
}

Result<std::vector<TopicInfo>> Client::all_topics(std::string_view prefix) {
    std::vector<TopicInfo> all;
    for (;;) {
        TRY(page, topics(prefix, all.empty() ? std::string_view() : all.back().name));
        all.insert(all.end(), page.topics.begin(), page.topics.end());
        if (!page.has_more || page.topics.empty()) return all;
    }
}

Result<std::vector<TopicInfo>> Client::create_topics(std::span<const std::string> names) {
    return find_topics(names, true);
}

// Deleting by ID makes the request safe to repeat: a delayed attempt cannot delete a newer topic of the same name.
Result<std::vector<TopicInfo>> Client::delete_topics(std::span<const std::string> names) {
    TRY(topics, find_topics(names, false));
    if (topics.empty()) return topics;
    pb::Request request;
    for (const TopicInfo& topic : topics) request.mutable_delete_topics()->add_topics()->set_id(topic.id);
    const auto response = impl_->call_leader(request.SerializeAsString(), {});
    const auto scope = impl_->use_check.enter();
    if (!response && impl_->session.leader_call().take_lost_attempts() != 0)
        return error(Errc::unknown, "the topics may have been deleted: " + response.error().message,
                     "raftctl topic list");
    if (!response) return response.error();
    for (const TopicInfo& topic : topics) impl_->session.topics().forget(topic.name, topic.id);
    return topics;
}

// Client: trim, policy, cursors.

Result<std::shared_ptr<const pb::RetentionInfo>> Client::Impl::call_retention(std::string request) {
    TRY(response, call_leader(std::move(request), {}));
    if (response.retention) return response.retention;
    return error(Errc::failed, "a member sent an unexpected response", "compare the versions: raftctl version");
}

Result<TrimResult> Client::trim(Lsn before) {
    pb::Request request;
    request.mutable_trim()->set_before(raw(before));
    TRY(state, impl_->call_retention(request.SerializeAsString()));
    TrimResult trimmed{Lsn{state->first_lsn()}, {}, state->held_by()};
    if (state->held_at() != 0) trimmed.held_at = Lsn{state->held_at()};
    return trimmed;
}

Result<RetentionInfo> Client::retention(Lsn before, uint64_t keep_bytes) {
    pb::Request request;
    request.mutable_retention()->set_before(raw(before));
    request.mutable_retention()->set_keep_bytes(keep_bytes);
    TRY(state, impl_->call_retention(request.SerializeAsString()));
    return decode_retention(*state);
}

Result<RetentionInfo> Client::set_retention(const RetentionChange& change) {
    pb::Request request;
    pb::RetentionChange& update = *request.mutable_change_retention();
    if (change.bytes) update.set_bytes(*change.bytes);
    if (change.age_ms) update.set_age_ms(*change.age_ms);
    if (change.records) update.set_records(*change.records);
    TRY(state, impl_->call_retention(request.SerializeAsString()));
    return decode_retention(*state);
}

Result<Cursor> Client::cursor(std::string_view name, TopicId topic) {
    pb::Request request;
    request.mutable_cursors()->set_topic(topic);
    request.mutable_cursors()->set_name(std::string(name));
    TRY(state, impl_->call_retention(request.SerializeAsString()));
    if (state->cursors().empty())
        return error(Errc::not_found, "cursor " + std::string(name) + " does not exist", "raftctl cursor list");
    return decode_cursor(state->cursors(0));
}

Result<std::vector<Cursor>> Client::cursors(TopicId topic) {
    pb::Request request;
    request.mutable_cursors()->set_topic(topic);
    TRY(state, impl_->call_retention(request.SerializeAsString()));
    std::vector<Cursor> cursors;
    for (const pb::CursorInfo& info : state->cursors()) cursors.push_back(decode_cursor(info));
    return cursors;
}

Result<void> Client::change_cursor(std::string request) {
    TRY_VOID(impl_->call_retention(std::move(request)));
    return {};
}

Result<void> Client::set_cursor(const Cursor& cursor, std::optional<Lsn> expected, TopicId topic) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_op(pb::CursorChange::SET);
    change.set_name(cursor.name);
    change.set_topic(topic);
    change.set_lsn(topic != 0 ? cursor.position : raw(cursor.lsn));
    change.set_hold(cursor.hold);
    change.set_hold_bytes_max(cursor.hold_bytes_max.value_or(0));
    if (expected) set_expected_lsn(request, *expected);
    return change_cursor(request.SerializeAsString());
}

Result<void> Client::advance_cursor(std::string_view name, Lsn lsn, std::optional<Lsn> expected, TopicId topic) {
    return change_cursor(cursor_change_request(pb::CursorChange::ADVANCE, topic, name, lsn, expected));
}

Result<void> Client::delete_cursor(std::string_view name, TopicId topic) {
    auto result = change_cursor(cursor_change_request(pb::CursorChange::REMOVE, topic, name, Lsn{}));
    const auto scope = impl_->use_check.enter();
    // An attempt whose response was lost may have deleted the cursor.
    const bool lost = impl_->session.leader_call().take_lost_attempts() != 0;
    if (!result && result.error().code == Errc::not_found && lost) return {};
    return result;
}

// Client: checkpoints. An upload sends one part at a time and waits until it is committed, so that other
// clients' appends can interleave. A part is resent if its response is lost.

Result<Checkpoint> Client::put_checkpoint(Lsn upto, uint64_t size, const std::array<std::byte, 32>& sha256,
                                          const std::function<Result<void>(MutableBytes)>& read) {
    TRY_VOID(connect(impl_->session.options().timeout));
    pb::Request request;
    pb::CheckpointChunk& part = *request.mutable_put_checkpoint();
    part.set_upto(raw(upto));
    part.set_size(size);
    part.set_sha256(std::string(as_text(ByteView(sha256))));
    const uint64_t part_bytes_max = checkpoint_part_bytes_max(cluster().limits);
    Checkpoint progress;
    TRY(stored, checkpoints());
    for (const Checkpoint& entry : stored)
        if (entry.upto == upto && entry.size == size && entry.sha256 == sha256) progress = entry;
    if (progress.received_bytes > 0) TRY_VOID(compare_stored(*this, progress, read));
    for (uint64_t offset = progress.received_bytes; offset < size || progress.id == 0;) {
        std::string& data = *part.mutable_data();
        data.resize(std::min(part_bytes_max, size - offset));
        if (!data.empty()) TRY_VOID(read({reinterpret_cast<std::byte*>(data.data()), data.size()}));
        part.set_offset(offset);
        offset += data.size();
        if (progress.id != 0 && offset <= progress.received_bytes) continue;  // a concurrent upload is further along
        TRY(response, impl_->call_leader(request.SerializeAsString(), {}));
        TRY(updated, extract_checkpoint(response));
        progress = updated;
    }
    return progress;
}

Result<std::vector<Checkpoint>> Client::checkpoints() {
    pb::Request request;
    request.mutable_checkpoints();
    TRY(response, impl_->call_leader(request.SerializeAsString(), {}));
    std::vector<Checkpoint> result;
    if (!response.retention) return result;
    for (const pb::CheckpointInfo& entry : response.retention->checkpoints())
        result.push_back(decode_checkpoint(entry));
    return result;
}

Result<void> Client::get_checkpoint(const Checkpoint& checkpoint, const std::function<Result<void>(ByteView)>& write) {
    return download(*this, checkpoint, checkpoint.size, write);
}

}  // namespace raftd::client
