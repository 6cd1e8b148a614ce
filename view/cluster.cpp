#include "view/cluster.h"

#include <algorithm>
#include <functional>
#include <map>

#include "base/uuid.h"
#include "view/text.h"

namespace raftd::view {
namespace {

using Members = std::map<uint64_t, MemberView>;

/// The members, by id. The newest configuration among the answers counts. The file may say something else,
/// but that is only a wish: it counts only if no member answers.
Members known_members(const std::vector<MemberAnswer>& answers,
                      const std::optional<conf::ClusterSpec>& spec) {
    const pb::Status* newest = nullptr;
    for (const MemberAnswer& answer : answers)
        if (answer.has_status() && answer.answer->status().members_size() != 0 &&
            (newest == nullptr || answer.answer->status().config_index() > newest->config_index()))
            newest = &answer.answer->status();
    Members members;
    auto add = [&](uint64_t id, const std::string& name, const std::string& peer, const std::string& client,
                   bool voter) {
        MemberView& member = members[id];
        member.id = id, member.name = name, member.peer = peer, member.client = client, member.voter = voter;
    };
    if (newest != nullptr) {
        for (const pb::MemberInfo& info : newest->members())
            add(info.id(), info.name(), info.peer(), info.client(), info.voter());
    } else if (spec) {
        for (const conf::MemberSpec& one : spec->members)
            if (one.id != NodeId{})  // else it is yet to be added
                add(raw(one.id), one.name, one.peer, one.client, !one.learner);
    }
    return members;
}

void add_answer(Members& members, const MemberAnswer& answer) {
    if (answer.has_status()) {
        const pb::Status& status = answer.answer->status();
        MemberView& member = members[status.node_id()];
        member.id = status.node_id();
        if (member.name.empty()) member.name = status.name();
        if (member.client.empty()) member.client = answer.endpoint;
        member.status = status;
        member.rtt_ms = answer.rtt_ms;
        return;
    }
    std::string failure = answer.failure;
    if (answer.answer && answer.answer->has_error()) failure = answer.answer->error().what();
    for (auto& [id, member] : members)
        if (member.client == answer.endpoint && !member.status) {
            member.failure = failure;
            member.reason = answer.reason;
            member.other_cluster = answer.other_cluster;
            member.denied = answer.denied;
        }
}

/// Endpoints may be of two clusters: the first that answers is meant, and the others aren't its members.
std::vector<MemberAnswer> of_one_cluster(std::vector<MemberAnswer> answers) {
    const pb::Status* first = nullptr;
    for (MemberAnswer& answer : answers) {
        if (!answer.has_status()) continue;
        const pb::Status& status = answer.answer->status();
        if (first == nullptr) first = &status;
        if (status.cluster_id().high() == first->cluster_id().high() &&
            status.cluster_id().low() == first->cluster_id().low())
            continue;
        answer.failure = "belongs to another cluster, " + status.cluster_name();
        answer.other_cluster = true;
        answer.answer.reset();
    }
    return answers;
}

/// The last record that a follower has. The leader can say it only while it has that entry in memory; else
/// the member's own word has to do.
uint64_t records_of(const pb::FollowerStatus& follower, const MemberView& member) {
    return follower.match_lsn() != 0 || !member.status ? follower.match_lsn() : member.status->last_lsn();
}

void add_followers(ClusterView& view) {
    const pb::Status& status = *view.leader->status;
    for (MemberView& member : view.members) {
        if (&member == view.leader) {
            member.linked = true;
            member.lag_records = 0;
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
            bool quiet =
                status.election_timeout_ms() != 0 && follower.heard_ago_ms() > status.election_timeout_ms();
            member.linked = follower.connected() && !quiet;
            member.silent = follower.connected() && quiet;
            if (member.silent) member.failure = "the leader hears nothing from it";
            // For one election timeout, the leader still counts its contact with a previous process.
            if (member.status && member.status->leader() == 0 &&
                member.status->uptime_ms() < 2 * status.election_timeout_ms())
                member.linked = false;
            const uint64_t end = status.last_lsn();
            const uint64_t has = records_of(follower, member);
            member.match_index = follower.match_index();
            if (member.status) member.lag_records = end - std::min(end, has);
        }
        if (member.status && !member.linked && !member.silent)
            member.failure =
                "not connected to the leader" + (member.failure.empty() ? "" : ": " + member.failure);
    }
}

/// Whether the leader is connected to a majority of these voters.
template <class Ids>
bool reaches(const ClusterView& view, const Ids& voters) {
    const auto linked =
        std::count_if(view.members.begin(), view.members.end(), [&](const MemberView& member) {
            return member.linked && std::count(voters.begin(), voters.end(), member.id) != 0;
        });
    return linked * 2 > voters.size();
}

/// A member that a majority follows and is connected with, though it doesn't answer here, as behind a
/// firewall.
std::string leader_elsewhere(const ClusterView& view) {
    for (const MemberView& leader : view.members) {
        const VoterCount with_it = view.voters([&](const MemberView& member) {
            return member.id == leader.id ||
                   (member.status && member.status->leader() == leader.id &&
                    std::ranges::any_of(member.status->links(), [&](const pb::LinkStatus& link) {
                        return link.id() == leader.id && link.connected();
                    }));
        });
        if (!leader.status && !leader.denied && with_it.counted > 1 && with_it.decide()) return leader.name;
    }
    return {};
}

/// There may be a leader among the members that don't let us in: another one follows it, or they are enough.
bool may_be_led(const ClusterView& view) {
    const auto followed = [&](const MemberView& leader) {
        return leader.denied && std::ranges::any_of(view.members, [&](const MemberView& member) {
                   return member.status && member.status->leader() == leader.id;
               });
    };
    return view.leader == nullptr &&
           (!view.led_by.empty() || std::ranges::any_of(view.members, followed) ||
            view.voters([](const MemberView& member) { return member.denied; }).decide());
}

/// The one place that says whether appends are taken.
std::string refused_for(const ClusterView& view) {
    if (may_be_led(view)) return "unknown";
    if (view.leader == nullptr) return "no_leader";
    const pb::Status& leader = *view.leader->status;
    if (!leader.appends_refused().empty()) return leader.appends_refused();
    if (!reaches(view, leader.voters()) || (leader.config_joint() && !reaches(view, leader.next_voters())))
        return "no_majority";
    return leader.end_known() ? "" : "new_term";
}

/// The first alarm of such a kind; null: it has none.
template <class Kind>
const Alarm* alarm_of(const MemberView& member, Kind is_it) {
    if (!member.status) return nullptr;
    for (const std::string& alarm : member.status->alarms())
        if (const Alarm* known = find_alarm(alarm); known != nullptr && is_it(*known)) return known;
    return nullptr;
}

ClusterState state_of(const ClusterView& view) {
    if (view.up() == 0) return ClusterState::unknown;
    if (view.leader == nullptr) return may_be_led(view) ? ClusterState::unknown : ClusterState::unavailable;
    const bool whole = std::all_of(view.members.begin(), view.members.end(), [](const MemberView& member) {
        // A voter that is fetching a snapshot cannot acknowledge appends.
        if (!member.status || !member.linked || (member.voter && member.status->has_install())) return false;
        return alarm_of(member, [](const Alarm& one) { return one.cant_write != nullptr || one.hurts; }) ==
               nullptr;
    });
    return whole && view.refused.empty() ? ClusterState::healthy : ClusterState::degraded;
}

}  // namespace

const char* text_of(ClusterState state) {
    switch (state) {
        case ClusterState::healthy: return "healthy";
        case ClusterState::degraded: return "degraded";
        case ClusterState::unavailable: return "unavailable";
        case ClusterState::unknown: return "unknown";
    }
    return "unknown";
}

size_t ClusterView::up() const {
    return static_cast<size_t>(std::count_if(
        members.begin(), members.end(), [](const MemberView& member) { return member.status.has_value(); }));
}

VoterCount ClusterView::voters(const std::function<bool(const MemberView&)>& counts) const {
    VoterCount found;
    for (const MemberView& member : members)
        if (member.voter) ++found.all, found.counted += counts(member);
    return found;
}
VoterCount ClusterView::voters_up() const {
    return voters([](const MemberView& member) { return member.status.has_value(); });
}

const MemberView* ClusterView::find(std::string_view called) const {
    for (const auto* list : {&members, &others})
        for (const MemberView& member : *list)
            if (member.name == called) return &member;
    return nullptr;
}

const char* state_word(const MemberView& member) {
    return member.status ? "up" : member.denied ? "denied" : "down";
}

bool is_stopped(const MemberView& member) {
    return !member.status && member.reason == Reason::connection_refused;
}

const Alarm* cant_write(const MemberView& member) {
    return alarm_of(member, [](const Alarm& one) { return one.cant_write != nullptr; });
}

bool was_removed(const MemberView& other) {
    const pb::Status& own = *other.status;
    return own.config_index() != 0 || std::any_of(own.members().begin(), own.members().end(),
                                                  [&](const auto& one) { return one.id() == other.id; });
}

bool knows_commit(const pb::Status& status) {
    return status.role() == "leader" ? status.end_known()
                                     : status.commit_index() != 0 || status.last_index() == 0;
}

ClusterView view_of(const std::vector<MemberAnswer>& given, const std::optional<conf::ClusterSpec>& spec) {
    ClusterView view;
    if (spec) view.name = spec->name, view.id = spec->id;

    const std::vector<MemberAnswer> answers = of_one_cluster(given);
    const Members configured = known_members(answers, spec);
    Members all = configured;
    for (const MemberAnswer& answer : answers) {
        add_answer(all, answer);
        if (answer.has_status()) {
            const pb::Status& status = answer.answer->status();
            view.name = status.cluster_name();
            view.id = ClusterId{status.cluster_id().high(), status.cluster_id().low()};
        } else {
            view.tried.push_back({answer.endpoint, answer.failure});
        }
    }
    for (auto& [id, member] : all) {
        const bool belongs = configured.empty() || configured.contains(id);
        (belongs ? view.members : view.others).push_back(std::move(member));
    }
    // An old leader that doesn't know yet has the lower term. One that is being removed may lead for a
    // moment.
    for (const auto* list : {&view.members, &view.others})
        for (const MemberView& member : *list)
            if (member.status && member.status->role() == "leader" &&
                (view.leader == nullptr || member.status->term() > view.leader->status->term()))
                view.leader = &member;
    if (view.leader != nullptr) add_followers(view);
    if (view.leader == nullptr) view.led_by = leader_elsewhere(view);
    view.refused = refused_for(view);
    view.state = state_of(view);
    return view;
}

uint64_t percent_of(const pb::InstallStatus& install) {
    return install.bytes_total() == 0 ? 0 : install.bytes() * 100 / install.bytes_total();
}

std::string text_of(const pb::InstallStatus& install) {
    if (install.bytes_total() == 0) return "of a size that isn't known yet";
    return std::to_string(percent_of(install)) + " % of " + text_of_bytes(install.bytes_total());
}

std::string cant_write_text(const ClusterView& view, std::string_view word) {
    std::map<std::string, std::string> names;  // by what is said of them
    for (const MemberView& member : view.members)
        if (const Alarm* alarm = cant_write(member);
            alarm != nullptr && (word.empty() || alarm_name(alarm->kind) == word)) {
            std::string& list = names[alarm->cant_write];
            list += (list.empty() ? "" : ", ") + member.name;
        }
    std::string text;
    for (const auto& [what, list] : names) text += (text.empty() ? "" : "; ") + what + " " + list;
    return text;
}

std::string refusal_text(const ClusterView& view) {
    switch (view.refusal()) {
        case Reason::no_majority: return "too few voters are connected to " + view.leader->name;
        case Reason::new_term: return "nothing is committed yet in the term of " + view.leader->name;
        case Reason::leader_stopping:
        case Reason::leadership_transfer: return "another member takes over from " + view.leader->name;
        default: break;
    }
    const std::string members = cant_write_text(view, view.refused);
    if (!members.empty()) return members;
    const Alarm* alarm = find_alarm(view.refused);
    return alarm == nullptr || alarm->cant_write == nullptr ? view.refused
                                                            : alarm->cant_write + (" " + view.leader->name);
}

std::string summary_details(const ClusterView& view) {
    std::string up = std::to_string(view.up()) + " of " + std::to_string(view.members.size()) + " members up";
    std::string stuck = cant_write_text(view);
    if (!stuck.empty()) stuck = "; " + stuck;
    for (const MemberView& member : view.members)
        if (const Alarm* alarm = alarm_of(member, [](const Alarm& one) { return one.hurts; }))
            stuck += "; " + member.name + " " + alarm->what;
    for (const GatewayView* gateway : failed_gateways(view))
        stuck += "; the gateway of " + gateway->member + " is down";
    if (view.leader == nullptr) {
        // Before the very first election a rule of `init` may apply.
        for (const MemberView& member : view.members)
            if (member.status && member.status->last_index() == 0 && member.status->min_members() > view.up())
                return "waiting for members (" + std::to_string(view.up()) + " of the " +
                       std::to_string(member.status->min_members()) + " that the first election needs)";
        const auto any = [&](bool MemberView::*what) { return std::ranges::any_of(view.members, what); };
        if (view.up() == 0)
            return (any(&MemberView::denied)          ? "its members don't let this client in"
                    : any(&MemberView::other_cluster) ? "another cluster answers at its addresses"
                                                      : "no member answers");
        std::string closed;
        for (const MemberView& member : view.members)
            if (member.denied) closed += (closed.empty() ? "" : ", ") + member.name;
        if (!view.led_by.empty()) return view.led_by + " leads, and doesn't answer here";
        if (view.state == ClusterState::unknown) return "this client isn't let in by " + closed;
        return "no leader, " + up + stuck;
    }
    const pb::Status& leader = *view.leader->status;
    std::string text = view.leader->name + " leads term " + std::to_string(leader.term()) + ", " + up;
    if (leader.end_known()) {
        const uint64_t next = leader.commit_lsn() + 1, first = std::max<uint64_t>(leader.first_lsn(), 1);
        text += ", " + counted(next - std::min(next, first), "record");
    }
    if (!view.refused.empty()) return text + "; appends are refused: " + refusal_text(view);
    return text + stuck;
}

namespace {

/// The member's scrub, which reads its files back: how far it is, and what it found since the start.
Json scrub_of(const pb::Status& status) {
    Json json = Json::object();
    for (const auto& [key, counter] : {std::pair{"passes", "scrub_passes"},
                                       {"percent", "scrub_percent"},
                                       {"bytes", "scrub_bytes"},
                                       {"damages", "scrub_damages"},
                                       {"repaired_entries", "repaired_entries"},
                                       {"repaired_files", "repaired_files"}}) {
        const auto found = status.counters().find(counter);
        json.add(key, found == status.counters().end() ? uint64_t{0} : uint64_t{found->second});
    }
    return json;
}

Json json_of(const pb::InstallStatus& install) {
    return Json::object()
        .add("index", install.index())
        .add("bytes", install.bytes())
        .add("bytes_total", install.bytes_total())
        .add("percent", percent_of(install));
}

Json json_of(const MemberView& member) {
    const pb::Status* status = member.status ? &*member.status : nullptr;
    // Nothing if the member doesn't answer.
    auto its = [&](auto value) {
        return status == nullptr ? std::nullopt : std::optional(std::invoke(value, *status));
    };
    const bool knows = status != nullptr && knows_commit(*status);
    const bool installs = status != nullptr && status->has_install();
    return Json::object()
        .add("id", member.id)
        .add("name", member.name)
        .add("peer", if_any(member.peer))
        .add("client", if_any(member.client))
        .add("role", its([](const pb::Status& s) { return s.role(); }))
        .add("state", state_word(member))
        .add("reachable", status != nullptr)
        .add("term", its(&pb::Status::term))
        .add("commit_index", knows ? its(&pb::Status::commit_index) : std::nullopt)
        .add("commit_lsn", knows ? its(&pb::Status::commit_lsn) : std::nullopt)
        .add("match_index", member.match_index)
        .add("lag_records", member.lag_records)
        .add("wal_bytes", its(&pb::Status::wal_bytes))
        .add("applied_index", its(&pb::Status::applied_index))
        .add("producers", its(&pb::Status::producers))
        .add("archive_bytes", its(&pb::Status::archive_bytes))
        .add("snapshot_lsn", if_any(status == nullptr ? 0 : status->snapshot_lsn()))
        .add("rtt_ms", status == nullptr ? std::nullopt : std::optional(member.rtt_ms))
        .add("sync_p99_ms", its(&pb::Status::sync_p99_ms))
        .add("sync_max_ms", its(&pb::Status::sync_max_ms))
        .add("unsynced_ms", its(&pb::Status::unsynced_ms))
        .add("disk_free_bytes", its(&pb::Status::disk_free_bytes))
        .add("uptime_s", its([](const pb::Status& s) { return s.uptime_ms() / 1000; }))
        .add("version", its([](const pb::Status& s) { return s.version(); }))
        .add("install", installs ? std::optional(json_of(status->install())) : std::nullopt)
        .add("scrub", its(scrub_of))
        .add("certificates_end_s", if_any(status == nullptr ? 0 : status->certificates_end_s()))
        .add("alarms", status == nullptr ? Json::array() : Json::list(status->alarms()))
        .add("error", if_any(member.failure));
}

/// The members of these ids.
template <class Ids>
Json names_of(const ClusterView& view, const Ids& ids) {
    Json names = Json::array();
    for (const MemberView& member : view.members)
        if (std::count(ids.begin(), ids.end(), member.id) != 0) names.add(member.name);
    return names;
}

/// As the leader has it; without one, the newest that a member knows.
Json config_of(const ClusterView& view) {
    const pb::Status* from = view.leader == nullptr ? nullptr : &*view.leader->status;
    for (const MemberView& member : view.members)
        if (view.leader == nullptr && member.status &&
            (from == nullptr || member.status->config_index() > from->config_index()))
            from = &*member.status;
    Json voters = Json::array(), learners = Json::array();
    for (const MemberView& member : view.members) (member.voter ? voters : learners).add(member.name);
    const bool joint = from != nullptr && from->config_joint();
    return Json::object()
        .add("phase", joint ? "joint" : "simple")
        .add("index", from == nullptr ? std::nullopt : std::optional(from->config_index()))
        .add("voters", joint ? names_of(view, from->voters()) : voters)
        .add("next_voters", joint ? names_of(view, from->next_voters()) : Json::array())
        .add("learners", learners)
        .add("min_members", if_any(from == nullptr ? 0 : from->min_members()))
        .add("max_members", if_any(from == nullptr ? 0 : from->max_members()));
}

}  // namespace

Json json_of(const ClusterView& view) {
    const pb::Status* leader = view.leader == nullptr ? nullptr : &*view.leader->status;
    auto its = [&](uint64_t (pb::Status::*field)() const) {
        return leader == nullptr ? std::nullopt : std::optional((leader->*field)());
    };
    auto committed = [&](uint64_t (pb::Status::*field)() const) {
        return leader != nullptr && leader->end_known() ? its(field) : std::nullopt;
    };
    Json members = Json::array(), others = Json::array();
    for (const MemberView& member : view.members) members.add(json_of(member));
    for (const MemberView& other : view.others)
        others.add(Json::object()
                       .add("id", other.id)
                       .add("name", other.name)
                       .add("client", other.client)
                       .add("removed", was_removed(other)));
    Json json = Json::object()
                    .add("cluster", view.name)
                    .add("cluster_id", view.id ? std::optional(to_hex(*view.id)) : std::nullopt)
                    .add("state", text_of(view.state))
                    .add("summary", closing_sentence(view))
                    .add("details", summary_details(view))
                    .add("leader", leader == nullptr ? std::nullopt : std::optional(view.leader->name))
                    .add("term", its(&pb::Status::term))
                    .add("first_lsn", committed(&pb::Status::first_lsn))
                    .add("commit_lsn", committed(&pb::Status::commit_lsn))
                    .add("last_lsn", its(&pb::Status::last_lsn))
                    .add("commit_index", committed(&pb::Status::commit_index))
                    .add("config", config_of(view))
                    .add("members", members);
    // There only when there is something to say.
    if (!view.refused.empty()) json.add("appends_refused", view.refused);
    if (!view.others.empty()) json.add("others", others);
    if (!view.gateways.empty()) json.add("gateways", json_of(view.gateways));
    return json;
}

}  // namespace raftd::view
