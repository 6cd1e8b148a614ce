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
    {Reason::beyond_end, "beyond_end"},
    {Reason::condition_failed, "condition_failed"},
    {Reason::fenced, "fenced"},
    {Reason::out_of_order, "out_of_order"},
    {Reason::producer_expired, "expired"},
    {Reason::sequence_reused, "sequence_reused"},
    {Reason::partially_committed, "partially_committed"},
    {Reason::superseded, "superseded"},
    {Reason::precondition_expired, "precondition_expired"},
    {Reason::busy, "busy"},
    {Reason::leader_unknown, "unknown"},
    {Reason::no_majority, "no_majority"},
    {Reason::new_term, "new_term"},
    {Reason::leader_stopping, "stopping"},
    {Reason::leadership_transfer, "transfer"},
    {Reason::disk_full, "disk_full"},
    {Reason::disk_stalled, "disk_stalled"},
    {Reason::log_removed, "log_removed"},
};

const PublishedReason* find_published(Reason reason) {
    const auto* found = std::ranges::find(kPublishedReasons, reason, &PublishedReason::reason);
    return found == std::end(kPublishedReasons) ? nullptr : found;
}

}  // namespace

Exit exit_of(Errc code) {
    switch (code) {
        case Errc::ok: return Exit::done;
        case Errc::bad_input: return Exit::usage;
        case Errc::unreachable: return Exit::unreachable;
        case Errc::unavailable: return Exit::unavailable;
        case Errc::unknown: return Exit::unknown;
        case Errc::not_found: return Exit::not_found;
        case Errc::conflict: return Exit::conflict;
        case Errc::damaged: return Exit::damaged;
        case Errc::denied: return Exit::denied;
        case Errc::degraded: return Exit::degraded;
        case Errc::failed:
        case Errc::too_new:
        case Errc::io:
        case Errc::closed: return Exit::failed;
    }
    return Exit::failed;
}

const char* name_of(Errc code) {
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
    return published != nullptr ? published->name : name_of(error.code);
}

const char* cli_error_code(const Error& error) {
    const PublishedReason* published = find_published(error.reason);
    return published != nullptr && published->cli_code == error.code ? published->name : name_of(error.code);
}

Reason parse_reason(std::string_view name) {
    for (const PublishedReason& published : kPublishedReasons)
        if (name == published.name) return published.reason;
    return Reason::none;
}

}  // namespace raftd::view
