#include "gateway/http/topic_selector.h"

#include "base/bare_name.h"
#include "base/check.h"
#include "base/format.h"
#include "gateway/http/request_handler.h"

namespace raftd::gateway {
namespace {

/// Returns the name of the topic that has to be looked up before the request is sent to the leader.
std::string selected_name(const ParsedRequest& parsed) {
    if (parsed.flag("first"))
        return Scope(parsed.path_param).as_partition().text();  // a description is of one partition
    return parsed.route->operation == Operation::delete_topic ? parsed.path_param : parsed.text("topic");
}

/// After a lost attempt, a deletion or a trim could not tell a stale ID from a target that it has changed.
bool may_use_cached_id(Operation operation) {
    return operation != Operation::delete_topic && operation != Operation::delete_cursor &&
           operation != Operation::trim;
}

}  // namespace

TopicSelector::TopicSelector(client::Session& session, const ParsedRequest& parsed, std::string charged_to)
    : resolver_(session.topics()),
      charged_to_(std::move(charged_to)),
      name_(selected_name(parsed)),
      timeout_(session.pool(), kDistantPast),
      is_append_(parsed.route->operation == Operation::append),
      is_read_(parsed.is_read()),
      can_read_(has_permission(parsed.permissions(), Permission::read) || parsed.permissions().is_limited()),
      caller_(parsed.caller),
      required_id_{parsed.number("topic_id")},
      may_use_cache_(may_use_cached_id(parsed.route->operation)) {}

void TopicSelector::select(std::string name, TopicId required_id) {
    CHECK(!lookup_ && !is_unauthorized_);
    name_ = std::move(name);
    required_id_ = required_id;
    id_ = kNoTopic;
    is_unconfirmed_ = has_keys_ = needs_check_ = false;
    may_use_cache_ = true;
}

void TopicSelector::expect_keys() {
    if (has_keys_ || !is_bare_name(name_)) return;
    has_keys_ = true;
    needs_check_ = id_ != kNoTopic;
    lookup_.reset();
}

std::optional<HttpError> TopicSelector::resolve(Instant now, bool may_create) {
    if (is_resolved()) return std::nullopt;

    if (!lookup_) {
        // The member that serves a read refuses a bare name, so a read can use the cache even without a leader.
        const Scope topic = is_append_ ? scope_of_append(name_, has_keys_) : Scope(name_);
        if (may_use_cache_ && !needs_check_) {
            const TopicId cached = resolver_.find_cached(is_read_ ? topic.as_partition() : topic, now);
            if (required_id_ == kNoTopic || required_id_ == cached) id_ = cached;
            is_unconfirmed_ = id_ != kNoTopic && required_id_ == kNoTopic;
            if (id_ != kNoTopic) return std::nullopt;
        }

        const bool creates = may_create && required_id_ == kNoTopic && !needs_check_;
        const bool is_restricted = caller_->permissions.is_limited() || (creates && !caller_->permissions.admin);
        lookup_ =
            resolver_.look_up(charged_to_, topic, creates, is_restricted ? std::optional(*caller_) : std::nullopt);
        timeout_.restart(now);
    }

    if (!lookup_->is_done() && !timeout_.has_expired(now)) return std::nullopt;
    const auto lookup = std::exchange(lookup_, nullptr);
    if (!lookup->is_done()) {
        const auto cause = resolver_.last_error();
        return to_http_error(error(Errc::unavailable, fmt::format("cannot look up topic {}: {}", name_,
                                                                  cause ? cause->message : "no leader responded")));
    }

    return accept(*lookup);
}

/// Selects the result of a lookup that is done, or returns its error.
std::optional<HttpError> TopicSelector::accept(const client::TopicLookup& lookup) {
    const bool is_missing = lookup.error && lookup.error->reason == Reason::no_topic;
    if (lookup.error && !is_missing) return to_http_error(*lookup.error);

    // The request stays with the topic of its earlier batches.
    if (needs_check_) {
        needs_check_ = false;
        return std::nullopt;
    }

    if (required_id_ != kNoTopic && lookup.id != required_id_) {
        if (!trusts_required_id_) return deleted_error();
        is_unauthorized_ = true;
        id_ = required_id_;
        return std::nullopt;
    }

    // The hint may name another topic. The leader has chosen that topic among those of a limited caller.
    if (is_missing) return to_http_error(can_read_ ? *lookup.error : no_topic_error(lookup.topic.name()));
    id_ = lookup.id;
    return std::nullopt;
}

bool TopicSelector::invalidate() {
    resolver_.forget(name_, std::exchange(id_, kNoTopic));
    is_unconfirmed_ = may_use_cache_ = false;
    if (needs_check_) lookup_.reset();
    needs_check_ = false;
    return required_id_ == kNoTopic;
}

HttpError TopicSelector::deleted_error() const {
    if (required_id_ == kNoTopic) return to_http_error(deleted_topic_error(scope().name()));
    return {is_append_ ? 404 : 409,
            error(Errc::not_found, Reason::no_topic,
                  fmt::format("topic {} with ID {} was deleted or never existed", scope().name(), required_id_),
                  fmt::format("GET /v1/topics/{} returns the ID of the current topic, if there is one", name_))};
}

}  // namespace raftd::gateway
