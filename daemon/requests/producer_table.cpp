#include "daemon/requests/producer_table.h"

#include "base/check.h"
#include "base/features.h"
#include "proto/control.pb.h"
#include "proto/proxied_producer.h"

namespace raftd::daemon {
namespace {

using DedupKind = DedupResult::Kind;

}  // namespace

void ProducerTable::reset() {
    applied_ = state_.applied();
    appends_ = state_.producers().appends();
    tail_.clear();
    views_.clear();
    names_ = {};
    removed_.clear();
    counts_ = {state_.producers().count(false), state_.producers().count(true)};
}

void ProducerTable::push(const EntryHeader& header, ByteView body) {
    CHECK_EQ(header.index, raw(last_index()) + 1);
    appends_.add(header);
    TailEntry entry;
    if (header.kind == EntryKind::batch)
        entry = {header.producer, header.sequence, appends_.summary().fingerprint, {}, header.producer_epoch};
    tail_.push_back(entry);
    if (entry.producer != 0) return project(Index{header.index}, tail_.back());
    if (header.kind == EntryKind::command) project(Index{header.index}, state::decode_command(body));
}

ProducerTable::ProducerView* ProducerTable::find(uint64_t id) {
    auto found = views_.find(id);
    if (found == views_.end()) {
        const state::Producer* producer = state_.producers().find(id);
        if (producer == nullptr) return nullptr;
        ProducerView view{producer->last_sequence,
                          {},
                          Index{producer->opened_index},
                          {},
                          producer->epoch,
                          true,
                          producer->is_gateway_only,
                          producer->is_proxied,
                          producer->name,
                          producer->owner};
        found = views_.emplace(id, std::move(view)).first;
    }
    return found->second.exists ? &found->second : nullptr;
}

/// Mirrors State::apply(): a batch with an invalid producer, epoch or sequence number has no effect.
void ProducerTable::project(Index index, TailEntry& entry) {
    ProducerView* view = find(entry.producer);
    if (view != nullptr && view->is_proxied) {
        entry.checksum = proto::content_tag_of(entry.sequence);
        entry.sequence = proto::untag_sequence(entry.sequence, view->last_sequence);
    }

    if (view == nullptr || view->epoch != entry.epoch || view->last_sequence + 1 != entry.sequence) {
        entry.producer = 0;
        return;
    }

    entry.previous = view->last_batch;
    view->last_sequence = entry.sequence;
    view->last_batch = view->touched_index = index;
}

/// Gives the table the effect that the command at `index` will have on the producers once it is applied.
void ProducerTable::project(Index index, const pb::Command& command) {
    const pb::Request& request = command.request();
    if (!(request.has_open_producer() || request.has_close_producer()) || !state::is_within_bounds(command)) return;

    // This must have the same effects as ProducerRegistry::apply_command(), in the same order.
    for (uint64_t evicted_id : command.evict()) remove(evicted_id, index);

    if (request.has_close_producer()) {
        const pb::CloseProducer& params = request.close_producer();
        const ProducerView* view = find(params.id());
        if (view != nullptr && view->epoch == params.epoch()) remove(params.id(), index);
        return;
    }

    // Register a new producer, whose ID is the index of this entry.
    const pb::OpenProducer& params = request.open_producer();
    const std::string& name = params.name();
    uint64_t id = params.id();
    if (id == 0 && (name.empty() || !resolve_name(params, id))) {
        const bool is_proxied = params.is_proxied();
        if (counts_[is_proxied] >= state_.producers().count_max(is_proxied)) return;
        ++counts_[is_proxied];
        if (!name.empty()) names_[is_proxied][name] = {raw(index), index};
        views_[raw(index)] = {.last_sequence = name.empty() ? 0 : command.last_sequence(),
                              .opened_index = index,
                              .touched_index = index,
                              .epoch = 1,
                              .exists = true,
                              .is_gateway_only = command.is_gateway_only(),
                              .is_proxied = is_proxied,
                              .name = name,
                              .owner = command.owner()};
        return;
    }

    // Reopen an existing producer with the next epoch.
    ProducerView* view = find(id);
    if (view == nullptr || view->epoch == UINT32_MAX) return;
    ++view->epoch;
    view->opened_index = view->touched_index = index;
}

void ProducerTable::remove(uint64_t id, Index removed_at) {
    ProducerView* view = find(id);
    if (view == nullptr) return;
    view->exists = false;
    view->touched_index = removed_at;
    if (!view->name.empty()) names_[view->is_proxied][view->name] = {0, removed_at, view->last_sequence};
    removed_.push_back(id);
    --counts_[view->is_proxied];
}

/// Sets `id` to the producer that has the name in `params` at the end of the log. Returns false if there is none.
bool ProducerTable::resolve_name(const pb::OpenProducer& params, uint64_t& id) const {
    const bool is_proxied = params.is_proxied();

    // An entry of this term that has changed the name takes precedence over the applied state.
    auto changed = names_[is_proxied].find(params.name());
    if (changed != names_[is_proxied].end()) {
        id = changed->second.id;
        return id != 0;
    }

    const state::Producer* producer = state_.producers().find(params.name(), is_proxied);
    if (producer == nullptr) return false;
    id = producer->id;
    return true;
}

void ProducerTable::on_applied(Index upto_index) {
    if (upto_index > last_index()) return reset();

    while (applied_ < upto_index) {
        tail_.pop_front();
        ++applied_;
    }

    // Drop the views of producers whose removal has been applied to the state.
    while (!removed_.empty()) {
        auto view = views_.find(removed_.front());
        if (view != views_.end() && view->second.touched_index > applied_) break;
        if (view != views_.end()) {
            auto& names = names_[view->second.is_proxied];
            auto name = names.find(view->second.name);
            if (name != names.end() && name->second.touched_index <= applied_) names.erase(name);
            views_.erase(view);
        }
        removed_.pop_front();
    }
}

bool ProducerTable::would_register(const pb::OpenProducer& params) const {
    uint64_t id = params.id();
    return id == 0 && (params.name().empty() || !resolve_name(params, id));
}

uint64_t ProducerTable::evicted_last_sequence(const std::string& name) const {
    auto changed = names_[false].find(name);
    if (changed != names_[false].end()) return changed->second.last_sequence;
    const state::EvictedProducer* evicted = state_.producers().evicted().find(name);
    return evicted == nullptr ? 0 : evicted->last_sequence;
}

bool ProducerTable::has_unapplied_entry(uint64_t producer) const {
    auto view = views_.find(producer);
    return view != views_.end() && view->second.touched_index > applied_;
}

std::optional<ProducerTable::Access> ProducerTable::access_to(uint64_t producer) const {
    if (auto view = views_.find(producer); view != views_.end())
        return Access{view->second.is_gateway_only, view->second.owner, view->second.is_proxied};
    const state::Producer* applied = state_.producers().find(producer);
    return applied != nullptr ? std::optional(Access{applied->is_gateway_only, applied->owner, applied->is_proxied})
                              : std::nullopt;
}

DedupResult ProducerTable::look_up(uint64_t producer, uint32_t epoch, uint64_t sequence, uint64_t checksum) const {
    // A view has the producer's state at the end of the log. Without one, no entry in the tail concerns the producer.
    auto found = views_.find(producer);
    const ProducerView* view = found == views_.end() ? nullptr : &found->second;
    const state::Producer* applied = view == nullptr ? state_.producers().find(producer) : nullptr;
    if (view != nullptr ? !view->exists : applied == nullptr)
        return {DedupKind::expired, view != nullptr ? view->touched_index : applied_};

    uint32_t current_epoch = view != nullptr ? view->epoch : applied->epoch;
    Index opened = view != nullptr ? view->opened_index : Index{applied->opened_index};
    if (epoch != current_epoch) return {DedupKind::fenced, opened, nullptr, current_epoch};

    // The sequence field of a proxied producer also has the tag that identifies the batch's contents.
    uint64_t last = view != nullptr ? view->last_sequence : applied->last_sequence;
    if (view != nullptr ? view->is_proxied : applied->is_proxied) {
        checksum = proto::content_tag_of(sequence);
        sequence = proto::untag_sequence(sequence, last);
    }

    if (sequence == last + 1) return {DedupKind::next};
    if (sequence == 0 || sequence > last)
        return {DedupKind::out_of_order, view != nullptr ? view->touched_index : applied_, nullptr, last};
    return look_up_older(producer, view, sequence, checksum);
}

DedupResult ProducerTable::look_up_older(uint64_t producer, const ProducerView* view, uint64_t sequence,
                                         uint64_t checksum) const {
    // Look for the batch in the tail, by following the producer's batches from the newest one back.
    Index at = view != nullptr ? view->last_batch : Index{};
    while (at > applied_ && entry_at(at).sequence > sequence) at = entry_at(at).previous;
    if (at > applied_ && entry_at(at).sequence == sequence)
        return {entry_at(at).checksum == checksum ? DedupKind::pending : DedupKind::sequence_reused, at};

    // Otherwise the batch has been applied. If its result is no longer retained, its contents cannot be compared.
    const state::Producer* applied = state_.producers().find(producer);
    const state::BatchResult* result = applied == nullptr ? nullptr : applied->result_of(sequence);
    if (result != nullptr && result->body_checksum != checksum)
        return {DedupKind::sequence_reused, Index{result->index}};
    return {DedupKind::duplicate, {}, result};
}

}  // namespace raftd::daemon
