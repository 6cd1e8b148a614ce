// Client: the requests to the leader for cursors, topics, retention and checkpoints.
#include <algorithm>
#include <map>

#include "base/bare_name.h"
#include "base/pattern.h"
#include "client/checkpoint_parts.h"
#include "client/client_impl.h"
#include "client/decode.h"
#include "client/lookups.h"
#include "client/partitions.h"
#include "client/retention.h"
#include "proto/checkpoints.h"
#include "proto/control.pb.h"
#include "proto/requests.h"
#include "proto/serialize.h"

namespace raftd {
namespace {

using client::decode_cursor;
using client::decode_topics;
using client::LeaderResponse;

Error unexpected_response_error() {
    return error(Errc::failed, "a member sent an unexpected response", "compare the versions: raftctl version");
}

Result<RetentionInfo> change_rule(Client::Impl& impl, pb::RuleChange::Op op, std::string_view pattern,
                                  const RetentionRule& rule = {}) {
    if (op != pb::RuleChange::RESUME) TRY_VOID(Pattern::parse(pattern));

    pb::Request request;
    request.mutable_change_rule()->set_op(op);
    request.mutable_change_rule()->set_pattern(std::string(pattern));
    request.mutable_change_rule()->set_age_ms(rule.age ? static_cast<uint64_t>(rule.age->count()) : 0);
    request.mutable_change_rule()->set_bytes_max(rule.bytes.value_or(0));
    if (rule.compact) request.mutable_change_rule()->set_tombstone_ms(client::encode_tombstone_age(rule.tombstone_age));

    TRY(state, impl.call_retention(request));
    return client::decode_retention(*state);
}

Result<void> check_cursor_name(std::string_view name) {
    if (name.empty()) return error(Errc::bad_input, "a cursor name must not be empty");
    return {};
}

Result<void> check_cursor_change(std::string_view name, const Scope& scope, const Location& next,
                                 const std::optional<Location>& expected) {
    TRY_VOID(client::check_location(next, scope));
    if (expected) TRY_VOID(client::check_location(*expected, scope));
    if (expected && !expected->number())
        return error(Errc::bad_input, std::string("the expected ") + scope.unit() + " of a cursor must be a number");
    return check_cursor_name(name);
}

/// Sends `change`. If `expected` is set, the change is a compare-and-set (see set_expected_position()).
Result<void> change_cursor(Client::Impl& impl, pb::CursorChange change, std::optional<Position> expected) {
    pb::Request request;
    *request.mutable_change_cursor() = std::move(change);
    if (expected) client::set_expected_position(request, *expected);
    TRY_VOID(impl.call_retention(request));
    return {};
}

pb::CursorChange make_cursor_change(pb::CursorChange::Op op, const Scope& scope, std::string_view name,
                                    const client::Start& next) {
    pb::CursorChange change;
    change.set_op(op);
    change.set_topic(raw(scope.id()));
    change.set_name(std::string(name));
    change.set_lsn(raw(next.position));
    if (!scope.is_pattern()) return change;
    change.set_pattern(scope.name());
    change.set_accepted_loss(raw(next.accepted_loss));
    change.set_as_of(raw(next.as_of));
    return change;
}

/// Validates `scope` and returns it, with the ID if it is a topic.
Result<Scope> resolve_scope(Client& client, const Scope& scope) {
    if (scope.is_pattern()) TRY_VOID(Pattern::parse(scope.name()));
    if (!scope.is_topic()) return scope;
    TRY(topic, client::find_topic(client, scope));
    return topic.scope();
}

/// Returns the topics in the order of `names`, and caches their IDs for appends and tails.
Result<std::vector<TopicInfo>> find_topics(Client::Impl& impl, std::span<const std::string> names, bool may_create) {
    if (names.empty()) return std::vector<TopicInfo>();

    pb::Request request;
    for (const std::string& text : names) {
        TRY_VOID(check_topic_text(text));
        const std::string name = Scope(text).name();
        if (may_create)
            request.mutable_create_topics()->add_names(name);
        else
            request.mutable_get_topics()->add_names(name);
    }

    TRY(response, impl.call_leader(request.SerializeAsString()));
    std::vector<TopicInfo> topics = decode_topics(response.message->topics());

    const auto scope = impl.use_check.enter();
    for (size_t i = 0; i < names.size(); ++i) {
        const Scope named(names[i]);
        if (i == topics.size() || topics[i].name != named.name())
            return no_topic_error(named.name(), response.message->topics().closest());
        impl.session.topics().remember(named.name(), topics[i].id);
        topics[i].is_partition = named.is_partition();
        topics[i].may_be_new = response.may_have_created && !topics[i].is_new;
    }
    return topics;
}

/// Returns the single checkpoint in the response to an upload request.
Result<Checkpoint> extract_checkpoint(const LeaderResponse& response) {
    if (!response.retention || response.retention->checkpoints_size() != 1) return unexpected_response_error();
    return client::decode_checkpoint(response.retention->checkpoints(0));
}

/// Passes the stored parts of a checkpoint or an unfinished upload to `write`, up to the part that ends at
/// byte `length`.
Result<void> download(Client& client, const Checkpoint& checkpoint, uint64_t length,
                      const std::function<Result<void>(ByteView)>& write) {
    Tail commands = client::Internals::open_tail(client, {.commands_from = Index{checkpoint.id}});
    for (uint64_t offset = 0; offset < length;) {
        const auto command = commands.next();

        if (!command || !*command) {
            if (const auto& cause = client::Internals::of(commands).stream->failure()) return *cause;
            return error(Errc::damaged, "the log ends before the last part of the checkpoint");
        }

        // Other commands lie between the parts. They yield no data and are skipped.
        const std::string data = client::extract_checkpoint_part(checkpoint, offset, as_bytes((*command)->data));
        if (!data.empty()) TRY_VOID(write(as_bytes(data)));
        offset += data.size();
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

Result<LeaderResponse> Client::Impl::call_leader(std::string request, bool accept_any) {
    const auto scope = use_check.enter();
    client::LeaderCall& call = session.leader_call();
    call.start(std::move(request), accept_any);
    wait_for_leader([&] { return call.has_response(); });

    std::optional<LeaderResponse> response = call.take_response();
    if (response && response->error && !accept_any) return *response->error;
    if (response) return std::move(*response);

    // No response has arrived. That an attempt may have taken effect matters more than any error of the connections.
    const Error cause = call.give_up();
    if (cause.code == Errc::unknown) return cause;
    if (auto fatal = session.pool().fatal_error()) return *fatal;
    if (!session.pool().has_ready()) return session.pool().make_connect_error(Errc::unreachable);
    return cause;
}

Result<std::shared_ptr<const pb::RetentionInfo>> Client::Impl::call_retention(const pb::Request& request) {
    TRY(response, call_leader(proto::serialize(request)));
    if (response.retention) return response.retention;
    return unexpected_response_error();
}

// Cursors.

Result<Cursor> Client::Impl::read_cursor(const Scope& scope, std::string_view name) {
    pb::Request request;
    request.mutable_cursors()->set_topic(raw(scope.id()));
    request.mutable_cursors()->set_name(std::string(name));
    TRY(state, call_retention(request));

    if (state->cursors().empty())
        return error(Errc::not_found, "cursor " + std::string(name) + " does not exist", "raftctl cursor list");
    const Cursor cursor = decode_cursor(state->cursors(0));
    if (!scope.is_topic() && cursor.topic != scope.name()) return proto::other_pattern_error(name, cursor.topic);
    return cursor;
}

Result<void> Client::Impl::advance_cursor(const Scope& scope, std::string_view name, const client::Start& next,
                                          std::optional<Position> expected) {
    return change_cursor(*this, make_cursor_change(pb::CursorChange::ADVANCE, scope, name, next), expected);
}

Result<Cursor> Client::cursor(std::string_view name, const Scope& topic) {
    TRY_VOID(check_cursor_name(name));
    TRY(scope, resolve_scope(*this, topic));
    return impl_->read_cursor(scope, name);
}

Result<std::vector<Cursor>> Client::cursors(const Scope& topic) {
    TRY(scope, resolve_scope(*this, topic));
    pb::Request request;
    request.mutable_cursors()->set_topic(raw(scope.id()));
    request.mutable_cursors()->set_page("");

    std::vector<Cursor> cursors;
    do {
        TRY(state, impl_->call_retention(request));
        for (const pb::CursorInfo& info : state->cursors())
            if (!scope.is_pattern() || info.topic_name() == scope.name()) cursors.push_back(decode_cursor(info));
        request.mutable_cursors()->set_page(state->next_page());
    } while (!request.cursors().page().empty());
    return cursors;
}

Result<void> Client::set_cursor(std::string_view name, Location next, const CursorOptions& options) {
    TRY_VOID(check_cursor_change(name, options.topic, next, options.expected));
    if (options.must_not_exist && options.expected)
        return error(Errc::bad_input, "must_not_exist cannot be combined with expected");
    const bool sets_hold = options.hold.value_or(false);
    if (sets_hold && !options.topic.is_log())
        return error(Errc::bad_input, "the cursor of a topic or a pattern cannot have a hold");
    if (!options.topic.is_pattern() && (options.accepted_loss != Lsn{} || options.as_of != Index{}))
        return error(Errc::bad_input, "accepted_loss and as_of apply only to a pattern");
    if (options.hold_bytes_max && (!sets_hold || *options.hold_bytes_max == 0))
        return error(Errc::bad_input, "hold_bytes_max must be positive and requires hold");

    // If the topic is replaced between these two calls, the leader rejects the change.
    TRY(scope, resolve_scope(*this, options.topic));
    const bool is_first_hold = sets_hold && next == Location::first();
    TRY(start, is_first_hold ? client::find_hold_start(*this) : client::find_start(*this, next, options.topic));
    start.accepted_loss = std::max(start.accepted_loss, options.accepted_loss);
    start.as_of = std::max(start.as_of, options.as_of);

    pb::CursorChange change = make_cursor_change(pb::CursorChange::SET, scope, name, start);
    change.set_keeps_hold(scope.is_log() && !options.hold.has_value());
    change.set_hold(sets_hold);
    change.set_hold_bytes_max(options.hold_bytes_max.value_or(0));

    if (options.must_not_exist) return change_cursor(*impl_, std::move(change), Position{});
    return change_cursor(*impl_, std::move(change), options.expected ? options.expected->number() : std::nullopt);
}

Result<void> Client::advance_cursor(std::string_view name, Location next, std::optional<Location> expected,
                                    const Scope& topic) {
    TRY_VOID(check_cursor_change(name, topic, next, expected));
    TRY(scope, resolve_scope(*this, topic));
    TRY(start, client::find_start(*this, next, topic));
    start.as_of = {};  // The lookup has not read from the cursor, so it must not let the advance pass a deletion.
    return impl_->advance_cursor(scope, name, start, expected ? expected->number() : std::nullopt);
}

Result<void> Client::delete_cursor(std::string_view name, const Scope& topic) {
    TRY_VOID(check_cursor_name(name));
    TRY(owner, resolve_scope(*this, topic));
    if (owner.is_pattern()) TRY_VOID(impl_->read_cursor(owner, name));  // fails if the cursor has another pattern
    return change_cursor(*impl_, make_cursor_change(pb::CursorChange::REMOVE, owner, name, {}), {});
}

// Topics.

Result<TopicInfo> Client::topic(std::string_view name) {
    const std::string names[] = {std::string(name)};
    TRY(found, find_topics(*impl_, names, false));
    return found.front();
}

Result<std::vector<TopicInfo>> Client::topics(std::string_view prefix) {
    std::vector<TopicInfo> all;
    pb::Request request;
    request.mutable_get_topics()->set_prefix(std::string(prefix));
    for (;;) {
        TRY(response, impl_->call_leader(request.SerializeAsString()));
        std::vector<TopicInfo> page = decode_topics(response.message->topics());
        for (TopicInfo& topic : page) topic.is_partition = topic.has_partitions;
        all.insert(all.end(), page.begin(), page.end());
        if (!response.message->topics().more() || page.empty()) return all;
        request.mutable_get_topics()->set_after(all.back().name);
    }
}

Result<std::vector<TopicInfo>> Client::create_topics(const std::vector<std::string>& names) {
    return find_topics(*impl_, names, true);
}

Result<std::vector<TopicInfo>> client::find_topics_by_name(Client& client, const std::vector<std::string>& names) {
    return find_topics(*Internals::of(client), names, false);
}

Result<std::vector<TopicInfo>> client::create_partitioned_topic(Client& client, std::string_view name, int64_t count) {
    pb::Request request;
    add_partition_names(request, name, static_cast<uint64_t>(count));
    request.mutable_create_topics()->set_is_exclusive(true);
    TRY(response, Internals::of(client)->call_leader(request.SerializeAsString()));
    return decode_topics(response.message->topics());
}

Result<std::vector<TopicInfo>> client::find_partitions(Client& client, const std::string& name) {
    pb::Request request;
    request.mutable_get_topics()->add_names(name);
    request.mutable_get_topics()->set_with_partitions(check_partitioned_name(name).has_value());
    TRY(response, Internals::of(client)->call_leader(request.SerializeAsString()));
    if (!response.message->topics().topics().empty()) return decode_topics(response.message->topics());
    // Only a lookup without partitions suggests a similar name.
    TRY(topic, client.topic(name));
    return find_partitions(client, topic.name);  // the topic was created between the two requests
}

// Deleting by ID makes the request safe to repeat: a delayed attempt cannot delete a newer topic of the same name.
Result<std::vector<TopicInfo>> client::delete_topics(Client& client, std::vector<TopicInfo> topics) {
    Client::Impl& impl = *Internals::of(client);
    if (topics.empty()) return topics;

    pb::Request request;
    for (const TopicInfo& topic : topics) request.mutable_delete_topics()->add_topics()->set_id(raw(topic.id));
    TRY(response, impl.call_leader(request.SerializeAsString()));
    const auto scope = impl.use_check.enter();

    // The response omits the topics that an earlier attempt or another client has deleted.
    const pb::Topics& deleted = response.message->topics();
    std::map<TopicId, Lsn> ends;
    for (const pb::TopicInfo& topic : deleted.topics()) ends[TopicId{topic.id()}] = Lsn{topic.end_lsn()};
    for (TopicInfo& topic : topics) {
        topic.end_lsn = ends.contains(topic.id) ? ends[topic.id] : Lsn{UINT64_MAX};
        impl.session.topics().forget(topic.name, topic.id);
    }
    return topics;
}

Result<void> Client::delete_topics(const std::vector<std::string>& names) {
    TRY(found, client::select_topics(*this, names));
    TRY_VOID(client::delete_topics(*this, std::move(found)));
    return {};
}

// Retention.

Result<TrimResult> Client::trim(Location before, const Scope& topic) {
    TRY(outcome, client::request_trim(*this, before, topic));
    return client::check_trim(std::move(outcome));
}

Result<client::TrimOutcome> client::request_trim(Client& client, Location before, const Scope& topic) {
    if (topic.is_pattern()) return error(Errc::bad_input, "a trim applies to one topic, not to a pattern");

    // If the topic is replaced between these two calls, the leader rejects the trim.
    TRY(scope, resolve_scope(client, topic));
    TRY(position, client.locate(before, topic));

    pb::Request request;
    if (before.time_ms()) request.set_located_time_ms(*before.time_ms());
    if (topic.is_topic()) {
        request.mutable_trim_topic()->set_topic(raw(scope.id()));
        request.mutable_trim_topic()->set_before(raw(position));
    } else {
        request.mutable_trim()->set_before(raw(as_lsn(position)));
    }

    TRY(state, Internals::of(client)->call_retention(request));
    return decode_trim(*state, Lsn{request.trim().before()});
}

Result<RetentionInfo> Client::retention() {
    pb::Request request;
    request.mutable_retention()->set_with_rules(true);
    TRY(state, impl_->call_retention(request));
    return client::decode_retention(*state);
}

Result<RetentionInfo> Client::set_retention(const RetentionPolicy& policy) {
    const bool has_invalid_age = policy.age && policy.age->count() <= 0;
    if (policy.bytes == 0u || policy.records == 0u || has_invalid_age)
        return error(Errc::bad_input, "a retention limit must be positive", "leave a limit unset to remove it");

    pb::Request request;
    pb::RetentionChange& change = *request.mutable_change_retention();
    change.set_bytes(policy.bytes.value_or(0));
    change.set_age_ms(policy.age ? static_cast<uint64_t>(policy.age->count()) : 0);
    change.set_records(policy.records.value_or(0));

    TRY(state, impl_->call_retention(request));
    return client::decode_retention(*state);
}

Result<RetentionInfo> Client::set_retention_rule(std::string_view pattern, std::optional<std::chrono::milliseconds> age,
                                                 const RuleOptions& options) {
    if (options.tombstone_age && (!options.compact || options.tombstone_age->count() <= 0))
        return error(Errc::bad_input, "tombstone_age must be positive and requires compact");
    if (age && age->count() <= 0)
        return error(Errc::bad_input, "the age of a rule must be positive", "leave the age unset to keep forever");
    if (options.bytes == 0u)
        return error(Errc::bad_input, "the size limit of a rule must be positive", "leave it unset for no limit");

    return change_rule(*impl_, pb::RuleChange::SET, pattern,
                       {.pattern = {},
                        .age = age,
                        .compact = options.compact,
                        .tombstone_age = options.tombstone_age,
                        .bytes = options.bytes});
}

Result<RetentionInfo> Client::delete_retention_rule(std::string_view pattern) {
    return change_rule(*impl_, pb::RuleChange::REMOVE, pattern);
}

Result<RetentionInfo> Client::resume_retention_rules() { return change_rule(*impl_, pb::RuleChange::RESUME, {}); }

// Checkpoints. An upload sends one part at a time and waits until it is committed, so that other
// clients' appends can interleave. A part is resent if its response is lost.

Result<Checkpoint> Client::put_checkpoint(std::string_view name, Lsn upto, uint64_t size,
                                          const std::array<std::byte, 32>& sha256,
                                          const std::function<Result<void>(MutableBytes)>& read) {
    if (!read) return error(Errc::bad_input, "put_checkpoint() needs a function that reads the data");
    TRY_VOID(impl_->connect(impl_->timeout()));

    pb::Request request;
    pb::CheckpointChunk& part = *request.mutable_put_checkpoint();
    part.set_name(std::string(name));
    part.set_upto(raw(upto));
    part.set_size(size);
    part.set_sha256(std::string(as_text(ByteView(sha256))));
    const uint64_t part_bytes_max = client::checkpoint_part_bytes_max(impl_->session.pool().limits());

    // Resume an earlier upload of the same checkpoint, if there is one.
    Checkpoint progress;
    TRY(stored, checkpoints(name));
    for (const Checkpoint& entry : stored)
        if (entry.upto == upto && entry.size == size && entry.sha256 == sha256) progress = entry;
    if (progress.received_bytes > 0) TRY_VOID(compare_stored(*this, progress, read));

    // An upload needs at least one request to get its ID, even if it has no data.
    for (uint64_t offset = progress.received_bytes; offset < size || progress.id == 0;) {
        std::string& data = *part.mutable_data();
        data.resize(std::min(part_bytes_max, size - offset));
        if (!data.empty()) TRY_VOID(read({reinterpret_cast<std::byte*>(data.data()), data.size()}));
        part.set_offset(offset);
        offset += data.size();

        if (progress.id != 0 && offset <= progress.received_bytes) continue;  // a concurrent upload is further along
        TRY(response, impl_->call_leader(request.SerializeAsString()));
        TRY(updated, extract_checkpoint(response));
        progress = updated;
    }
    return progress;
}

Result<std::vector<Checkpoint>> Client::checkpoints(std::optional<std::string_view> name) {
    if (name) TRY_VOID(proto::check_checkpoint_name(*name));
    pb::Request request;
    request.mutable_checkpoints()->set_name(std::string(name.value_or(proto::kAnyCheckpointName)));
    TRY(response, impl_->call_leader(request.SerializeAsString()));
    std::vector<Checkpoint> result;
    if (!response.retention) return result;
    for (const pb::CheckpointInfo& entry : response.retention->checkpoints())
        result.push_back(client::decode_checkpoint(entry));
    return result;
}

Result<void> Client::get_checkpoint(std::string_view name, const Checkpoint& checkpoint,
                                    const std::function<Result<void>(ByteView)>& write) {
    if (!write) return error(Errc::bad_input, "get_checkpoint() needs a function that writes the data");
    TRY_VOID(proto::check_checkpoint_name(name, checkpoint.name));
    return download(*this, checkpoint, checkpoint.size, write);
}

Result<void> Client::delete_checkpoint(const Checkpoint& checkpoint, std::string_view name) {
    if (!name.empty() || !checkpoint.name.empty()) TRY_VOID(proto::check_checkpoint_name(name, checkpoint.name));

    pb::Request request;
    request.mutable_delete_checkpoint()->set_id(checkpoint.id);
    request.mutable_delete_checkpoint()->set_only_if_incomplete(!checkpoint.is_complete);
    TRY_VOID(impl_->call_retention(request));
    return {};
}

}  // namespace raftd
