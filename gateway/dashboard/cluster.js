// Holds the latest status of the cluster, from which the other modules learn what they can request and when.
/** @import {Status} from "./types.js" */

/** The time between two checks of data that changes rarely, and between two attempts of a request that fails. */
export const kPollMs = 5000;

/** @type {{status: Status | null}} */
export const cluster = {status: null};

/**
 * Returns a number that grows with every append, trim and deletion. Returns null if there is no leader, in which case
 * nothing changes, and a request that needs the leader would only wait.
 */
export const commitIndex = () => cluster.status?.commit_index ?? null;

export const firstLsn = () => cluster.status?.first_lsn || 1;

/** Returns the end of the log. Without a leader, the members' own commit LSNs bound the log. */
export const lastLsn = () =>
  cluster.status?.commit_lsn ?? Math.max(0, ...(cluster.status?.members ?? []).map((member) => member.commit_lsn ?? 0));

/** Returns true if topics with their own retention may have records that precede the log. */
export const hasEarlierRecords = () => (cluster.status?.records_max ?? 0) > lastLsn() - firstLsn() + 1;
