// Implements ControlHandler and its subclasses for topics, cursors, groups, retention, trims and the deletion of
// checkpoints.
#include "gateway/http/control_handler.h"

#include "base/format.h"
#include "base/text.h"
#include "client/checkpoint_parts.h"
#include "client/decode.h"
#include "client/retention.h"
#include "conf/units.h"
#include "proto/client.h"
#include "proto/control.pb.h"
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

bool sets_hold(const ParsedRequest& parsed) { return parsed.flag("hold") || parsed.has("hold_max"); }
bool changes_hold(const ParsedRequest& parsed) { return parsed.has("hold") || parsed.has("hold_max"); }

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

pb::Request cursor_change_request(const ParsedRequest& parsed, const Scope& scope, Position position, Lsn accepted_loss,
                                  Index as_of) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_name(parsed.path_param);
    if (parsed.route->operation == Operation::delete_cursor)
        change.set_op(pb::CursorChange::REMOVE);
    else
        change.set_op(parsed.flag("advance") ? pb::CursorChange::ADVANCE : pb::CursorChange::SET);

    change.set_topic(raw(scope.id()));
    if (scope.is_pattern()) change.set_pattern(scope.name());
    change.set_accepted_loss(std::max(raw(accepted_loss), parsed.number("accepted_loss")));
    change.set_as_of(std::max(raw(as_of), parsed.number("as_of")));
    change.set_lsn(raw(position));

    change.set_keeps_hold(change.op() == pb::CursorChange::SET && scope.is_log() && !changes_hold(parsed));
    change.set_hold(sets_hold(parsed));
    change.set_hold_bytes_max(conf::parse_bytes(parsed.text("hold_max")).value_or(0));

    const std::string expected = std::string("expect_") + scope.key();
    if (parsed.has(expected)) client::set_expected_position(request, Position{parsed.number(expected)});
    return request;
}

/// Parses `TERM.SERIAL`. Returns false if `text` has a different form.
bool parse_precondition(std::string_view text, pb::Precondition& into) {
    const size_t dot = text.find('.');
    if (dot == std::string_view::npos) return false;
    into.set_term(parse_id(std::string(text.substr(0, dot))));
    into.set_serial(parse_id(std::string(text.substr(dot + 1))));
    return into.term() != 0 && into.serial() != 0;
}

/// The leader refuses `page` if it is not from an earlier response.
std::string cursors_request(const std::string& name, TopicId topic, const std::string& page = {}) {
    pb::Request request;
    request.mutable_cursors()->set_page(view::decode_base64(page).value_or("?"));
    request.mutable_cursors()->set_name(name);
    request.mutable_cursors()->set_topic(raw(topic));
    return request.SerializeAsString();
}

/// `topic` is the ID of the topic to delete.
std::string topics_request(const ParsedRequest& parsed, TopicId topic) {
    const std::string name = Scope(parsed.path_param).name();
    pb::Request request;
    switch (parsed.route->operation) {
        case Operation::create_topic: request.mutable_create_topics()->add_names(name); break;
        case Operation::delete_topic: request.mutable_delete_topics()->add_topics()->set_id(raw(topic)); break;
        case Operation::get_topic: request.mutable_get_topics()->add_names(name); break;
        default:
            pb::GetTopics& query = *request.mutable_get_topics();
            query.set_prefix(parsed.text("prefix"));
            query.set_after(parsed.text("after"));
            query.set_limit(static_cast<uint32_t>(std::min<uint64_t>(parsed.number("limit"), UINT32_MAX)));
    }
    return request.SerializeAsString();
}

std::string retention_request(bool with_rules = false) {
    pb::Request request;
    request.mutable_retention()->set_with_rules(with_rules);
    request.mutable_retention()->set_before(UINT64_MAX);  // asks for the state of erasure
    return request.SerializeAsString();
}

/// Returns the parameter `name` in milliseconds, or 0 if it is absent or `forever`.
uint64_t parse_age_ms(const ParsedRequest& parsed, std::string_view name = "age") {
    return static_cast<uint64_t>(conf::parse_duration(parsed.text(name)).value_or(Duration{}).ns / milliseconds(1).ns);
}

pb::Request policy_change_request(const ParsedRequest& parsed) {
    pb::Request request;
    pb::RetentionChange& change = *request.mutable_change_retention();
    change.set_bytes(conf::parse_bytes(parsed.text("bytes")).value_or(0));
    change.set_age_ms(parse_age_ms(parsed));
    change.set_records(parsed.number("records"));
    return request;
}

pb::Request rule_change_request(const ParsedRequest& parsed, pb::RuleChange::Op op) {
    pb::Request request;
    pb::RuleChange& change = *request.mutable_change_rule();
    change.set_op(op);
    change.set_pattern(parsed.text("pattern"));
    change.set_age_ms(parse_age_ms(parsed));
    change.set_bytes_max(conf::parse_bytes(parsed.text("bytes")).value_or(0));
    const std::chrono::milliseconds tombstone_age(parse_age_ms(parsed, "tombstone_age"));
    if (parsed.flag("compact"))
        change.set_tombstone_ms(client::encode_tombstone_age(client::unless_zero(tombstone_age)));
    return request;
}

pb::Request trim_request(const Scope& scope, Position before, std::optional<uint64_t> time_ms) {
    pb::Request request;
    if (time_ms) request.set_located_time_ms(*time_ms);
    if (scope.is_log()) {
        request.mutable_trim()->set_before(raw(before));
    } else {
        request.mutable_trim_topic()->set_topic(raw(scope.id()));
        request.mutable_trim_topic()->set_before(raw(before));
    }
    return request;
}

/// Returns false if the request has to wait for earlier queries.
bool acquire_quota(Quotas::Usage& usage, Operation operation) {
    const bool is_list = operation == Operation::list_cursors || operation == Operation::list_topics ||
                         operation == Operation::list_rules || operation == Operation::list_groups;
    if (is_list && usage.held(Resource::lists) == 0 && !usage.acquire(Resource::lists, 1)) return false;
    if (is_list) usage.set(Resource::queries, 1);  // other callers must not wait for this caller's queue
    return usage.held(Resource::queries) != 0 || usage.acquire(Resource::queries, 1);
}

/// Lists, describes, creates and deletes topics.
class TopicHandler final : public ControlHandler {
public:
    using ControlHandler::ControlHandler;

private:
    std::optional<Result<Position>> locate() override { return look_up(request_.flag("first") ? "first" : ""); }

    std::optional<HttpError> start() override {
        send(topics_request(request_, topic_.id()));
        return std::nullopt;
    }

    bool respond_success(LeaderResponse response, Instant now) override {
        if (request_.route->operation == Operation::list_topics) return respond_topics(response.message->topics());
        if (request_.route->operation == Operation::delete_topic) return respond_deletion();
        return respond_topic(response, now);
    }

    bool respond_unknown(const Error& cause) override {
        HttpError http_error = unknown_outcome_error(cause);
        if (request_.route->operation == Operation::delete_topic && topic_.required_id() == kNoTopic) {
            http_error.status = 424;  // A retry by name could delete a newer topic.
            std::string name;         // HTTP clients would remove the segments `.` and `..` of an unencoded name
            for (const char c : topic_.name()) name += c == '/' ? "%2F" : std::string(1, c);
            http_error.resolve_request = fmt::format("DELETE /v1/topics/{}?topic_id={}", name, topic_.id());
        }
        return respond_error(http_error);
    }

    bool respond_topics(const pb::Topics& page) {
        view::Json list = view::Json::array();
        for (const pb::TopicInfo& topic : page.topics()) list.add(to_json(topic));
        return respond_json(
            view::Json::object().add("topics", list).add("more", page.more()).add("total", page.total()));
    }

    /// Also updates the cache, so that the caller's next request by name uses the ID in this response.
    bool respond_topic(const LeaderResponse& response, Instant now) {
        const pb::Topics& found = response.message->topics();
        if (found.topics().empty())
            return respond_error(no_topic_error(Scope(request_.path_param).name(), found.closest()));
        const pb::TopicInfo& topic = found.topics(0);

        if (request_.flag("first") && TopicId{topic.id()} != topic_.id()) return handle_deleted_topic(now);
        context_.session.topics().remember(topic.name(), TopicId{topic.id()});
        if (request_.flag("first")) return respond_json(to_json(topic).add("first_position", position_));
        if (request_.route->operation == Operation::get_topic) return respond_json(to_json(topic));

        const bool may_be_new = !topic.is_new() && response.may_have_created;
        if (may_be_new) return respond_json(to_json(topic).add("created", std::optional<bool>()));
        return respond_json(to_json(topic).add("created", topic.is_new()), topic.is_new() ? 201 : 200);
    }

    bool respond_deletion() {
        topic_.invalidate();
        return respond_no_content();
    }
};

/// Lists, describes, sets and deletes cursors.
class CursorHandler final : public ControlHandler {
public:
    using ControlHandler::ControlHandler;

private:
    std::optional<Result<Position>> locate() override {
        if (request_.route->operation != Operation::set_cursor) return Position{};

        const std::optional<Result<Position>> position = look_up(request_.text(topic_.scope().key()));
        if (position && *position && lookup_) {
            accepted_loss_ = lookup_->accepted_loss();
            // The lookup has not read from the cursor, so it must not let an advance pass a deletion.
            if (!request_.flag("advance")) as_of_ = lookup_->as_of();
        }
        return position;
    }

    std::optional<HttpError> start() override {
        switch (request_.route->operation) {
            case Operation::list_cursors: send(cursors_request({}, topic_.id(), request_.text("page"))); break;
            case Operation::get_cursor: send(cursors_request(request_.path_param, topic_.id())); break;
            default:
                if (request_.flag("advance") && changes_hold(request_))
                    return bad_request("`advance` leaves the hold unchanged, so it cannot be combined with a hold");
                return start_change(cursor_change_request(request_, topic_.scope(), position_, accepted_loss_, as_of_));
        }
        return std::nullopt;
    }

    bool handle_response(std::optional<LeaderResponse> response, Instant now) override {
        if (!out_of_range_) return ControlHandler::handle_response(std::move(response), now);
        if (!response || !response->retention) return respond_error(cursor_range_error(*out_of_range_, {}));

        HttpError http_error = cursor_range_error(*out_of_range_, Position{response->retention->first_lsn()});
        if (sets_hold(request_))
            http_error.number_fields.emplace_back("gapless_lsn", response->retention->gapless_lsn());
        return respond_error(http_error);
    }

    bool handle_refusal(const Error& cause) override {
        const Operation operation = request_.route->operation;
        if (operation == Operation::list_cursors || operation == Operation::get_cursor)
            return ControlHandler::handle_refusal(cause);

        if (cause.reason == Reason::cursor_moved)
            return respond_error({412, error(Errc::conflict, Reason::condition_failed, cause.message, cause.hint)});
        if (cause.reason == Reason::trimmed) return handle_trimmed(cause);
        if (cause.reason == Reason::cursor_owned) return respond_error(cause);
        // The leader's message names the gateway, but more permissions for the gateway would not help this caller.
        if (cause.code == Errc::denied && !request_.permissions().admin && !request_.permissions().is_limited())
            return respond_error(permission_error(*request_.caller, Permission::admin,
                                                  "a cursor with a hold can be advanced only by an admin or by a "
                                                  "client whose name matches the cursor name"));
        return ControlHandler::handle_refusal(cause);
    }

    /// The error names the first LSN, which takes another request. The error for a pattern has a hint instead.
    bool handle_trimmed(const Error& cause) {
        if (topic_.scope().is_pattern())
            return respond_error({410, error(cause.code, cause.reason, cause.message,
                                             "read with the cursor's `as_of`, and pass `as_of` when advancing; or "
                                             "accept the loss by omitting `advance`")});
        out_of_range_ = cause;
        send(retention_request());
        return false;
    }

    bool respond_success(LeaderResponse response, Instant /*now*/) override {
        if (request_.route->operation == Operation::list_cursors) return respond_cursors(std::move(response));
        if (request_.route->operation == Operation::get_cursor) return respond_cursor(response);
        return respond_no_content();
    }

    /// Builds the body in one string, because the list can take 12 MiB and nesting view::Json values copies them.
    bool respond_cursors(LeaderResponse response) {
        constexpr std::string_view kEnd = "]}\n";

        view::Json head = view::Json::object();
        if (response.retention && !response.retention->next_page().empty())
            head.add("next_page", view::encode_base64(as_bytes(response.retention->next_page())));
        // Serialize the document with an empty list, and cut off its end in order to append the cursors.
        std::string body = head.add("cursors", view::Json::array()).to_line();
        body.resize(body.size() - kEnd.size());
        if (response.retention)
            for (const pb::CursorInfo& cursor : response.retention->cursors())
                if (is_selected(cursor)) body.append(body.back() == '[' ? "" : ",").append(to_json(cursor).text());

        response = {};  // frees the list before the server copies the body (see quotas.cpp)
        body += kEnd;
        context_.http.respond(id_, {200, {{"Content-Type", "application/json"}}}, std::move(body));
        return true;
    }

    bool respond_cursor(const LeaderResponse& response) {
        const std::string name = escape_invalid_utf8(request_.path_param);
        if (!response.retention || response.retention->cursors().empty())
            return respond_error(error(Errc::not_found, fmt::format("cursor {} does not exist", name),
                                       "GET /v1/cursors lists all cursors"));

        const pb::CursorInfo& cursor = response.retention->cursors(0);
        if (!is_selected(cursor)) return respond_error(proto::other_pattern_error(name, cursor.topic_name()));
        return respond_json(to_json(cursor));
    }

    /// The leader does not select cursors by pattern, because they share their names with those of the entire log.
    bool is_selected(const pb::CursorInfo& cursor) const {
        return !topic_.name().ends_with('*') || cursor.topic_name() == topic_.name();
    }

    Lsn accepted_loss_{};                // for a pattern, the losses that precede position_
    Index as_of_{};                      // for a pattern, of the read that has found position_
    std::optional<Error> out_of_range_;  // the leader's refusal, while the first LSN is being requested
};

/// Lists the consumer groups, which the leader sends in pages.
class GroupHandler final : public ControlHandler {
public:
    using ControlHandler::ControlHandler;

private:
    std::optional<HttpError> start() override {
        send(groups_.request().SerializeAsString());
        return std::nullopt;
    }

    bool respond_success(LeaderResponse response, Instant /*now*/) override {
        groups_.add_page(response.message->retained());
        if (!groups_.is_complete()) {
            send(groups_.request().SerializeAsString());
            return false;
        }

        view::Json list = view::Json::array();
        for (const auto& [name, group] : groups_.groups()) list.add(view::group_to_json(name, group));
        return respond_json(view::Json::object().add("more", groups_.has_more()).add("groups", list));
    }

    view::GroupListing groups_{"", kListedGroupsMax};
};

/// Deletes the checkpoint and the uploads for one LSN. The leader deletes by ID, so that a delayed request cannot
/// remove a later upload, and spares an upload that has become a checkpoint in the meantime.
class CheckpointDeletionHandler final : public ControlHandler {
public:
    using ControlHandler::ControlHandler;

private:
    std::optional<HttpError> start() override {
        if (parse_id(request_.path_param) == 0)
            return bad_request(fmt::format("invalid checkpoint `{}`: expected an LSN of at least 1",
                                           request_.path_param.substr(0, 200)));
        if (const Result<void> valid = proto::check_checkpoint_name(request_.text("name")); !valid)
            return to_http_error(valid.error());

        pb::Request request;
        request.mutable_checkpoints()->set_name(request_.text("name"));
        send(request.SerializeAsString());
        return std::nullopt;
    }

    /// Receives the list, because handle_response() handles the responses to the deletions.
    bool respond_success(LeaderResponse response, Instant /*now*/) override {
        for (const pb::CheckpointInfo& info : response.message->retained().checkpoints()) {
            if (info.upto() != parse_id(request_.path_param)) continue;
            if (request_.has("id") && info.id() != request_.number("id")) continue;
            pb::DeleteCheckpoint& deletion = *remaining_.emplace_back().mutable_delete_checkpoint();
            deletion.set_id(info.id());
            deletion.set_only_if_incomplete(request_.flag("incomplete") ||
                                            !client::decode_checkpoint(info).is_complete);
        }

        if (!remaining_.empty()) return delete_next();
        return respond_error(error(Errc::not_found, "there is no such checkpoint for LSN " + request_.path_param,
                                   "GET /v1/checkpoints lists all checkpoints"));
    }

    bool handle_response(std::optional<LeaderResponse> response, Instant now) override {
        if (remaining_.empty()) return ControlHandler::handle_response(std::move(response), now);

        // Another client may have deleted this ID. The others still have to be deleted.
        const bool is_gone = response && (!response->error || response->error->code == Errc::not_found);
        if (!is_gone && has_deleted_) return respond_unknown(response ? *response->error : leader_call_.give_up());
        if (!is_gone) return ControlHandler::handle_response(std::move(response), now);

        has_deleted_ = true;
        remaining_.pop_back();
        return delete_next();
    }

    bool delete_next() {
        if (remaining_.empty()) return respond_no_content();
        send(remaining_.back().SerializeAsString());
        return false;
    }

    std::vector<pb::Request> remaining_;  // the deletions, last first; empty until the list has arrived
    bool has_deleted_ = false;            // a refusal would now claim falsely that nothing has changed
};

/// Shows and changes the retention policy and the rules.
class RetentionHandler final : public ControlHandler {
public:
    using ControlHandler::ControlHandler;

private:
    std::optional<HttpError> start() override {
        switch (request_.route->operation) {
            case Operation::get_retention: send(retention_request()); break;
            case Operation::list_rules: send(retention_request(true)); break;
            case Operation::set_retention: return start_change(policy_change_request(request_));
            case Operation::set_rule: return start_change(rule_change_request(request_, pb::RuleChange::SET));
            case Operation::delete_rule: return start_change(rule_change_request(request_, pb::RuleChange::REMOVE));
            default: return start_change(rule_change_request(request_, pb::RuleChange::RESUME));
        }
        return std::nullopt;
    }

    bool respond_success(LeaderResponse response, Instant /*now*/) override {
        switch (request_.route->operation) {
            case Operation::get_retention:
            case Operation::set_retention: return respond_retention(response);
            default: return respond_rules(response.message->retained());
        }
    }

    bool respond_retention(const LeaderResponse& response) {
        if (!response.retention) return respond_error(error(Errc::failed, "unexpected response from the leader"));
        view::Json json = view::Json::object();
        view::add_log_retention(json, client::decode_retention(*response.retention));
        if (!response.retention->has_erasure()) return respond_json(json);

        view::Json erasure = view::Json::object();
        view::add_erasure(erasure, response.retention->erasure());
        return respond_json(json.add("erasure", erasure));
    }

    bool respond_rules(const pb::RetentionInfo& state) {
        return respond_json(view::Json::object()
                                .add("rules", rules_to_json(state))
                                .add("settings_topics", state.with_settings().topics())
                                .add("expiry_paused", state.is_expiry_paused())
                                .add("kept_file_bytes", state.kept_file_bytes()));
    }
};

/// Trims the log or a topic.
class TrimHandler final : public ControlHandler {
public:
    using ControlHandler::ControlHandler;

private:
    std::optional<Result<Position>> locate() override {
        if (!location_) location_ = resolve_time();
        if (!location_) return std::nullopt;
        if (!*location_) return location_->error();
        return request_.has("located_from") ? look_up(request_.text("before")) : look_up(**location_);
    }

    std::optional<HttpError> start() override {
        constexpr uint64_t kAheadMsMax = 10'000;  // the default of clock_skew_max
        const std::optional<uint64_t> time_ms = (*location_)->time_ms();

        // The client has derived its number from this gateway's clock, so the trim would delete too much.
        if (request_.has("located_from") && time_ms && *time_ms + kAheadMsMax < *given_.time_ms())
            return fast_clock_error(*time_ms);
        return start_change(trim_request(topic_.scope(), position_, time_ms));
    }

    bool respond_success(LeaderResponse response, Instant /*now*/) override {
        const pb::RetentionInfo& state = response.message->retained();
        const client::TrimOutcome outcome =
            client::decode_trim(state, topic_.scope().is_log() ? as_lsn(position_) : Lsn{});
        if (const Result<TrimResult> checked = client::check_trim(outcome); !checked) {
            HttpError http_error{409, checked.error(), {{"first_lsn", state.first_lsn()}}};
            http_error.string_fields.emplace_back("held_by", outcome.held_by);
            return respond_error(http_error);
        }

        view::Json json = view::Json::object().add("first_lsn", state.first_lsn());
        if (topic_.scope().is_topic()) json.add("before_position", position_);
        return respond_json(json.add_null("held_by")
                                .add("erasable_before_lsn", view::null_if_empty(state.erasable_before()))
                                .add("rules", rules_to_json(state)));
    }

    bool respond_unknown(const Error& cause) override {
        HttpError http_error = unknown_outcome_error(cause);
        if (request_.number("before") != raw(position_) || topic_.required_id() != topic_.id()) {
            http_error.status = 424;  // A retry could evaluate the location again, or trim a newer topic.
            http_error.resolve_request = fmt::format("POST /v1/trim?before={}", position_);
            if (topic_.scope().is_topic())
                http_error.resolve_request += fmt::format("&topic={}&topic_id={}", topic_.name(), topic_.id());
        }
        return respond_error(http_error);
    }

    /// Returns view::limit_by_log_time() of `given_`, or std::nullopt while the leader has not responded.
    std::optional<Result<Location>> resolve_time() {
        if (!given_.is_relative) return Location(given_);

        if (!leader_call_.is_active()) leader_call_.start(retention_request());
        const std::optional<LeaderResponse> response = leader_call_.take_response();
        if (!response) return std::nullopt;
        if (response->error) return *response->error;
        return view::limit_by_log_time(given_, response->message->retained().time_ms());
    }

    static HttpError fast_clock_error(uint64_t corrected_ms) {
        HttpError http_error{409, error(Errc::conflict, "cannot rely on a relative time: the gateway's clock is ahead",
                                        "correct the gateway's clock, or convert the time in `location` instead")};
        http_error.string_fields.emplace_back("location",
                                              "@" + view::format_time_ms(static_cast<int64_t>(corrected_ms)));
        return http_error;
    }

    /// The location that the position of the trim stands for, by the gateway's clock when the request arrived.
    const view::ParsedLocation given_ = *view::parse_location(
        request_.text(request_.has("located_from") ? "located_from" : "before"), unix_ms(context_.clock.wall()));
    std::optional<Result<Location>> location_;  // the result of resolve_time()
};

}  // namespace

uint64_t parse_id(const std::string& text) {
    const bool is_numeric =
        !text.empty() && text.size() < 19 && text.find_first_not_of("0123456789") == std::string::npos;
    return is_numeric ? std::stoull(text) : 0;
}

HttpError unknown_outcome_error(const Error& cause) {
    return to_http_error(error(Errc::unknown, proto::unknown_outcome(cause).message));
}

bool ControlHandler::run(Instant now) {
    if (is_detached_) return !leader_call_.is_in_flight() || timeout_.has_expired(now);

    // `signer_` is null until prepare() has sent the request.
    if (signer_ == nullptr && prepare(now)) return true;
    if (signer_ == nullptr) return false;

    std::optional<LeaderResponse> response = leader_call_.take_response();
    if (!response && !timeout_.has_expired(now)) return false;
    return handle_response(std::move(response), now);
}

bool ControlHandler::detach() {
    is_detached_ = true;
    leader_call_.stop_retrying();
    return leader_call_.is_in_flight();
}

bool ControlHandler::handle_response(std::optional<LeaderResponse> response, Instant now) {
    if (!response) {
        const Error cause = leader_call_.give_up();
        if (cause.code == Errc::unknown) return respond_unknown(cause);
        return respond_error(wrap_error(cause, Errc::unavailable, cause.message, cause.hint));
    }

    if (!response->error) return respond_success(std::move(*response), now);
    if (response->error->reason == Reason::no_topic) return handle_deleted_topic(now);
    return handle_error(*response);
}

bool ControlHandler::handle_refusal(const Error& cause) {
    if (cause.reason == Reason::beyond_end) return respond_error(cursor_range_error(cause, {}));
    return respond_error(cause);
}

std::optional<Result<Position>> ControlHandler::look_up(const std::string& text) {
    if (text.empty()) return Position{};
    return look_up(*view::parse_location(text, unix_ms(context_.clock.wall())));
}

std::optional<Result<Position>> ControlHandler::look_up(const Location& location) {
    if (!lookup_) {
        const bool needs_check = topic_.scope().is_pattern() && request_.number("expect_lsn") == 0;
        if (location.number() && !needs_check) return *location.number();

        const bool is_first_hold = sets_hold(request_) && location == Location::first();
        lookup_.emplace(context_.session, usage_, topic_.scope(), location,
                        is_first_hold ? LogStart::gapless_lsn : LogStart::trim_point);
    }
    return lookup_->poll();
}

void ControlHandler::send(const std::string& request) {
    pb::Request caller;
    proto::set_caller(caller, {.cluster = {}, .permissions = request_.permissions(), .name = usage_.caller()});
    leader_call_.start(request + caller.SerializeAsString());
}

std::optional<HttpError> ControlHandler::start_change(pb::Request request) {
    const std::string precondition = request_.text("precondition");
    if (precondition == "new") {
        request.mutable_precondition();
    } else if (!precondition.empty()) {
        if (auto http_error = signer_->check_cluster("precondition", precondition)) return http_error;
        if (!parse_precondition(precondition.substr(signer_->prefix().size()), *request.mutable_precondition()))
            return bad_request("invalid value for `precondition`",
                               "pass `new` or the `precondition` value from a 412 response");
    }

    send(request.SerializeAsString());
    return std::nullopt;
}

bool ControlHandler::respond_no_content() {
    context_.http.respond(id_, {204}, {});
    return true;
}

bool ControlHandler::handle_deleted_topic(Instant now) {
    if (!topic_.invalidate() || request_.route->operation == Operation::trim)
        return respond_error(topic_.deleted_error());

    signer_ = nullptr;
    context_.clock.wake_at(now);
    return false;
}

bool ControlHandler::prepare(Instant now) {
    if (context_.append_queue.signer() == nullptr)
        return timeout_.has_expired(now) &&
               respond_error(error(Errc::unreachable, context_.append_queue.connection_summary()));

    if (const auto http_error = topic_.resolve(now)) return respond_error(*http_error);
    if (!topic_.is_resolved()) return false;
    if (timeout_.has_expired(now))
        return respond_error(error(Errc::unavailable, lookup_ ? "timed out looking up the location"
                                                              : "the request timed out in the gateway's queue"));

    if (!acquire_quota(usage_, request_.route->operation)) return false;
    const std::optional<Result<Position>> position = locate();
    if (!position) return false;
    lookup_.reset();
    if (!*position && position->error().reason == Reason::no_topic) return handle_deleted_topic(now);
    if (!*position) return respond_error(position->error());
    position_ = **position;

    signer_ = context_.append_queue.signer();
    if (const auto http_error = start()) return respond_error(*http_error);
    return false;
}

bool ControlHandler::handle_error(const LeaderResponse& response) {
    const Error& cause = *response.error;
    const pb::Error& refusal = response.message->error();
    // A retry without the same precondition would overwrite the newer change, so the status is not 504.
    if (refusal.superseded() && request_.text("precondition").empty()) return respond_error({424, cause});
    if (cause.code == Errc::unknown) return respond_unknown(cause);

    if (!refusal.has_precondition()) return handle_refusal(cause);

    const std::string message = request_.text("precondition") == "new"
                                    ? "nothing was changed; this response contains a new precondition"
                                    : cause.message;
    HttpError http_error{
        412, error(Errc::conflict, refusal.superseded() ? Reason::superseded : Reason::precondition_expired, message,
                   "repeat the request with the `precondition` value from this response")};
    http_error.string_fields.emplace_back(
        "precondition",
        fmt::format("{}{}.{}", signer_->prefix(), refusal.precondition().term(), refusal.precondition().serial()));
    return respond_error(http_error);
}

HandlerPtr make_control_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                const std::string& caller) {
    switch (parsed.route->operation) {
        case Operation::open_producer:
        case Operation::get_producer:
        case Operation::close_producer: return make_producer_handler(context, id, parsed, caller);
        case Operation::list_topics:
        case Operation::get_topic:
        case Operation::create_topic:
        case Operation::delete_topic:
            if (parsed.path_param.ends_with('*')) return make_partition_deletion_handler(context, id, parsed, caller);
            return std::make_unique<TopicHandler>(context, id, parsed, caller);
        case Operation::list_cursors:
        case Operation::get_cursor:
        case Operation::set_cursor:
        case Operation::delete_cursor: return std::make_unique<CursorHandler>(context, id, parsed, caller);
        case Operation::list_groups: return std::make_unique<GroupHandler>(context, id, parsed, caller);
        case Operation::delete_checkpoint:
            return std::make_unique<CheckpointDeletionHandler>(context, id, parsed, caller);
        case Operation::erase: return make_erase_handler(context, id, parsed, caller);
        case Operation::trim: return std::make_unique<TrimHandler>(context, id, parsed, caller);
        default: return std::make_unique<RetentionHandler>(context, id, parsed, caller);
    }
}

}  // namespace raftd::gateway
