// Converts the topic that a request names to the ID with which the cluster is addressed.
//
// IDs come from the session's cache, so a request may start with the ID of a deleted topic. A result is reported only
// if a member has checked that the ID exists, or if the ID cannot have caused the result. Otherwise, be it a failure or
// a success, the handler calls invalidate(), looks the name up and repeats the request. The response therefore does not
// depend on which gateway the caller has chosen. Single-threaded.
#pragma once

#include "client/session/session.h"
#include "gateway/api/routes.h"

namespace raftd::gateway {

/// The topic of one request. A request without a topic has an empty name and the ID kNoTopic, and is always resolved.
/// A pattern has no ID either.
class TopicSelector {
public:
    /// A lookup fails after the session's timeout. `charged_to` is the name whose quotas the request uses.
    TopicSelector(client::Session& session, const ParsedRequest& parsed, std::string charged_to);

    /// Returns the name as the request has written it, with any `@0`.
    const std::string& name() const { return name_; }
    /// Returns the topic's ID, or kNoTopic until resolve() has succeeded.
    TopicId id() const { return id_; }
    /// Returns the entire log, the pattern, or the topic with its name and id().
    Scope scope() const { return name_.empty() ? Scope() : Scope(name_, id_); }
    bool is_resolved() const { return name_.empty() || (id_ != kNoTopic && !needs_check_) || name_.ends_with('*'); }
    /// Tells the selector of an append that a record has a key. resolve() may then be necessary again, and refuses the
    /// bare name of a partitioned topic.
    void expect_keys();
    /// Returns the ID that the request requires the topic to have, or kNoTopic if any topic with the name is
    /// acceptable.
    TopicId required_id() const { return required_id_; }
    void require_id(TopicId topic) { required_id_ = topic; }
    /// Makes resolve() select required_id() even if it does not belong to the name, and report that mismatch through
    /// is_unauthorized().
    void trust_required_id() { trusts_required_id_ = true; }
    /// Replaces the topic and required_id(). The caller must have authorized `name`.
    void select(std::string name, TopicId required_id = kNoTopic);
    /// Returns true if id() is not that of the authorized name. The request must then have no effect, and its response
    /// must not depend on the topic with that ID.
    bool is_unauthorized() const { return is_unauthorized_; }

    /// Starts or continues the lookup; call this until is_resolved() is true or an error is returned. Creates a
    /// missing topic if `may_create` is true and no ID is required.
    std::optional<HttpError> resolve(Instant now, bool may_create = false);
    /// Returns true if the cache alone has selected id(), so that the name may now belong to another topic.
    bool is_unconfirmed() const { return is_unconfirmed_; }
    /// Discards id() because it was deleted or is unconfirmed. Returns true if the request may call resolve() again,
    /// which then queries the leader.
    bool invalidate();
    /// Returns the error for a request whose topic was deleted.
    HttpError deleted_error() const;
    /// Returns the time at which resolve() must be called even if no event arrives, or kNever.
    Instant deadline() const { return lookup_ ? timeout_.deadline() : kNever; }

private:
    std::optional<HttpError> accept(const client::TopicLookup& lookup);

    client::TopicResolver& resolver_;
    const std::string charged_to_;
    std::string name_;
    client::LeaderTimeout timeout_;  // of `lookup_`
    const bool is_append_, is_read_, can_read_;
    const std::shared_ptr<const Principal> caller_;  // the leader applies its permissions to a lookup
    TopicId required_id_, id_ = kNoTopic;
    bool is_unconfirmed_ = false, may_use_cache_, trusts_required_id_ = false, is_unauthorized_ = false;
    bool has_keys_ = false;
    bool needs_check_ = false;  // id_ was selected before expect_keys()
    std::shared_ptr<const client::TopicLookup> lookup_;
};

}  // namespace raftd::gateway
