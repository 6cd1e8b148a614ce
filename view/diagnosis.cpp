#include "view/diagnosis.h"

#include <algorithm>
#include <tuple>

#include "base/format.h"
#include "base/local_users.h"
#include "base/os_error.h"
#include "base/printable.h"
#include "base/shell_quote.h"
#include "base/uuid.h"
#include "view/advice.h"
#include "view/backup.h"
#include "view/limits.h"
#include "view/notes.h"
#include "view/text.h"
#include "view/writers.h"

namespace raftd::view {
namespace {

/// Returns a finding if another member has found a user whom it refuses at the peer address of `member`.
std::optional<Finding> find_foreign_listener(const ClusterView& view, const MemberView& member) {
    for (const MemberView& from : view.members) {
        if (!from.status) continue;
        for (const pb::LinkStatus& link : from.status->links())
            if (link.id() == member.id && link.hint() == kForeignListenerHint)
                return Finding{"not_connected", member.name,
                               fmt::format("{} does not connect to {}: {}", from.name, member.name, link.failure()),
                               link.hint()};
    }
    return std::nullopt;
}

Finding describe_indexing(const MemberView& member) {
    const pb::Status::Indexing& indexing = member.status->indexing();
    Finding finding{std::string(alarm_name(AlarmKind::indexing)), member.name,
                    fmt::format("{} is building its key index: {}", member.name, to_string(indexing)),
                    "only key conditions, append IDs and reads of a key's newest records need the index"};
    if (!indexing.obstacle().empty()) finding.message += "; waiting: " + indexing.obstacle();
    return finding;
}

std::string format_millis(uint64_t ms) { return format_duration(milliseconds(static_cast<int64_t>(ms))); }

bool prevents_voting(const std::string& alarm) {
    const AlarmInfo* info = find_alarm(alarm);
    return info != nullptr && info->write_failure != nullptr && info->kind != AlarmKind::disk_full;
}

/// Describes the free space of `member`, which has raised `alarm`, a variant of disk_full.
std::string describe_free_space(const MemberView& member, const AlarmInfo& alarm) {
    const std::string free_space = format_bytes(member.status->disk_free_bytes()) + " free";
    if (alarm.detail == kNoInodes || alarm.detail == kOverQuota) return free_space;
    // A member does not report its settings, so only the default is known here.
    return fmt::format("{}; appends need more than log.disk_free_min, by default {}", free_space,
                       format_bytes(conf::LogSettings().disk_free_min));
}

class Diagnoser {
public:
    Diagnoser(const ClusterView& view, const std::map<std::string, LocalProcessInfo>& processes)
        : view_(view), processes_(processes) {}

    /// Returns all findings, starting with those that block commits. Also explains the state of the record `lsn`,
    /// unless it is 0.
    std::vector<Finding> run(uint64_t lsn) {
        // If a recovery has replaced the cluster, that is the only finding, because any other hint would revive the old
        // cluster.
        for (const auto& [name, process] : processes_)
            if (!process.replacement.message.empty())
                add({.cause = kClusterReplacedCause,
                     .member = name,
                     .message = process.replacement.message,
                     .hint = process.replacement.hint,
                     .blocks_commits = true});
        if (!findings_.empty()) return std::move(findings_);

        if (view_.state == ClusterState::unknown) {
            diagnose_unknown_state();
        } else if (view_.leader == nullptr) {
            diagnose_no_leader();
        } else if (view_.leader->status->transfer_to() != 0) {
            diagnose_transfer();
        }

        for (const std::string& name : view_.diverged_members)
            add({"other_history", name, name + " has committed other entries than the leader", kOtherHistoryHint});
        check_joint_config();
        for (const MemberView& member : view_.members) diagnose_member(member);
        for (const MemberView& other : view_.non_members) diagnose_non_member(other);

        check_gateways();
        for (const LimitProblem& limit : find_limit_problems(view_))
            add({std::string(alarm_name(limit.is_reached ? AlarmKind::limit_reached : AlarmKind::limit_near)),
                 limit.member, limit.message, limit.hint});
        if (const auto backup = find_backup_progress(view_); backup && backup->needs_attention())
            add({backup->is_failing() ? "backup_failing" : "backup_behind", "",
                 "the continuous backup is " + format_backup_progress(*backup), backup->hint});

        if (view_.leader != nullptr) check_lag();
        if (view_.leader != nullptr) diagnose_refusal();
        if (lsn != 0) diagnose_record(lsn);

        std::stable_partition(findings_.begin(), findings_.end(),
                              [](const Finding& finding) { return finding.blocks_commits; });
        return std::move(findings_);
    }

private:
    void add(Finding finding) { findings_.push_back(std::move(finding)); }

    static bool is_reachable(const MemberView& member) { return member.status.has_value(); }
    bool has_containers() const {
        return std::ranges::any_of(processes_, [](const auto& entry) { return entry.second.is_container; });
    }
    static std::string container_hint(const std::string& owner) {
        return "check the state, the log and the network of " + owner + "'s container";
    }
    const MemberView* find_member(uint64_t id) const {
        for (const MemberView& member : view_.members)
            if (member.id == id) return &member;
        return nullptr;
    }

    void check_gateways() {
        for (const GatewayView* gateway : failed_gateways(view_)) {
            std::string hint =
                "raftctl start " + gateway->member + (processes_.contains(gateway->member) ? "" : " on its machine");
            const char* const check = "read its raftgate.log, and check its network connection to the members";
            if (!gateway->health) hint += std::string("; if the gateway is running, ") + check;
            const bool is_responding = gateway->health && gateway->health->failure.empty();
            if (is_responding) hint = std::string("the gateway is running; ") + check;
            if (has_containers()) hint = container_hint(gateway->member);

            if (gateway->row.is_standalone())
                hint =
                    "start it; if it is running, read its log, and check its network connection to the members; to "
                    "retire it, start it and stop it with SIGTERM, or wait 10 minutes unless it was the last Kafka "
                    "broker";

            add({"gateway_down", gateway->member,
                 fmt::format("{} at {} is down: {}", gateway->subject(), gateway->url, gateway->failure), hint});
        }

        for (const GatewayView& gateway : view_.gateways)
            for (const std::string& alarm : gateway.alarms) check_gateway(gateway, alarm);

        if (!view_.kafka) return;
        for (const KafkaProblem& problem : view_.kafka->problems)
            add({problem.cause, problem.member, problem.message, problem.hint});
    }

    void check_gateway(const GatewayView& gateway, const std::string& alarm) {
        const AlarmInfo* info = find_alarm(alarm);
        if (info == nullptr || is_limit_alarm(alarm)) return;  // limits are reported by run()
        const AlarmParts parts = split_alarm(alarm);
        add({std::string(parts.name), gateway.member,
             fmt::format("{} {} ({})", gateway.subject(), info->description, parts.detail), info->hint});
    }

    /// Explains why no member responds, or why the leader cannot be queried. Adds only the most specific cause.
    void diagnose_unknown_state() {
        if (!view_.reported_leader.empty())
            return add({.cause = "leader_unreachable",
                        .member = view_.reported_leader,
                        .message = fmt::format(
                            "the other members report {} as leader, but it is unreachable from this machine",
                            view_.reported_leader),
                        .hint = "check the network between this machine and " + view_.reported_leader,
                        .blocks_commits = true});

        // Find the first member that denied access, or else the first member.
        const MemberView* first = nullptr;
        for (const MemberView& member : view_.members)
            if (first == nullptr || (member.is_denied && !first->is_denied)) first = &member;
        if (first != nullptr && first->is_denied)
            return add({.cause = "denied",
                        .member = "",
                        .message = "the members are running, but access is denied: " + first->failure,
                        .hint = access_denied_hint(first->reason, first->denial_hint),
                        .blocks_commits = true});

        const auto wrong_cluster = std::ranges::find_if(view_.members, &MemberView::is_wrong_cluster);
        if (wrong_cluster != view_.members.end())
            return add(
                {.cause = "other_cluster",
                 .member = "",
                 .message = "the addresses in cluster.toml are in use by another cluster: " + wrong_cluster->failure,
                 .hint = kWrongClusterHint,
                 .blocks_commits = true});

        // Stopped local members must be started. If none is stopped, the hint for one member applies to all.
        const bool has_stopped = std::ranges::any_of(
            processes_, [](const auto& entry) { return entry.second.is_local && !entry.second.is_running; });
        const auto processes = first == nullptr ? processes_.end() : processes_.find(first->name);
        const bool is_local = processes != processes_.end() && processes->second.is_local;
        Finding finding{.cause = "no_response",
                        .member = "",
                        .message = "no member of the cluster is responding",
                        .hint = has_stopped ? "raftctl start" : "start the members on their machines: raftctl start",
                        .blocks_commits = true};
        const bool may_be_hung = first != nullptr && first->reason == Reason::response_timeout;
        if (!has_stopped && (is_local || may_be_hung)) {
            Finding first_finding = diagnose_unreachable(*first);
            finding.hint = std::move(first_finding.hint);
            finding.members_to_restart = std::move(first_finding.members_to_restart);
        }
        if (has_containers()) finding.hint = container_hint("each member");
        add(std::move(finding));
    }

    /// Adds a finding if appends are refused and no earlier finding explains why.
    void diagnose_refusal() {
        const bool is_explained = std::ranges::any_of(findings_, &Finding::blocks_commits);
        if (is_explained || view_.refusal_name.empty()) return;

        const bool lacks_majority = view_.refusal() == Reason::no_majority;
        const Finding finding{
            .cause = view_.refusal_name,
            .member = "",
            .message = "appends are refused: " + describe_refusal(view_),
            .hint = lacks_majority ? "check the network between the members: raftctl events" : "raftctl wait healthy",
            .blocks_commits = true};
        add(lacks_majority && !view_.count_voters_up().has_quorum() ? with_start_hint(finding) : finding);
    }

    void diagnose_transfer() {
        const MemberView* to = find_member(view_.leader->status->transfer_to());
        std::string name = to != nullptr ? to->name : "another member";
        add({.cause = "transfer",
             .member = name,
             .message =
                 fmt::format("{} is transferring leadership to {}: appends are paused for at most {}",
                             view_.leader->name, name, format_millis(view_.leader->status->election_timeout_ms())),
             .hint = "raftctl wait leader",
             .blocks_commits = true});
    }

    void diagnose_no_leader() {
        // check_joint_config() reports this case.
        const pb::Status& config = *view_.newest_config();
        if (config.config_joint() && !(has_quorum(config.voters()) && has_quorum(config.next_voters()))) return;

        if (const VoterCount up = view_.count_voters_up(); !up.has_quorum())
            return add(with_start_hint({"no_quorum",
                                        "",
                                        fmt::format("only {} of {} voters are responding; a quorum needs {}",
                                                    up.matching, up.total, up.quorum()),
                                        {},
                                        true}));

        check_peer_links();
        // A member with a full disk can still persist a vote, unless its writes have stalled.
        const VoterCount voting = view_.count_voters([](const MemberView& entry) {
            return is_reachable(entry) && std::ranges::none_of(entry.status->alarms(), prevents_voting);
        });
        add({.cause = "no_leader",
             .member = "",
             .message =
                 "a majority of voters are responding, but there is no leader: " +
                 (voting.has_quorum() ? "an election is in progress, or the members cannot reach each other"
                                      : "too few voters can persist their vote: " + describe_write_failures(view_)),
             .hint = "raftctl wait leader; if that times out, look for peer_lost and peer_refused in raftctl logs, and "
                     "check that election_timeout exceeds two round trips between the members",
             .blocks_commits = true});
    }

    /// Reports the pairs of members that cannot reach each other. Used when there is no leader.
    void check_peer_links() {
        for (const MemberView& from : view_.members) {
            if (!is_reachable(from)) continue;
            for (const pb::LinkStatus& link : from.status->links()) {
                const MemberView* to = find_member(link.id());
                const bool is_peer_up = to != nullptr && is_reachable(*to);
                if (link.connected() || !is_peer_up || from.id > to->id) continue;
                add(diagnose_broken_link(from, *to, link));
            }
        }
    }

    /// Returns the entry for `subject` in the configuration of `observer`, which may be the same member.
    static pb::MemberInfo member_info(const MemberView& subject, const MemberView& observer) {
        for (const pb::MemberInfo& info : observer.status->members())
            if (info.id() == subject.id) return info;
        return {};
    }
    /// Returns the finding for a broken link. Detects the case in which `from` dials an outdated address
    /// because `to` moved without a configuration change.
    Finding diagnose_broken_link(const MemberView& from, const MemberView& to, const pb::LinkStatus& link) const {
        const std::string dialed = member_info(to, from).peer(), advertised = member_info(to, to).peer();
        Finding finding{"not_connected", from.name,
                        fmt::format("{} is not connected to {} at {}{}", from.name, to.name, dialed,
                                    link.failure().empty() ? "" : ": " + link.failure()),
                        link.hint().empty() ? "check the network between their machines: raftctl events " + from.name
                                            : link.hint()};

        if (advertised.empty() || advertised == dialed) return finding;
        finding.message += fmt::format("; {} is listening on {}", to.name, advertised);

        std::string command = fmt::format("raftctl member set {} --peer {}", to.name, shell_quote(advertised));
        const auto client = [&](const MemberView& observer) { return member_info(to, observer).client(); };
        if (client(to) != client(from)) command += " --client " + shell_quote(client(to));
        finding.hint = view_.leader != nullptr
                           ? command
                           : fmt::format("set that address for {0} in {1}'s cluster.toml, then run raftctl restart {1}",
                                         to.name, from.name);
        return finding;
    }

    /// Returns `finding` with the hint for a cluster in which too few members respond.
    Finding with_start_hint(Finding finding) const {
        std::vector<std::string> stopped, silent;
        const bool would_have_quorum =
            view_.count_voters([](const MemberView& entry) { return is_reachable(entry) || entry.is_denied; })
                .has_quorum();

        for (const MemberView& member : view_.members) {
            if (member.is_denied && would_have_quorum) {
                finding.hint = access_denied_hint(member.reason, member.denial_hint);
                return finding;
            }
            const auto processes = processes_.find(member.name);
            if (is_reachable(member) || processes == processes_.end() || !processes->second.is_local) continue;
            if (processes->second.is_running)
                silent.push_back(member.name);
            else if (processes->second.has_data &&
                     (can_regain_quorum() || processes->second.exit_reason.message.empty()))
                stopped.push_back(member.name);
        }

        if (stopped.empty() && !silent.empty()) return with_restart_hint(std::move(finding), std::move(silent));
        finding.hint = stopped.empty() ? recovery_hint(view_, processes_)
                                       : fmt::format("raftctl start {}", fmt::join(stopped, " "));
        finding.members_to_start = std::move(stopped);
        return finding;
    }

    /// Returns false if a majority of the voters are known to have lost their data.
    bool can_regain_quorum() const {
        const auto may_have_data = [this](const MemberView& member) {
            const auto process = processes_.find(member.name);
            return is_reachable(member) || process == processes_.end() || process->second.has_data;
        };
        return view_.count_voters(may_have_data).has_quorum();
    }

    /// Returns the names of the members in `ids` that did not respond.
    std::vector<std::string> missing_members(const auto& ids) const {
        std::vector<std::string> names;
        for (uint64_t id : ids)
            if (const MemberView* member = find_member(id); member == nullptr || !is_reachable(*member))
                names.push_back(member != nullptr ? member->name : fmt::format("member {}", id));
        return names;
    }
    bool has_quorum(const auto& ids) const { return std::ssize(missing_members(ids)) * 2 < ids.size(); }

    /// Reports each voter set of a joint configuration that lacks a majority.
    void check_joint_config() {
        const pb::Status* config = view_.newest_config();
        if (config == nullptr || !config->config_joint()) return;
        for (bool is_new : {false, true}) {
            const auto& ids = is_new ? config->next_voters() : config->voters();
            if (has_quorum(ids)) continue;
            add(with_start_hint(
                {"joint_half",
                 "",
                 fmt::format("the membership change is waiting for a majority of the {} voters; missing: {}",
                             is_new ? "new" : "old", fmt::join(missing_members(ids), ", ")),
                 {},
                 true}));
        }
    }

    void diagnose_member(const MemberView& member) {
        if (!is_reachable(member) && member.name == view_.reported_leader) return;  // already reported
        if (!is_reachable(member)) return add(diagnose_unreachable(member));

        // A member that cannot persist the leader's term must not respond, so its silence says nothing about the
        // network.
        if (member.is_silent && std::ranges::none_of(member.status->alarms(), prevents_voting))
            diagnose_silent_link(member);
        if (!member.is_silent && !member.is_connected && view_.leader != nullptr) diagnose_disconnected(member);
        if (member.status->has_install()) diagnose_snapshot_install(member);
        if (member.status->has_indexing()) add(describe_indexing(member));

        // Other write failures also raise disk_stalled, so report that alarm only if it comes first.
        const AlarmInfo* first = find_write_alarm(member);
        for (const std::string& alarm : member.status->alarms()) {
            if (is_limit_alarm(alarm)) continue;  // reported by run()
            const AlarmInfo* info = find_alarm(alarm);
            if (info != nullptr && info->kind == AlarmKind::indexing && member.status->has_indexing()) continue;
            if (info == nullptr || info->kind != AlarmKind::disk_stalled || info == first)
                diagnose_alarm(member, alarm);
        }
    }

    void diagnose_disconnected(const MemberView& member) {
        const std::string advertised = member_info(member, member).peer();
        for (const pb::LinkStatus& link : view_.leader->status->links())
            if (link.id() == member.id && !advertised.empty() &&
                advertised != member_info(member, *view_.leader).peer())
                return add(diagnose_broken_link(*view_.leader, member, link));

        add({"not_connected", member.name,
             fmt::format("{} is up but {} ({})", member.name, member.failure, view_.leader->name),
             !member.hint.empty() ? member.hint
                                  : fmt::format("check the network between the two members; raftctl events "
                                                "{} shows the connection history",
                                                member.name)});
    }

    void diagnose_non_member(const MemberView& other) {
        if (was_removed(other))
            return add({"not_a_member", other.name,
                        fmt::format("{} is still running but was removed from the cluster", other.name),
                        fmt::format("run raftctl stop {0} on its machine, or add it again under a new ID "
                                    "with raftctl member add {0} --local",
                                    other.name)});
        add({"not_a_member", other.name, fmt::format("{} is running but is not a member yet", other.name),
             "rerun the same raftctl member add or replace command to finish adding it"});
    }

    /// Reports a member that is catching up from a snapshot because its log ends before the leader's begins.
    void diagnose_snapshot_install(const MemberView& member) {
        const pb::InstallStatus& install = member.status->install();
        const MemberView* from = find_member(install.from());
        std::string message = fmt::format("{} is fetching a snapshot from {}: {}", member.name,
                                          from != nullptr ? from->name : "the leader", to_string(install));
        if (!install.why().empty()) message += "; waiting: " + install.why();

        std::string hint = "raftctl wait caught-up " + member.name;
        const uint64_t left = install.bytes_total() - install.bytes(), free = member.status->disk_free_bytes();
        const auto is_disk_full = [](const std::string& alarm) {
            const AlarmInfo* info = find_alarm(alarm);
            return info != nullptr && info->kind == AlarmKind::disk_full;
        };
        const std::string needed = left != 0 ? " and must fetch another " + format_bytes(left) : "";
        if (!install.why().empty() && (left > free || std::ranges::any_of(member.status->alarms(), is_disk_full)))
            hint = fmt::format("{} has {} free{}; add space to its disk, or shrink the snapshot with raftctl trim",
                               member.name, format_bytes(free), needed);

        add({kSnapshotInstallCause, member.name, message, hint, view_.refusal_name == kSnapshotInstallCause});
    }

    /// Reports a connection that carries no traffic. If the member still follows the leader, the broken
    /// direction is from the member to the leader.
    void diagnose_silent_link(const MemberView& member) {
        const std::string& leader = view_.leader->name;
        bool hears_leader =
            member.status->leader() == view_.leader->id && member.status->term() == view_.leader->status->term();
        add({"link_down", member.name,
             hears_leader ? fmt::format("messages from {} are not reaching leader {}, although the connection is open",
                                        member.name, leader)
                          : fmt::format("messages from leader {} are not reaching {}, although the connection is open",
                                        leader, member.name),
             fmt::format("check the network in that direction; raftctl events {} shows the connection history",
                         member.name)});
    }

    /// Adds the finding for one alarm of `member`. An alarm that this version does not know gets a generic one.
    void diagnose_alarm(const MemberView& member, const std::string& alarm) {
        const AlarmParts parts = split_alarm(alarm);
        const std::string cause(parts.name);
        const AlarmInfo* info = find_alarm(alarm);
        if (info == nullptr)
            return add({cause, member.name, fmt::format("{} has raised the {} alarm", member.name, alarm),
                        "raftctl logs " + member.name});

        // A write failure is blamed for refused appends if it is the leader's, or if the refusal is named after it.
        const bool blocks = info->write_failure != nullptr && !view_.refusal_name.empty() &&
                            (&member == view_.leader || cause == view_.refusal_name);
        std::string detail = parts.detail == info->detail ? "" : " (" + std::string(parts.detail) + ")";
        if (info->kind == AlarmKind::disk_stalled && member.status->unsynced_ms() != 0)
            detail =
                fmt::format(" (a write has been waiting {} for fsync)", format_millis(member.status->unsynced_ms()));

        // The leader raises clock_skew on behalf of the affected member.
        const std::string subject = info->kind == AlarmKind::clock_skew ? parse_alarm_member(alarm) : "";
        if (!subject.empty())
            return add({cause, subject, subject + " " + info->description + detail,
                        format_alarm_hint(*info, subject, view_.members.size() == 1)});

        if (info->kind == AlarmKind::disk_full) detail = " (" + describe_free_space(member, *info) + ")";
        // The most specific hint wins: the remedy for an errno value, then advice about what fills the disk, then the
        // alarm's general hint.
        std::string hint = errno_hint(member.name, parse_errno(parts.detail));
        // Of the table's rows for disk_full, describe_alarm() returns the one for space, not those for inodes or quota.
        const bool lacks_space = info == &describe_alarm(AlarmKind::disk_full);
        if (hint.empty() && lacks_space) hint = advise_on_other_data(view_, *member.status);
        if (hint.empty()) hint = format_alarm_hint(*info, member.name, view_.members.size() == 1);
        if (info->kind == AlarmKind::disk_full && member.status->is_in_disk_reserve())
            hint += ". If a majority of the disks are this full, consumers cannot save their progress either";
        if (info->kind == AlarmKind::quorum_lost) hint = find_quorum_lost_hint(view_);

        add({cause, member.name, member.name + " " + info->description + detail, hint, blocks});
    }

    /// Returns the steps that repair the member `name` after the errno value `error_number`, or an empty string.
    std::string errno_hint(const std::string& name, int error_number) const {
        const std::string remedy(errno_remedy(error_number));
        if (remedy.empty()) return {};
        if (has_containers()) return remedy + ", then restart the container of " + name;

        // A replacement needs a quorum of the other members. Without one, this disk may have the only copy of a record.
        const VoterCount others = view_.count_voters([&](const MemberView& other) {
            const AlarmInfo* alarm = find_write_alarm(other);
            return other.name != name && is_reachable(other) &&
                   (alarm == nullptr || alarm->kind == AlarmKind::disk_full);
        });

        const std::string repair = substitute_member_name(member_remedy(error_number, ""), name);
        if (!is_disk_failure(error_number)) return repair;
        if (others.has_quorum())
            return repair + "mount an empty disk in its place and run raftctl member replace " + name + " --local";
        if (view_.members.size() > 1) return repair + "keep it, and run raftctl why again";
        const auto process = processes_.find(name);
        return fmt::format("{}copy its log to another disk with raftctl snapshot restore {} NEW_DIR", repair,
                           process != processes_.end() ? shell_quote(process->second.data_dir) : "DATA_DIR");
    }

    /// Returns the value of the `member=` field in `alarm`, or an empty string if there is no such field.
    static std::string parse_alarm_member(const std::string& alarm) {
        constexpr std::string_view kMember = " member=";
        const size_t at = alarm.find(kMember);
        if (at == std::string::npos) return {};
        const size_t begin = at + kMember.size();
        return alarm.substr(begin, alarm.find(' ', begin) - begin);
    }

    /// Returns the finding that explains why `member` did not respond.
    Finding diagnose_unreachable(const MemberView& member) const {
        const std::string &name = member.name, &failure = member.failure;
        const auto it = processes_.find(name);
        const LocalProcessInfo process = it == processes_.end() ? LocalProcessInfo() : it->second;

        if (member.is_wrong_cluster && view_.count_up() == 0)
            return {"other_cluster", name,
                    fmt::format("the address of {} ({}) belongs to another cluster", name, member.client),
                    kWrongClusterHint};
        if (member.is_wrong_cluster)
            return {
                "other_cluster", name,
                fmt::format("the address of {} ({}) is in use by another cluster: {}", name, member.client, failure),
                fmt::format("stop the other cluster, or change the member's address: raftctl member set "
                            "{} --peer HOST:PORT --client HOST:PORT",
                            name)};

        if (std::optional<Finding> foreign = find_foreign_listener(view_, member)) return *std::move(foreign);
        if (member.is_denied)
            return {"denied", name,
                    name +
                        (member.reason == Reason::peer_certificate_untrusted ||
                                 member.reason == Reason::peer_certificate_expired
                             ? " is running, but this client rejected its certificate: "
                             : " is running, but access is denied: ") +
                        failure,
                    access_denied_hint(member.reason, member.denial_hint)};

        if (member.reason == Reason::name_unresolved && (!process.is_local || process.is_running))
            return {"name_unresolved", name, fmt::format("cannot reach {} at {}: {}", name, member.client, failure),
                    "check the host name, the DNS server and /etc/hosts, and that the member's container, if any, is "
                    "running; if the member is permanently gone, run raftctl member remove " +
                        name};

        if (!process.is_local) {
            // After a timeout, the process may be hung. `raftctl start` would leave it running, so suggest a
            // restart.
            Finding down{"member_down", name,
                         fmt::format("{} at {} is not responding: {}", name, member.client, failure),
                         "raftctl start " + name};
            if (member.reason == Reason::response_timeout) down = with_restart_hint(std::move(down), {name});
            down.hint = has_containers() ? container_hint(name) : down.hint + " on its machine";
            return down;
        }

        if (process.is_running) return diagnose_running_member(member, process);
        if (process.disk_errno != 0) return diagnose_failed_disk(name, process);
        // If the member stopped because its data was moved, only its own message says where the data is.
        if (!process.has_data && !process.exit_reason.is_fatal) return diagnose_missing_data(name, process);
        if (!process.exit_reason.message.empty())
            return {"member_exited", name, fmt::format("{} exited unexpectedly: {}", name, process.exit_reason.message),
                    process.exit_reason.hint.empty() ? "raftctl logs " + name : process.exit_reason.hint};

        Finding down{"member_down", name, name + " is not running", "raftctl start " + name};
        down.members_to_start = {name};
        return down;
    }

    Finding diagnose_failed_disk(const std::string& name, const LocalProcessInfo& process) const {
        return {std::string(alarm_name(AlarmKind::disk_failed)), name,
                fmt::format("{} is not running and cannot write to {} ({})", name, process.data_dir,
                            format_errno(process.disk_errno)),
                errno_hint(name, process.disk_errno)};
    }

    /// A disk that is not mounted looks like an empty directory, so the finding covers both cases.
    Finding diagnose_missing_data(const std::string& name, const LocalProcessInfo& process) const {
        const Finding lost{"member_down", name,
                           fmt::format("{} cannot find its data in {}: the data is lost, or its disk is not mounted",
                                       name, process.data_dir),
                           fmt::format("if its disk is not mounted, mount it and run raftctl start {0}; otherwise: "
                                       "raftctl member replace {0} --local",
                                       name)};
        return view_.count_voters_up().has_quorum() ? lost : with_start_hint(lost);
    }

    void check_lag() {
        for (const MemberView& member : view_.members) {
            const bool blocks =
                view_.refusal_name == kFollowerBehindCause && member.is_voter && member.would_stall_appends;
            // A learner is reported as soon as its lag prevents a promotion.
            const bool is_behind = member.is_voter ? is_lagging(member) : member.would_stall_appends;
            if (!blocks && !is_behind) continue;

            std::string message = describe_lag(member);
            if (blocks) message += ", and appends wait until it has caught up";
            if (!member.is_voter) message += "; it becomes a voter once it has caught up";
            add({member.is_voter ? kFollowerBehindCause : "learner_behind", member.name, message,
                 "raftctl wait caught-up " + member.name, blocks});
        }
    }

    /// Returns the leader or, if there is no leader, the responding member that knows most about record `lsn`.
    const MemberView* find_witness(uint64_t lsn) const {
        if (view_.leader != nullptr) return view_.leader;
        const auto rank = [lsn](const MemberView& member) {
            return std::tuple(member.status->commit_lsn() >= lsn, member.status->last_lsn() >= lsn,
                              log_position(member));
        };
        const MemberView* best = nullptr;
        for (const MemberView& member : view_.members)
            if (member.status && (best == nullptr || rank(member) > rank(*best))) best = &member;
        return best;
    }

    /// Adds a finding that says whether the record `lsn` is trimmed, committed, waiting for a majority or beyond the
    /// end.
    void diagnose_record(uint64_t lsn) {
        const MemberView* best = find_witness(lsn);
        if (best == nullptr) return;
        const pb::Status& status = *best->status;

        if (lsn < status.first_lsn())
            return add({"lsn_trimmed", "",
                        fmt::format("record {} was trimmed; the oldest available LSN is {}", lsn, status.first_lsn()),
                        "raftctl tail --from first"});
        if (lsn <= status.commit_lsn())
            return add(
                {"lsn_committed", "", fmt::format("record {} is committed", lsn), fmt::format("raftctl get {}", lsn)});

        if (lsn > status.last_lsn() && view_.leader == nullptr)
            return add({.cause = "lsn_waits",
                        .member = "",
                        .message = fmt::format(
                            "record {} was not found on any reachable member; there is no leader, so it may "
                            "still exist on an unreachable member",
                            lsn),
                        .hint = "raftctl wait leader",
                        .blocks_commits = true});
        if (lsn > status.last_lsn())
            return add({"lsn_beyond_end", "",
                        fmt::format("record {} does not exist; the last LSN is {}", lsn, status.last_lsn()),
                        "raftctl tail -n 1"});

        add({.cause = "lsn_waits",
             .member = "",
             .message = fmt::format(
                 "record {} is in {}'s log but is not known to be replicated to a majority: {}", lsn, best->name,
                 view_.leader == nullptr ? "there is no leader" : describe_missing_replicas(lsn, status)),
             .hint = fmt::format("raftctl wait lsn {}", lsn),
             .blocks_commits = true});
    }

    std::string describe_missing_replicas(uint64_t lsn, const pb::Status& leader) const {
        std::string missing_on;
        for (const auto& follower : leader.followers()) {
            const MemberView* member = find_member(follower.id());
            if (member != nullptr && member->is_voter && follower.match_lsn() < lsn)
                missing_on += (missing_on.empty() ? "" : ", ") + member->name;
        }
        return missing_on.empty() ? "the leader has not synced it to disk yet" : "missing on " + missing_on;
    }

    const ClusterView& view_;
    const std::map<std::string, LocalProcessInfo>& processes_;
    std::vector<Finding> findings_;
};

}  // namespace

std::vector<Finding> diagnose(const ClusterView& view, const std::map<std::string, LocalProcessInfo>& processes,
                              uint64_t lsn) {
    return Diagnoser(view, processes).run(lsn);
}

Json to_json(const ClusterView& view, const std::vector<Finding>& findings) {
    Json list = Json::array();
    for (const Finding& entry : findings)
        list.add(Json::object()
                     .add("cause", entry.cause)
                     .add("member", null_if_empty(entry.member))
                     .add("blocks", entry.blocks_commits)
                     .add("message", entry.message)
                     .add("hint", entry.hint));

    Json json = Json::object().add("state", to_string(view.state)).add("findings", list);
    add_notes(view, json);
    add_writers(view, json);
    return json;
}

}  // namespace raftd::view
