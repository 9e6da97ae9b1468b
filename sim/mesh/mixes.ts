/** Named mixes: the faults that may strike a mesh, and its beginning. */

import { pickOf, SeededRandom } from '../seeded-random.ts'
import { MESH_FAULTS, TASK_FAULTS } from './faults/index.ts'

/** Each seed draws one of all other mixes: see {@link drawMix}. */
export const ANY_MIX = 'any'

export interface Mix {
  readonly faults: readonly string[]
  /** Each seed draws some of the faults. */
  readonly isDrawn?: boolean
  /** No running node may ever be held for dead: faults that would excuse it don't strike. */
  readonly isGentle?: boolean
  /** Default: drawn. `crowd`: more fresh nodes than `expect`. */
  readonly founding?: 'alone' | 'expect' | 'crowd'
  /** The faults begin with the first start, not after the founding. */
  readonly isEarly?: boolean
  /** Users schedule tasks, and handlers run them. */
  readonly hasTasks?: boolean
  /** Some handlers hang, and some always fail. */
  readonly hasBadHandlers?: boolean
  /** Every second task is exactly-once or at-most-once. */
  readonly hasStrict?: boolean
  /** Some handlers have limits, and some tasks are in order. */
  readonly hasFlow?: boolean
  /** In the place of the usual calls users freeze the mesh, backfill, and let tasks wait for others. */
  readonly hasTiming?: boolean
  /** The audit workload runs alone, at a higher rate. */
  readonly isAuditOnly?: boolean
  /** Users call all the time. */
  readonly isRush?: boolean
  /** The run takes place in a night of a clock change, and recurring tasks have calendars. */
  readonly isNight?: boolean
  /** Each range is in one store, and only its own start brings that back. */
  readonly isKeptOnce?: boolean
  /** Default: 3. */
  readonly nodesMin?: number
  /** Default: 20. */
  readonly nodesMax?: number
}

/** Without tasks: membership only. */
export const MEMBERSHIP_MIXES: Readonly<Record<string, Mix>> = {
  /** No fault at all. */
  calm: { faults: [] },
  loss: { faults: ['loss', 'clock-step'], isGentle: true },
  'one-way': { faults: ['one-way', 'clog'], isGentle: true },
  'flip-flop': { faults: ['flip-flop', 'slow-links'], isGentle: true },
  /** All faults together that no healthy node may suffer from. */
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
  /**
   * There are no partitions or crashes here: of four stores that expect three, two pairs that don't know of each other are
   * each a majority of three, and could found two meshes.
   */
  crowd: {
    faults: ['loss', 'slow-links', 'clock-step'],
    founding: 'crowd',
    isEarly: true,
    nodesMin: 3,
    nodesMax: 9,
  },
  all: { faults: MESH_FAULTS.map(fault => fault.name), isDrawn: true },
}

/** With tasks. Nothing that the design promises to keep may be lost: see the planner. */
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
  /** No node fails: every repeated run here is a violation, unless a late node is held for away. */
  'task-busy': { faults: ['busy-machine', 'join', 'restart', 'rolling-restart'], hasTasks: true },
  /** An isolated node can't share its changes: if its disk is lost then, they must not have been acknowledged. */
  'task-disks': {
    faults: ['wipe', 'rollback', 'isolate', 'restart-all', 'power-cut', 'slow-disk', 'failed-sync'],
    hasTasks: true,
  },
  /** A night with a clock change in some zone. */
  'task-night': {
    faults: ['crash', 'power-cut', 'restart', 'halves', 'isolate', 'join', 'worker-loss', 'old-zones'],
    isDrawn: true,
    hasTasks: true,
    isNight: true,
  },
  /** Users call so often that there is always something under way, also while nodes catch up after a partition. */
  'task-rush': {
    faults: ['halves', 'isolate', 'flip-flop', 'crash'],
    hasTasks: true,
    isRush: true,
    nodesMax: 5,
  },
  'task-clocks': { faults: ['clock-skew', 'clock-drift', 'crash', 'restart', 'worker-loss'], hasTasks: true },
  'task-handlers': { faults: ['worker-loss', 'crash', 'restart'], hasTasks: true, hasBadHandlers: true },
  /** In a database, where no store is lost, and another node opens that of a dead one. */
  'task-once': {
    faults: [
      ...['crash', 'power-cut', 'restart', 'pause', 'join', 'leave', 'rolling-restart'],
      ...['isolate', 'worker-loss', 'slow-disk', 'restart-all'],
    ],
    isDrawn: true,
    hasTasks: true,
    isKeptOnce: true,
  },
  /** The old version of the wire protocol is not known any more. */
  'task-upgrade': { faults: ['upgrade', 'worker-loss', 'crash'], hasTasks: true },
  'task-lone': { faults: ['lone-wipe', 'worker-loss', 'restart'], hasTasks: true },
  'task-links': { faults: ['bridge', 'swizzle', 'one-way', 'crash'], hasTasks: true },
  /** Disk faults short of a loss: the engine stops, or waits, and nothing is lost. */
  'task-rot': { faults: ['torn-write', 'bit-flip', 'disk-full', 'failed-sync', 'crash'], hasTasks: true },
  'task-storm': {
    faults: [...MESH_FAULTS, ...TASK_FAULTS].map(fault => fault.name),
    isDrawn: true,
    hasTasks: true,
    hasBadHandlers: true,
  },
}

/** The same, and every second task is strict: `strict-crash` and so on. */
const STRICT_MIXES: Readonly<Record<string, Mix>> = Object.fromEntries(
  Object.entries(TASK_MIXES).map(([name, mix]) => [
    name.replace('task-', 'strict-'),
    { ...mix, hasStrict: true },
  ]),
)

/** With limits and tasks in order: `flow-crash` and so on. */
const FLOW_MIXES: Readonly<Record<string, Mix>> = Object.fromEntries(
  Object.entries(TASK_MIXES).map(([name, mix]) => [
    name.replace('task-', 'flow-'),
    { ...mix, hasFlow: true },
  ]),
)

/** With freezes, skips, backfills and `when`: `timing-crash` and so on. */
const TIMING_MIXES: Readonly<Record<string, Mix>> = Object.fromEntries(
  Object.entries(TASK_MIXES)
    .filter(([, { isNight, isRush }]) => isNight !== true && isRush !== true)
    .map(([name, mix]) => [name.replace('task-', 'timing-'), { ...mix, hasTiming: true }]),
)

const AUDIT: Mix = { faults: ['halves', 'isolate'], hasTasks: true, isAuditOnly: true, nodesMax: 5 }

export const MESH_MIXES: Readonly<Record<string, Mix>> = {
  ...MEMBERSHIP_MIXES,
  ...TASK_MIXES,
  ...STRICT_MIXES,
  ...FLOW_MIXES,
  ...TIMING_MIXES,
  'task-audit': AUDIT,
  'strict-audit': { ...AUDIT, hasStrict: true },
}

/** Even seeds draw a strict mix. Odd seeds draw any other mix that is possible with this many nodes. */
export function drawMix(seed: number, nodes = Number.POSITIVE_INFINITY): string {
  const names = Object.entries(MESH_MIXES)
    .filter(([, { hasStrict = false, nodesMin = 0 }]) => hasStrict === (seed % 2 === 0) && nodesMin <= nodes)
    .map(([name]) => name)
  return pickOf(new SeededRandom(`mesh mix ${seed}`), names)
}
