// Client: cursors, topics, retention and checkpoints. These functions check their arguments, call client/operations.h
// and convert the result to the public types.
#include <algorithm>

#include "base/pattern.h"
#include "client/client_impl.h"
#include "client/decode.h"
#include "client/operations.h"
#include "client/partitions.h"
#include "client/retention.h"
#include "proto/requests.h"

namespace raftd {
namespace {

using client::decode_cursor;
using client::LeaderResponse;

Result<RetentionInfo> to_retention(const Result<client::LogState>& state) {
    if (!state) return state.error();
    return client::decode_retention(**state);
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

/// Validates `scope` and returns it, with the ID if it is a topic.
Result<Scope> resolve_scope(Client& client, const Scope& scope) {
    if (scope.is_pattern()) TRY_VOID(Pattern::parse(scope.name()));
    if (!scope.is_topic()) return scope;
    TRY(topic, client::find_topic(client, scope));
    return topic.scope();
}

/// Compares the stored bytes of an upload with the next bytes from `read`. The members never check the
/// SHA-256, so another client may have uploaded different bytes under the same one.
Result<void> compare_stored(client::Leader& leader, const Checkpoint& upload, const client::ByteSource& read) {
    std::vector<std::byte> expected;
    return client::download_checkpoint(leader, upload, upload.received_bytes, [&](ByteView stored) -> Result<void> {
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

Result<void> Client::Impl::wait_until(const std::function<bool()>& is_done) {
    const auto scope = use_check.enter();
    while (!is_done()) {
        if (is_canceled()) return error(Errc::unavailable, "the request was canceled");
        pump_until(client::kCancelPollInterval, is_done);
    }
    return {};
}

// Cursors.

Result<Cursor> Client::Impl::read_cursor(const Scope& scope, std::string_view name) {
    TRY(state, client::query_cursor(*this, scope.id(), name));
    if (state->cursors().empty())
        return error(Errc::not_found, "cursor " + std::string(name) + " does not exist", "raftctl cursor list");
    const Cursor cursor = decode_cursor(state->cursors(0));
    if (!scope.is_topic() && cursor.topic != scope.name()) return proto::other_pattern_error(name, cursor.topic);
    return cursor;
}

Result<Cursor> Client::cursor(std::string_view name, const Scope& topic) {
    TRY_VOID(check_cursor_name(name));
    TRY(scope, resolve_scope(*this, topic));
    return impl_->read_cursor(scope, name);
}

Result<std::vector<Cursor>> Client::cursors(const Scope& topic) {
    TRY(scope, resolve_scope(*this, topic));
    std::vector<Cursor> cursors;
    std::string page;
    do {
        TRY(state, client::list_cursors(*impl_, scope.id(), page));
        for (const pb::CursorInfo& info : state->cursors())
            if (!scope.is_pattern() || info.topic_name() == scope.name()) cursors.push_back(decode_cursor(info));
        page = state->next_page();
    } while (!page.empty());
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

    TRY(scope, resolve_scope(*this, options.topic));
    client::CursorMove move{.hold = options.hold,
                            .hold_bytes_max = options.hold_bytes_max.value_or(0),
                            .accepted_loss = options.accepted_loss,
                            .as_of = options.as_of};
    if (options.must_not_exist) move.expected = Position{};
    if (options.expected) move.expected = options.expected->number();
    TRY(position, client::locate_cursor(*impl_, scope, next, move));
    return client::store_cursor(*impl_, scope, name, position, move);
}

Result<void> Client::advance_cursor(std::string_view name, Location next, std::optional<Location> expected,
                                    const Scope& topic) {
    TRY_VOID(check_cursor_change(name, topic, next, expected));
    TRY(scope, resolve_scope(*this, topic));
    client::CursorMove move{.is_advance = true, .expected = expected ? expected->number() : std::nullopt};
    TRY(position, client::locate_cursor(*impl_, scope, next, move));
    return client::store_cursor(*impl_, scope, name, position, move);
}

Result<void> Client::delete_cursor(std::string_view name, const Scope& topic) {
    TRY_VOID(check_cursor_name(name));
    TRY(owner, resolve_scope(*this, topic));
    return client::delete_cursor(*impl_, owner, name);
}

// Topics.

Result<TopicInfo> Client::topic(std::string_view name) {
    const std::string names[] = {std::string(name)};
    TRY(found, client::find_topics(*impl_, names, false));
    return found.front();
}

Result<std::vector<TopicInfo>> Client::topics(std::string_view prefix) {
    std::vector<TopicInfo> all;
    TRY_VOID(client::for_each_topic(*impl_, std::string(prefix), [&](const pb::TopicInfo& info) {
        all.emplace_back(client::decode_topic(info)).is_partition = info.has_partitions();
    }));
    return all;
}

Result<std::vector<TopicInfo>> Client::create_topics(const std::vector<std::string>& names) {
    return client::find_topics(*impl_, names, true);
}

Result<std::vector<TopicInfo>> Client::create_partitions(std::string_view name, uint32_t count) {
    TRY(response, client::request_partitions(*impl_, std::string(name), count));
    std::vector<TopicInfo> partitions = client::decode_topics(response.message->topics());
    for (TopicInfo& partition : partitions) {
        partition.is_partition = partition.has_partitions;
        partition.may_be_new = response.may_have_created && !partition.is_new;
    }
    return partitions;
}

Result<void> Client::delete_topics(const std::vector<std::string>& names) {
    TRY(found, client::select_topics(*this, names));
    TRY_VOID(client::delete_selected_topics(*impl_, names, std::move(found)));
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
    TRY(state, trim(*Internals::of(client), scope, position, before.time_ms()));
    return decode_trim(*state, scope.is_log() ? as_lsn(position) : Lsn{});
}

Result<RetentionInfo> Client::retention() { return to_retention(client::query_log(*impl_, {.with_rules = true})); }

Result<RetentionInfo> Client::set_retention(const RetentionPolicy& policy) {
    const bool has_invalid_age = policy.age && policy.age->count() <= 0;
    if (policy.bytes == 0u || policy.records == 0u || has_invalid_age)
        return error(Errc::bad_input, "a retention limit must be positive", "leave a limit unset to remove it");
    const uint64_t age_ms = policy.age ? static_cast<uint64_t>(policy.age->count()) : 0;
    return to_retention(client::change_policy(*impl_, {policy.bytes.value_or(0), age_ms, policy.records.value_or(0)}));
}

Result<RetentionInfo> Client::set_retention_rule(std::string_view pattern, std::optional<std::chrono::milliseconds> age,
                                                 const RuleOptions& options) {
    if (options.tombstone_age && (!options.compact || options.tombstone_age->count() <= 0))
        return error(Errc::bad_input, "tombstone_age must be positive and requires compact");
    if (age && age->count() <= 0)
        return error(Errc::bad_input, "the age of a rule must be positive", "leave the age unset to keep forever");
    if (options.bytes == 0u)
        return error(Errc::bad_input, "the size limit of a rule must be positive", "leave it unset for no limit");

    const RetentionRule rule{.pattern = std::string(pattern),
                             .age = age,
                             .compact = options.compact,
                             .tombstone_age = options.tombstone_age,
                             .bytes = options.bytes};
    return to_retention(client::change_rule(*impl_, pb::RuleChange::SET, rule));
}

Result<RetentionInfo> Client::delete_retention_rule(std::string_view pattern) {
    return to_retention(client::change_rule(*impl_, pb::RuleChange::REMOVE, {.pattern = std::string(pattern)}));
}

Result<RetentionInfo> Client::resume_retention_rules() {
    return to_retention(client::change_rule(*impl_, pb::RuleChange::RESUME, {}));
}

// Checkpoints.

Result<Checkpoint> Client::put_checkpoint(std::string_view name, Lsn upto, uint64_t size,
                                          const std::array<std::byte, 32>& sha256,
                                          const std::function<Result<void>(MutableBytes)>& read) {
    if (!read) return error(Errc::bad_input, "put_checkpoint() needs a function that reads the data");
    TRY_VOID(impl_->connect(impl_->timeout()));

    Checkpoint wanted;
    wanted.name = name;
    wanted.upto = upto;
    wanted.size = size;
    wanted.sha256 = sha256;

    // Resume an earlier upload of the same checkpoint, if there is one.
    TRY(list, client::list_checkpoints(*impl_, name));
    const Checkpoint progress = list.find_progress(wanted);
    TRY_VOID(compare_stored(*impl_, progress, read));
    return client::send_checkpoint_parts(*impl_, progress, client::choose_checkpoint_part_bytes(size), read);
}

Result<std::vector<Checkpoint>> Client::checkpoints(std::optional<std::string_view> name) {
    TRY(list, client::list_checkpoints(*impl_, name));
    return std::move(list.checkpoints);
}

Result<void> Client::get_checkpoint(std::string_view name, const Checkpoint& checkpoint,
                                    const std::function<Result<void>(ByteView)>& write) {
    if (!write) return error(Errc::bad_input, "get_checkpoint() needs a function that writes the data");
    TRY_VOID(proto::check_checkpoint_name(name, checkpoint.name));
    return client::download_checkpoint(*impl_, checkpoint, checkpoint.size, write);
}

Result<void> Client::delete_checkpoint(const Checkpoint& checkpoint, std::string_view name) {
    if (!name.empty() || !checkpoint.name.empty()) TRY_VOID(proto::check_checkpoint_name(name, checkpoint.name));
    return client::delete_checkpoint(*impl_, checkpoint);
}

}  // namespace raftd
