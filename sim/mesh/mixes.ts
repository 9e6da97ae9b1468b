/** A mix is a named combination of faults, workloads and a bootstrap mode for a mesh simulation. */

import { pickOf, SeededRandom } from '../seeded-random.ts'
import { MESH_FAULTS, TASK_FAULTS } from './faults/index.ts'

/** Lets each seed pick its own mix (see {@link drawMix}). */
export const ANY_MIX = 'any'
/** Lets each seed pick a mix with tasks, and run it with tiny capacities (capacities.ts). */
export const BACKLOG_MIX = 'backlog'
/** Runs the decision workload (sim/mesh/decisions). Odd seeds get one long partition, and even seeds the faults of a task mix. */
export const DECISIONS_MIX = 'decisions'
/** Runs the decision workload while some nodes can reach each other only through a third. */
export const MISSING_LINK_MIX = 'missing-link'
/** The mixes that are planned separately, and that `ANY_MIX` never picks. */
export const SPECIAL_MIXES: readonly string[] = [BACKLOG_MIX, DECISIONS_MIX, MISSING_LINK_MIX]

export interface Mix {
  readonly faults: readonly string[]
  /** Whether each seed enables only a random subset of the faults. Such a mix must include `halves` or `isolate`. */
  readonly usesRandomSubset?: boolean
  /** Whether to omit faults that would justify declaring a running node dead. */
  readonly isGentle?: boolean
  /** The bootstrap mode, which is random by default. `crowd` starts more fresh nodes than `expect`. */
  readonly founding?: 'alone' | 'expect' | 'crowd'
  /** Whether faults begin during the bootstrap instead of after it. */
  readonly isEarly?: boolean
  /** Whether clients schedule tasks. Otherwise, only membership is tested. */
  readonly hasTasks?: boolean
  /** Whether some handlers hang or throw fatal errors. */
  readonly hasBadHandlers?: boolean
  /** Whether half of the tasks are exactly-once or at-most-once. */
  readonly hasStrict?: boolean
  /** Whether to add handlers with limits, and ordered tasks. */
  readonly hasFlow?: boolean
  /** Whether to replace the default workload with freezes, skips, backfills and task dependencies. */
  readonly hasTiming?: boolean
  /** With `hasTiming`, whether the workload exercises `when.per` instead. */
  readonly hasPeriods?: boolean
  /** Whether to run only the audit workload, at a higher rate. */
  readonly isAuditOnly?: boolean
  /** Whether clients call at a high rate, and continue during recovery. */
  readonly isRush?: boolean
  /** Whether the simulation runs cron tasks across a daylight saving transition. */
  readonly hasDstTransition?: boolean
  /** Whether each range has a single replica, and so is unavailable while that member is down. */
  readonly isKeptOnce?: boolean
  /** Minimum mesh size. Default: 3. */
  readonly nodesMin?: number
  /** Maximum mesh size. Default: 20. */
  readonly nodesMax?: number
}

/** Mixes that test membership without tasks. */
export const MEMBERSHIP_MIXES: Readonly<Record<string, Mix>> = {
  /** No faults. */
  calm: { faults: [] },
  loss: { faults: ['loss', 'clock-step'], isGentle: true },
  'one-way': { faults: ['one-way', 'clog'], isGentle: true },
  'flip-flop': { faults: ['flip-flop', 'slow-links'], isGentle: true },
  /** Combines the faults that must never cause a healthy node to be declared dead. */
  gentle: {
    faults: ['loss', 'one-way', 'flip-flop', 'slow-links', 'clock-step', 'crash', 'power-cut', 'pause'],
    isGentle: true,
  },
  crash: { faults: ['crash', 'power-cut', 'restart', 'pause'] },
  'mass-crash': { faults: ['mass-crash'], nodesMin: 6 },
  partition: { faults: ['halves', 'isolate', 'flip-flop', 'clog'] },
  store: { faults: ['wipe', 'rollback', 'crash', 'halves'] },
  founding: {
    faults: ['crash', 'power-cut', 'halves', 'isolate', 'one-way', 'loss', 'pause'],
    founding: 'expect',
    isEarly: true,
  },
  /** Starts more fresh nodes than the `expect` option announces. */
  crowd: {
    faults: ['loss', 'slow-links', 'clock-step'],
    founding: 'crowd',
    isEarly: true,
    nodesMin: 3,
    nodesMax: 9,
  },
  all: { faults: MESH_FAULTS.map(fault => fault.name), usesRandomSubset: true },
}

/** Mixes with tasks. The planner limits the faults so that no acknowledged change may be lost. */
export const TASK_MIXES: Readonly<Record<string, Mix>> = {
  'task-calm': { faults: [], hasTasks: true },
  'task-crash': {
    faults: ['crash', 'power-cut', 'restart', 'pause', 'worker-loss', 'slow-disk', 'failed-sync'],
    hasTasks: true,
  },
  'task-partition': {
    faults: ['halves', 'isolate', 'flip-flop', 'one-way', 'clog', 'loss', 'slow-links'],
    hasTasks: true,
  },
  'task-moves': {
    faults: ['join', 'leave', 'replace', 'restart', 'rolling-restart', 'worker-loss'],
    hasTasks: true,
  },
  /**
   * Overloads machines while nodes join and restart. A duplicate run needs an explanation other than slowness, such as
   * a node that was declared unreachable.
   */
  'task-busy': { faults: ['busy-machine', 'join', 'restart', 'rolling-restart'], hasTasks: true },
  /** Disk loss and rollback. An isolated node that loses its disk must not have acknowledged unreplicated changes. */
  'task-disks': {
    faults: ['wipe', 'rollback', 'isolate', 'restart-all', 'power-cut', 'slow-disk', 'failed-sync'],
    hasTasks: true,
  },
  /** Cron schedules across a daylight saving transition. */
  'task-night': {
    faults: ['crash', 'power-cut', 'restart', 'halves', 'isolate', 'join', 'worker-loss', 'old-zones'],
    usesRandomSubset: true,
    hasTasks: true,
    hasDstTransition: true,
  },
  /** Calls are always in flight, even while nodes catch up after a partition. */
  'task-rush': {
    faults: ['halves', 'isolate', 'flip-flop', 'crash'],
    hasTasks: true,
    isRush: true,
    nodesMax: 5,
  },
  'task-clocks': { faults: ['clock-skew', 'clock-drift', 'crash', 'restart', 'worker-loss'], hasTasks: true },
  'task-handlers': { faults: ['worker-loss', 'crash', 'restart'], hasTasks: true, hasBadHandlers: true },
  /** Models a shared database, where data is never lost and another node reopens a dead member's store. */
  'task-once': {
    faults: [
      ...['crash', 'power-cut', 'restart', 'pause', 'join', 'leave', 'rolling-restart'],
      ...['isolate', 'worker-loss', 'slow-disk', 'restart-all'],
    ],
    usesRandomSubset: true,
    hasTasks: true,
    isKeptOnce: true,
  },
  /** A rolling upgrade to an incompatible wire protocol. */
  'task-upgrade': { faults: ['upgrade', 'worker-loss', 'crash'], hasTasks: true },
  'task-lone': { faults: ['lone-wipe', 'worker-loss', 'restart'], hasTasks: true },
  'task-links': { faults: ['bridge', 'swizzle', 'one-way', 'crash'], hasTasks: true },
  /** Corrupt, failing and full disks. The engine must stop or wait without losing data. */
  'task-rot': { faults: ['torn-write', 'bit-flip', 'disk-full', 'failed-sync', 'crash'], hasTasks: true },
  'task-storm': {
    faults: [...MESH_FAULTS, ...TASK_FAULTS].map(fault => fault.name),
    usesRandomSubset: true,
    hasTasks: true,
    hasBadHandlers: true,
  },
}

/** The task mixes with half of the tasks strict, such as `strict-crash`. */
const STRICT_MIXES: Readonly<Record<string, Mix>> = Object.fromEntries(
  Object.entries(TASK_MIXES).map(([name, mix]) => [
    name.replace('task-', 'strict-'),
    { ...mix, hasStrict: true },
  ]),
)

/** The task mixes with limits and ordered tasks, such as `flow-crash`. */
const FLOW_MIXES: Readonly<Record<string, Mix>> = Object.fromEntries(
  Object.entries(TASK_MIXES).map(([name, mix]) => [
    name.replace('task-', 'flow-'),
    { ...mix, hasFlow: true },
  ]),
)

/** The task mixes with freezes, skips, backfills and `when`, such as `timing-crash`. */
const TIMING_MIXES: Readonly<Record<string, Mix>> = Object.fromEntries(
  Object.entries(TASK_MIXES)
    .filter(([, { hasDstTransition: isNight, isRush }]) => isNight !== true && isRush !== true)
    .map(([name, mix]) => [name.replace('task-', 'timing-'), { ...mix, hasTiming: true }]),
)

/** The mixes with `when.per`. */
const PERIOD_MIXES: Readonly<Record<string, Mix>> = Object.fromEntries(
  Object.entries(TIMING_MIXES)
    .filter(([name]) => /^timing-(calm|crash|partition|storm)$/.test(name))
    .map(([name, mix]) => [name.replace('timing-', 'period-'), { ...mix, hasPeriods: true }]),
)

const AUDIT_MIX: Mix = { faults: ['halves', 'isolate'], hasTasks: true, isAuditOnly: true, nodesMax: 5 }

export const MESH_MIXES: Readonly<Record<string, Mix>> = {
  ...MEMBERSHIP_MIXES,
  ...TASK_MIXES,
  ...STRICT_MIXES,
  ...FLOW_MIXES,
  ...TIMING_MIXES,
  ...PERIOD_MIXES,
  'task-audit': AUDIT_MIX,
  'strict-audit': { ...AUDIT_MIX, hasStrict: true },
}

/** Picks the mix that supplies the faults of a `decisions` seed. */
export function drawDecisionFaults(seed: number): string {
  const names = Object.keys(TASK_MIXES).filter(name => name !== 'task-calm')
  return pickOf(new SeededRandom(`mesh decision mix ${seed}`), names)
}

export function drawBacklogMix(seed: number): string {
  const names = Object.keys(MESH_MIXES).filter(name => MESH_MIXES[name]?.hasTasks === true)
  return pickOf(new SeededRandom(`mesh backlog mix ${seed}`), names)
}

/**
 * Picks the fault mix for a seed, among those possible with this many nodes. Even seeds get a mix with strict tasks,
 * and odd seeds get one without.
 */
export function drawMix(seed: number, nodes = Number.POSITIVE_INFINITY): string {
  const names = Object.entries(MESH_MIXES)
    .filter(([, { hasStrict = false, nodesMin = 0 }]) => hasStrict === (seed % 2 === 0) && nodesMin <= nodes)
    .map(([name]) => name)
  // A separate random stream selects the period mixes, so that all other seeds keep their mix.
  const isPeriodMix = (name: string): boolean => Object.hasOwn(PERIOD_MIXES, name)
  const candidate = pickOf(new SeededRandom(`mesh period mix ${seed}`), names)
  if (isPeriodMix(candidate)) return candidate
  return pickOf(
    new SeededRandom(`mesh mix ${seed}`),
    names.filter(name => !isPeriodMix(name)),
  )
}
