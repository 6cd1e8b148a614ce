#include "daemon/requests/producer_service.h"

#include <algorithm>

#include "base/check.h"
#include "base/features.h"
#include "base/format.h"
#include "base/sha256.h"
#include "proto/gateways.h"

namespace raftd::daemon {
namespace {

/// Returns true if `conn` may use the producers that are reserved for gateways. Without TLS, a gateway cannot be told
/// from other clients.
bool is_gateway_or_admin(const ClientConn& conn) { return may_act_as_gateway(conn) || conn.can_administer(); }

/// Returns the name under which the state stores the producer that `caller` calls `name`. The state identifies an
/// evicted producer by a checksum of that name. The digest keeps a limited client from choosing a name that has the
/// checksum of another client's name.
std::string stored_name_of(const Principal& caller, const std::string& name) {
    if (owner_of(caller) == 0 || name.empty()) return name;
    const std::string digest = to_hex(sha256_of(as_bytes(caller.name + "/" + name)));
    return fmt::format("{}{:.16}/{}", state::kOwnedProducerPrefix, digest, name);
}

bool has_access(const ClientConn& conn, const Principal& caller, const ProducerTable::Access& access) {
    if (access.is_gateway_only && !is_gateway_or_admin(conn)) return false;
    return !caller.permissions.is_limited() || access.owner == owner_of(caller);
}

Error foreign_producer_error(const Principal& caller, uint64_t producer) {
    if (caller.permissions.is_limited())
        return error(Errc::denied, fmt::format("producer {} belongs to another client", producer));
    return error(Errc::denied, fmt::format("producer {} belongs to a gateway's client", producer),
                 "send the request through a gateway, or use a certificate with the admin permission");
}

void fill_result(pb::SequenceInfo& out, const state::BatchResult& result) {
    out.set_lsn_first(result.lsn_first);
    out.set_record_count(result.record_count);
    out.set_term(result.term);
    out.set_timestamp_ms(result.timestamp_ms);
    out.set_body_checksum(result.body_checksum);
    out.set_position(raw(result.position));
}

/// Adds the results of up to `count` batches that end with batch `last`, as far as they are still retained.
void add_results(pb::ProducerResponse& out, const state::Producer& producer, uint64_t last, uint32_t count) {
    for (uint32_t back = 0; back < count && producer.result_of(last - back) != nullptr; ++back)
        fill_result(*out.add_before(), *producer.result_of(last - back));
}

/// A name that may have been forgotten counts as new once it has records. Otherwise it could never resume again.
void fill_count(pb::ProducerResponse& out, uint64_t records, bool may_be_forgotten) {
    out.set_records(records % state::kLostCount);
    out.set_uncertain(records >= state::kLostCount || (may_be_forgotten && records == 0));
}

}  // namespace

ProducerService::ProducerService(Context& context, Replica& replica, const state::State& state, const AgeClock& ages,
                                 Clients& clients, PendingRequests& pending)
    : Component(context),
      LogListener(context),
      replica_(replica),
      state_(state),
      ages_(ages),
      clients_(clients),
      pending_(pending),
      table_(state) {}

void ProducerService::on_proposed(const EntryHeader& header) {
    if (Index{header.index} == table_.last_index() + 1) return table_.push(header, {});
    const bool is_complete = catch_up();  // a note about the clocks, or batches of the same append, came first
    CHECK(is_complete);
}

bool ProducerService::catch_up() {
    const raft::Core& core = replica_.core();
    if (core.role() != raft::Role::leader) return false;

    // The log may have changed while another member led, so a new term starts again from the applied state.
    if (term_ != core.term()) {
        table_.reset();
        term_ = core.term();
        owners_.clear();
        owned_counts_.clear();
        owner_scans_ = {};
    }
    if (state_.applied() > table_.last_index()) table_.on_applied(state_.applied());

    const LogBuffer& buffer = replica_.buffer();
    std::vector<Slice> entry;
    // Add the entries that the table lacks. If one has left the buffer, the table stays incomplete for now. Such an
    // entry is committed and will be applied shortly.
    while (table_.last_index() < buffer.last() && buffer.contains(table_.last_index() + 1)) {
        Index next = table_.last_index() + 1;
        EntryHeader header = buffer.header(next);
        if (header.kind != EntryKind::command) {
            table_.push(header, {});
            continue;
        }

        // Only a command needs its body.
        entry.clear();
        buffer.slices(next, next, entry);
        table_.push(header, entry.front().view().subspan(kEntryHeaderBytes));
    }

    return table_.last_index() == buffer.last();
}

bool ProducerService::may_use(const ClientConn& conn, const Principal& caller, uint64_t producer) const {
    const std::optional<ProducerTable::Access> access = table_.access_to(producer);
    return !access || has_access(conn, caller, *access);
}

/// Returns true if the projected table is up to date and the client may use `producer`. Otherwise refuses the request
/// and returns false.
bool ProducerService::check_ready(const Requester& from, uint64_t producer) {
    if (!catch_up()) {
        refuse(from, Errc::unavailable, context_.dir.identity.name + " is temporarily not accepting requests");
        return false;
    }
    if (may_use(*clients_.find(from.conn), *from.caller, producer)) return true;
    send_error(clients_, from, foreign_producer_error(*from.caller, producer));
    return false;
}

Result<void> ProducerService::check_name(const Requester& from, const pb::OpenProducer& params) const {
    const ClientConn& conn = *clients_.find(from.conn);
    const bool is_limited = from.permissions().is_limited();
    const std::string& name = params.name();

    if (name.size() > state::kProducerNameBytesMax)
        return error(Errc::bad_input,
                     fmt::format("a producer name must be at most {} bytes long", state::kProducerNameBytesMax));
    if (!is_limited && name.starts_with(state::kOwnedProducerPrefix))
        return error(Errc::bad_input,
                     fmt::format("producer names that start with {} are reserved", state::kOwnedProducerPrefix));

    if (params.is_proxied()) {
        if (!is_gateway_or_admin(conn)) return error(Errc::denied, "only a gateway may open a proxied producer");
        if (name.empty() || params.id() != 0) return error(Errc::bad_input, "a proxied producer is opened by name");
        return {};
    }

    if (name.starts_with(kKafkaProducerPrefix))
        return error(Errc::bad_input, "this producer name is reserved for Kafka clients");
    return {};
}

void ProducerService::handle_open(const Requester& from, const pb::Request& request) {
    const pb::OpenProducer& params = request.open_producer();
    if (!check_ready(from, params.id())) return;

    const ClientConn& conn = *clients_.find(from.conn);
    if (auto valid = check_name(from, params); !valid) return send_error(clients_, from, valid.error());
    if (params.is_proxied()) return open_proxied(from, request);

    if (params.id() == 0 && params.epoch() != 0)
        return refuse(from, Errc::bad_input, "an epoch requires a producer ID");
    // A greater number could become the holder of a later client.
    if (params.holder() > params.epoch())
        return refuse(from, Errc::bad_input, "the holder must be the one that was returned with the epoch");

    // A request with an outdated epoch changes nothing. This leader may have been deposed, so only a linearizable read
    // can establish that the client is fenced.
    if (params.epoch() != 0) {
        // Sequence 0 is never valid, so this lookup checks only the epoch.
        auto kind = table_.look_up(params.id(), params.epoch(), 0, 0).kind;
        if (kind == DedupResult::Kind::fenced || kind == DedupResult::Kind::expired)
            return pending_.read(from, [this, params](const Requester& to, Index) { send_fenced(to, params); });
    }

    pb::Command command = state::command_of(request);
    pb::OpenProducer& stored = *command.mutable_request()->mutable_open_producer();
    stored.clear_initial_records();
    stored.set_name(stored_name_of(*from.caller, params.name()));
    if (!check_removal_applied(from, stored)) return;

    // Opening a name fences its current user, so a delayed request must not do that again.
    const bool is_by_name = params.id() == 0 && !params.name().empty();
    if (is_by_name && !pending_.check_precondition(from, request, "producer " + stored.name())) return;

    // Quotas apply to a client's name, or without TLS to its connection.
    std::string client = conn.principal ? conn.principal->name : fmt::format("#{}", static_cast<uint64_t>(conn.id));
    // Each caller of a gateway has its own quota.
    if (from.caller != conn.caller) client += "/" + from.caller->name.substr(0, proto::kCallerNameBytesMax);

    // A new producer needs a slot. If its name was evicted, it continues that name's sequence numbers.
    const bool is_new = table_.would_register(stored);
    if (is_new) {
        if (!params.name().empty()) command.set_last_sequence(table_.evicted_last_sequence(stored.name()));
        // An unnamed producer of a gateway is reserved for gateways, because a native client could only have guessed
        // its ID. A name may be shared with native clients on purpose.
        command.set_is_gateway_only(params.name().empty() && conn.principal && conn.principal->is_gateway);
        if (!plan_replacement(*from.caller, false, command) && !plan_evictions(client, command)) {
            refused_at_ = context_.now;
            return refuse(from, Errc::unavailable,
                          fmt::format("all {} producer slots are in use", state_.limits().producers_max));
        }
    }

    const auto entry = propose(from, command);
    if (!entry || !is_new) return;
    owners_.emplace(entry->index, client);
    ++owned_counts_[client];
}

/// Opens a proxied producer. If all slots are in use, evicts the producer that has been idle longest. An active
/// producer is never evicted, because its retries could then be stored twice.
void ProducerService::open_proxied(const Requester& from, const pb::Request& request) {
    const pb::OpenProducer& params = request.open_producer();
    const bool is_new = table_.would_register(params);
    // A gateway that sends no record count only wants to reopen an existing producer.
    if (is_new && !params.has_initial_records()) return refuse(from, Errc::not_found, "no such producer");
    if (!check_removal_applied(from, params)) return;
    if (!pending_.check_precondition(from, request, "proxied producer " + params.name())) return;

    pb::Command command = state::command_of(request);
    command.set_is_gateway_only(true);
    const bool needs_slot = is_new && !plan_replacement(*from.caller, true, command);
    if (needs_slot && table_.producer_count(true) >= state_.producers().count_max(true)) {
        const uint64_t victim =
            state_.producers().find_idle_proxied(ages_.idle_limit(state_.limits().proxied_idle_ms),
                                                 [this](uint64_t id) { return !table_.has_unapplied_entry(id); });
        // The error is a conflict, because a client would retry `unavailable` until its timeout, and the wait can be
        // much longer.
        if (victim == 0)
            return refuse(
                from, Errc::conflict,
                fmt::format("all {} slots for Kafka producers are in use", state_.producers().count_max(true)));
        command.add_evict(victim);
    }

    propose(from, command);
}

/// Returns true unless a limited client opens a name whose producer an unapplied entry removes, in which case the
/// request is refused. TableShares would not see that such a request adds a producer.
bool ProducerService::check_removal_applied(const Requester& from, const pb::OpenProducer& stored) {
    const bool is_being_removed =
        table_.would_register(stored) && state_.producers().find(stored.name(), stored.is_proxied()) != nullptr;
    if (!is_being_removed || !from.permissions().is_limited()) return true;
    send_error(clients_, from, not_applied_error(), context_.dir.identity.id);
    return false;
}

/// Returns false if `caller` has room in its share for a new producer. Otherwise the caller must not evict the
/// producers of others, and this function adds one of its own idle producers to `command`. If there is none,
/// TableShares will refuse the command.
bool ProducerService::plan_replacement(const Principal& caller, bool is_proxied, pb::Command& command) {
    using state::SharedTable;
    if (!pending_.shares().is_used_up(caller, is_proxied ? SharedTable::kafka_producers : SharedTable::producers))
        return false;
    const state::StateLimits& limits = state_.limits();
    const state::IdleLimit idle = ages_.idle_limit(is_proxied ? limits.proxied_idle_ms : limits.producer_idle_ms);

    // A scan visits all producers, so its result is reused, and an owner gets at most one scan per interval.
    OwnerScan& scan = owner_scans_[is_proxied][owner_of(caller)];
    if (scan.idle.empty() && context_.now >= scan.at + kOwnerScanInterval)
        scan = {context_.now, state_.producers().find_idle_of(owner_of(caller), is_proxied, idle)};

    // The victim stays in the list, because the request may still be refused for another reason.
    while (!scan.idle.empty() && !is_evictable(scan.idle.back(), idle)) scan.idle.pop_back();
    if (!scan.idle.empty()) command.add_evict(scan.idle.back());
    return true;
}

/// Returns true if the producer `id` exists, is idle and has no unapplied entry.
bool ProducerService::is_evictable(uint64_t id, const state::IdleLimit& idle) const {
    const state::Producer* producer = state_.producers().find(id);
    return producer != nullptr && idle.covers(*producer) && !table_.has_unapplied_entry(id);
}

/// If the producer table is full, adds the producers to evict to `command`. Returns false if too few can be
/// evicted. If no producer is idle, a client that is over its quota loses a producer.
bool ProducerService::plan_evictions(const std::string& client, pb::Command& command) {
    uint64_t limit = state_.limits().producers_max;
    if (table_.producer_count() < limit) return true;
    size_t needed = table_.producer_count() - limit + 1;
    const state::IdleLimit idle = ages_.idle_limit(state_.limits().producer_idle_ms);

    // A client that is over its quota gives up one of its own idle producers first.
    if (const uint64_t own = needed == 1 ? pick_own_victim(client, idle) : 0; own != 0) {
        command.add_evict(own);
        return true;
    }

    // Otherwise evict the producers that have been idle longest. Scanning all producers is expensive, so the result is
    // cached: either a list of idle producers, or a limit that covers none.
    const auto evictions = [&] { return static_cast<size_t>(command.evict_size()); };
    const bool may_find_idle = idle.before > none_idle_.before || idle.upto > none_idle_.upto;
    for (bool scanned = false; evictions() < needed; idle_.pop_back()) {
        if (idle_.empty() && (scanned || !may_find_idle)) break;
        if (idle_.empty()) {
            idle_ = state_.producers().find_idle(idle, kIdleScanCount);
            std::reverse(idle_.begin(), idle_.end());
            scanned = true;
        }
        if (idle_.empty()) {
            none_idle_ = {state_.producers().earliest_use(), idle.upto};
            break;
        }
        if (is_evictable(idle_.back(), idle)) command.add_evict(idle_.back());
    }

    // As a last resort, take an active producer from the client that has the most.
    if (evictions() == 0 && needed == 1)
        if (uint64_t id = pick_over_quota_victim(client)) command.add_evict(id);
    return evictions() == needed && needed <= state::kEvictionsPerCommandMax;
}

/// Returns the id of an idle producer of `client` if the client is over its quota (a tenth of the table), and
/// 0 otherwise.
uint64_t ProducerService::pick_own_victim(const std::string& client, const state::IdleLimit& idle) const {
    const auto own = owned_counts_.find(client);
    if (own == owned_counts_.end() ||
        own->second <= std::max(state_.limits().producers_max / 10, state::kProducerQuotaMin))
        return 0;
    for (const auto& [id, owner] : owners_)
        if (owner == client && is_evictable(id, idle)) return id;
    return 0;
}

/// Returns the id of the least recently used producer of the client that has the most producers. Returns 0
/// unless that client is over its quota and has more producers than `client`.
uint64_t ProducerService::pick_over_quota_victim(const std::string& client) const {
    auto largest = std::max_element(owned_counts_.begin(), owned_counts_.end(),
                                    [](const auto& a, const auto& b) { return a.second < b.second; });
    auto own = owned_counts_.find(client);
    const uint64_t quota = std::max(state_.limits().producers_max / 10, state::kProducerQuotaMin);
    if (largest == owned_counts_.end() ||
        largest->second <= std::max(quota, own == owned_counts_.end() ? 0 : own->second))
        return 0;

    const state::Producer* victim = nullptr;
    for (const auto& [id, owner] : owners_) {
        const state::Producer* producer =
            owner == largest->first && !table_.has_unapplied_entry(id) ? state_.producers().find(id) : nullptr;
        if (producer != nullptr && (victim == nullptr || producer->last_used_index() < victim->last_used_index()))
            victim = producer;
    }
    return victim == nullptr ? 0 : victim->id;
}

void ProducerService::handle_close(const Requester& from, const pb::Request& request) {
    const pb::CloseProducer& params = request.close_producer();
    if (!check_ready(from, params.id())) return;
    if (params.id() == 0 || params.epoch() == 0)
        return refuse(from, Errc::bad_input, "closing a producer requires its ID and epoch");
    propose(from, state::command_of(request));
}

std::optional<EntryHeader> ProducerService::propose(const Requester& from, const pb::Command& command) {
    const uint32_t epoch = command.request().open_producer().epoch();
    return pending_.propose(from, command, [this, epoch](const Requester& to, const state::ApplyResult& effects) {
        send_result(to, effects, epoch);
    });
}

void ProducerService::handle_query(const Requester& from, const pb::Request& request) {
    // The epochs of a name start at 1 again after an eviction.
    if (request.query_producer().id() == 0 && request.query_producer().epoch() != 0)
        return refuse(from, Errc::bad_input, "an epoch requires a producer ID");
    pending_.read(from,
                  [this, query = request.query_producer()](const Requester& to, Index) { send_sequence(to, query); });
}

void ProducerService::forget_owner(uint64_t id) {
    auto owner = owners_.find(id);
    if (owner == owners_.end()) return;
    auto count = owned_counts_.find(owner->second);
    --count->second;
    if (count->second == 0) owned_counts_.erase(count);
    owners_.erase(owner);
}

void ProducerService::add_alarms(std::vector<std::string>& alarms) const {
    if (refused_at_ != kDistantPast && context_.now < refused_at_ + kAlarmDuration)
        alarms.push_back(format_alarm(AlarmKind::producers_full));
}

void ProducerService::on_applied(const EntryHeader& header, const state::ApplyResult& effects) {
    for (uint64_t id : effects.producer.evicted) forget_owner(id);
    if (effects.producer.change == state::ProducerChange::closed) forget_owner(effects.producer.id);
    if (effects.producer.change == state::ProducerChange::full) forget_owner(header.index);
    if (term_ == replica_.core().term()) table_.on_applied(Index{header.index});
}

void ProducerService::on_leadership_lost(Index) {
    if (replica_.core().role() != raft::Role::leader) term_ = Term{};
}

void ProducerService::send_result(const Requester& to, const state::ApplyResult& effects, uint32_t asked_epoch) const {
    if (effects.producer.change == state::ProducerChange::full)
        return refuse(to, Errc::unavailable, "all producer slots are in use");
    if (effects.producer.change == state::ProducerChange::unknown)
        return refuse(to, Errc::not_found, "no such producer");

    pb::Response response;
    pb::ProducerResponse& info = *response.mutable_producer();
    if (effects.producer.change == state::ProducerChange::opened)
        fill(info, *state_.producers().find(effects.producer.id), asked_epoch);
    send_response(clients_, to, response);
}

/// Responds to a request to open a producer with a stale epoch.
void ProducerService::send_fenced(const Requester& to, const pb::OpenProducer& params) const {
    const state::Producer* producer = state_.producers().find(params.id());
    // Check the access again, because the ID may have been unknown when the request was authorized.
    if (producer == nullptr ||
        !has_access(*clients_.find(to.conn), *to.caller, {producer->is_gateway_only, producer->owner}))
        return refuse(to, Errc::not_found, "no such producer");

    if (producer->epoch == params.epoch())
        return refuse(to, Errc::unavailable, "the producer is being opened by another client");

    // If an earlier attempt of this request has opened the current epoch, the client gets that attempt's response.
    const bool is_repeated =
        params.holder() != 0 && params.holder() == producer->epochs.holder && params.epoch() == producer->epoch - 1;
    pb::Response response;
    pb::ProducerResponse& info = *response.mutable_producer();
    fill(info, *producer, params.epoch());
    info.set_fenced(!is_repeated);
    // A fenced client cannot send its batches again to obtain their results.
    if (!is_repeated) add_results(info, *producer, info.epoch_end(), proto::kProducerInFlightMax);
    send_response(clients_, to, response);
}

/// Responds with the state of the producer that `query` names, and with the results of the batches that it asks for.
void ProducerService::send_sequence(const Requester& to, const pb::QueryProducer& query) const {
    const std::string name = stored_name_of(*to.caller, query.name());
    const state::Producer* producer =
        query.id() != 0 ? state_.producers().find(query.id()) : state_.producers().find(std::string_view(name));
    if (producer != nullptr &&
        !has_access(*clients_.find(to.conn), *to.caller, {producer->is_gateway_only, producer->owner}))
        return send_error(clients_, to, foreign_producer_error(*to.caller, producer->id));
    if (producer != nullptr && query.epoch() > producer->epoch)
        return refuse(to, Errc::bad_input, fmt::format("producer {} has had no epoch {}", producer->id, query.epoch()));

    pb::Response response;
    pb::ProducerResponse& info = *response.mutable_producer();
    if (producer != nullptr) {
        fill(info, *producer, query.epoch());
    } else if (query.id() == 0) {
        const state::EvictedProducers& names = state_.producers().evicted();
        const state::EvictedProducer* evicted = names.find(name);
        const bool may_be_forgotten = names.may_have_dropped(owner_of(*to.caller), name);
        fill_count(info, evicted != nullptr ? evicted->records : 0, may_be_forgotten);
        if (evicted != nullptr) info.set_last_sequence(evicted->last_sequence);
        info.set_name(query.name());
    }

    if (const state::BatchResult* result = producer != nullptr ? producer->result_of(query.sequence()) : nullptr) {
        fill_result(*info.mutable_sequence(), *result);
        add_results(info, *producer, query.sequence() - 1, query.before());
    }

    send_response(clients_, to, response);
}

/// `asked_epoch` is the epoch that the request has stated, or 0.
void ProducerService::fill(pb::ProducerResponse& out, const state::Producer& producer, uint32_t asked_epoch) const {
    out.set_id(producer.id);
    out.set_epoch(producer.epoch);
    out.set_last_sequence(producer.last_sequence);
    fill_count(out, producer.records, producer.history_unknown);
    const bool has_prefix = producer.owner != 0 && !producer.is_proxied;
    out.set_name(producer.name.substr(has_prefix ? std::min(state::kOwnerPrefixBytes, producer.name.size()) : 0));
    out.set_holder(producer.epochs.holder);
    if (const std::optional<uint64_t> end = producer.end_of(asked_epoch)) out.set_epoch_end(*end);
}

void ProducerService::refuse(const Requester& to, Errc code, const std::string& message) const {
    // While this member remains the leader, the client should not be redirected.
    const bool still_leader = !context_.stopping && replica_.core().accepts_proposals();
    daemon::send_error(clients_, to, error(code, message), still_leader ? context_.dir.identity.id : NodeId{});
}

bool ProducerService::check_invariants() const {
    const raft::Core& core = replica_.core();
    CHECK_LE(term_, core.term());
    const bool is_table_current = core.role() == raft::Role::leader && term_ == core.term();
    CHECK_IMPLIES(is_table_current, table_.last_index() <= replica_.buffer().last());
    CHECK(owned_counts_.empty() == owners_.empty());
    CHECK_LE(owned_counts_.size(), owners_.size());
    return true;
}

}  // namespace raftd::daemon
