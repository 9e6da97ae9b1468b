/** Validates the options of `createTestMesh()`, and applies their defaults. */

import { checkHandlers, checkHooks } from '../src/api/options/node-options.ts'
import type { Handlers } from '../src/api/types.ts'
import { CarillonError } from '../src/errors.ts'
import { invalid } from '../src/model/task/options/schema.ts'
import { instantOf } from '../src/model/task/options/validate.ts'
import { PROFILES, type Profile } from '../src/model/task/policy/policy.ts'
import { checkBoolean, checkInteger, checkOptionNames } from './checks.ts'
import { seedFromEnvironment } from './seed.ts'
import type { TestMeshOptions } from './types.ts'

export interface MeshSettings extends Pick<TestMeshOptions, 'middleware' | 'meta' | 'store'> {
  readonly handlers: Handlers
  readonly nodes: number
  readonly seed: string
  readonly startAt: number
  readonly concurrency: number
  readonly profile: Profile
  readonly replicas: number
  readonly partitions: 'majority' | 'available'
  readonly handlerMs: number
  readonly fakeDate: boolean
}

const KNOWN_OPTION_NAMES: readonly (keyof TestMeshOptions)[] = [
  'handlers',
  'nodes',
  'store',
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
export const NODES_MAX = 20
export const CONCURRENCY_MAX = 100_000

export function settingsOf(options: TestMeshOptions<Handlers>): MeshSettings {
  checkOptionNames('options', options, KNOWN_OPTION_NAMES)
  checkHandlers(options.handlers)
  checkHooks(options)
  const { nodes = 1, seed = 1, profile = 'balanced', fakeDate = false, handlerMs = 2000 } = options
  if (typeof seed !== 'number' && typeof seed !== 'string')
    throw invalid('seed', seed, 'a number or a string')
  if (!Object.hasOwn(PROFILES, profile))
    throw invalid('profile', profile, `one of ${Object.keys(PROFILES).join(', ')}`)
  checkBoolean('fakeDate', fakeDate)
  const { partitions = 'majority' } = options
  if (partitions !== 'majority' && partitions !== 'available')
    throw invalid('partitions', partitions, 'one of majority, available')
  const { store } = options
  if (store !== undefined && store !== 'database')
    throw invalid('store', store, "'database', which simulates a shared database")
  for (const field of ['replicas', 'partitions'] as const)
    if (store !== undefined && options[field] !== undefined)
      throw new CarillonError(
        'INVALID',
        `${field} does not apply to a shared database. Remove ${field} or store.`,
        { field },
      )
  return {
    store,
    partitions,
    handlers: options.handlers ?? {},
    middleware: options.middleware,
    meta: options.meta,
    nodes: checkInteger('nodes', nodes, 1, NODES_MAX),
    seed: seedFromEnvironment() ?? String(seed),
    startAt: instantOf(options.startAt ?? Date.UTC(2026, 0, 1), undefined, 'startAt'),
    concurrency: checkInteger('concurrency', options.concurrency ?? 100, 1, CONCURRENCY_MAX),
    profile,
    replicas: checkInteger('replicas', options.replicas ?? 3, 1, 16),
    handlerMs: checkInteger('handlerMs', handlerMs, 1, 3_600_000),
    fakeDate,
  }
}
