#include "view/alarms.h"

#include <algorithm>
#include <iterator>

#include "base/check.h"
#include "base/printable.h"

namespace raftd::view {
namespace {

// The columns are kind, description, hint, write_failure, degrades_cluster, single_member_hint and detail.
// An entry with a `detail` precedes the general entry of its kind.
constexpr AlarmInfo kAlarms[] = {
    {AlarmKind::disk_full, "cannot create files: its file system is out of inodes",
     "delete unneeded files from that file system; appends resume automatically", "no free inodes on", false, nullptr,
     kNoInodes},
    {AlarmKind::disk_full, "has exceeded its disk quota",
     "raise the quota, or delete unneeded files that count toward it; appends resume automatically",
     "the disk quota is exceeded on", false, nullptr, kOverQuota},
    {AlarmKind::disk_full, "is low on disk space",
     "free up disk space, or remove old records with raftctl trim --before LSN; appends resume automatically",
     "not enough disk space on"},
    // If the detail of an alarm is an errno value, the remedy for that value replaces the hint.
    {AlarmKind::disk_failed, "cannot write to its disk", "run raftctl doctor on that machine to test the disk",
     "disk writes are failing on"},
    {AlarmKind::disk_stalled, "has a stalled disk", "run raftctl doctor on that machine to test the disk",
     "disk writes are stalled on"},
    {AlarmKind::reads_stalled, "cannot serve older records, because a read from its disk has stalled",
     "check the disk and the kernel log of that machine; if a majority remains without the member, raftctl stop "
     "--kill NAME moves its readers to the others",
     nullptr, true, "check the disk and the kernel log of that machine; reads resume automatically"},
    {AlarmKind::log_removed, "is running but cannot write: its log was removed",
     "rebuild the member with raftctl member "
     "replace NAME --local. If all members are affected, first copy the log while they are still running: "
     "raftctl tail -n all --stale -o jsonl",
     "the log is missing on"},
    {AlarmKind::corrupt, "has a corrupt file",
     "the member repairs the file automatically from the other members; if the alarm persists, see raftctl "
     "logs NAME",
     nullptr, true,
     "no other member has a copy, so only an archive's index is repaired automatically; if the corruption remains, "
     "create a new cluster from a backup with raftctl snapshot restore FILE DIR"},
    {AlarmKind::repair_blocked, "has a corrupt file and not enough disk space to repair it",
     "free up disk space; the repair resumes automatically", nullptr, true},
    {AlarmKind::snapshot, "cannot write its snapshot, so its log keeps growing",
     "raftctl snapshot list shows the error", nullptr, true},
    {AlarmKind::archiving_behind,
     "is archiving more slowly than clients are writing: appends are throttled if it is the leader or is "
     "needed for a majority; otherwise its log keeps growing",
     "lower [snapshot] compression in the member's settings and reload them with kill -HUP $(cat "
     "NAME/raftd.pid), or give the member a faster disk or more CPU"},
    {AlarmKind::state_store,
     "cannot write to its state store; no data is lost, because the state can be rebuilt from the log",
     "raftctl logs NAME shows the error", nullptr, true},
    {AlarmKind::durable_end,
     "cannot record the last synced position of its log, so a restart might not detect lost entries",
     "raftctl logs NAME shows the error; check the `boots` file in its data directory", nullptr, true},
    {AlarmKind::clock_skew, "has a clock that is out of sync with the other members, so retention by age is paused",
     "synchronize the clock on that machine: timedatectl set-ntp true; to free space meanwhile, choose an LSN and "
     "preview with raftctl trim --before LSN --dry-run"},
    {AlarmKind::log_time_ahead,
     "has log timestamps that are ahead of its clock: until the clock catches up, all new records get the same "
     "timestamp, and retention by age is paused for the records with such timestamps",
     "if the clock is wrong, run timedatectl set-ntp true; to free space meanwhile, choose an LSN and preview with "
     "raftctl trim --before LSN --dry-run"},
    {AlarmKind::retention_delayed,
     "delays retention by age: the clocks have jumped or disagreed, so older records stay until they have certainly "
     "reached their age limit",
     "check the time with timedatectl; retention resumes by itself; to free space meanwhile, choose an LSN and preview "
     "with raftctl trim --before LSN --dry-run"},
    {AlarmKind::chain_mismatch, "received entries that conflict with its own log",
     "raftctl verify shows which member diverged and at which entry; do not delete any data", nullptr, true},
    {AlarmKind::state_mismatch, "has replicated state that differs from another member's",
     "raftctl verify --deep shows which members differ; trimming is paused until this is resolved", nullptr, true},
    {AlarmKind::quorum_lost, "cannot form a quorum, because a majority of the voters have lost their volumes",
     "put the original volumes back, or accept the loss of recent records", nullptr, true},
    {AlarmKind::old_member,
     "has found a member of the cluster that this one was recovered or restored from; that member may have "
     "acknowledged records that this cluster lacks",
     "make sure that all old members are stopped, and keep a copy of their data; then let them join with blank volumes "
     "or raftctl member add. After a restore, or with verified=false, the old member does not "
     "stop by itself. The alarm ends when a new member has that address, an hour after the last contact, or at "
     "a restart. To keep the old cluster instead, follow \"Undo a recovery\" in recovery.md",
     nullptr, true},
    {AlarmKind::retention_held, "is keeping deleted records on disk because a checkpoint or an upload needs them",
     "store a newer checkpoint, or find it with raftctl checkpoint list and run raftctl checkpoint delete LSN", nullptr,
     false, nullptr, "checkpoint="},
    {AlarmKind::retention_held, "may be keeping deleted records on disk because the rules are paused since the restore",
     "set the holds that you need, and run raftctl retention set --resume; or run raftctl trim --erase", nullptr, false,
     nullptr, "rules="},
    {AlarmKind::retention_held, "is keeping records beyond the retention policy because a cursor has a hold on them",
     "raftctl cursor list shows the cursor's position; raftctl cursor delete CURSOR releases the records"},
    {AlarmKind::cleaning_blocked, "cannot clean its files, so deleted and superseded records stay on its disk",
     "raftctl logs NAME shows the error and its remedy in the last cleaning_blocked event", nullptr, true},
    {AlarmKind::cleaning_diverged, "has found that the members' cleaned files differ, so tombstones are not removed",
     "raftctl snapshot list NAME shows a member's files; replace the member in the minority with raftctl member "
     "replace",
     nullptr, true},
    {AlarmKind::erasure_overdue, "still has records on disk that should have been erased by now",
     "raftctl retention show reports the progress; erasure needs a quorum, free disk space and no divergence"},
    {AlarmKind::indexing, "has an incomplete key index, so as the leader it may refuse key conditions and IDs",
     "the member builds the index automatically; raftctl why shows the progress"},
    {AlarmKind::backup_gap, "has been told that a trim removed records before the continuous backup had saved them",
     "raftctl snapshot inspect s3://BUCKET/PREFIX lists the restorable periods; add --hold to the saver, or keep more"},
    {AlarmKind::producers_full,
     "refused new producers: the producer limit has been reached and all existing producers were recently "
     "active",
     "look for a client that keeps registering new producers; raftctl append --no-producer works without "
     "registering a producer"},
    // view/limits.cpp has the details, and decides whether a limit degrades the cluster.
    {AlarmKind::limit_near, "is near a limit", "raftctl why"},
    {AlarmKind::limit_reached, "has reached a limit", "raftctl why"},
    {AlarmKind::client_delays_others, "has a client that has kept other clients waiting for a minute",
     "slow that client down or stop it; to lock it out, see raftctl token revoke --help and raftctl tls revoke --help; "
     "for handshakes, block the address in the log line handshake_flood"},
    {AlarmKind::certificate_expiring, "has a certificate that expires soon",
     "raftctl tls show names the certificate and explains how to renew it"},
    {AlarmKind::certificate_expired, "has an expired certificate, so new connections fail",
     "raftctl tls show names the certificate and explains how to renew it"},
    {AlarmKind::client_certificate_expiring, "has a client whose certificate has expired or expires soon",
     "give the client a new certificate from the CA that issued the current one; for the cluster's own CA, use "
     "raftctl tls client"},
    {AlarmKind::reload_failed, "cannot reload its settings or certificates and is still using the previous versions",
     "fix the files (raftctl tls show checks the certificates); after a change to the settings, run kill -HUP $(cat "
     "NAME/raftd.pid)"},
    {AlarmKind::fault, "has injected network faults", "raftctl fault clear NAME"},
};

bool matches_detail(const AlarmInfo& entry, std::string_view detail) {
    if (entry.detail.ends_with('=')) return detail.starts_with(entry.detail);
    return entry.detail.empty() || entry.detail == detail;
}

}  // namespace

const AlarmInfo* find_alarm(std::string_view alarm) {
    const AlarmParts parts = split_alarm(alarm);
    const auto* it = std::ranges::find_if(kAlarms, [&](const AlarmInfo& entry) {
        return alarm_name(entry.kind) == parts.name && matches_detail(entry, parts.detail);
    });
    return it == std::end(kAlarms) ? nullptr : it;
}

const AlarmInfo& describe_alarm(AlarmKind kind) {
    const AlarmInfo* alarm = find_alarm(alarm_name(kind));
    CHECK(alarm != nullptr);
    return *alarm;
}

std::string format_alarm_hint(const AlarmInfo& alarm, const std::string& member, bool is_single_member) {
    return substitute_member_name(
        is_single_member && alarm.single_member_hint != nullptr ? alarm.single_member_hint : alarm.hint, member);
}

}  // namespace raftd::view
