// The parts of the API's objects that the pages read. The API omits empty fields.

type Dictionary = Record<string, string>;
type Tone = "good" | "warn" | "bad" | "neutral";
type Severity = "Critical" | "Warning" | "Notice" | "Good";
type Coverage = "Complete" | "Running" | "CutShort" | "LimitedByRights";

/** The state of a cluster, a hosted cluster or an upgrade, as the server has judged it. */
interface Verdict {
  state: string;
  severity: Severity;
  message: string;
  since: string | null;
  nextStep: string;
}

interface ApiObject {
  metadata: {
    name: string;
    namespace?: string;
    uid?: string;
    resourceVersion: string;
    generation?: number;
    creationTimestamp?: string;
    deletionTimestamp?: string;
    labels?: Dictionary;
    annotations?: Dictionary;
  };
}

interface List<T> {
  metadata: { resourceVersion: string; continue?: string; remainingItemCount?: number };
  items: T[];
}

interface Condition {
  type: string;
  status: string;
  reason?: string;
  message?: string;
  lastTransitionTime?: string;
}

interface Reference {
  apiVersion: string;
  kind: string;
  namespace?: string;
  name: string;
}

interface User {
  name: string;
  /** Whether the user may list the bindings of all namespaces. Otherwise `namespaces` has those that they may list. */
  hasAllNamespaces: boolean;
  namespaces: string[];
}

interface Taint {
  key: string;
  value?: string;
  effect: string;
}

interface Cluster extends ApiObject {
  verdict: Verdict;
  spec: { syncMode?: string; provider?: string; region?: string; zone?: string; zones?: string[]; taints?: Taint[] };
  status?: {
    kubernetesVersion?: string;
    lastHeartbeatTime?: string;
    conditions?: Condition[];
    nodeSummary?: { totalNum?: number; readyNum?: number };
    resourceSummary?: { allocatable?: Dictionary; allocated?: Dictionary };
  };
}

interface ClusterTopology extends ApiObject {
  spec: { cells?: { labels?: Dictionary; nodes?: number; ready?: number; allocatable?: Dictionary; requested?: Dictionary }[] };
}

interface ApiEvent extends ApiObject {
  type?: string;
  reason?: string;
  message?: string;
  count?: number;
  lastTimestamp?: string;
}

interface Binding extends ApiObject {
  spec: { resource: Reference; replicas?: number };
}

interface BindingSummary extends Binding {
  summary: { state: string; message?: string; replicas: number; clusters: number; healthy: number; inCluster?: { replicas: number; health: string; isLeaving: boolean } };
}

interface SpreadConstraint {
  topologyKey: string;
  maxSkew?: number;
  planned?: { skew?: number };
  actual?: { skew?: number };
  domains?: { value: string; planned?: number; actual?: number; counted?: boolean }[];
}

interface PlacedCluster {
  name: string;
  replicas?: number;
  running?: number;
  ready?: number;
  health?: string;
  reason?: string;
}

interface Explanation extends ApiObject {
  spec: { policy?: string };
  status: {
    scheduled?: boolean;
    summary?: string;
    clusters?: PlacedCluster[];
    others?: { reason: string; count: number; names?: string[] }[];
    tried?: { name: string; reason?: string }[];
    constraints?: SpreadConstraint[];
  };
}

interface Rollout extends ApiObject {
  spec: { strategyName: string };
  status?: {
    phase?: string;
    revision?: number;
    stage?: string;
    message?: string;
    stages?: { name: string; endTime?: string }[];
    approvals?: { stage: string; user: string }[];
    clusters?: { name: string; stage?: string; revision?: number; state?: string; message?: string }[];
    checks?: CheckStatus[];
  };
}

interface CheckStatus {
  name: string;
  cluster: string;
  revision?: number;
  min?: number;
  max?: number;
  failures?: number;
  message?: string;
  measurements?: { time?: string; value?: string; result?: string }[];
}

interface LabelSelector {
  matchLabels?: Dictionary;
  matchExpressions?: { key: string; operator: string; values?: string[] }[];
}

interface Scale extends ApiObject {
  spec: { replicas?: number };
}

interface Pod extends ApiObject {
  spec: { nodeName?: string; containers: { name: string }[]; initContainers?: { name: string }[] };
  status?: {
    phase?: string;
    conditions?: Condition[];
    containerStatuses?: { restartCount?: number; state?: { waiting?: { reason?: string } } }[];
  };
}

interface Difference {
  path: string;
  desired?: unknown;
  upstream?: unknown;
  synced?: unknown;
  reason?: string;
}

interface ConflictChoice {
  path: string;
  keep: "Desired" | "Upstream";
  desired?: unknown;
  upstream?: unknown;
  time: string;
}

interface Operation {
  request?: unknown;
  outcome?: string;
  started?: string;
  failure?: string;
  retryAfter?: string;
}

type Upstream = { upstreamSpec?: Config & { kubernetesVersion?: string } };
type Config = Record<string, unknown>;

interface HostedCluster extends ApiObject {
  spec: { aksConfig?: Config; eksConfig?: Config; gkeConfig?: Config; conflictPolicy?: string };
  status?: {
    phase?: string;
    conditions?: Condition[];
    effectiveSpec?: Config;
    aksStatus?: Upstream;
    eksStatus?: Upstream;
    gkeStatus?: Upstream;
    managedFields?: string[];
    conflicts?: Difference[];
    drift?: Difference[];
    heldOperations?: { id: string; path: string; risk?: string; effect?: string; reason?: string; confirmed?: boolean }[];
    operation?: Operation;
    failedOperations?: Operation[];
    observedGeneration?: number;
    lastRefreshTime?: string;
    lastResolveRequest?: string;
  };
}

interface Target {
  name: string;
  replicas?: number;
}

interface SimulatedWorkload {
  resource: Reference;
  before?: Target[];
  after?: Target[];
  unplacedReplicas?: number;
  unplacedRequests?: Dictionary;
  reason?: string;
  message?: string;
}

interface Share {
  cluster: string;
  share: number;
}

interface TrafficEffect {
  namespace: string;
  name: string;
  hostname: string;
  before?: Share[];
  after?: Share[];
  message?: string;
}

interface Simulation {
  status?: { survives?: string; shortBy?: string; causes?: string[]; partial?: boolean; workloads?: SimulatedWorkload[]; traffic?: TrafficEffect[]; clusters?: { name: string; lost?: boolean; shortfall?: Dictionary }[] };
}

// The reports below /evenkeel/reports, which omit no field.

interface Summary {
  group: string;
  kind: string;
  namespace: string;
  name: string;
  binding: string;
  policy: string;
  state: string;
  jobPhase?: string;
  message: string;
  since: string | null;
  staleClusters: string[];
}

interface ClusterUpgrade {
  name: string;
  state: string;
  stage?: string;
  message?: string;
  provider?: string;
  version?: string;
  drained?: boolean;
  steps?: string[];
  nextStep?: string;
  blocks?: { id: string; type?: string; message: string; confirmed?: boolean }[];
}

interface FleetUpgrade extends ApiObject {
  spec: { kubernetesVersion: string; paused?: boolean; evacuate?: boolean; confirmedBlocks?: string[] };
  status?: { phase?: string; stage?: string; message?: string; conditions?: Condition[]; clusters?: ClusterUpgrade[]; checks?: CheckStatus[]; approvals?: { stage: string; user: string }[] };
}

interface Problem extends Omit<Summary, "policy" | "staleClusters"> {
  severity: Severity;
  nextStep: string;
  affected: Summary[];
  affectedCount: number;
}

interface Undecided extends Summary {
  revision: number;
  stage: string;
  diff: Diff;
}

interface Status {
  problems: Problem[];
  problemCount: number;
  leftBehind: { cluster: string; namespace: string; kind: string; name: string; since: string | null }[];
  leftBehindCount: number;
  states: Record<string, number>;
  readyClusters: number | null;
  clusters: number | null;
  maintenance: Named[];
  coverage: Coverage;
}

interface Named extends Verdict {
  name: string;
}

interface UpgradeReport extends Verdict {
  preflights: Record<string, Coverage>;
}

interface Listing {
  rows: (Summary & { placement: BindingSummary["summary"] | null })[];
  total: number;
  coverage: Coverage;
}

interface PendingChange {
  effect: string;
  cluster: string;
  namespace: string;
  kind: string;
  name: string;
  detail: string;
}

interface ResumePlan {
  lifted: string[];
  remaining: string[];
  writes: { cluster: string; before: string; after: string | null }[];
  changes: PendingChange[];
  coverage: Coverage;
  version: string;
}

interface Version {
  images: string[];
  revision: number | null;
  generation: number | null;
}

interface ClusterReport extends Version {
  name: string;
  health: string;
  jobPhase?: string;
  sent: Version | null;
  seenBefore: string | null;
  isUnreported: boolean;
  hasManifest: boolean;
  ready: number | null;
  wanted: number | null;
  outdated: number;
  overrides: string[];
  message: string;
}

interface WorkloadReport extends Summary {
  replicas: number;
  isReadable: boolean;
  stages: string[];
  nextStep: string;
  revision: number | null;
  waitingStage: string | null;
  runningStage: string | null;
  clusters: ClusterReport[];
  traffic?: TrafficReport[];
  autoscalers?: AutoscalerReport[];
}

interface TrafficReport {
  name: string;
  hostname: string;
  targets: { cluster: string; addresses?: string[]; share: number; state: string; reason: string; message?: string }[];
  message: string;
  isProblem: boolean;
}

interface AutoscalerReport {
  name: string;
  minReplicas: number;
  maxReplicas: number;
  metrics: string[];
  lastDecision: string;
  lastScaleTime: string | null;
  problems: string[];
}

type Used = WorkloadReport & { usedBy: string[] };

interface Application {
  templates: Used[];
  coverage: Coverage;
  omitted: number;
}

interface ObjectChange {
  kind: string;
  name: string;
  changedBy: string;
  note: string;
  fields: { path: string; before: string | null; after: string | null; lines?: string[] }[];
}

interface Diff {
  revision: number;
  isStaged: boolean;
  groups: { clusters: string[]; from: number; objects: ObjectChange[] }[];
}

interface HistoryEntry {
  time: string;
  cause: string;
  change: string;
  message?: string;
}

interface LiveDiff {
  groups: { clusters: string[]; note: string; isInSync: boolean; fields: ObjectChange["fields"]; additions: [string, ObjectChange["fields"]][] }[];
  omitted: number;
}

interface DrainPlan {
  rows: { object: string; replicas: string[]; claims: string[]; plan: string; holdsData: boolean; blocks: boolean }[];
  coverage: Coverage;
  version: string;
  traffic: TrafficEffect[];
  notes: string[];
}

interface Template {
  apiVersion: string;
  resource: string;
  generation: number | null;
  replicas: number | null;
  uid: string;
  podSelector: LabelSelector | null;
  refusal: string | null;
  warning: string | null;
  keepsPods: boolean;
  revisions: PodTemplateRevision[];
}

interface PodTemplateRevision {
  number: number;
  time: string | null;
  images: string[];
  passed: boolean | null;
  changes: ObjectChange["fields"];
  template: unknown;
}
