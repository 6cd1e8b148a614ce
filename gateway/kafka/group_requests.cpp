// The requests of consumer groups. Group holds the membership. The committed offset of a partition is the cursor
// kafka/GROUP of that partition's topic, so a group without members exists for as long as it has a cursor.
//
// The requests of administrative tools and OffsetFetch run as tasks (task.h). The others wait without a stack, because
// thousands of members can wait for a long time.
#include "base/format.h"
#include "gateway/kafka/brokers.h"
#include "gateway/kafka/task.h"
#include "io/http.h"

namespace raftd::gateway::kafka {
namespace {

constexpr int32_t kSessionTimeoutMaxMs = 3'600'000;
constexpr size_t kGroupProtocolsMax = 16, kClientIdBytesMax = 100;
constexpr uint64_t kGroupMemberBytes = 512;  // estimated, without the contents of the member's request
/// A command stays below 4 KiB, unless it has only one cursor. The overhead covers everything but the metadata.
constexpr size_t kCursorsPerCommit = 128, kCommitCursorBytesMax = 3800, kCommitOverheadBytes = 256;
/// The offsets or groups that a request collects count against the quota once they exceed kFreeListingBytes.
constexpr uint64_t kListedItemBytes = 96, kFreeListingBytes = 64u << 10;
constexpr char kGroupMemoryAdvice[] = "consumer groups need more memory; raise memory_bytes_max in gateway.toml";

/// What a group has committed for one partition.
struct Commit {
    int64_t offset = kNoOffset;
    std::string metadata = {};
};
/// The new contents of cursors, by topic. kNoOffset removes the cursor.
using CursorChanges = std::map<TopicId, Commit>;
/// The commits of a group, by topic and partition.
using Commits = std::map<std::string, std::map<int32_t, Commit>>;

std::string cursor_name(const std::string& group) { return std::string(kGroupCursorPrefix) + group; }

ErrorCode check_group(const Exchange& exchange, const std::string& group) {
    if (!exchange.may(Permission::cursor, cursor_name(group))) return ErrorCode::group_authorization_failed;
    return group.empty() || group.size() > proto::kGroupNameBytesMax ? ErrorCode::invalid_group_id : ErrorCode::none;
}

/// Returns the reason why this gateway cannot describe `group`, or ErrorCode::none.
ErrorCode check_coordinator(const Exchange& exchange, const std::string& group) {
    if (const ErrorCode error = check_group(exchange, group); error != ErrorCode::none) return error;
    return exchange.services.coordinator.epoch() != 0 ? ErrorCode::none : ErrorCode::not_coordinator;
}

/// Returns the reason why the request must not change `group`, or ErrorCode::none. A request can wait in a socket for
/// any length of time, so the connection must have been opened in the current epoch. An older connection is closed.
ErrorCode check_change(Exchange& exchange, const std::string& group) {
    if (const ErrorCode error = check_coordinator(exchange, group); error != ErrorCode::none) return error;
    if (exchange.origin.epoch == exchange.services.coordinator.epoch()) return ErrorCode::none;
    exchange.close_afterward();
    return ErrorCode::not_coordinator;
}

/// Returns true if the client has only the plain read permission, and no member in `group`, which may be nullptr.
/// Anyone who can describe a group learns the IDs of its members, so an ID proves nothing.
bool is_outsider(const Exchange& exchange, const Group* group) {
    const Permissions& permissions = exchange.client.permissions;
    if (!exchange.backend.auth || permissions.admin || permissions.is_limited()) return false;
    return group == nullptr || !group->has_member_of(exchange.caller(), exchange.client.credential_id);
}

/// Returns the group if the client may act for its members, and otherwise nullptr.
Group* find_own_group(Exchange& exchange, const std::string& name) {
    Group* group = exchange.services.coordinator.find(name);
    return is_outsider(exchange, group) ? nullptr : group;
}

/// Returns the size of what the response has copied from its group.
uint64_t copied_bytes(const LeaveGroupResponse& response) {
    uint64_t bytes = 0;
    for (const auto& member : response.members)
        bytes += sizeof member + member.id.size() + member.instance_id.value_or("").size();
    return bytes;
}
uint64_t copied_bytes(const SyncGroupResponse& response) { return response.assignment.data.size(); }
uint64_t copied_bytes(const JoinGroupResponse& response) {
    uint64_t bytes = 0;
    for (const JoinGroupResponse::Member& member : response.members)
        bytes +=
            sizeof member + member.id.size() + member.instance_id.value_or("").size() + member.metadata.data.size();
    return bytes;
}

/// Sends a successful response of the group.
template <class Response>
void deliver(Exchange& exchange, const MemberIdentity&, Response response) {
    exchange.respond(std::move(response));
}

/// Returns the result of Group::confirm_assignment() for the topics in `listing`.
SyncGroupResponse confirm_assignment(Exchange& exchange, const MemberIdentity& sender, SyncGroupResponse response,
                                     const Result<TopicListing>& listing) {
    if (exchange.services.coordinator.epoch() != exchange.origin.epoch) return {ErrorCode::not_coordinator};
    if (!listing) return {ErrorCode::coordinator_not_available};
    Group* group = exchange.services.coordinator.find(sender.group);
    if (group == nullptr) return {ErrorCode::unknown_member_id};

    CreationIndexes topics;
    for (const auto& [name, partitions] : listing->topics) {
        std::vector<Index>& indexes = topics[name];
        for (const TopicListing::Partition& partition : partitions) indexes.push_back(creation_index(partition.id));
    }
    return group->confirm_assignment(sender, std::move(response), topics, exchange.backend.clock.now());
}

/// Sends an assignment, unless the topics have changed in a way that the member cannot notice.
void deliver(Exchange& exchange, const MemberIdentity& sender, SyncGroupResponse response) {
    Group* group = exchange.services.coordinator.find(sender.group);
    std::set<std::string> names = group != nullptr ? group->topics_to_confirm(sender) : std::set<std::string>();

    uint64_t bytes = 0;
    for (const std::string& name : names) bytes += kListedItemBytes + name.size();
    if (bytes > kFreeListingBytes && !exchange.charge_listing(bytes)) {
        exchange.log_rejection("kafka_memory", kGroupMemoryAdvice);
        return exchange.respond(SyncGroupResponse{ErrorCode::coordinator_not_available});
    }

    exchange.look_up(std::move(names),
                     [&exchange, sender, response = std::move(response)](const Result<TopicListing>& listing) mutable {
                         exchange.respond(confirm_assignment(exchange, sender, std::move(response), listing));
                     });
}

/// Responds once the group has decided `reply` and the cluster has stored what the reply promises. Responds with
/// `failure` instead if this gateway stops being the coordinator. The session of `sender` does not expire meanwhile.
template <class Response>
void respond_when_stored(Exchange& exchange, const MemberIdentity& sender, Reply<Response> reply, Response failure) {
    exchange.release_decoded();
    exchange.await([&exchange, sender, reply, failure](Instant now) {
        Coordinator& coordinator = exchange.services.coordinator;
        exchange.mark_long_poll();

        // An error promises nothing, so it is sent without waiting for the cluster.
        if (*reply && (*reply)->error != ErrorCode::none) {
            exchange.respond(std::move(**reply));
        } else if (coordinator.epoch() != exchange.origin.epoch) {
            exchange.respond(failure);
        } else if (*reply) {
            if (Group* group = coordinator.find(sender.group)) group->heartbeat(sender, now);
            const uint64_t bytes = copied_bytes(**reply);
            exchange.hold_response(bytes);
            if (coordinator.request_stored(sender.group)) {
                deliver(exchange, sender, std::move(**reply));
                return true;
            }

            if (bytes > io::kSmallWriteBytes && !exchange.has_memory_for_response())
                exchange.respond(failure);  // the client tries again
        }
        return exchange.is_finished();
    });
}

/// Returns the quota for keeping the contents of the request in a group, or nullptr if there is no memory.
std::unique_ptr<Quotas::Usage> charge_request(Exchange& exchange) {
    auto memory = std::make_unique<Quotas::Usage>(exchange.backend.quotas, exchange.caller());
    if (memory->try_add(Resource::kafka_state_bytes, kGroupMemberBytes + exchange.request_bytes())) return memory;
    exchange.log_rejection("kafka_memory", kGroupMemoryAdvice);
    return nullptr;
}

ErrorCode commit_error(Exchange& exchange, const Error& cause) {
    if (cause.reason == Reason::fenced) return ErrorCode::not_coordinator;
    const bool is_full = cause.reason == Reason::cursor_limit || cause.reason == Reason::too_large;
    exchange.log_rejection("kafka_commit",
                           cause.message + (is_full ? "; delete unused groups with raftctl group delete" : ""));

    if (cause.reason == Reason::too_large) return ErrorCode::offset_metadata_too_large;
    if (is_full) return ErrorCode::invalid_commit_offset_size;
    if (cause.code == Errc::bad_input) return ErrorCode::invalid_group_id;
    return cause.code == Errc::denied ? ErrorCode::group_authorization_failed : ErrorCode::coordinator_not_available;
}

/// Calls `then` once the group's earlier commits have finished, or with an error if that takes too long.
void await_turn(Exchange& exchange, const std::string& group, const Coordinator::CommitTicket& ticket,
                std::function<void(ErrorCode)> then) {
    const client::LeaderTimeout timeout(exchange.backend.session.pool(), exchange.backend.clock.now());
    exchange.await([=, &exchange, then = std::move(then)](Instant now) {
        const bool is_next = exchange.services.coordinator.is_next(group, ticket);
        exchange.wake_at(timeout.deadline());
        if (!is_next && !timeout.has_expired(now)) return false;
        then(is_next ? ErrorCode::none : ErrorCode::coordinator_not_available);
        return true;
    });
}

pb::CommitOffsets::Cursor to_cursor(TopicId topic, const Commit& commit) {
    pb::CommitOffsets::Cursor cursor;
    cursor.set_topic(raw(topic));
    // A negative offset makes the consumer choose a new position, so all records count as unread.
    cursor.set_lsn(raw(to_position(commit.offset < kNoOffset ? 0 : commit.offset)));
    cursor.set_negative_offset(commit.offset < kNoOffset ? commit.offset : 0);
    cursor.set_metadata(commit.metadata);
    return cursor;
}

/// Applies `changes` after the group's earlier commits, and then calls `then` with the first error. The changes can
/// take several commands, so those of the topics before `failed_from` have been applied in any case.
void commit_cursors(Exchange& exchange, const std::string& group, const Coordinator::CommitTicket& ticket,
                    CursorChanges changes, std::function<void(ErrorCode, TopicId failed_from)> then,
                    bool is_from_member = false) {
    if (changes.empty()) return then(ErrorCode::none, kNoTopic);
    const auto fail = [then, first = changes.begin()->first](ErrorCode error) { then(error, first); };
    await_turn(exchange, group, ticket, [=, &exchange, changes = std::move(changes)](ErrorCode error) mutable {
        if (error != ErrorCode::none) return fail(error);

        pb::Request request;
        pb::CommitOffsets& commit = *request.mutable_commit_offsets();
        commit.set_name(cursor_name(group));
        commit.set_coordinator_epoch(*ticket);
        commit.set_is_from_member(is_from_member);
        for (size_t bytes = 0; !changes.empty(); changes.erase(changes.begin())) {
            pb::CommitOffsets::Cursor cursor = to_cursor(changes.begin()->first, changes.begin()->second);
            bytes += cursor.ByteSizeLong() + 3;  // with its tag and length
            if (commit.cursors_size() == kCursorsPerCommit ||
                (bytes > kCommitCursorBytesMax && !commit.cursors().empty()))
                break;
            *commit.add_cursors() = std::move(cursor);
        }

        exchange.query(exchange.on_behalf(request),
                       [=, &exchange, changes = std::move(changes)](const QueryResult& result) mutable {
                           if (!result) return fail(commit_error(exchange, result.error()));
                           commit_cursors(exchange, group, ticket, std::move(changes), then, is_from_member);
                       });
    });
}

/// Returns the request for the cursors of `group`, or for all cursors if `group` is empty.
pb::Request cursors_request(const std::string& group, const std::string& page = {}) {
    pb::Request request;
    request.mutable_cursors()->set_page(page);
    if (!group.empty()) request.mutable_cursors()->set_name(cursor_name(group));
    request.mutable_cursors()->set_in_all_topics(!group.empty());
    return request;
}

/// Passes each cursor of cursors_request() to `visit`, which returns the memory that it has used. Returns false if a
/// query fails or the memory is exhausted.
bool visit_cursors(Task& task, const std::string& group, const std::function<uint64_t(const pb::CursorInfo&)>& visit) {
    std::string page;
    for (uint64_t total_bytes = 0;;) {
        const auto found = client::call_retention(task, cursors_request(group, page), client::Authority::program);
        if (!found) return false;

        uint64_t bytes = 0;
        for (const pb::CursorInfo& cursor : (*found)->cursors()) bytes += visit(cursor);
        total_bytes += bytes;
        if (total_bytes > kFreeListingBytes && !task.exchange.charge_listing(bytes)) break;
        page = (*found)->next_page();
        if (page.empty()) return true;
    }
    task.exchange.log_rejection(
        "kafka_memory", "a list of offsets or groups needs more memory; raise memory_bytes_max in gateway.toml");
    return false;
}

/// Responds to `request` with `error` for every partition.
void refuse_commit(Exchange& exchange, const OffsetCommitRequest& request, ErrorCode error) {
    OffsetCommitResponse response{mirror_topics<OffsetCommitResponse>(request.topics)};
    for (auto& topic : response.topics)
        for (OffsetCommitResponse::Partition& partition : topic.partitions) partition.error = error;
    exchange.respond(std::move(response));
}

/// Starts a rebalance after `sender` has tried to commit in `topic`, which is newer than its assignment.
void reassign(Exchange& exchange, const MemberIdentity& sender, const std::string& topic) {
    exchange.log_rejection("kafka_commit",
                           fmt::format("the topic {} is newer than the member's assignment, so the group {} rebalances",
                                       topic, sender.group));
    if (Group* group = exchange.services.coordinator.find(sender.group))
        group->end_generation(sender.generation, exchange.backend.clock.now());
}

/// `assignment_index` is the result of Group::assignment_index_of() at the arrival of the request.
void commit_offsets(Exchange& exchange, const OffsetCommitRequest& request, std::optional<Index> assignment_index,
                    const Coordinator::CommitTicket& ticket, const Result<TopicListing>& listing) {
    if (!listing) return refuse_commit(exchange, request, commit_error(exchange, listing.error()));

    const auto response = std::make_shared<OffsetCommitResponse>();
    response->topics = mirror_topics<OffsetCommitResponse>(request.topics);
    const auto undecided = std::make_shared<std::vector<std::pair<TopicId, ErrorCode*>>>();  // points into `response`
    const uint64_t metadata_bytes_max =
        std::min(kCommitMetadataBytesMax,
                 exchange.backend.session.pool().lowest_limits().batch_bytes_max - kCommitOverheadBytes);

    CursorChanges changes;
    const std::string* newer_topic = nullptr;
    for (size_t t = 0; t < request.topics.size(); ++t)
        for (size_t p = 0; p < request.topics[t].partitions.size(); ++p) {
            const auto& [index, offset, metadata] = request.topics[t].partitions[p];
            const TopicListing::Partition* found = listing->find(request.topics[t].name, index);
            ErrorCode& error = response->topics[t].partitions[p].error;
            if (!exchange.may(Permission::read, request.topics[t].name))
                error = ErrorCode::topic_authorization_failed;
            else if (found == nullptr)
                error = ErrorCode::unknown_topic_or_partition;
            else if (assignment_index && creation_index(found->id) > *assignment_index)
                error = ErrorCode::illegal_generation;
            else if (metadata && metadata->size() > metadata_bytes_max)
                error = ErrorCode::offset_metadata_too_large;
            else
                changes[found->id] = {offset, metadata.value_or("")};
            if (error == ErrorCode::none) undecided->emplace_back(found->id, &error);
            if (error == ErrorCode::illegal_generation) newer_topic = &request.topics[t].name;
        }

    if (newer_topic != nullptr) reassign(exchange, request.sender, *newer_topic);
    commit_cursors(
        exchange, request.sender.group, ticket, std::move(changes),
        [&exchange, response, undecided](ErrorCode error, TopicId failed_from) {
            for (const auto& [topic, result] : *undecided)
                if (topic >= failed_from) *result = error;
            exchange.respond(std::move(*response));
        },
        assignment_index.has_value());
}

/// Adds `cursor` to `commits`, and returns the memory that this takes. Unless `adds_partitions` is true, fills in only
/// the partitions that `commits` has already.
uint64_t add_commit(const Exchange& exchange, const pb::CursorInfo& cursor, bool adds_partitions, Commits& commits) {
    const auto partition = split_partition_name(cursor.topic() == 0 ? kAllTopic : cursor.topic_name());
    if (!partition || !exchange.may(Permission::read, partition->first)) return 0;
    const auto& [name, index] = *partition;
    const auto topic = commits.find(name);
    if (!adds_partitions && (topic == commits.end() || !topic->second.contains(index))) return 0;

    const uint64_t topic_bytes = topic == commits.end() ? kListedItemBytes + name.size() : 0;
    // Many clients commit only the offset after a record that they have received. If compaction has removed all records
    // from that offset on, the end is the same place, and lets tools show that the group has no lag.
    const Position next{cursor.lag_records() == 0 ? std::max(cursor.lsn(), cursor.end()) : cursor.lsn()};
    commits[name][index] = {cursor.negative_offset() != 0 ? cursor.negative_offset() : to_offset(next),
                            cursor.metadata()};
    return topic_bytes + (adds_partitions ? kListedItemBytes : 0) + cursor.metadata().size();
}

void respond_with_offsets(Exchange& exchange, const OffsetFetchRequest& request, Commits commits, ErrorCode error) {
    OffsetFetchResponse response{.error = error};
    // A partition that is requested again gets no metadata, which could otherwise make the response huge.
    const auto add = [&](int32_t index, Commit& commit, ErrorCode code) {
        response.topics.back().partitions.push_back({index, commit.offset, code, std::exchange(commit.metadata, {})});
    };

    if (!request.topics) {
        for (auto& [name, partitions] : commits) {
            response.topics.push_back({name});
            for (auto& [index, commit] : partitions) add(index, commit, ErrorCode::none);
        }
        return exchange.respond(std::move(response));
    }

    for (const PerTopic<int32_t>& topic : *request.topics) {
        response.topics.push_back({topic.name});
        std::map<int32_t, Commit>& of_topic = commits[topic.name];
        const bool is_denied = error == ErrorCode::none && !exchange.may(Permission::read, topic.name);
        for (const int32_t index : topic.partitions)
            add(index, of_topic[index], is_denied ? ErrorCode::topic_authorization_failed : error);
    }
    exchange.respond(std::move(response));
}

/// Describes the group `name`, except for its members.
DescribeGroupsResponse::Item describe_group(Task& task, const std::string& name, bool wants_operations) {
    const ErrorCode error = check_coordinator(task.exchange, name);
    DescribeGroupsResponse::Item item{error, name, error == ErrorCode::none ? "Empty" : ""};
    if (error != ErrorCode::none) return item;
    if (wants_operations) item.operations = kMayRead | kMayDescribe | kMayDelete;  // access to a group allows these
    if (task.exchange.services.coordinator.find(name) != nullptr) return item;

    // A group without members exists only if it has a cursor.
    item.state = "Dead";
    const bool is_complete = visit_cursors(task, name, [&](const pb::CursorInfo&) {
        item.state = "Empty";
        item.protocol_type = "consumer";
        return uint64_t{0};
    });
    if (!is_complete) item.error = ErrorCode::coordinator_not_available;
    return item;
}

/// Returns the first error of commit_cursors().
ErrorCode remove_cursors(Task& task, const std::string& group, const Coordinator::CommitTicket& ticket,
                         CursorChanges removals) {
    return task.wait_for<ErrorCode>([&](auto then) {
        commit_cursors(task.exchange, group, ticket, std::move(removals),
                       [then](ErrorCode error, TopicId) { then(error); });
    });
}

ErrorCode delete_group(Task& task, const std::string& name) {
    Exchange& exchange = task.exchange;
    Coordinator& coordinator = exchange.services.coordinator;
    if (const ErrorCode error = check_change(exchange, name); error != ErrorCode::none) return error;
    if (!task.check_stack()) return ErrorCode::coordinator_not_available;

    // Static members never leave, so a tool may wait exactly for their session timeout. The periodic expiry could
    // come later than that.
    if (Group* group = coordinator.find(name)) group->expire(exchange.backend.clock.now());
    if (coordinator.find(name) != nullptr) return ErrorCode::non_empty_group;

    // Only one request per group holds a list of its cursors.
    const Coordinator::CommitTicket ticket = coordinator.queue_commit(name);
    ErrorCode error = task.wait_for<ErrorCode>([&](auto then) { await_turn(exchange, name, ticket, then); });

    bool exists = false;
    for (std::string page; error == ErrorCode::none;) {
        const auto found = client::call_retention(task, cursors_request(name, page), client::Authority::program);
        if (!found) return ErrorCode::coordinator_not_available;

        CursorChanges removals;
        for (const pb::CursorInfo& cursor : (*found)->cursors()) {
            if (!exchange.may(Permission::read, cursor.topic_name())) return ErrorCode::group_authorization_failed;
            removals[TopicId{cursor.topic()}] = {};
            exists = true;
        }
        error = remove_cursors(task, name, ticket, std::move(removals));
        page = (*found)->next_page();
        if (page.empty()) return exists ? error : ErrorCode::group_id_not_found;
    }
    return error;
}

/// Removes the offsets of the partitions in `request` that no member of the group is subscribed to.
OffsetDeleteResponse delete_offsets(Task& task, const OffsetDeleteRequest& request) {
    Exchange& exchange = task.exchange;
    if (const ErrorCode error = check_change(exchange, request.group); error != ErrorCode::none) return {error};

    // The group's later commits wait for this ticket, so a request that still waits for a stack must not have one.
    const Coordinator::CommitTicket ticket = exchange.services.coordinator.queue_commit(request.group);
    const QueryResult cursors = task.query(cursors_request(request.group));
    if (!cursors) return {ErrorCode::coordinator_not_available};
    if ((*cursors)->retained().cursors().empty() && exchange.services.coordinator.find(request.group) == nullptr)
        return {ErrorCode::group_id_not_found};
    const Result<TopicListing> listing = task.look_up(topic_names(request.topics));
    if (!listing) return {ErrorCode::coordinator_not_available};

    const Group* group = exchange.services.coordinator.find(request.group);
    if (group != nullptr && !group->protocol_type().empty() && group->protocol_type() != "consumer")
        return {ErrorCode::non_empty_group};
    const auto subscribed =
        group != nullptr ? group->find_subscribed(topic_names(request.topics)) : std::set<std::string>();

    OffsetDeleteResponse response{.topics = mirror_topics<OffsetDeleteResponse>(request.topics)};
    CursorChanges removals;
    for (auto& [name, partitions] : response.topics)
        for (auto& [index, error] : partitions) {
            const TopicListing::Partition* found = listing->find(name, index);
            if (!exchange.may(Permission::read, name))
                error = ErrorCode::topic_authorization_failed;
            else if (found == nullptr)
                error = ErrorCode::unknown_topic_or_partition;
            else if (subscribed.contains(name))
                error = ErrorCode::group_subscribed_to_topic;
            else
                removals[found->id] = {kNoOffset};
        }

    const ErrorCode error = remove_cursors(task, request.group, ticket, std::move(removals));
    return error == ErrorCode::none ? std::move(response) : OffsetDeleteResponse{error};
}

/// Returns true if `states` is empty or contains `state`, in any case.
bool matches_state(const std::vector<std::string>& states, std::string_view state) {
    const auto lower = [](unsigned char c) { return std::tolower(c); };
    return states.empty() || std::ranges::any_of(states, [&](const std::string& wanted) {
               return std::ranges::equal(wanted, state, {}, lower, lower);
           });
}

/// Returns the groups that have members or committed offsets, that match `states`, and that the caller may see.
ListGroupsResponse list_groups(Task& task, const std::vector<std::string>& states) {
    const Exchange& exchange = task.exchange;
    std::map<std::string, std::string> types;  // the protocol type by group
    const auto add = [&](const pb::CursorInfo& cursor) -> uint64_t {
        const std::string& name = cursor.name();
        if (!name.starts_with(kGroupCursorPrefix) || !exchange.may(Permission::cursor, name)) return 0;
        const bool is_new = types.try_emplace(name.substr(kGroupCursorPrefix.size()), "consumer").second;
        return is_new ? kListedItemBytes + name.size() : 0;
    };
    if (!visit_cursors(task, {}, add)) return {ErrorCode::coordinator_not_available};

    for (const auto& [name, group] : exchange.services.coordinator.groups())
        if (group.member_count() != 0) types[name] = group.protocol_type().empty() ? "consumer" : group.protocol_type();

    ListGroupsResponse response;
    std::map<std::string_view, bool> is_wanted;  // by state, because `states` can be long
    for (const auto& [name, type] : types) {
        const Group* group = exchange.services.coordinator.find(name);
        const std::string_view state = group != nullptr ? group->state_name() : "Empty";
        if (!is_wanted.contains(state)) is_wanted[state] = matches_state(states, state);
        if (is_wanted[state] && exchange.may(Permission::cursor, cursor_name(name)))
            response.groups.push_back({name, type, std::string(state)});
    }
    return response;
}

}  // namespace

void handle_find_coordinator(Exchange& exchange, FindCoordinatorRequest request) {
    if (request.is_for_transaction) {
        exchange.log_rejection("kafka_unsupported", "transactions are not supported");
        // Only this code makes both the Java client and librdkafka give up and show the message (design.md#kafka).
        return exchange.respond(
            FindCoordinatorResponse{ErrorCode::cluster_authorization_failed,
                                    "transactions are not supported by raftd; remove transactional.id"});
    }

    if (!exchange.may(Permission::cursor, cursor_name(request.key)))
        return exchange.respond(FindCoordinatorResponse{
            ErrorCode::group_authorization_failed,
            fmt::format(
                "the read permission is required for the entire log, or a cursor grant that matches the group {:.200}",
                request.key)});

    const Registration& registration = exchange.backend.registration;
    const Brokers brokers(registration, exchange.origin.listener);
    if (const Brokers::Broker* broker = brokers.find(registration.table().coordinator()))
        return exchange.respond(FindCoordinatorResponse{ErrorCode::none, {}, broker->id, broker->host, broker->port});

    const std::string reason =
        fmt::format("no gateway with the listener {} coordinates groups; run raftctl why", exchange.origin.listener);
    exchange.log_rejection("kafka_coordinator", reason);
    exchange.respond(FindCoordinatorResponse{ErrorCode::coordinator_not_available, reason});
}

/// Returns true if `request` can add to the members of `caller`. A static member that restarts replaces itself.
bool is_new_member(Coordinator& coordinator, const JoinGroupRequest& request, const std::string& caller) {
    if (!request.member_id.empty()) return false;
    Group* group = coordinator.find(request.group);
    return group == nullptr || !request.instance_id || !group->has_member_of(caller, 0, request.instance_id);
}

/// Requires that the owner of the group, if any, allows the client to join.
static void join_group(Exchange& exchange, JoinGroupRequest request) {
    Coordinator& coordinator = exchange.services.coordinator;
    const std::string name = request.group;
    const auto failure = [id = request.member_id](ErrorCode code) {
        return JoinGroupResponse{.error = code, .member_id = id};
    };

    if (const ErrorCode error = check_change(exchange, name); error != ErrorCode::none)
        return exchange.respond(failure(error));
    if (request.session_timeout_ms <= 0 || request.session_timeout_ms > kSessionTimeoutMaxMs)
        return exchange.respond(failure(ErrorCode::invalid_session_timeout));
    if (request.protocols.size() > kGroupProtocolsMax)
        return exchange.respond(failure(ErrorCode::inconsistent_group_protocol));

    // The group keeps the request, so its memory is charged. A client retries after COORDINATOR_NOT_AVAILABLE, which is
    // the response to this limit and to the following ones.
    auto memory = charge_request(exchange);
    if (!memory) return exchange.respond(failure(ErrorCode::coordinator_not_available));

    const bool adds_member = is_new_member(coordinator, request, memory->caller());
    if (exchange.client.permissions.is_limited())
        if (const Result<void> fits = coordinator.check_share(name, adds_member, *memory); !fits) {
            exchange.log_rejection("kafka_group_limit", fits.error().message);
            return exchange.respond(failure(ErrorCode::coordinator_not_available));
        }

    Group* group = coordinator.find_or_create(name, adds_member, *memory);
    if (group == nullptr) {
        exchange.log_rejection(
            "kafka_group_limit",
            "cannot join the group: the limit of 1,000 groups or of 10,000 members in total was reached");
        return exchange.respond(failure(ErrorCode::coordinator_not_available));
    }

    // The client sends the member ID back, so encoding must not change it.
    const std::string client_id = to_kafka_string(exchange.header.client_id, kClientIdBytesMax);
    // From version 4 on, a client can be told to join again with the member ID that it is given (KIP-394).
    Group::Joiner joiner{fmt::format("{}-{:016x}", client_id, exchange.services.random.next()),
                         exchange.header.version >= 4,
                         client_id,
                         exchange.peer,
                         coordinator.group_size_max(),
                         std::move(memory),
                         exchange.client.credential_id};

    // The membership is stored in the log for the next coordinator, and a successful response waits for that.
    respond_when_stored(exchange, {name},
                        group->join(std::move(request), std::move(joiner), exchange.backend.clock.now()),
                        failure(ErrorCode::not_coordinator));
}

// A group belongs to the owner of its cursors, and until the first commit to the clients that are its members.
void handle_join_group(Exchange& exchange, JoinGroupRequest request) {
    const bool is_valid = check_change(exchange, request.group) == ErrorCode::none;
    if (!is_valid || !is_outsider(exchange, exchange.services.coordinator.find(request.group)))
        return join_group(exchange, std::move(request));

    const pb::Request cursors = exchange.on_behalf(cursors_request(request.group));
    exchange.query(cursors, [&exchange, request = std::move(request)](const QueryResult& result) mutable {
        const auto refuse = [&](ErrorCode code) {
            exchange.respond(JoinGroupResponse{.error = code, .member_id = request.member_id});
        };
        if (!result) return refuse(ErrorCode::coordinator_not_available);

        const pb::RetentionInfo::GroupOwner owner = (*result)->retained().group_owner();
        const Group* group = exchange.services.coordinator.find(request.group);
        const bool is_free = owner == pb::RetentionInfo::NOBODY && (group == nullptr || !is_outsider(exchange, group));
        if (owner == pb::RetentionInfo::CALLER || is_free) return join_group(exchange, std::move(request));

        exchange.log_rejection("kafka_group_owner",
                               fmt::format("the group {} belongs to another client; use another group.id, or stop its "
                                           "consumers and have an admin run raftctl group reset",
                                           request.group));
        refuse(ErrorCode::group_authorization_failed);
    });
}

void handle_sync_group(Exchange& exchange, SyncGroupRequest request) {
    const MemberIdentity sender = request.sender;
    if (const ErrorCode error = check_change(exchange, sender.group); error != ErrorCode::none)
        return exchange.respond(SyncGroupResponse{error});

    Group* group = find_own_group(exchange, sender.group);
    if (group == nullptr) return exchange.respond(SyncGroupResponse{ErrorCode::unknown_member_id});
    auto memory = charge_request(exchange);
    if (!memory) return exchange.respond(SyncGroupResponse{ErrorCode::coordinator_not_available});
    respond_when_stored(exchange, sender,
                        group->sync(std::move(request), std::move(memory), exchange.backend.clock.now()),
                        {ErrorCode::not_coordinator});
}

void handle_heartbeat(Exchange& exchange, HeartbeatRequest request) {
    ErrorCode error = check_change(exchange, request.sender.group);
    Group* group = find_own_group(exchange, request.sender.group);
    if (error == ErrorCode::none)
        error = group != nullptr ? group->heartbeat(request.sender, exchange.backend.clock.now())
                                 : ErrorCode::unknown_member_id;
    exchange.respond(HeartbeatResponse{error});
}

void refuse_consumer_group_heartbeat(Exchange& exchange) {
    const std::string message = "group.protocol=consumer is not supported by raftd; set group.protocol=classic";
    exchange.log_rejection("kafka_unsupported", message);
    exchange.respond(ConsumerGroupHeartbeatResponse{ErrorCode::unsupported_version, message});
}

// Removing a member takes time in proportion to the size of its group, so a long list takes several turns.
void handle_leave_group(Exchange& exchange, LeaveGroupRequest request) {
    exchange.await([&exchange, request = std::move(request), response = LeaveGroupResponse()](Instant now) mutable {
        response.error = check_change(exchange, request.group);
        Group* group = find_own_group(exchange, request.group);
        const auto leave = [&](const std::string& id, const std::optional<std::string>& instance_id) {
            return group != nullptr ? group->leave(id, instance_id, now) : ErrorCode::unknown_member_id;
        };

        while (response.error == ErrorCode::none && response.members.size() < request.members.size()) {
            if (!exchange.has_time()) return false;
            const auto& [id, instance_id] = request.members[response.members.size()];
            response.members.push_back({id, instance_id, leave(id, instance_id)});
        }
        if (response.error == ErrorCode::none && exchange.header.version < 3)
            response.error = leave(request.member_id, {});

        // Otherwise, the next coordinator could wait for the session of a member that has left.
        respond_when_stored(exchange, {request.group},
                            std::make_shared<std::optional<LeaveGroupResponse>>(std::move(response)),
                            {ErrorCode::not_coordinator});
        return true;
    });
}

void handle_offset_commit(Exchange& exchange, OffsetCommitRequest request) {
    Coordinator& coordinator = exchange.services.coordinator;
    ErrorCode error = check_change(exchange, request.sender.group);

    // A group without members is checked like a new group, which accepts only commits without a generation.
    Group empty(nullptr);
    Group* found = coordinator.find(request.sender.group);
    Group& group = found != nullptr ? *found : empty;
    if (error == ErrorCode::none && found != nullptr && is_outsider(exchange, found))
        error = ErrorCode::unknown_member_id;
    if (error == ErrorCode::none) error = group.check_commit(request.sender, exchange.backend.clock.now());
    if (error != ErrorCode::none) return refuse_commit(exchange, request, error);

    // The commit takes its place in the group's queue before the lookup, so that commits apply in the order of arrival.
    const std::optional<Index> assignment_index = group.assignment_index_of(request.sender);
    const Coordinator::CommitTicket ticket = coordinator.queue_commit(request.sender.group);
    exchange.look_up(topic_names(request.topics), [=, &exchange](const Result<TopicListing>& listing) {
        commit_offsets(exchange, request, assignment_index, ticket, listing);
    });
}

// The cursors are read linearizably, so any gateway can respond.
void handle_offset_fetch(Exchange& exchange, OffsetFetchRequest request) {
    if (const ErrorCode error = check_group(exchange, request.group); error != ErrorCode::none)
        return respond_with_offsets(exchange, request, {}, error);

    Task::start(exchange, [&exchange, request = std::move(request)](Task& task) {
        Commits commits;
        for (const PerTopic<int32_t>& topic : request.topics.value_or(std::vector<PerTopic<int32_t>>())) {
            std::map<int32_t, Commit>& partitions = commits[topic.name];
            for (const int32_t index : topic.partitions) partitions[index] = {};
        }

        const auto add = [&](const pb::CursorInfo& cursor) {
            return add_commit(exchange, cursor, !request.topics, commits);
        };
        if (visit_cursors(task, request.group, add))
            return respond_with_offsets(exchange, request, std::move(commits), ErrorCode::none);
        respond_with_offsets(exchange, request, {}, ErrorCode::not_coordinator);
    });
}

void handle_offset_delete(Exchange& exchange, OffsetDeleteRequest request) {
    Task::start(exchange,
                [request = std::move(request)](Task& task) { task.exchange.respond(delete_offsets(task, request)); });
}

// Clients send this request to every broker and merge the responses, so only the coordinator lists any groups.
void handle_list_groups(Exchange& exchange, ListGroupsRequest request) {
    if (!exchange.may(Permission::cursor, Subject::some())) return exchange.respond(ListGroupsResponse{});
    auto serve = [states = std::move(request.states)](Task& task) { task.exchange.respond(list_groups(task, states)); };
    if (exchange.services.coordinator.epoch() != 0) return Task::start(exchange, std::move(serve), true);
    const bool has_coordinator = exchange.backend.registration.table().coordinator() != 0;
    exchange.respond(ListGroupsResponse{has_coordinator ? ErrorCode::none : ErrorCode::coordinator_not_available});
}

void handle_describe_groups(Exchange& exchange, GroupsRequest request) {
    Task::start(exchange, [&exchange, request = std::move(request)](Task& task) {
        DescribeGroupsResponse response;
        for (const std::string& name : std::set(request.groups.begin(), request.groups.end())) {
            task.yield();
            response.groups.push_back(describe_group(task, name, request.wants_operations));
        }

        // Subscriptions and assignments can take megabytes, so a request must not hold copies of them while it waits.
        for (DescribeGroupsResponse::Item& item : response.groups)
            if (const Group* group = exchange.services.coordinator.find(item.name);
                group && item.error == ErrorCode::none)
                group->describe(item);
        exchange.respond(std::move(response));
    });
}

void handle_delete_groups(Exchange& exchange, GroupsRequest request) {
    Task::start(exchange, [request = std::move(request)](Task& task) {
        DeleteResponse response;
        for (const std::string& name : request.groups) {
            task.yield();
            response.results.push_back({name, delete_group(task, name)});
        }
        task.exchange.respond(std::move(response));
    });
}

}  // namespace raftd::gateway::kafka
