#include "view/alarms.h"

#include <algorithm>
#include <iterator>

#include "base/check.h"
#include "base/printable.h"

namespace raftd::view {
namespace {

// An entry with a `detail` precedes the general entry of its kind.
constexpr AlarmInfo kAlarms[] = {
    {AlarmKind::disk_full,
     "can't make another file: its file system has no inodes left, whatever space it has",
     "remove files that nobody needs from its disk; appends resume by themselves",
     "no inodes are left on the disk of", false, nullptr, kNoInodes},
    {AlarmKind::disk_full, "has too little disk space left",
     "make room on its disk, or let old records go: raftctl trim --before LSN; appends resume by themselves",
     "too little disk space on"},
    {AlarmKind::disk_stalled, "has a disk that doesn't complete its writes",
     "raftctl doctor on its machine measures the disk", "writes hang on the disk of"},
    {AlarmKind::log_removed, "runs, but its data directory was removed: it can't write any more",
     "raftctl member replace NAME --local rebuilds it from the others; if it was only moved, put it back. If "
     "all are affected, copy the log first, from the running members: raftctl tail -n all --local",
     "the data directory is gone on"},
    {AlarmKind::damaged, "has a damaged file",
     "the member repairs it from the others by itself; if the alarm stays, raftctl logs NAME says why",
     nullptr, true,
     "no other member has a copy; raftctl snapshot restore FILE DIR makes a new cluster from a backup"},
    {AlarmKind::repair_waits, "has a damaged file, and no disk space to write it again",
     "make room on its disk; the repair goes on by itself", nullptr, true},
    {AlarmKind::snapshot, "can't write its snapshot, so its log keeps growing",
     "raftctl snapshot list says why; make room on its disk, or correct the permissions of its data "
     "directory",
     nullptr, true},
    {AlarmKind::archiving_behind,
     "archives more slowly than clients write: appends slow down if it leads or a majority needs it, and "
     "otherwise its log keeps growing",
     "lower [snapshot] compression in its settings, then: kill -HUP $(cat NAME/raftd.pid); else it needs a "
     "faster disk or more processor time"},
    {AlarmKind::state_store, "can't write its replicated state's store; nothing is lost, the log has it all",
     "make room on its disk, and look at its permissions: raftctl doctor", nullptr, true},
    {AlarmKind::durable_end,
     "cannot record how far its log is synced, so a restart might not detect lost entries",
     "raftctl logs NAME shows the error; check the file boots in its data directory", nullptr, true},
    {AlarmKind::clock_skew, "has a clock that differs from the others' too much",
     "set the clock on that machine: timedatectl set-ntp true"},
    {AlarmKind::log_time_ahead,
     "has a log whose time is ahead of its clock: until the clock has caught up, all new records get the "
     "same "
     "timestamp",
     "set the clock if it is wrong: timedatectl set-ntp true; else wait: no record is removed for its age "
     "until "
     "then"},
    {AlarmKind::chain_mismatch, "was sent a log that contradicts its own",
     "raftctl verify says which member differs, and from which entry on; don't remove data", nullptr, true},
    {AlarmKind::state_mismatch, "has a replicated state that differs from another member's",
     "raftctl verify --deep says which members differ; nothing is trimmed meanwhile", nullptr, true},
    {AlarmKind::retention_held,
     "keeps records that the retention policy would drop, since a cursor holds them",
     "raftctl cursor list shows how far it has read; raftctl cursor delete CURSOR lets them go"},
    {AlarmKind::producers_full,
     "refused new producers: the limit is reached, and all of them were used just now",
     "raftctl append --no-producer needs none; look for a client that keeps registering new ones"},
    {AlarmKind::certificate_ends_soon, "has a certificate that expires within 30 days",
     "raftctl tls renew makes new ones, and says how members that run load them"},
    {AlarmKind::certificate_ended, "has a certificate that has expired: nobody takes new connections from it",
     "raftctl tls renew makes new ones, and says how members that run load them"},
    {AlarmKind::client_certificate_ends,
     "lets in a client whose certificate ends within 30 days, or has ended",
     "raftctl tls client makes a new one, where the cluster's authority is; that program needs it, and a "
     "restart"},
    {AlarmKind::reload_failed, "goes on with what it has read before: its changed files can't be used",
     "correct them (raftctl tls renew makes new certificates), then: kill -HUP $(cat NAME/raftd.pid)"},
    {AlarmKind::fault, "has network faults that were injected", "raftctl fault clear NAME"},
};

}  // namespace

const AlarmInfo* find_alarm(std::string_view alarm) {
    const AlarmParts parts = split_alarm(alarm);
    const auto* it = std::ranges::find_if(kAlarms, [&](const AlarmInfo& entry) {
        return alarm_name(entry.kind) == parts.name && (entry.detail.empty() || entry.detail == parts.detail);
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
        is_single_member && alarm.single_member_hint != nullptr ? alarm.single_member_hint : alarm.hint,
        member);
}

}  // namespace raftd::view
