/** Runs the scenarios of deploy.ts without latency bounds. `npm run soak -- deploy` checks those bounds. */

import { describe, expect, test } from 'vitest'
import { matrix } from '../support/matrix.ts'
import { hasPgBouncer } from '../support/pgbouncer.ts'
import { hasPostgres } from '../support/postgres-server.ts'
import { hasRedis } from '../support/redis-server.ts'
import { runScenario } from './deploy.ts'

const slowestMs = Number.POSITIVE_INFINITY

const inTurn = { concurrent: false }

describe.concurrent.each(
  matrix([
    ['postgres', hasPostgres, 'replica'],
    ['redis', hasRedis, 'rolling'],
  ] as const),
)('three instances over %s', (store, isInstalled, severalSchedulers) => {
  test.runIf(isInstalled).for([
    ['reject no calls during deploys, after kill -9, or when only one restarts', 'rolling'],
    ['recover after a database restart', 'restart'],
    ['recover after failover to a lagging replica', 'replica'],
  ] as const)('%s', inTurn, async ([, scenario]) => {
    expect(await runScenario(scenario, { store, slowestMs })).toEqual([])
  })

  test.runIf(isInstalled)(
    `pass the ${severalSchedulers} scenario with three schedulers`,
    inTurn,
    async () => {
      expect(await runScenario(severalSchedulers, { store, slowestMs, schedulers: 3 })).toEqual([])
    },
  )

  if (store === 'postgres')
    test.runIf(isInstalled && hasPgBouncer)(
      'reject no calls during deploys and after kill -9 behind PgBouncer in transaction mode',
      inTurn,
      async () => {
        expect(await runScenario('pooler', { store, slowestMs })).toEqual([])
      },
    )
})
