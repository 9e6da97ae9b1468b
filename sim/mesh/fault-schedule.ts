/**
 * Schedules the faults of a mesh simulation. Each promised fault is placed once, and the fault phase grows until they
 * all fit. Further faults arrive at random times.
 *
 * The faults stay within what the design tolerates. A node has one disabling fault at a time. A majority of the
 * original members keep their disks. In a gentle mix, no node is partitioned from a majority. With tasks, a further
 * member is removed only after acknowledged changes have had time to reach all replicas, so no data loss is acceptable.
 */

import type { Random } from '../../src/ports/random.ts'
import { TIMINGS, type TimingProfile } from '../../src/protocols/membership/timings.ts'
import { pickOf } from '../seeded-random.ts'
import { type PlannedFault, randomPermutation } from './faults/fault.ts'
import { getMeshFault } from './faults/index.ts'
import type { Mix } from './mixes.ts'

/** Faults that block some links. Two of them together may leave a node without a majority. */
const LINK_BLOCKING_FAULTS = ['one-way', 'flip-flop', 'clog']
/**
 * From this mesh size, two disconnected nodes can check each other's liveness through three relays, which is enough
 * even at maximum packet loss. In smaller meshes, plans that must keep all nodes healthy never combine blocked links
 * with packet loss.
 */
const RELAY_SAFE_MESH_SIZE = 6
/** Minimum gap between two disabling faults of one node. Without it, the node would rarely be up. */
export const FAULT_COOLDOWN_MS = 10_000
/** Time after a fault within which every change reaches all replicas. */
const REPLICATION_MS_MAX = 40_000
/** Simulations of at least this length multiply the fault rate by `SOAK_FAULT_RATE`. */
export const SOAK_MINUTES = 60
const SOAK_FAULT_RATE = 0.05
/** Nodes that stay up in multi-hour simulations, because only a long-lived process can reveal a leak. */
const LONG_LIVED_NODES = [0, 1]
/**
 * With tasks, an unreachable member is declared gone after this time, so that ranges move even in short simulations.
 */
export const GONE_AFTER_MS = 12_000
/** Time within which a lost member is declared gone and its ranges are replicated elsewhere. */
const REREPLICATION_MS = GONE_AFTER_MS + 15_000
/** Faults that neither remove a member nor prevent replication. */
const HARMLESS_FAULTS = [
  ...['join', 'worker-loss', 'slow-disk', 'restart'],
  ...['clock-step', 'clock-skew', 'clock-drift', 'old-zones'],
]

/** Faults that separate two groups of nodes without leaving a path for a relay. */
export const FULL_PARTITIONS: readonly string[] = ['halves', 'isolate']
const PARTITIONS = [...FULL_PARTITIONS, 'bridge', 'flip-flop', 'one-way']
/** A promised partition lasts this many probe intervals. A majority usually takes over after five to eight. */
const PARTITION_PROBES = 10
/** Faults that go through all nodes. A shorter duration would omit some nodes. */
const ROLLING_FAULTS = ['rolling-restart', 'upgrade']
/** Time from the start of a process until its engine runs. */
const BOOT_MS = 1000
/** A random subset has at most one fault for each such period, or `SHORT_SUBSET_SIZE` faults if that is more. */
const SUBSET_MS_PER_FAULT = 6000
const SHORT_SUBSET_SIZE = 4
/** Random placements of one fault that are tried before the fault phase grows. */
const PLACEMENT_TRIES = 30

interface ScheduleOptions {
  readonly random: Random
  readonly size: number
  readonly mix: Mix
  readonly profile: TimingProfile
  /** The requested length of the fault phase. */
  readonly lastsMs: number
  /** Multiplies the default rate of each fault. */
  readonly pace: number
  readonly reserves: readonly number[]
  /** When each node starts, if the faults begin during the bootstrap. */
  readonly startTimes: readonly number[]
}

interface FaultSchedule {
  readonly strikes: readonly PlannedFault[]
  readonly promisedFaults: readonly string[]
  /** The actual length of the fault phase. */
  readonly lastsMs: number
}

/** How long a promised fault must act on running nodes. Only partitions have a minimum. */
export function effectiveMsMin(fault: string, profile: TimingProfile): number {
  return PARTITIONS.includes(fault) ? PARTITION_PROBES * TIMINGS[profile].probeMs : 0
}

/** Returns the faults that a seed enables. A random subset always includes a partition. */
export function drawFaults(random: Random, mix: Mix, lastsMs: number): readonly string[] {
  if (mix.usesRandomSubset !== true) return mix.faults
  const partition = pickOf(
    random,
    mix.faults.filter(fault => FULL_PARTITIONS.includes(fault)),
  )
  const others = shuffled(random, mix.faults).filter(fault => fault !== partition && random.float() < 0.4)
  return [partition, ...others].slice(0, Math.max(SHORT_SUBSET_SIZE, lastsMs / SUBSET_MS_PER_FAULT))
}

export function scheduleFaults(faults: readonly string[], options: ScheduleOptions): FaultSchedule {
  const { random } = options
  const possible = shuffled(random, faults).filter(fault => drawStrike(fault, options) !== undefined)
  // A mesh of three or four nodes tolerates the loss of only one member.
  const removal = possible.find(removesMember)
  const promisedFaults = possible.filter(fault => !removesMember(fault) || fault === removal)
  let { lastsMs } = options
  let promised = placePromised(promisedFaults, lastsMs, options)
  while (promised === undefined) {
    lastsMs += 1000 * Math.ceil(lastsMs / 30_000)
    promised = placePromised(promisedFaults, lastsMs, options)
  }
  const pace = options.pace * (lastsHours(options) ? SOAK_FAULT_RATE : 1)
  const arrivals = possible.flatMap(fault => {
    const found: { fault: string; atMs: number }[] = []
    const next = (): number => (-Math.log(1 - random.float()) * getMeshFault(fault).meanMs) / pace
    for (let atMs = next(); atMs < lastsMs; atMs += next()) found.push({ fault, atMs })
    return found
  })
  const strikes = [...promised]
  for (const { fault, atMs } of arrivals.sort(byStart)) {
    const drawn = drawStrike(fault, options, 1)
    if (drawn === undefined) continue
    const strike = { ...drawn, atMs }
    if (canAdd(strike, strikes, promised, options)) strikes.push(strike)
  }
  return { strikes: strikes.sort(byStart), promisedFaults, lastsMs }
}

/** Places each fault so that it ends within `phaseMs`. Returns undefined if a fault finds no room. */
function placePromised(
  faults: readonly string[],
  phaseMs: number,
  options: ScheduleOptions,
): PlannedFault[] | undefined {
  const { random, profile } = options
  const placed: PlannedFault[] = []
  // The workload needs some time to create the tasks that a fault can harm.
  const earliestMs = Math.min(3000, 0.2 * phaseMs)
  const place = (fault: string): boolean => {
    for (let i = 0; i < PLACEMENT_TRIES; i++) {
      const drawn = drawStrike(fault, options)
      if (drawn === undefined) continue
      const cappedMs = ROLLING_FAULTS.includes(fault)
        ? drawn.lastsMs
        : Math.min(drawn.lastsMs, 0.6 * options.lastsMs)
      const lastsMs = Math.max(cappedMs, effectiveMsMin(fault, profile))
      const slackMs = phaseMs - earliestMs - lastsMs
      const strike = { ...drawn, lastsMs, atMs: earliestMs + random.float() * slackMs }
      if (slackMs <= 0 || !canAdd(strike, placed, [...placed, strike], options)) continue
      placed.push(strike)
      return true
    }
    return false
  }
  return faults.every(place) ? placed : undefined
}

/** Draws a fault's targets and duration. Returns undefined if the fault does not apply to this mesh. */
function drawStrike(
  fault: string,
  options: ScheduleOptions,
  tries = PLACEMENT_TRIES,
): Omit<PlannedFault, 'atMs'> | undefined {
  const { random, size, reserves } = options
  const { isGentle = false, hasTasks = false } = options.mix
  const { plan, disablesNodes } = getMeshFault(fault)
  if (removesMember(fault) && size < 3) return undefined
  const spared = disablesNodes && lastsHours(options) ? LONG_LIVED_NODES : []
  for (let i = 0; i < tries; i++) {
    const shape = plan({ random, size, isGentle, hasTasks, reserves })
    if (shape === undefined || shape.others?.length === 0) return undefined
    if (!shape.nodes.some(node => spared.includes(node))) return { fault, ...shape }
  }
  return undefined
}

/** Whether the mesh tolerates one more fault, and all promised faults still act on running nodes. */
function canAdd(
  strike: PlannedFault,
  strikes: readonly PlannedFault[],
  promised: readonly PlannedFault[],
  options: ScheduleOptions,
): boolean {
  const { size } = options
  const { isGentle = false, hasTasks = false } = options.mix
  const conflicts = (other: PlannedFault): boolean =>
    other.atMs <= strike.atMs
      ? faultsConflict(strike, other, isGentle, size)
      : faultsConflict(other, strike, isGentle, size)
  if (strikes.some(conflicts)) return false
  const all = [...strikes, strike]
  const removals = all.filter(({ fault }) => removesMember(fault))
  if (removals.length >= size / 2) return false
  const before = (later: PlannedFault): PlannedFault[] => all.filter(({ atMs }) => atMs < later.atMs)
  const laterRemovals = removals.filter(({ atMs }) => atMs >= strike.atMs)
  if (hasTasks && laterRemovals.some(removal => risksDataLoss(removal, before(removal)))) return false
  const affected = promised.filter(
    each => each === strike || disablesNodesDuring(strike, each, options.profile),
  )
  return !affected.some(each => missesItsTargets(each, all, options))
}

/** Whether all nodes on one side of the fault may be down when the fault should act on them. */
function missesItsTargets(
  strike: PlannedFault,
  all: readonly PlannedFault[],
  { profile, startTimes }: ScheduleOptions,
): boolean {
  const outages = all.filter(other => other !== strike && disablesNodesDuring(other, strike, profile))
  const mayBeDown = (node: number): boolean =>
    strike.atMs < (startTimes[node] ?? 0) + BOOT_MS || outages.some(({ nodes }) => nodes.includes(node))
  return [strike.nodes, strike.others ?? []].some(side => side.length > 0 && side.every(mayBeDown))
}

function disablesNodesDuring(
  outage: PlannedFault,
  { fault, atMs }: PlannedFault,
  profile: TimingProfile,
): boolean {
  return (
    (outage.fault === 'leave' || atMs < outage.atMs + outage.lastsMs + FAULT_COOLDOWN_MS) &&
    outage.atMs <= atMs + effectiveMsMin(fault, profile) &&
    getMeshFault(outage.fault).disablesNodes
  )
}

/** Whether the later fault conflicts with the earlier one and must be dropped. */
function faultsConflict(
  later: PlannedFault,
  earlier: PlannedFault,
  isGentle: boolean,
  size: number,
): boolean {
  if (later.atMs >= earlier.atMs + earlier.lastsMs + FAULT_COOLDOWN_MS) return false
  const overlaps = later.atMs < earlier.atMs + earlier.lastsMs
  if (overlaps && later.fault === earlier.fault && !getMeshFault(later.fault).disablesNodes) return true
  const worst = size < RELAY_SAFE_MESH_SIZE ? [...LINK_BLOCKING_FAULTS, 'loss'] : LINK_BLOCKING_FAULTS
  if (overlaps && isGentle && worst.includes(later.fault) && worst.includes(earlier.fault)) return true
  if (!getMeshFault(later.fault).disablesNodes || !getMeshFault(earlier.fault).disablesNodes) return false
  return later.nodes.some(node => earlier.nodes.includes(node))
}

/**
 * Whether the fault would remove another member before replication has recovered. The first removal is always safe,
 * because acknowledged changes have at least two replicas.
 */
function risksDataLoss(later: PlannedFault, earlier: readonly PlannedFault[]): boolean {
  const renews = ({ fault }: PlannedFault): boolean => removesMember(fault)
  if (!renews(later) || !earlier.some(renews)) return false
  return earlier.some(other => {
    if (HARMLESS_FAULTS.includes(other.fault)) return false
    return later.atMs < other.atMs + other.lastsMs + (renews(other) ? REREPLICATION_MS : REPLICATION_MS_MAX)
  })
}

function removesMember(fault: string): boolean {
  return getMeshFault(fault).removesMember === true
}

function lastsHours({ lastsMs }: ScheduleOptions): boolean {
  return lastsMs >= SOAK_MINUTES * 60_000
}

function byStart(a: { readonly atMs: number }, b: { readonly atMs: number }): number {
  return a.atMs - b.atMs
}

function shuffled(random: Random, faults: readonly string[]): string[] {
  return randomPermutation(random, faults.length).map(at => faults[at] as string)
}
