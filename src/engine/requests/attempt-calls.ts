/**
 * What the node that has the handler of a run asks the owner of its task: whether the attempt still counts, and what has come for it.
 *
 * Invariant: neither yes nor no is said from the own record alone. It may be that of a node which was cut off, or slept, while others took the
 * task over. Of a strict task the stores of the group confirm that this node still acts for it, so that its record has the last word. Of
 * others the stores that keep the task are asked: the attempt counts if none of them knows a newer one, or an end. Where too few answer, the
 * question is refused, and asked again.
 */

import { parseRunId } from '../../model/task/ids.ts'
import { isRunEnd } from '../../model/task/states.ts'
import { fenceText } from '../../model/task/versions.ts'
import type { RunView } from '../../model/task/views.ts'
import type { CallRequest, KnownTask, MeshCalls } from '../../model/wire/calls.ts'
import { encodeNews } from '../../model/wire/steps.ts'
import type { LiveRecord } from '../runs/live-run.ts'
import type { OwnedTask, Ownership } from '../runs/ownership.ts'
import type { TaskStore } from '../store/task-store.ts'
import { idOf } from './change-tasks.ts'
import { notReplicatedYet } from './merged-answers.ts'

interface AttemptCallsParts {
  readonly store: Pick<TaskStore<never>, 'identity' | 'rangeOf'>
  readonly ownership: () => Ownership
  /** Undefined: the node is alone. */
  readonly mesh: () => Pick<MeshCalls, 'others'> | undefined
  /** The task of a run id. */
  readonly load: (id: string) => Promise<LiveRecord | undefined>
  /** What this store has of a task. */
  readonly known: (taskId: string) => Promise<KnownTask>
}

export class AttemptCalls {
  readonly #parts: AttemptCallsParts

  constructor(parts: AttemptCallsParts) {
    this.#parts = parts
  }

  owned(request: CallRequest<'owned'>): Promise<boolean> {
    return request.fence === undefined ? this.#isNewest(request) : this.#isHeld(request)
  }

  /** Of a strict run. What has become of it before the others confirm this node is in its record then. */
  async #isHeld({ id, attempt, fence }: CallRequest<'owned'>): Promise<boolean> {
    const { store, ownership, load } = this.#parts
    const task: OwnedTask = { range: store.rangeOf(idOf(id)), definition: { policy: STRICT } }
    const acts = await new Promise<boolean>(resolve => ownership().confirm(task, resolve))
    if (!acts) throw ownership().refusalOf(task) ?? notReplicatedYet(id)
    const instant = parseRunId(id)?.instant
    const record = await load(id)
    const run = record?.runs.find(each => each.instant === instant)
    if (record === undefined || record.gone || run?.state !== 'running' || run.attempt !== attempt)
      return false
    return fenceText(run.fence, store.identity.meta.boot) === fence
  }

  async #isNewest({ id, attempt }: CallRequest<'owned'>): Promise<boolean> {
    const { mesh, known } = this.#parts
    const others = await mesh()?.others.known(idOf(id))
    if (others?.isWhole === false) throw notReplicatedYet(id)
    const all = [await known(idOf(id)), ...(others?.answers ?? [])]
    const runs = all.flatMap(each => each.runs).filter(run => run.id === id)
    const isRunning = runs.some(run => run.state === 'running' && run.attempt <= attempt)
    if (!runs.some(run => isAfter(run, attempt))) return isRunning
    // An attempt that gives up has an end, which would count at a store that has not heard yet of what came after it.
    if (isRunning) throw notReplicatedYet(id)
    return false
  }

  /** Null: no more than the asker knows. */
  async news({ id, known }: CallRequest<'news'>): Promise<string | null> {
    const instant = parseRunId(id)?.instant
    const steps = (await this.#parts.load(id))?.runs.find(each => each.instant === instant)?.steps
    if (steps === undefined || steps.cameCount <= known) return null
    return Buffer.from(encodeNews({ committed: 0, entries: [...steps.came()] })).toString('base64')
  }
}

const STRICT = { guarantee: 'exactly-once' } as const

/** The run has gone on without this attempt. One that has failed for good may have been started again by hand since. */
function isAfter(run: RunView, attempt: number): boolean {
  if (run.attempt > attempt) return true
  if (run.state === 'retrying' || run.state === 'failed') return run.attempt === attempt
  return isRunEnd(run.state)
}
