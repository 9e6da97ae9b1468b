/**
 * Handles a worker's queries to a task's owner: whether an attempt is still current, and whether its workflow has new
 * entries.
 *
 * Invariant: the local record alone never decides whether an attempt is current, because another node may have taken
 * over during a partition or suspension. For a strict task, Raft first confirms this node's ownership. For other tasks,
 * the attempt is current if no replica knows a newer attempt or an outcome. If too few replicas respond, the query is
 * rejected and retried.
 */

import { parseRunId, toTaskId } from '../../model/task/ids/ids.ts'
import { isRunEnd } from '../../model/task/states.ts'
import { fenceText } from '../../model/task/versions.ts'
import type { RunView } from '../../model/task/views.ts'
import type { MeshCalls } from '../../model/wire/calls/mesh-calls.ts'
import type { KnownTask } from '../../model/wire/calls/peers.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import { encodeStepUpdate } from '../../model/wire/steps.ts'
import type { LiveRecord } from '../runs/live-run.ts'
import type { OwnedTask, Ownership } from '../runs/ownership.ts'
import type { TaskStore } from '../store/task-store.ts'
import { notReplicatedYet } from './merge-responses.ts'

interface AttemptCallsParts {
  readonly store: Pick<TaskStore<never>, 'identity' | 'rangeOf'>
  readonly ownership: () => Ownership
  /** Returns undefined on a standalone node. */
  readonly mesh: () => Pick<MeshCalls, 'others'> | undefined
  /** Loads the task that a run ID belongs to. */
  readonly load: (id: string) => Promise<LiveRecord | undefined>
  /** Returns the local replica's state of a task. */
  readonly known: (taskId: string) => Promise<KnownTask>
}

export class AttemptCalls {
  readonly #parts: AttemptCallsParts

  constructor(parts: AttemptCallsParts) {
    this.#parts = parts
  }

  owned(request: CallRequest<'owned'>): Promise<boolean> {
    return request.fence === undefined ? this.#isNewest(request) : this.#isStrictAttemptCurrent(request)
  }

  /**
   * Checks an attempt of a strict run. The record is read after Raft confirms ownership, so it includes all earlier
   * changes.
   */
  async #isStrictAttemptCurrent({ id, attempt, fence }: CallRequest<'owned'>): Promise<boolean> {
    const { store, ownership, load } = this.#parts
    const task: OwnedTask = { range: store.rangeOf(toTaskId(id)), definition: { policy: STRICT } }
    const isOwner = await new Promise<boolean>(resolve => ownership().confirm(task, resolve))
    if (!isOwner) throw ownership().rejectionOf(task) ?? notReplicatedYet(id)
    const instant = parseRunId(id)?.instant
    const record = await load(id)
    const run = record?.runs.find(each => each.instant === instant)
    if (record === undefined || record.gone || run?.state !== 'running' || run.attempt !== attempt)
      return false
    return fenceText(run.fence, store.identity.meta.boot) === fence
  }

  async #isNewest({ id, attempt }: CallRequest<'owned'>): Promise<boolean> {
    const { mesh, known } = this.#parts
    const others = await mesh()?.others.known(toTaskId(id))
    if (others?.isWhole === false) throw notReplicatedYet(id)
    const all = [await known(toTaskId(id)), ...(others?.answers ?? [])]
    const runs = all.flatMap(each => each.runs).filter(run => run.id === id)
    const isRunning = runs.some(run => run.state === 'running' && run.attempt <= attempt)
    if (!runs.some(run => supersedesAttempt(run, attempt))) return isRunning
    // One replica has moved past this attempt while another still shows it as running. Make the caller retry until they
    // agree. Otherwise the worker would abort, and the lagging replica would accept the abort as the run's result.
    if (isRunning) throw notReplicatedYet(id)
    return false
  }

  /** Returns the encoded entries that have arrived for a workflow, or null if the caller already has them all. */
  async news({ id, known }: CallRequest<'news'>): Promise<string | null> {
    const instant = parseRunId(id)?.instant
    const steps = (await this.#parts.load(id))?.runs.find(each => each.instant === instant)?.steps
    if (steps === undefined || steps.incomingCount <= known) return null
    return Buffer.from(encodeStepUpdate({ committed: 0, entries: [...steps.incomingEntries()] })).toString(
      'base64',
    )
  }
}

const STRICT = { guarantee: 'exactly-once' } as const

/**
 * Whether the run has moved past this attempt. A failure of an earlier attempt does not count, because the run may have
 * been retried manually.
 */
function supersedesAttempt(run: RunView, attempt: number): boolean {
  if (run.attempt > attempt) return true
  if (run.state === 'retrying' || run.state === 'failed') return run.attempt === attempt
  return isRunEnd(run.state)
}
