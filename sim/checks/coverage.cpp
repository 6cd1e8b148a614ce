#include "sim/checks/coverage.h"

#include <initializer_list>
#include <iterator>

namespace raftd::sim {
namespace {

/// A bit mask indexed by Profile.
using ProfileSet = uint32_t;
constexpr ProfileSet profile_set(std::initializer_list<Profile> profiles) {
    ProfileSet set = 0;
    for (Profile profile : profiles) set |= 1u << static_cast<uint32_t>(profile);
    return set;
}
constexpr ProfileSet kNoProfiles = 0;  // the point is counted, but is too rare to require
constexpr ProfileSet kBootstrap = profile_set({Profile::bootstrap});
constexpr ProfileSet kNames = profile_set({Profile::names});
constexpr ProfileSet kAllProfiles = ~(kBootstrap | kNames);  // those profiles have their own checks
constexpr ProfileSet kSwarm = profile_set({Profile::swarm});
constexpr ProfileSet kFaultProfiles =
    profile_set({Profile::swarm, Profile::crash, Profile::disk, Profile::network, Profile::damage});
constexpr ProfileSet kCrashProfiles = profile_set({Profile::swarm, Profile::crash, Profile::disk, Profile::damage});
constexpr ProfileSet kDisk = profile_set({Profile::swarm, Profile::disk});
constexpr ProfileSet kNetwork = profile_set({Profile::swarm, Profile::network});
constexpr ProfileSet kChurn = profile_set({Profile::churn});
constexpr ProfileSet kInstall = profile_set({Profile::install, Profile::bounded});
constexpr ProfileSet kRestored = profile_set({Profile::swarm, Profile::restored});
constexpr ProfileSet kCorruption = profile_set({Profile::swarm, Profile::damage});
constexpr ProfileSet kGateways = profile_set({Profile::gateways});
constexpr ProfileSet kKept = profile_set({Profile::kept});
constexpr ProfileSet kAtomic = profile_set({Profile::atomic});
constexpr ProfileSet kRules = profile_set({Profile::swarm, Profile::kept});
constexpr ProfileSet kKeys = profile_set({Profile::keys});
constexpr ProfileSet kWithKeys = kKeys | kSwarm | kKept | kGateways;

struct PointInfo {
    std::string_view name;
    ProfileSet required_in;  // the profiles in which a batch must reach the point
};
constexpr PointInfo kPoints[] = {
    {"leader_elected", kAllProfiles},
    {"leader_deposed", kFaultProfiles},
    {"two_leaders", kFaultProfiles},
    {"vote_refused", kFaultProfiles},
    {"vote_split", kNetwork},
    {"term_lost", kNetwork},
    {"log_cut", kFaultProfiles},
    {"log_cut_long", kNetwork},
    {"append_refused", kFaultProfiles},
    {"old_term_committed", kFaultProfiles},
    {"commit_lead_change", kNetwork},
    {"leader_disk_behind", kDisk},
    {"restarted", kAllProfiles},
    {"restarted_torn", kCrashProfiles},
    {"power_cut_inside_turn", kCrashProfiles},
    {"all_down", kCrashProfiles},
    {"sync_failed", kDisk},
    {"disk_full", kDisk},
    {"disk_hung", kDisk},
    {"rotted", kCorruption},
    {"rot_survived", kCorruption},
    {"hole_met", kCorruption},
    {"hole_repaired", kCorruption},
    {"file_repaired", profile_set({Profile::damage})},
    {"member_unstartable", kCorruption},
    {"put_back", profile_set({Profile::damage})},
    {"put_back_refused", profile_set({Profile::damage})},
    {"frame_corrupted", kNetwork},
    {"append_committed", kAllProfiles},
    {"append_refused_client", kFaultProfiles},
    {"append_unknown", kFaultProfiles},
    {"append_unknown_landed", kFaultProfiles},
    {"append_repeated", kSwarm},
    {"append_repeated_forgotten", kSwarm},
    {"producer_fenced", kSwarm},
    {"producer_expired", kNoProfiles},
    {"producer_returned", kSwarm},
    {"producer_unsure", kSwarm},
    {"store_spoiled", kCrashProfiles},
    {"client_frame_doubled", kSwarm},
    {"append_acked_while_cut", kNetwork},
    {"reader_passed_pause", kCrashProfiles},
    {"tail_moved", kFaultProfiles},
    {"read_confirmed", kAllProfiles},
    {"frame_stray", kNetwork},
    {"connection_timed_out", kNetwork},
    {"segment_rolled", kFaultProfiles},
    {"wall_jumped", kSwarm},
    {"healed_with_minority_dead", kFaultProfiles},
    {"majority_whole", kCrashProfiles},
    {"states_compared", kAllProfiles},
    {"config_committed", kChurn},
    {"config_cut", kChurn},
    {"joint_committed", kChurn},
    {"joint_left_by_another_leader", kChurn},
    {"leader_lost_while_joint", kChurn},
    {"leader_removed_itself", kChurn},
    {"all_replaced", kChurn},
    {"promoted_by_itself", kChurn},
    {"promoted_by_another_leader", kChurn},
    {"commit_by_other_members", kChurn},
    {"removed_member_told", kChurn},
    {"change_completed", kChurn},
    {"change_resumed", kChurn},
    {"change_would_lose_quorum", kChurn},
    {"change_while_joint", kChurn},
    {"dead_address_refused", kChurn},
    {"wrong_address_refused", kChurn},
    {"used_id_refused", kChurn},
    {"transfer_done", kChurn},
    {"transfer_refused", kChurn},
    {"transfer_ended", kChurn},
    {"core_extended", kNoProfiles},
    {"archives_compared", kAllProfiles & ~profile_set({Profile::slow})},
    {"snapshot_installed", kInstall},
    {"trimmed", kSwarm},
    {"trim_held", kSwarm},
    {"hold_kept", kSwarm},
    {"cursor_swapped", kSwarm},
    {"greedy_overtaken", kSwarm},
    {"checkpoint_put", kSwarm},
    {"saved", kSwarm},
    {"read_trimmed", kSwarm},
    {"restored", kRestored},
    {"other_cluster_told", kRestored},
    {"restored_otherwise", profile_set({Profile::restored})},
    {"killed_inside_job", kCrashProfiles},
    {"lookup_failed", kNetwork},
    {"log_end_corrupted", profile_set({Profile::damage})},
    {"log_rolled_back", profile_set({Profile::damage})},
    {"majority_corrupt", kNoProfiles},
    {"topic_position_taken", kFaultProfiles},
    {"topic_append_deleted", kFaultProfiles},
    {"topic_append_repeated", kSwarm},
    {"topic_limit", kFaultProfiles},
    {"topic_read_deleted", kFaultProfiles},
    {"topic_read_trimmed", kSwarm},
    {"topic_start_trimmed", kSwarm},
    {"topic_rows_in_memory", kFaultProfiles},
    {"topic_rows_in_archives", kFaultProfiles},
    {"topic_log_scanned", kCrashProfiles},
    {"topic_rows_for_pattern", kKept},
    {"topic_ranges_joined", kKept},
    {"restored_to_point", profile_set({Profile::restored})},
    {"gateway_removed", kGateways},
    {"gateway_outage_passed", kGateways},
    {"request_after_close", kGateways},
    {"coordinator_moved", kGateways},
    {"group_rebalanced", kGateways},
    {"busy_in_rebalance", kGateways},
    {"offset_committed", kGateways},
    {"kafka_retry_acked", kGateways},
    {"kafka_record_repeated", kGateways},
    {"kafka_batch_abandoned", kGateways},
    {"kafka_producer_failed", kGateways},
    {"kafka_producer_evicted", kGateways},
    {"kafka_offset_reset", kGateways},
    {"http_append_repeated", kGateways},
    {"revoked_token_refused", kGateways},
    {"previous_token_accepted", kGateways},
    {"election_unnoticed", kGateways},
    {"rolling_restart_passed", kGateways},
    {"formed_after_loss", kBootstrap},
    {"volume_replaced", kBootstrap},
    {"old_member_stopped", kBootstrap},
    {"later_member_joined", kBootstrap},
    {"topic_trimmed", kKept},
    {"size_trimmed", kKept},
    {"records_expired", kKept},
    {"last_rule_removed", kKept},
    {"checkpoint_deleted", kKept},
    {"kept_unchanged", kKept},
    {"kept_rewritten", kRules},
    {"kept_merged", kRules},
    {"rounds_compared", kRules},
    {"round_skipped", kKept},
    {"round_blocked", kKept},
    {"readable_at_set", kKept},
    {"started_with_later_files", kKept},
    {"files_adopted", kKept},
    {"installed_for_source", kKept},
    {"installed_for_hole", kKept},
    {"kept_installed", kKept},
    {"kept_saved", kKept},
    {"kept_restored", kKept},
    {"kept_read", kKept},
    {"kept_disk_lost", kKept},
    {"kept_rotted", kKept},
    {"all_copies_rotted", kKept},
    {"purge_started", kRules},
    {"erasure_checked", kKept},
    {"erasure_done", kKept},
    {"first_phase_read", kRules},
    {"log_gap_skipped", kRules},
    {"log_gap_reported", kKept},
    {"log_read_overtaken", kKept},
    {"pattern_read_kept", kKept},
    {"pattern_trimmed", kKept},
    {"pattern_resumed", kKept},
    {"settings_changed", kKept},
    {"compacted", kKept},
    {"compacted_in_passes", kKept},
    {"gap_read", kKept},
    {"tombstone_removed", kKept},
    {"atomic_committed", kAtomic},
    {"atomic_truncated", kAtomic},
    {"atomic_lost_in_crash", kAtomic},
    {"atomic_in_hole", kAtomic},
    {"atomic_boundary_postponed", kAtomic},
    {"atomic_sent_from_memory", kAtomic},
    {"atomic_sent_fetched", kAtomic},
    {"atomic_sent_from_disk", kAtomic},
    {"atomic_matched_inside", kNoProfiles},
    {"atomic_commit_inside", kNoProfiles},
    {"atomic_repeated", kAtomic},
    {"atomic_condition_failed", kAtomic},
    {"atomic_needs_feature", kAtomic},
    {"atomic_ended_read", kAtomic},
    {"atomic_accounts_balanced", kAtomic},
    {"name_reopened", kNames | kSwarm},
    {"name_taken_over", kNames | kSwarm},
    {"name_append_unknown", kNames | kSwarm},
    {"name_resolved_committed", kNames},
    {"name_resolved_aborted", kNames},
    {"name_resolved_forgotten", kNames},
    {"name_evicted", kNames},
    {"name_level_raised", kNames},
    {"key_condition_met", kWithKeys},
    {"key_changed", kWithKeys},
    {"key_atomic_committed", kWithKeys},
    {"key_dead_is_absent", kKeys},
    {"key_tombstone_named", kKeys},
    {"key_tombstone_swept", kKeys},
    {"key_found_in_kept", kKeys},
    {"key_indexing", kKeys},
    {"key_needs_feature", kKeys},
    {"key_level_raised", kKeys},
    {"key_denied", kKeys},
    {"key_read_history", kWithKeys},
    {"key_read_newest", kKeys},
    {"key_read_kept", kKeys},
    {"key_through_gateway", kGateways},
    {"read_continued", kKeys},
    {"id_repeated", kWithKeys},
    {"id_repeated_in_flight", kKeys},
    {"id_reused", kKeys},
    {"id_forgotten", kKeys},
    {"id_in_compacted_topic", kKeys},
    {"run_written", kWithKeys},
    {"runs_merged", kKeys},
    {"run_filtered", kKeys},
    {"run_rebuilt", kKeys},
    {"run_damaged", kKeys},
    {"run_survived_purge", kKeys},
    {"keys_unwritable", kKeys},
};
static_assert(std::size(kPoints) == kCoveragePointCount);

}  // namespace

std::string_view text_of(CoveragePoint point) { return kPoints[static_cast<size_t>(point)].name; }

bool is_required(CoveragePoint point, Profile profile) {
    return (kPoints[static_cast<size_t>(point)].required_in >> static_cast<uint32_t>(profile) & 1) != 0;
}

std::string Coverage::missing(Profile profile) const {
    std::string names;
    for (size_t i = 0; i < kCoveragePointCount; ++i) {
        auto point = static_cast<CoveragePoint>(i);
        if (counts[i] != 0 || !is_required(point, profile)) continue;
        names.append(names.empty() ? "" : " ").append(text_of(point));
    }
    return names;
}

}  // namespace raftd::sim
