// The API of the JavaScript client. scripts/check verifies that index.js implements it.
//
// Each method throws TypeError or RangeError for an invalid argument or an unknown option before it sends a request.
// A topic, key, ID or condition that is present but undefined is invalid, so omit the property instead. Any other
// option may be undefined. With `exactOptionalPropertyTypes`, TypeScript checks this rule.
// A number of the cluster above Number.MAX_SAFE_INTEGER causes a RangeError, and is never rounded.

/** Bytes, or text that is encoded as UTF-8. */
export type Data = string | ArrayBuffer | ArrayBufferView;

/** An object, or pairs of name and value if names repeat. */
export type RecordHeaders = { [name: string]: Data | null } | Iterable<readonly [string, Data | null]>;

/**
 * A record's number, `first` (the oldest available record), `end`, `@TIME` or a relative time such as `-2h`. A number is
 * a position in the read of one topic without a key, and otherwise a log sequence number (LSN).
 */
export type Location = number | "first" | "end" | `@${string}` | `-${string}`;

/** A record to append that has a key, headers or its own topic. */
export interface NewRecord {
  /** Required unless the record is a tombstone. */
  data?: Data | undefined;
  /** Null means that the record has no key. */
  key?: Data | null;
  headers?: RecordHeaders | undefined;
  /** Whether the record marks its key as deleted. */
  isTombstone?: boolean | undefined;
  topic?: string;
}

/** A record that was read. Its bytes share a buffer with other records, so copy them to keep only a few of many. */
export interface LogRecord {
  readonly lsn: number;
  /** The time of the append in milliseconds since the Unix epoch, by the cluster's clock. */
  readonly timestampMs: number;
  /** Null if the record has no topic, or if its topic was deleted. */
  readonly topic: string | null;
  readonly position: number | null;
  readonly key: Uint8Array | null;
  readonly data: Uint8Array;
  readonly headers: [string, Uint8Array | null][];
  readonly isTombstone: boolean;
  /** Whether the next record of the read may belong to the same append. */
  readonly isContinued: boolean;
  /** Returns `data` as text. Throws TypeError if it is not UTF-8. */
  text(): string;
  /** Parses `data` as JSON. */
  json(): any;
}

/** The records are on the disks of a majority. */
export interface Committed {
  /** The LSNs and positions are null if the cluster no longer remembers them. */
  firstLsn: number | null;
  lastLsn: number | null;
  count: number;
  /** Only an append to one topic has positions. */
  firstPosition: number | null;
  lastPosition: number | null;
  /** Whether an earlier call or attempt with the same `id` has appended the records. */
  isRepeated: boolean;
}

/** The next position of a topic, or the version of a key, before an append. */
export type Condition = { topic: string; position: number } | { topic: string; key: Data; lsn: number };

export interface LogOptions {
  /** An access token from `raftctl token create`. Requires `https://`. */
  token?: string | undefined;
  /** The expected cluster ID. Without it, a Log first compares its URLs, and fails if their clusters differ. */
  cluster?: string | undefined;
  /**
   * How long a call may spend without progress, including retries. The default is 10,000. While its gateway responds to
   * health checks, an upload of over 64 KiB counts as progress for one second per 8 KiB.
   */
  timeoutMs?: number | undefined;
  /** Extra headers for every request. */
  headers?: { [name: string]: string } | undefined;
}

/** To append without a topic, key, ID or condition, omit the property. The value undefined is an error. */
export interface AppendOptions {
  /** The topic of the records. A name that does not exist is created. */
  topic?: string;
  /** The key of a single record. Null means that the record has no key. */
  key?: Data | null;
  /** The headers of a single record. */
  headers?: RecordHeaders | undefined;
  /** Makes the call safe to repeat: while the topic has a record with this ID, the call returns the first result. */
  id?: string;
  /** Appends only if the first record gets this LSN. */
  expectLsn?: number;
  /** Appends only if the first record gets this position. Above 1, the topic must be the one that the Log last saw. */
  expectPosition?: number;
  /** Appends only if this is the LSN of the newest record with the records' key, or 0 and the key has no value. */
  expectKeyLsn?: number;
  /** Conditions on any topics and keys. */
  expect?: Condition[];
  /** Ends the call with Refused (`aborted`) if the records have not been sent, and otherwise with Unknown. */
  signal?: AbortSignal | undefined;
}

export interface ReadOptions {
  /** A topic's name, or a pattern such as `order/*`. If the property is omitted, the read covers the entire log. */
  topic?: string;
  /** Ends the call with the signal's reason. */
  signal?: AbortSignal | undefined;
}

export interface GetOptions extends ReadOptions {
  /** Selects only this key's records in `topic`. */
  key?: Data;
}

export interface TailOptions extends GetOptions {
  /** The default is `first` without a topic, and otherwise 1, so that the tail has the complete history or fails. */
  start?: Location | undefined;
  /** Starts with the last `last` records up to `to`, instead of at `start`. A pattern without a key accepts only 0. */
  last?: number | undefined;
  /** Ends after the record with this number at the latest, or before the first record that is newer than this time. */
  to?: Exclude<Location, "first"> | undefined;
  /** Whether to wait for new records, for a missing topic and through outages, until close() is called. */
  follow?: boolean | undefined;
  /** Without `topic`, whether to skip the LSNs whose records were deleted from their topics. */
  allowGaps?: boolean | undefined;
}

export interface ConsumeOptions extends ReadOptions, Pick<TailOptions, "allowGaps"> {
  /** As for tail(), but the default is true. */
  follow?: boolean | undefined;
  /** Whether to continue with the remaining records if the next one was trimmed. */
  skipTrimmed?: boolean | undefined;
  /** Whether the cursor is saved only at the end of an append, so that the next run repeats an unfinished one. */
  wholeAppends?: boolean | undefined;
}

/** A client for one cluster. Share one Log among all tasks. An idle Log does not keep a process alive. */
export class Log {
  /** `urls` are gateways of the cluster, which are tried in order. A gateway that hangs is left within seconds. */
  constructor(urls: string | URL | (string | URL)[], options?: LogOptions);

  /** The start of the cluster's ID, once it is known. Store it with any LSN or position, and pass it as `cluster`. */
  readonly cluster: string | undefined;

  /**
   * Appends one record, or an array of records atomically, and exactly once.
   *
   * Appends to one topic keep the order of the calls. Those with key conditions keep their order only with those that
   * have a condition on the same key. Concurrent appends share requests, and each has its own result.
   *
   * @throws {Refused} Nothing was appended. The code is `condition_failed` or `key_changed` if a condition is false,
   *   and `details` then has `nextLsn`, `nextPosition` or `keyLsn`. The code is `id_reused` if `id` had other records.
   * @throws {Unknown} The records may have been committed. Repeat a call that has an `id`, or else call resolve().
   */
  append(records: Data | NewRecord | LogRecord | readonly (Data | NewRecord | LogRecord)[],
    options?: AppendOptions): Promise<Committed>;

  /**
   * Returns the result of the append of this Log that has failed with `unknown`. Also works after close().
   *
   * @throws {Refused} The append was not committed and never will be.
   * @throws {Unknown} No gateway responds, the cluster has forgotten the producer, or the append has an `id`. In the
   *   last case, repeat the append with the same ID.
   */
  resolve(unknown: Unknown, options?: { signal?: AbortSignal | undefined }): Promise<Committed>;

  /**
   * Creates the topic `name` unless it exists. With `partitions`, also creates the missing ones among that many
   * partitions. No other call creates a name that ends in `:NUMBER`. Adding partitions to an existing topic requires
   * the admin permission, makes Kafka producers move keys, and makes the name alone ambiguous.
   *
   * @throws {Refused} The code is `bad_input`, `topic_limit`, or `conflict` if the topic has more partitions.
   * @throws {Unknown} The topic may have been created. The call is safe to repeat.
   */
  createTopic(name: string,
    options?: { partitions?: number | undefined, signal?: AbortSignal | undefined }): Promise<void>;

  /**
   * Returns the record at a location, or the last one for `end`. With `key`, the record at `end` is the key's value,
   * and its `lsn` is the key's version. Returns null if the key has no value, or if compaction has removed the record.
   *
   * @throws {Refused} The code is `trimmed`, `beyond_end`, or `no_topic` without a key.
   */
  get(at: Location, options?: GetOptions): Promise<LogRecord | null>;

  /**
   * Iterates over the records in order, without duplicates, and by default without gaps.
   *
   * With `follow`, this call begins to determine `end`, `last` or a relative time, and the appends of this Log wait for
   * the result. Without `follow`, the range is determined when the iteration begins. The tail then ends with the last
   * record, or with a later one if compaction could otherwise hide a key.
   *
   * If `start` is a time that reaches back to trimmed records, the tail returns the records that are left, and reports
   * the loss as a process warning with the code `RAFTD_TRIMMED`, or on a browser's console.
   *
   * @throws {Refused} The next record was trimmed, the topic was deleted, or the cluster was restored from a backup.
   *   Without `follow`, the code is `unavailable` if no record arrives within the timeout.
   */
  tail(options?: TailOptions): AsyncGenerator<LogRecord, void, undefined>;

  /**
   * Calls and awaits `handler` for each record in order, at least once, and stores the progress in a cursor.
   *
   * A missing cursor is created. It is saved about every 100 ms, and when the call ends for any reason.
   * An exception from `handler` ends the call, and the next run starts with the same record.
   *
   * @throws {Refused} The code is `condition_failed` if another process moved the cursor, or as for tail().
   * @throws {Unknown} The last save of the cursor got no response.
   */
  consume(cursor: string, handler: (record: LogRecord) => unknown, options?: ConsumeOptions): Promise<void>;

  /** Ends all tails and consumers, and waits for the appends in progress. Await consume() for its last save. */
  close(): Promise<void>;
}

/** The base class of the errors that the cluster or the network causes. */
export class RaftdError extends Error {
  /** A stable name for the error (docs/reference/http.md#errors). */
  code: string;
  /** The other fields of the error response in camel case, such as `nextLsn`. */
  details: { [field: string]: any };
}

/** The request had no effect and never will. */
export class Refused extends RaftdError {}

/** The request may have taken effect, or may take effect later. */
export class Unknown extends RaftdError {}
