#include "client/client.h"

#include <algorithm>
#include <charconv>
#include <utility>

#include "client/client_parts.h"

namespace raftd::client {

void Client::Parts::pump() {
    if (now() > pumped + seconds(1)) runner->turn(session, Instant{});
    pumped = now();
    session.end_turn(pumped);
    while (runner->turn(session, Instant{})) {
    }
}

Client::Client(std::unique_ptr<Runner> runner, SessionOptions options)
    : parts_(std::make_unique<Parts>(std::move(runner), std::move(options))) {}
Client::~Client() {
    if (!parts_) return;
    // A forked child shares the sockets and the epoll instance with its parent, so it must not touch them.
    if (parts_->use.is_inherited()) {
        [[maybe_unused]] const Parts* leaked = parts_.release();
        return;
    }
    const auto scope = parts_->use.enter();
    parts_->session.say_farewell();
    parts_->runner->turn(parts_->session, Instant{});
}
Client::Client(Client&&) noexcept = default;
Client& Client::operator=(Client&& other) noexcept {
    Client replaced(std::move(other));
    std::swap(parts_, replaced.parts_);
    return *this;
}

namespace {

Batch batch_of(std::span<const std::string_view> records, Lsn expect) {
    std::vector<ByteView> views;
    views.reserve(records.size());
    for (std::string_view record : records) views.push_back(as_bytes(record));
    Batch batch = Batch::of(views);
    batch.expect = expect;
    return batch;
}

}  // namespace

Appended Client::append(std::span<const std::string_view> records, Lsn expect) {
    const auto scope = parts_->use.enter();
    std::optional<Appended> mine;
    uint64_t ticket = 0;
    auto collect = [&] {
        Appended one;
        while (!mine && parts_->session.take(one)) {
            if (one.ticket == ticket)
                mine = std::move(one);
            else
                parts_->finished.push_back(std::move(one));
        }
        return mine.has_value();
    };
    // A full window empties: each batch before has an end within the time-out.
    const Appender& appends = parts_->session.appends();
    while ((ticket = parts_->session.submit(batch_of(records, expect))) == 0)
        parts_->pump_until(seconds(1),
                           [&, before = appends.size()] { return collect() || appends.size() < before; });
    while (!mine) parts_->pump_until(seconds(1), collect);
    return std::move(*mine);
}

uint64_t Client::submit(std::span<const std::string_view> records, Lsn expect) {
    const auto scope = parts_->use.enter();
    return parts_->session.submit(batch_of(records, expect));
}

size_t Client::poll(std::span<Appended> out, Duration wait) {
    const auto scope = parts_->use.enter();
    size_t count = 0;
    auto collect = [&] {
        while (count < out.size() && !parts_->finished.empty()) {
            out[count++] = std::move(parts_->finished.front());
            parts_->finished.pop_front();
        }
        while (count < out.size() && parts_->session.take(out[count])) ++count;
        return count > 0 || (parts_->session.appends().empty() && wait != Duration{});
    };
    parts_->pump_until(wait, collect);
    collect();
    return count;
}

uint64_t Client::open_appends() const {
    const auto scope = parts_->use.enter();
    return parts_->session.appends().size() + parts_->finished.size();
}

Unresolved Client::unresolved() const {
    const auto scope = parts_->use.enter();
    return parts_->session.appends().unresolved();
}
bool Client::hopeless() const {
    const auto scope = parts_->use.enter();
    return parts_->session.links().hopeless().has_value();
}

void Client::cancel_unsent() {
    const auto scope = parts_->use.enter();
    parts_->session.cancel_unsent(error(Errc::unavailable, "given up before it was sent"));
}

Result<ProducerFacts> Client::open_producer(Duration wait) {
    const auto scope = parts_->use.enter();
    Session& session = parts_->session;
    const Producer& producer = session.appends().producer();
    session.want_producer();
    using State = Producer::State;
    auto ended = [&] { return producer.state() != State::none && producer.state() != State::opening; };
    parts_->pump_until(wait, [&] { return ended() || session.links().hopeless(); });
    if (producer.open()) return producer.facts();
    if (ended()) return *producer.why();
    if (auto hopeless = session.links().hopeless()) return *hopeless;
    if (!session.links().any_ready()) return session.links().failure(Errc::unreachable);
    // Not final, whatever it is: the producer is still being opened, and doing that twice is harmless.
    const auto& trouble = producer.trouble();
    return trouble ? wrap_error(*trouble, Errc::unavailable, trouble->what, trouble->hint)
                   : error(Errc::unavailable, "no leader answered");
}

Result<std::vector<BatchFacts>> Client::last_batches(const std::function<bool()>& give_up) {
    const ProducerFacts mine = [&] {
        const auto scope = parts_->use.enter();
        return parts_->session.appends().producer().facts();
    }();
    TRY(answer,
        parts_->ask(query_producer_request({}, mine.id, mine.last, proto::kProducerInFlightMax), give_up));
    std::vector<BatchFacts> batches;
    if (answer.sequence) batches.push_back(*answer.sequence);
    batches.insert(batches.end(), answer.before.begin(), answer.before.end());
    return batches;
}

namespace {

/// An id in digits; 0: it isn't one.
uint64_t id_of(std::string_view text) {
    uint64_t id = 0;
    auto [end, failed] = std::from_chars(text.data(), text.data() + text.size(), id);
    return failed == std::errc() && end == text.data() + text.size() ? id : 0;
}

}  // namespace

Result<Resolution> Client::resolve(const Appended& unknown, const std::function<bool()>& give_up) {
    if (unknown.outcome != Outcome::unknown || unknown.producer == 0)
        return error(Errc::bad_input, "only an unknown append that was sent by a producer can be resolved");
    const Appender::Doubt* doubt = [&] {
        const auto scope = parts_->use.enter();
        return parts_->session.appends().doubt(unknown.ticket);
    }();
    if (doubt == nullptr) return resolve(std::to_string(unknown.producer), unknown.sequence, give_up);
    TRY(answer, parts_->ask(query_producer_request({}, unknown.producer, unknown.sequence), give_up));
    const auto only = [&](Resolution::Fate fate) { return Resolution{fate, {}, 0, answer.producer}; };
    const bool other_bytes = answer.sequence && answer.sequence->body_checksum != doubt->body_checksum;
    if (doubt->landed == false || other_bytes) return only(Resolution::Fate::never);
    if (answer.sequence) return judge(answer, unknown.sequence);
    if (doubt->landed == true) return only(Resolution::Fate::committed);
    // If the number is taken, it may have been by another process, and nothing is left to compare.
    const Resolution found = judge(answer, unknown.sequence);
    return found.fate == Resolution::Fate::committed ? only(Resolution::Fate::gone) : found;
}

Result<Resolution> Client::resolve(std::string_view producer, uint64_t sequence,
                                   const std::function<bool()>& give_up) {
    auto ask = [&](std::string request) { return parts_->ask(std::move(request), give_up); };
    const std::string name(producer);
    const uint64_t id = id_of(producer);
    TRY(answer, ask(query_producer_request(id == 0 ? name : "", id, sequence)));
    if (answer.producer.id == 0 && id != 0) {
        TRY(named, ask(query_producer_request(name, 0, 0)));
        if (named.producer.id != 0)
            return error(Errc::bad_input,
                         "no producer has the id " + name + "; the one with that name has the id " +
                             std::to_string(named.producer.id),
                         "raftctl append --resolve " + std::to_string(named.producer.id) + ":" +
                             std::to_string(sequence));
    } else if (answer.producer.id == 0 && answer.producer.records == 0 && !answer.producer.unsure) {
        return error(Errc::not_found, "there was never a producer " + name + " that appended anything");
    }
    Resolution found = judge(answer, sequence);
    // A named one may be in use by another process, which a mere question must not fence.
    if (found.fate != Resolution::Fate::open || !found.producer.name.empty()) return found;
    TRY(opened, ask(open_producer_request({}, found.producer.id, 0)));
    if (sequence > opened.producer.last) {
        found = judge(opened, sequence);
        found.fate = Resolution::Fate::never;
        return found;
    }
    TRY(landed, ask(query_producer_request({}, found.producer.id, sequence)));
    return judge(landed, sequence);
}

int Client::wait_fd() {
    const auto scope = parts_->use.enter();
    return parts_->runner->wait_fd();
}

Instant Client::now() const { return parts_->now(); }
int64_t Client::wall_ms() const { return parts_->runner->clock().wall_ms(); }

Tail Client::tail(const TailOptions& options) {
    const auto scope = parts_->use.enter();
    return {*parts_, options};
}

Result<void> Client::connect(Duration wait) {
    const auto scope = parts_->use.enter();
    parts_->session.want_member(true);
    const Links& links = parts_->session.links();
    parts_->pump_until(wait, [&] { return links.any_ready() || links.hopeless(); });
    parts_->session.want_member(false);
    if (links.any_ready()) return {};
    if (auto why = links.hopeless()) return *why;
    return links.failure(Errc::unreachable);
}

bool Client::connect_leader(Duration wait) {
    const auto scope = parts_->use.enter();
    parts_->session.want_member(true, true);
    const Links& links = parts_->session.links();
    auto there = [&links] {
        return std::any_of(links.all().begin(), links.all().end(), [&links](const Links::Link& link) {
            return link.id == links.leader() && link.state == Links::State::ready;
        });
    };
    parts_->pump_until(wait, [&] { return there() || links.leader() == NodeId{}; });
    parts_->session.want_member(false);
    return there();
}

ClusterView Client::cluster() const {
    const auto scope = parts_->use.enter();
    const Links& links = parts_->session.links();
    ClusterView view;
    view.id = links.cluster();
    view.name = links.cluster_name();
    view.leader = links.leader();
    view.limits = links.limits();
    for (const Links::Link& link : links.all())
        view.members.push_back(
            {link.id, link.name, link.address, link.state == Links::State::ready, link.result});
    return view;
}

Tail::Tail(Client::Parts& parts, const TailOptions& options)
    : parts_(&parts), id_(static_cast<uint64_t>(parts.session.open_tail(options))) {}
Tail::Tail(Tail&& other) noexcept : parts_(std::exchange(other.parts_, nullptr)), id_(other.id_) {}
Tail::~Tail() {
    if (parts_ == nullptr || parts_->use.is_inherited()) return;
    const auto scope = parts_->use.enter();
    parts_->session.close_tail(TailId{id_});
    parts_->pump();
}

size_t Tail::next(std::span<Record> out, Duration wait) {
    const auto scope = parts_->use.enter();
    TailStream& stream = parts_->session.tail(TailId{id_});
    size_t count = stream.next(out);
    if (count > 0 || stream.ended()) return count;
    parts_->pump_until(wait, [&] { return (count = stream.next(out)) > 0 || stream.ended(); });
    return count > 0 ? count : stream.next(out);
}

bool Tail::ended() const {
    const auto scope = parts_->use.enter();
    return parts_->session.tail(TailId{id_}).ended();
}
std::optional<Error> Tail::failure() const {
    const auto scope = parts_->use.enter();
    return parts_->session.tail(TailId{id_}).failure();
}
Lsn Tail::nearest() const {
    const auto scope = parts_->use.enter();
    return parts_->session.tail(TailId{id_}).nearest();
}
bool Tail::caught_up() const {
    const auto scope = parts_->use.enter();
    return parts_->session.tail(TailId{id_}).caught_up();
}
uint64_t Tail::commit_lsn() const {
    const auto scope = parts_->use.enter();
    return parts_->session.tail(TailId{id_}).commit_lsn();
}

}  // namespace raftd::client
