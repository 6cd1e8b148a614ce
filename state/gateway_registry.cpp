#include "state/gateway_registry.h"

#include <map>
#include <optional>
#include <set>

#include "base/check.h"
#include "proto/gateways.h"
#include "proto/serialize.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

template <class Row>
using Rows = google::protobuf::RepeatedPtrField<Row>;

/// A coordinator stores additions and removals in any order, so the table has twice the capacity that it needs.
constexpr uint64_t kStoredGroupsMax = 2 * proto::kGroupsMax, kStoredMembersMax = 2 * proto::kGroupMembersMax;
constexpr uint64_t kMemberGatewaysMax = 128;  // a joint configuration has up to 2 x 64 members
// Upper estimates of the memory for one row.
constexpr uint64_t kGatewayRowBytes = 4096, kTokenRowBytes = 320, kGroupRowBytes = 384, kMemberRowBytes = 80;
constexpr uint64_t kKeyRowBytes = 192;

uint64_t key_of(const pb::GatewayInfo& gateway) { return gateway.id(); }
std::string_view key_of(const pb::TokenInfo& token) { return token.name(); }
uint64_t key_of(const pb::RevokedKey& key) { return key.id(); }
std::string_view key_of(const pb::StoredGroup& group) { return group.name(); }

/// Maps the key of each row that changes to the new row, or to nullptr if the row is removed.
template <class Row>
using RowChanges = std::map<decltype(key_of(Row())), const Row*>;

template <class Row>
bool is_strictly_sorted(const Rows<Row>& rows) {
    return std::ranges::adjacent_find(rows, [](const Row& a, const Row& b) { return key_of(a) >= key_of(b); }) ==
           rows.end();
}

/// Returns the sum of `weight` over the rows that would exist after merge_rows().
template <class Row, class Weight>
uint64_t sum_after(const Rows<Row>& rows, const RowChanges<Row>& changes, Weight weight) {
    uint64_t sum = 0;
    for (const Row& row : rows)
        if (!changes.contains(key_of(row))) sum += static_cast<uint64_t>(weight(row));
    for (const auto& [key, row] : changes)
        if (row != nullptr) sum += static_cast<uint64_t>(weight(*row));
    return sum;
}

/// Applies `changes` to `rows`, which stay sorted. The keys of `changes` must not point into `rows`.
template <class Row>
void merge_rows(Rows<Row>& rows, const RowChanges<Row>& changes) {
    Rows<Row> merged;
    auto next = rows.begin();
    for (const auto& [key, row] : changes) {
        for (; next != rows.end() && key_of(*next) <= key; ++next)
            if (key_of(*next) != key) merged.Add(std::move(*next));
        if (row != nullptr) merged.Add()->CopyFrom(*row);
    }
    for (; next != rows.end(); ++next) merged.Add(std::move(*next));
    rows = std::move(merged);
}

uint64_t count_group_members(const pb::GatewayState& state) {
    return sum_after(state.groups(), {}, std::mem_fn(&pb::StoredGroup::members_size));
}

size_t permission_bytes_of(const pb::TokenInfo& row) {
    return row.permissions().size() + row.previous().permissions().size();
}

int token_count_of(const pb::TokenInfo& row) { return row.has_previous() ? 2 : 1; }

/// Returns true if the tokens would be within their limits after `changes`.
bool has_space(const pb::TokenTable& table, const RowChanges<pb::TokenInfo>& changes) {
    return sum_after(table.tokens(), changes, token_count_of) <= proto::kTokensMax &&
           sum_after(table.tokens(), changes, permission_bytes_of) <= proto::kTokenPermissionBytesMax;
}

bool has_space(const pb::TokenTable& table, const RowChanges<pb::RevokedKey>& changes) {
    return sum_after(table.revoked_keys(), changes, [](const auto&) { return 1; }) <= proto::kRevokedKeysMax;
}

/// Returns the live brokers that can append and have every listener name in use, in order of ID.
std::vector<uint64_t> find_candidates(const pb::GatewayTable& table) {
    std::set<std::string_view> names;
    for (const pb::GatewayInfo& gateway : table.gateways())
        for (const pb::KafkaListener& listener : gateway.listeners())
            if (proto::is_live_broker(gateway)) names.insert(listener.name());

    std::vector<uint64_t> ids;
    for (const pb::GatewayInfo& gateway : table.gateways())
        if (proto::is_live_broker(gateway) && gateway.can_append() &&
            std::ranges::all_of(names, [&](auto name) { return proto::find_listener(gateway, name) != nullptr; }))
            ids.push_back(gateway.id());
    return ids;
}

/// Returns the incarnation of the coordinator, or 0 if there is none or if it can no longer serve.
uint64_t serving_coordinator(const pb::GatewayTable& table) {
    const pb::GatewayInfo* gateway = proto::find_gateway(table, table.coordinator());
    return gateway != nullptr && proto::is_live_broker(*gateway) && gateway->can_append() ? gateway->incarnation() : 0;
}

bool has_space(const pb::GatewayTable& table, const RowChanges<pb::GatewayInfo>& changes) {
    return sum_after(table.gateways(), changes, std::mem_fn(&pb::GatewayInfo::is_standalone)) <=
           proto::kStandaloneGatewaysMax;
}

/// Returns true if `live` is a later process of the standalone gateway `failed`, but has another ID. Without a broker
/// ID, each process has a random ID, so only the name identifies the gateway.
bool is_successor(const pb::GatewayInfo& live, const pb::GatewayInfo& failed) {
    return live.is_standalone() && live.state() == pb::GatewayInfo::LIVE && live.id() != failed.id() &&
           failed.id() > INT32_MAX && live.name() == failed.name();
}

/// Returns the changes that store `row`. The row of a standalone gateway that has failed stays, so that the failure is
/// reported, until the gateway has a successor, the row is changed to STOPPED, or a new gateway needs the space.
RowChanges<pb::GatewayInfo> changes_for(const pb::GatewayTable& table, const pb::GatewayInfo& row) {
    if (!row.is_standalone()) return {{row.id(), &row}};

    // A gateway that has stopped, or has failed and been replaced, loses its row.
    if (row.state() != pb::GatewayInfo::LIVE) {
        // A restarted gateway can register before the lease of its predecessor ends.
        const bool is_kept =
            row.state() != pb::GatewayInfo::STOPPED &&
            std::ranges::none_of(table.gateways(), [&row](const auto& other) { return is_successor(other, row); });
        return {{row.id(), is_kept ? &row : nullptr}};
    }

    // A live gateway replaces the rows of its failed predecessors. If the table is still too full, it evicts another
    // failed gateway.
    RowChanges<pb::GatewayInfo> changes;
    uint64_t last_failed = 0;  // brokers have the lower IDs, so their rows are evicted last
    for (const pb::GatewayInfo& other : table.gateways()) {
        if (!other.is_standalone() || other.state() == pb::GatewayInfo::LIVE) continue;
        last_failed = other.id();
        if (is_successor(row, other)) changes[other.id()] = nullptr;
    }
    changes[row.id()] = &row;
    if (last_failed != 0 && !has_space(table, changes)) changes[last_failed] = nullptr;
    return changes;
}

void change_gateways(pb::GatewayState& state, Index index, const RowChanges<pb::GatewayInfo>& changes) {
    pb::GatewayTable& table = *state.mutable_table();
    if (!has_space(table, changes)) return;

    // Identify the coordinator by its process, so that a restart under the same ID counts as a change.
    const uint64_t coordinator = serving_coordinator(table);
    merge_rows(*table.mutable_gateways(), changes);
    table.set_version(raw(index));

    // The coordinator stays while it can serve, unless it lacks a listener that another broker has. One that lacks a
    // listener is still better than none.
    const std::vector<uint64_t> candidates = find_candidates(table);
    const bool is_still_serving = coordinator != 0 && serving_coordinator(table) == coordinator;
    const bool has_no_better = candidates.empty() || std::ranges::count(candidates, table.coordinator()) != 0;
    if (is_still_serving && has_no_better) return;

    // The new epoch fences the previous coordinator, and the serials start again with it.
    table.set_coordinator(candidates.empty() ? 0 : candidates.front());
    table.set_epoch(table.coordinator() != 0 ? raw(index) : 0);
    state.clear_groups_serial();
}

void store_groups(pb::GatewayState& state, Index index, const pb::StoreGroups& params) {
    // Ignore a repeated or delayed request, which must not overwrite a later one.
    if (params.serial() <= state.groups_serial()) return;

    // A group without members is removed.
    RowChanges<pb::StoredGroup> changes;
    for (const pb::StoredGroup& group : params.groups())
        changes[group.name()] = group.members().empty() ? nullptr : &group;
    if (sum_after(state.groups(), changes, [](const auto&) { return 1; }) > kStoredGroupsMax ||
        sum_after(state.groups(), changes, std::mem_fn(&pb::StoredGroup::members_size)) > kStoredMembersMax)
        return;

    merge_rows(*state.mutable_groups(), changes);
    for (pb::StoredGroup& group : *state.mutable_groups())
        if (group.assignment_index() == 0) group.set_assignment_index(raw(index));
    state.set_groups_serial(params.serial());
}

/// Maps each name that has a token with one of `hashes` to its row without those tokens, or to std::nullopt if no token
/// remains.
std::map<std::string, std::optional<pb::TokenInfo>> rows_without(const pb::TokenTable& table,
                                                                 const Rows<std::string>& hashes) {
    const std::set<std::string_view> revoked(hashes.begin(), hashes.end());
    std::map<std::string, std::optional<pb::TokenInfo>> rows;
    for (const pb::TokenInfo& row : table.tokens()) {
        const bool keeps_newest = !revoked.contains(row.hash());
        const bool keeps_previous = row.has_previous() && !revoked.contains(row.previous().hash());
        if (keeps_newest && keeps_previous == row.has_previous()) continue;

        std::optional<pb::TokenInfo>& rest = rows[row.name()];
        if (!keeps_newest && !keeps_previous) continue;
        rest.emplace().set_name(row.name());
        rest->set_permissions(keeps_newest ? row.permissions() : row.previous().permissions());
        rest->set_hash(keeps_newest ? row.hash() : row.previous().hash());
    }
    return rows;
}

void change_tokens(pb::TokenTable& table, Index index, const pb::ChangeTokens& params) {
    RowChanges<pb::TokenInfo> changes;
    const auto reduced = rows_without(table, params.revoke_hashes());
    for (const auto& [name, row] : reduced) changes[name] = row ? &*row : nullptr;
    for (const std::string& name : params.revoke()) changes[name] = nullptr;
    for (const pb::TokenInfo& token : params.put()) changes[token.name()] = &token;
    RowChanges<pb::RevokedKey> key_changes;
    for (const uint64_t id : params.unrevoke_keys()) key_changes[id] = nullptr;
    for (const pb::RevokedKey& key : params.revoke_keys()) key_changes[key.id()] = &key;

    // The command takes effect completely or not at all.
    if (!has_space(table, changes) || !has_space(table, key_changes)) return;
    merge_rows(*table.mutable_tokens(), changes);
    merge_rows(*table.mutable_revoked_keys(), key_changes);
    table.set_version(raw(index));
}

bool is_consistent(const pb::TokenTable& table) {
    if (!is_strictly_sorted(table.tokens()) || !is_strictly_sorted(table.revoked_keys())) return false;
    return has_space(table, RowChanges<pb::TokenInfo>()) && has_space(table, RowChanges<pb::RevokedKey>());
}

bool is_consistent(const pb::GatewayState& state) {
    const pb::GatewayTable& table = state.table();
    return is_strictly_sorted(table.gateways()) && is_consistent(state.tokens()) &&
           is_strictly_sorted(state.groups()) && (table.coordinator() != 0) == (serving_coordinator(table) != 0) &&
           (table.coordinator() != 0) == (table.epoch() != 0) &&
           proto::count_standalone(table) <= proto::kStandaloneGatewaysMax &&
           static_cast<uint64_t>(state.groups_size()) <= kStoredGroupsMax &&
           count_group_members(state) <= kStoredMembersMax;
}

}  // namespace

pb::Command make_revocation_command(const pb::TokenTable& table, ClusterId cluster) {
    pb::Command command;
    proto::set_id(*command.mutable_cluster_id(), cluster);
    *command.mutable_request()->mutable_change_tokens()->mutable_revoke_keys() = table.revoked_keys();
    return command;
}

GatewayRegistry::GatewayRegistry() : state_(std::make_unique<pb::GatewayState>()) {}
GatewayRegistry::GatewayRegistry(GatewayRegistry&&) noexcept = default;
GatewayRegistry& GatewayRegistry::operator=(GatewayRegistry&&) noexcept = default;
GatewayRegistry::~GatewayRegistry() = default;

uint64_t GatewayRegistry::apply(Index index, const pb::Command& command) {
    constexpr int kRowWork = 4, kGatewayRowWork = 20;

    // A restored or recovered cluster has a new ID, and must not inherit the contents of the old one.
    if (proto::get_id(state_->cluster_id()) != proto::get_id(command.cluster_id())) state_->Clear();
    *state_->mutable_cluster_id() = command.cluster_id();

    const pb::Request& request = command.request();
    int work = 0;
    if (request.has_change_gateway()) {
        const pb::GatewayInfo& gateway = request.change_gateway();
        if (gateway.id() != 0) change_gateways(*state_, index, changes_for(state_->table(), gateway));
        work = state_->table().gateways_size() * kGatewayRowWork;
    } else if (request.has_store_groups() && is_current_epoch(request.store_groups().epoch())) {
        store_groups(*state_, index, request.store_groups());
        work = state_->groups_size() * kRowWork;
    } else if (request.has_change_tokens()) {
        change_tokens(*state_->mutable_tokens(), index, request.change_tokens());
        work = (state_->tokens().tokens_size() + state_->tokens().revoked_keys_size()) * kRowWork;
    }

    DCHECK(is_consistent(*state_));
    return static_cast<uint64_t>(work);
}

void GatewayRegistry::remove_former_members(Index index, LogTime time, const MemberInfos& members) {
    RowChanges<pb::GatewayInfo> removals;
    std::map<uint64_t, std::string> names_by_key;
    for (const pb::GatewayInfo& gateway : state_->table().gateways()) {
        if (gateway.is_standalone() || members.contains(NodeId{gateway.id()})) continue;
        removals[gateway.id()] = nullptr;
        if (gateway.key_id() != 0) names_by_key[gateway.key_id()] = gateway.name();
    }
    if (!removals.empty()) change_gateways(*state_, index, removals);

    // A key stays valid if the gateway of the member's successor has been given the same one.
    for (const pb::GatewayInfo& gateway : state_->table().gateways()) names_by_key.erase(gateway.key_id());
    pb::ChangeTokens revocations;
    for (const auto& [id, name] : names_by_key)
        proto::add_revocation(revocations, state_->tokens(), id, name, raw(time));
    if (!revocations.revoke_keys().empty()) change_tokens(*state_->mutable_tokens(), index, revocations);
}

const pb::GatewayState& GatewayRegistry::contents(ClusterId cluster) const {
    return proto::get_id(state_->cluster_id()) == cluster ? *state_ : pb::GatewayState::default_instance();
}

bool GatewayRegistry::is_current_epoch(uint64_t epoch) const { return epoch != 0 && epoch == state_->table().epoch(); }

// The message has no maps, so equal contents have equal encodings.
void GatewayRegistry::encode_into(StoreBatch& content) const {
    if (state_->has_cluster_id()) content.keys[std::string(kGatewaysKey)] = state_->SerializeAsString();
}

bool GatewayRegistry::decode(std::string_view value) {
    return state_->ParseFromArray(value.data(), static_cast<int>(value.size())) && state_->has_cluster_id() &&
           is_consistent(*state_);
}

uint64_t GatewayRegistry::memory_bytes() const {
    return static_cast<uint64_t>(state_->table().gateways_size()) * kGatewayRowBytes +
           proto::count_tokens(state_->tokens()) * kTokenRowBytes +
           sum_after(state_->tokens().tokens(), {}, permission_bytes_of) +
           static_cast<uint64_t>(state_->tokens().revoked_keys_size()) * kKeyRowBytes +
           static_cast<uint64_t>(state_->groups_size()) * kGroupRowBytes +
           count_group_members(*state_) * kMemberRowBytes;
}

uint64_t GatewayRegistry::memory_bytes_max() {
    return (kMemberGatewaysMax + proto::kStandaloneGatewaysMax) * kGatewayRowBytes +
           proto::kTokensMax * kTokenRowBytes + proto::kTokenPermissionBytesMax +
           proto::kRevokedKeysMax * kKeyRowBytes + kStoredGroupsMax * kGroupRowBytes +
           kStoredMembersMax * kMemberRowBytes;
}

}  // namespace raftd::state
