/** What the run of a node and that of a mesh have in common: the trace, the known bug, what is counted, and the judges at the end. */

import type { Random } from '../src/ports/random.ts'
import { distinctFailures, type Failure, type FailureKind } from './failures.ts'
import type { Mutant } from './mutants/mutant.ts'
import type { StoreHook } from './process.ts'
import type { SeedResult } from './seed-runner.ts'
import { portableStacks } from './stack-traces.ts'
import { Trace } from './trace.ts'
import type { Recording } from './viewer/recording.ts'
import type { VirtualClock } from './virtual-clock.ts'

export interface RunOptions {
  readonly seed: number
  /** Virtual minutes with faults. */
  readonly minutes: number
  /** A known bug in every engine. */
  readonly mutant?: Mutant | undefined
  readonly traceFile?: string | undefined
  /** The result has a recording. */
  readonly recorded?: boolean | undefined
  readonly verbose?: boolean | undefined
}

export class RunHistory {
  readonly clock: VirtualClock
  /** Violations that were found during the run. */
  readonly faults: string[] = []
  readonly counters: Record<string, number> = {}
  /** Faults are off from then on. */
  healedAt = Number.POSITIVE_INFINITY
  endedAt = Number.POSITIVE_INFINITY
  /** Timers that were left after an orderly stop. */
  timersLeft = 0

  constructor(clock: VirtualClock) {
    this.clock = clock
  }

  get now(): number {
    return this.clock.monotonic()
  }

  count(name: string, by = 1): void {
    this.counters[name] = (this.counters[name] ?? 0) + by
  }

  most(name: string, value: number): void {
    this.counters[name] = Math.max(this.counters[name] ?? 0, value)
  }

  /** The simulation itself, or a node, broke a rule. */
  fault(text: string): void {
    this.faults.push(text)
  }
}

export interface World {
  run(): Promise<void>
  /** Tells each violation, with the name of its checker. */
  judge(fail: (checker: string, text: string, kind?: FailureKind) => void): void
  /** A sentence about the missing work of a run that did too little to prove anything. */
  tooLittleWork(): string | undefined
  recording(): Recording
}

/** Most violations of one checker that are told. */
const TOLD_MAX = 5
const ABORTED = 'the simulation itself failed'

/** `random` is the known bug's. */
export async function runWorld(
  options: RunOptions,
  history: RunHistory,
  random: Random,
  make: (trace: Trace, storeHook: StoreHook | undefined) => World,
): Promise<SeedResult> {
  const { clock, now: startedAt } = history
  const { seed, traceFile: file, verbose = false, recorded = false } = options
  const trace = new Trace(clock, { file, verbose, keepsNotes: recorded })
  const failed = (what: string, error: unknown): void =>
    history.fault(`${what}: ${error instanceof Error ? error.stack : String(error)}`)
  const rejected = (error: unknown): void => failed('unhandled rejection', error)
  process.on('unhandledRejection', rejected)
  const restoreStacks = portableStacks()
  const mutant = options.mutant?.apply({ clock, random })
  const world = make(trace, mutant?.store)
  await world.run().catch((error: unknown) => failed(ABORTED, error))
  await new Promise(resolve => setImmediate(resolve))
  process.off('unhandledRejection', rejected)
  restoreStacks()
  mutant?.undo()
  trace.close()
  const faults = [...history.faults]
  // A run that did not end properly has failed already; there is nothing to judge.
  const violations: Failure[] = []
  if (Number.isFinite(history.endedAt))
    world.judge((checker, text, kind = 'safety') => violations.push({ kind, checker, text }))
  for (const [name, found] of Map.groupBy(violations, ({ checker }) => checker)) {
    for (const { text } of found.slice(0, TOLD_MAX)) faults.push(`${name}: ${text}`)
    if (found.length > TOLD_MAX) faults.push(`${name}: and ${found.length - TOLD_MAX} more`)
  }
  const tooLittle = history.faults.length === 0 ? world.tooLittleWork() : undefined
  if (tooLittle !== undefined) {
    faults.push(`too little work: ${tooLittle}`)
    violations.push({ kind: 'inconclusive', checker: 'too little work', text: tooLittle })
  }
  for (const text of history.faults)
    violations.push({ kind: text.includes(ABORTED) ? 'inconclusive' : 'safety', checker: 'runtime', text })
  const { hash, latest, events } = trace
  return {
    ...{ seed, hash, faults, latest, events },
    failures: distinctFailures(violations),
    counters: history.counters,
    virtualMs: history.now - startedAt,
    ...(recorded ? { recording: world.recording() } : {}),
  }
}
