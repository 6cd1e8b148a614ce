#include "daemon/clients/producers.h"

#include <algorithm>

#include "proto/control.pb.h"

namespace raftd::daemon {

Producers::Producers(Context& context, Replica& replica, const State& state, Clients& clients,
                     PendingRequests& pending)
    : Part(context),
      LogListener(context),
      context_(context),
      replica_(replica),
      state_(state),
      clients_(clients),
      pending_(pending),
      table_(state) {}

bool Producers::caught_up() {
    const raft::Core& core = replica_.core();
    if (core.role() != raft::Role::leader) return false;
    if (term_ != core.term()) {
        table_.reset();
        term_ = core.term();
        openers_.clear();
        opened_.clear();
    }
    if (state_.applied() > table_.upto()) table_.applied(state_.applied());
    const LogBuffer& buffer = replica_.buffer();
    std::vector<Slice> entry;
    // What the buffer no longer has is committed, and will be applied in a moment.
    while (table_.upto() < buffer.last() && buffer.holds(table_.upto() + 1)) {
        Index next = table_.upto() + 1;
        EntryHeader header = buffer.header(next);
        if (header.kind != EntryKind::command) {
            table_.push(header, {});
            continue;
        }
        entry.clear();
        buffer.slices(next, next, entry);
        table_.push(header, entry.front().view().subspan(kEntryHeaderBytes));
    }
    return table_.upto() == buffer.last();
}

/// Whether a change can be looked at; answers it if not.
bool Producers::ready(const Requester& from) {
    if (caught_up()) return true;
    refuse(from, Errc::unavailable, context_.dir.identity.name + " takes no requests for the moment");
    return false;
}

void Producers::open(const Requester& from, const pb::Request& request) {
    const pb::OpenProducer& wanted = request.open_producer();
    if (!ready(from)) return;
    if (wanted.name().size() > kProducerNameBytesMax)
        return refuse(from, Errc::bad_input,
                      "a producer's name has at most " + std::to_string(kProducerNameBytesMax) + " bytes");
    if (wanted.id() == 0 && wanted.epoch() != 0)
        return refuse(from, Errc::bad_input, "an epoch goes with the producer's id");
    if (wanted.epoch() != 0) {
        // Sequence 0 is never fresh: this asks for the epoch alone.
        auto what = table_.look_up(wanted.id(), wanted.epoch(), 0, 0).what;
        if (what == Verdict::What::fenced || what == Verdict::What::expired)
            return pending_.read(from,
                                 [this, wanted](const Requester& to, Index) { tell_epoch(to, wanted); });
    }
    const bool is_by_name = wanted.id() == 0 && !wanted.name().empty();
    if (is_by_name && !pending_.admit_change(from, request, "producer " + wanted.name())) return;
    pb::Command command = command_of(request);
    const ClientConn& conn = *clients_.find(from.conn);
    std::string client =
        conn.certified ? conn.certified->name : "#" + std::to_string(static_cast<uint64_t>(conn.id));
    // Each caller of a gateway has its own quota. Without TLS, a gateway cannot be told from other clients.
    constexpr size_t kCallerBytesMax = 64;
    if (!request.caller().empty() && (!conn.certified || conn.certified->is_gateway))
        client += "/" + request.caller().substr(0, kCallerBytesMax);
    const bool adds_one = table_.adds_one(wanted);
    if (adds_one) {
        if (!wanted.name().empty()) command.set_last_sequence(table_.last_of_former(wanted.name()));
        // A producer that is idle by this time is idle by the entry's own time, which is no earlier.
        if (!make_room(client, command, context_.log_time(replica_.buffer().end().timestamp_ms))) {
            refused_at_ = context_.now;
            return refuse(from, Errc::unavailable,
                          "all " + std::to_string(state_.limits().producers_max) + " producers are in use");
        }
    }
    const auto placed = propose(from, command);
    if (!placed || !adds_one) return;
    openers_.emplace(placed->index, client);
    ++opened_[client];
}

/// When the table is full, names the producers to forget; false when none may be. They must be idle by the
/// log's time, which is equal everywhere and can't jump with one clock (H9). If none is idle, a client with
/// many gives one up.
bool Producers::make_room(const std::string& client, pb::Command& command, LogTime time) {
    uint64_t limit = state_.limits().producers_max;
    if (table_.producers() < limit) return true;
    size_t needed = table_.producers() - limit + 1;
    const uint64_t now_ms = raw(time);  // of the entry itself: time goes on while nobody appends
    if (const uint64_t own = needed == 1 ? of_his_many(client, now_ms) : 0; own != 0) {
        command.add_forget(own);
        return true;
    }
    // One look at all producers serves many openings, and as many refusals as come before another may be
    // idle.
    const auto named = [&] { return static_cast<size_t>(command.forget_size()); };
    for (bool looked = false; named() < needed; idle_.pop_back()) {
        if (idle_.empty() && (looked || now_ms < idle_from_ms_)) break;
        if (idle_.empty()) {
            idle_ = state_.idle(now_ms, kIdleAtOnce);
            std::reverse(idle_.begin(), idle_.end());
            looked = true;
        }
        if (idle_.empty()) {
            idle_from_ms_ = state_.idle_from_ms();
            break;
        }
        const Producer* producer = state_.find(idle_.back());
        const bool idle =
            producer != nullptr && producer->used_ms + state_.limits().producer_idle_ms <= now_ms;
        if (idle && !table_.in_tail(producer->id)) command.add_forget(producer->id);
    }
    if (named() == 0 && needed == 1)
        if (uint64_t id = of_the_greediest(client)) command.add_forget(id);
    return named() == needed && needed <= kForgottenAtOnceMax;
}

/// An idle one of this client, if it has more than a tenth of all; 0: there is none.
uint64_t Producers::of_his_many(const std::string& client, uint64_t now_ms) const {
    const auto own = opened_.find(client);
    if (own == opened_.end() ||
        own->second <= std::max(state_.limits().producers_max / 10, kProducerShareMin))
        return 0;
    for (const auto& [id, opener] : openers_) {
        const Producer* producer = opener == client && !table_.in_tail(id) ? state_.find(id) : nullptr;
        if (producer != nullptr && producer->used_ms + state_.limits().producer_idle_ms <= now_ms) return id;
    }
    return 0;
}

/// The longest unused producer of the client that registered the most, if those are more than a tenth of all
/// and more than this client has; 0: there is none.
uint64_t Producers::of_the_greediest(const std::string& client) const {
    auto most = std::max_element(opened_.begin(), opened_.end(),
                                 [](const auto& a, const auto& b) { return a.second < b.second; });
    auto own = opened_.find(client);
    const uint64_t share = std::max(state_.limits().producers_max / 10, kProducerShareMin);
    if (most == opened_.end() || most->second <= std::max(share, own == opened_.end() ? 0 : own->second))
        return 0;
    const Producer* found = nullptr;
    for (const auto& [id, opener] : openers_) {
        const Producer* producer = opener == most->first && !table_.in_tail(id) ? state_.find(id) : nullptr;
        if (producer != nullptr && (found == nullptr || producer->used_ms < found->used_ms)) found = producer;
    }
    return found == nullptr ? 0 : found->id;
}

void Producers::close(const Requester& from, const pb::Request& request) {
    const pb::CloseProducer& wanted = request.close_producer();
    if (!ready(from)) return;
    if (wanted.id() == 0 || wanted.epoch() == 0)
        return refuse(from, Errc::bad_input, "a producer to be closed is named by id and epoch");
    propose(from, command_of(request));
}

std::optional<EntryHeader> Producers::propose(const Requester& from, const pb::Command& command) {
    return pending_.propose(from, command,
                            [this](const Requester& to, const Effects& effects) { tell_done(to, effects); });
}

void Producers::query(const Requester& from, const pb::Request& request) {
    pending_.read(from, [this, asked = request.query_producer()](const Requester& to, Index) {
        tell_sequence(to, asked);
    });
}

void Producers::gone(uint64_t id) {
    auto opener = openers_.find(id);
    if (opener == openers_.end()) return;
    auto count = opened_.find(opener->second);
    if (--count->second == 0) opened_.erase(count);
    openers_.erase(opener);
}

void Producers::add_alarms(std::vector<std::string>& alarms) const {
    if (refused_at_ != Instant{INT64_MIN} && context_.now < refused_at_ + kShortFor)
        alarms.push_back(format_alarm(AlarmKind::producers_full));
}

void Producers::applied(const EntryHeader& header, const Effects& effects) {
    for (uint64_t id : effects.expired) gone(id);
    if (effects.producer == Effects::Producer::closed) gone(effects.producer_id);
    if (effects.producer == Effects::Producer::full) gone(header.index);
    if (term_ == replica_.core().term()) table_.applied(Index{header.index});
}

void Producers::lost_leadership(Index) {
    if (replica_.core().role() != raft::Role::leader) term_ = Term{};
}

void Producers::tell_done(const Requester& to, const Effects& effects) const {
    if (effects.producer == Effects::Producer::full)
        return refuse(to, Errc::unavailable, "all producers are in use");
    if (effects.producer == Effects::Producer::unknown)
        return refuse(to, Errc::not_found, "there is no such producer");
    pb::Answer said;
    pb::ProducerAnswer& facts = *said.mutable_producer();
    if (effects.producer == Effects::Producer::opened) fill(facts, *state_.find(effects.producer_id));
    answer(clients_, to, said);
}

/// Answers a client that wanted to open it with an epoch that is no longer its own.
void Producers::tell_epoch(const Requester& to, const pb::OpenProducer& wanted) const {
    const Producer* producer = state_.find(wanted.id());
    if (producer == nullptr) return refuse(to, Errc::not_found, "there is no such producer");
    if (producer->epoch == wanted.epoch())
        return refuse(to, Errc::unavailable, "the producer is being opened by somebody else");
    pb::Answer said;
    fill(*said.mutable_producer(), *producer);
    said.mutable_producer()->set_fenced(true);
    answer(clients_, to, said);
}

void Producers::tell_sequence(const Requester& to, const pb::QueryProducer& asked) const {
    const Producer* producer =
        asked.id() != 0 ? state_.find(asked.id()) : state_.find(std::string_view(asked.name()));
    pb::Answer said;
    pb::ProducerAnswer& facts = *said.mutable_producer();
    if (producer != nullptr)
        fill(facts, *producer);
    else if (asked.id() == 0)
        fill_former(facts, asked.name());
    const uint64_t sequence = asked.sequence();
    const Answer* known = producer == nullptr || sequence == 0 ? nullptr : producer->answer(sequence);
    if (known != nullptr) fill(*facts.mutable_sequence(), *known);
    for (uint64_t i = 1; known != nullptr && i <= asked.before() && i < sequence; ++i) {
        known = producer->answer(sequence - i);
        if (known != nullptr) fill(*facts.add_before(), *known);
    }
    answer(clients_, to, said);
}

void Producers::fill(pb::SequenceAnswer& into, const Answer& answer) {
    into.set_index(answer.index);
    into.set_lsn_first(answer.lsn_first);
    into.set_record_count(answer.record_count);
    into.set_term(answer.term);
    into.set_timestamp_ms(answer.timestamp_ms);
    into.set_body_checksum(answer.body_checksum);
}

void Producers::fill_former(pb::ProducerAnswer& into, const std::string& name) const {
    const FormerName* former = state_.former_names().find(name);
    into.set_name(name);
    into.set_unsure(former == nullptr && state_.former_names().incomplete());
    if (former == nullptr) return;
    into.set_last_sequence(former->last);
    into.set_records(former->records);
}

void Producers::fill(pb::ProducerAnswer& into, const Producer& producer) const {
    into.set_id(producer.id);
    into.set_epoch(producer.epoch);
    into.set_last_sequence(producer.last);
    into.set_records(producer.records);
    into.set_name(producer.name);
    into.set_opened_index(producer.opened_index);
    into.set_unsure(producer.unsure && producer.records == 0);
}

void Producers::refuse(const Requester& to, Errc code, const std::string& what) const {
    // While this member leads on, no other one would say anything else.
    const bool stays = !context_.stopping && replica_.core().accepting();
    daemon::refuse(clients_, to, error(code, what), stays ? context_.dir.identity.id : NodeId{});
}

}  // namespace raftd::daemon
