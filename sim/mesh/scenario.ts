/**
 * Reads, writes and validates scenario files. A scenario describes a mesh simulation as JSON: its nodes, latencies,
 * faults and calls. A seed's plan can be saved as a scenario that reproduces the same run, and then reduced by hand or
 * by the shrinker.
 */

import { readFileSync, writeFileSync } from 'node:fs'
import { type Schema, Type } from '../../src/lib/json-schema.ts'
import { createValidator } from '../../src/model/task/options/schema.ts'
import type { TimingProfile } from '../../src/protocols/membership/timings.ts'
import type { Capacities } from './capacities.ts'
import type { PlannedFault } from './faults/fault.ts'
import { MESH_FAULTS, TASK_FAULTS } from './faults/index.ts'
import { LINK_CONDITIONS_BY_PROFILE, type MeshPlan, type NodePlan, SPARE_NODE_PLAN } from './planner.ts'
import type { PlannedCall } from './tasks/planned-calls.ts'
import type { TaskPlan } from './tasks/task-workload.ts'

export interface Scenario {
  /** Describes what the scenario tests. */
  readonly about: string
  /** Seeds everything that the file does not specify, such as handler durations, call targets and packet loss. */
  readonly seed: number
  /** Length of the fault phase in virtual minutes. */
  readonly minutes: number
  /** A list of nodes, or a count. With a count, the first node bootstraps the mesh and the others join immediately. */
  readonly nodes: number | readonly ScenarioNode[]
  /** Replicas per range. Default: 3. */
  readonly replicas?: number | undefined
  /** The nodes' `mesh.partitions` option. Default: `majority`. */
  readonly partitions?: MeshPlan['partitions']
  /** The network latency and timing profile. Default: `lan`. */
  readonly profile?: TimingProfile | undefined
  /** Whether faults begin during the bootstrap instead of after it. */
  readonly isEarly?: boolean | undefined
  /** Whether calls continue after the fault phase, until all partitioned nodes have caught up. */
  readonly isRush?: boolean | undefined
  /** Whether each range has a single replica, as with a shared database. */
  readonly isKeptOnce?: boolean | undefined
  readonly chunkBytes?: number | undefined
  /** Nodes that are killed at the end of the fault phase and never restarted. */
  readonly leftDead?: readonly number[] | undefined
  /** The initial wall-clock time in epoch ms, if the date matters. */
  readonly wallMs?: number | undefined
  /** Replaces the engines' default capacities. */
  readonly capacities?: Capacities | undefined
  /** The faults to inject. */
  readonly strikes: readonly PlannedFault[]
  readonly tasks?: ScenarioTasks | undefined
  /** The name of the mutant with which this scenario must fail, if any. */
  readonly mutant?: string | undefined
  /** The name of the checker that must detect the mutant. */
  readonly judge?: string | undefined
}

export interface ScenarioNode {
  readonly startAtMs?: number | undefined
  readonly expect?: number | undefined
  readonly isFounder?: boolean | undefined
  readonly zone?: string | undefined
  readonly isReserve?: boolean | undefined
}

/** Workload settings. If `calls` is present, it replaces the randomly generated calls. */
type ScenarioTasks = Partial<TaskPlan> & { readonly calls?: readonly PlannedCall[] | undefined }

const FAULT_NAMES = [...MESH_FAULTS, ...TASK_FAULTS].map(({ name }) => name)
/** Faults that need a second group of nodes in `others`. */
const TWO_SIDED_FAULTS = ['halves', 'bridge', 'isolate', 'one-way', 'flip-flop', 'clog']
const NODES_MAX = 100

/** Reads and validates a scenario. Errors name the file and the invalid field. */
export function readScenario(file: string): Scenario {
  let value: unknown
  try {
    value = JSON.parse(readFileSync(file, 'utf8'))
  } catch (error) {
    throw new Error(`${file}: ${(error as Error).message}`)
  }
  try {
    return checkScenario(value)
  } catch (error) {
    throw new Error(`${file}: ${(error as Error).message}`)
  }
}

export function writeScenario(file: string, scenario: Scenario): void {
  writeFileSync(file, formatScenario(scenario))
}

/** Formats a scenario with one line per fault, node and call, so that it is easy to read and diff. */
export function formatScenario(scenario: Scenario): string {
  return `${formatMultilineJson(withoutUndefined(scenario), '')}\n`
}

function formatMultilineJson(value: unknown, indent: string): string {
  const deeper = `${indent}  `
  if (Array.isArray(value) && value.some(each => typeof each === 'object')) {
    return `[\n${value.map(each => `${deeper}${formatInlineJson(each)}`).join(',\n')}\n${indent}]`
  }
  // Only the top-level object and a workload with calls span several lines.
  const isLong = typeof value === 'object' && value !== null && ('calls' in value || indent === '')
  if (!isLong) return formatInlineJson(value)
  const fields = Object.entries(value).map(
    ([key, each]) => `${deeper}"${key}": ${formatMultilineJson(each, deeper)}`,
  )
  return `{\n${fields.join(',\n')}\n${indent}}`
}

function formatInlineJson(value: unknown): string {
  return JSON.stringify(value, null, 1).replace(/\n\s*/g, ' ')
}

export function checkScenario(value: unknown): Scenario {
  for (const [field, { description }] of Object.entries(REQUIRED_FIELDS) as [
    string,
    { description?: string },
  ][]) {
    if (typeof value === 'object' && value !== null && !(field in value))
      throw new Error(`${field} is missing. Expected ${description}`)
  }
  checkShape(value, '')
  const scenario = value as Scenario
  const count = typeof scenario.nodes === 'number' ? scenario.nodes : scenario.nodes.length
  const check = (field: string, node: number): void => {
    if (node >= count)
      throw new Error(`${field} is ${node}. Expected the number of a node, 0 to ${count - 1}`)
  }
  for (const [i, { fault, nodes, others = [] }] of scenario.strikes.entries()) {
    if (TWO_SIDED_FAULTS.includes(fault) && others.length === 0)
      throw new Error(
        `strikes[${i}].others is undefined. Expected an array of numbers of nodes, the other side`,
      )
    for (const [at, node] of nodes.entries()) check(`strikes[${i}].nodes[${at}]`, node)
    for (const [at, node] of others.entries()) check(`strikes[${i}].others[${at}]`, node)
  }
  for (const [at, node] of (scenario.leftDead ?? []).entries()) check(`leftDead[${at}]`, node)
  const clients = scenario.tasks?.clients ?? DEFAULT_TASK_PLAN.clients
  for (const [i, { client, tasks }] of (scenario.tasks?.calls ?? []).entries()) {
    if (client >= clients)
      throw new Error(
        `tasks.calls[${i}].client is ${client}. Expected the number of a client, 0 to ${clients - 1}`,
      )
    if (tasks.length === 0) throw new Error(`tasks.calls[${i}].tasks is []. Expected an array of 1 or more`)
  }
  return scenario
}

/** Default workload settings of a scenario. */
const DEFAULT_TASK_PLAN: TaskPlan = {
  clients: 1,
  gapMs: 300,
  recurringMax: 5,
  repeatShare: 0,
  embeddedShare: 1,
}

export function planOf(scenario: Scenario): MeshPlan {
  const { nodes, replicas = 3, profile = 'lan', strikes, tasks } = scenario
  return {
    mix: 'scenario',
    nodes: nodesOf(nodes),
    replicas,
    profile,
    conditions: LINK_CONDITIONS_BY_PROFILE[profile],
    faults: [...new Set(strikes.map(({ fault }) => fault))],
    isGentle: false,
    strikes: strikes.toSorted((a, b) => a.atMs - b.atMs),
    isEarly: scenario.isEarly ?? false,
    isRush: scenario.isRush ?? false,
    ...(scenario.isKeptOnce === true ? { isKeptOnce: true } : {}),
    ...(scenario.partitions === undefined ? {} : { partitions: scenario.partitions }),
    chunkBytes: scenario.chunkBytes,
    leftDead: scenario.leftDead ?? [],
    wallMs: scenario.wallMs,
    ...(scenario.capacities === undefined ? {} : { capacities: scenario.capacities }),
    tasks: tasks === undefined ? undefined : { ...DEFAULT_TASK_PLAN, ...tasks },
  }
}

export function scenarioOf(
  plan: MeshPlan,
  { about, seed, minutes }: Pick<Scenario, 'about' | 'seed' | 'minutes'>,
): Scenario {
  const {
    nodes,
    replicas,
    profile,
    isEarly,
    isRush,
    isKeptOnce,
    partitions,
    chunkBytes,
    leftDead,
    wallMs,
    capacities,
    strikes,
    tasks,
  } = plan
  return {
    about,
    seed,
    minutes: plan.extendedMinutes ?? minutes,
    nodes: nodes.map(({ startAtMs, expect, isFounder, zone, isReserve }) => ({
      ...(isReserve === true ? { isReserve } : {}),
      ...(Number.isFinite(startAtMs) && startAtMs > 0 ? { startAtMs } : {}),
      ...(expect === undefined ? {} : { expect }),
      ...(isFounder ? { isFounder } : {}),
      ...(zone === '' ? {} : { zone }),
    })),
    replicas,
    profile,
    ...(isEarly ? { isEarly } : {}),
    ...(isRush ? { isRush } : {}),
    ...(isKeptOnce === true ? { isKeptOnce } : {}),
    ...(partitions === undefined ? {} : { partitions }),
    ...(chunkBytes === undefined ? {} : { chunkBytes }),
    ...(leftDead.length === 0 ? {} : { leftDead }),
    ...(wallMs === undefined ? {} : { wallMs }),
    ...(capacities === undefined ? {} : { capacities }),
    strikes,
    ...(tasks === undefined ? {} : { tasks }),
  }
}

function nodesOf(nodes: Scenario['nodes']): NodePlan[] {
  const list = typeof nodes === 'number' ? Array.from({ length: nodes }, (_, i) => defaultNode(i)) : nodes
  return list.map(({ startAtMs = 0, expect, isFounder = false, zone = '', isReserve }) =>
    isReserve === true ? { ...SPARE_NODE_PLAN, zone } : { startAtMs, expect, isFounder, zone },
  )
}

function defaultNode(number: number): ScenarioNode {
  return number === 0 ? { isFounder: true } : {}
}

function withoutUndefined<T>(value: T): T {
  return JSON.parse(JSON.stringify(value)) as T
}

// --- schema

const stringSchema = (description: string, max = 2000): Schema => Type.String({ maxLength: max, description })
const durationSchema = (): Schema =>
  Type.Number({ minimum: 0, description: 'a number of milliseconds from 0' })
const signedDurationSchema = (): Schema => Type.Number({ description: 'a number of milliseconds' })
const timestampSchema = (): Schema => Type.Integer({ minimum: 0, description: 'a whole number of epoch ms' })
const fractionSchema = (): Schema =>
  Type.Number({ minimum: 0, maximum: 1, description: 'a number from 0 to 1' })
const integerSchema = (least: number, most: number): Schema =>
  Type.Integer({ minimum: least, maximum: most, description: `a whole number from ${least} to ${most}` })
const booleanSchema = (): Schema => Type.Boolean({ description: 'true or false' })
const oneOf = (names: readonly string[]): Schema =>
  Type.Enum(names, { description: `one of ${names.join(', ')}` })
const list = (items: Schema, description: string): Schema => Type.Array(items, { description })
const nodeNumbersSchema = (): Schema => list(integerSchema(0, NODES_MAX - 1), 'an array of numbers of nodes')
const objectSchema = (
  needed: Record<string, Schema>,
  rest: Record<string, Schema>,
  description: string,
): Schema =>
  Type.Object(
    {
      ...needed,
      ...Object.fromEntries(Object.entries(rest).map(([name, schema]) => [name, Type.Optional(schema)])),
    },
    { additionalProperties: false, description },
  )

const NODE_SCHEMA = objectSchema(
  {},
  {
    startAtMs: durationSchema(),
    expect: integerSchema(1, NODES_MAX),
    isFounder: booleanSchema(),
    zone: stringSchema('up to 20 characters', 20),
    isReserve: booleanSchema(),
  },
  'an object { startAtMs, expect, isFounder, zone, isReserve }',
)

const FAULT_SCHEMA = objectSchema(
  {
    fault: oneOf(FAULT_NAMES),
    atMs: durationSchema(),
    lastsMs: durationSchema(),
    nodes: nodeNumbersSchema(),
  },
  {
    others: nodeNumbersSchema(),
    amount: Type.Number({ description: "a number, in the fault's own measure" }),
  },
  'an object { fault, atMs, lastsMs, nodes, others, amount }',
)

const BEHAVIOR_SCHEMA = objectSchema(
  {},
  {
    durationMs: Type.Array(Type.Number({ minimum: 0 }), {
      minItems: 2,
      maxItems: 2,
      description: 'two numbers of milliseconds, the least and the most',
    }),
    failShare: fractionSchema(),
    failFirst: integerSchema(0, 1000),
    hangShare: fractionSchema(),
    fatalShare: fractionSchema(),
    followUps: integerSchema(0, 100),
  },
  'an object { durationMs, failShare, failFirst, hangShare, fatalShare, followUps }',
)

const POLICY_SCHEMA = objectSchema(
  {},
  {
    guarantee: oneOf(['at-least-once', 'at-most-once', 'exactly-once']),
    precision: oneOf(['high', 'normal', 'low']),
    priority: Type.Integer({ minimum: -100, maximum: 100, description: 'a whole number from -100 to 100' }),
    retry: objectSchema(
      {
        kind: oneOf(['immediate', 'fixed', 'exponential']),
        baseMs: durationSchema(),
        maxDelayMs: durationSchema(),
        max: integerSchema(1, 1000),
        jitter: booleanSchema(),
      },
      {},
      'an object { kind, baseMs, maxDelayMs, max, jitter }',
    ),
    timeoutMs: durationSchema(),
    misfire: objectSchema(
      { kind: oneOf(['once', 'all', 'skip']), max: integerSchema(1, 1_000_000), afterMs: durationSchema() },
      {},
      'an object { kind, max, afterMs }',
    ),
    overlap: oneOf(['allow', 'skip', 'queue-one', 'cancel-old']),
    tags: list(stringSchema('a tag', 100), 'an array of tags'),
  },
  'an object of a policy: guarantee, precision, priority, retry, timeoutMs, misfire, overlap, tags',
)

const CRON_SCHEMA = objectSchema(
  {
    pattern: stringSchema('a cron pattern', 200),
    tz: stringSchema('an IANA zone', 100),
    dst: objectSchema(
      {
        gap: oneOf(['auto', 'skip', 'shift']),
        overlap: oneOf(['auto', 'first', 'second', 'both']),
      },
      {},
      'an object { gap, overlap }',
    ),
  },
  {},
  'an object { pattern, tz, dst }',
)

const TASK_SPEC_SCHEMA = objectSchema(
  {},
  {
    inMs: signedDurationSchema(),
    cron: CRON_SCHEMA,
    everyMs: Type.Number({ minimum: 1, description: 'a number of milliseconds from 1' }),
    anchorInMs: signedDurationSchema(),
    max: integerSchema(1, 1_000_000),
    handler: stringSchema('the name of a handler', 100),
    conduct: BEHAVIOR_SCHEMA,
    policy: POLICY_SCHEMA,
    payload: stringSchema('a text'),
    isGenerated: booleanSchema(),
    keyTtlMs: durationSchema(),
  },
  'an object { inMs, cron, everyMs, anchorInMs, max, handler, conduct, policy, payload, isGenerated, keyTtlMs }',
)

const CALL_SCHEMA = objectSchema(
  {
    atMs: durationSchema(),
    client: integerSchema(0, 99),
    method: oneOf(['schedule', 'cancel', 'pause', 'resume', 'trigger', 'retry']),
    tasks: list(
      objectSchema({ id: stringSchema('an id', 200) }, { spec: TASK_SPEC_SCHEMA }, 'an object { id, spec }'),
      'an array of tasks',
    ),
  },
  {},
  'an object { atMs, client, method, tasks }',
)

const REQUIRED_FIELDS: Readonly<Record<string, Schema>> = {
  about: stringSchema('a text that says what it is there for'),
  seed: Type.Integer({ minimum: 0, description: 'a whole number from 0' }),
  minutes: Type.Number({ minimum: 0, description: 'a number of virtual minutes from 0' }),
  nodes: Type.Union([integerSchema(1, NODES_MAX), list(NODE_SCHEMA, 'an array of nodes')], {
    description: `a whole number from 1 to ${NODES_MAX}, or an array of { startAtMs, expect, isFounder, zone, isReserve }`,
  }),
  strikes: list(FAULT_SCHEMA, 'an array of strikes'),
}

const SCENARIO_SCHEMA = objectSchema(
  REQUIRED_FIELDS,
  {
    replicas: integerSchema(1, 16),
    profile: oneOf(Object.keys(LINK_CONDITIONS_BY_PROFILE)),
    partitions: oneOf(['majority', 'available']),
    isEarly: booleanSchema(),
    isRush: booleanSchema(),
    isKeptOnce: booleanSchema(),
    chunkBytes: integerSchema(300, 1_000_000),
    leftDead: nodeNumbersSchema(),
    wallMs: timestampSchema(),
    capacities: objectSchema(
      {
        queueMax: integerSchema(0, 1_000_000),
        backlogMax: integerSchema(0, 1_000_000),
        segmentChangesMax: integerSchema(1, 1_000_000),
      },
      { tenants: integerSchema(1, 1_000_000) },
      'an object { queueMax, backlogMax, segmentChangesMax }',
    ),
    tasks: objectSchema(
      {},
      {
        clients: integerSchema(1, 100),
        gapMs: Type.Number({ minimum: 1, description: 'a number of milliseconds from 1' }),
        recurringMax: integerSchema(0, 1000),
        repeatShare: fractionSchema(),
        embeddedShare: fractionSchema(),
        isBad: booleanSchema(),
        hasSteps: booleanSchema(),
        hasSagas: booleanSchema(),
        sagas: list(Type.Unknown(), 'an array of sagas'),
        hasFlow: booleanSchema(),
        hasTiming: booleanSchema(),
        hasPeriods: booleanSchema(),
        hasStrict: booleanSchema(),
        hasAudit: booleanSchema(),
        hasDecisions: booleanSchema(),
        night: objectSchema(
          { tz: stringSchema('an IANA zone', 100), at: timestampSchema() },
          {},
          'an object { tz, at }',
        ),
        calls: list(CALL_SCHEMA, 'an array of calls'),
      },
      'an object { clients, gapMs, recurringMax, repeatShare, embeddedShare, isBad, hasSteps, hasSagas, sagas, hasFlow, hasTiming, hasPeriods, hasStrict, hasAudit, hasDecisions, night, calls }',
    ),
    mutant: stringSchema('the name of a known bug', 100),
    judge: stringSchema('the name of a judge', 100),
  },
  'an object { about, seed, minutes, nodes, strikes, replicas, profile, ... }',
)

const checkShape = createValidator(SCENARIO_SCHEMA)
