/** Opens and changes the znodes of the first stored format (test/released/0.5.0/data/make-zookeeper.ts). */

import { readFileSync } from 'node:fs'
import { gunzipSync } from 'node:zlib'
import { expect, test } from 'vitest'
import { adminOf, hasZooKeeper } from '../../../../support/zookeeper-server.ts'
import { nodeOver, started } from './support.ts'

interface Fixture {
  readonly tasks: ReadonlyArray<{ readonly id: string }>
  readonly znodes: ReadonlyArray<{ readonly path: string; readonly data: string }>
}

const FILE = new URL('../../../../released/0.5.0/data/zookeeper.json.gz', import.meta.url)

test.runIf(hasZooKeeper)('stored znodes open with all their tasks, and can be changed', async () => {
  const { tasks, znodes } = JSON.parse(gunzipSync(readFileSync(FILE)).toString()) as Fixture
  const server = await started()
  const admin = await adminOf(server.port)
  await Promise.all(znodes.map(({ path, data }) => admin.create(path, Buffer.from(data, 'base64'))))
  await admin.close()
  expect(tasks).toHaveLength(60)
  const store = server.database()
  const first = await nodeOver(store)
  expect(await Promise.all(tasks.map(({ id }) => first.task(id)))).toMatchObject(tasks)
  await first.cancel('small-1')
  await first.close()
  const second = await nodeOver(store)
  const rest = tasks.filter(({ id }) => id !== 'small-1')
  expect(await Promise.all(rest.map(({ id }) => second.task(id)))).toMatchObject(rest)
  expect(await second.task('small-1')).toBeNull()
})
