/**
 * The mesh-wide events of `node.watch()`, the HTTP API and the CLI, and the batches that carry them.
 *
 * A node creates events only for topics that have subscribers:
 *
 * - `runs`: all run events and scheduled tasks.
 * - `runs/<name>`: the same for one handler.
 * - `events`: rare events, such as missed occurrences, handlers without a worker or a full disk.
 * - `members`: membership changes as the watched node sees them. These are not sent to other nodes.
 *
 * Each node numbers its events per topic, including the events that it drops. A reader can therefore detect every gap,
 * wherever the events were lost. Heartbeats carry the current number, so detection does not depend on later events.
 */

import { CorruptBytes } from '../../lib/bytes.ts'
import type { Meta } from '../task/policy/meta.ts'
import type { RunEnd } from '../task/states.ts'
import type { StepView } from '../task/views.ts'

/** The fields included in every event from `node.watch()`. */
interface EventBase {
  /** The time of the event, in epoch milliseconds. */
  readonly at: number
  /**
   * The id of the node that reported the event. For an event about a task, this is the node that schedules
   * the task. On a standalone node, the id is the storage id that `status()` returns as `store`.
   */
  readonly node: string
}

/** The fields included in every event about a task. */
interface OfTask {
  /** The task id. */
  readonly task: string
  /** The handler name. */
  readonly name: string
  /** The task's tags, if it has any. */
  readonly tags?: readonly string[]
  /** The context that was stored with the task, if any. */
  readonly meta?: Meta | undefined
}

/** The fields included in every event about a run. */
interface OfRun extends OfTask {
  /** The run id. */
  readonly run: string
  /** The scheduled time of the run, in epoch milliseconds. */
  readonly scheduledAt: number
  /** The attempt number, starting at 1. */
  readonly attempt: number
}

/** The error in an event, without its stack trace. */
export interface EventError {
  /** The name of the error class. */
  readonly name: string
  /** The error message. */
  readonly message: string
  /** The error's `code`, if it has one. */
  readonly code?: string
}

/** An event from any node of the mesh, as returned by `node.watch()`. Events do not include results or logs. */
export type MeshEvent = EventBase &
  /** A task was created or replaced. `nextAt` is the time of its next occurrence. */
  (
    | (OfTask & {
        readonly type: 'scheduled'
        /** The next occurrence, in epoch milliseconds, or `null` if there is none. */
        readonly nextAt: number | null
      })
    /** An attempt was dispatched to a worker. */
    | (OfRun & { readonly type: 'start' })
    /** An attempt failed with `error` and will be retried at `nextAt`. */
    | (OfRun & {
        readonly type: 'retry'
        /** When the next attempt starts, in epoch milliseconds. */
        readonly nextAt: number
        /** The error that caused the failure. */
        readonly error?: EventError
      })
    /** A run finished. `state` is its outcome, and `error` is set if the run failed. */
    | (OfRun & {
        readonly type: 'run'
        /** The outcome of the run. */
        readonly state: RunEnd
        /** When the last attempt started, in epoch milliseconds, or `null` if the run never started. */
        readonly startedAt: number | null
        /** The error that caused the failure. */
        readonly error?: EventError
      })
    /**
     * A workflow step finished, or failed and will be retried. The end of a wait, or an error that the handler
     * catches, is reported together with the handler's next action. `at` is still the original time.
     */
    | (OfRun & {
        readonly type: 'step'
        /** The step name, as listed in the run's `steps`. */
        readonly step: string
        /** One of `step`, `sleep`, `wait` (for a message), `all` (child tasks) or `undo` (compensation). */
        readonly kind: StepView['kind']
        /**
         * One of `completed`, `failed`, `retrying` or `cancelled`. A step is cancelled when the handler no longer
         * waits for it.
         */
        readonly state: Exclude<StepView['state'], 'waiting'> | 'retrying'
        /** The duration of the step, in milliseconds. */
        readonly ms?: number
        /** When the step will be retried, in epoch milliseconds. */
        readonly nextAt?: number
        /** The error that caused the failure. */
        readonly error?: EventError
      })
    /** A workflow was suspended and released its worker. `steps` lists the steps that it is waiting for. */
    | (OfRun & {
        readonly type: 'wait'
        /** The names of the pending steps. */
        readonly steps: readonly string[]
        /** When the run resumes automatically, in epoch milliseconds, or `null` if the wait has no deadline. */
        readonly nextAt: number | null
      })
    /** A suspended workflow resumed on a worker. */
    | (OfRun & { readonly type: 'go-on' })
    /**
     * A run failed permanently. For each handler, this event is emitted for the first failed run, and then at
     * most once a minute. `count` is the number of failed runs since the previous event.
     */
    | (OfRun & {
        readonly type: 'failing'
        /** The number of this handler's permanent failures since the previous event. */
        readonly count: number
        /** The error that caused the failure. */
        readonly error?: EventError
      })
    /** A task missed `count` occurrences between the times `from` and `to`. */
    | (OfTask & {
        readonly type: 'missed'
        /** The number of missed occurrences. */
        readonly count: number
        /** The first missed occurrence, in epoch milliseconds. */
        readonly from: number
        /** The last missed occurrence, in epoch milliseconds. */
        readonly to: number
        /** A human-readable reason. */
        readonly why?: string
      })
    /**
     * A handler finished too late: its attempt had already timed out, or another worker had restarted the
     * run. The event's `ended` field contains the late attempt's outcome.
     */
    | (OfTask & {
        readonly type: 'late-end'
        /** The run id. */
        readonly run: string
        /** The attempt number, starting at 1. */
        readonly attempt: number
        /** The outcome of the late attempt. */
        readonly ended: 'completed' | 'failed'
      })
    /** Runs are due, but no process has registered the handler `name`. `waiting` is the number of runs. */
    | {
        readonly type: 'no-worker'
        /** The handler name. */
        readonly name: string
        /** The number of runs waiting for the handler. */
        readonly waiting: number
      }
    /**
     * The node `member` became `live`, `away` (unreachable), `gone` (presumed lost) or `removed`, as seen by the
     * node that you are watching from.
     */
    | {
        readonly type: 'member'
        /** The member's node id. */
        readonly member: string
        /** The id of the member's data store. */
        readonly store: string
        /** The member's role on a shared database. */
        readonly role?: 'scheduler' | 'standby' | undefined
        /** The member's `nodeName`. Present only together with `role`. */
        readonly memberName?: string | undefined
        /** The member's new state. */
        readonly state: 'live' | 'away' | 'gone' | 'removed'
      }
    /** A node's system clock jumped by `byMs` milliseconds. */
    | {
        readonly type: 'clock-jump'
        /** The size of the jump in milliseconds. Negative if the clock moved back. */
        readonly byMs: number
      }
    /**
     * A node cannot store new tasks, because its disk is full, too many files are open, or its database rejects
     * writes. Emitted again with `full: false` on recovery.
     */
    | {
        readonly type: 'store-full'
        /** `true` while the node rejects new tasks. */
        readonly full: boolean
        /** The free storage space, in bytes. */
        readonly freeBytes: number
      }
    /** A node was denied entry to the mesh. `code` identifies the cause, and `line` describes it. */
    | {
        readonly type: 'refused'
        /** A stable code for the cause, such as `SECRET_DIFFERS`. */
        readonly code: string
        /** A human-readable description of the cause. */
        readonly line: string
      }
    | EventGap
  )

/**
 * Reports that the event stream dropped some events, which may or may not have matched your filter. The
 * event's `node` field is an empty string if your code read the stream too slowly, or if the stream moved to another
 * node. Look up the outcomes that you missed in the run history.
 */
interface EventGap {
  readonly type: 'gap'
  /** The number of dropped events, or 0 if unknown. */
  readonly count: number
}

export const EVENT_TYPES = [
  ...([
    'scheduled',
    'start',
    'retry',
    'run',
    'step',
    'wait',
    'go-on',
    'failing',
    'missed',
    'late-end',
    'no-worker',
    'member',
  ] as const),
  ...(['clock-jump', 'store-full', 'refused'] as const),
] as const
/**
 * The type of an event from `node.watch()`. Events of type `gap`, which report that events were dropped, pass
 * every filter.
 */
export type EventType = (typeof EVENT_TYPES)[number] | 'gap'

/**
 * Selects which events to receive. Events of type `gap`, which report that events were dropped, pass every
 * filter.
 */
export interface EventFilter {
  /**
   * Only events of these types.
   * @default all types
   */
  readonly types?: readonly EventType[] | undefined
  /** Only events for this handler name. */
  readonly name?: string | undefined
  /** Only events for tasks with this tag. */
  readonly tag?: string | undefined
}

const RUN_EVENT_TYPES: ReadonlySet<string> = new Set<EventType>([
  ...(['scheduled', 'start', 'retry', 'run', 'step', 'wait', 'go-on'] as const),
])

export const RUNS_TOPIC = 'runs'
export const EVENTS_TOPIC = 'events'
export const MEMBERS_TOPIC = 'members'

/** The interval at which a node sends a batch, even an empty one, on each topic that has subscribers. */
export const HEARTBEAT_MS = 5000

/** The maximum number of topics in one `watch` request. */
export const WATCHED_TOPICS_MAX = 100

export function handlerTopic(name: string): string {
  return `${RUNS_TOPIC}/${name}`
}

export function isRunsTopic(topic: string): boolean {
  return topic.startsWith(RUNS_TOPIC)
}

/** Returns the topics that carry all events that match the filter. */
export function topicsOf({ types = EVENT_TYPES, name, tag }: EventFilter): string[] {
  const topics: string[] = []
  if (types.some(type => RUN_EVENT_TYPES.has(type)))
    topics.push(name === undefined ? RUNS_TOPIC : handlerTopic(name))
  if (types.some(type => !RUN_EVENT_TYPES.has(type) && type !== 'member' && type !== 'gap'))
    topics.push(EVENTS_TOPIC)
  if (types.includes('member') && name === undefined && tag === undefined) topics.push(MEMBERS_TOPIC)
  return topics
}

export function matchesEvent(event: MeshEvent, { types, name, tag }: EventFilter): boolean {
  if (event.type === 'gap') return true
  if (types !== undefined && !types.includes(event.type)) return false
  if (name !== undefined && (!('name' in event) || event.name !== name)) return false
  return tag === undefined || ('tags' in event && event.tags?.includes(tag) === true)
}

/** Events of one node on one topic. */
export interface EventBatch {
  readonly node: string
  /** Identifies the node's process. Each process numbers its events from 0. */
  readonly start: string
  readonly topic: string
  /** When it was sent, epoch ms. */
  readonly at: number
  /** The sequence number of the first event. A jump from the previous batch means that events were lost. */
  readonly first: number
  /** How long the node has been running, ms. */
  readonly uptimeMs?: number | undefined
  readonly events: readonly MeshEvent[]
}

/** Builds a batch's JSON from serialized events, which omit their `node` field. */
export function serializeBatch(
  { node, start, topic, at, first, uptimeMs }: Omit<EventBatch, 'events'>,
  events: readonly string[],
): string {
  const head = JSON.stringify({ node, start, topic, at, first, uptimeMs })
  return `${head.slice(0, -1)},"events":[${events.join(',')}]}`
}

/** Parses and validates a batch of events from JSON. Throws CorruptBytes if it is malformed. */
export function readBatch(text: string): EventBatch {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch {
    // The SyntaxError is not attached, because it quotes the text, which may contain user data.
    throw new CorruptBytes(`the event batch (${text.length} characters) is not valid JSON`)
  }
  const { node, start, topic, at, first, uptimeMs, events } = (value ?? {}) as {
    readonly [field in keyof EventBatch]?: unknown
  }
  const areStrings = [node, start, topic].every(each => typeof each === 'string')
  const areNumbers = Number.isFinite(at) && Number.isSafeInteger(first) && (first as number) >= 0
  const isWellFormed = areStrings && areNumbers && Array.isArray(events)
  if (!isWellFormed || !events.every(isEvent))
    throw new CorruptBytes('the event batch has an unexpected structure')
  return {
    node: node as string,
    start: start as string,
    topic: topic as string,
    at: at as number,
    first: first as number,
    ...(typeof uptimeMs === 'number' ? { uptimeMs } : {}),
    // Event types are not validated, because newer versions may add types.
    events: events.map(({ at, ...event }) => ({ ...event, at, node }) as MeshEvent),
  }
}

function isEvent(event: unknown): event is { readonly type: string; readonly at: number } {
  const { type, at } = (event ?? {}) as { readonly type?: unknown; readonly at?: unknown }
  return typeof type === 'string' && Number.isFinite(at)
}
