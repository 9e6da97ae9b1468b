/**
 * The driver shared by standalone and mesh simulations. It sets up the trace and the mutant, runs the simulation, and
 * collects the checkers' results.
 */

import type { Random } from '../src/ports/random.ts'
import { distinctFailures, type Failure, type FailureKind } from './failures.ts'
import type { Mutant } from './mutants/mutant.ts'
import type { StoreHook } from './process.ts'
import type { SeedResult } from './seed-runner.ts'
import { installDeterministicStacks } from './stack-traces.ts'
import { Trace } from './trace.ts'
import type { Recording } from './viewer/recording.ts'
import type { VirtualClock } from './virtual-clock.ts'

export interface RunOptions {
  readonly seed: number
  /** Virtual minutes with faults. */
  readonly minutes: number
  /** A bug to inject into every engine. */
  readonly mutant?: Mutant | undefined
  readonly traceFile?: string | undefined
  /** Whether to include a recording for the timeline viewer in the result. */
  readonly recorded?: boolean | undefined
  readonly verbose?: boolean | undefined
}

export class SimulationHistory {
  readonly clock: VirtualClock
  /** Violations that were found during the run. */
  readonly faults: string[] = []
  readonly counters: Record<string, number> = {}
  /** When fault injection ended. */
  healedAt = Number.POSITIVE_INFINITY
  endedAt = Number.POSITIVE_INFINITY
  /** Number of timers still active after a graceful shutdown. */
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

  recordMax(name: string, value: number): void {
    this.counters[name] = Math.max(this.counters[name] ?? 0, value)
  }

  /** Records a violation by a node or by the simulator itself. */
  fault(text: string): void {
    this.faults.push(text)
  }
}

export interface World {
  run(): Promise<void>
  /** Runs all checkers, and calls `fail` for each violation. */
  runCheckers(fail: (checker: string, text: string, kind?: FailureKind) => void): void
  /** Returns an explanation if the simulation did too little work to be meaningful. */
  tooLittleWork(): string | undefined
  /** Absent if the timeline viewer cannot show this kind of simulation. */
  recording?(): Recording
}

/** Maximum number of violations reported per checker. */
const REPORTED_VIOLATIONS_MAX = 5
const ABORTED_MESSAGE = 'the simulation itself failed'

/** Runs one simulation and its checkers. `random` is passed to the injected bug, if there is one. */
export async function runWorld(
  options: Omit<RunOptions, 'minutes'>,
  history: SimulationHistory,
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
  const restoreStacks = installDeterministicStacks()
  const mutant = options.mutant?.apply({ clock, random })
  const world = make(trace, mutant?.store)
  await world.run().catch((error: unknown) => failed(ABORTED_MESSAGE, error))
  await new Promise(resolve => setImmediate(resolve))
  process.off('unhandledRejection', rejected)
  restoreStacks()
  mutant?.undo()
  trace.close()
  const faults = [...history.faults]
  // Skip the checkers if the simulation was aborted, because it has already failed.
  const violations: Failure[] = []
  if (Number.isFinite(history.endedAt))
    world.runCheckers((checker, text, kind = 'safety') => violations.push({ kind, checker, text }))
  for (const [name, found] of Map.groupBy(violations, ({ checker }) => checker)) {
    for (const { text } of found.slice(0, REPORTED_VIOLATIONS_MAX)) faults.push(`${name}: ${text}`)
    if (found.length > REPORTED_VIOLATIONS_MAX)
      faults.push(`${name}: and ${found.length - REPORTED_VIOLATIONS_MAX} more`)
  }
  const tooLittle = history.faults.length === 0 ? world.tooLittleWork() : undefined
  if (tooLittle !== undefined) {
    faults.push(`too little work: ${tooLittle}`)
    violations.push({ kind: 'inconclusive', checker: 'too little work', text: tooLittle })
  }
  for (const text of history.faults)
    violations.push({
      kind: text.includes(ABORTED_MESSAGE) ? 'inconclusive' : 'safety',
      checker: 'runtime',
      text,
    })
  const { hash, latest, events } = trace
  return {
    seed,
    hash,
    faults,
    latest,
    events,
    failures: distinctFailures(violations),
    counters: history.counters,
    virtualMs: history.now - startedAt,
    ...(recorded && world.recording !== undefined ? { recording: world.recording() } : {}),
  }
}
