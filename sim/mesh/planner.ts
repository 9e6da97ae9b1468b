/**
 * Plans a mesh simulation before it starts: the mix, mesh size, replica count, bootstrap mode, latencies and fault
 * schedule. The plan is plain data that depends only on the seed, mix, minutes and nodes.
 */

import type { MeshOptions } from '../../src/engine/mesh/mesh-contract.ts'
import type { Random } from '../../src/ports/random.ts'
import { quorumOf, type TimingProfile } from '../../src/protocols/membership/timings.ts'
import { IDLE_TIMEOUT_MS, LAN, type LinkConditions, WAN } from '../network/link.ts'
import { below, SeededRandom } from '../seeded-random.ts'
import { type Capacities, drawCapacities } from './capacities.ts'
import { drawFaults, effectiveMsMin, SOAK_MINUTES, scheduleFaults } from './fault-schedule.ts'
import { type PlannedFault, randomPermutation } from './faults/fault.ts'
import {
  ANY_MIX,
  BACKLOG_MIX,
  DECISIONS_MIX,
  drawBacklogMix,
  drawDecisionFaults,
  drawMix,
  MESH_MIXES,
  MISSING_LINK_MIX,
  type Mix,
} from './mixes.ts'
import { DST_TRANSITIONS, type DstTransition } from './tasks/dst-schedules.ts'
import type { TaskPlan } from './tasks/task-workload.ts'

interface PlanOptions {
  readonly seed: number
  /** The name of a mix, or {@link ANY_MIX} or {@link BACKLOG_MIX} to let the seed choose. */
  readonly mix: string
  /** Virtual minutes with faults. The plan takes longer if its promised faults need more time. */
  readonly minutes: number
  /** The mesh size. By default, the seed chooses 3 to 20. */
  readonly nodes?: number | undefined
  readonly partitions?: MeshPlan['partitions']
}

export interface NodePlan {
  readonly startAtMs: number
  /** The node's `expect` option. It is undefined if the node bootstraps on its own or only joins. */
  readonly expect: number | undefined
  /** Whether the node bootstraps the mesh on its own. */
  readonly isFounder: boolean
  readonly zone: string
  /** Whether the node is a spare that starts only through a `join` fault. */
  readonly isReserve?: boolean
}

export interface MeshPlan {
  readonly mix: string
  readonly nodes: readonly NodePlan[]
  /** Replicas per range (R), if there are that many nodes. The write quorum follows from R and the member count. */
  readonly replicas: number
  /** Whether each range has a single replica, as with a shared database. */
  readonly isKeptOnce?: boolean
  /** The nodes' `mesh.partitions` option. */
  readonly partitions?: MeshOptions['partitions']
  readonly profile: TimingProfile
  readonly conditions: LinkConditions
  readonly faults: readonly string[]
  /** The faults that must take effect. Otherwise, the simulation is inconclusive. */
  readonly promisedFaults?: readonly string[] | undefined
  /** The length of the fault phase, if the promised faults need more than the requested minutes. */
  readonly extendedMinutes?: number | undefined
  /** Whether faults must leave every running node connected to a majority. */
  readonly isGentle: boolean
  /** The planned faults, sorted by start time. */
  readonly strikes: readonly PlannedFault[]
  /** Whether faults begin during the bootstrap instead of after it. */
  readonly isEarly: boolean
  /** Chunk size for membership state and welcome messages. By default, the whole member list fits in one frame. */
  readonly chunkBytes: number | undefined
  /** Nodes that are killed at the end of the fault phase and never restarted. */
  readonly leftDead: readonly number[]
  /** The task workload, or undefined in membership-only simulations. */
  readonly tasks: TaskPlan | undefined
  /** Whether calls continue after the fault phase, until all partitioned nodes have caught up. */
  readonly isRush?: boolean
  /** The initial wall-clock time, if the date matters. */
  readonly wallMs?: number | undefined
  /** Replaces the engines' default capacities. */
  readonly capacities?: Capacities
}

/** Maximum number of nodes that join later. */
const SPARE_NODES_MAX = 6
/** A chunk size that fits only a few members, to test chunking in small meshes. A real frame fits hundreds. */
const SMALL_CHUNK_BYTES = 400
/**
 * Maximum number of recurring tasks in daylight saving simulations. It is high, because each task has only a few
 * occurrences near the transition.
 */
const DST_RECURRING_MAX = 30
/** Choices for the mean time between two calls, across all clients. */
const CALL_GAP_CHOICES_MS = [150, 300, 600]
/**
 * Choices for the mean time between two calls in long simulations. These make fewer calls, because calls cost the most
 * CPU time.
 */
const LONG_RUN_CALL_GAPS_MS = [600, 2000, 4000]
const HIGH_LOAD_CALL_GAPS_MS = [40, 60]
const DECISION_CALL_GAPS_MS = [600]
export const LONG_SIMULATION_MINUTES = 3
const SOAK_CALL_GAPS_MS = [4000]

const SMALL_MESH_FRACTION = 0.9
/** A relay takes over only after the direct connection has timed out. The `progress` checker then needs some calls. */
const MISSING_LINK_MS_MIN = IDLE_TIMEOUT_MS + 15_000
/** Fraction of the seeds with tasks that also run workflows. */
const WORKFLOW_SEED_FRACTION = 0.5
/**
 * Choices for the replica count, weighted towards the default of 3. Even 2 tolerates a lost disk, because both replicas
 * must acknowledge each write.
 */
const REPLICA_COUNT_CHOICES = [2, 3, 3, 3, 5]

export function planMesh(options: PlanOptions): MeshPlan {
  if (options.mix === BACKLOG_MIX) {
    // In a large mesh, no node owns enough tasks for a backlog.
    const nodes = options.nodes ?? 3 + (options.seed % 2)
    const plan = planMesh({ ...options, nodes, mix: drawBacklogMix(options.seed) })
    return { ...plan, capacities: drawCapacities(options.seed) }
  }
  if (options.mix === DECISIONS_MIX) return planDecisions(options)
  if (options.mix === MISSING_LINK_MIX) return planMissingLink(options)
  const name = options.mix === ANY_MIX ? drawMix(options.seed, options.nodes) : options.mix
  const mix = MESH_MIXES[name]
  if (mix === undefined) throw new Error(`there is no mix ${name}`)
  const random = new SeededRandom(`mesh plan ${options.seed}`)
  const size = options.nodes ?? drawSize(random, mix)
  const founding = mix.founding ?? (random.float() < 0.5 ? 'alone' : 'expect')
  const isWan = random.float() < 0.2
  const requestedMs = options.minutes * 60_000
  const faults = drawFaults(random, mix, requestedMs)
  const own = new SeededRandom(`mesh tasks ${options.seed}`)
  // Each part of the plan has its own random generator, so that adding a random choice to one part does not change the
  // others.
  const shape = new SeededRandom(`mesh shape ${options.seed}`)
  const drawn = REPLICA_COUNT_CHOICES[below(shape, REPLICA_COUNT_CHOICES.length)] as number
  const replicas = mix.isKeptOnce === true ? 1 : drawn
  const isLocal = !isWan && shape.float() < 0.25
  const reserves = Array.from(
    { length: faults.includes('join') ? 1 + below(own, SPARE_NODES_MAX) : 0 },
    (_, at) => size + at,
  )
  const profile = isWan ? 'wan' : isLocal ? 'local' : 'lan'
  const pace = 0.6 + 1.4 * random.float()
  const nodes = planNodes(random, size, founding)
  const { strikes, promisedFaults, lastsMs } = scheduleFaults(faults, {
    random,
    size,
    mix,
    profile,
    pace,
    reserves,
    lastsMs: requestedMs,
    startTimes: mix.isEarly === true ? nodes.map(({ startAtMs }) => startAtMs) : [],
  })
  const gapsMs = mix.isRush ? HIGH_LOAD_CALL_GAPS_MS : callGapChoices(options.minutes)
  // An extended fault phase spreads out the calls, because calls cost the most CPU time.
  const spreadGapsMs = gapsMs.map(gapMs =>
    Math.min(Math.round((gapMs * lastsMs) / requestedMs), Math.max(...gapsMs)),
  )
  const dstRandom = new SeededRandom(`mesh night ${options.seed}`)
  const night =
    mix.hasDstTransition === true || faults.includes('old-zones')
      ? DST_TRANSITIONS[below(dstRandom, DST_TRANSITIONS.length)]
      : undefined
  const beforeMs = Math.floor(20_000 + dstRandom.float() * options.minutes * 60_000)
  return {
    mix: name,
    nodes: [...nodes, ...reserves.map(() => SPARE_NODE_PLAN)],
    replicas,
    ...(mix.isKeptOnce === true ? { isKeptOnce: true } : {}),
    ...(options.partitions === undefined ? {} : { partitions: options.partitions }),
    profile,
    conditions: LINK_CONDITIONS_BY_PROFILE[profile],
    faults,
    promisedFaults,
    extendedMinutes: lastsMs > requestedMs ? lastsMs / 60_000 : undefined,
    isGentle: mix.isGentle === true,
    strikes,
    isEarly: mix.isEarly === true,
    chunkBytes: faults.includes('join') && own.float() < 0.5 ? SMALL_CHUNK_BYTES : undefined,
    leftDead:
      faults.includes('mass-crash') && mix.hasTasks !== true
        ? randomPermutation(random, size).slice(0, below(random, size / 2))
        : [],
    tasks:
      mix.hasTasks === true
        ? {
            ...planTasks(own, spreadGapsMs, night, mix.hasBadHandlers),
            ...(new SeededRandom(`mesh steps ${options.seed}`).float() < WORKFLOW_SEED_FRACTION
              ? { hasSteps: true, hasSagas: true }
              : {}),
            ...(mix.hasStrict === true ? { hasStrict: true } : {}),
            // Multi-hour simulations omit the audit workload. It never removes its tasks, which the hourly check would
            // report as a leak.
            ...(mix.hasTiming !== true && options.minutes < SOAK_MINUTES ? { hasAudit: true } : {}),
            ...(mix.isAuditOnly === true
              ? { hasAudit: true, calls: [], hasSteps: false, hasSagas: false }
              : {}),
            ...(mix.hasFlow === true ? { hasFlow: true } : {}),
            ...(mix.hasPeriods === true ? { hasPeriods: true } : {}),
            // Disable the default workload, because its checkers would mistake a freeze for an outage.
            ...(mix.hasTiming === true
              ? { hasTiming: true, calls: [], hasSteps: false, hasSagas: false }
              : {}),
          }
        : undefined,
    isRush: mix.isRush === true,
    wallMs: night === undefined ? undefined : night.at - beforeMs,
  }
}

function planDecisions(options: PlanOptions): MeshPlan {
  const { seed, minutes } = options
  const random = new SeededRandom(`mesh decisions ${seed}`)
  const drawnSize = 2 + below(random, 6)
  const { nodes: size = drawnSize } = options
  const hasOneSplit = seed % 2 === 1
  const plan = planMesh({
    ...options,
    nodes: size,
    mix: hasOneSplit ? 'task-calm' : drawDecisionFaults(seed),
  })
  const order = randomPermutation(random, size)
  const count = 1 + below(random, Math.floor(size / 2))
  // Random partitions are mostly too short for either side to take over the other side's ranges.
  const split: PlannedFault = {
    fault: 'halves',
    nodes: order.slice(0, count),
    others: order.slice(count),
    atMs: (0.2 + 0.1 * random.float()) * minutes * 60_000,
    lastsMs: (0.3 + 0.5 * random.float()) * minutes * 60_000,
  }
  return {
    ...plan,
    ...(hasOneSplit && size > 1 ? onlyFault(split, effectiveMsMin(split.fault, plan.profile), minutes) : {}),
    mix: hasOneSplit ? DECISIONS_MIX : `${DECISIONS_MIX} with ${plan.mix}`,
    isRush: false,
    tasks: {
      ...planTasks(random, DECISION_CALL_GAPS_MS, undefined),
      calls: [],
      hasSteps: true,
      hasSagas: true,
      hasStrict: true,
      hasDecisions: true,
    },
  }
}

/** Blocks the links between two groups of nodes for almost the whole simulation. Even seeds block only one direction. */
function planMissingLink(options: PlanOptions): MeshPlan {
  const { seed, minutes } = options
  const random = new SeededRandom(`mesh missing link ${seed}`)
  const drawnSize = 3 + below(random, 5)
  const { nodes: size = drawnSize } = options
  const plan = planDecisions({ ...options, seed: 2 * seed + 1, nodes: size })
  const order = randomPermutation(random, size).slice(1)
  const count = 1 + below(random, Math.max(1, order.length - 1))
  const strike: PlannedFault = {
    fault: seed % 2 === 0 ? 'one-way' : 'bridge',
    nodes: order.slice(0, count),
    others: order.slice(count),
    atMs: 0.1 * random.float() * minutes * 60_000,
    lastsMs: 0.8 * minutes * 60_000,
  }
  if (size < 3) return { ...plan, mix: MISSING_LINK_MIX, faults: [], promisedFaults: [], strikes: [] }
  const leastMs = Math.max(MISSING_LINK_MS_MIN, effectiveMsMin(strike.fault, plan.profile))
  return { ...plan, mix: MISSING_LINK_MIX, ...onlyFault(strike, leastMs, minutes) }
}

/** Plans a fault phase with a single fault, which lasts at least `leastMs`. */
function onlyFault(
  strike: PlannedFault,
  leastMs: number,
  minutes: number,
): Pick<MeshPlan, 'faults' | 'promisedFaults' | 'strikes' | 'extendedMinutes'> {
  const neededMinutes = Math.ceil((strike.atMs + leastMs) / 1000) / 60
  return {
    faults: [strike.fault],
    promisedFaults: [strike.fault],
    strikes: [{ ...strike, lastsMs: Math.max(strike.lastsMs, leastMs) }],
    extendedMinutes: neededMinutes > minutes ? neededMinutes : undefined,
  }
}

/** Mostly picks one of the mix's three smallest sizes. A larger mesh costs more, and a fault hits fewer of its tasks. */
function drawSize(random: Random, { nodesMin = 3, nodesMax = 20, hasTasks }: Mix): number {
  const largeMin = nodesMin + 3
  if (nodesMax < largeMin || random.float() < SMALL_MESH_FRACTION)
    return nodesMin + Math.floor(random.float() ** 2 * 3)
  return largeMin + Math.floor(random.float() ** (hasTasks === true ? 4 : 1) * (nodesMax - largeMin + 1))
}

/** Briefly describes a plan's mix and topology. */
export function describePlan({ mix, ...plan }: MeshPlan): string {
  return `${mix}, ${describeTopology(plan)}`
}

export function describeTopology({ nodes, replicas, profile }: Omit<MeshPlan, 'mix'>): string {
  return `${nodes.length} nodes, R ${replicas}, W ${quorumOf(replicas, nodes.length)}, ${profile}`
}

/** Fault-free link conditions for each timing profile. */
export const LINK_CONDITIONS_BY_PROFILE: Readonly<Record<TimingProfile, LinkConditions>> = {
  local: LAN,
  lan: LAN,
  wan: { ...WAN, loss: 0 },
}

export const SPARE_NODE_PLAN: NodePlan = {
  startAtMs: Number.POSITIVE_INFINITY,
  expect: undefined,
  isFounder: false,
  zone: '',
  isReserve: true,
}

function callGapChoices(minutes: number): readonly number[] {
  if (minutes >= SOAK_MINUTES) return SOAK_CALL_GAPS_MS
  return minutes < LONG_SIMULATION_MINUTES ? CALL_GAP_CHOICES_MS : LONG_RUN_CALL_GAPS_MS
}

function planTasks(
  random: Random,
  gapsMs: readonly number[],
  night: DstTransition | undefined,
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
  return night === undefined ? plan : { ...plan, night, recurringMax: DST_RECURRING_MAX }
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
