#include "view/errors.h"

#include <algorithm>

namespace raftd::view {
namespace {

struct PublishedReason {
    Reason reason;
    const char* name;
    Errc cli_code = Errc::ok;  // raftctl prints `name` only for an error with this code
};

/// An error whose reason is not listed here is published under the name of its Errc.
constexpr PublishedReason kPublishedReasons[] = {
    {Reason::usage, "usage", Errc::bad_input},
    {Reason::no_leader, "no_leader", Errc::unavailable},
    {Reason::too_large, "too_large"},
    {Reason::wrong_cluster, "wrong_cluster"},
    {Reason::trimmed, "trimmed"},
    {Reason::gap, "trimmed"},
    {Reason::beyond_end, "beyond_end"},
    {Reason::unsupported_header, "unsupported_header"},
    {Reason::no_topic, "no_topic"},
    {Reason::topic_limit, "topic_limit"},
    {Reason::rule_limit, "rule_limit"},
    {Reason::too_old, "too_old"},
    {Reason::cursor_limit, "cursor_limit"},
    {Reason::condition_failed, "condition_failed"},
    {Reason::key_changed, "key_changed"},
    {Reason::id_reused, "id_reused"},
    {Reason::topic_compacted, "topic_compacted"},
    {Reason::indexing, "indexing"},
    {Reason::fenced, "fenced"},
    {Reason::out_of_order, "out_of_order"},
    {Reason::producer_expired, "expired"},
    {Reason::sequence_reused, "sequence_reused"},
    {Reason::partially_committed, "partially_committed"},
    {Reason::superseded, "superseded"},
    {Reason::precondition_expired, "precondition_expired"},
    {Reason::policy_violation, "policy_violation"},
    {Reason::held, "held"},
    {Reason::busy, "busy"},
    {Reason::leader_unknown, "unknown"},
    {Reason::no_majority, "no_majority"},
    {Reason::new_term, "new_term"},
    {Reason::leader_stopping, "stopping"},
    {Reason::leadership_transfer, "transfer"},
    {Reason::disk_full, "disk_full"},
    {Reason::disk_failed, "disk_failed"},
    {Reason::disk_stalled, "disk_stalled"},
    {Reason::log_removed, "log_removed"},
};

const PublishedReason* find_published(Reason reason) {
    const auto* found = std::ranges::find(kPublishedReasons, reason, &PublishedReason::reason);
    return found == std::end(kPublishedReasons) ? nullptr : found;
}

}  // namespace

ExitCode to_exit_code(Errc code) {
    switch (code) {
        case Errc::ok: return ExitCode::success;
        case Errc::bad_input: return ExitCode::usage;
        case Errc::unreachable: return ExitCode::unreachable;
        case Errc::unavailable: return ExitCode::unavailable;
        case Errc::unknown: return ExitCode::unknown;
        case Errc::not_found: return ExitCode::not_found;
        case Errc::conflict: return ExitCode::conflict;
        case Errc::damaged: return ExitCode::damaged;
        case Errc::denied: return ExitCode::denied;
        case Errc::degraded: return ExitCode::degraded;
        case Errc::failed:
        case Errc::too_new:
        case Errc::io:
        case Errc::closed: return ExitCode::failed;
    }
    return ExitCode::failed;
}

const char* errc_name(Errc code) {
    switch (code) {
        case Errc::ok: return "ok";
        case Errc::failed: return "failed";
        case Errc::bad_input: return "bad_input";
        case Errc::unreachable: return "unreachable";
        case Errc::unavailable: return "unavailable";
        case Errc::unknown: return "unknown_outcome";
        case Errc::not_found: return "not_found";
        case Errc::conflict: return "conflict";
        case Errc::damaged: return "damaged";
        case Errc::denied: return "denied";
        case Errc::degraded: return "degraded";
        case Errc::too_new: return "too_new";
        case Errc::io: return "io";
        case Errc::closed: return "closed";
    }
    return "failed";
}

const char* http_error_code(const Error& error) {
    const PublishedReason* published = find_published(error.reason);
    return published != nullptr ? published->name : errc_name(error.code);
}

const char* cli_error_code(const Error& error) {
    const PublishedReason* published = find_published(error.reason);
    return published != nullptr && published->cli_code == error.code ? published->name : errc_name(error.code);
}

Reason parse_reason(std::string_view name) {
    for (const PublishedReason& published : kPublishedReasons)
        if (name == published.name) return published.reason;
    return Reason::none;
}

}  // namespace raftd::view
