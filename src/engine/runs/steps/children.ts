/**
 * Child tasks, between the owners of parent and child. Each tells the other by a notice (model/task/notices.ts), which is written with what it
 * tells, so it can't be lost.
 *
 * A child that has failed for good is one task, whoever starts it again: a person, or its parent's next attempt. That asks by a new child
 * in the same range, which starts the failed one again behind its steps, and runs by itself only where that can't be done.
 */

import { utf8Of } from '../../../lib/bytes.ts'
import type { ParentRun } from '../../../model/task/definition.ts'
import { childrenHead, retryIdOf } from '../../../model/task/derived-ids.ts'
import { runIdOf } from '../../../model/task/ids.ts'
import { type ChildNotice, writeNotice } from '../../../model/task/notices.ts'
import { isStrict } from '../../../model/task/policy.ts'
import type { Run } from '../../../model/task/record.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import {
  ASKED,
  type ChildrenWanted,
  isSetAside,
  NO_BODY,
  STEP_ENTRY,
  type StepEntry,
  sizeOfGroup,
  wantedOf,
} from '../../../model/task/steps/entries.ts'
import { groupOfChild } from '../../../model/task/steps/keys.ts'
import { againNote, NOTE, noted, noteOf, substituteNote } from '../../../model/task/steps/notes.ts'
import { Steps } from '../../../model/task/steps.ts'
import { isOver, requeue, retryByHand } from '../../../model/task/transitions.ts'
import type { WireError } from '../../../model/wire/frame.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'

/** A result that does not fit into a notice, bytes. */
const CHILD_RESULT_MAX = 200 * 1024

export class Children {
  readonly #lifecycle: FeatureLifecycle
  readonly #parts: Pick<RunContext, 'store' | 'now'>
  readonly #give: (run: LiveRun, entry: StepEntry) => void

  /** `give`: an entry has come for the run from outside. */
  constructor(
    lifecycle: FeatureLifecycle,
    parts: Pick<RunContext, 'store' | 'now'>,
    give: (run: LiveRun, entry: StepEntry) => void,
  ) {
    this.#lifecycle = lifecycle
    this.#parts = parts
    this.#give = give
  }

  /** What the end of a run of the task has to tell the run that waits for it. */
  endOf(record: LiveRecord, run: Run, state: RunEnd, body: Uint8Array): Uint8Array[] {
    const { id, life, firstLife, definition } = record
    const parent = definition.extras?.parent
    if (parent === undefined) return []
    const round = `${runIdOf(id, life, firstLife, run.instant)} ${run.retryRound}`
    // Two owners can end one round differently. The end that wins the merge must not be dropped as a duplicate of the other.
    const from = state === 'completed' ? round : `${round} ${state}`
    const isDead = state === 'failed' && definition.policy.guarantee !== 'at-most-once'
    const retriedAs = noteOf<string>(run.steps, NOTE.retriedAs)
    const notice = {
      parent,
      id,
      ...childNotice(id, state, body),
      ...(isDead ? { isDead, round: run.retryRound } : {}),
      retriedAs,
    }
    return [writeNotice('child', parent.task, from, this.#parts.now(), notice)]
  }

  /** Repeats the end of a child for an inquiring parent. `dead`: the child's record, if it is retained. Without `run`, the end is lost. */
  answer(parent: ParentRun, id: string, run: Run | undefined, dead: LiveRecord | undefined): Uint8Array {
    const isDead =
      run?.state === 'failed' && dead !== undefined && dead.definition.policy.guarantee !== 'at-most-once'
    const end = childNotice(id, (run?.state ?? 'unknown') as RunEnd, run?.body ?? NO_BODY)
    const notice: ChildNotice = {
      parent,
      id,
      ...end,
      ...(isDead ? { isDead, round: run.retryRound } : {}),
      isAnswer: true,
    }
    return writeNotice(
      'child',
      parent.task,
      `${id} answer ${parent.life} ${parent.child}`,
      this.#parts.now(),
      notice,
    )
  }

  /** For each child of the run, or of one step, that has not ended. */
  cancelsOf({ steps }: LiveRun, all?: string): Uint8Array[] {
    const notices: Uint8Array[] = []
    for (const entry of steps?.open() ?? []) {
      if (entry.kind !== 'all' || (all !== undefined && entry.key !== all)) continue
      const wanted = wantedOf(entry)
      for (let n = 1; n <= sizeOfGroup(wanted) && wanted.detached !== true; n++) {
        if (steps?.get('child', `${entry.key}/${n}`) !== undefined) continue
        const own = `${wanted.prefix}${n}`
        for (const id of idsOf(wanted, n))
          notices.push(writeNotice('cancel', id, id === own ? id : `${id} ${own}`, this.#parts.now()))
      }
    }
    return notices
  }

  /** Records the end of a child in its parent. Returns false if the step that started the child may not have reached this node yet. */
  ended(target: LiveRecord, notice: ChildNotice): boolean {
    // A later generation will replace the target, and needs the notice too.
    return this.#recordEnd(target, notice) && target.life >= notice.parent.life
  }

  #recordEnd(
    target: LiveRecord,
    { parent, id, ok, body, isDead, isAnswer, round = 0, retriedAs }: ChildNotice,
  ): boolean {
    // A strict parent has no concurrent generation, so it receives the original notice.
    if (isAnswer && isStrict(target.definition.policy)) return true
    // A generation that was restored, or created concurrently, can wait for the same children. The child's id decides.
    if (target.life !== parent.life && id === undefined) return target.life > parent.life
    const run = target.findRun(parent.instant)
    if (run === undefined) return false
    // A run that has failed may be retried.
    if (!target.isOpen(run) && run.state !== 'failed') return true
    const { steps } = run
    const key = noteOf<string>(steps, againNote(parent.child)) ?? parent.child
    const group = steps?.get('all', groupOfChild(key))
    if (steps === undefined || group === undefined) return false
    if (retriedAs !== undefined && steps.get('all', groupOfChild(retriedAs)) === undefined) return false
    if (id !== undefined && !isChildOf(run, steps, group, key, id)) return false
    if (isAnswer && (key !== parent.child || group.state !== 'open' || steps.get('child', key) !== undefined))
      return true
    // One that has failed by its child needs no other one if that was tried again with success.
    const isMended = ok && isSetAside(group)
    if (!isMended && group.state !== 'open') return true
    if (
      isDead &&
      key === parent.child &&
      id !== undefined &&
      (wantedOf(group).again?.[numberIn(group, key)] ?? id) !== id
    )
      this.#give(run, noted(steps, substituteNote(key), id))
    const lack = steps.lack(0, Buffer.byteLength(body ?? ''))
    const told = lack === undefined ? body : tooLarge(`already stores ${lack}`)
    this.#give(run, {
      ...{ ...STEP_ENTRY, kind: 'child', key, order: steps.nextOrder, at: this.#parts.now() },
      state: ok && lack === undefined ? 'done' : 'failed',
      tries: isDead === true ? round + 1 : 0,
      body: told === undefined ? NO_BODY : Buffer.from(told),
    })
    if (isMended && goesOnWithout(run, steps, group)) this.#startAgain(run)
    else this.#lifecycle.writer.writeNews(run)
    return true
  }

  #startAgain(run: LiveRun): void {
    if (run.state === 'retrying') requeue(run)
    else {
      retryByHand(run.record, run)
      this.#parts.store.forgetEnd(run.record)
    }
    this.#lifecycle.writer.journal(run.record, { times: true, runs: [run] })
  }

  /** Retries a child unless a user has done so. Its next end waits until the parent's owner has the step with this key. */
  #retryAs(run: LiveRun, key: string | undefined): void {
    run.steps ??= new Steps()
    run.steps.add(noted(run.steps, NOTE.retriedAs, key))
    if (run.state === 'failed') this.#startAgain(run)
    else this.#lifecycle.writer.writeNews(run)
  }

  /**
   * The task asks for the one that had failed. `last`: how that has ended, if its record has gone. False: it has to run by itself.
   */
  askAgain(record: LiveRecord, failed: LiveRecord | undefined, last: Run | undefined): boolean {
    const { definition } = record
    const lifecycle = this.#lifecycle
    const run = failed?.runs.at(-1) ?? last
    if (failed !== undefined && Buffer.compare(failed.definition.payload, definition.payload) !== 0) {
      // Its key is the same, and its payload was corrected: nobody is to retry the former.
      if (isOver(failed)) lifecycle.expiry.drop(failed)
      return false
    }
    if (failed !== undefined && (!isOver(failed) || run?.state === 'failed')) {
      if (run !== undefined) this.#retryAs(run as LiveRun, definition.extras?.parent?.child)
      lifecycle.expiry.drop(record)
    } else if (run?.state === 'completed')
      lifecycle.writer.writeWith({ record }, this.endOf(record, run, 'completed', run.body), () =>
        lifecycle.expiry.drop(record),
      )
    else return false
    return true
  }
}

/** True if the child's record does not yet include the failure that `request` retries. A new owner can lag behind the parent. */
export function lacksFailure(request: LiveRecord, child: LiveRecord): boolean {
  const failedRound = request.definition.extras?.againRound ?? 0
  const round = child.runs.at(-1)?.retryRound ?? 0
  return round < failedRound || (round === failedRound && !isOver(child))
}

function numberIn(group: StepEntry, child: string): number {
  return Number(child.slice(group.key.length + 1))
}

/** The tasks that stand for a child: its own; or the one that asks for a failed one, and that. */
function idsOf({ prefix, again }: ChildrenWanted, n: number): string[] {
  const [own, failed] = [`${prefix}${n}`, again?.[n]]
  return failed === undefined ? [own] : [retryIdOf(own, failed), failed]
}

/** Each generation has the same keys: the end of a child from before a restart is not that of the one in its place. */
function isChildOf(
  { record, instant }: LiveRun,
  steps: Steps,
  group: StepEntry,
  key: string,
  id: string,
): boolean {
  if (group.state === 'open') return idsOf(wantedOf(group), numberIn(group, key)).includes(id)
  return id.startsWith(
    childrenHead(runIdOf(record.id, record.life, record.firstLife, instant), steps.generation),
  )
}

/** The run has failed last by that group, all of whose failures are mended. */
function goesOnWithout({ state, record }: LiveRun, steps: Steps, group: StepEntry): boolean {
  if ((state !== 'failed' && state !== 'retrying') || steps.isUndone) return false
  if (record.definition.policy.guarantee === 'at-most-once' || steps.childrenOf(group.key).failed > 0)
    return false
  return ![...steps.values()].some(({ kind, order }) => ASKED.includes(kind) && order > group.order)
}

function childNotice(id: string, state: RunEnd, body: Uint8Array): Pick<ChildNotice, 'ok' | 'body'> {
  const isLarge = body.length > CHILD_RESULT_MAX
  if (state === 'completed') {
    if (isLarge) return { ok: false, body: tooLarge(`accepts at most ${CHILD_RESULT_MAX} bytes per child`) }
    return body.length === 0 ? { ok: true } : { ok: true, body: utf8Of(body) }
  }
  if (state === 'failed' && body.length > 0 && !isLarge) return { ok: false, body: utf8Of(body) }
  const error: WireError = {
    name: 'CarillonError',
    message: `task "${id}" is ${state}`,
    code: ENDS[state] ?? 'RUN_FAILED',
  }
  return { ok: false, body: JSON.stringify(error) }
}

const ENDS: Readonly<Partial<Record<RunEnd, string>>> = {
  cancelled: 'RUN_CANCELLED',
  missed: 'RUN_MISSED',
  skipped: 'RUN_MISSED',
  unknown: 'RUN_LOST',
}

function tooLarge(why: string): string {
  const message = `The result is too large for the parent run, which ${why}. Store the result elsewhere and return a reference to it.`
  return JSON.stringify({ name: 'CarillonError', message, code: 'INVALID' } satisfies WireError)
}
