/**
 * JSON Schemas of the types in model/task/views.ts, for the OpenAPI document. The types are not derived from the
 * schemas, because users read their comments in an editor. `satisfies Fields` ensures that no field is missing, and
 * each route checks the field types.
 */

import { type Fields, Type } from '../../lib/json-schema.ts'
import type { FreezeView } from '../../model/task/controls/freeze.ts'
import type { QueuePause } from '../../model/task/controls/queue-controls.ts'
import type { HostResult } from '../../model/task/hosts/host-report.ts'
import type { HangingRun } from '../../model/task/monitoring/hanging.ts'
import type { ProcessIncident } from '../../model/task/monitoring/process-incident.ts'
import type { RunForecast } from '../../model/task/monitoring/run-forecast.ts'
import { STORED_META } from '../../model/task/options/schema.ts'
import type { HandlerDefaults } from '../../model/task/policy/handler-defaults.ts'
import { ORIGINS } from '../../model/task/policy/policy-text.ts'
import { RUN_ENDS, RUN_STATES, TASK_STATES } from '../../model/task/states.ts'
import type * as views from '../../model/task/views.ts'
import { VERDICTS } from '../../model/task/views.ts'
import { HANDLER_NAME_SCHEMA, MEMBER_STATE_SCHEMA, orNull, timestampSchema } from './shared.ts'

const NODE_NAME = Type.Optional(Type.String("the node's display name, by default its host or dyno name"))

const STEP = Type.Object(
  {
    name: Type.String(),
    kind: Type.String(),
    state: Type.Enum(['waiting', 'completed', 'failed', 'cancelled']),
  },
  { additionalProperties: true },
)

const REPLAY_MISMATCH_SCHEMA = Type.Object(
  {
    why: Type.Enum(['step', 'tasks', 'end', 'version', 'pieces']),
    at: Type.String('the name of the step at which the run is blocked'),
    left: Type.Array(Type.String(), 'the first few recorded steps that the handler did not call'),
    count: Type.Integer('number of recorded steps that the handler did not call'),
    version: Type.Optional(Type.Integer('the handler version that started the run')),
    since: timestampSchema('when the run became blocked'),
    text: Type.String('a human-readable description of how the handler differs from the recorded steps'),
  } satisfies Fields<views.HoldView>,
  'present while the run is blocked because its recorded steps do not match the handler',
)

const BLOCKED_RUNS = Type.Object({
  name: HANDLER_NAME_SCHEMA,
  count: Type.Integer(),
  task: Type.String(),
  run: Type.String('the run that has been blocked longest'),
  text: Type.String('a human-readable description of how the handler differs from the recorded steps'),
  since: timestampSchema('when that run became blocked'),
} satisfies Fields<views.HeldRuns>)

const HOST_RESULT = Type.Object({
  host: Type.String('the name of the host'),
  state: Type.Enum(['completed', 'failed', 'absent']),
  task: Type.Optional(Type.String("the id of the host's child task")),
  result: Type.Optional(Type.Unknown()),
  error: Type.Optional(Type.String('the first 200 characters of the error message')),
  absentSince: Type.Optional(timestampSchema('the first run that the host has missed')),
} satisfies Fields<HostResult>)

export const RUN = Type.Object({
  id: Type.String('the run id, which is the idempotency key'),
  task: Type.String(),
  name: HANDLER_NAME_SCHEMA,
  state: Type.Enum(RUN_STATES),
  scheduledAt: timestampSchema('scheduled time'),
  manual: Type.Boolean('true if the run was triggered manually'),
  backfillOf: Type.Optional(Type.String('the id of the recurring task that this run backfills')),
  meta: STORED_META,
  attempt: Type.Integer('attempts started so far'),
  startedAt: orNull(timestampSchema('start of the latest attempt')),
  endedAt: orNull(timestampSchema('end time')),
  retryAt: orNull(timestampSchema('start of the next attempt')),
  result: Type.Optional(Type.Unknown()),
  error: Type.Optional(
    Type.Object({
      name: Type.String(),
      message: Type.String(),
      code: Type.Optional(Type.String()),
      numericCode: Type.Optional(Type.Number('the code, if it is a number')),
      status: Type.Optional(Type.Number('the status of the error or of its HTTP response')),
      causes: Type.Optional(
        Type.Array(
          Type.Object({
            name: Type.String(),
            message: Type.String(),
            code: Type.Optional(Type.String()),
            status: Type.Optional(Type.Number()),
          }),
        ),
      ),
      stack: Type.Optional(Type.String()),
      stdout: Type.Optional(Type.String('standard output of the failed command')),
      stderr: Type.Optional(Type.String('standard error of the failed command')),
      hosts: Type.Optional(Type.Array(HOST_RESULT, 'the outcome per host, if the task has the `on` option')),
      label: Type.Optional(Type.String('the label that selected the hosts')),
      omittedHosts: Type.Optional(Type.Integer('the number of hosts that did not fit into the list')),
    }),
  ),
  progress: Type.Optional(Type.Unknown()),
  fractionDone: Type.Optional(Type.Number('the finished share of the work, from 0 to 1')),
  estimatedEndAt: Type.Optional(timestampSchema('when the run will finish at its recent rate of progress')),
  node: Type.Optional(Type.String('the node that executed the run, if known')),
  worker: Type.Optional(Type.String('the process that executed the run')),
  latenessMs: Type.Optional(Type.Number('delay between the scheduled time and the start, ms')),
  wakeAt: Type.Optional(orNull(timestampSchema('when the waiting run resumes automatically'))),
  held: Type.Optional(REPLAY_MISMATCH_SCHEMA),
  rollbackTask: Type.Optional(Type.String('the task that continues the rollback of the failed workflow')),
  steps: Type.Optional(Type.Array(STEP, "the workflow's finished and pending steps")),
  children: Type.Optional(
    Type.Array(
      Type.Object({
        step: Type.String('the name of the step that started the children'),
        idPrefix: Type.String("a child's id is this prefix followed by a number from 1 to `count`"),
        count: Type.Integer(),
      }),
      'the child tasks that the workflow has started',
    ),
  ),
} satisfies Fields<views.RunView>)

const POLICY = Type.Object(
  {
    guarantee: Type.String(),
    precision: Type.String(),
    priority: Type.Number(),
    tags: Type.Array(Type.String()),
    label: Type.Optional(Type.String('only workers with this label run the task')),
    on: Type.Optional(
      Type.Enum(['all', 'broadcast'], 'set if each run executes on every host or in every process'),
    ),
    inOrder: Type.Optional(
      Type.Boolean('true if the task waits for earlier tasks with the same handler and tenant (FIFO)'),
    ),
    doneBy: Type.Optional(Type.String('the time of day by which each run should finish')),
    startWithinMs: Type.Optional(Type.Number('maximum start delay before a run counts as missed, ms')),
  },
  { additionalProperties: true },
)

const LAST_RUN = {
  state: Type.Enum(RUN_ENDS),
  endedAt: timestampSchema('end time'),
  failures: Type.Integer('failed runs since the last success, capped at 20'),
  errorMessage: Type.Optional(
    Type.String('the first 300 characters of the error message, if the run failed'),
  ),
} satisfies Fields<views.LastRun>

export const TASK = Type.Object({
  id: Type.String(),
  name: HANDLER_NAME_SCHEMA,
  state: Type.Enum(TASK_STATES),
  schedule: Type.Object({ kind: Type.Enum(['at', 'every', 'cron']) }, { additionalProperties: true }),
  policy: POLICY,
  handlerDefaults: Type.Optional(
    Type.Any<HandlerDefaults>(
      "the handler's `retry` and `timeoutMs`, where they replace those in `policy` (omitted in lists)",
    ),
  ),
  tenant: Type.Optional(Type.String('the tenant that the task belongs to')),
  meta: STORED_META,
  payload: Type.Optional(Type.Unknown()),
  key: Type.Optional(Type.String('the idempotency key')),
  keyTtlMs: Type.Optional(
    Type.Integer('how long the idempotency key prevents duplicates after the task finishes, ms'),
  ),
  createdAt: timestampSchema('creation time'),
  nextAt: orNull(timestampSchema('the next occurrence')),
  lastAt: orNull(timestampSchema('the latest occurrence that has become due')),
  occurrences: Type.Integer('scheduled occurrences so far'),
  open: Type.Array(RUN, 'runs that have not ended, oldest first'),
  waitsFor: Type.Optional(
    Type.Array(
      Type.String(),
      'the `when` dependencies that have not completed since the last run (omitted in lists)',
    ),
  ),
  fifoPosition: Type.Optional(
    Type.Array(
      Type.Number(),
      'for an `inOrder` task, a hash of its queue and two numbers by which that queue is sorted (omitted in lists)',
    ),
  ),
  isUntold: Type.Optional(
    Type.Boolean(
      'true if some dependencies (`when`) are not yet set up to notify this task when they complete',
    ),
  ),
  origin: Type.Optional(Type.Enum(ORIGINS, 'how the recurring task was created, if not by application code')),
  errorMessage: Type.Optional(Type.String('the first 300 characters of the error message of a dead task')),
  lastRun: Type.Optional(Type.Object(LAST_RUN, 'the latest finished run of a recurring task')),
  lastSuccess: Type.Optional(
    Type.Object(
      { startedAt: timestampSchema('start time'), endedAt: timestampSchema('end time') },
      'the latest successful run of a recurring task, retained as long as the task exists',
    ),
  ),
  pieces: Type.Optional(
    Type.Array(Type.String(), 'ids of the internal tasks that store large step results (with whole=true)'),
  ),
  record: Type.Optional(Type.String("the task's complete stored state (with whole=true)")),
} satisfies Fields<views.TaskView>)

export const BACKFILL = Type.Object({
  task: Type.String(),
  concurrency: Type.Integer(),
  instants: Type.Array(
    Type.Object({
      at: timestampSchema('time of the occurrence'),
      id: Type.String('the id of the one-off task that runs the occurrence'),
      state: Type.Enum(
        ['new', ...TASK_STATES],
        '"new" if this request created the task, otherwise the state of the existing task',
      ),
    }),
    'the occurrences, oldest first',
  ),
  leftOut: Type.Optional(
    Type.Array(
      Type.Object({
        at: timestampSchema('an occurrence excluded by a calendar or a skip'),
        why: Type.String(),
      }),
    ),
  ),
} satisfies Fields<views.BackfillView>)

const count = Type.Integer({ minimum: 0 })

export const RUN_COUNT = Type.Object({
  hour: timestampSchema('beginning of the hour'),
  name: HANDLER_NAME_SCHEMA,
  completed: count,
  failed: count,
  cancelled: count,
  missed: count,
  skipped: count,
  unknown: count,
} satisfies Fields<views.RunCount>)

const ATTEMPT = Type.Object({
  attempt: Type.Integer(),
  node: Type.String(),
  worker: Type.String(),
  startedAt: orNull(timestampSchema('start time')),
  endedAt: orNull(timestampSchema('end time')),
  end: Type.String(),
  latenessMs: orNull(Type.Number()),
  error: Type.Optional(Type.String()),
} satisfies Fields<views.AttemptView>)

const REASON = Type.Object({
  code: Type.String('a stable reason code'),
  text: Type.String('a human-readable reason'),
})

export const EXPLANATION = Type.Object({
  task: Type.String(),
  name: HANDLER_NAME_SCHEMA,
  at: orNull(timestampSchema('the scheduled time that this explanation is about')),
  verdict: Type.Enum(VERDICTS),
  reasons: Type.Array(REASON),
  run: orNull(RUN),
  attempts: Type.Array(ATTEMPT),
  nextAt: orNull(timestampSchema("the task's next occurrence")),
  owner: Type.String('the node responsible for scheduling the task'),
  ownerThen: orNull(
    Type.String('the node that was responsible for the task at that time, or null if unknown'),
  ),
} satisfies Fields<views.Explanation>)

export const FORECAST = Type.Object({
  task: Type.String(),
  state: Type.Enum(['scheduled', 'waiting', 'running', 'none']),
  scheduledAt: orNull(timestampSchema('the scheduled time of the run')),
  position: orNull(Type.Integer("the run's place among its handler's queued runs, starting at 1")),
  startsAt: orNull(timestampSchema('the estimated start')),
  endsAt: orNull(timestampSchema('the estimated end')),
  blockedBy: orNull(REASON),
  doneBy: orNull(timestampSchema("the run's deadline")),
  isPartial: Type.Boolean('true if some queued runs could not be counted'),
} satisfies Fields<RunForecast>)

// --- A mesh and its members.

const RING_NODE = Type.Object({
  node: Type.String(),
  stores: Type.Array(Type.Object({ store: Type.String(), state: MEMBER_STATE_SCHEMA })),
  name: NODE_NAME,
  weight: Type.Integer(),
  owned: Type.Integer('number of hash ranges (groups of tasks) that the node schedules'),
  kept: Type.Integer('number of hash ranges (groups of tasks) that the node stores a copy of'),
  share: Type.Number('fraction of all hash ranges (groups of tasks) that the node schedules, from 0 to 1'),
} satisfies Fields<views.RingView['nodes'][number]>)

const RANGE_REPLICA_SCHEMA = Type.Object({
  store: Type.String(),
  node: Type.String(),
  state: MEMBER_STATE_SCHEMA,
  acts: Type.Boolean(),
  ready: orNull(Type.Boolean('true if the replica has caught up')),
} satisfies Fields<views.RangeView['list'][number]>)

export const RING = Type.Object({
  view: Type.String(
    'an id for the current member list, which is the same on all nodes that see the same members',
  ),
  ranges: Type.Integer(),
  replicas: Type.Integer(),
  nodes: Type.Array(RING_NODE),
  owners: Type.Array(
    orNull(Type.Integer()),
    'for each hash range (group of tasks), the index in `nodes` of the node that schedules it, or null if none does',
  ),
  unowned: Type.Integer('number of hash ranges (groups of tasks) that no node is scheduling'),
  range: orNull(
    Type.Object({ id: Type.String(), range: Type.Integer(), list: Type.Array(RANGE_REPLICA_SCHEMA) }),
  ),
} satisfies Fields<views.RingView>)

export const DRAIN_PROGRESS_SCHEMA = Type.Object({
  step: Type.Enum(['ranges', 'runs', 'copies', 'leaving', 'left']),
  acting: Type.Integer('number of hash ranges (groups of tasks) that the node still schedules'),
  running: Type.Integer('number of attempts still running on the node'),
  holding: Type.Integer('number of hash ranges (groups of tasks) that the node still stores'),
} satisfies Fields<views.DrainView>)

const MEMBER_REPORT = {
  version: Type.Optional(Type.String('the Carillon version')),
  startedAt: timestampSchema('when the node started'),
  queued: Type.Integer(),
  running: Type.Integer(),
  copying: Type.Integer('number of hash ranges (groups of tasks) being copied to or from the node'),
  isStandIn: Type.Optional(Type.Boolean('true if another process has taken over for this failed node')),
} satisfies Fields<views.StoreTold>

const INSTANCE_FIELDS = {
  role: Type.Optional(Type.Enum(['scheduler', 'standby'], 'the role on a shared database')),
  instance: Type.Optional(Type.String('on a shared database, the id of the process in either role')),
}

const MEMBER_STATUS_SCHEMA = Type.Object({
  ...INSTANCE_FIELDS,
  store: Type.String(),
  node: Type.String(),
  boot: Type.Integer(),
  state: MEMBER_STATE_SCHEMA,
  suspect: Type.Boolean(),
  name: NODE_NAME,
  zone: Type.String(),
  weight: Type.Integer(),
  addresses: Type.Array(Type.String()),
  skewMs: orNull(Type.Integer("how far the member's clock is ahead of the responding node's clock, ms")),
  told: Type.Optional(
    Type.Object(MEMBER_REPORT, 'the status reported by the member, omitted if the member did not respond'),
  ),
} satisfies Fields<views.MeshView['stores'][number]>)

const RAFT_GROUP_SCHEMA = Type.Object(
  { voters: Type.Array(Type.String()), leader: orNull(Type.String()), missed: Type.Array(Type.String()) },
  'the Raft group that coordinates at-most-once and exactly-once tasks',
)

const MESH = Type.Object({
  ready: Type.Optional(Type.Boolean('true if the mesh accepts tasks through this node')),
  missing: Type.Optional(orNull(Type.String('the reason why the mesh is not ready'))),
  id: orNull(Type.String()),
  admitted: Type.Boolean(),
  view: Type.String(
    'an id for the current member list, which is the same on all nodes that see the same members',
  ),
  quorum: orNull(Type.Integer()),
  ranges: Type.Object({
    owned: Type.Integer(),
    unsure: Type.Integer(),
    kept: Type.Integer(),
    of: Type.Integer(),
    belowReplicas: Type.Integer('number of under-replicated ranges'),
    belowQuorum: Type.Integer(
      'number of hash ranges (groups of tasks) with too few live replicas to accept writes',
    ),
    copying: Type.Integer('number of hash ranges (groups of tasks) being copied to or from the node'),
    mismatched: Type.Optional(
      Type.Integer(
        'number of hash ranges that a node keeps, because their new replicas have different contents',
      ),
    ),
  } satisfies Fields<views.MeshView['ranges']>),
  stores: Type.Array(MEMBER_STATUS_SCHEMA),
  indirectLinks: Type.Optional(
    Type.Array(
      Type.Object(
        {
          from: Type.String('the node that reports the link'),
          to: Type.String('a running node to which it has no direct connection'),
          via: orNull(Type.String('the node that relays the traffic, or null if the link is missing')),
          dialError: orNull(Type.String('why the last dial failed')),
        },
        'a relayed or missing link between two nodes',
      ),
    ),
  ),
  strict: Type.Optional(orNull(RAFT_GROUP_SCHEMA)),
  isKeptOnce: Type.Optional(Type.Boolean('true if all members share one database')),
  draining: orNull(DRAIN_PROGRESS_SCHEMA),
  refusals: Type.Array(Type.Object({ code: Type.String(), line: Type.String() })),
} satisfies Fields<views.MeshView>)

// --- The status of a node.

const WORKER_SCHEMA = Type.Object({
  name: Type.String(),
  handlers: Type.Array(Type.String()),
  running: Type.Integer('the number of attempts that the worker holds'),
} satisfies Fields<views.WorkerView>)

const WORKER_PROCESS_SCHEMA = Type.Object({
  label: Type.String('a label that routes tasks to this process only'),
  handlers: Type.Array(Type.String()),
} satisfies Fields<views.ProcessView>)

const STALLED_RUN_SCHEMA = Type.Object({
  run: Type.String('the stalled run that has been running longest'),
  task: Type.String(),
  name: HANDLER_NAME_SCHEMA,
  label: Type.String("the task's display name"),
  recurring: Type.Boolean(),
  count: Type.Integer('number of stalled runs of the task or handler'),
  startedAt: timestampSchema('start time'),
  usualMs: Type.Optional(Type.Number('the typical duration of these runs, ms')),
  succeededAt: Type.Optional(timestampSchema("the task's last success")),
  behind: Type.Integer('number of occurrences that became due while the run was stalled'),
  node: Type.Optional(Type.String()),
  worker: Type.Optional(Type.String()),
} satisfies Fields<HangingRun>)

const HANDLER_LIMIT_SCHEMA = Type.Object({
  name: HANDLER_NAME_SCHEMA,
  handlers: Type.Optional(Type.Array(Type.String(), 'the handlers that share a named limit')),
  changedUntil: Type.Optional(orNull(timestampSchema('expiry of a rate that was set at run time'))),
  concurrencyChangedUntil: Type.Optional(
    orNull(timestampSchema('expiry of a concurrency that was set at run time')),
  ),
  tenant: Type.Optional(Type.String('the tenant whose concurrency was set at run time')),
  undeclared: Type.Optional(Type.Boolean('true if no running process declares the limit')),
  paused: Type.Optional(Type.String('the reason why the limit is paused')),
  circuitOpen: Type.Optional(Type.Boolean("whether the handler's circuit breaker is open")),
  per: Type.Optional(Type.Enum(['tenant'])),
  concurrency: Type.Optional(Type.Integer()),
  rate: Type.Optional(Type.String()),
  waitingMax: Type.Optional(Type.Integer('maximum number of due runs that can wait on each node')),
  running: Type.Integer('number of runs in flight under this limit'),
  waiting: Type.Integer('number of runs waiting because of this limit'),
} satisfies Fields<views.LimitView>)

export const QUEUE_PAUSE = Type.Object({
  name: HANDLER_NAME_SCHEMA,
  tenant: orNull(Type.String('the tenant, or null for the whole handler')),
  since: timestampSchema('when the pause began'),
  until: orNull(timestampSchema('when the pause expires')),
} satisfies Fields<QueuePause>)

export const FREEZE = Type.Object({
  since: timestampSchema('when the freeze started'),
  until: timestampSchema('when the freeze expires'),
  why: Type.Optional(Type.String()),
} satisfies Fields<FreezeView>)

const DATA_LOSS_PERIOD = Type.Object(
  { from: Type.Number(), until: Type.Number() },
  'the period, in epoch ms, for which the storage backend lost data (detected when the node started)',
)

const COUNTS = {
  tasks: Type.Object({ inMemory: Type.Integer(), armed: Type.Integer(), dead: Type.Integer() }),
  runs: Type.Object({ queued: Type.Integer(), running: Type.Integer() }),
  counters: Type.Object({
    created: Type.Integer(),
    completed: Type.Integer(),
    failed: Type.Integer(),
    retried: Type.Integer(),
    missed: Type.Integer(),
    commits: Type.Integer(),
    late: Type.Optional(Type.Integer('runs that began more than a minute late')),
    missedMs: Type.Optional(Type.Number('the longest time by which a missed run was overdue, ms')),
  } satisfies Fields<views.StatusView['counters']>),
}

export const STATUS = Type.Object({
  version: MEMBER_REPORT.version,
  store: Type.String(),
  boot: Type.Integer(),
  startedAt: timestampSchema('when the node started'),
  upSince: Type.Optional(timestampSchema('since when at least one node has been running continuously')),
  now: timestampSchema("the node's current time"),
  durable: Type.Boolean('false if tasks are stored in memory only'),
  ...INSTANCE_FIELDS,
  durability: Type.Enum(['sync', 'interval']),
  name: NODE_NAME,
  ready: Type.Boolean(
    'false while the disk is full, the database is unreachable or the node is shutting down (see also mesh.ready)',
  ),
  takesWork: Type.Boolean('deprecated alias of ready'),
  refusal: Type.Optional(Type.String('the reason why the node rejects new tasks')),
  pausedQueues: Type.Optional(Type.Array(QUEUE_PAUSE, 'the paused handlers and tenants')),
  freeze: Type.Optional(
    Type.Object(
      { ...FREEZE.properties, except: Type.Optional(Type.Array(Type.String(), 'nodes that are not frozen')) },
      'present while the mesh is frozen and starts no runs',
    ),
  ),
  isStandIn: MEMBER_REPORT.isStandIn,
  ...COUNTS,
  schedulerCounts: Type.Optional(
    Type.Object(COUNTS, 'on a standby, whose own counts are zero, the counts of its scheduler'),
  ),
  isReconnecting: Type.Optional(
    Type.Boolean('true shortly after a takeover, while standbys may be missing from the status'),
  ),
  runningHere: Type.Optional(
    Type.Integer("on a shared database, the runs that this instance's handlers are executing"),
  ),
  latenessMs: Type.Object({ p50: Type.Number(), p99: Type.Number(), max: Type.Number() }),
  wakeUps: Type.Integer(),
  handlers: Type.Array(Type.String()),
  workers: Type.Optional(Type.Array(WORKER_SCHEMA, 'the workers of all reachable nodes')),
  processes: Type.Optional(Type.Array(WORKER_PROCESS_SCHEMA, 'the processes that a broadcast reaches')),
  hanging: Type.Optional(
    Type.Array(STALLED_RUN_SCHEMA, 'stalled runs, which are taking much longer than usual'),
  ),
  held: Type.Optional(
    Type.Array(
      BLOCKED_RUNS,
      'workflows blocked because their recorded steps no longer match the code, grouped by handler',
    ),
  ),
  incidents: Type.Optional(
    Type.Array(
      Type.Object({
        kind: Type.Enum(['blocked', 'out-of-memory']),
        worker: Type.String(),
        at: Type.Number('epoch ms'),
        ms: Type.Number('the duration of a block'),
        text: Type.String(),
        handler: Type.Optional(Type.String()),
        runs: Type.Array(Type.String()),
      } satisfies Fields<ProcessIncident>),
      'the latest event loop blocks and out-of-memory crashes, newest first',
    ),
  ),
  withoutWorker: Type.Array(Type.Object({ name: Type.String(), waiting: Type.Integer() })),
  limits: Type.Optional(Type.Array(HANDLER_LIMIT_SCHEMA)),
  lack: Type.Optional(DATA_LOSS_PERIOD),
  journalBytes: Type.Number(),
  freeBytes: orNull(Type.Number()),
  mesh: orNull(MESH),
} satisfies Fields<views.StatusView>)
