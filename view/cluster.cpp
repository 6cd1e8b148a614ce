#include "view/cluster.h"

#include <algorithm>
#include <functional>
#include <map>

#include "base/format.h"
#include "base/os_error.h"
#include "base/uuid.h"
#include "view/backup.h"
#include "view/limits.h"
#include "view/notes.h"
#include "view/text.h"

namespace raftd::view {
namespace {

using MembersById = std::map<uint64_t, MemberView>;

/// The lag that degrades a cluster. It is far above what an import or a distant region causes.
constexpr uint64_t kLagMsMax = 10'000;

/// Returns the members of the newest configuration in `responses`. cluster.toml describes only the desired
/// membership, so `spec` is used only if no member reports a configuration.
MembersById configured_members(const std::vector<MemberResponse>& responses,
                               const std::optional<conf::ClusterSpec>& spec) {
    const pb::Status* newest = nullptr;
    for (const MemberResponse& response : responses) {
        if (!response.has_status()) continue;
        const pb::Status& status = response.response->status();
        if (status.members_size() == 0) continue;
        if (newest == nullptr || status.config_index() > newest->config_index()) newest = &status;
    }

    MembersById members;
    auto add = [&](uint64_t id, const std::string& name, const std::string& peer, const std::string& client,
                   bool voter) {
        MemberView& member = members[id];
        member.id = id;
        member.name = name;
        member.peer = peer;
        member.client = client;
        member.is_voter = voter;
    };

    if (newest != nullptr) {
        for (const pb::MemberInfo& info : newest->members())
            add(info.id(), info.name(), info.peer(), info.client(), info.voter());
    } else if (spec) {
        for (const conf::MemberSpec& entry : spec->members)
            if (entry.id != NodeId{})  // a member without an ID has not been added yet
                add(raw(entry.id), entry.name, entry.peer, entry.client, !entry.learner);
    }
    return members;
}

void apply_response(MembersById& members, const MemberResponse& response) {
    if (response.has_status()) {
        const pb::Status& status = response.response->status();
        MemberView& member = members[status.node_id()];
        member.id = status.node_id();
        if (member.name.empty()) member.name = status.name();

        // An edit of cluster.toml can start a member at an address that the membership does not have yet.
        if (!member.client.empty() && !status.client().empty()) member.client = status.client();
        if (member.client.empty()) member.client = response.endpoint;
        member.status = status;
        member.rtt_ms = response.rtt_ms;
        return;
    }

    std::string failure = response.failure;
    if (response.response && response.response->has_error()) failure = response.response->error().message();
    for (auto& [id, member] : members)
        if (member.client == response.endpoint && !member.status) {
            member.failure = failure;
            member.reason = response.reason;
            member.is_wrong_cluster = response.is_wrong_cluster;
            member.is_denied = response.is_denied;
            member.denial_hint = response.denial_hint;
        }
}

/// Turns responses from other clusters into failures. The first response determines the expected cluster.
std::vector<MemberResponse> mark_other_clusters(std::vector<MemberResponse> responses) {
    const pb::Status* first = nullptr;
    for (MemberResponse& response : responses) {
        if (!response.has_status()) continue;
        const pb::Status& status = response.response->status();
        if (first == nullptr) first = &status;
        if (status.cluster_id().high() == first->cluster_id().high() &&
            status.cluster_id().low() == first->cluster_id().low())
            continue;

        response.failure = fmt::format("belongs to another cluster ({})", status.cluster_name());
        response.is_wrong_cluster = true;
        response.response.reset();
    }
    return responses;
}

/// Returns the LSN of a follower's last record. The leader knows this LSN only while the entry is in its
/// memory; otherwise the follower's own status is used.
uint64_t follower_last_lsn(const pb::FollowerStatus& follower, const MemberView& member) {
    return follower.match_lsn() != 0 || !member.status ? follower.match_lsn() : member.status->last_lsn();
}

/// Records how far the connected `member` is behind. The age of what it lacks is not enough to judge it, because a
/// burst that is a second old can take minutes on a slow link. The leader's verdict `caught_up` also covers the size.
void apply_lag(const pb::Status& leader, const pb::FollowerStatus& follower, MemberView& member) {
    member.lag_ms = follower.lag_ms();
    if (follower.lag_ms() == 0) return;

    member.would_stall_appends =
        !follower.caught_up() || is_lagging(member) || follower.lag_ms() >= leader.election_timeout_ms();
    if (member.status && member.status->has_data_bytes() && has_known_commit(*member.status))
        member.lag_bytes = leader.data_bytes() - std::min(leader.data_bytes(), member.status->data_bytes());
}

/// Adds the leader's view of each member: whether it is connected, why not, and how far it lags.
void apply_leader_status(ClusterView& view) {
    const pb::Status& status = *view.leader->status;
    for (MemberView& member : view.members) {
        if (&member == view.leader) {
            member.is_connected = true;
            member.lag_records = 0;
            member.lag_ms = 0;
            member.match_index = status.durable_index();
            continue;
        }

        for (const pb::LinkStatus& link : status.links()) {
            if (link.id() != member.id) continue;
            if (member.status && !link.failure().empty()) member.failure = link.failure();
            member.hint = link.hint();
        }

        for (const pb::FollowerStatus& follower : status.followers()) {
            if (follower.id() != member.id) continue;
            bool is_overdue =
                status.election_timeout_ms() != 0 && follower.heard_ago_ms() > status.election_timeout_ms();
            member.is_connected = follower.connected() && !is_overdue;
            member.is_silent = follower.connected() && is_overdue;
            if (member.is_silent) member.failure = "not responding to the leader";

            // For one election timeout, the leader still counts its contact with a previous process.
            if (member.status && member.status->leader() == 0 &&
                member.status->uptime_ms() < 2 * status.election_timeout_ms())
                member.is_connected = false;

            const uint64_t leader_lsn = status.last_lsn();
            const uint64_t follower_lsn = follower_last_lsn(follower, member);
            member.match_index = follower.match_index();
            if (member.status) member.lag_records = leader_lsn - std::min(leader_lsn, follower_lsn);
            if (member.is_connected && follower.has_lag_ms()) apply_lag(status, follower, member);
        }

        if (member.status && !member.is_connected && !member.is_silent)
            member.failure = "not connected to the leader" + (member.failure.empty() ? "" : ": " + member.failure);
    }
}

/// Returns how many voters that satisfy `predicate` can be lost before the rest are no quorum in the configuration of
/// the leader, which must exist. The result is negative if those voters are no quorum already.
int64_t count_spare_voters(const ClusterView& view, const std::function<bool(const MemberView&)>& predicate) {
    const auto count_spare = [&](const auto& voters) -> int64_t {
        const auto matching = std::ranges::count_if(view.members, [&](const MemberView& member) {
            return predicate(member) && std::ranges::count(voters, member.id) != 0;
        });
        return matching - (voters.size() / 2 + 1);
    };

    const pb::Status& leader = *view.leader->status;
    const int64_t spare = count_spare(leader.voters());
    return leader.config_joint() ? std::min(spare, count_spare(leader.next_voters())) : spare;
}

/// Returns true if `alarm` reports a corrupt segment of the write-ahead log.
bool is_corrupt_log_alarm(std::string_view alarm) {
    const auto [name, file] = split_alarm(alarm);
    return name == alarm_name(AlarmKind::corrupt) && file.starts_with("wal/");
}

/// Returns true if the member's log has a hole, after which it acknowledges no entries. The alarm alone does not show
/// that, because a scrub also raises it for corruption outside of the entries.
bool has_hole(const MemberView& member) {
    return member.status && member.status->is_log_blocked() &&
           std::ranges::any_of(member.status->alarms(), is_corrupt_log_alarm);
}

/// Returns true if the member must repair its log or install a snapshot before it can accept entries. A member that
/// repairs its files with a snapshot that it has already applied continues to accept entries.
bool lacks_entries(const MemberView& member) {
    return has_hole(member) || (member.status && member.status->install().index() > member.status->applied_index());
}

/// Returns true if the member would acknowledge an entry now. A member that is low on space does so while entries fit.
bool can_acknowledge(const MemberView& member) {
    if (!member.is_connected || lacks_entries(member)) return false;
    const AlarmInfo* alarm = find_write_alarm(member);
    return alarm == nullptr || (alarm->kind == AlarmKind::disk_full && !member.status->is_log_blocked());
}

bool is_lagging_voter(const MemberView& member) { return member.is_voter && is_lagging(member); }

/// Returns why a connected voter cannot acknowledge entries: the name of its alarm, or else kSnapshotInstallCause.
std::string find_stall_cause(const ClusterView& view) {
    for (const MemberView& member : view.members) {
        if (!member.is_voter || !member.is_connected || can_acknowledge(member)) continue;
        if (const AlarmInfo* alarm = find_write_alarm(member)) return std::string(alarm_name(alarm->kind));
        if (!member.status->has_install()) return std::string(alarm_name(AlarmKind::corrupt));
    }
    return kSnapshotInstallCause;
}

/// Returns the name of a member that is unreachable from here (for example, behind a firewall) but that a
/// majority follows and is connected to. Returns an empty string if there is no such member.
std::string find_reported_leader(const ClusterView& view) {
    for (const MemberView& leader : view.members) {
        const VoterCount supporters = view.count_voters([&](const MemberView& member) {
            return member.id == leader.id ||
                   (member.status && member.status->leader() == leader.id &&
                    std::ranges::any_of(member.status->links(), [&](const pb::LinkStatus& link) {
                        return link.id() == leader.id && link.connected();
                    }));
        });

        const bool is_silent = !leader.status && !leader.is_denied;
        if (is_silent && supporters.matching > 1 && supporters.has_quorum()) return leader.name;
    }
    return {};
}

/// Returns true if there may be a leader that this client cannot query: the followers report such a leader,
/// or the members that deny access form a majority.
bool may_have_hidden_leader(const ClusterView& view) {
    const auto is_followed = [&](const MemberView& leader) {
        return leader.is_denied && std::ranges::any_of(view.members, [&](const MemberView& member) {
                   return member.status && member.status->leader() == leader.id;
               });
    };
    return view.leader == nullptr &&
           (!view.reported_leader.empty() || std::ranges::any_of(view.members, is_followed) ||
            view.count_voters([](const MemberView& member) { return member.is_denied; }).has_quorum());
}

/// Returns the value of ClusterView::refusal_name. No other code decides whether a cluster accepts appends.
std::string compute_refusal(const ClusterView& view) {
    if (may_have_hidden_leader(view)) return "unknown";
    if (view.leader == nullptr) return "no_leader";

    const pb::Status& leader = *view.leader->status;
    if (!leader.appends_refused().empty()) return leader.appends_refused();
    if (count_spare_voters(view, &MemberView::is_connected) < 0) return "no_majority";
    // The leader admits appends in this case, but they do not commit.
    if (count_spare_voters(view, can_acknowledge) < 0) return find_stall_cause(view);
    const auto is_prompt = [&](const MemberView& member) {
        return can_acknowledge(member) && !member.would_stall_appends;
    };
    if (count_spare_voters(view, is_prompt) < 0) return kFollowerBehindCause;
    return leader.has_committed_in_term() ? "" : "new_term";
}

/// Returns the member's first alarm that satisfies `predicate`, or null if there is none.
template <class Kind>
const AlarmInfo* find_member_alarm(const MemberView& member, Kind predicate) {
    if (!member.status) return nullptr;
    for (const std::string& alarm : member.status->alarms())
        if (const AlarmInfo* info = find_alarm(alarm); info != nullptr && predicate(*info)) return info;
    return nullptr;
}

/// Returns the errno value that is the detail of the member's alarm `info`, in parentheses, or else an empty string.
std::string describe_cause(const MemberView& member, const AlarmInfo& info) {
    for (const std::string& alarm : member.status->alarms())
        if (const int error_number = parse_errno(split_alarm(alarm).detail);
            error_number != 0 && find_alarm(alarm) == &info)
            return fmt::format(" ({})", std::strerror(error_number));
    return {};
}

/// Returns the state of the cluster without regard to limits.
ClusterState compute_state(const ClusterView& view) {
    if (view.count_up() == 0) return ClusterState::unknown;
    if (view.leader == nullptr) return may_have_hidden_leader(view) ? ClusterState::unknown : ClusterState::unavailable;

    const bool all_healthy = std::ranges::all_of(view.members, [](const MemberView& member) {
        if (!member.status || !member.is_connected) return false;
        // A voter that is fetching a snapshot cannot acknowledge appends.
        if (member.is_voter && member.status->has_install()) return false;
        return find_member_alarm(member, [](const AlarmInfo& entry) {
                   return entry.write_failure != nullptr || entry.degrades_cluster;
               }) == nullptr;
    });

    if (view.kafka && std::ranges::any_of(view.kafka->problems, &KafkaProblem::degrades_cluster))
        return ClusterState::degraded;
    // A standalone gateway may be gone for good, so update_state() counts it, unless Kafka is left without a broker.
    const bool has_gateways = std::ranges::all_of(failed_gateways(view), [&view](const GatewayView* failed) {
        return failed->row.is_standalone() && !(view.kafka && view.kafka->broker_count == 0);
    });

    const bool is_healthy = all_healthy && view.refusal_name.empty() && has_gateways;
    return is_healthy ? ClusterState::healthy : ClusterState::degraded;
}

std::string join_summary(const ClusterView& view, const std::string& name, const std::string& state,
                         const std::string& details) {
    if (!view.diverged_members.empty()) return fmt::format("{} has two histories: {}", name, details);
    return fmt::format("{}{} is {}: {}", view.state == ClusterState::unknown ? "the status of " : "", name, state,
                       details);
}

}  // namespace

const char* to_string(ClusterState state) {
    switch (state) {
        case ClusterState::healthy: return "healthy";
        case ClusterState::degraded: return "degraded";
        case ClusterState::unavailable: return "unavailable";
        case ClusterState::unknown: return "unknown";
    }
    return "unknown";
}

size_t ClusterView::count_up() const {
    return static_cast<size_t>(
        std::ranges::count_if(members, [](const MemberView& member) { return member.status.has_value(); }));
}

VoterCount ClusterView::count_voters(const std::function<bool(const MemberView&)>& predicate) const {
    VoterCount result;
    for (const MemberView& member : members) {
        if (!member.is_voter) continue;
        ++result.total;
        result.matching += predicate(member);
    }
    return result;
}
VoterCount ClusterView::count_voters_up() const {
    return count_voters([](const MemberView& member) { return member.status.has_value(); });
}

const pb::Status* ClusterView::newest_config() const {
    const pb::Status* result = nullptr;
    for (const MemberView& member : members)
        if (member.status && (result == nullptr || member.status->config_index() > result->config_index()))
            result = &*member.status;
    return result;
}

const MemberView* ClusterView::find(std::string_view member_name) const {
    for (const auto* list : {&members, &non_members})
        for (const MemberView& member : *list)
            if (member.name == member_name) return &member;
    return nullptr;
}

uint64_t count_records(const pb::Status& status) {
    if (status.has_records_max()) return status.records_max();
    const uint64_t next = status.commit_lsn() + 1;
    return next - std::clamp<uint64_t>(status.first_lsn(), 1, next);
}

const char* member_state_name(const MemberView& member) {
    if (member.status) return "up";
    return member.is_denied ? "denied" : "down";
}

bool is_stopped(const MemberView& member) { return !member.status && member.reason == Reason::connection_refused; }

const AlarmInfo* find_write_alarm(const MemberView& member) {
    return find_member_alarm(member, [](const AlarmInfo& entry) { return entry.write_failure != nullptr; });
}

bool is_lagging(const MemberView& member) { return member.lag_ms >= kLagMsMax; }

std::string describe_lag(const MemberView& member) {
    const std::string age = format_duration(milliseconds(static_cast<int64_t>(*member.lag_ms)));
    if (member.lag_records.value_or(0) == 0) return fmt::format("{} is {} behind", member.name, age);

    const std::string size = member.lag_bytes == 0 ? "" : fmt::format(" (about {})", format_bytes(member.lag_bytes));
    return fmt::format("{} is {}{} and {} behind", member.name, format_count(*member.lag_records, "record"), size, age);
}

bool is_working(const MemberView& member) {
    return member.is_connected && !lacks_entries(member) && find_write_alarm(member) == nullptr &&
           !member.would_stall_appends;
}

std::optional<uint64_t> count_failures_tolerated(const ClusterView& view) {
    if (view.leader == nullptr) return std::nullopt;
    return static_cast<uint64_t>(std::max<int64_t>(count_spare_voters(view, is_working), 0));
}

bool was_removed(const MemberView& other) {
    const pb::Status& status = *other.status;
    return status.config_index() != 0 || std::ranges::count(status.members(), other.id, &pb::MemberInfo::id) != 0;
}

bool has_known_commit(const pb::Status& status) {
    return status.role() == "leader" ? status.has_committed_in_term()
                                     : status.commit_index() != 0 || status.last_index() == 0;
}

ClusterView build_cluster_view(const std::vector<MemberResponse>& all_responses,
                               const std::optional<conf::ClusterSpec>& spec) {
    ClusterView view;
    if (spec) {
        view.name = spec->name;
        view.id = spec->id;
    }

    const std::vector<MemberResponse> responses = mark_other_clusters(all_responses);
    const MembersById configured = configured_members(responses, spec);
    MembersById all = configured;
    for (const MemberResponse& response : responses) {
        apply_response(all, response);
        if (response.has_status()) {
            const pb::Status& status = response.response->status();
            view.name = status.cluster_name();
            view.id = ClusterId{status.cluster_id().high(), status.cluster_id().low()};
        } else {
            view.failed_endpoints.push_back({response.endpoint, response.failure});
        }
    }

    for (auto& [id, member] : all) {
        const bool is_member = configured.empty() || configured.contains(id);
        (is_member ? view.members : view.non_members).push_back(std::move(member));
    }

    // A deposed leader may still claim leadership, so the highest term wins. Non-members are included because
    // a leader that is being removed keeps its role briefly.
    for (const auto* list : {&view.members, &view.non_members})
        for (const MemberView& member : *list) {
            if (!member.status || member.status->role() != "leader") continue;
            if (view.leader == nullptr || member.status->term() > view.leader->status->term()) view.leader = &member;
        }

    if (view.leader != nullptr) apply_leader_status(view);
    if (view.leader == nullptr) view.reported_leader = find_reported_leader(view);
    view.refusal_name = compute_refusal(view);
    update_state(view);
    return view;
}

void update_state(ClusterView& view) {
    view.state = compute_state(view);
    view.is_intact = view.state == ClusterState::healthy;

    // A reached limit, a failed standalone gateway or a lagging voter degrades the cluster but leaves it intact. A
    // rolling restart ignores the first two, and waits for the last.
    if (!view.is_intact) return;
    if (!failed_gateways(view).empty() || std::ranges::any_of(view.members, is_lagging_voter) ||
        std::ranges::any_of(find_limit_problems(view), &LimitProblem::degrades_cluster))
        view.state = ClusterState::degraded;
}

uint64_t install_percent(const pb::InstallStatus& install) {
    return install.bytes_total() == 0 ? 0 : install.bytes() * 100 / install.bytes_total();
}

std::string to_string(const pb::InstallStatus& install) {
    if (install.bytes_total() == 0) return "size not known yet";
    return fmt::format("{}% of {}", install_percent(install), format_bytes(install.bytes_total()));
}

std::string to_string(const pb::Status::Indexing& indexing) {
    // The sizes omit the records that are not archived yet, so the index is incomplete even if nothing seems left.
    const uint64_t total = indexing.bytes_total(), done = total - std::min(total, indexing.bytes_left());
    if (total == 0) return "incomplete";
    return fmt::format("{}% of {}", std::min<uint64_t>(done * 100 / total, 99), format_bytes(total));
}

std::string describe_write_failures(const ClusterView& view, std::string_view alarm_filter) {
    std::map<std::string, std::vector<std::string>> names;  // keyed by AlarmInfo::write_failure
    for (const MemberView& member : view.members)
        if (const AlarmInfo* alarm = find_write_alarm(member);
            alarm != nullptr && (alarm_filter.empty() || alarm_name(alarm->kind) == alarm_filter))
            names[alarm->write_failure].push_back(member.name + describe_cause(member, *alarm));

    std::string text;
    for (const auto& [what, list] : names)
        text += fmt::format("{}{} {}", text.empty() ? "" : "; ", what, fmt::join(list, ", "));
    return text;
}

std::string describe_refusal(const ClusterView& view) {
    switch (view.refusal()) {
        case Reason::no_majority: return "too few voters are connected to " + view.leader->name;
        case Reason::new_term:
            return fmt::format("leader {} has not committed an entry in its term yet", view.leader->name);
        case Reason::leader_stopping:
        case Reason::leadership_transfer: return fmt::format("{} is transferring leadership", view.leader->name);
        default: break;
    }

    if (view.refusal_name == kFollowerBehindCause) {
        std::vector<std::string> lags;
        for (const MemberView& member : view.members)
            if (member.is_voter && member.would_stall_appends) lags.push_back(describe_lag(member));
        return fmt::format("the quorum needs a voter that is catching up ({})", fmt::join(lags, ", "));
    }

    if (view.refusal_name == kSnapshotInstallCause) return "the quorum needs a voter that is fetching a snapshot";
    if (view.refusal_name == alarm_name(AlarmKind::corrupt)) return "the quorum needs a voter whose log is corrupt";
    const std::string members = describe_write_failures(view, view.refusal_name);
    if (!members.empty()) return members;
    const AlarmInfo* alarm = find_alarm(view.refusal_name);
    return alarm == nullptr || alarm->write_failure == nullptr ? view.refusal_name
                                                               : alarm->write_failure + (" " + view.leader->name);
}

std::string format_summary_details(const ClusterView& view) {
    if (!view.diverged_members.empty())
        return fmt::format("{} and the leader {} have committed different entries under the same cluster ID",
                           fmt::join(view.diverged_members, ", "), view.leader->name);

    std::string up = fmt::format("{} of {} members up", view.count_up(), view.members.size());
    std::string problems = describe_write_failures(view);
    if (!problems.empty()) problems = "; " + problems;
    for (const MemberView& member : view.members)
        if (const AlarmInfo* alarm =
                find_member_alarm(member, [](const AlarmInfo& entry) { return entry.degrades_cluster; }))
            problems += "; " + member.name + " " + alarm->description + describe_cause(member, *alarm);
    for (const MemberView& member : view.members)
        if (is_lagging_voter(member)) problems += "; " + describe_lag(member);
    for (const GatewayView* gateway : failed_gateways(view))
        problems += fmt::format("; {} is down", gateway->subject());
    if (view.kafka && std::ranges::any_of(view.kafka->problems, &KafkaProblem::degrades_cluster))
        problems += "; Kafka groups do not work";
    for (const LimitProblem& limit : find_limit_problems(view)) problems += "; " + limit.message;

    if (view.leader == nullptr) {
        // The first election may require a minimum number of members, which is set by `raftctl init`.
        for (const MemberView& member : view.members)
            if (member.status && member.status->last_index() == 0 && member.status->min_members() > view.count_up())
                return fmt::format("waiting for members ({} of the {} required for the first election are up)",
                                   view.count_up(), member.status->min_members());

        const auto any = [&](bool MemberView::*flag) { return std::ranges::any_of(view.members, flag); };
        if (view.count_up() == 0) {
            if (any(&MemberView::is_denied)) return "access denied";
            return any(&MemberView::is_wrong_cluster) ? "its addresses belong to another cluster"
                                                      : "no member is responding";
        }

        std::string denied_names;
        for (const MemberView& member : view.members)
            if (member.is_denied) denied_names += (denied_names.empty() ? "" : ", ") + member.name;
        if (!view.reported_leader.empty())
            return fmt::format("leader {} is unreachable from this machine", view.reported_leader);
        if (view.state == ClusterState::unknown) return "access denied by " + denied_names;
        return "no leader, " + up + problems;
    }

    const pb::Status& leader = *view.leader->status;
    std::string text = fmt::format("leader {} (term {}), {}", view.leader->name, leader.term(), up);
    if (leader.has_committed_in_term()) {
        const uint64_t records = count_records(leader);
        const bool may_have_gaps = records != 0 && (leader.has_records_max() || leader.finished_round() != 0);
        text += (may_have_gaps ? ", up to " : ", ") + format_count(records, "record");
    }

    if (!view.refusal_name.empty()) return text + "; appends are refused: " + describe_refusal(view);
    return text + problems;
}

namespace {

/// Returns the progress of the member's scrub and the corruption found since the member started.
Json scrub_json(const pb::Status& status) {
    Json json = Json::object();
    for (const auto& [key, counter] : {std::pair{"passes", "scrub_passes"},
                                       {"percent", "scrub_percent"},
                                       {"bytes", "scrub_bytes"},
                                       {"corruptions", "scrub_damages"},
                                       {"repaired_entries", "repaired_entries"},
                                       {"repaired_files", "repaired_files"}}) {
        const auto it = status.counters().find(counter);
        json.add(key, it == status.counters().end() ? uint64_t{0} : uint64_t{it->second});
    }
    return json;
}

Json to_json(const pb::InstallStatus& install) {
    return Json::object()
        .add("index", install.index())
        .add("bytes", install.bytes())
        .add("bytes_total", install.bytes_total())
        .add("percent", install_percent(install));
}

std::optional<uint64_t> known_records(const pb::Status* status) {
    if (status == nullptr || !has_known_commit(*status)) return std::nullopt;
    return count_records(*status);
}

/// Returns the size of the member's records, or std::nullopt if the size is unknown. A restarted member knows the
/// size only after it has learned the commit index.
std::optional<uint64_t> known_data_bytes(const pb::Status* status) {
    if (status == nullptr || !status->has_data_bytes() || !has_known_commit(*status)) return std::nullopt;
    return status->data_bytes();
}

/// Returns the names of the members to which `member` has a connection, or std::nullopt if it did not respond.
std::optional<Json> connected_peers_json(const ClusterView& view, const MemberView& member) {
    if (!member.status) return std::nullopt;
    Json names = Json::array();
    for (const MemberView& peer : view.members)
        for (const pb::LinkStatus& link : member.status->links())
            if (link.id() == peer.id && link.connected()) names.add(peer.name);
    return names;
}

Json to_json(const ClusterView& view, const MemberView& member) {
    const pb::Status* status = member.status ? &*member.status : nullptr;
    // Returns a field of the status, or std::nullopt if the member did not respond.
    auto get = [&](auto value) {
        return status == nullptr ? std::nullopt : std::optional(std::invoke(value, *status));
    };
    const bool has_commit = status != nullptr && has_known_commit(*status);
    const bool is_installing = status != nullptr && status->has_install();

    Json json = Json::object();
    json.add("id", member.id)
        .add("name", member.name)
        .add("peer", null_if_empty(member.peer))
        .add("client", null_if_empty(member.client))
        .add("role", get([](const pb::Status& s) { return s.role(); }))
        .add("state", member_state_name(member))
        .add("reachable", status != nullptr)
        .add("term", get(&pb::Status::term))
        .add("commit_index", has_commit ? get(&pb::Status::commit_index) : std::nullopt)
        .add("commit_lsn", has_commit ? get(&pb::Status::commit_lsn) : std::nullopt)
        .add("match_index", member.match_index)
        .add("lag_records", member.lag_records)
        .add("lag_ms", member.lag_ms)
        .add("connected_to", connected_peers_json(view, member));

    json.add("data_bytes", known_data_bytes(status))
        .add("wal_bytes", get(&pb::Status::wal_bytes))
        .add("applied_index", get(&pb::Status::applied_index))
        .add("producers", get(&pb::Status::producers))
        .add("archive_bytes", get(&pb::Status::archive_bytes))
        .add("kept_file_bytes", get(&pb::Status::kept_file_bytes))
        .add("snapshot_lsn", null_if_empty(status == nullptr ? 0 : status->snapshot_lsn()));

    json.add("rtt_ms", status == nullptr ? std::nullopt : std::optional(member.rtt_ms))
        .add("sync_p99_ms", get(&pb::Status::sync_p99_ms))
        .add("sync_max_ms", get(&pb::Status::sync_max_ms))
        .add("unsynced_ms", get(&pb::Status::unsynced_ms))
        .add("disk_free_bytes", get(&pb::Status::disk_free_bytes))
        .add("uptime_s", get([](const pb::Status& s) { return s.uptime_ms() / 1000; }))
        .add("version", get([](const pb::Status& s) { return s.version(); }))
        .add("install", is_installing ? std::optional(to_json(status->install())) : std::nullopt)
        .add("scrub", get(scrub_json))
        .add("certificates_expiry_s", null_if_empty(status == nullptr ? 0 : status->certificates_expiry_s()))
        .add("alarms", status == nullptr ? Json::array() : Json::string_array(status->alarms()))
        .add("error", null_if_empty(member.failure));
    if (status != nullptr && status->has_indexing())
        json.add("indexing", Json::object()
                                 .add("bytes_left", status->indexing().bytes_left())
                                 .add("bytes_total", status->indexing().bytes_total())
                                 .add("obstacle", null_if_empty(status->indexing().obstacle())));
    return json;
}

/// Returns the names of the members in `ids` as a JSON array.
template <class Ids>
Json member_names_json(const ClusterView& view, const Ids& ids) {
    Json names = Json::array();
    for (const MemberView& member : view.members)
        if (std::ranges::count(ids, member.id) != 0) names.add(member.name);
    return names;
}

/// Returns the leader's configuration or, if there is no leader, the newest configuration of any member.
Json config_json(const ClusterView& view) {
    const pb::Status* source = view.leader == nullptr ? view.newest_config() : &*view.leader->status;
    Json voters = Json::array(), learners = Json::array();
    for (const MemberView& member : view.members) (member.is_voter ? voters : learners).add(member.name);
    const bool joint = source != nullptr && source->config_joint();

    return Json::object()
        .add("phase", joint ? "joint" : "simple")
        .add("index", source == nullptr ? std::nullopt : std::optional(source->config_index()))
        .add("voters", joint ? member_names_json(view, source->voters()) : voters)
        .add("next_voters", joint ? member_names_json(view, source->next_voters()) : Json::array())
        .add("learners", learners)
        .add("min_members", null_if_empty(source == nullptr ? 0 : source->min_members()))
        .add("max_members", null_if_empty(source == nullptr ? 0 : source->max_members()));
}

}  // namespace

Json to_json(const ClusterView& view) {
    const pb::Status* leader = view.leader == nullptr ? nullptr : &*view.leader->status;
    auto get = [&](uint64_t (pb::Status::*field)() const) {
        return leader == nullptr ? std::nullopt : std::optional((leader->*field)());
    };
    auto committed = [&](uint64_t (pb::Status::*field)() const) {
        return leader != nullptr && leader->has_committed_in_term() ? get(field) : std::nullopt;
    };

    Json members = Json::array(), others = Json::array();
    for (const MemberView& member : view.members) members.add(to_json(view, member));
    for (const MemberView& other : view.non_members)
        others.add(Json::object()
                       .add("id", other.id)
                       .add("name", other.name)
                       .add("client", other.client)
                       .add("removed", was_removed(other)));

    Json json = Json::object()
                    .add("cluster", view.name)
                    .add("cluster_id", view.id ? std::optional(to_hex(*view.id)) : std::nullopt)
                    .add("state", to_string(view.state))
                    .add("summary", format_summary(view))
                    .add("details", format_summary_details(view))
                    .add("leader", leader == nullptr ? std::nullopt : std::optional(view.leader->name))
                    .add("term", get(&pb::Status::term))
                    .add("first_lsn", committed(&pb::Status::first_lsn))
                    .add("commit_lsn", committed(&pb::Status::commit_lsn))
                    .add("last_lsn", get(&pb::Status::last_lsn))
                    .add("commit_index", committed(&pb::Status::commit_index))
                    .add("records_max", known_records(leader))
                    .add("data_bytes", known_data_bytes(leader))
                    .add("config", config_json(view))
                    .add("members", members);

    // These fields are omitted when empty.
    if (!view.refusal_name.empty()) json.add("appends_refused", view.refusal_name);
    if (!view.diverged_members.empty()) json.add("diverged_members", Json::string_array(view.diverged_members));
    if (!view.non_members.empty()) json.add("others", others);
    if (!view.gateways.empty()) json.add("gateways", to_json(view.gateways));
    if (view.are_gateways_stale) json.add("gateways_stale", true);
    if (const auto backup = find_backup_progress(view))
        json.add("backup", Json::object()
                               .add("lsn", backup->lsn)
                               .add("lag_ms", backup->lag_ms)
                               .add("evidence_age_ms", backup->evidence_age_ms)
                               .add("problem", backup->is_failing() ? std::optional(backup->problem) : std::nullopt));
    add_notes(view, json);
    return json;
}

MemberResponse to_member_response(const std::string& endpoint, proto::Reply reply) {
    MemberResponse result;
    result.endpoint = endpoint;
    result.response = std::move(reply.response);
    result.failure = std::move(reply.failure);
    result.cluster_name = std::move(reply.cluster_name);
    result.node_id = raw(reply.member);
    result.rtt_ms = reply.rtt.fractional_ms();
    result.is_wrong_cluster = reply.code == Errc::conflict;
    result.is_denied = reply.code == Errc::denied;
    result.reason = reply.reason;
    result.denial_hint = std::move(reply.denial_hint);
    return result;
}

std::string format_summary(const ClusterView& view) {
    return join_summary(view, view.name, to_string(view.state), format_summary_details(view));
}

std::string format_colored_summary(const ClusterView& view, bool color) {
    if (!color || view.state == ClusterState::healthy) return escape_unprintable(format_summary(view));
    const Highlight highlight = view.state == ClusterState::degraded ? Highlight::warning : Highlight::error;
    return join_summary(view, escape_unprintable(view.name), colorize(to_string(view.state), highlight),
                        escape_unprintable(format_summary_details(view)));
}

}  // namespace raftd::view
