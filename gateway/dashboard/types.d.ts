// The parts of the HTTP API's documents that the dashboard reads. docs/reference/http.md describes the fields.

export interface Member {
  id: number;
  name: string;
  role: string | null;
  state: string;
  commit_lsn: number | null;
  lag_records: number | null;
  lag_ms: number | null;
  connected_to: string[] | null;
  sync_p99_ms: number | null;
  data_bytes: number | null;
  disk_free_bytes: number | null;
  version: string | null;
  install: {percent: number} | null;
  certificates_expiry_s: number | null;
  alarms: string[];
  error: string | null;
}

export interface Gateway {
  member: string;
  url: string;
  state: string;
  standalone: boolean;
  alarms: string[];
  error: string | null;
  kafka?: {coordinator: boolean, listeners: {name: string, address: string}[]};
}

/** The fields that a status shares with a sample of the gateway's history. */
export interface Progress {
  leader: string | null;
  term: number | null;
  commit_lsn: number | null;
  members: Pick<Member, "name" | "lag_records">[];
}

export interface Status extends Progress {
  cluster: string;
  cluster_id: string | null;
  state: string;
  details: string;
  first_lsn: number | null;
  commit_index: number | null;
  records_max: number | null;
  data_bytes: number | null;
  config: {phase: string, voters: string[], next_voters: string[], learners: string[]};
  members: Member[];
  others?: Pick<Member, "id" | "name">[];
  gateways?: Gateway[];
  gateways_stale?: boolean;
}

export interface Finding {
  message: string;
  hint: string;
  blocks?: boolean;
}

export interface MemberEvent {
  time_ms: number;
  member: string;
  event: string;
  fields: Record<string, string>;
}

export interface Failure {
  code: string;
  message: string;
  hint?: string | null;
  first_lsn?: number;
  first_position?: number;
  last_lsn?: number;
  last_position?: number;
}

export interface Header {
  name?: string;
  name_base64?: string;
  value?: string | null;
  value_base64?: string;
}

export interface LogRecord {
  lsn: number;
  timestamp_ms: number;
  topic?: string | null;
  position?: number;
  key?: string;
  key_base64?: string;
  key_size?: number;
  tombstone?: boolean;
  headers?: Header[];
  headers_omitted?: boolean;
  size?: number;
  data?: string;
  data_base64?: string;
}

export interface Policy {
  age_ms: number | null;
  bytes: number | null;
  compact: boolean;
  follows_default: boolean;
  source: string;
}

export interface Topic {
  name: string;
  id: number;
  first_position?: number;
  next_position: number;
  rule: {pattern: string} | null;
  policy: Policy | null;
  has_gaps: boolean;
  has_partitions?: boolean;
  bytes: number;
  last_write_ms: number | null;
}

export interface TopicList {
  topics: Topic[];
  more: boolean;
  total: number;
}

export interface Cursor {
  name: string;
  topic?: string;
  position?: number;
  lsn: number | null;
  hold: boolean;
  hold_expired: boolean;
  lag_records: number;
  lag_seconds: number | null;
  trimmed: boolean;
}

export interface Group {
  name: string;
  name_base64?: string;
  state: string;
  members: number;
  lag_records: number;
}

/** The default retention policy, together with the rules. */
export interface Retention {
  bytes: number | null;
  age_ms: number | null;
  records: number | null;
  data_bytes: number;
  rules: {topics: number}[];
  settings_topics?: number;
  expiry_paused?: boolean;
}
