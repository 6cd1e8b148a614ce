#include "view/advice.h"

#include <algorithm>
#include <set>
#include <utility>

#include "base/format.h"
#include "base/shell_quote.h"
#include "base/uuid.h"
#include "view/backup.h"

namespace raftd::view {
namespace {

/// Returns true if `raftctl recover` can read the member's entire log. `member` must have a status.
bool is_recoverable(const MemberView& member) {
    const auto is_damage = [](const std::string& alarm) {
        const std::string_view name = split_alarm(alarm).name;
        return name == alarm_name(AlarmKind::corrupt) || name == alarm_name(AlarmKind::repair_blocked) ||
               name == alarm_name(AlarmKind::log_removed);
    };
    return !member.status->has_install() && std::ranges::none_of(member.status->alarms(), is_damage);
}

/// Returns the names in the quorum_lost alarms of all members.
std::set<std::string> find_blank_members(const ClusterView& view) {
    std::set<std::string> names;
    for (const MemberView& member : view.members) {
        if (!member.status) continue;
        for (const std::string& alarm : member.status->alarms()) {
            const AlarmParts parts = split_alarm(alarm);
            if (parts.name != alarm_name(AlarmKind::quorum_lost)) continue;
            for (size_t begin = parts.detail.find('=') + 1; begin < parts.detail.size();) {
                const size_t end = std::min(parts.detail.find(',', begin), parts.detail.size());
                names.emplace(parts.detail.substr(begin, end - begin));
                begin = end + 1;
            }
        }
    }
    return names;
}

/// Returns a sentence about each member that may have records that `survivor` lacks. `lost` have no data.
std::string describe_newer_logs(const ClusterView& view, const MemberView& survivor,
                                const std::set<std::string>& lost) {
    std::string text;
    std::vector<std::string> unknown;
    for (const MemberView& member : view.members) {
        if (!member.status && !lost.contains(member.name)) unknown.push_back(member.name);
        if (member.status && log_position(member) > log_position(survivor))
            text += member.name + " has a more recent log, but its data is corrupt or incomplete. ";
    }

    if (unknown.empty()) return text;
    return text + fmt::format(
                      "The logs of {} are unknown and may be more recent; raftctl recover --force-new-cluster DATA_DIR "
                      "--dry-run shows the end of any that still exists. ",
                      fmt::join(unknown, ", "));
}

constexpr const char* kNoSurvivorHint =
    "no responding member has a complete log, so compare the others and your backup with raftctl recover "
    "--force-new-cluster SOURCE --dry-run";

/// Returns a sentence that compares `survivor` with the backup. `newer` is the result of find_newer_backup().
std::string compare_with_backup(const MemberView& survivor, const pb::BackupPoint* newer) {
    const auto [term, index] = log_position(survivor);

    // Members know only of a continuous backup, and only if its saver has reached them since they started.
    if (newer == nullptr)
        return fmt::format(
            "If you have a backup, compare the output of raftctl recover --force-new-cluster BACKUP --dry-run with "
            "term {} and last entry {}, and use the backup if it is more recent. ",
            term, index);
    return fmt::format(
        "The continuous backup reaches entry {} (LSN {}), and has acknowledged entries that {} lacks (term {}, last "
        "entry {}). ",
        newer->index(), newer->lsn(), survivor.name, term, index);
}

/// Continues a hint with the setting that recovers a cluster of containers.
std::string recommend_container_recovery(const ClusterView& view, const std::string& hint) {
    const MemberView* survivor = choose_survivor(view);
    if (survivor == nullptr) return fmt::format("{}; {}", hint, kNoSurvivorHint);

    const pb::BackupPoint* newer = find_newer_backup(view, log_position(*survivor));
    const std::string comparison =
        describe_newer_logs(view, *survivor, find_blank_members(view)) + compare_with_backup(*survivor, newer);
    if (newer != nullptr)
        return fmt::format("{}. {}To recover, pin a new cluster ID and restore the backup, as containers.md describes",
                           hint, comparison);
    return fmt::format(
        "{}. {}To recover, pin a new cluster ID as containers.md describes, and restart with RAFTD_RECOVER={}:{}", hint,
        comparison, survivor->name, to_hex(*view.id));
}

}  // namespace

const MemberView* choose_survivor(const ClusterView& view) {
    const MemberView* best = nullptr;
    for (const MemberView& member : view.members) {
        if (!member.status || !is_recoverable(member)) continue;
        if (best == nullptr || log_position(member) > log_position(*best)) best = &member;
    }
    return best;
}

std::string find_quorum_lost_hint(const ClusterView& view) {
    if (find_blank_members(view).empty()) return {};
    return recommend_container_recovery(view, describe_alarm(AlarmKind::quorum_lost).hint);
}

std::string recovery_hint(const ClusterView& view, const std::map<std::string, LocalProcessInfo>& processes) {
    if (std::string hint = find_quorum_lost_hint(view); !hint.empty()) return hint;
    if (std::ranges::any_of(processes, [](const auto& entry) { return entry.second.is_container; }))
        return recommend_container_recovery(
            view, "start the containers of the missing members; recover only if their volumes are permanently lost");

    std::string remote_names;  // members on other machines, whose disks may be intact
    std::string_view command = "raftctl start";
    std::set<std::string> lost;
    for (const MemberView& member : view.members) {
        const auto process = processes.find(member.name);
        if (!member.status && process == processes.end()) {
            remote_names += " " + member.name;
            if (member.reason == Reason::response_timeout) command = "raftctl restart";  // the process may hang
        }
        if (process != processes.end() && !process->second.has_data) lost.insert(member.name);
    }

    const std::string hint = remote_names.empty() ? "too many members have lost their data"
                                                  : fmt::format(
                                                        "run {}{} on the machines that host those members; recover "
                                                        "only if their disks are permanently lost",
                                                        command, remote_names);
    const MemberView* survivor = choose_survivor(view);
    if (survivor == nullptr) return fmt::format("{}; {}", hint, kNoSurvivorHint);

    const auto process = processes.find(survivor->name);
    const bool is_local = process != processes.end();
    const pb::BackupPoint* newer = find_newer_backup(view, log_position(*survivor));
    std::string source = is_local ? process->second.data_dir : survivor->name;
    if (newer != nullptr) source = "s3://BUCKET/PREFIX";

    return fmt::format(
        "{}. {}{}With systemd, follow recovery.md. To recover from {}, run{}: raftctl stop && raftctl recover "
        "--force-new-cluster {}",
        hint, describe_newer_logs(view, *survivor, lost), compare_with_backup(*survivor, newer),
        newer != nullptr ? "the backup" : survivor->name, is_local ? "" : " on the machine of " + survivor->name,
        shell_quote(source));
}

Finding with_restart_hint(Finding finding, std::vector<std::string> members) {
    finding.hint = "raftctl restart";
    for (const std::string& member : members) finding.hint += " " + member;
    finding.members_to_restart = std::move(members);
    return finding;
}

std::string access_denied_hint(Reason reason, const std::string& members_hint) {
    if (reason == Reason::certificate_expired || reason == Reason::peer_certificate_expired)
        return "raftctl tls show explains how to renew the members' certificates; a client needs a new certificate "
               "from its CA, which for the cluster's own CA is raftctl tls client NAME --permissions append+read";
    if (reason == Reason::user_denied) return members_hint;
    if (reason == Reason::tls_unsupported)
        return "the members are running without TLS, so omit --credentials; if they received certificates "
               "after they started, run raftctl restart";
    return "create a certificate with raftctl tls client NAME --permissions append+read on the machine that has "
           "the cluster's CA, then pass it with --credentials DIR; with another CA, list the certificate's name in "
           "`clients` under [tls], and connect to a name that is in the member's certificate";
}

Finding diagnose_running_member(const MemberView& member, const LocalProcessInfo& process) {
    const std::string &name = member.name, &failure = member.failure;
    if (!process.client_address.empty() && process.client_address != member.client)
        return {
            "other_address", name,
            fmt::format("{} is listening on {}, but cluster.toml has {}", name, process.client_address, member.client),
            fmt::format("set client = \"{}\" in cluster.toml; then, to change the address, run raftctl "
                        "member set {} --client {}",
                        process.client_address, name, shell_quote(member.client))};

    // A refused connection means that the port is closed. Only a timeout suggests that the
    // process is hung.
    const bool refused = is_stopped(member);
    if (refused && process.client_address.empty())
        return {
            "member_silent", name,
            fmt::format("{} is running but not listening on {} yet: it is still reading its log", name, member.client),
            fmt::format("raftctl logs {} shows the startup progress", name)};

    // The member may have opened its port between the refusal and the query for its address.
    if (refused)
        return with_restart_hint({"member_silent",
                                  name,
                                  fmt::format("{} is running but not listening on {}: it has just started, or its "
                                              "address was changed after it started",
                                              name, member.client),
                                  {}},
                                 {name});

    return with_restart_hint({"member_silent",
                              name,
                              fmt::format("{} is running but not responding: {}; the process may be "
                                          "suspended or hung, or its machine may be overloaded",
                                          name, failure),
                              {}},
                             {name});
}

}  // namespace raftd::view
