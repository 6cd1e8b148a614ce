// The routes for topics, cursors, groups, retention, trims and the deletion of checkpoints. Each parses its request,
// calls client/operations.h and formats the result. They run on fibers; read fiber_handler.h first.
#include "base/format.h"
#include "base/text.h"
#include "client/decode.h"
#include "client/partitions.h"
#include "client/retention.h"
#include "conf/units.h"
#include "gateway/http/fiber_handler.h"
#include "proto/requests.h"
#include "view/erasure.h"
#include "view/groups.h"
#include "view/location.h"
#include "view/records.h"
#include "view/resources.h"

namespace raftd::gateway {
namespace {

/// Bounds the memory for a list of groups, whose JSON can take 1 KB for each group.
constexpr size_t kListedGroupsMax = 2000;

/// Unlike raftctl, also reports `accepted_loss` and `as_of`, which a client needs to advance the cursor of a pattern.
view::Json to_json(const pb::CursorInfo& cursor) {
    view::Json json = view::Json::object().add("name", cursor.name());
    if (!is_utf8(cursor.name())) json.add("name_base64", view::encode_base64(as_bytes(cursor.name())));
    if (cursor.topic() != 0)
        json.add("topic", cursor.topic_name()).add("position", cursor.lsn()).add_null("lsn");
    else
        json.add("lsn", cursor.lsn());
    if (cursor.topic() == 0 && !cursor.topic_name().empty())
        json.add("topic", cursor.topic_name())
            .add("accepted_loss", cursor.accepted_loss())
            .add("as_of", cursor.as_of());

    view::add_cursor_state(json, client::decode_cursor(cursor));
    return json;
}

/// Limits a duration or a size to the largest integer that every JSON parser reads exactly. Kafka clients can set any
/// 63-bit value. raftctl prints such values unchanged.
uint64_t limit_number(uint64_t value) { return std::min(value, (uint64_t{1} << 53) - 1); }

/// Applies limit_number() to the limits of `topic`, except for the values that mean "no limit".
void limit_numbers(pb::TopicInfo& topic) {
    if (topic.has_rule()) topic.mutable_rule()->set_tombstone_ms(limit_number(topic.rule().tombstone_ms()));
    pb::TopicSettings& settings = *topic.mutable_settings();
    if (settings.retention_ms() != UINT64_MAX) settings.set_retention_ms(limit_number(settings.retention_ms()));
    if (settings.retention_bytes() != UINT64_MAX)
        settings.set_retention_bytes(limit_number(settings.retention_bytes()));
    settings.set_tombstone_ms(limit_number(settings.tombstone_ms()));
    settings.set_compaction_lag_ms(limit_number(settings.compaction_lag_ms()));

    if (!topic.has_policy()) return;
    pb::TopicPolicy& policy = *topic.mutable_policy();
    policy.set_bytes_max(limit_number(policy.bytes_max()));
    if (policy.age_ms() < INT64_MAX) policy.set_age_ms(limit_number(policy.age_ms()));
    policy.set_tombstone_ms(limit_number(policy.tombstone_ms()));
    policy.set_compaction_lag_ms(limit_number(policy.compaction_lag_ms()));
}

view::Json to_json(pb::TopicInfo source) {
    limit_numbers(source);
    const TopicInfo topic = client::decode_topic(source);
    view::Json json = view::topic_to_json(topic.name, topic.id, topic.next_position);
    json.add("rule", topic.rule ? std::optional(view::rule_to_json(*topic.rule)) : std::nullopt);
    view::add_topic_retention(json, topic);
    if (topic.has_partitions) json.add("has_partitions", true);
    return json.add("bytes", topic.bytes).add("last_write_ms", topic.last_write_ms);
}

view::Json rules_to_json(pb::RetentionInfo state) {
    for (pb::RuleInfo& rule : *state.mutable_rules()) rule.set_tombstone_ms(limit_number(rule.tombstone_ms()));
    return view::rules_to_json(client::decode_retention(state).rules);
}

/// Returns the location in the parameter `name`, which the route's table has validated.
view::ParsedLocation get_location(const FiberHandler& handler, std::string_view name) {
    return handler.request.locations.at(std::string(name));
}

/// Returns the duration in the parameter `name`, or std::nullopt if it is absent or `forever`.
std::optional<std::chrono::milliseconds> get_age(const ParsedRequest& request, std::string_view name) {
    const Duration age = conf::parse_duration(request.text(name)).value_or(Duration{});
    return client::unless_zero(std::chrono::milliseconds(age.ms()));
}

uint64_t get_bytes(const ParsedRequest& request, std::string_view name) {
    return conf::parse_bytes(request.text(name)).value_or(0);
}

/// Returns the failure of a change that must not simply be repeated if its outcome is unknown. `resolve_request` is the
/// request that the client sends instead.
HttpFailure without_retry(const Error& cause, std::string resolve_request) {
    HttpFailure failure = cause;
    if (cause.code != Errc::unknown) return failure;
    failure.status = 424;
    failure.resolve_request = std::move(resolve_request);
    return failure;
}

// Topics

Served serve_topics(FiberHandler& handler) {
    const ParsedRequest& request = handler.request;
    const auto limit = static_cast<uint32_t>(std::min<uint64_t>(request.number("limit"), UINT32_MAX));
    TRY(response, client::list_topics(handler, {request.text("prefix"), request.text("after"), limit}));

    const pb::Topics& page = response.message->topics();
    view::Json list = view::Json::array();
    for (const pb::TopicInfo& topic : page.topics()) list.add(to_json(topic));
    return handler.respond(
        view::Json::object().add("topics", list).add("more", page.more()).add("total", page.total()));
}

Served serve_topic(FiberHandler& handler) {
    const std::span name(&handler.request.path_param, 1);
    const bool needs_first = handler.request.flag("first");
    TRY(first, needs_first ? client::find_start(handler, Location::first(), handler.topic.scope()) : client::Start());
    TRY(response, client::request_topics(handler, name, false));

    const pb::TopicInfo& topic = response.message->topics().topics(0);
    if (!needs_first) return handler.respond(to_json(topic));
    if (TopicId{topic.id()} != handler.topic.id()) return deleted_topic_error(topic.name());
    return handler.respond(to_json(topic).add("first_position", first.position));
}

Served serve_topic_creation(FiberHandler& handler) {
    const std::string& name = handler.request.path_param;
    TRY(response, handler.request.has("partitions")
                      ? client::request_partitions(handler, name, handler.request.number("partitions"))
                      : client::request_topics(handler, {&name, 1}, true));
    const pb::TopicInfo& topic = response.message->topics().topics(0);
    const bool may_be_new = !topic.is_new() && response.may_have_created;
    if (may_be_new) return handler.respond(to_json(topic).add("created", std::optional<bool>()));
    return handler.respond(to_json(topic).add("created", topic.is_new()), topic.is_new() ? 201 : 200);
}

Served delete_partitions(FiberHandler& handler, const std::string& name) {
    const auto partitions = client::find_partitions(handler, name);
    // The hint would name a similar topic, which the caller may not be allowed to see.
    if (!partitions) return partitions.error().reason == Reason::no_topic ? no_topic_error(name) : partitions.error();

    const auto deleted = client::delete_selected_topics(handler, {handler.topic.name()}, *partitions);
    if (!deleted) return without_retry(deleted.error(), "GET /v1/topics?prefix=" + name);
    return handler.respond_no_content();
}

Served serve_topic_deletion(FiberHandler& handler) {
    const TopicSelector& topic = handler.topic;
    if (const auto name = client::name_of_all_partitions(topic.name())) return delete_partitions(handler, *name);

    const auto deleted =
        client::delete_topics(handler, {&topic.name(), 1}, {TopicInfo{.id = topic.id(), .name = topic.scope().name()}});
    if (deleted) return handler.respond_no_content();
    if (topic.required_id() != kNoTopic) return deleted.error();

    // A retry by name could delete a newer topic.
    std::string name;  // HTTP clients would remove the segments `.` and `..` of an unencoded name
    for (const char c : topic.name()) name += c == '/' ? "%2F" : std::string(1, c);
    return without_retry(deleted.error(), fmt::format("DELETE /v1/topics/{}?topic_id={}", name, topic.id()));
}

// Cursors and groups

/// The leader does not select cursors by pattern, because they share their names with those of the entire log.
bool is_selected(const TopicSelector& topic, const pb::CursorInfo& cursor) {
    return !topic.name().ends_with('*') || cursor.topic_name() == topic.name();
}

/// Builds the body in one string, because the list can take 12 MiB and nesting view::Json values copies them.
Served serve_cursors(FiberHandler& handler) {
    constexpr std::string_view kEnd = "]}\n";

    // The leader refuses a page that is not from an earlier response.
    const std::string page = view::decode_base64(handler.request.text("page")).value_or("?");
    TRY(state, client::list_cursors(handler, handler.topic.id(), page));
    view::Json head = view::Json::object();
    if (!state->next_page().empty()) head.add("next_page", view::encode_base64(as_bytes(state->next_page())));

    // Serialize the document with an empty list, and cut off its end in order to append the cursors.
    std::string body = head.add("cursors", view::Json::array()).to_line();
    body.resize(body.size() - kEnd.size());
    for (const pb::CursorInfo& cursor : state->cursors())
        if (is_selected(handler.topic, cursor))
            body.append(body.back() == '[' ? "" : ",").append(to_json(cursor).text());

    state = nullptr;  // frees the list before the server copies the body (see quotas.cpp)
    body += kEnd;
    handler.context().http.respond(handler.id(), {200, {{"Content-Type", "application/json"}}}, std::move(body));
    return {};
}

Served serve_cursor(FiberHandler& handler) {
    TRY(state, client::query_cursor(handler, handler.topic.id(), handler.request.path_param));
    const std::string name = escape_invalid_utf8(handler.request.path_param);
    if (state->cursors().empty())
        return error(Errc::not_found, fmt::format("cursor {} does not exist", name),
                     "GET /v1/cursors lists all cursors");

    const pb::CursorInfo& cursor = state->cursors(0);
    if (!is_selected(handler.topic, cursor)) return proto::other_pattern_error(name, cursor.topic_name());
    return handler.respond(to_json(cursor));
}

/// Responds to a change of a cursor, which has had the result `changed`.
Served respond_to_cursor_change(FiberHandler& handler, const Result<void>& changed, bool sets_hold) {
    if (changed) return handler.respond_no_content();
    const Error& cause = changed.error();
    if (cause.code == Errc::unknown || cause.reason == Reason::cursor_owned) return cause;
    if (cause.reason == Reason::cursor_moved)
        return HttpError{412, error(Errc::conflict, Reason::condition_failed, cause.message, cause.hint)};

    // The leader's message names the gateway, but more permissions for the gateway would not help this caller.
    const Permissions& permissions = handler.request.permissions();
    if (cause.code == Errc::denied && !permissions.admin && !permissions.is_limited())
        return permission_error(*handler.request.caller, Permission::admin,
                                "a cursor with a hold can be advanced only by an admin or by a client whose name "
                                "matches the cursor name");
    if (cause.reason != Reason::trimmed) return cause;

    // The error names the first LSN, which takes another request. The error for a pattern has a hint instead.
    if (handler.topic.scope().is_pattern())
        return HttpError{410, error(cause.code, cause.reason, cause.message,
                                    "read with the cursor's `as_of`, and pass `as_of` when advancing; or accept the "
                                    "loss by omitting `advance`")};
    const Result<client::LogState> log = client::query_log(handler);
    HttpError http_error{410, cause};
    if (log) http_error.number_fields.emplace_back("first_lsn", (*log)->first_lsn());
    if (log && sets_hold) http_error.number_fields.emplace_back("gapless_lsn", (*log)->gapless_lsn());
    return http_error;
}

Served serve_cursor_change(FiberHandler& handler) {
    const ParsedRequest& request = handler.request;
    const Scope scope = handler.topic.scope();
    client::CursorMove move{.is_advance = request.flag("advance"),
                            .hold_bytes_max = get_bytes(request, "hold_max"),
                            .accepted_loss = Lsn{request.number("accepted_loss")},
                            .as_of = Index{request.number("as_of")}};
    if (request.has("hold") || request.has("hold_max")) move.hold = request.flag("hold") || request.has("hold_max");
    if (move.is_advance && move.hold.has_value())
        return bad_request("`advance` leaves the hold unchanged, so it cannot be combined with a hold");
    if (const std::string expected = std::string("expect_") + scope.key(); request.has(expected))
        move.expected = Position{request.number(expected)};

    // The lookup uses the gateway's permissions, so its denial has nothing to do with a hold.
    const Result<Position> next = client::locate_cursor(handler, scope, get_location(handler, scope.key()), move);
    if (!next && next.error().code == Errc::denied) return next.error();
    const Result<void> moved =
        next ? client::store_cursor(handler, scope, request.path_param, *next, move) : next.error();
    return respond_to_cursor_change(handler, moved, move.hold.value_or(false));
}

Served serve_cursor_deletion(FiberHandler& handler) {
    const Result<void> deleted = client::delete_cursor(handler, handler.topic.scope(), handler.request.path_param);
    return respond_to_cursor_change(handler, deleted, false);
}

Served serve_groups(FiberHandler& handler) {
    view::GroupListing groups("", kListedGroupsMax);
    while (!groups.is_complete()) {
        TRY(page, client::call_retention(handler, groups.request()));
        groups.add_page(*page);
    }

    view::Json list = view::Json::array();
    for (const auto& [name, group] : groups.groups()) list.add(view::group_to_json(name, group));
    return handler.respond(view::Json::object().add("more", groups.has_more()).add("groups", list));
}

// Retention

/// Deletes the checkpoint and the uploads for one LSN.
Served serve_checkpoint_deletion(FiberHandler& handler) {
    const ParsedRequest& request = handler.request;
    const Lsn upto{parse_id(request.path_param)};
    if (upto == Lsn{}) return invalid_checkpoint_error(request);
    TRY(list, client::list_checkpoints(handler, request.text("name"), upto));

    if (request.has("id"))
        std::erase_if(list.checkpoints, [&](const Checkpoint& entry) { return entry.id != request.number("id"); });
    if (list.checkpoints.empty())
        return error(Errc::not_found, "there is no such checkpoint for LSN " + request.path_param,
                     "GET /v1/checkpoints lists all checkpoints");

    std::ranges::reverse(list.checkpoints);
    for (Checkpoint& entry : list.checkpoints) entry.is_complete &= !request.flag("incomplete");
    TRY_VOID(client::delete_checkpoints(handler, list.checkpoints));
    return handler.respond_no_content();
}

/// Shows or changes the retention policy.
Served serve_retention(FiberHandler& handler) {
    const ParsedRequest& request = handler.request;
    const auto age_ms = static_cast<uint64_t>(get_age(request, "age").value_or(std::chrono::milliseconds(0)).count());
    const client::RetentionChange policy{get_bytes(request, "bytes"), age_ms, request.number("records")};
    TRY(state, request.route->operation == Operation::set_retention
                   ? client::change_policy(handler, policy)
                   : client::query_log(handler, client::kErasureQuery));

    view::Json json = view::Json::object();
    view::add_log_retention(json, client::decode_retention(*state));
    if (!state->has_erasure()) return handler.respond(json);

    view::Json erasure = view::Json::object();
    view::add_erasure(erasure, state->erasure());
    return handler.respond(json.add("erasure", erasure));
}

Result<client::LogState> request_rules(FiberHandler& handler) {
    const ParsedRequest& request = handler.request;
    const RetentionRule rule{.pattern = request.text("pattern"),
                             .age = get_age(request, "age"),
                             .compact = request.flag("compact"),
                             .tombstone_age = get_age(request, "tombstone_age"),
                             .bytes = get_bytes(request, "bytes")};
    switch (request.route->operation) {
        case Operation::set_rule: return client::change_rule(handler, pb::RuleChange::SET, rule);
        case Operation::delete_rule: return client::change_rule(handler, pb::RuleChange::REMOVE, rule);
        case Operation::resume_rules: return client::change_rule(handler, pb::RuleChange::RESUME, rule);
        default: return client::query_log(handler, {.with_rules = true});
    }
}

/// Lists or changes the rules.
Served serve_rules(FiberHandler& handler) {
    TRY(state, request_rules(handler));
    return handler.respond(view::Json::object()
                               .add("rules", rules_to_json(*state))
                               .add("settings_topics", state->with_settings().topics())
                               .add("expiry_paused", state->is_expiry_paused())
                               .add("kept_file_bytes", state->kept_file_bytes()));
}

HttpError fast_clock_error(uint64_t corrected_ms) {
    HttpError http_error{409, error(Errc::conflict, "cannot rely on a relative time: the gateway's clock is ahead",
                                    "correct the gateway's clock, or convert the time in `location` instead")};
    http_error.string_fields.emplace_back("location", "@" + view::format_time_ms(static_cast<int64_t>(corrected_ms)));
    return http_error;
}

Served respond_trimmed(FiberHandler& handler, const pb::RetentionInfo& state, Position before) {
    const Scope scope = handler.topic.scope();
    const client::TrimOutcome outcome = client::decode_trim(state, scope.is_log() ? as_lsn(before) : Lsn{});
    if (const Result<TrimResult> checked = client::check_trim(outcome); !checked) {
        HttpError http_error{409, checked.error(), {{"first_lsn", state.first_lsn()}}};
        http_error.string_fields.emplace_back("held_by", outcome.held_by);
        return http_error;
    }

    view::Json json = view::Json::object().add("first_lsn", state.first_lsn());
    if (scope.is_topic()) json.add("before_position", before);
    return handler.respond(json.add_null("held_by")
                               .add("erasable_before_lsn", view::null_if_empty(state.erasable_before()))
                               .add("rules", rules_to_json(state)));
}

/// `given` is the location that the position of the trim stands for, by the gateway's clock when the request arrived.
Served serve_trim(FiberHandler& handler, const view::ParsedLocation& given) {
    constexpr uint64_t kAheadMsMax = 10'000;  // the default of clock_skew_max
    const TopicSelector& topic = handler.topic;

    Location meant = given;
    if (given.is_relative) {
        TRY(log, client::query_log(handler, {}, client::Authority::program));
        meant = view::limit_by_log_time(given, log->time_ms());
    }

    // A client that has derived its number from a fast clock of this gateway would delete too much.
    const bool is_located = handler.request.has("located_from");
    if (is_located && meant.time_ms() && *meant.time_ms() + kAheadMsMax < *given.time_ms())
        return fast_clock_error(*meant.time_ms());

    TRY(start, client::find_start(handler, is_located ? get_location(handler, "before") : meant, topic.scope()));
    const Result<client::LogState> state = client::trim(handler, topic.scope(), start.position, meant.time_ms());
    if (state) return respond_trimmed(handler, **state, start.position);
    if (handler.request.number("before") == raw(start.position) && topic.required_id() == topic.id())
        return state.error();

    // A retry could evaluate the location again, or trim a newer topic.
    std::string repetition = fmt::format("POST /v1/trim?before={}", start.position);
    if (topic.scope().is_topic()) repetition += fmt::format("&topic={}&topic_id={}", topic.name(), topic.id());
    return without_retry(state.error(), std::move(repetition));
}

std::function<Served(FiberHandler&)> select_route(const ParsedRequest& parsed) {
    switch (parsed.route->operation) {
        case Operation::open_producer:
        case Operation::get_producer:
        case Operation::close_producer: return serve_producer;
        case Operation::list_topics: return serve_topics;
        case Operation::get_topic: return serve_topic;
        case Operation::create_topic: return serve_topic_creation;
        case Operation::delete_topic: return serve_topic_deletion;
        case Operation::list_cursors: return serve_cursors;
        case Operation::get_cursor: return serve_cursor;
        case Operation::set_cursor: return serve_cursor_change;
        case Operation::delete_cursor: return serve_cursor_deletion;
        case Operation::list_groups: return serve_groups;
        case Operation::delete_checkpoint: return serve_checkpoint_deletion;
        case Operation::get_retention:
        case Operation::set_retention: return serve_retention;
        case Operation::list_rules:
        case Operation::set_rule:
        case Operation::delete_rule:
        case Operation::resume_rules: return serve_rules;
        case Operation::erase: return serve_erase;
        case Operation::trim: {
            const view::ParsedLocation given =
                parsed.locations.at(parsed.has("located_from") ? "located_from" : "before");
            return [given](FiberHandler& handler) { return serve_trim(handler, given); };
        }
        default: return nullptr;
    }
}

}  // namespace

HandlerPtr make_control_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                const std::string& caller) {
    auto serve = select_route(parsed);
    return serve ? std::make_unique<FiberHandler>(context, id, parsed, caller, std::move(serve)) : nullptr;
}

}  // namespace raftd::gateway
