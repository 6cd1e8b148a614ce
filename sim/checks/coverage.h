// Coverage points count situations that the simulator must produce at least sometimes. If a batch of seeds
// never reaches one, the faults are too mild for a pass to mean much. raftsim prints the counters at the end,
// and fails if a batch of at least kBatchSeeds seeds missed a point that its profile requires.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace raftd::sim {

/// Selects the kinds of faults that a run may inject.
enum class Profile : uint8_t {
    swarm,      // a random subset of the fault groups
    quiet,      // no faults
    crash,      // process faults
    disk,       // process and disk faults
    network,    // partitions, and lost, delayed or corrupt frames
    speed,      // no faults and a fixed load, to measure the simulator
    damage,     // process faults and corruption on disk
    churn,      // membership changes under random faults
    install,    // crashes and partitions with a short log, to force snapshot transfers
    restored,   // like swarm, but the cluster starts from a backup
    bounded,    // crashes and partitions with a retention policy and small disks
    gateways,   // like swarm, with gateways and their HTTP and Kafka clients
    bootstrap,  // containers that start from blank volumes (sim/containers.h)
    kept,       // like swarm, but always with topics and retention rules
    slow,       // no faults, but slow links or disks, and batches and chunks of the default sizes
    atomic,     // like swarm, but always with atomic appends, and with limits that cut the log often
    names,      // short runs in which two processes share a producer name (sim/actors/name_rivals.h)
    keys        // short runs like kept, with key conditions, IDs and reads by key (sim/actors/key_workload.h)
};
/// Returns the profile named `text`, or std::nullopt if there is none.
std::optional<Profile> parse_profile(std::string_view text);
std::string_view text_of(Profile profile);

/// A situation whose occurrences the simulator counts to show that the faults exercise it.
enum class CoveragePoint : uint8_t {
    leader_elected,
    leader_deposed,  // a leader saw a later term, or lost its majority
    two_leaders,     // a leader was elected while an old leader was still active
    vote_refused,
    vote_split,          // several candidates ran in a term, and none won
    term_lost,           // an election ended without a winner
    log_cut,             // a follower truncated its log
    log_cut_long,        // a truncation removed ten or more entries
    append_refused,      // a follower rejected AppendEntries because of a conflict
    old_term_committed,  // an entry of an earlier term was committed through a later one
    commit_lead_change,  // a new leader first committed while the old leader was still active
    leader_disk_behind,  // an entry was committed before it was durable on the leader
    restarted,
    restarted_torn,         // a power loss discarded unsynced log changes
    power_cut_inside_turn,  // power was lost during a disk call
    all_down,               // all members were down at once
    sync_failed,
    disk_full,
    disk_hung,
    rotted,              // data on a member's disk was corrupted
    rot_survived,        // a member started successfully despite corruption
    hole_met,            // a member found a hole: a corrupt log range with known ends
    hole_repaired,       // a hole was repaired
    file_repaired,       // a corrupt archive or state file was fetched again
    member_unstartable,  // a member exited or refused to start because of corruption
    put_back,            // a member's disk was rolled back to an old image
    put_back_refused,
    frame_corrupted,
    append_committed,
    append_refused_client,
    append_unknown,
    append_unknown_landed,
    append_repeated,            // a retry received the result of the first attempt
    append_repeated_forgotten,  // a retry was reported as committed, but without its LSN
    producer_fenced,            // another session opened the same producer
    producer_expired,           // a client found that its producer was evicted
    producer_returned,          // an evicted producer was reopened with its record count
    producer_unsure,            // an evicted producer was reopened, and its count was lost
    store_spoiled,              // the state store was deleted, rolled back, corrupted or swapped
    client_frame_doubled,
    append_acked_while_cut,  // an append was acknowledged while a link was blocked
    reader_passed_pause,     // a following reader was served while a member was paused
    tail_moved,              // a reader reopened its stream, possibly on another member
    read_confirmed,
    frame_stray,
    connection_timed_out,
    segment_rolled,
    wall_jumped,
    healed_with_minority_dead,
    majority_whole,   // a majority stayed healthy and connected during another fault
    states_compared,  // two members' states were compared at the same applied index
    config_committed,
    config_cut,  // a configuration entry was truncated
    joint_committed,
    joint_left_by_another_leader,  // C_new was created by a different leader than C_old,new
    leader_lost_while_joint,       // a leader went down during joint consensus
    leader_removed_itself,
    all_replaced,                // a change replaced every voter
    promoted_by_itself,          // a learner was promoted automatically
    promoted_by_another_leader,  // the promoting leader was not the one that added the learner
    commit_by_other_members,     // a leader committed while an old leader had another configuration
    removed_member_told,         // a member learned of its removal from a rejected vote request
    change_completed,
    change_resumed,  // a change completed after the leader changed
    change_would_lose_quorum,
    change_while_joint,  // a change was refused because another was in progress
    dead_address_refused,
    wrong_address_refused,
    used_id_refused,
    transfer_done,
    transfer_refused,   // a leadership transfer to a learner was refused
    transfer_ended,     // a transfer timed out because the target was behind or unreachable
    core_extended,      // an uncommitted configuration required healing more members
    archives_compared,  // two members' archives of the same range were compared
    snapshot_installed,
    trimmed,             // an operator's trim request removed records
    trim_held,           // a cursor or a checkpoint limited a trim
    hold_kept,           // a cursor's hold was acknowledged
    cursor_swapped,      // a worker won a compare-and-set of a cursor
    greedy_overtaken,    // a modest client's query was answered before many earlier queries of a greedy client
    checkpoint_put,      // a checkpoint was uploaded completely
    saved,               // a backup was downloaded
    read_trimmed,        // a reader requested a trimmed record
    restored,            // the cluster started from another cluster's backup
    other_cluster_told,  // a connection meant for another cluster was rejected
    restored_otherwise,  // one member was restored from a different backup
    killed_inside_job,   // the process was killed at a disk call, and the page cache survived
    lookup_failed,
    log_end_corrupted,       // several blocks at the end of the log were corrupted
    log_rolled_back,         // only wal/ was replaced by an older copy
    majority_corrupt,        // membership changes left too few intact voters, so only safety was checked
    topic_position_taken,    // a conditional append lost the race for its position
    topic_append_deleted,    // an append was refused because its topic was deleted
    topic_append_repeated,   // a retry received the position of the first attempt
    topic_limit,             // an append was refused because there were too many topics
    topic_read_deleted,      // a deletion ended a tail that had returned records
    topic_read_trimmed,      // a tail of a topic requested a trimmed position
    topic_start_trimmed,     // a tail from the first record started after position 1
    topic_rows_in_memory,    // a member searched the index rows in memory
    topic_rows_in_archives,  // a member searched the index rows of archives
    topic_log_scanned,       // a restarted member scanned the log because it had no rows yet
    topic_rows_for_pattern,  // a member searched the index for the tail of a pattern
    topic_ranges_joined,     // one read of a file returned several ranges
    restored_to_point,       // the restore dropped the end of the backup
    gateway_removed,         // a gateway was killed because its member was removed
    gateway_outage_passed,   // all clients made progress during a lasting fault of one gateway
    request_after_close,     // a request reached a gateway after its client had closed the connection
    coordinator_moved,       // a later coordinator epoch began
    group_rebalanced,        // a consumer received an assignment
    busy_in_rebalance,       // a rebalance had to wait for a busy consumer
    offset_committed,
    kafka_retry_acked,       // an idempotent batch was acknowledged after an unknown outcome
    kafka_record_repeated,   // a retry stored a record twice
    kafka_batch_abandoned,   // a producer gave up on a batch
    kafka_producer_failed,   // a producer restarted after a fatal error
    kafka_producer_evicted,  // an idempotent record was stored after an eviction
    kafka_offset_reset,      // a consumer got OFFSET_OUT_OF_RANGE
    http_append_repeated,    // an HTTP retry received the result of an earlier attempt
    revoked_token_refused,
    previous_token_accepted,
    election_unnoticed,  // a consumer group stayed stable during an election
    rolling_restart_passed,
    formed_after_loss,    // a cluster started although a volume was lost during its bootstrap
    volume_replaced,      // a blank volume took the place of a member
    old_member_stopped,   // a member of a replaced cluster returned and stopped
    later_member_joined,  // a container that is not an initial member joined
    topic_trimmed,        // a trim of one topic removed records
    size_trimmed,         // a topic was trimmed to its size limit
    records_expired,      // records reached the age limit of their topic
    last_rule_removed,
    checkpoint_deleted,
    kept_unchanged,             // an archive became a kept file without being written again
    kept_rewritten,             // a kept file replaced one other file
    kept_merged,                // a kept file replaced several others
    rounds_compared,            // two members' results of the same round were compared
    round_skipped,              // a member finished a round without having finished the preceding one
    round_blocked,              // a follower reported that its round lacks space or a readable source
    readable_at_set,            // a member's files were cleaned with a plan that follows its snapshot
    started_with_later_files,   // a member restarted with such files
    files_adopted,              // a member without room for a snapshot swapped in the files that it had fetched
    installed_for_source,       // a member with a corrupt source installed a snapshot and kept its log
    installed_for_hole,         // a member with a hole in its log did so
    kept_installed,             // a member installed a snapshot with kept files
    kept_saved,                 // a backup had kept files
    kept_restored,              // the cluster started from a backup with kept files
    kept_read,                  // a tail of a topic started before the log's trim point
    kept_disk_lost,             // a member lost its disk during a round
    kept_rotted,                // a source that another member had replaced was corrupted
    all_copies_rotted,          // a kept file was corrupted on every member
    purge_started,              // a leader started a purge
    erasure_checked,            // the disks were searched for erased records at the end of a run
    erasure_done,               // a leader reported an erasure as done
    first_phase_read,           // a read of the log returned a record before the gapless LSN
    log_gap_skipped,            // a read of the log passed a gap
    log_gap_reported,           // a read of the log failed at a gap
    log_read_overtaken,         // a read of the log began after the gapless LSN and later passed a gap
    pattern_read_kept,          // a tail of a pattern returned a record before the log's trim point
    pattern_trimmed,            // a tail of a pattern failed because records were lost
    pattern_resumed,            // a tail of a pattern continued at a cursor
    settings_changed,           // the settings of a topic were changed
    compacted,                  // a plan compacted records with keys
    compacted_in_passes,        // a plan compacted more keys than fit into the map
    gap_read,                   // a tail passed a record that compaction had removed
    tombstone_removed,          // a member's files lacked a tombstone that no later record supersedes
    atomic_committed,           // an append with several batches was committed
    atomic_truncated,           // a follower truncated such an append
    atomic_lost_in_crash,       // a crash discarded one that was not synced
    atomic_in_hole,             // a hole began with one
    atomic_boundary_postponed,  // an archive reached its limit inside one
    atomic_sent_from_memory,    // one that exceeds the window was sent from the log buffer
    atomic_sent_fetched,        // or from a read that the core had requested
    atomic_sent_from_disk,      // one was read from disk after the core had sent it
    atomic_matched_inside,      // a follower acknowledged an entry inside an append
    atomic_commit_inside,       // a core's commit index was inside an append after a turn
    atomic_repeated,            // a retry received the result of an append with several batches
    atomic_condition_failed,
    atomic_needs_feature,      // an atomic append was refused below its feature level
    atomic_ended_read,         // the last record of a read was in an append with several batches
    atomic_accounts_balanced,  // a read of all accounts was checked for its sum
    name_reopened,             // a session with a shared producer name got another epoch
    name_taken_over,           // such a session was fenced by its rival
    name_append_unknown,
    name_resolved_committed,  // the answers to the lookups of such appends
    name_resolved_aborted,
    name_resolved_forgotten,
    name_evicted,
    name_level_raised,      // the feature level was raised while the sessions ran
    key_condition_met,      // an append was committed on the condition of a live record
    key_changed,            // an append was refused because of a key condition
    key_atomic_committed,   // an append with several records and key conditions was committed
    key_dead_is_absent,     // a condition passed because the key's last record was dead
    key_tombstone_named,    // a condition passed with the LSN of a tombstone
    key_tombstone_swept,    // a condition passed although files could lack the key's tombstone
    key_found_in_kept,      // a condition named a record before the log's trim point
    key_indexing,           // an append was refused because the leader's index had a gap
    key_needs_feature,      // a key condition or an ID was refused below its feature level
    key_level_raised,       // the feature level was raised while the writers ran
    key_denied,             // a limited writer was refused
    key_read_history,       // a read by key returned records up to its end
    key_read_newest,        // a read of a key's last records did so
    key_read_kept,          // a read by key returned a record before the log's trim point
    key_through_gateway,    // an HTTP append with a key condition or an ID was committed
    read_continued,         // a read returned two batches of one append
    id_repeated,            // an append received the result of an earlier one with its ID
    id_repeated_in_flight,  // that append was not committed yet when the repetition was sent
    id_reused,              // an ID was refused because other records had it
    id_forgotten,           // an ID was committed again after its record had died
    id_in_compacted_topic,  // a new ID was refused because its topic is or was compacted
    run_written,            // a member had a run with rows
    runs_merged,            // a member had merged runs
    run_filtered,           // a member had a filter for a run
    run_rebuilt,            // a member had replaced a run by one with the same range
    run_damaged,            // a run was corrupted or deleted
    run_survived_purge,     // a member reported a purge as done, and had rows from before its end
    keys_unwritable,        // no member could write to keys/ while a majority had to make progress
    count_,
};
inline constexpr size_t kCoveragePointCount = static_cast<size_t>(CoveragePoint::count_);
std::string_view text_of(CoveragePoint point);

/// The smallest batch of seeds that must reach all required coverage points of its profile.
inline constexpr uint64_t kBatchSeeds = 200;
/// Returns true if a batch of kBatchSeeds seeds of `profile` must reach `point`.
bool is_required(CoveragePoint point, Profile profile);

/// The number of times each coverage point was reached in one run or in a batch of runs.
struct Coverage {
    std::array<uint64_t, kCoveragePointCount> counts{};
    void hit(CoveragePoint point, uint64_t times = 1) { counts[static_cast<size_t>(point)] += times; }
    uint64_t operator[](CoveragePoint point) const { return counts[static_cast<size_t>(point)]; }
    /// Returns the space-separated names of the points that `profile` requires and that were never reached.
    std::string missing(Profile profile) const;
    void add(const Coverage& other) {
        for (size_t i = 0; i < kCoveragePointCount; ++i) counts[i] += other.counts[i];
    }
};

}  // namespace raftd::sim
