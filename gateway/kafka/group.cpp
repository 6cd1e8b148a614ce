#include "gateway/kafka/group.h"

#include <algorithm>
#include <map>

#include "base/check.h"
#include "base/checksum.h"
#include "proto/gateways.h"

namespace raftd::gateway::kafka {
namespace {

/// Lets consumers that start together share their first rebalance.
constexpr Duration kInitialRebalanceDelay = milliseconds(200);
/// A rebalance waits this long for a client that was told its member ID and has not joined with that ID yet.
constexpr Duration kPendingMemberTimeout = seconds(5);
/// A restored member learns of the rebalance only this long after its first request. librdkafka repeats a commit that
/// the old coordinator has failed after 100 ms, even if it has meanwhile made its final commit for the rebalance. The
/// old offset would then overwrite the new one, and the records in between would be delivered again.
constexpr Duration kCommitRetryGrace = milliseconds(500);
/// Bounds the time of a call that decodes the subscriptions of all members.
constexpr size_t kExaminedBytesMax = 1u << 20;
/// A member that still claims a deleted partition after this many errors does not react to them.
constexpr uint32_t kRefusedSyncsMax = 3;

template <class Response>
Reply<Response> make_reply(std::optional<Response> response) {
    return std::make_shared<std::optional<Response>>(std::move(response));
}

Reply<JoinGroupResponse> join_error(ErrorCode error, const std::string& member_id) {
    return make_reply<JoinGroupResponse>(JoinGroupResponse{.error = error, .member_id = member_id});
}

template <class Response>
void complete(Reply<Response>& reply, Response response) {
    if (reply) *std::exchange(reply, nullptr) = std::move(response);
}

uint64_t hash_of(const std::string& id) { return std::max<uint64_t>(checksum(as_bytes(id)), 1); }

uint32_t to_stored_ms(Duration time) { return static_cast<uint32_t>(time.ms()); }

/// Returns the topics in a consumer's subscription, which starts with a version and their names. The remaining fields
/// change with each restart.
std::set<std::string> subscribed_topics(const Bytes& subscription) {
    int16_t version = 0;
    std::vector<std::string> topics;
    Codec::decoder(subscription.data)(version, topics);
    return {topics.begin(), topics.end()};
}

/// Returns the partitions that a consumer keeps through a rebalance, according to its subscription (KIP-429).
std::vector<PerTopic<int32_t>> kept_partitions(const Bytes& subscription) {
    int16_t version = 0;
    std::vector<std::string> topics;
    BytesView user_data;
    std::vector<PerTopic<int32_t>> kept;
    Codec codec = Codec::decoder(subscription.data);
    codec(version, topics, user_data);
    if (version >= 1) codec(kept);
    return kept;
}

/// Returns a consumer's assignment in version 0, without topics and without user data.
Bytes make_empty_assignment() { return {std::string(sizeof(int16_t) + 2 * sizeof(int32_t), '\0')}; }

/// Returns true if one of `partitions` was created after the log entry at `index`.
bool has_newer_partition(const std::vector<PerTopic<int32_t>>& partitions, const CreationIndexes& topics, Index index) {
    for (const auto& [name, numbers] : partitions) {
        const auto topic = topics.find(name);
        if (topic == topics.end()) continue;
        for (const int32_t number : numbers) {
            const bool exists = number >= 0 && number < std::ssize(topic->second);
            if (exists && topic->second[static_cast<size_t>(number)] > index) return true;
        }
    }
    return false;
}

/// Returns the index at which the newest partition of `topics` was created, or 0.
Index newest_creation(const CreationIndexes& topics) {
    Index newest{};
    for (const auto& [name, partitions] : topics)
        for (const Index created : partitions) newest = std::max(newest, created);
    return newest;
}

}  // namespace

const NamedBytes* Group::Member::find_protocol(const std::string& name) const {
    const auto found = std::ranges::find(protocols, name, &NamedBytes::name);
    return found == protocols.end() ? nullptr : &*found;
}

void Group::Member::fail_replies(ErrorCode error) {
    complete(join_reply, {.error = error, .member_id = id});
    complete(sync_reply, {.error = error});
}

void Group::restore(const pb::StoredGroup& record, Instant start, Quotas& quotas) {
    CHECK(members_.empty());
    assignment_index_ = Index{record.assignment_index()};
    for (const pb::StoredGroup::Member& stored : record.members()) {
        Member& member = members_.emplace_back(
            Member{stored.id_hash(), stored.instance_hash(), Member::State::restored, stored.token_id()});
        member.assignment_index = assignment_index_;
        member.session_timeout = milliseconds(stored.session_timeout_ms());
        member.rebalance_timeout = milliseconds(stored.rebalance_timeout_ms());
        member.memory = std::make_unique<Quotas::Usage>(quotas, record.caller());
        member.memory->set(Resource::group_members, 1);
    }

    assigned_generation_ = generation_.number = record.generation();
    phase_ = Phase::restored;
    extend_timeouts(start);
    DCHECK(check_invariants());
}

void Group::extend_timeouts(Instant now) {
    for (Member& member : members_) {
        member.expires_at = std::max(member.expires_at, now + member.session_timeout);
        phase_deadline_ = std::max(phase_deadline_, now + member.rebalance_timeout);
    }
}

pb::StoredGroup Group::take_record(const std::string& name) {
    has_unstored_change_ = false;
    pb::StoredGroup record;
    record.set_name(name);
    record.set_caller(slot_->caller().substr(0, proto::kCallerNameBytesMax));
    if (!assigned_generation_) return record;

    record.set_generation(*assigned_generation_);
    record.set_assignment_index(raw(assignment_index_));
    for (const Member& member : members_) {
        if (member.is_pending()) continue;
        pb::StoredGroup::Member& stored = *record.add_members();
        stored.set_id_hash(member.id_hash);
        stored.set_instance_hash(member.instance_hash);
        stored.set_token_id(member.credential_id);
        stored.set_session_timeout_ms(to_stored_ms(member.session_timeout));
        stored.set_rebalance_timeout_ms(to_stored_ms(member.rebalance_timeout));
    }
    return record;
}

void Group::mark_stored(Index index) {
    const bool has_stored_assignments = assigned_generation_ && !has_unstored_change_;
    if (has_stored_assignments && assignment_index_ == Index{}) assignment_index_ = index;
}

/// Call this after removing a member or changing its ID.
void Group::on_members_changed() {
    has_unstored_change_ |= assigned_generation_.has_value();
    if (!std::ranges::all_of(members_, &Member::is_pending)) return;
    phase_ = Phase::empty;
    assigned_generation_.reset();
    assignment_index_ = {};
}

/// Finds a member by its instance ID if one is given, so the member ID of the result may differ from `member_id`.
Group::Member* Group::find(const std::string& member_id, const std::optional<std::string>& instance_id) {
    if (member_id.empty() && !instance_id) return nullptr;  // a stored member can have any hash
    const auto found = instance_id ? std::ranges::find(members_, hash_of(*instance_id), &Member::instance_hash)
                                   : std::ranges::find(members_, hash_of(member_id), &Member::id_hash);
    return found == members_.end() ? nullptr : &*found;
}

bool Group::has_member_of(const std::string& caller, uint64_t credential_id,
                          const std::optional<std::string>& instance_id) const {
    const uint64_t instance_hash = instance_id ? hash_of(*instance_id) : 0;
    return std::ranges::any_of(members_, [&](const Member& member) {
        if (instance_id && member.instance_hash != instance_hash) return false;
        return member.memory->caller() == caller || (credential_id != 0 && member.credential_id == credential_id);
    });
}

/// Checks that `sender` is a member of the current generation. If so, sets `member` and extends its session.
ErrorCode Group::check_member(const MemberIdentity& sender, Instant now, Member*& member) {
    member = find(sender.member_id, sender.instance_id);
    if (member == nullptr || member->is_pending()) return ErrorCode::unknown_member_id;

    // librdkafka clears its member ID when it considers its session expired, and then commits. Fencing would be fatal.
    if (sender.member_id.empty()) return ErrorCode::unknown_member_id;
    if (member->id_hash != hash_of(sender.member_id)) return ErrorCode::fenced_instance_id;

    // The generation must be the current one. A restored group also accepts later generations, because the previous
    // coordinator may have started them without distributing assignments.
    if (sender.generation < generation_.number || (sender.generation > generation_.number && phase_ != Phase::restored))
        return ErrorCode::illegal_generation;

    member->expires_at = std::max(member->expires_at, now + member->session_timeout);
    if (member->state == Member::State::restored)
        member->grace_ends_at = std::min(member->grace_ends_at, now + kCommitRetryGrace);
    return ErrorCode::none;
}

bool Group::is_supported_by_all(const std::string& protocol, const Member* except) const {
    return std::ranges::all_of(members_, [&](const Member& member) {
        return &member == except || !member.has_joined() || member.find_protocol(protocol) != nullptr;
    });
}

/// Returns true if `request` has a protocol that all members other than `member` support.
bool Group::is_compatible(const JoinGroupRequest& request, const Member* member) const {
    const bool has_type = phase_ != Phase::empty && !protocol_type_.empty();
    if (request.protocol_type.empty() || (has_type && request.protocol_type != protocol_type_)) return false;
    return std::ranges::any_of(request.protocols,
                               [&](const NamedBytes& protocol) { return is_supported_by_all(protocol.name, member); });
}

/// Returns true if `request` needs no rebalance. That is the case if its subscription is unchanged, because the member
/// has only missed a response or restarted. The exception is a running leader, which joins a stable group in order to
/// compute new assignments.
bool Group::keeps_generation(const JoinGroupRequest& request, const Member& member, bool is_restart) const {
    if (!is_restart)
        return member.protocols == request.protocols &&
               (phase_ == Phase::syncing || (phase_ == Phase::stable && member.id != generation_.leader_id));

    const auto requested = std::ranges::find(request.protocols, generation_.protocol, &NamedBytes::name);
    if (phase_ != Phase::stable || requested == request.protocols.end()) return false;
    const Bytes& previous = member.find_protocol(generation_.protocol)->bytes;
    return protocol_type_ == "consumer" ? subscribed_topics(requested->bytes) == subscribed_topics(previous)
                                        : requested->bytes == previous;
}

Reply<JoinGroupResponse> Group::join(JoinGroupRequest request, Joiner joiner, Instant now) {
    const bool has_id = !request.member_id.empty();
    Member* member = find(request.member_id, request.instance_id);
    if (has_id && member == nullptr) return join_error(ErrorCode::unknown_member_id, request.member_id);

    // A client can construct another ID with the same hash, which must not rename the member.
    if (has_id &&
        (member->id.empty() ? member->id_hash != hash_of(request.member_id) : member->id != request.member_id))
        return join_error(ErrorCode::fenced_instance_id, request.member_id);
    if (!is_compatible(request, member)) return join_error(ErrorCode::inconsistent_group_protocol, request.member_id);
    if (member == nullptr && members_.size() >= joiner.group_size_max)
        return join_error(ErrorCode::group_max_size_reached, request.member_id);

    const bool is_restart = !has_id && member != nullptr;  // a static member replaces its previous process
    if (member == nullptr)
        member =
            &members_.emplace_back(Member{.instance_hash = request.instance_id ? hash_of(*request.instance_id) : 0});
    member->fail_replies(is_restart ? ErrorCode::fenced_instance_id : ErrorCode::rebalance_in_progress);
    const bool is_leader = member->has_joined() && member->id == generation_.leader_id;
    const bool has_same_subscription = keeps_generation(request, *member, is_restart);

    member->id = has_id ? request.member_id : joiner.new_member_id;
    member->id_hash = hash_of(member->id);
    if (request.instance_id) member->instance_id = request.instance_id;
    member->memory = std::move(joiner.memory);
    member->credential_id = joiner.credential_id;

    // A new member first gets only its ID, and joins again with it (KIP-394). A client that misses the response and
    // retries therefore leaves no full member behind.
    if (!has_id && !request.instance_id && joiner.can_retry_with_id) {
        member->expires_at = now + kPendingMemberTimeout;
        DCHECK(check_invariants());
        return join_error(ErrorCode::member_id_required, member->id);
    }

    member->state = Member::State::joined;
    member->protocols = std::move(request.protocols);
    member->client_id = std::move(joiner.client_id);
    member->host = std::move(joiner.host);
    member->session_timeout = milliseconds(request.session_timeout_ms);
    member->rebalance_timeout =
        request.rebalance_timeout_ms < 0 ? member->session_timeout : milliseconds(request.rebalance_timeout_ms);
    member->expires_at = now + member->session_timeout;
    protocol_type_ = std::move(request.protocol_type);
    if (is_restart) on_members_changed();

    // The preferences of a restarted member can change the outcome of the vote.
    if (has_same_subscription && (!is_restart || choose_protocol() == generation_.protocol)) {
        member->inherits_assignment |= is_restart;
        // A restarted leader must know that it leads, because only the leader watches for new partitions. If it is too
        // old to skip the assignment, sync() discards its result.
        if (is_leader) generation_.leader_id = member->id;
        DCHECK(check_invariants());
        return make_reply<JoinGroupResponse>(join_response(*member));
    }

    const auto reply = member->join_reply = make_reply<JoinGroupResponse>(std::nullopt);
    start_rebalance(now);
    DCHECK(check_invariants());
    return reply;
}

JoinGroupResponse Group::join_response(const Member& member) const {
    JoinGroupResponse response{ErrorCode::none, generation_.number, generation_.protocol, generation_.leader_id,
                               member.id};
    response.protocol_type = protocol_type_;

    // Only the leader gets the members' subscriptions, from which it computes the assignments.
    if (member.id != generation_.leader_id) return response;
    response.skips_assignment = phase_ == Phase::stable;
    for (const Member& other : members_)
        if (other.has_joined())
            response.members.push_back({other.id, other.instance_id, other.find_protocol(generation_.protocol)->bytes});
    return response;
}

SyncGroupResponse Group::sync_response(const Member& member) const {
    return {ErrorCode::none, member.assignment, protocol_type_, generation_.protocol};
}

void Group::start_phase(Phase phase, Instant now) {
    phase_ = phase;
    phase_deadline_ = now;
    for (const Member& member : members_) phase_deadline_ = std::max(phase_deadline_, now + member.rebalance_timeout);
}

void Group::start_rebalance(Instant now) {
    if (phase_ == Phase::empty) join_until_ = now + kInitialRebalanceDelay;
    if (!is_joining()) start_phase(Phase::joining, now);
    for (Member& member : members_) {
        if (member.sync_reply) member.expires_at = now + member.session_timeout;
        complete(member.sync_reply, {.error = ErrorCode::rebalance_in_progress});
    }
    try_start_generation(now);
}

void Group::end_generation(int32_t generation, Instant now) {
    if (phase_ == Phase::stable && generation == generation_.number) start_rebalance(now);
    DCHECK(check_invariants());
}

/// Ends the join phase if all members have joined or the phase has timed out. After the timeout, static members that
/// have not joined stay in the group until their sessions expire.
void Group::try_start_generation(Instant now) {
    if (!is_joining() || now < join_until_) return;
    const auto is_waiting = [](const Member& member) { return member.join_reply != nullptr; };
    if (now < phase_deadline_ && !std::ranges::all_of(members_, is_waiting)) return;

    const auto is_overdue = [](const Member& member) { return !member.join_reply && !member.instance_id; };
    if (members_.remove_if(is_overdue) != 0) on_members_changed();
    const auto first = std::ranges::find_if(members_, is_waiting);
    if (first == members_.end()) return;

    // The previous leader stays the leader if it has joined again.
    const Member* leader = find(generation_.leader_id, {});
    generation_.leader_id = leader != nullptr && is_waiting(*leader) ? leader->id : first->id;
    CHECK(std::ranges::all_of(members_, &Member::has_joined));

    ++generation_.number;
    generation_.protocol = choose_protocol();
    start_phase(Phase::syncing, now);
    generation_.assignment_memory.reset();

    for (Member& member : members_) {
        member.assignment = {};
        member.inherits_assignment = false;
        if (!is_waiting(member)) continue;
        member.expires_at = now + member.session_timeout;
        complete(member.join_reply, join_response(member));
    }
}

/// Each member votes for the first of its protocols that all members support. Requires that a member has joined.
std::string Group::choose_protocol() const {
    std::map<std::string, size_t> votes;
    for (const NamedBytes& protocol : std::ranges::find_if(members_, &Member::has_joined)->protocols)
        if (is_supported_by_all(protocol.name)) votes[protocol.name] = 0;

    const auto is_candidate = [&](const NamedBytes& protocol) { return votes.contains(protocol.name); };
    for (const Member& member : members_)
        if (member.has_joined()) ++votes[std::ranges::find_if(member.protocols, is_candidate)->name];
    return std::ranges::max_element(votes, {}, [](const auto& entry) { return entry.second; })->first;
}

Reply<SyncGroupResponse> Group::sync(SyncGroupRequest request, std::unique_ptr<Quotas::Usage> memory, Instant now) {
    Member* member = nullptr;
    ErrorCode error = check_member(request.sender, now, member);
    if (error == ErrorCode::none && is_joining()) error = ErrorCode::rebalance_in_progress;
    const bool has_same_protocol = request.protocol_type.value_or(protocol_type_) == protocol_type_ &&
                                   request.protocol.value_or(generation_.protocol) == generation_.protocol;
    if (error == ErrorCode::none && !has_same_protocol) error = ErrorCode::inconsistent_group_protocol;
    if (error != ErrorCode::none) return make_reply<SyncGroupResponse>(SyncGroupResponse{error});

    // In a stable group, the member gets its assignment at once. Otherwise it waits for the leader's request.
    member->fail_replies(ErrorCode::rebalance_in_progress);
    const auto reply = member->sync_reply = make_reply<SyncGroupResponse>(std::nullopt);
    if (phase_ == Phase::stable) complete(member->sync_reply, sync_response(*member));
    if (phase_ == Phase::stable || member->id != generation_.leader_id) return reply;

    // This is the leader's request. It has the assignments of all members, and makes the group stable.
    phase_ = Phase::stable;
    assigned_generation_ = generation_.number;
    assignment_index_ = {};
    has_unstored_change_ = true;
    generation_.assignment_memory = std::move(memory);

    std::map<std::string, Bytes> assignments;
    for (NamedBytes& assignment : request.assignments) assignments[assignment.name] = std::move(assignment.bytes);
    for (Member& other : members_) {
        other.assignment = std::move(assignments[other.id]);
        if (other.sync_reply) other.expires_at = now + other.session_timeout;
        complete(other.sync_reply, sync_response(other));
    }
    DCHECK(check_invariants());
    return reply;
}

/// Returns the member's subscription for the generation's protocol. It is empty unless the member is such a consumer.
const Bytes& Group::subscription_of(const Member& member) const {
    static const Bytes kNone;
    const NamedBytes* protocol = member.find_protocol(generation_.protocol);
    return protocol != nullptr && protocol_type_ == "consumer" ? protocol->bytes : kNone;
}

/// Returns the topics in which `member` missed any change while it was down. For the leader, those are the topics of
/// all members. Returns std::nullopt if the subscriptions are too long to decode in one call.
std::optional<std::set<std::string>> Group::find_unwatched(const Member& member) const {
    std::set<std::string> topics;
    if (!member.inherits_assignment) return topics;

    const bool is_leader = member.id == generation_.leader_id;
    size_t bytes = 0;
    for (const Member& other : members_) {
        if (&other != &member && !is_leader) continue;
        bytes += subscription_of(other).data.size();
        if (bytes > kExaminedBytesMax) return std::nullopt;
        topics.merge(subscribed_topics(subscription_of(other)));
    }
    return topics;
}

std::set<std::string> Group::topics_to_confirm(const MemberIdentity& sender) {
    const Member* member = find(sender.member_id, sender.instance_id);
    if (member == nullptr) return {};
    std::set<std::string> topics = find_unwatched(*member).value_or(std::set<std::string>());
    for (const PerTopic<int32_t>& kept : kept_partitions(subscription_of(*member))) topics.insert(kept.name);
    return topics;
}

SyncGroupResponse Group::confirm_assignment(const MemberIdentity& sender, SyncGroupResponse response,
                                            const CreationIndexes& topics, Instant now) {
    Member* member = nullptr;
    if (const ErrorCode error = check_member(sender, now, member); error != ErrorCode::none) return {error};

    // A member that has restarted without a rebalance may have missed new partitions while it was down. In that case,
    // the group has to rebalance after all.
    const bool may_be_outdated = newest_creation(topics) > assignment_index_ || !find_unwatched(*member);
    if (member->inherits_assignment && may_be_outdated) {
        end_generation(sender.generation, now);
        return {ErrorCode::rebalance_in_progress};
    }
    member->inherits_assignment = false;

    // A member must not keep its position in a partition that was deleted and created again since its last assignment.
    const Index previous = member->assignment_index;
    if (previous != Index{} && has_newer_partition(kept_partitions(subscription_of(*member)), topics, previous))
        return revoke_partitions(*member, std::move(response), sender.generation, now);

    member->assignment_index = assignment_index_;
    member->refused_syncs = 0;
    return response;
}

/// Returns a replacement for `response` that makes a consumer discard its partitions and its positions in them. That is
/// an error, which repeats because it can be lost. The exception is a consumer that keeps its partitions despite the
/// error, as kafka-python does. It gets an empty assignment, which Kafka Streams could not decode, and a rebalance.
SyncGroupResponse Group::revoke_partitions(Member& member, SyncGroupResponse response, int32_t generation,
                                           Instant now) {
    if (member.refused_syncs < kRefusedSyncsMax) {
        ++member.refused_syncs;
        return {ErrorCode::illegal_generation};
    }

    response.assignment = make_empty_assignment();
    end_generation(generation, now);
    return response;
}

ErrorCode Group::heartbeat(const MemberIdentity& sender, Instant now) {
    Member* member = nullptr;
    const ErrorCode error = check_member(sender, now, member);
    if (error != ErrorCode::none || !is_joining()) return error;

    if (member->state != Member::State::restored || now >= member->grace_ends_at)
        return ErrorCode::rebalance_in_progress;
    // After this response, the member may assume that it has its entire rebalance timeout to join.
    phase_deadline_ = std::max(phase_deadline_, now + member->rebalance_timeout);
    return ErrorCode::none;
}

ErrorCode Group::check_commit(const MemberIdentity& sender, Instant now) {
    // A consumer that assigns its own partitions commits without a generation, which only an empty group allows.
    if (phase_ == Phase::empty && sender.generation < 0) return ErrorCode::none;

    // Members may commit except in the second phase of a rebalance. They commit in the first phase just before joining.
    Member* member = nullptr;
    const ErrorCode error = check_member(sender, now, member);
    if (error != ErrorCode::none) return error;
    const bool awaits_assignment = phase_ == Phase::syncing || member->assignment_index == Index{};
    return awaits_assignment ? ErrorCode::rebalance_in_progress : ErrorCode::none;
}

std::optional<Index> Group::assignment_index_of(const MemberIdentity& sender) {
    const Member* member = find(sender.member_id, sender.instance_id);
    if (member == nullptr || member->is_pending()) return std::nullopt;
    return member->assignment_index;
}

ErrorCode Group::leave(const std::string& member_id, const std::optional<std::string>& instance_id, Instant now) {
    const Member* member = find(member_id, instance_id);
    if (member == nullptr) return ErrorCode::unknown_member_id;
    if (!member_id.empty() && member->id_hash != hash_of(member_id)) return ErrorCode::fenced_instance_id;
    remove_members([member](const Member& other) { return &other == member; }, now);
    return ErrorCode::none;
}

void Group::remove_members(const std::function<bool(const Member&)>& should_remove, Instant now) {
    bool needs_rebalance = false;
    for (auto next = members_.begin(); next != members_.end();) {
        const auto member = next++;
        if (!should_remove(*member)) continue;
        member->fail_replies(ErrorCode::unknown_member_id);
        needs_rebalance |= !member->is_pending();
        members_.erase(member);
    }

    if (needs_rebalance) on_members_changed();
    if (needs_rebalance && phase_ != Phase::empty) start_rebalance(now);
    try_start_generation(now);
    DCHECK(check_invariants());
}

void Group::expire(Instant now) {
    // A member that waits for a reply from the group never expires.
    const bool is_sync_overdue = phase_ == Phase::syncing && now >= phase_deadline_;
    remove_members(
        [&](const Member& member) {
            return !member.join_reply && !member.sync_reply && (is_sync_overdue || now >= member.expires_at);
        },
        now);
}

void Group::remove_revoked(const std::function<bool(uint64_t credential_id)>& is_revoked, Instant now) {
    remove_members([&](const Member& member) { return is_revoked(member.credential_id); }, now);
}

std::set<std::string> Group::find_subscribed(const std::set<std::string>& topics) const {
    std::set<std::string> found;
    size_t bytes = 0;
    for (const Member& member : members_) {
        if (member.is_pending()) continue;
        if (!member.has_joined()) return topics;
        bytes += member.protocols.front().bytes.data.size();
        if (bytes > kExaminedBytesMax) return topics;
        for (const std::string& topic : subscribed_topics(member.protocols.front().bytes))
            if (topics.contains(topic)) found.insert(topic);
    }
    return found;
}

std::string_view Group::state_name() const {
    constexpr const char* kPhaseNames[] = {"Empty", "PreparingRebalance", "PreparingRebalance", "CompletingRebalance",
                                           "Stable"};
    return kPhaseNames[static_cast<size_t>(phase_)];
}

void Group::describe(DescribeGroupsResponse::Item& out) const {
    const bool is_stable = phase_ == Phase::stable;
    out.state = state_name();
    out.protocol_type = protocol_type_;
    if (is_stable) out.protocol = generation_.protocol;
    for (const Member& member : members_)
        if (member.has_joined())
            out.members.push_back({member.id, member.instance_id, member.client_id, "/" + member.host,
                                   is_stable ? member.find_protocol(generation_.protocol)->bytes : Bytes(),
                                   is_stable ? member.assignment : Bytes()});
}

bool Group::check_invariants() const {
    const bool has_generation = phase_ == Phase::syncing || phase_ == Phase::stable;
    bool has_leader = false;
    for (const Member& member : members_) {
        CHECK(member.memory != nullptr);
        CHECK_EQ(member.has_joined(), !member.protocols.empty());
        CHECK_IMPLIES(member.join_reply, is_joining() && member.has_joined());
        CHECK_IMPLIES(member.sync_reply, phase_ == Phase::syncing && member.has_joined());
        CHECK_IMPLIES(has_generation && !member.is_pending(), member.find_protocol(generation_.protocol) != nullptr);
        has_leader |= member.has_joined() && member.id == generation_.leader_id;
    }

    CHECK_IMPLIES(has_generation, has_leader);
    CHECK_EQ(phase_ == Phase::empty, std::ranges::all_of(members_, &Member::is_pending));
    CHECK_IMPLIES(phase_ == Phase::empty, !assigned_generation_);
    CHECK_IMPLIES(assignment_index_ != Index{}, assigned_generation_.has_value());
    CHECK_IMPLIES(phase_ == Phase::restored || phase_ == Phase::stable, assigned_generation_ == generation_.number);
    return true;
}

}  // namespace raftd::gateway::kafka
