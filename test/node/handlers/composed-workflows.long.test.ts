/** Children with `concurrency`, follow-ups with a key and `onFailure`, from every kind of worker. */

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { createClient, createNode, type Failure, type Run } from '../../../src/index.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

const FILE = new URL('../../support/composing-handler.ts', import.meta.url)
const CLI = join(import.meta.dirname, '../../../src/cli/main.ts')
const PLACES = ['client', 'process', 'thread'] as const
const PATIENCE = { timeout: 20_000 }
const mesh = { secret: 'a-secret-for-the-composed-workflows-test' }

async function postgresUrl(): Promise<string> {
  const server = await PostgresServer.start()
  onTestFinished(() => server.stop())
  return server.database()
}

test.for(['a mesh', 'PostgreSQL'])(
  'a thread, a process and a client compose tasks on %s',
  async (where, { skip }) => {
    skip(where === 'PostgreSQL' && !hasPostgres)
    const store = where === 'PostgreSQL' ? await postgresUrl() : undefined
    const released = Promise.withResolvers<void>()
    const started: string[] = []
    const alerts: string[] = []
    const failures: string[] = []
    const handlers = {
      async part({ payload: { place, n } }: Run<{ place: string; n: number }>) {
        started.push(`${place} ${n}`)
        if (n > 1) await released.promise
        return n
      },
      alert: (run: Run<string>) => void alerts.push(run.payload),
      notify: ({ payload }: Run<Failure>) =>
        void failures.push(`${payload.payload} ${payload.error.message}`),
    }
    const location = store === undefined ? { store: 'memory', mesh: { ...mesh, expect: 1 } } : { store }
    await using node = await createNode({ ...location, listen: '127.0.0.1:0', log: false, handlers })
    await using client = await createClient(
      store === undefined ? { join: [String(node.address)], mesh } : { store },
    )
    for (const run of ['thread', 'process'] as const)
      await node.handle(run, FILE, { run, concurrency: 1, onFailure: 'notify' })
    await client.handle('client', FILE, { onFailure: 'notify' })
    await client.schedule(PLACES.map(name => ({ id: `parent.${name}`, name, payload: name })))
    const inEachPlace = (texts: unknown[]): string[] =>
      PLACES.flatMap(place => texts.map(text => `${place} ${text}`))

    await expect.poll(() => started.toSorted(), PATIENCE).toEqual(inEachPlace([1, 2, 3]))
    for (const place of PLACES) {
      const progress = async () => (await client.runs(`parent.${place}`))[0]?.progress
      await expect.poll(progress, PATIENCE).toEqual({ done: 1, total: 4 })
    }
    if (store !== undefined) {
      const { stdout } = await promisify(execFile)(process.execPath, [
        CLI,
        'show',
        'parent.client',
        '--store',
        store,
      ])
      expect(stdout).toMatch(/^progress .*1 of 4/m)
      expect(stdout).toMatch(/^on failure +notify$/m)
    }
    expect(started).toHaveLength(9)
    released.resolve()

    const expected = inEachPlace(['debounce 3', 'id 3', 'key 1', 'throttle 3'])
    await expect.poll(() => alerts.toSorted(), PATIENCE).toEqual(expected)
    await expect.poll(() => failures.toSorted(), PATIENCE).toEqual(inEachPlace(['failed after 1,2,3,4']))
  },
)
