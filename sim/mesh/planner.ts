/**
 * Planner: the plan of a seed's mesh, drawn before it starts: its mix, its size and R, its founding, the distances between
 * nodes, and the faults with their targets and instants. It is data that follows from (seed, mix, minutes, nodes) alone.
 *
 * It keeps the faults within the promises of the design: a node has one fault at a time; most of the first stores keep their
 * disks (a mesh that lost every disk is lost); and in a gentle mix no node is cut off from a majority, so that there is no
 * excuse for an alarm. With tasks, a store is taken away only after the others' acknowledged changes had the time to reach
 * all stores that should have them: then nothing may be lost.
 */

import type { Random } from '../../src/ports/random.ts'
import { quorumOf, type TimingProfile } from '../../src/protocols/membership/timings.ts'
import { LAN, type LinkConditions, WAN } from '../network/link.ts'
import { below, SeededRandom } from '../seeded-random.ts'
import { type MeshFault, type Strike, shuffled } from './faults/fault.ts'
import { meshFault } from './faults/index.ts'
import { ANY_MIX, drawMix, MESH_MIXES, type Mix } from './mixes.ts'
import { NIGHTS, type Night } from './tasks/calendar-draws.ts'
import type { TaskPlan } from './tasks/task-workload.ts'

interface PlanOptions {
  readonly seed: number
  /** One of them, or {@link ANY_MIX}: drawn. */
  readonly mix: string
  /** Virtual minutes with faults. */
  readonly minutes: number
  /** Undefined: 3 to 20, drawn. */
  readonly nodes?: number | undefined
}

export interface NodePlan {
  readonly startAtMs: number
  /** `expect` of its first life; undefined: it founds alone, or not at all. */
  readonly expect: number | undefined
  /** It founds the mesh alone. */
  readonly isFounder: boolean
  readonly zone: string
  /** It joins by a strike. */
  readonly isReserve?: boolean
}

export interface MeshPlan {
  readonly mix: string
  readonly nodes: readonly NodePlan[]
  /** R: the number of copies of a range, if there are as many nodes. W follows from it and the roster. */
  readonly replicas: number
  readonly isKeptOnce?: boolean
  readonly profile: TimingProfile
  readonly conditions: LinkConditions
  readonly faults: readonly string[]
  readonly isGentle: boolean
  /** In the order of their instants, from the beginning of the faults. */
  readonly strikes: readonly Strike[]
  readonly isEarly: boolean
  /** More fresh stores than `expect`: there need not be a mesh in the end, but there must not be two. */
  readonly isCrowded: boolean
  /** Bytes of a state, or a welcome, in one frame; undefined: the whole roster fits. */
  readonly chunkBytes: number | undefined
  /** They die at the end of the faults, and stay dead. */
  readonly leftDead: readonly number[]
  /** Undefined: there are no tasks. */
  readonly tasks: TaskPlan | undefined
  /** Users go on after the end of the faults, until all nodes that were cut off have caught up. */
  readonly isRush?: boolean
  /** The time on wall clocks at the beginning; undefined: any day. */
  readonly wallMs?: number | undefined
}

/** The most nodes that join later. */
const RESERVES_MAX = 6
/** Room for some members, as a real frame has room for some hundred. */
const PAGE_BYTES = 400
/** These cut nodes off from each other: two of them together may leave a node without a majority. */
const CUTTING = ['one-way', 'flip-flop', 'clog']
/**
 * From this size on, two nodes that are cut off from each other have three helpers between them: enough even if every link
 * loses a third. In smaller meshes a gentle mix does not combine a cut with such a loss.
 */
const HELPED_SIZE = 6
/** A node has no fault for this long after its return: otherwise it would hardly ever be up. */
const PEACE_MS = 10_000
/** After the last fault every change is on all stores of its list within this, ms. */
const COPY_MS = 40_000
/** Each cron task has only a few instants that prove anything. */
const RECURRING_AT_NIGHT = 30
/** Mean time between two calls of all users. */
const GAPS_MS = [150, 300, 600]
/** In long runs users make fewer calls: the faults take the time there, and calls cost the most. */
const LONG_GAPS_MS = [600, 2000, 4000]
const RUSH_GAPS_MS = [40, 60]
export const LONG_MINUTES = 3
/** In runs of at least this length faults are less frequent, by this share of their pace. */
const HOURS_MINUTES = 60
const HOURS_PACE = 0.05
const HOURS_GAPS_MS = [4000]
/** These nodes have no faults then: only a process that lives for hours can show a leak. */
const SPARED = [0, 1]
/** In a mesh with tasks a store is gone after this time away, so that a short seed sees ranges move. */
export const GONE_AFTER_MS = 12_000
/** After this a store that does not come back is gone, and another one has copied its ranges, ms. */
const RENEWED_MS = GONE_AFTER_MS + 15_000
/** These take no store away, and let each receive everything. */
const HARMLESS = [
  ...['join', 'worker-loss', 'slow-disk', 'restart'],
  ...['clock-step', 'clock-skew', 'clock-drift', 'old-zones'],
]

/** Share of the seeds with tasks in which some handlers have steps. */
const STEPS_SHARE = 0.5
/** Three are the default. With two both have to acknowledge: one may be lost. */
const REPLICAS = [2, 3, 3, 3, 5]

export function planMesh(options: PlanOptions): MeshPlan {
  const name = options.mix === ANY_MIX ? drawMix(options.seed, options.nodes) : options.mix
  const mix = MESH_MIXES[name]
  if (mix === undefined) throw new Error(`there is no mix ${name}`)
  const random = new SeededRandom(`mesh plan ${options.seed}`)
  const { nodesMin: least = 3, nodesMax: most = 20 } = mix
  // Small ones are more frequent.
  const bias = mix.hasTasks === true ? 6 : 2
  const size = options.nodes ?? least + Math.floor(random.float() ** bias * (most - least + 1))
  const founding = mix.founding ?? (random.float() < 0.5 ? 'alone' : 'expect')
  const isFar = random.float() < 0.2
  const faults = mix.faults.filter(() => !mix.isDrawn || random.float() < 0.4)
  const own = new SeededRandom(`mesh tasks ${options.seed}`)
  // Separate streams, so that new draws leave the rest of a seed unchanged.
  const shape = new SeededRandom(`mesh shape ${options.seed}`)
  const drawn = REPLICAS[below(shape, REPLICAS.length)] as number
  const replicas = mix.isKeptOnce === true ? 1 : drawn
  const isNear = !isFar && shape.float() < 0.25
  const reserves = Array.from(
    { length: faults.includes('join') ? 1 + below(own, RESERVES_MAX) : 0 },
    (_, at) => size + at,
  )
  const strikes = planStrikes(random, faults.map(meshFault), {
    size,
    mix,
    lastsMs: options.minutes * 60_000,
    reserves,
  })
  const profile = isFar ? 'wan' : isNear ? 'local' : 'lan'
  const ofNight = new SeededRandom(`mesh night ${options.seed}`)
  const night =
    mix.isNight === true || faults.includes('old-zones') ? NIGHTS[below(ofNight, NIGHTS.length)] : undefined
  const beforeMs = Math.floor(20_000 + ofNight.float() * options.minutes * 60_000)
  return {
    mix: name,
    nodes: [...planNodes(random, size, founding), ...reserves.map(() => RESERVE)],
    replicas,
    ...(mix.isKeptOnce === true ? { isKeptOnce: true } : {}),
    profile,
    conditions: CONDITIONS[profile],
    faults,
    isGentle: mix.isGentle === true,
    strikes,
    isEarly: mix.isEarly === true,
    isCrowded: founding === 'crowd',
    chunkBytes: faults.includes('join') && own.float() < 0.5 ? PAGE_BYTES : undefined,
    leftDead:
      faults.includes('mass-crash') && mix.hasTasks !== true
        ? shuffled(random, size).slice(0, below(random, size / 2))
        : [],
    tasks:
      mix.hasTasks === true
        ? {
            ...planTasks(own, mix.isRush ? RUSH_GAPS_MS : gapsOf(options.minutes), night, mix.hasBadHandlers),
            ...(new SeededRandom(`mesh steps ${options.seed}`).float() < STEPS_SHARE
              ? { hasSteps: true, hasSagas: true }
              : {}),
            ...(mix.hasStrict === true ? { hasStrict: true } : {}),
            // Audited tasks are never removed, which the hourly comparison would report as a leak.
            ...(mix.hasTiming !== true && options.minutes < HOURS_MINUTES ? { hasAudit: true } : {}),
            ...(mix.isAuditOnly === true
              ? { hasAudit: true, calls: [], hasSteps: false, hasSagas: false }
              : {}),
            ...(mix.hasFlow === true ? { hasFlow: true } : {}),
            // The judges of the usual calls would take a freeze for an outage.
            ...(mix.hasTiming === true
              ? { hasTiming: true, calls: [], hasSteps: false, hasSagas: false }
              : {}),
          }
        : undefined,
    isRush: mix.isRush === true,
    wallMs: night === undefined ? undefined : night.at - beforeMs,
  }
}

/** The draws of a seed, in a few words. */
export function drawnOf({ mix, ...plan }: MeshPlan): string {
  return `${mix}, ${shapeOf(plan)}`
}

export function shapeOf({ nodes, replicas, profile }: Omit<MeshPlan, 'mix'>): string {
  return `${nodes.length} nodes, R ${replicas}, W ${quorumOf(replicas, nodes.length)}, ${profile}`
}

/** The links without faults. */
export const CONDITIONS: Readonly<Record<TimingProfile, LinkConditions>> = {
  local: LAN,
  lan: LAN,
  wan: { ...WAN, loss: 0 },
}

export const RESERVE: NodePlan = {
  startAtMs: Number.POSITIVE_INFINITY,
  expect: undefined,
  isFounder: false,
  zone: '',
  isReserve: true,
}

function gapsOf(minutes: number): readonly number[] {
  if (minutes >= HOURS_MINUTES) return HOURS_GAPS_MS
  return minutes < LONG_MINUTES ? GAPS_MS : LONG_GAPS_MS
}

function planTasks(
  random: Random,
  gapsMs: readonly number[],
  night: Night | undefined,
  isBad = false,
): TaskPlan {
  const plan = {
    ...(isBad ? { isBad } : {}),
    clients: 1 + below(random, 5),
    gapMs: gapsMs[below(random, gapsMs.length)] as number,
    recurringMax: 2 + below(random, 8),
    repeatShare: [0, 0.05, 0.2][below(random, 3)] as number,
    embeddedShare: [0, 0.5, 1][below(random, 3)] as number,
  }
  return night === undefined ? plan : { ...plan, night, recurringMax: RECURRING_AT_NIGHT }
}

function planNodes(random: Random, size: number, founding: 'alone' | 'expect' | 'crowd'): NodePlan[] {
  const expect = founding === 'crowd' ? size - 1 : Math.min(size, 3 + 2 * below(random, 2))
  const spreadMs = random.float() < 0.5 ? 100 : 15_000
  return Array.from({ length: size }, (_, number) => {
    const isFounder = founding === 'alone' && number === 0
    const founds = founding === 'crowd' || (founding === 'expect' && number < expect)
    return {
      startAtMs: isFounder ? 0 : random.float() * spreadMs,
      expect: founds ? expect : undefined,
      isFounder,
      zone: ['', 'a', 'b', 'c'][below(random, 4)] as string,
    }
  })
}

interface StrikesOptions {
  readonly size: number
  readonly mix: Mix
  readonly lastsMs: number
  readonly reserves: readonly number[]
}

function planStrikes(
  random: Random,
  faults: readonly MeshFault[],
  { size, mix, lastsMs, reserves }: StrikesOptions,
): Strike[] {
  const isGentle = mix.isGentle === true
  const hasTasks = mix.hasTasks === true
  const lastsHours = lastsMs >= HOURS_MINUTES * 60_000
  const pace = (0.6 + 1.4 * random.float()) * (lastsHours ? HOURS_PACE : 1)
  const instants = faults.flatMap(fault => {
    const found: { fault: MeshFault; atMs: number }[] = []
    const next = (): number => (-Math.log(1 - random.float()) * fault.meanMs) / pace
    for (let atMs = next(); atMs < lastsMs; atMs += next()) found.push({ fault, atMs })
    return found
  })
  instants.sort((a, b) => a.atMs - b.atMs)
  const strikes: Strike[] = []
  let renewalsLeft = Math.ceil(size / 2) - 1
  for (const { fault, atMs } of instants) {
    if (fault.renewsStore === true && renewalsLeft === 0) continue
    const shape = fault.plan({ random, size, isGentle, hasTasks, reserves })
    if (shape === undefined) continue
    if (lastsHours && fault.takesNodes && SPARED.some(node => shape.nodes.includes(node))) continue
    const strike = { fault: fault.name, atMs, ...shape }
    if (strikes.some(other => collide(strike, other, isGentle, size))) continue
    if (hasTasks && wouldLose(strike, strikes)) continue
    if (fault.renewsStore === true) renewalsLeft--
    strikes.push(strike)
  }
  return strikes
}

/** Whether the later strike must not happen because of the earlier one. */
function collide(later: Strike, earlier: Strike, isGentle: boolean, size: number): boolean {
  const overlaps = later.atMs < earlier.atMs + earlier.lastsMs
  if (overlaps && later.fault === earlier.fault && !meshFault(later.fault).takesNodes) return true
  const worst = size < HELPED_SIZE ? [...CUTTING, 'loss'] : CUTTING
  if (overlaps && isGentle && worst.includes(later.fault) && worst.includes(earlier.fault)) return true
  if (!meshFault(later.fault).takesNodes || !meshFault(earlier.fault).takesNodes) return false
  const isClose = later.atMs < earlier.atMs + earlier.lastsMs + PEACE_MS
  return isClose && later.nodes.some(node => earlier.nodes.includes(node))
}

/**
 * Whether it would take a store away before all stores that should have its changes are sure to have them. Acknowledged
 * changes are on two stores at least, so one may always go.
 */
function wouldLose(later: Strike, earlier: readonly Strike[]): boolean {
  const renews = ({ fault }: Strike): boolean => meshFault(fault).renewsStore === true
  if (!renews(later) || !earlier.some(renews)) return false
  return earlier.some(other => {
    if (HARMLESS.includes(other.fault)) return false
    return later.atMs < other.atMs + other.lastsMs + (renews(other) ? RENEWED_MS : COPY_MS)
  })
}
