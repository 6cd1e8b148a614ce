#include "daemon/requests/retention_requests.h"

#include <algorithm>

#include "base/format.h"
#include "daemon/log/log_reader.h"
#include "daemon/requests/new_names.h"
#include "daemon/requests/record_sizes.h"
#include "daemon/requests/retention_responses.h"
#include "daemon/requests/topic_policy.h"
#include "daemon/retention/cleaner_report.h"
#include "daemon/retention/erasure_judge.h"
#include "daemon/retention/erasure_remnants.h"
#include "daemon/retention/trim_finder.h"
#include "proto/control.pb.h"
#include "proto/serialize.h"
#include "state/partition_names.h"

namespace raftd::daemon {
namespace {

using Rejection = state::RetentionResult::Rejection;
using state::Counted;

/// Fails with `bad_input` if `pattern` is a name that no topic has and that no new topic can have, and with `conflict`
/// if a rule for the name would take over an unrelated topic.
Result<void> check_rule_pattern(const state::State& state, const Pattern& pattern) {
    if (state.feature_level() >= state::kPartitionNamesLevel)
        TRY_VOID(state::check_rule_spares_other_topics(state.topics(), state.topic_retention(), pattern));

    const std::string& name = pattern.text();
    if (pattern.is_prefix() || check_new_topic_name(name) || state.topics().find(name) != nullptr) return {};
    return error(Errc::bad_input, fmt::format("cannot set a retention rule for {}: no topic can have that name", name),
                 name.ends_with('/') ? fmt::format("to cover the topics with that prefix, use '{}*'", name)
                                     : "use the name of a topic, or a prefix followed by *");
}

pb::RetentionRequest query_with_rules() {
    pb::RetentionRequest query;
    query.set_with_rules(true);
    return query;
}

}  // namespace

/// Returns true unless a member is known to have diverged. Otherwise responds with an error.
bool RetentionRequests::check_not_divergent(const Requester& from) {
    const std::string divergent = context_.divergent_member();
    if (divergent.empty()) return true;
    send_error(clients_, from,
               error(Errc::conflict,
                     fmt::format("cannot trim the log: the data on {} is inconsistent with the data on {}, so the "
                                 "records are being kept for diagnosis",
                                 divergent, context_.dir.identity.name),
                     "run raftctl verify --deep to find the faulty member, then raftctl member replace to replace it"));
    return false;
}

/// Returns true unless the request relies on a time that is in the future or whose timestamps are unreliable.
/// Otherwise responds with an error.
bool RetentionRequests::check_located_time(const Requester& from, const pb::Request& request) {
    if (!request.has_located_time_ms()) return true;
    Result<void> usable = ages_.check_reliable_at(WallTime{request.located_time_ms()});

    // A future time selects every record, and is most likely a mistake. The margin allows for the client's clock.
    constexpr uint64_t kAheadMsMax = 60'000;
    if (usable && request.located_time_ms() > raw(replica_.read_clock(context_).time()) + kAheadMsMax)
        usable = error(Errc::bad_input, "cannot trim before a time that is more than a minute in the future",
                       "check the time and its zone; to delete all records, trim before `end`");

    if (!usable) send_error(clients_, from, usable.error());
    return static_cast<bool>(usable);
}

void RetentionRequests::handle_trim(const Requester& from, const pb::Request& request) {
    const Lsn before{request.trim().before()};
    if (!check_not_divergent(from) || !check_located_time(from, request)) return;
    if (before == Lsn{}) return send_error(clients_, from, error(Errc::bad_input, "LSNs start at 1"));
    if (before > replica_.buffer().end().lsn_next)
        return send_error(clients_, from, explain_rejection(state_, Rejection::beyond_end));
    if (!pending_.check_precondition(from, request, "trim")) return;

    // A hold may have shortened the trim, so the response says where the trim stopped and why.
    auto on_applied = [this, before](const Requester& to, const state::ApplyResult& effects) {
        pb::Response response = make_retention_response(state_);
        response.mutable_retained()->set_held_at(raw(effects.retention->limit.lsn));
        response.mutable_retained()->set_held_by(effects.retention->limit.cursor);
        describe_erasure(std::min(before, state_.trim_point()), *response.mutable_retained());
        add_rule_infos(state_, reader_, *response.mutable_retained());
        send_response(clients_, to, response);
    };
    pending_.propose(from, state::command_of(request), on_applied);
}

void RetentionRequests::handle_get_policy(const Requester& from, const pb::Request& request) {
    if (request.retention().with_rules() && !check_permission(clients_, from, Permission::read)) return;
    if (!check_located_time(from, request)) return;
    pending_.read(from, [this, query = request.retention()](const Requester& to, Index) {
        send_policy(to, query);
        if (query.with_rules()) pending_.defer_other_queries();  // each rule may visit all topics
    });
}

void RetentionRequests::handle_set_policy(const Requester& from, const pb::Request& request) {
    if (!pending_.check_precondition(from, request, "policy", state_.retention().policy_changed_by())) return;
    pending_.propose(from, identified_command_of(request),
                     [this](const Requester& to, const state::ApplyResult&) { send_policy(to, query_with_rules()); });
}

void RetentionRequests::send_policy(const Requester& to, const pb::RetentionRequest& query) const {
    pb::Response response = describe_policy(query);

    // Tell what delays the erasure of dead records. A limited client does not get this, because it would learn the
    // names of holds.
    const bool asks_for_obstacle = query.before() != 0 || query.with_rules();
    if (asks_for_obstacle && !to.permissions().is_limited()) {
        const Lsn before = state_.cleaning().find_erasure_end(Lsn{query.before()});
        describe_erasure(before, *response.mutable_retained());
        *response.mutable_retained()->mutable_erasure() = judge_dead_records(before);
    }

    // A reader takes the time as proof that no earlier record will follow, so it must not pass an entry in flight.
    if (!asks_for_obstacle && replica_.core().last() > state_.applied()) {
        const LogPoint oldest = replica_.buffer().point_at(state_.applied() + 1).value_or(state_.point());
        response.mutable_retained()->set_time_ms(raw(oldest.timestamp_ms));
    }

    send_response(clients_, to, response);
}

pb::Response RetentionRequests::describe_policy(const pb::RetentionRequest& query) const {
    const state::RetentionPolicy& policy = state_.retention().policy();
    const Lsn first = state_.trim_point();

    pb::Response response = make_retention_response(state_);
    pb::RetentionInfo& info = *response.mutable_retained();
    info.set_bytes(policy.bytes);
    info.set_age_ms(policy.age_ms);
    info.set_records(policy.records);
    info.set_time_ms(raw(replica_.read_clock(context_).time()));

    info.set_data_bytes(retained_record_bytes(state_, reader_));
    info.set_below_bytes(bytes_between(state_, first, Lsn{query.before()}, Counted::default_age));
    const Counted counted = query.counts_all() ? Counted::all : Counted::default_age;
    if (query.keep_bytes() != 0) info.set_keep_lsn(raw(lsn_of_newest(state_, query.keep_bytes(), counted)));
    if (query.with_rules()) add_rule_infos(state_, reader_, info);
    describe_topic_retention(info);
    return response;
}

/// Returns true if this leader has applied the entries of all earlier terms. Otherwise responds with an error.
bool RetentionRequests::check_caught_up(const Requester& from) {
    if (state_.point().term == replica_.core().term()) return true;
    send_error(clients_, from, not_applied_error(), context_.dir.identity.id);
    return false;
}

void RetentionRequests::handle_change_rule(const Requester& from, const pb::Request& request) {
    const pb::RuleChange& params = request.change_rule();

    const Result<Pattern> pattern = Pattern::parse(params.op() == pb::RuleChange::RESUME ? "*" : params.pattern());
    if (!pattern) return send_error(clients_, from, pattern.error());
    // Only a restore pauses retention.
    if (!pb::RuleChange::Op_IsValid(params.op()) || params.op() == pb::RuleChange::PAUSE)
        return send_error(clients_, from, error(Errc::bad_input, "this member does not support the operation"));

    if (!check_caught_up(from)) return;
    // All rules share one precondition, because a change of one rule can shorten the retention of another rule's
    // topics.
    if (!pending_.check_precondition(from, request, "rules", state_.topic_retention().record().rules_changed_by))
        return;

    if (params.op() == pb::RuleChange::SET)
        if (const Result<void> usable = check_rule_pattern(state_, *pattern); !usable)
            return send_error(clients_, from, usable.error());

    // The request is valid, so the state can reject it only because there are too many rules.
    pb::Command command = state::command_of(request);
    command.set_precondition_serial(request.precondition().serial());
    pending_.propose(from, command, [this](const Requester& to, const state::ApplyResult& effects) {
        if (!effects.topic_retention->is_rejected) return send_policy(to, query_with_rules());
        send_error(clients_, to,
                   error(Errc::conflict, Reason::rule_limit,
                         fmt::format("cannot add a retention rule: the cluster has {} rules, which is the limit",
                                     state_.topic_retention().rules().size()),
                         "combine rules with a pattern, such as 'order/*'"));
    });
}

void RetentionRequests::handle_trim_topic(const Requester& from, const pb::Request& request) {
    const TopicId id{request.trim_topic().topic()};
    if (request.trim_topic().before() == 0 || id == kNoTopic)
        return send_error(clients_, from, error(Errc::bad_input, "the trim needs a topic and a position above 0"));
    if (request.trim_topic().lsn() != 0 || request.trim_topic().bytes_max() != 0)
        return send_error(clients_, from, error(Errc::bad_input, "only the leader sets lsn and bytes_max in a trim"));

    if (!check_topic_permission(state_, clients_, pending_, from, Permission::admin, id)) return;
    if (!check_not_divergent(from) || !check_located_time(from, request) || !check_caught_up(from)) return;

    const Position before{request.trim_topic().before()};
    // The leader must search its log for the LSN of the position. A linearizable read comes first, because the search
    // needs every acknowledged append, and an append is acknowledged before it is applied.
    pending_.read(from, [this, id, before](const Requester& to, Index) { find_topic_trim(to, id, before); });
}

void RetentionRequests::find_topic_trim(const Requester& from, TopicId id, Position before) {
    trims_.find_position(from.client(), id, before, [this, from, id, before](const Result<TopicCut>& cut) {
        // The search can take several turns, and a proposal needs the client's connection.
        if (clients_.find(from.conn) == nullptr) return;
        if (cut) return propose_topic_trim(from, id, *cut);
        const bool is_invalid = cut.error().code == Errc::not_found;
        send_error(clients_, from, is_invalid ? explain_invalid_trim(id, before) : cut.error());
    });
}

void RetentionRequests::propose_topic_trim(const Requester& from, TopicId id, const TopicCut& cut) {
    // Check again, because a member may have diverged during the search.
    if (!check_not_divergent(from)) return;

    pb::Command command;
    pb::TrimTopic& trim = *command.mutable_request()->mutable_trim_topic();
    trim.set_topic(raw(id));
    trim.set_before(raw(cut.before));
    trim.set_lsn(raw(cut.lsn));

    pending_.propose(from, command, [this, id, cut](const Requester& to, const state::ApplyResult& effects) {
        if (effects.topic_retention->is_rejected) return send_error(clients_, to, explain_invalid_trim(id, cut.before));

        pb::Response response = make_retention_response(state_);
        describe_erasure(state::loss_end_of(*state_.topics().describe(id), state_.trim_point()),
                         *response.mutable_retained());
        send_response(clients_, to, response);
    });
}

Error RetentionRequests::explain_invalid_trim(TopicId id, Position before) const {
    const state::TopicRecord* topic = state_.topics().find(id);
    if (topic == nullptr) return deleted_topic_error({});
    if (before > topic->next_position) return beyond_end_error(Scope(id), topic->next_position - 1);
    return error(Errc::unavailable, "the topic has changed during the trim");
}

void RetentionRequests::handle_change_settings(const Requester& from, const pb::Request& request) {
    const TopicId id{request.change_settings().topic()};
    if (id == kNoTopic) return send_error(clients_, from, error(Errc::bad_input, "the change needs a topic"));
    if (auto valid = state::check_cleanup(request.change_settings().settings(), state_.feature_level()); !valid)
        return send_error(clients_, from, valid.error());

    if (!check_topic_permission(state_, clients_, pending_, from, Permission::admin, id)) return;
    // The change also applies to the topic's partitions. A grant for `t` covers the name `t:1`, but not `t:1:1`.
    if (!check_permission(clients_, from, Permission::admin, partition_name(state_.topics().name_of(id), 1))) return;

    if (request.change_settings().only_validates())
        return pending_.read(from, [this, request](const Requester& to, Index) {
            Result<void> allowed = check_settings(state_, to.permissions(), request.change_settings());
            if (allowed) allowed = pending_.shares().check(*to.caller, state::command_of(request));
            if (!allowed) return send_error(clients_, to, allowed.error());
            send_response(clients_, to, make_retention_response(state_));
        });

    if (!check_caught_up(from)) return;
    if (!pending_.check_precondition(from, request, fmt::format("settings {}", id))) return;
    if (const Result<void> allowed = check_settings(state_, from.permissions(), request.change_settings()); !allowed)
        return send_error(clients_, from, allowed.error());

    // The command is rejected if an earlier entry has deleted the topic or used up the space for its texts.
    const auto on_applied = [this, change = request.change_settings()](const Requester& to,
                                                                       const state::ApplyResult& effects) {
        if (!effects.topic_retention->is_rejected) return send_response(clients_, to, make_retention_response(state_));
        const Result<std::string> texts = state_.plan_texts(change);
        send_error(clients_, to, texts ? deleted_topic_error({}) : texts.error());
    };
    pending_.propose(from, state::command_of(request), on_applied);
}

void RetentionRequests::handle_erase(const Requester& from, const pb::Request& request) {
    const pb::EraseRequest& params = request.erase();
    // A request with a ticket only asks about an earlier erasure.
    if (params.has_ticket())
        return pending_.read(
            from, [this, ticket = params.ticket()](const Requester& to, Index) { follow_erasure(to, ticket); });

    if (!check_not_divergent(from) || !check_caught_up(from)) return;

    // The ticket identifies the records that the request covers, so that any later leader can tell whether they are
    // gone.
    pending_.propose(from, state::command_of(request), [this, params](const Requester& to, const state::ApplyResult&) {
        pb::ErasureTicket ticket;
        proto::set_id(*ticket.mutable_cluster_id(), context_.dir.identity.cluster_id);
        ticket.set_index(raw(state_.cleaning().erasure().erase_requested));
        ticket.set_before(std::max<uint64_t>(raw(state_.cleaning().find_erasure_end(Lsn{params.before()})), 1));
        ticket.set_omits_superseded(params.omits_superseded());
        ticket.set_topic(params.topic());
        send_erasure(to, ticket, judge_.judge(ticket, ErasureJudge::Detail::dead_records).erasure);
    });
}

/// Responds with the state of the erasure that has `ticket`. The planner serves each request only once, so this repeats
/// the request if an obstacle has limited the purge and has gone since.
void RetentionRequests::follow_erasure(const Requester& from, const pb::ErasureTicket& ticket) {
    if (ticket.has_cluster_id() && proto::get_id(ticket.cluster_id()) != context_.dir.identity.cluster_id)
        return send_error(
            clients_, from,
            error(Errc::conflict, Reason::wrong_cluster, "the ticket is from another cluster", "start a new erasure"));

    // A valid ticket can refer only to a request and to records that the state already knows.
    const Lsn before{ticket.before()}, before_max = std::max(state_.cleaning().record().dirty_end, Lsn{1});
    const bool is_requested =
        ticket.index() != 0 && Index{ticket.index()} <= state_.cleaning().erasure().erase_requested;
    if (!is_requested || before == Lsn{} || before > before_max)
        return send_error(clients_, from, error(Errc::bad_input, "the ticket is not from an earlier erasure"));

    const ErasureJudge::Verdict verdict = judge_.judge(ticket, ErasureJudge::Detail::all);
    pending_.defer_other_queries();  // the judge may have visited all topics
    if (!verdict.needs_request) return send_erasure(from, ticket, verdict.erasure);

    pb::Command command;
    command.mutable_request()->mutable_erase()->set_before(ticket.before());
    pending_.propose(from, command,
                     [this, ticket, erasure = verdict.erasure](const Requester& to, const state::ApplyResult&) {
                         send_erasure(to, ticket, erasure);
                     });
}

void RetentionRequests::send_erasure(const Requester& to, const pb::ErasureTicket& ticket, pb::Erasure erasure) const {
    pb::Response response = describe_policy({});
    describe_erasure(state_.cleaning().find_erasure_end(Lsn{ticket.before()}), *response.mutable_retained());
    *erasure.mutable_ticket() = ticket;
    if (erasure.state() == pb::Erasure::DONE) add_remnants(state_, ticket, erasure);
    *response.mutable_retained()->mutable_erasure() = std::move(erasure);
    send_response(clients_, to, response);
}

/// Returns the state of the erasure of all records before `before` that have died so far, requested or not.
pb::Erasure RetentionRequests::judge_dead_records(Lsn before) const {
    pb::ErasureTicket ticket;
    ticket.set_index(raw(state_.cleaning().erasure().last_death));
    ticket.set_before(raw(before));
    ticket.set_omits_superseded(true);
    if (ticket.index() != 0) return judge_.judge(ticket, ErasureJudge::Detail::dead_records).erasure;

    pb::Erasure nothing;
    nothing.set_state(pb::Erasure::DONE);
    return nothing;
}

/// Sets `erase_before`, and without a plan the LSN before which to trim so that the dead records leave the disks.
void RetentionRequests::describe_erasure(Lsn before, pb::RetentionInfo& info) const {
    info.set_erase_before(raw(before));
    if (state_.has_plan()) return;

    // A checkpoint keeps its archives until a trim passes the record that follows the checkpoint.
    const LogObstacles obstacles = find_log_obstacles(state_, before);
    Lsn end = obstacles.archive_end;
    for (const uint64_t id : obstacles.checkpoints)
        end = std::max(end, state_.retention().checkpoints().all().at(id).upto + 2);
    info.set_erasable_before(raw(end));
}

/// Sets the fields of `info` that describe the kept files and the progress of erasure.
void RetentionRequests::describe_topic_retention(pb::RetentionInfo& info) const {
    const state::ErasureRecord& erasure = state_.cleaning().erasure();
    info.set_is_expiry_paused(state_.topic_retention().is_paused());
    info.set_kept_file_bytes(reader_.kept_file_bytes());
    info.set_erase_index(raw(std::max(erasure.last_death, erasure.erase_requested)));
    info.set_purged_at(raw(erasure.purged_at));
    info.set_purged_before(raw(erasure.purged_upto.lsn));

    // The leader does not wait for a log time that is ahead of its clock.
    const LogTime death_ms = std::min(erasure.death_ms, log_time_if_in_sync(context_.wall_time()));
    const Duration delay = CleaningDelays(context_.options.settings.snapshot.clean_delay).erase;
    if (erasure.is_erase_pending())
        info.set_erase_start_ms(info.time_ms());
    else if (erasure.death_ms != LogTime{})
        info.set_erase_start_ms(raw(death_ms) + static_cast<uint64_t>(delay.ms()));
}

}  // namespace raftd::daemon
