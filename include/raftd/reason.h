// Machine-readable causes of errors. Code that must distinguish two errors with the same Errc compares their
// reasons and never searches their messages (docs/internals/design.md#errors).
#pragma once

#include <cstdint>

namespace raftd {

/// The cause of an error. The values are part of the wire protocol, so they never change and are never reused.
/// Treat a value that is not listed here like `none`.
enum class Reason : uint32_t {
    none = 0,  // no further information

    // Invalid requests
    usage = 1,               // the command line is invalid
    too_large = 2,           // a record or batch exceeds its size limit
    unknown_member = 3,      // no member has the given name
    wrong_cluster = 4,       // a value in the request was issued by a different cluster
    trimmed = 5,             // the LSN is before the start of the log
    beyond_end = 6,          // the LSN is after the end of the log
    unsupported_header = 7,  // the gateway cannot honor a header of the HTTP request
    no_topic = 8,            // the topic does not exist or was deleted
    topic_limit = 9,         // the cluster cannot hold more topics
    topic_exists = 11,       // a topic with the name already exists
    cursor_limit = 12,       // the cluster cannot hold more cursors
    rule_limit = 13,         // the cluster cannot hold more retention rules
    too_old = 14,            // with Errc::too_new: the data is from a version that is no longer supported
    gap = 16,                // a read of the entire log has met an LSN whose record was deleted from its topic
    topic_compacted = 17,    // the append has a new ID, but its topic is or was compacted

    // Appends and conditional changes
    condition_failed = 20,      // the next LSN or position is not the expected one
    fenced = 21,                // the producer was reopened with a newer epoch
    out_of_order = 22,          // the sequence number is not the producer's next one
    producer_expired = 23,      // the cluster no longer knows the producer
    sequence_reused = 24,       // the sequence number was already used for different records
    partially_committed = 25,   // only the first records of the request were committed
    superseded = 26,            // another request changed the subject after the precondition was issued
    precondition_expired = 27,  // the precondition is no longer valid
    cursor_moved = 28,          // the cursor is not at the expected LSN
    policy_violation = 29,      // a topic's settings contradict a retention rule
    held = 35,                  // a cursor's hold has stopped a trim, which removed only the earlier records
    other_checkpoint = 36,      // the cluster's checkpoints have another name
    cursor_owned = 37,          // the cursor belongs to another client
    key_changed = 38,           // a key does not have the expected version
    id_reused = 39,             // the append's ID was already used for different records

    // Why the cluster does not accept appends
    busy = 40,                 // a queue or quota is full
    no_leader = 41,            // members respond, but none is the leader
    leader_unknown = 42,       // there may be a leader, but this client cannot query it
    no_majority = 43,          // the leader is not connected to a majority of the voters
    new_term = 44,             // the leader has not committed an entry in its term yet
    leader_stopping = 45,      // the leader is shutting down
    leadership_transfer = 46,  // a leadership transfer is in progress
    disk_full = 47,            // too few members have free disk space
    disk_stalled = 48,         // the leader's disk does not complete writes
    log_removed = 49,          // the files of the leader's log were removed
    disk_failed = 50,          // too few members can write, for a reason other than a lack of space
    indexing = 51,             // the index of keys and IDs is incomplete or turned off

    // Membership changes
    change_in_progress = 60,  // another membership change is not complete
    would_lose_quorum = 61,   // fewer than a majority of the voters could write after the change
    member_id_reused = 62,    // the ID belonged to a removed member

    // Connections
    connection_refused = 80,          // the host is up, but no process listens on the port
    name_unresolved = 81,             // the host name has no known address
    response_timeout = 82,            // no response arrived in time
    tls_unsupported = 83,             // this side uses TLS, but the peer does not
    peer_certificate_untrusted = 84,  // this side rejected the peer's certificate
    peer_certificate_expired = 85,    // this side rejected the peer's certificate because it has expired
    certificate_rejected = 86,        // the peer rejected this side's certificate
    certificate_expired = 87,         // the peer rejected this side's certificate because it has expired
    user_denied = 88,                 // the peer has no TLS, and does not serve this process's user
    certificate_revoked = 89,         // the peer rejected this side's certificate because it was revoked

    // Files and processes
    permission_denied = 100,      // a system call failed with EACCES
    segment_create_failed = 101,  // a log segment could not be created
    stop_timeout = 102,           // a process did not exit in time
};

}  // namespace raftd
