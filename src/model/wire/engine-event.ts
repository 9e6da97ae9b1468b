/** The events that `node.on()` reports. The event reference is generated from these comments. */

import type { RunView } from '../task/views.ts'
import type { WireError } from './frame.ts'

/** An event from the local node, as passed to `node.on()` listeners. */
export type EngineEvent =
  /** A run finished. `run` contains its state and its result or error. */
  | {
      readonly type: 'run'
      /** The run, with its state and its result or error. */
      readonly run: RunView
    }
  /** An attempt failed and will be retried at `nextAt`. */
  | {
      readonly type: 'retry'
      /** The run, with its state and its result or error. */
      readonly run: RunView
      /** When the next attempt starts, in epoch milliseconds. */
      readonly nextAt: number
    }
  /**
   * A run failed permanently. For each handler, this event is emitted for the first failed run, and then at
   * most once a minute. `count` is the number of failed runs since the previous event, including this
   * failure.
   */
  | {
      readonly type: 'failing'
      /** The run, with its state and its result or error. */
      readonly run: RunView
      /** The number of this handler's permanent failures since the previous event. */
      readonly count: number
    }
  /**
   * A handler finished too late: its attempt had already timed out, or another worker had restarted the run.
   * The event's `ended` field contains the late attempt's outcome.
   */
  | {
      readonly type: 'late-end'
      /** The task id. */
      readonly task: string
      /** The handler name. */
      readonly name: string
      /** The run id. */
      readonly run: string
      /** The attempt number, starting at 1. */
      readonly attempt: number
      /** The outcome of the late attempt. */
      readonly ended: 'completed' | 'failed'
    }
  /**
   * A workflow is blocked because its recorded steps do not match the handler's code. `text` describes the
   * mismatch. Emitted at most once a minute per handler.
   */
  | {
      readonly type: 'held'
      /** The task id. */
      readonly task: string
      /** The handler name. */
      readonly name: string
      /** The run id. */
      readonly run: string
      /** A human-readable description of how the handler's code differs from the steps that the run recorded. */
      readonly text: string
    }
  /** Runs are due, but no process has registered the handler `name`. `waiting` is the number of runs. */
  | {
      readonly type: 'no-worker'
      /** The handler name. */
      readonly name: string
      /** The number of runs waiting for the handler. */
      readonly waiting: number
    }
  /** A task missed `count` occurrences between the times `from` and `to`. */
  | {
      readonly type: 'missed'
      /** The task id. */
      readonly task: string
      /** The handler name. */
      readonly name: string
      /** The number of missed occurrences. */
      readonly count: number
      /** The first missed occurrence, in epoch milliseconds. */
      readonly from: number
      /** The last missed occurrence, in epoch milliseconds. */
      readonly to: number
      /** A human-readable reason. */
      readonly why?: string
    }
  /** The system clock jumped by `byMs` milliseconds. */
  | {
      readonly type: 'clock-jump'
      /** The size of the jump in milliseconds. Negative if the clock moved back. */
      readonly byMs: number
    }
  /**
   * This node saw a member of the cluster change state, to `live` (reachable), `away` (unreachable), `gone`
   * (presumed lost) or `removed` (permanently taken out of the cluster).
   */
  | {
      readonly type: 'member'
      /** The member's node id. */
      readonly node: string
      /** The member's display name, if known. */
      readonly name?: string
      /** The id of the member's data store. */
      readonly store: string
      /** The member's role on a shared database. An instance that stops or changes its role is `removed` in the old role. */
      readonly role?: 'scheduler' | 'standby'
      /** The id of the member's process. Present in events about standbys and about a takeover by a standby. */
      readonly instance?: string
      /** The member's new state. */
      readonly state: 'live' | 'away' | 'gone' | 'removed'
      /** The member's network addresses. */
      readonly addresses: readonly string[]
    }
  /**
   * A request to this node's HTTP API made a change. `by` names the API key that authorized the request, and
   * `call` is the operation. `id` identifies the changed object, if there is exactly one.
   */
  | {
      readonly type: 'changed'
      /** The name of the caller's access key, or `token` for a node's own token. */
      readonly by: string
      /** The name of the operation, such as `pause`. */
      readonly call: string
      /** The id or name of the changed object, or `null` if there is no single object. */
      readonly id: string | null
    }
  /**
   * This node has handed its tasks to other nodes after `drain()`, has left the mesh, and is shutting down.
   */
  | { readonly type: 'drained' }
  /**
   * This node rejected another node or was rejected by one, for example because their secrets differ. `code`
   * identifies the cause, and `line` is a human-readable message.
   */
  | {
      readonly type: 'refused'
      /** A stable code for the cause, such as `SECRET_DIFFERS`. */
      readonly code: string
      /** A human-readable description of the cause. */
      readonly line: string
    }
  /**
   * The node cannot store new tasks, because its disk is full, too many files are open, or its database rejects
   * writes. Emitted again with `full: false` on recovery.
   */
  | {
      readonly type: 'store-full'
      /** `true` while the node rejects new tasks. */
      readonly full: boolean
      /** The free storage space, in bytes. */
      readonly freeBytes: number
      /** The database's error message, if the node uses a database. */
      readonly why?: string | undefined
    }
  /** The node discarded its oldest permanently failed tasks, because their number exceeded `keep.deadLetters`. */
  | {
      readonly type: 'dead-letters-discarded'
      /** The number of tasks that were discarded since the previous event. */
      readonly count: number
      /** The value of `keep.deadLetters`. */
      readonly limit: number
    }
  /** The node's scheduling engine started. `startMs` is the startup time in milliseconds. */
  | {
      readonly type: 'started'
      /** The number of changes replayed from the journal at startup. */
      readonly replayed: number
      /** The startup time, in milliseconds. */
      readonly startMs: number
      /** `false` if tasks are stored in memory only. */
      readonly durable: boolean
    }
  /** The node's scheduling engine stopped. `error` is `null` after a normal shutdown. This is the last event. */
  | {
      readonly type: 'stopped'
      /** The error that stopped the engine, or `null` after a normal shutdown. */
      readonly error: WireError | null
    }
