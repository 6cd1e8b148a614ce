#include "client/client.h"

#include <algorithm>
#include <charconv>
#include <utility>

#include "client/client_impl.h"

namespace raftd::client {

void Client::Impl::pump() {
    if (now() > pumped_at + seconds(1)) runner->turn(session, Instant{});
    pumped_at = now();
    session.end_turn(pumped_at);
    while (runner->turn(session, Instant{})) {
    }
}

Client::Client(std::unique_ptr<Runner> runner, ClientOptions options)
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

namespace {

Batch make_batch(std::span<const std::string_view> records, Lsn expected_lsn) {
    std::vector<ByteView> views;
    views.reserve(records.size());
    for (std::string_view record : records) views.push_back(as_bytes(record));
    Batch batch = Batch::encode(views);
    batch.expected_lsn = expected_lsn;
    return batch;
}

}  // namespace

AppendResult Client::append(std::span<const std::string_view> records, Lsn expected_lsn) {
    const auto scope = impl_->use_check.enter();
    std::optional<AppendResult> result;
    uint64_t ticket = 0;
    auto collect = [&] {
        AppendResult finished;
        while (!result && impl_->session.take_result(finished)) {
            if (finished.ticket == ticket)
                result = std::move(finished);
            else
                impl_->finished_appends.push_back(std::move(finished));
        }
        return result.has_value();
    };
    // A full window empties: each batch before has an end within the time-out.
    const Appender& appender = impl_->session.appender();
    while ((ticket = impl_->session.submit(make_batch(records, expected_lsn))) == 0)
        impl_->pump_until(seconds(1),
                          [&, before = appender.size()] { return collect() || appender.size() < before; });
    while (!result) impl_->pump_until(seconds(1), collect);
    return std::move(*result);
}

uint64_t Client::submit(std::span<const std::string_view> records, Lsn expected_lsn) {
    const auto scope = impl_->use_check.enter();
    return impl_->session.submit(make_batch(records, expected_lsn));
}

size_t Client::poll(std::span<AppendResult> out, Duration wait) {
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
    impl_->session.cancel_unsent(error(Errc::unavailable, "given up before it was sent"));
}

Result<ProducerInfo> Client::open_producer(Duration wait) {
    const auto scope = impl_->use_check.enter();
    Session& session = impl_->session;
    const Producer& producer = session.appender().producer();
    session.require_producer();
    using State = Producer::State;
    auto is_settled = [&] {
        return producer.state() != State::unopened && producer.state() != State::opening;
    };
    impl_->pump_until(wait, [&] { return is_settled() || session.pool().fatal_error(); });
    if (producer.is_open()) return producer.info();
    if (is_settled()) return *producer.terminal_error();
    if (auto fatal = session.pool().fatal_error()) return *fatal;
    if (!session.pool().has_ready()) return session.pool().make_connect_error(Errc::unreachable);
    // Not final, whatever it is: the producer is still being opened, and doing that twice is harmless.
    const auto& last_error = producer.last_error();
    return last_error ? wrap_error(*last_error, Errc::unavailable, last_error->message, last_error->hint)
                      : error(Errc::unavailable, "no leader answered");
}

Result<std::vector<BatchInfo>> Client::last_batches(const std::function<bool()>& should_cancel) {
    const ProducerInfo info = [&] {
        const auto scope = impl_->use_check.enter();
        return impl_->session.appender().producer().info();
    }();
    TRY(response, impl_->call_leader(
                      query_producer_request({}, info.id, info.last_sequence, proto::kProducerInFlightMax),
                      should_cancel));
    std::vector<BatchInfo> batches;
    if (response.batch) batches.push_back(*response.batch);
    batches.insert(batches.end(), response.earlier_batches.begin(), response.earlier_batches.end());
    return batches;
}

namespace {

/// An id in digits; 0: it isn't one.
uint64_t parse_producer_id(std::string_view text) {
    uint64_t id = 0;
    auto [end, parse_error] = std::from_chars(text.data(), text.data() + text.size(), id);
    return parse_error == std::errc() && end == text.data() + text.size() ? id : 0;
}

}  // namespace

Result<Resolution> Client::resolve(const AppendResult& unknown, const std::function<bool()>& should_cancel) {
    if (unknown.outcome != Outcome::unknown || unknown.producer == 0)
        return error(Errc::bad_input, "only an unknown append that was sent by a producer can be resolved");
    const Appender::InDoubtBatch* in_doubt = [&] {
        const auto scope = impl_->use_check.enter();
        return impl_->session.appender().find_in_doubt(unknown.ticket);
    }();
    if (in_doubt == nullptr)
        return resolve(std::to_string(unknown.producer), unknown.sequence, should_cancel);
    TRY(response,
        impl_->call_leader(query_producer_request({}, unknown.producer, unknown.sequence), should_cancel));
    const auto with_status = [&](Resolution::Status status) {
        return Resolution{status, {}, 0, response.producer};
    };
    const bool has_other_body = response.batch && response.batch->body_checksum != in_doubt->body_checksum;
    if (in_doubt->is_committed == false || has_other_body) return with_status(Resolution::Status::aborted);
    if (response.batch) return resolve_sequence(response, unknown.sequence);
    if (in_doubt->is_committed == true) return with_status(Resolution::Status::committed);
    // If the number is taken, it may have been by another process, and nothing is left to compare.
    const Resolution resolution = resolve_sequence(response, unknown.sequence);
    return resolution.status == Resolution::Status::committed ? with_status(Resolution::Status::forgotten)
                                                              : resolution;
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
            return error(Errc::bad_input,
                         "no producer has the id " + name + "; the one with that name has the id " +
                             std::to_string(named.producer.id),
                         "raftctl append --resolve " + std::to_string(named.producer.id) + ":" +
                             std::to_string(sequence));
    } else if (response.producer.id == 0 && response.producer.records == 0 &&
               !response.producer.is_uncertain) {
        return error(Errc::not_found, "there was never a producer " + name + " that appended anything");
    }
    Resolution resolution = resolve_sequence(response, sequence);
    // A named one may be in use by another process, which a mere question must not fence.
    if (resolution.status != Resolution::Status::pending || !resolution.producer.name.empty())
        return resolution;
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

Tail Client::tail(const TailOptions& options) {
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
        return std::any_of(pool.links().begin(), pool.links().end(),
                           [&pool](const ConnectionPool::Link& link) {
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
        info.members.push_back({link.id, link.name, link.address, link.state == ConnectionPool::State::ready,
                                link.last_attempt});
    return info;
}

Tail::Tail(Client::Impl& impl, const TailOptions& options)
    : impl_(&impl), id_(static_cast<uint64_t>(impl.session.open_tail(options))) {}
Tail::Tail(Tail&& other) noexcept : impl_(std::exchange(other.impl_, nullptr)), id_(other.id_) {}
Tail::~Tail() {
    if (impl_ == nullptr || impl_->use_check.is_inherited()) return;
    const auto scope = impl_->use_check.enter();
    impl_->session.close_tail(TailId{id_});
    impl_->pump();
}

size_t Tail::next(std::span<Record> out, Duration wait) {
    const auto scope = impl_->use_check.enter();
    TailStream& stream = impl_->session.tail(TailId{id_});
    size_t count = stream.next(out);
    if (count > 0 || stream.has_ended()) return count;
    impl_->pump_until(wait, [&] { return (count = stream.next(out)) > 0 || stream.has_ended(); });
    return count > 0 ? count : stream.next(out);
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
bool Tail::is_caught_up() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.tail(TailId{id_}).is_caught_up();
}
uint64_t Tail::commit_lsn() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.tail(TailId{id_}).commit_lsn();
}

}  // namespace raftd::client
