// The responses of the routes, as engine/ops/openapi.json describes them.

type Child = Node | string | number | false | null | undefined | Child[];
type Fields = Record<string, string>;
type Column<Row> = [
  title: string,
  cell: (row: Row) => Child,
  kind?: "number" | "text",
  key?: (row: Row) => Child,
];
type ListingPath = {
  [Path in keyof Responses]: Responses[Path] extends Listing<unknown> ? Path : never;
}[keyof Responses];
type Pair = [topic: string, partition: number];
type Listing<Row> = { rows: Row[]; total: number; warnings: string[]; isPage?: boolean };
type Session = {
  user: string | null;
  node: number;
  may_change: boolean;
  restriction: string;
  needs_token: boolean;
  cluster: string;
};

type Core = { connections: number; partitions: number; bytes_in_per_s: number; bytes_out_per_s: number };
type ClusterNode = {
  id: number;
  address: string;
  rack: string | null;
  up: boolean;
  mode: string;
  leaders: number;
  replicas: number;
  lagging: number;
  version: string | null;
  uptime_ms: number | null;
  disk_usable_bytes: number | null;
  cores: Core[] | null;
  holders: { party: string; resource: string; amount: number }[] | null;
};
type Election = {
  ago_ms: number;
  former_leader: number | null;
  cause: string;
  partitions: number;
  longest_us: number;
};
type Condition = { name: string; severity: "critical" | "warning" | "notice"; cause: string };
type Cluster = {
  controller: number | null;
  standalone: boolean;
  nodes: ClusterNode[];
  topics: number;
  partitions: number;
  findings: string[];
  conditions: (Condition & { text: string })[];
  under_replicated: number;
  elections: Election[];
  warnings: string[];
};
type Sample = [ms: number, traffic: number[], stages: (number | null)[][]];
type Move = {
  topic: string;
  partition: number;
  from: number[];
  to: number[];
  bytes: number | null;
  copied_bytes: number | null;
};

type Share = {
  log_bytes: number;
  bytes_in: number;
  bytes_out: number;
  tier?: { bucket_bytes: number; known_partitions: number } | null;
};
type Topic = {
  topic: string;
  partitions: number;
  replication_factor: number;
  leaderless: number;
  conditions?: Condition[];
  under_replicated: number;
  nodes: { node: number; leaders: number; replicas: number; share: Share | null }[];
};
type Compaction = {
  compacted_below: number | null;
  dirty_bytes: number;
  percent: number | null;
  blocked: string | null;
};
type Tier = {
  local_start: number;
  uploaded_end: number | null;
  bucket_bytes: number;
  lag_bytes: number;
  problem: string | null;
};
type Partition = {
  partition: number;
  leader: number | null;
  replicas: number[];
  in_sync: number[];
  log: {
    log_start: number;
    high_watermark: number;
    log_bytes: number;
    compaction: Compaction | null;
    tier: Tier | null;
  } | null;
};
type Setting = {
  name: string;
  value: string | null;
  source: string;
  read_only: boolean;
  documentation: string | null;
};

type Offsets = { partition: number; start: number; end: number; at_time?: number | null };
type Excerpt = {
  size: number;
  base64: string;
  decoded: Excerpt;
  schema: string | null;
  error: string | null;
} | null;
type StoredRecord = {
  partition: number;
  offset: number;
  timestamp: number;
  key: Excerpt;
  value: Excerpt;
  headers: Excerpt[][];
  header_count: number;
  transaction: string | null;
};

type Lag = { lag: number | null; lag_ms: number | null };
type GroupSummary = Lag & {
  group: string;
  state: string;
  member_count: number;
  lag_is_partial: boolean;
  lag_history: [ago_ms: number, lag: number | null][];
  protocol_type: string;
  in_flight: number | null;
  redeliveries: number | null;
};
type Group = GroupSummary & {
  coordinator: number;
  settings?: Record<string, string | null> | null;
  members: { member: string; client_id: string; host: string; assigned: Pair[] }[] | null;
  offsets: (Lag & {
    topic: string;
    partition: number;
    offset: number;
    queue: Record<string, number> | null;
  })[];
};
type Transaction = {
  id: string;
  state: string;
  producer_id: number;
  age_ms: number | null;
  started_ms: number | null;
  timeout_ms: number;
  partitions: Pair[];
};
type SlowRequest = {
  timestamp: number;
  node: number;
  core: number;
  topic: string;
  partition: number;
  error: string | null;
  bytes: number;
  total_ns: number;
  unread_ns: number;
  stages: { queue_ns: number; disk_ns: number; replication_ns: number } | null;
  longest_turn: { core: number; took_ns: number; work: string } | null;
  write_bytes_ahead: number;
};
type Quota = { entity: Record<string, string | null>; quota: string; value: number };

type Responses = {
  session: Session;
  cluster: Cluster;
  "cluster/history": {
    now_ms: number;
    interval_ms: number;
    members: number[];
    nodes: [number, Sample[]][];
  };
  "cluster/slow-requests": Listing<SlowRequest>;
  "cluster/moves": Listing<Move>;
  "cluster/topics": Listing<Topic>;
  "cluster/partitions": Listing<Partition>;
  "cluster/settings": Listing<Setting>;
  "cluster/broker-settings": Listing<Setting>;
  "cluster/offsets": Listing<Offsets>;
  "cluster/records": { records: StoredRecord[]; next: number; undecoded: number };
  "cluster/groups": Listing<GroupSummary>;
  "cluster/group": Group;
  "cluster/mirrors": Listing<Mirror>;
  "cluster/mirror": Listing<MirroredPartition> & { account: { label: string; text: string }[] };
  "cluster/copy": { mirror: string | null };
  "cluster/transactions": Listing<Transaction>;
  "cluster/users": Listing<{ user: string; mechanisms: string[] }>;
  "cluster/roles": Listing<Fields>;
  "cluster/acls": Listing<Fields>;
  "cluster/quotas": Listing<Quota>;
};

interface MirrorLag {
  state: string;
  lag_records: number | null;
  lag_ms: number | null;
}

interface Mirror extends MirrorLag {
  faults: number;
  name: string;
  source: string;
  partition_count: number;
  failing_partitions: number;
}

interface MirroredPartition extends MirrorLag {
  topic: string;
  partition: number;
  end: number | null;
  problem: string | null;
}
