#include "daemon/requests/topic_service.h"

#include <algorithm>

#include "base/bare_name.h"
#include "base/format.h"
#include "conf/units.h"
#include "daemon/clients/authorization.h"
#include "daemon/requests/new_names.h"
#include "daemon/requests/table_shares.h"
#include "daemon/requests/topic_policy.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

constexpr uint32_t kListedTopicsMax = 1000;
/// A suggestion for a misspelled name is computed on the event loop, so it considers only the names that sort near
/// that name, and only short ones.
constexpr size_t kSuggestionDistance = 64, kSuggestedNameBytesMax = 64;
/// Each name that a suggestion considers delays the next suggestion by this long, which limits their CPU time.
constexpr Duration kSuggestionPausePerName = microseconds(50);

/// Describes the topic `id`, which must exist.
pb::TopicInfo& add_topic_info(pb::Response& response, const state::State& state, TopicId id) {
    const state::NamedTopic topic = state.topics().describe(id).value();
    pb::TopicInfo& info = *response.mutable_topics()->add_topics();
    info.set_id(raw(id));
    info.set_name(std::string(topic.name));
    info.set_next_position(raw(topic.record.next_position));
    describe_topic_policy(state, topic, info);
    info.set_replication_factor(topic.details.replication_factor);
    info.set_end_lsn(raw(topic.details.end_lsn));
    info.set_has_gaps(topic.details.has_gaps != 0);
    info.set_has_partitions(state.topics().has_partitions(topic.name));

    info.set_bytes(state.estimate_live_bytes(topic));
    info.set_appended_bytes(topic.details.bytes);
    info.set_last_write_ms(raw(topic.details.last_write_ms));

    const state::TopicFloor floor = state::floor_of(topic, state.trim_point());
    info.set_position_floor(raw(floor.position));
    info.set_is_position_floor_exact(state::is_position_floor_exact(topic.details, state.trim_point()));
    info.set_lsn_floor(raw(floor.lsn));
    return info;
}

/// Like add_topic_info(), but also adds the texts of the settings, which would make a list too large.
pb::TopicInfo& add_named_topic(pb::Response& response, const state::State& state, TopicId id) {
    pb::TopicInfo& info = add_topic_info(response, state, id);
    const state::TopicRecord* base = state.topics().find(base_name_of(info.name()));
    const state::SettingTexts::Id texts =
        base != nullptr ? state.topics().describe(base->id)->details.texts : uint16_t{0};
    if (texts != 0) state.setting_texts().describe(texts, *info.mutable_settings());
    return info;
}

/// Reports the room for new topics of `caller`, whose Permissions::topics_max allows `creatable` more.
void describe_room(const state::State& state, const Principal& caller, uint64_t creatable, pb::Topics& topics) {
    const auto find_room = [&](state::SharedTable table, uint64_t used, uint64_t limit) {
        const uint64_t room = limit - std::min(used, limit);
        if (!caller.permissions.is_limited()) return room;
        const state::Holding holding = state.holding_of(table, owner_of(caller), caller.permissions.topics_max);
        return std::min(room, holding.share - std::min(holding.used, holding.share));
    };

    const state::TopicLimits& limits = state.limits().topics;
    topics.set_free_topics(
        std::min(creatable, find_room(state::SharedTable::topics, state.topics().size(), limits.topics_max)));
    topics.set_free_name_bytes(
        find_room(state::SharedTable::topic_name_bytes, state.topics().name_bytes(), limits.name_bytes_max));
}

/// Adds the unapplied records before `next_position` to `info`. Their LSNs are lower than `log_end`.
void extend_to(Position next_position, Lsn log_end, pb::TopicInfo& info) {
    if (info.next_position() == raw(next_position)) return;
    info.set_next_position(raw(next_position));
    info.set_end_lsn(raw(log_end));
}

/// Omits hidden partitions: a grant for `t` covers the name `t:1`, but not its partition `t:1:1`.
void add_partitions(pb::Response& response, const state::State& state, std::string_view name,
                    const Permissions& permissions) {
    for (uint64_t partition = 1; partition < kTopicsPerCommandMax; ++partition) {
        const std::string full_name = partition_name(name, partition);
        const state::TopicRecord* topic = state.topics().find(full_name);
        if (topic == nullptr || is_hidden(permissions, full_name)) return;
        add_topic_info(response, state, topic->id);
    }
}

std::string find_closest_topic(const state::TopicTable& topics, std::string_view name, const Permissions& permissions) {
    if (name.size() > kSuggestedNameBytesMax) return {};
    const size_t middle = topics.rank_of(name), end = std::min(topics.size(), middle + kSuggestionDistance);
    std::vector<std::string_view> candidates;
    for (size_t rank = middle - std::min(middle, kSuggestionDistance); rank < end; ++rank)
        if (const std::string_view other = topics.at_rank(rank).name;
            other.size() <= kSuggestedNameBytesMax && !is_hidden(permissions, other))
            candidates.push_back(other);
    return std::string(conf::closest_match(name, candidates).value_or(""));
}

/// Half-open ranges of ranks in the topic table, by their start. They do not overlap.
using RankRanges = std::map<size_t, size_t>;

/// Returns the ranks (positions in order of name) of the topics on which `permissions` allow `action`. Takes time
/// linear in the number of partitions that exact grants cover.
RankRanges find_ranks(const state::TopicTable& topics, const Permissions& permissions, Permission action) {
    if (!permissions.is_limited()) return {{0, topics.size()}};

    // The names with a prefix are adjacent, so a grant is one range of ranks.
    std::vector<std::pair<size_t, size_t>> found;
    for (const Grant& grant : permissions.grants) {
        if (!has_permission({.grants = {grant}}, action, Subject::some())) continue;
        const std::string literal(grant.pattern.literal());
        const char after = grant.pattern.is_prefix() ? '\x7f' : '\0';  // no name has either character
        found.emplace_back(topics.rank_of(literal), topics.rank_of(literal + after));

        // An exact grant also covers the topic's partitions (NAME:N), between which there may be other names.
        if (grant.pattern.is_prefix()) continue;
        size_t rank = topics.rank_of(literal + ":");
        topics.visit(literal + ":", [&](const state::NamedTopic& topic) {
            if (grant.pattern.covers(topic.name)) {
                if (found.back().second != rank) found.emplace_back(rank, rank);
                ++found.back().second;
            }
            ++rank;
        });
    }

    // Merge the ranges that overlap or touch.
    std::ranges::sort(found);
    RankRanges ranges;
    for (const auto& [begin, end] : found) {
        const bool is_new = ranges.empty() || ranges.rbegin()->second < begin;
        size_t& last_end = is_new ? ranges[begin] : ranges.rbegin()->second;
        last_end = std::max(last_end, end);
    }
    return ranges;
}

uint64_t count_ranks(const RankRanges& ranges) {
    uint64_t count = 0;
    for (const auto& [begin, end] : ranges) count += end - begin;
    return count;
}

/// Returns true if the requester, and its gateway if any, may administer every partition that `params` name.
bool may_add_partitions(const ClientConn& conn, const Requester& from, const pb::CreateTopics& params) {
    return std::ranges::all_of(params.names(), [&](const std::string& name) {
        if (base_name_of(name) == name) return true;
        return has_permission(conn.caller->permissions, Permission::admin, name) &&
               has_permission(from.permissions(), Permission::admin, name);
    });
}

}  // namespace

/// Projects the entries that were added to the log since the last call. Returns false if some of them have left the
/// buffer. Such entries are committed and will be applied shortly.
bool TopicService::catch_up() {
    // The log may have changed while another member led, so a new term starts again from the applied state.
    if (term_ != replica_.core().term()) {
        term_ = replica_.core().term();
        projected_.clear();
        partitioning_.clear();
        creating_.clear();
        projected_upto_ = {};
    }

    projected_upto_ = std::max(projected_upto_, state_.applied());
    const LogBuffer& buffer = replica_.buffer();
    while (buffer.contains(projected_upto_ + 1)) project(buffer.header(++projected_upto_));
    return projected_upto_ == buffer.last();
}

void TopicService::project(const EntryHeader& header) {
    const Index index{header.index};
    if (header.topic != kNoTopic) projected_[header.topic] = {header.position + header.record_count, index};
    if (header.kind != EntryKind::command) return;

    std::vector<Slice> entry;
    replica_.buffer().slices(index, index, entry);
    const pb::Command command = state::decode_command(entry.front().view().subspan(kEntryHeaderBytes));
    for (const pb::TopicInfo& deleted : command.request().delete_topics().topics())
        projected_[TopicId{deleted.id()}] = {Position{}, index};
    for (const std::string& name : command.request().create_topics().names())
        if (name.ends_with(":1")) partitioning_.emplace_back(index, base_name_of(name));
}

void TopicService::on_applied(const EntryHeader& header, const state::ApplyResult& effects) {
    if (header.topic != kNoTopic) forget_if_applied(header.topic);
    for (TopicId topic : effects.deleted_topics) forget_if_applied(topic);
    while (!partitioning_.empty() && partitioning_.front().first <= state_.applied()) partitioning_.pop_front();
}

void TopicService::forget_if_applied(TopicId topic) {
    const auto found = projected_.find(topic);
    if (found != projected_.end() && found->second.depends_on <= state_.applied()) projected_.erase(found);
}

std::optional<TopicService::TopicEnd> TopicService::find_end(TopicId topic, const Permissions& permissions,
                                                             Permission action) {
    if (!catch_up()) return std::nullopt;

    const Index created = creation_index(topic);
    // If the topic's creation is not applied yet, the client has to retry. An unapplied batch does show that the topic
    // exists, but that is not enough for a limited client, whose grants need the topic's name.
    const bool is_unapplied = created > state_.applied() && created <= projected_upto_;
    if (is_unapplied && (permissions.is_limited() || !projected_.contains(topic))) return std::nullopt;

    const std::string_view name = permissions.is_limited() ? state_.topics().name_of(topic) : std::string_view();
    if (!has_permission(permissions, action, name))
        return TopicEnd{{}, state_.applied(), !is_hidden(permissions, name)};

    // An unapplied batch or deletion takes precedence over the applied table.
    if (const auto found = projected_.find(topic); found != projected_.end()) return found->second;
    const state::TopicRecord* applied = state_.topics().find(topic);
    return TopicEnd{applied != nullptr ? applied->next_position : Position{}, state_.applied()};
}

/// Fails if the topic `name` has partitions, or may have them at the end of the log. Requires catch_up().
Result<void> TopicService::check_unpartitioned(std::string_view name) const {
    if (state_.topics().has_partitions(name)) return bare_name_error(name);
    // Only the application of a creation decides whether it takes effect.
    if (std::ranges::any_of(partitioning_, [&](const auto& creation) { return creation.second == name; }))
        return not_applied_error();
    return {};
}

/// Returns how many more topics `permissions` allow the client to create.
uint64_t TopicService::count_creatable(const Permissions& permissions) const {
    if (permissions.topics_max == 0) return UINT64_MAX;
    if (counted_at_ != state_.applied()) topic_counts_.clear();
    counted_at_ = state_.applied();
    const auto [existing, is_new] = topic_counts_.try_emplace(text_of(permissions));
    if (is_new) existing->second = count_ranks(find_ranks(state_.topics(), permissions, Permission::append));
    return permissions.topics_max - std::min<uint64_t>(existing->second, permissions.topics_max);
}

/// Extends State::plan_creation() with the rules that only the leader applies.
Result<std::vector<std::string_view>> TopicService::plan_creation(const Principal& caller,
                                                                  const pb::CreateTopics& params) const {
    TRY(missing, state_.plan_creation(params));
    for (std::string_view name : missing) TRY_VOID(check_new_topic_name(name));
    if (missing.empty() || missing.size() <= count_creatable(caller.permissions)) return missing;
    return error(Errc::conflict, Reason::topic_limit,
                 fmt::format("cannot create topic {}: the limit on the topics of client {} is {}", missing.front(),
                             caller.name, caller.permissions.topics_max),
                 "delete a topic, or use a credential with a higher --topics-max");
}

void TopicService::handle_create(const Requester& from, const pb::Request& request) {
    pb::Command command = state::command_of(request);
    pb::CreateTopics& params = *command.mutable_request()->mutable_create_topics();

    if (auto valid = state::check_topic_count(params.names_size()); !valid) return refuse(from, valid.error());
    for (const std::string& name : params.names()) {
        if (auto valid = check_topic_name(name); !valid) return refuse(from, valid.error());
        if (!check_permission(clients_, from, Permission::append, name)) return;
    }
    if (auto valid = state::check_cleanup(params.settings(), state_.feature_level()); !valid)
        return refuse(from, valid.error());

    // Only an admin may add partitions to an existing topic. The command carries that restriction, because an unapplied
    // entry may create a topic or delete a partition.
    if (!may_add_partitions(*clients_.find(from.conn), from, params)) params.set_keeps_partition_counts(true);

    const auto missing = plan_creation(*from.caller, params);
    // A request that fails or has nothing to create needs no entry. The applied state may be stale, so only a
    // linearizable read can establish which topics exist.
    if (!missing || missing->empty())
        return pending_.read(from, [this, params](const Requester& to, Index) { send_created(to, params, {}); });

    // Settings are checked against the rules, which a new leader may not have applied yet.
    if (params.has_settings() && state_.point().term != replica_.core().term())
        return refuse(from, not_applied_error());
    if (auto allowed = check_settings(state_, from.permissions(), params); !allowed)
        return refuse(from, allowed.error());

    // A client's limit on topics must also cover its unapplied creations. Each command counts with all its names,
    // because it creates the existing topics again if an earlier entry deletes them.
    const uint64_t count = from.permissions().topics_max != 0 ? static_cast<uint64_t>(params.names_size()) : 0;
    if (count != 0) {
        const bool is_current = catch_up() && state_.point().term == term_;
        const auto unapplied = creating_.find(from.caller->name);
        if (!is_current ||
            (unapplied != creating_.end() && unapplied->second + missing->size() > count_creatable(from.permissions())))
            return refuse(from, not_applied_error());
    }

    if (params.only_validates())
        return pending_.read(from, [this, params](const Requester& to, Index) { send_validated(to, params); });

    const auto on_applied = [this, params, count, term = term_](const Requester& to, const state::ApplyResult&) {
        if (count != 0 && term == term_) {
            auto& unapplied_count = creating_[to.caller->name];
            unapplied_count -= count;
            if (unapplied_count == 0) creating_.erase(to.caller->name);
        }
        send_created(to, params, state_.applied());
    };

    if (params.replication_factor() == 0)
        params.set_replication_factor(replica_.config_history().active().voter_count());
    if (pending_.propose(from, command, on_applied) && count != 0) creating_[from.caller->name] += count;
}

/// Responds to a valid request that only validates, with the policy that its first new topic would get.
void TopicService::send_validated(const Requester& to, const pb::CreateTopics& params) {
    const auto missing = plan_creation(*to.caller, params);
    if (!missing) return refuse(to, missing.error());

    pb::Command command;
    *command.mutable_request()->mutable_create_topics() = params;
    if (auto fits = pending_.shares().check(*to.caller, command); !fits) return refuse(to, fits.error());

    pb::Response response = make_response(to);
    if (missing->empty()) return send_response(clients_, to, response);

    describe_room(state_, *to.caller, count_creatable(to.permissions()), *response.mutable_topics());

    // Describe the topic as the state would create it.
    state::NamedTopic topic{};
    topic.name = missing->front();
    topic.details.settings = state::decode_settings(params.settings());
    if (const auto* rule = state_.topic_retention().find_rule(topic.name))
        topic.details.rule = static_cast<uint16_t>(rule->first.specificity());
    pb::TopicInfo& info = *response.mutable_topics()->add_topics();
    info.set_name(std::string(topic.name));
    describe_topic_policy(state_, topic, info);
    if (params.settings().texts_size() != 0) *info.mutable_settings()->mutable_texts() = params.settings().texts();
    info.set_replication_factor(params.replication_factor());
    send_response(clients_, to, response);
}

/// `created_at` is the index of the request's command, or 0 if the request wrote nothing.
void TopicService::send_created(const Requester& to, const pb::CreateTopics& params, Index created_at) {
    pb::Response response = make_response(to);
    for (const std::string& name : params.names()) {
        const state::TopicRecord* topic = state_.topics().find(name);
        // The command reports no result. If a topic is missing, or is not the one that an exclusive request has
        // created, planning again yields the reason.
        if (topic == nullptr || (params.is_exclusive() && creation_index(topic->id) != created_at)) {
            const auto missing = plan_creation(*to.caller, params);
            return refuse(
                to, missing ? error(Errc::unavailable, "the topics changed during the request") : missing.error());
        }
        add_named_topic(response, state_, topic->id).set_is_new(creation_index(topic->id) == created_at);
    }
    send_response(clients_, to, response);
}

void TopicService::handle_delete(const Requester& from, const pb::Request& request) {
    if (auto valid = state::check_topic_count(request.delete_topics().topics_size()); !valid)
        return refuse(from, valid.error());

    // Describe the topics now, because they are gone by the time of the response.
    pb::Response response = make_response(from);
    Index depends_on{};
    for (const pb::TopicInfo& requested : request.delete_topics().topics()) {
        const TopicId id{requested.id()};
        const std::optional<TopicEnd> end = find_end(id, from.permissions(), Permission::admin);
        const std::string_view name = state_.topics().name_of(id);
        // A topic whose creation is not applied has no name yet.
        if (!end || (end->next_position != Position{} && name.empty())) return refuse(from, not_applied_error());
        if (end->is_denied && !check_permission(clients_, from, Permission::admin, name)) return;
        if (end->next_position == Position{}) {
            depends_on = std::max(depends_on, end->depends_on);
            continue;
        }

        if (!requested.name().empty())
            if (auto allowed = check_unpartitioned(name); !allowed) return refuse(from, allowed.error());
        extend_to(end->next_position, replica_.buffer().end().lsn_next, add_topic_info(response, state_, id));
    }

    // Another request's deletion must be committed before this request reports that the topic is gone.
    if (depends_on > state_.applied()) return refuse(from, error(Errc::unavailable, "the topic is being deleted"));
    // There is nothing to delete, but only a linearizable read can establish that.
    if (response.topics().topics().empty())
        return pending_.read(from,
                             [this, response](const Requester& to, Index) { send_response(clients_, to, response); });

    // The command has the names too, so that a restore to an earlier point can report which topics it lacks.
    pb::Command command;
    for (const pb::TopicInfo& topic : response.topics().topics()) {
        pb::TopicInfo& deleted = *command.mutable_request()->mutable_delete_topics()->add_topics();
        deleted.set_id(topic.id());
        deleted.set_name(topic.name());
    }

    pending_.propose(from, command, [this, response](const Requester& to, const state::ApplyResult&) mutable {
        response.mutable_topics()->set_total(make_response(to).topics().total());
        send_response(clients_, to, response);
    });
}

void TopicService::handle_get(const Requester& from, const pb::Request& request) {
    const pb::GetTopics& query = request.get_topics();
    ClientConn& conn = *clients_.find(from.conn);

    // Both the connection and the caller behind it need the read permission for a list or a suggestion. A limited
    // client gets filtered results instead.
    bool can_read = true;  // may learn names that the request does not contain
    for (const Principal* principal : {conn.caller.get(), from.caller.get()}) {
        if (principal->permissions.is_limited() || has_permission(principal->permissions, Permission::read)) continue;
        if (query.names().empty()) return refuse(from, clients_.authorize(conn, *principal, Permission::read).value());
        can_read = false;
    }

    if (auto valid = state::check_topic_count(query.names_size()); !valid) return refuse(from, valid.error());
    for (const std::string& name : query.names())
        if (!check_permission(clients_, from, Permission::describe, name)) return;

    pending_.read(from, [this, query, can_read](const Requester& to, Index) {
        if (query.names().empty()) return send_list(to, query);
        send_named(to, query, can_read);
    });
}

void TopicService::send_named(const Requester& to, const pb::GetTopics& query, bool can_read) {
    pb::Response response = make_response(to);
    bool needs_suggestion = can_read && !query.with_partitions() && context_.now >= next_suggestion_at_;

    for (const std::string& name : query.names()) {
        if (query.with_partitions() && response.topics().topics_size() >= static_cast<int>(kListedTopicsMax)) {
            response.mutable_topics()->set_more(true);
            break;
        }
        if (const state::TopicRecord* topic = state_.topics().find(name)) {
            add_named_topic(response, state_, topic->id);
            if (query.with_partitions()) add_partitions(response, state_, name, to.permissions());
        } else if (needs_suggestion) {
            needs_suggestion = false;
            response.mutable_topics()->set_closest(find_closest_topic(state_.topics(), name, to.permissions()));
            const auto considered = static_cast<int64_t>(std::min(state_.topics().size(), 2 * kSuggestionDistance));
            next_suggestion_at_ = context_.now + kSuggestionPausePerName * considered;
        }
    }

    send_response(clients_, to, response);
}

void TopicService::send_list(const Requester& to, const pb::GetTopics& query) {
    const state::TopicTable& topics = state_.topics();
    const uint32_t limit = query.limit() == 0 ? kListedTopicsMax : std::min(query.limit(), kListedTopicsMax);
    pb::Response response = make_response(to);
    pb::Topics& page = *response.mutable_topics();

    const RankRanges ranges = find_ranks(topics, to.permissions(), Permission::describe);
    if (to.permissions().is_limited()) pending_.defer_other_queries();  // an exact grant visits all of its partitions
    page.set_total(count_ranks(ranges));
    std::string prefix = query.prefix();
    if (prefix.ends_with('*')) prefix.pop_back();  // Reads and rules write a prefix this way, and no name has a `*`.

    // The page starts at the prefix, or directly after the last name of the previous page.
    const size_t first = topics.rank_of(std::max(prefix, query.after() + '\0'));
    for (const auto& [begin, end] : ranges)
        for (size_t rank = std::max(begin, first); rank < end && !page.more(); ++rank) {
            const state::NamedTopic topic = topics.at_rank(rank);
            if (!topic.name.starts_with(prefix)) break;
            page.set_more(page.topics_size() == static_cast<int>(limit));
            if (!page.more()) add_topic_info(response, state_, topic.record.id);
        }

    send_response(clients_, to, response);
}

pb::Response TopicService::make_response(const Requester& to) const {
    pb::Response response;
    if (!to.permissions().is_limited()) response.mutable_topics()->set_total(state_.topics().size());
    response.mutable_topics()->set_policies_changed(raw(state_.topic_retention().record().policies_changed));
    response.mutable_topics()->set_first_lsn(raw(state_.trim_point()));
    response.mutable_topics()->set_last_lsn(raw(state_.point().lsn_next) - 1);
    response.mutable_topics()->set_gapless_lsn(raw(state_.gapless_lsn()));
    return response;
}

/// Names this member as the leader if it still is, so that a client retries here.
void TopicService::refuse(const Requester& to, const Error& cause) {
    send_error(clients_, to, cause, replica_.core().leader());
}

}  // namespace raftd::daemon
