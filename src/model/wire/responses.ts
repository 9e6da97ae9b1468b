/**
 * The shapes of the responses that an engine reads from other nodes. An engine can only make the calls that are listed here.
 *
 * Each shape covers the fields that the receiving engine reads. Other fields, such as payloads, are forwarded to the client
 * unchanged. A field must be optional if any supported version omits it. test/model/wire/responses.test.ts checks the
 * shapes against responses recorded from each supported release.
 */

import { type FreezeState, isFreezeState } from '../task/controls/freeze.ts'
import { areQueueControls, type QueueControl } from '../task/controls/queue-controls.ts'
import { isProcessIncident } from '../task/monitoring/process-incident.ts'
import { DISOWNMENTS } from '../task/steps/relatives.ts'
import { TIMED_OUT_VERDICTS } from '../task/steps/timed-out.ts'
import { isAuditPosition, isStoredAuditEntry } from './audit.ts'
import {
  anything,
  boolean,
  integer,
  list,
  matching,
  nullable,
  number,
  object,
  oneOf,
  optional,
  pair,
  string,
} from './shapes.ts'

const ANY_OBJECT = object({})
const STRINGS = list(string)
const CURSOR = nullable(string)
const TIME_OR_NULL = nullable(number)
const FAMILY_STATE = oneOf('open', 'ended', 'absent', 'unsure')
const ATTEMPT_STATE = oneOf('pending', 'running', 'cancelled', 'over')

const RUN = object({
  id: string,
  task: string,
  state: string,
  scheduledAt: number,
  startedAt: TIME_OR_NULL,
  endedAt: TIME_OR_NULL,
})
const LISTED_TASK = object({ id: string })
const TASK = object({
  id: string,
  name: string,
  state: string,
  schedule: object({ kind: string }),
  policy: ANY_OBJECT,
  nextAt: TIME_OR_NULL,
  lastAt: TIME_OR_NULL,
  open: list(RUN),
  waitsFor: optional(STRINGS),
  lastRun: optional(object({ state: string, endedAt: number })),
})
const ATTEMPT = object({
  attempt: number,
  node: string,
  worker: string,
  startedAt: TIME_OR_NULL,
  endedAt: TIME_OR_NULL,
  end: string,
  latenessMs: TIME_OR_NULL,
})
const RUN_COUNT = object({
  hour: integer,
  name: string,
  completed: integer,
  failed: integer,
  cancelled: integer,
  missed: integer,
  skipped: integer,
  unknown: integer,
})
/** The entries are in the storage format, which decodeHistoryPage() validates. */
const COPIED_RUNS = object({
  runs: list(list(anything)),
  starts: ANY_OBJECT,
  counts: list(list(anything)),
  successes: optional(list(anything)),
  counted: optional(
    object({ processes: list(string), ranges: list(pair(integer, list(pair(string, integer)))) }),
  ),
  after: CURSOR,
})

const MESH_STATUS = object({
  id: nullable(string),
  view: string,
  ranges: object({
    owned: number,
    unsure: number,
    belowReplicas: number,
    belowQuorum: number,
    copying: number,
    mismatched: optional(number),
  }),
  indirectLinks: optional(
    list(object({ from: string, to: string, via: nullable(string), dialError: nullable(string) })),
  ),
  strict: optional(nullable(object({ missed: STRINGS }))),
  refusals: list(object({ code: string, line: string })),
})
const STATUS = object({
  name: optional(string),
  instance: optional(string),
  store: string,
  version: optional(string),
  startedAt: number,
  runs: object({ queued: number, running: number }),
  workers: optional(list(object({ name: string, handlers: STRINGS, running: integer }))),
  processes: optional(list(object({ label: string, handlers: STRINGS }))),
  withoutWorker: list(object({ name: string, waiting: number })),
  hanging: optional(
    list(object({ task: string, name: string, count: number, startedAt: number, behind: number })),
  ),
  held: optional(list(object({ name: string, count: number, since: number }))),
  incidents: optional(list(matching('a process incident', isProcessIncident))),
  limits: optional(list(object({ name: string, per: optional(string), running: number, waiting: number }))),
  mesh: nullable(MESH_STATUS),
})

const VOTERS = object({
  generation: number,
  index: number,
  voters: STRINGS,
  term: optional(number),
  proposed: optional(object({ index: number, term: number, voters: STRINGS })),
})
const QUEUE_CONTROLS = matching<readonly QueueControl[]>('a list of queue controls', areQueueControls)
const QUEUE_FIELDS = {
  queue: string,
  tenant: string,
  sequence: optional(object({ key: string, width: number })),
}

export const RESPONSES = {
  // Calls to the owner of a task
  task: object({ task: nullable(TASK), runPayload: optional(nullable(string)) }),
  'retry-plan': object({ run: string, kept: STRINGS, again: STRINGS }),
  runs: object({ runs: list(RUN) }),
  forecast: object({
    forecast: object({
      state: string,
      scheduledAt: TIME_OR_NULL,
      position: nullable(number),
      startsAt: TIME_OR_NULL,
      endsAt: TIME_OR_NULL,
      doneBy: TIME_OR_NULL,
      blockedBy: nullable(object({ code: string, text: string })),
    }),
  }),
  owned: object({ owned: boolean }),
  end: object({ run: nullable(RUN) }),
  news: object({ news: nullable(string) }),
  attempt: object({ state: ATTEMPT_STATE, news: nullable(string) }),
  'step-report': object({ isDone: boolean }),
  'timed-out-step': object({ verdict: oneOf(...TIMED_OUT_VERDICTS) }),
  'parent-state': object({ state: FAMILY_STATE }),
  'parent-role': object({
    disownment: nullable(object({ why: oneOf(...DISOWNMENTS), run: string })),
    isLatest: boolean,
    isCovered: boolean,
  }),
  'child-state': object({ state: FAMILY_STATE }),
  outbox: object({ ids: STRINGS }),
  setting: object({ setting: nullable(string) }),
  cancel: object({ id: string, copies: number, cancelled: boolean, firm: boolean }),
  'change-setting': object({ version: nullable(string) }),

  // Listings and run history
  tasks: object({ tasks: list(LISTED_TASK), after: CURSOR, ranges: optional(string) }),
  history: object({ runs: list(RUN), after: CURSOR }),
  'search-tasks': object({
    tasks: list(LISTED_TASK),
    positions: optional(list(number)),
    cursor: CURSOR,
    scanned: number,
    progress: number,
  }),
  'search-runs': object({
    runs: list(RUN),
    cursor: CURSOR,
    scanned: number,
    sampled: STRINGS,
    omitted: STRINGS,
  }),
  'scan-tasks': object({
    count: integer,
    recurring: integer,
    targets: list(list(anything)),
    failures: list(ANY_OBJECT),
    now: object({ hlc: number, at: number }),
    after: CURSOR,
  }),
  'run-counts': object({
    counts: list(RUN_COUNT),
    minutes: optional(list(object({ at: number, finished: integer, failed: integer }))),
  }),
  known: object({ task: nullable(TASK), runs: list(RUN) }),
  noted: object({ attempts: list(ATTEMPT), ownerThen: nullable(string) }),
  'past-runs': COPIED_RUNS,
  'await-replica': object({ mayLag: boolean }),
  'run-notes': ANY_OBJECT,

  // Backups
  'copy-history': COPIED_RUNS,
  'restore-history': ANY_OBJECT,
  'backup-step': object({
    snapshot: optional(
      object({ ranges: list(integer), at: number, inDoubt: STRINGS, isUnsure: optional(boolean) }),
    ),
  }),
  'backup-read': object({
    tasks: list(object({ view: LISTED_TASK })),
    notices: list(object({ to: string })),
    completions: list(object({ to: string })),
    lastRuns: list(list(anything)),
    after: CURSOR,
  }),

  // Audit log
  'audit-read': object({
    entries: list(matching('an audit entry', isStoredAuditEntry)),
    truncatedAt: number,
  }),
  'audit-offer': object({ missing: list(matching('an audit position', isAuditPosition)) }),
  'audit-copy': ANY_OBJECT,

  // The state of a node
  status: object({ status: STATUS }),
  clock: object({
    now: number,
    isConfirmed: optional(boolean),
    group: optional(nullable(VOTERS)),
    capabilities: optional(STRINGS),
    name: optional(string),
    freeze: optional(
      matching<FreezeState | 'unheard'>(
        'a freeze state',
        value => value === 'unheard' || isFreezeState(value),
      ),
    ),
    queueControls: optional(QUEUE_CONTROLS),
    hasCalendars: optional(boolean),
  }),
  'queue-controls': object({ isStored: boolean, later: QUEUE_CONTROLS }),
  'abandon-commits': object({ abandoned: number, isWaiting: boolean }),
  'freeze-state': object({
    state: optional(matching<FreezeState>('a freeze state', isFreezeState)),
    isKept: boolean,
    isFrozen: boolean,
    nodes: STRINGS,
    atWorkers: number,
    handedOut: number,
    runs: STRINGS,
  }),
  'keep-requests': object({}),
  'confirmed-ranges': object({ count: nullable(integer) }),
  quarantine: object({ hasConflict: boolean }),
  'queue-counts': object({
    queues: list(
      object({
        name: string,
        scheduled: integer,
        queued: integer,
        running: integer,
        retrying: integer,
        sleeping: integer,
        paused: integer,
        dead: integer,
        extraRuns: optional(integer),
        oldestQueuedMs: nullable(number),
        inPerSecond: number,
        outPerSecond: number,
      }),
    ),
    isLoading: boolean,
  }),
  'queue-load': object({
    node: string,
    lanes: list(object({ ...QUEUE_FIELDS, priority: number, count: integer })),
    running: list(object({ ...QUEUE_FIELDS, node: string, elapsedMs: number })),
    windows: list(pair(string, number)),
    durations: list(pair(string, list(number))),
    rates: list(
      object({
        name: string,
        tenant: optional(string),
        starts: list(pair(number, number)),
        meanCost: number,
      }),
    ),
    isPartial: boolean,
  }),
  permits: object({ rivals: optional(list(pair(integer, number))), isUnstored: optional(boolean) }),
}

export type PeerMethod = keyof typeof RESPONSES
