/**
 * Implements `run.each()`. A loop overwrites one note, its checkpoint, and is recorded as one step when it finishes.
 *
 * Invariant: every item before a stored checkpoint has been processed. Any checkpoint may therefore win a merge between
 * replicas. A page starts only after the previous page's checkpoint is committed, so a crash repeats at most one page.
 * An iterator cannot distinguish `break` from `throw`, so the item that ends a loop early does not count as processed.
 * Tested by test/testing/steps/loops.slow.test.ts.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import { branchOf, captureStack, isAwaitedByHandler } from '../../adapters/system/call-stack.ts'
import { jsonBody, type StepEntry } from '../../model/task/steps/entries.ts'
import { loopScopeOf, originalKeyOf } from '../../model/task/steps/keys.ts'
import { LOOP_NOTE_PREFIX, NOTE, noteEntry, noteOf } from '../../model/task/steps/notes.ts'
import type { WorkflowAttempt } from './attempt.ts'
import type { LoopPosition } from './effect-keys.ts'
import { CursorCheck, type SeenPages } from './loop-cursors.ts'
import {
  type Bookmark,
  type EachOptions,
  type EachPage,
  LoopPage,
  loopError,
  type StoredItem,
} from './loop-pages.ts'
import type { StepHistory } from './replayed-steps.ts'
import type { StepLog } from './step-log.ts'
import { NEVER_SETTLES, type StepsHost } from './step-options.ts'

/** A slow page is also saved at this interval, so that a loop advances even if every attempt times out. */
const CHECKPOINT_INTERVAL_MS = 1000
/** Leaves room for a call number within the limit of a stored key. */
const SCOPED_NAME_LENGTH_MAX = 280

interface Checkpoint {
  /** The outer item of a nested loop. The loops of all outer items share one note. */
  readonly scope: string
  /** The current page's cursor, as JSON. */
  cursor?: string | undefined
  bookmark?: Bookmark | undefined
  /** The current item, once it has begun a step. Null if the item cannot be stored. */
  item?: StoredItem | null | undefined
  pages: number
  done: number
  /** Numbers the current item in step keys. Unlike `done`, it also increases if that item disappears. */
  serial: number
  isFinished?: true
  /** True if the handler has ever left the loop early, so that recorded steps may follow the loop. */
  hasExited?: true
  /** How many follow-ups of the current item were created after an early exit. */
  scheduled?: number | undefined
  seen?: SeenPages | undefined
  /** Set if a changed page makes the loop start this part again. Repeated work does not renew the run's attempts. */
  repeats?: 'page' | 'item' | undefined
  /** The first page whose items have their own idempotency keys. Version 0.4.0 did not store this field. */
  keyedFrom?: number
}

export interface LoopCall<Item, Cursor> extends EachOptions<Item> {
  readonly name: string
  /** True if the user has allowed the run to continue without an unfinished item. */
  readonly ignoresStepChanges: boolean
  fetchPage(cursor: Cursor | undefined): EachPage<Item> | PromiseLike<EachPage<Item>>
  /** Returns the open step of an outermost loop, or undefined if the loop has finished earlier. */
  open(): Promise<StepEntry | undefined>
  /** Returns a substitute promise if the run may not start new work. */
  block(step: StepEntry): Promise<never> | undefined
  onFinished(step: StepEntry): Promise<void>
}

interface Loop {
  readonly step: StepEntry
  readonly noteKey: string
  readonly name: string
  readonly checkpoint: Checkpoint
  /** When the loop last advanced, in epoch ms. */
  advancedAt: number
  locate?: (() => Bookmark) | undefined
  serializeItem?: (() => StoredItem | null) | undefined
  /** Identifies the current item. Undefined while a page is being fetched. */
  identify?: (() => Pick<LoopPosition, 'identity' | 'isStable'>) | undefined
}

/** One execution of the loop's body or of its page function. */
export interface LoopScope {
  readonly owner: Loops
  readonly parent: LoopScope | undefined
  /** Defined only while the scope is executing. */
  loop?: Loop | undefined
  /** The prefix of the step names in this scope. */
  key: string
  /** The index of the loop's branch in a `Promise.all`. Set only for the first item, whose context later branches inherit. */
  branch?: string
  /** True once the body has left the loop during this item. */
  hasExited?: boolean
  followUps?: Uint8Array[] | undefined
  innerLoopCounts?: Map<string, number>
}

interface LoopsParts {
  readonly host: StepsHost
  readonly attempt: WorkflowAttempt
  readonly log: StepLog
  readonly history: StepHistory
}

const activeScope = new AsyncLocalStorage<LoopScope | undefined>()

export class Loops {
  readonly #parts: LoopsParts
  /** The loops whose current item keeps the run from being suspended. */
  readonly #busy = new Set<Loop>()
  /** The items that ended their loop early and whose follow-ups have not been created yet. */
  readonly #exits = new Map<Loop, LoopScope>()
  #isStopped = false
  #hasRenewedAttempts = false
  #reportedProgress: string | undefined

  constructor(parts: LoopsParts) {
    this.#parts = parts
  }

  /** Returns the scope that the caller is executing in, if any. */
  currentScope(): LoopScope | undefined {
    const stored = activeScope.getStore()
    if (stored?.owner !== this) return undefined
    let scope: LoopScope | undefined = stored
    while (scope !== undefined && (scope.loop === undefined || isInOtherBranch(scope))) scope = scope.parent
    // A parallel branch that starts right after a loop inherits the first item's context. Detach that branch.
    if (scope !== stored && stored.hasExited !== true) activeScope.enterWith(scope)
    return scope
  }

  /**
   * Returns the scope of a step or sleep. A branch can outlive its item, if another branch has thrown. Its calls still
   * belong to that item, because a retry repeats the item.
   */
  scopeOfCall(): LoopScope | undefined {
    const stored = activeScope.getStore()
    const isLeftBehind =
      stored?.owner === this && stored.hasExited === true && !isAwaitedByHandler(captureStack())
    return isLeftBehind ? stored : this.currentScope()
  }

  /** Returns the caller's position in each enclosing loop, innermost first. */
  currentPositions(): LoopPosition[] {
    const positions: LoopPosition[] = []
    for (let scope = this.currentScope(); scope?.loop !== undefined; scope = scope.parent) {
      const { name, noteKey, checkpoint, identify } = scope.loop
      const { pages, keyedFrom = 0 } = checkpoint
      const { identity, isStable } = identify?.() ?? { identity: `page ${pages}`, isStable: true }
      positions.push({
        isStable,
        loop: name,
        scope: scope.key,
        identity: `${noteKey} ${identity}`,
        isLegacy: pages < keyedFrom,
      })
    }
    return positions
  }

  /** Returns the stored name of a call in a scope. The call may suspend the run, so the position is saved first. */
  enterCall({ loop, key }: LoopScope, name: string): string {
    if (key.length + name.length > SCOPED_NAME_LENGTH_MAX)
      throw loopError(
        loop?.name ?? '',
        `cannot store "${name}", because the combined name is too long. Use shorter names.`,
      )
    if (loop !== undefined && this.#busy.has(loop)) {
      // The step may remove the item from its page, and the item's later steps must still run.
      if (loop.serializeItem !== undefined) loop.checkpoint.item = loop.serializeItem()
      this.#save(loop)
      this.#release(loop)
    }
    return key + name
  }

  iterate<Item, Cursor>(call: LoopCall<Item, Cursor>): AsyncIterableIterator<Item> {
    const parent = this.currentScope()
    let scope: LoopScope
    const items = this.#run(call, parent, () => scope)
    return {
      [Symbol.asyncIterator]() {
        return this
      },
      next: () => {
        // The body of `for await` continues in the async context that is current when `next()` returns.
        scope = { owner: this, parent, key: '' }
        const result = items.next()
        activeScope.enterWith(scope)
        return result
      },
      return: () => {
        activeScope.enterWith(parent)
        return items.return()
      },
    }
  }

  async *#run<Item, Cursor>(
    call: LoopCall<Item, Cursor>,
    parent: LoopScope | undefined,
    nextScope: () => LoopScope,
  ): AsyncGenerator<Item, void> {
    const { host, attempt, log, history } = this.#parts
    const step = parent?.loop?.step ?? (await call.open())
    if (step === undefined) return
    const loop = this.#load(call.name, step, parent)
    const { checkpoint } = loop
    // Compensation and replay checks process no items, but must reach the steps that follow the loop.
    if (checkpoint.hasExited && history.hasUndelivered && (log.steps.isCompensating || host.isReplayCheck))
      return
    await call.block(step)
    history.markResumed()
    const startedAt = host.now()
    const cursors = new CursorCheck<Item>(call.name, checkpoint, text => host.warn(text))
    await this.#commit(loop)
    const stack = captureStack()
    if (isAwaitedByHandler(stack)) nextScope().branch = branchOf(stack)
    while (!checkpoint.isFinished) {
      await this.#pauseIfNeeded(loop)
      const fetched = await this.#fetch(loop, call, parent, cursors)
      const resumed = this.#resume(loop, call, fetched)
      const { page } = resumed
      let { index } = resumed
      loop.serializeItem = () => page.serialize(index)
      loop.locate = () => page.bookmark(index)
      loop.identify = () => page.identify(index, checkpoint.pages)
      let savedAt = host.now()
      let followUps: Uint8Array[] | undefined
      while (index < page.items.length) {
        const paused = this.#pauseIfNeeded(loop)
        if (paused !== undefined) await paused
        const scope = this.#enter(loop, nextScope(), checkpoint.serial)
        let isProcessed = false
        try {
          yield page.items[index] as Item
          isProcessed = true
        } finally {
          if (!isProcessed) {
            checkpoint.hasExited = scope.hasExited = true
            this.#save(loop)
            if (scope.followUps !== undefined) this.#exits.set(loop, scope)
          }
          scope.loop = undefined
          this.#release(loop)
        }
        index++
        checkpoint.done++
        checkpoint.serial++
        followUps = scope.followUps?.slice(checkpoint.scheduled)
        checkpoint.scheduled = checkpoint.item = undefined
        if (checkpoint.repeats === 'item') checkpoint.repeats = undefined
        this.#advance(loop, parent)
        this.flushExits(scope.key)
        if (index === page.items.length) break
        if (followUps !== undefined || loop.advancedAt - savedAt >= CHECKPOINT_INTERVAL_MS) {
          await this.#commit(loop, followUps)
          savedAt = host.now()
        }
      }
      loop.locate = loop.identify = loop.serializeItem = checkpoint.bookmark = checkpoint.repeats = undefined
      this.#advance(loop, parent)
      cursors.recordFinished(fetched)
      checkpoint.pages++
      checkpoint.cursor = fetched.cursor
      if (fetched.cursor === undefined) checkpoint.isFinished = true
      await this.#commit(loop, followUps)
    }
    if (parent !== undefined) return
    await attempt.turns.waitForResultTurn()
    // A sleep in the body abandons an open step, but a finished entry still wins over the abandoned entry.
    const ms = Math.max(0, Math.round(host.now() - startedAt))
    log.settle({ ...step, tries: 1, ms }, 'done', jsonBody({ done: checkpoint.done }))
    await this.#commit(loop)
    await call.onFinished(step)
  }

  /** Records that an item or a page has finished. The first progress of an attempt renews the run's attempts. */
  #advance(loop: Loop, parent: LoopScope | undefined): void {
    const { host, log } = this.#parts
    loop.advancedAt = host.now()
    if (this.#hasRenewedAttempts || loop.checkpoint.repeats !== undefined) return
    for (let outer = parent; outer !== undefined; outer = outer.parent)
      if (outer.loop?.checkpoint.repeats !== undefined) return
    // The worker and the task's owner must agree on whether a failure is final.
    if (host.startedAsLast === true && log.steps.get('begin', NOTE.renewable) === undefined) return
    this.#hasRenewedAttempts = true
    if (host.attempt > 1 && noteOf(log.steps, NOTE.advanced) !== host.attempt)
      log.append(noteEntry(log.steps, NOTE.advanced, host.attempt))
  }

  #load(ownName: string, step: StepEntry, parent: LoopScope | undefined): Loop {
    const { steps } = this.#parts.log
    let name = originalKeyOf(step.key)
    let noteKey = LOOP_NOTE_PREFIX + name
    if (parent !== undefined) {
      parent.innerLoopCounts ??= new Map()
      const count = (parent.innerLoopCounts.get(ownName) ?? 0) + 1
      parent.innerLoopCounts.set(ownName, count)
      const numbered = count === 1 ? ownName : `${ownName}#${count}`
      name = this.enterCall(parent, numbered)
      noteKey = `${parent.loop?.noteKey}[]${numbered}`
    }
    const scope = parent?.key ?? ''
    const stored = noteOf<Checkpoint>(steps, noteKey)
    const checkpoint =
      stored?.scope === scope ? stored : { scope, pages: 0, done: 0, serial: 0, keyedFrom: 0 }
    checkpoint.keyedFrom ??= checkpoint.pages + 1
    return { step, name, noteKey, checkpoint, advancedAt: steps.get('begin', noteKey)?.at ?? 0 }
  }

  async #fetch<Item, Cursor>(
    loop: Loop,
    call: LoopCall<Item, Cursor>,
    parent: LoopScope | undefined,
    cursors: CursorCheck<Item>,
  ): Promise<LoopPage<Item>> {
    const { cursor, pages } = loop.checkpoint
    const scope = this.#enter(loop, { owner: this, parent, key: '' }, `page ${pages}`)
    try {
      const page = await activeScope.run(scope, call.fetchPage, cursor && JSON.parse(cursor))
      if (scope.followUps !== undefined)
        throw loopError(
          call.name,
          'cannot schedule follow-ups in its page function. Call run.schedule() in the loop body.',
        )
      const fetched = new LoopPage(call.name, page, call.key)
      // A page with a bookmark was checked when the loop first fetched it.
      if (loop.checkpoint.bookmark !== undefined) return fetched
      if (fetched.cursor === undefined) cursors.checkLastPage(page)
      return cursors.accepts(fetched) ? fetched : new LoopPage<Item>(call.name, { items: [] })
    } finally {
      scope.loop = undefined
      this.#release(loop)
    }
  }

  /** Returns where to continue. An item that has begun a step comes first, even if it has moved or left the page. */
  #resume<Item, Cursor>(
    { checkpoint, name }: Loop,
    call: LoopCall<Item, Cursor>,
    page: LoopPage<Item>,
  ): { readonly page: LoopPage<Item>; readonly index: number } {
    const { bookmark, item } = checkpoint
    if (bookmark === undefined) return { page, index: 0 }
    const found = page.find(bookmark)
    const index = found?.index ?? 0
    if (found?.isSameItem === true) return { page, index }
    if (found === undefined) {
      checkpoint.repeats = 'page'
      this.#parts.host.warn(
        `run.each("${name}") cannot find its position in a page that has changed, and starts that page again. If the items have no stable id, pass the key option.`,
      )
    }
    const movedTo = item === undefined ? -1 : page.indexOf(bookmark)
    if (movedTo >= index) {
      const items = page.items.toSpliced(movedTo, 1).toSpliced(index, 0, page.items[movedTo] as Item)
      return { page: new LoopPage(call.name, { items }, call.key), index }
    }
    if (item !== undefined && item !== null) {
      const items = page.items.toSpliced(index, 0, JSON.parse(item.json) as Item)
      return { page: new LoopPage(call.name, { items }, call.key, { index, keyText: item.keyText }), index }
    }
    if (item === null && !call.ignoresStepChanges)
      throw loopError(
        name,
        'cannot finish an item that has left its page, because the item is too large or is no JSON value. Make the page return the item again and retry the run, or retry with ignoreStepChanges to skip the item.',
      )
    checkpoint.repeats ??= 'item'
    checkpoint.serial++
    checkpoint.scheduled = checkpoint.item = undefined
    return { page, index }
  }

  #enter(loop: Loop, scope: LoopScope, position: number | `page ${number}`): LoopScope {
    scope.loop = loop
    scope.key = loopScopeOf(loop.name, position)
    this.#busy.add(loop)
    this.#parts.attempt.beginWork()
    return scope
  }

  #release(loop: Loop): void {
    if (!this.#busy.delete(loop)) return
    this.#parts.attempt.waits.onResultDelivered()
    this.#parts.attempt.endWork()
  }

  /** Stops the loop between two items if the attempt is over or must continue in another process. */
  #pauseIfNeeded(loop: Loop): Promise<never> | undefined {
    const { host, attempt } = this.#parts
    if (attempt.hasEnded || this.#isStopped) return NEVER_SETTLES
    if (attempt.isAborted || !attempt.waits.handsOver) return attempt.blockIfAborted()
    this.#save(loop)
    return attempt.waits.postpone({ ...loop.step, at: host.now() })
  }

  /** Adds the checkpoint to the next write. */
  #save({ checkpoint, noteKey, name, locate, advancedAt }: Loop): void {
    const { host, log } = this.#parts
    if (locate !== undefined) checkpoint.bookmark = locate()
    const { scope, done, pages } = checkpoint
    const note = noteEntry(log.steps, noteKey, checkpoint)
    // The revision grows with the position, so that a merge favours the attempt that got further.
    log.appendBeforeNextStep({ ...note, tries: Math.max(note.tries, done + pages), at: advancedAt })
    if (scope !== '' || host.progress !== this.#reportedProgress) return
    host.reportProgress({ loop: name, done })
    this.#reportedProgress = host.progress
  }

  async #commit(loop: Loop, followUps?: readonly Uint8Array[]): Promise<void> {
    const { attempt } = this.#parts
    if (attempt.hasEnded) return NEVER_SETTLES
    this.#save(loop)
    attempt.beginWork()
    await attempt.commit(followUps)
    attempt.waits.onResultDelivered()
    attempt.endWork()
  }

  /** Creates the follow-ups of the items that ended a loop within `outerScope`. Called when the handler continues. */
  flushExits(outerScope = ''): void {
    const { attempt, log } = this.#parts
    if (this.#exits.size === 0 || attempt.isAborted || attempt.hasEnded) return
    for (const [loop, { key, followUps = [] }] of this.#exits) {
      if (!key.startsWith(outerScope)) continue
      this.#exits.delete(loop)
      const { scheduled = 0 } = loop.checkpoint
      if (followUps.length <= scheduled) continue
      loop.checkpoint.scheduled = followUps.length
      this.#save(loop)
      log.flush(followUps.slice(scheduled))
    }
  }

  /** Called when the handler settles. A loop that the handler did not await must not keep the run open. */
  stop(): void {
    this.#isStopped = true
    for (const loop of this.#busy) this.#release(loop)
  }
}

/** Returns true if the caller has only inherited the scope, because its own branch began right after the loop. */
function isInOtherBranch({ branch = '' }: LoopScope): boolean {
  if (branch === '') return false
  const stack = captureStack()
  // The outermost index is the last one.
  return isAwaitedByHandler(stack) && branchOf(stack) !== '' && !`.${branchOf(stack)}`.endsWith(`.${branch}`)
}
