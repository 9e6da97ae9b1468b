/** The entry point of the test kit. It validates the options and bootstraps the mesh. */

import { checkHandlers, checkHooks } from '../src/api/options/node-options.ts'
import type { Handlers, NoHandlers } from '../src/api/types.ts'
import { invalid } from '../src/model/task/options/schema.ts'
import { instantOf } from '../src/model/task/options/validate.ts'
import { PROFILES } from '../src/model/task/policy/policy.ts'
import { checkOptionNames } from './checks.ts'
import { type MeshSettings, SimulatedTestMesh } from './test-mesh.ts'
import type { TestMesh, TestMeshOptions } from './types.ts'

const KNOWN_OPTION_NAMES: readonly (keyof TestMeshOptions)[] = [
  'handlers',
  'nodes',
  'seed',
  'startAt',
  'concurrency',
  'profile',
  'replicas',
  'partitions',
  'handlerMs',
  'fakeDate',
  'middleware',
  'meta',
]
const NODES_MAX = 20

/**
 * Starts one or more nodes with a virtual clock, a simulated network and simulated disks. The nodes run in
 * the calling thread, write no files and open no ports. Works with any test framework.
 *
 * Shell commands, the HTTP API and clients are not simulated.
 * @throws `INVALID` if an option is invalid.
 * @example
 * ```ts
 * await using mesh = await createTestMesh({ handlers: { report: () => 'done' } })
 * await mesh.node.schedule({ name: 'report', cron: '0 9 * * *' })
 * await mesh.advance('7d')
 * assert.equal(mesh.ran('report').length, 7)
 * ```
 */
export async function createTestMesh<const H extends Handlers = NoHandlers>(
  options: TestMeshOptions<H> = {},
): Promise<TestMesh<H>> {
  const mesh = new SimulatedTestMesh(settingsOf(options))
  await mesh.begin()
  return mesh as unknown as TestMesh<H>
}

function settingsOf(options: TestMeshOptions<Handlers>): MeshSettings {
  checkOptionNames('options', options, KNOWN_OPTION_NAMES)
  checkHandlers(options.handlers)
  checkHooks(options)
  const { nodes = 1, seed = 1, profile = 'balanced', fakeDate = false, handlerMs = 2000 } = options
  if (typeof seed !== 'number' && typeof seed !== 'string')
    throw invalid('seed', seed, 'a number or a string')
  if (!Object.hasOwn(PROFILES, profile))
    throw invalid('profile', profile, `one of ${Object.keys(PROFILES).join(', ')}`)
  if (typeof fakeDate !== 'boolean') throw invalid('fakeDate', fakeDate, 'true or false')
  const { partitions = 'majority' } = options
  if (partitions !== 'majority' && partitions !== 'available')
    throw invalid('partitions', partitions, 'one of majority, available')
  return {
    partitions,
    handlers: options.handlers ?? {},
    middleware: options.middleware,
    meta: options.meta,
    nodes: checkInteger('nodes', nodes, 1, NODES_MAX),
    seed: String(seed),
    startAt: instantOf(options.startAt ?? Date.UTC(2026, 0, 1), undefined, 'startAt'),
    concurrency: checkInteger('concurrency', options.concurrency ?? 100, 1, 100_000),
    profile,
    replicas: checkInteger('replicas', options.replicas ?? 3, 1, 16),
    handlerMs: checkInteger('handlerMs', handlerMs, 1, 3_600_000),
    fakeDate,
  }
}

function checkInteger(field: string, value: unknown, min: number, max: number): number {
  if (typeof value === 'number' && Number.isSafeInteger(value) && value >= min && value <= max) return value
  throw invalid(field, value, `a whole number from ${min} to ${max}`)
}
