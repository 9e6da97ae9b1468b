/**
 * History: the observations of the simulated users. Each call with the instants of its sending and its acknowledgement, each
 * attempt as its handler saw it, each reported end, and the faults of the node. The checkers judge from this alone.
 *
 * Instants named `at` are on the monotonic clock, which never jumps; those with `wall` in their names are epoch ms.
 */

import type { Policy } from '../src/model/task/policy.ts'
import type { Schedule } from '../src/model/task/schedule/schedule.ts'
import type { StatusView, TaskView } from '../src/model/task/views.ts'
import { RunHistory } from './run.ts'
import type { VirtualClock } from './virtual-clock.ts'

export type Method = 'schedule' | 'cancel' | 'pause' | 'resume' | 'trigger' | 'retry'

/** The behaviour of a task's handler; drawn by the workload, carried out by the clients. */
export interface Conduct {
  readonly durationMs: readonly [min: number, max: number]
  /** Share of attempts that throw. */
  readonly failShare: number
  /** The number of first attempts that throw in any case. */
  readonly failFirst: number
  /** Share of attempts that don't end until they are aborted. */
  readonly hangShare: number
  readonly fatalShare: number
  /** Tasks that a completed attempt schedules. */
  readonly followUps: number
}

/** The default behaviour of a handler. */
export const QUICK: Conduct = {
  durationMs: [1, 20],
  failShare: 0,
  failFirst: 0,
  hangShare: 0,
  fatalShare: 0,
  followUps: 0,
}

/** The content of a schedule call. */
export interface Spec {
  readonly name: string
  readonly tenant?: string
  readonly schedule: Schedule
  readonly policy: Policy
  /** JSON; undefined for none. */
  readonly payload: string | undefined
  readonly conduct: Conduct
  readonly keyTtlMs: number
  readonly ifAbsent: boolean
  readonly isGenerated: boolean
  readonly madeAtWall: number
}

/** One changing call, from its first sending to its acknowledgement. */
export interface Op {
  readonly method: Method | 'send'
  readonly story: Story
  readonly caller: string
  readonly n: number
  /** The task id, or a run id. */
  readonly target: string
  readonly spec: Spec | undefined
  readonly sentAt: number
  readonly madeAtWall: number
  sendCount: number
  /** The first acknowledgement. */
  ackAt: number | undefined
  /** created, replaced, exists; for other methods 'done'; or the code of an error. */
  outcome: string | undefined
  answer: Record<string, unknown> | undefined
  /** Its effect is unknown: refused as too old after it had been sent before. */
  unknown: boolean
}

/** A call that was not sent yet. */
export const UNSENT = {
  sendCount: 0,
  ackAt: undefined,
  outcome: undefined,
  answer: undefined,
  unknown: false,
}

/** All calls about one task id, and all observations of it. */
export interface Story<O extends Op = Op> {
  readonly id: string
  /** loose: its calls overlap, so only properties that hold in any order are checked. */
  readonly loose: boolean
  readonly ops: O[]
  readonly attempts: Attempt[]
  readonly ends: End[]
  /** Instants that the engine reported as missed. */
  missed: number
  /** Made by a completed run: its story begins there. */
  parent: { readonly runId: string; readonly spec: Spec; readonly attempts: Attempt[] } | undefined
}

export function newStory<O extends Op>(id: string, loose = false): Story<O> {
  return { id, loose, ops: [], attempts: [], ends: [], missed: 0, parent: undefined }
}

/** The story of an id, which begins if there is none. */
export function storyIn<O extends Op>(stories: Map<string, Story<O>>, id: string, loose: boolean): Story<O> {
  const story = stories.get(id) ?? newStory(id, loose)
  stories.set(id, story)
  return story
}

/** The last schedule that was asked for. */
export function lastSpecOf(story: Story): Spec | undefined {
  return story.ops.findLast(op => op.spec !== undefined)?.spec
}

export function recurs(story: Story): boolean {
  return (lastSpecOf(story)?.schedule.kind ?? 'at') !== 'at'
}

export function isCancelled(story: Story): boolean {
  return story.ops.at(-1)?.method === 'cancel'
}

export function isPaused(story: Story): boolean {
  return story.ops.findLast(op => op.method !== 'trigger' && op.method !== 'retry')?.method === 'pause'
}

export interface Attempt {
  readonly story: Story
  readonly runId: string
  readonly life: number
  readonly instant: number
  readonly attempt: number
  readonly fence: string | undefined
  readonly client: number
  /** The life of the engine that sent it. */
  readonly boot: number
  readonly receivedAt: number
  readonly startedAt: number
  readonly startedWall: number
  /** The op with its payload, or why the payload is wrong. */
  readonly version: Op | undefined
  readonly payloadFault: string | undefined
  endedAt: number | undefined
  endedWall: number | undefined
  /** killed: its process died; orphaned: it ended without a connection to the engine. */
  end: 'completed' | 'failed' | 'fatal' | 'killed' | 'orphaned' | undefined
  result: string | undefined
  abortedAt: number | undefined
  abortReason: string | undefined
}

/** The end of a run as the engine reported it, and so as it is on disk. */
interface End {
  readonly runId: string
  readonly state: string
  readonly at: number
  readonly boot: number
  readonly result: unknown
  readonly attempt: number
  readonly from: 'event' | 'result'
}

/** A span in which the node was disturbed; `late`: runs may be late in it, or missed by their policy. */
interface Disturbance {
  readonly kind: string
  readonly from: number
  to: number
}

/** A life of the engine. */
export interface Boot {
  readonly number: number
  readonly startedAt: number
  readyAt: number | undefined
  endedAt: number | undefined
  how: 'crash' | 'died' | 'stopped' | undefined
}

export class History extends RunHistory {
  readonly stories = new Map<string, Story>()
  readonly boots: Boot[] = []
  readonly disturbances: Disturbance[] = []
  /** Jumps of the wall clock: from `at` on, wall = monotonic + offset. */
  readonly offsets: Array<{ readonly at: number; readonly offset: number }> = []
  /** The lost connections of workers while the engine lived. */
  readonly workersLost: Array<{ readonly at: number; readonly client: number }> = []
  /** All pages of tasks() at the end, and after one more restart. */
  listed: readonly TaskView[] = []
  listedAgain: readonly TaskView[] = []
  status: StatusView | undefined
  /** The engine's queue, or its memory, is so small that due runs may wait until they count as missed. */
  queueIsShort = false

  constructor(clock: VirtualClock) {
    super(clock)
    this.offsets.push({ at: 0, offset: clock.wallOffset })
  }

  story(id: string, loose = false): Story {
    return storyIn(this.stories, id, loose)
  }

  override fault(text: string): void {
    if (this.faults.length < 100) this.faults.push(`at ${this.now.toFixed(3)}: ${text}`)
  }

  jumped(): void {
    this.offsets.push({ at: this.now, offset: this.clock.wallOffset })
  }

  /** Opens a disturbance; the returned function ends it. */
  disturb(kind: string): () => void {
    const disturbance: Disturbance = { kind, from: this.now, to: Number.POSITIVE_INFINITY }
    this.disturbances.push(disturbance)
    return () => {
      disturbance.to = this.now
    }
  }

  get boot(): Boot | undefined {
    return this.boots.at(-1)
  }

  wallAt(at: number): number {
    let offset = this.offsets[0]?.offset ?? 0
    for (const each of this.offsets) if (each.at <= at) offset = each.offset
    return at + offset
  }

  /** The first instant at or after `from` when the wall clock shows `wall` or more; Infinity if it never does. */
  reachedAt(wall: number, from: number): number {
    for (const [i, { at, offset }] of this.offsets.entries()) {
      const until = this.offsets[i + 1]?.at ?? Number.POSITIVE_INFINITY
      if (until <= from) continue
      const reached = Math.max(wall - offset, at, from)
      if (reached < until) return reached
    }
    return Number.POSITIVE_INFINITY
  }

  /** The latest wall time that was shown up to `at`, from `since` on. */
  highestWall(at: number, since = Number.NEGATIVE_INFINITY): number {
    let highest = Number.NEGATIVE_INFINITY
    for (const [i, each] of this.offsets.entries()) {
      if (each.at > at) break
      const until = Math.min(at, this.offsets[i + 1]?.at ?? Number.POSITIVE_INFINITY)
      if (until >= since) highest = Math.max(highest, until + each.offset)
    }
    return highest
  }

  /** The earliest one that was shown in the span. */
  lowestWall(since: number, until: number): number {
    const set = this.offsets.filter(({ at }) => at > since && at <= until)
    return Math.min(this.wallAt(since), ...set.map(({ at, offset }) => at + offset))
  }

  /** The latest instant at or after `from` at which the node had recovered from a disturbance; `from` if there was none. */
  calmFrom(from: number, marginMs: number): number {
    let calm = from
    let moved = true
    while (moved) {
      moved = false
      for (const each of this.disturbances) {
        if (each.from - marginMs <= calm && calm < each.to + marginMs) {
          calm = each.to + marginMs
          moved = true
        }
      }
    }
    return calm
  }

  /** Waiting runs of a handler at the end; 0 if none of them was started any more: then it is stuck, not busy. */
  waitingAtEnd(name: string): number {
    const lately = this.endedAt - 5000
    const isBusy = [...this.stories.values()].some(({ attempts }) =>
      attempts.some(each => each.startedAt > lately && each.version?.spec?.name === name),
    )
    if (!isBusy) return 0
    return this.listed.flatMap(task => task.open).filter(run => run.name === name && run.state === 'queued')
      .length
  }

  /** True if something disturbed the node in [from, to]. */
  disturbed(from: number, to: number, kind?: string): boolean {
    return this.disturbances.some(
      each => each.from <= to && each.to >= from && (kind === undefined || each.kind === kind),
    )
  }

  /** True if the engine of an attempt, or its worker, was lost between the two instants. */
  lostBetween(from: number, to: number): boolean {
    return this.lossesBetween(from, to) > 0
  }

  lossesBetween(from: number, to: number): number {
    const isIn = (at: number | undefined): boolean => at !== undefined && at >= from && at <= to
    return (
      this.boots.filter(boot => isIn(boot.endedAt)).length +
      this.workersLost.filter(lost => isIn(lost.at)).length
    )
  }
}
