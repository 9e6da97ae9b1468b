/** Tests MongoDB-backed nodes through the public API. test/conformance tests the store itself. */

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../../src/api/create-node.ts'
import { freePort } from '../../support/free-port.ts'
import { Instances } from '../../support/instances.ts'
import { hasMongo, MongoServer } from '../../support/mongo-server.ts'
import { NODE_PROGRAM } from '../../support/node-process.ts'

test('the error names unreachable servers without revealing the password', async () => {
  const hosts = `127.0.0.1:${await freePort()},127.0.0.1:${await freePort()}`
  const refusal = await createNode({ store: `mongodb://ann:hidden@${hosts}/app`, log: false }).catch(
    error => error,
  )
  expect(refusal).toMatchObject({
    code: 'STORE_UNREACHABLE',
    message: expect.stringContaining(`Storage error at mongodb://ann@${hosts}/app: `),
  })
  expect(refusal.message).not.toContain('hidden')
})

test.each([
  ['mongodb://ann:hidden@127.0.0.1/app?colour=red', 'contains unsupported options'],
  ['mongodb://ann:hidden:2@127.0.0.1/app', 'Password contains unescaped characters'],
  ['mongodb://ann:hidden@/app', 'MongoDB connection string is invalid'],
  ['mongodb+srv://ann:hidden@127.0.0.1:1/app', 'MongoDB connection string is invalid'],
])('%s is rejected without revealing the password', async (store, why) => {
  const refusal = await createNode({ store, log: false }).catch(error => error)
  expect(refusal).toMatchObject({ code: 'INVALID', field: 'store', message: expect.stringContaining(why) })
  expect(refusal.message).not.toContain('hidden')
})

test('startup names the missing driver package', async () => {
  const hook = `import { registerHooks } from 'node:module'
    registerHooks({ resolve(name, context, next) {
      if (name === 'mongodb') throw new Error('Cannot find package')
      return next(name, context)
    } })`
  const options = JSON.stringify({ store: `mongodb://127.0.0.1:${await freePort()}/app` })
  const args = ['--import', `data:text/javascript,${encodeURIComponent(hook)}`, NODE_PROGRAM, options]
  const { stdout } = await promisify(execFile)(process.execPath, args, {
    env: { ...process.env, CARILLON_THREAD_PRELOAD: '1' },
  })
  expect(JSON.parse(stdout.split('\n')[0] as string).error).toMatchObject({
    code: 'UNSUPPORTED',
    message: expect.stringContaining('npm install mongodb'),
  })
})

describe.runIf(hasMongo)('instances on different machines', { timeout: 600_000 }, () => {
  let server: MongoServer

  beforeAll(async () => {
    server = await MongoServer.start()
  })

  afterAll(() => server?.stop())

  test('that communicate through the database lose no task in a deploy, a SIGKILL or a server crash', async () => {
    const app = new Instances({
      library: 'carillon',
      url: server.database(),
      listen: 'database',
      pendingCallsMax: 4,
    })
    onTestFinished(() => app.stop())
    await Promise.all([app.start(), app.start()])
    await app.ask('load')
    await app.deploy('overlapping')
    await app.living[0]?.end('SIGKILL')
    expect(await app.lost(180_000)).toEqual([])
    await app.ask('load')
    await server.crash()
    await server.up()
    const from = Date.now()
    const isServing = (): boolean => app.notes.some(({ kind, at }) => kind === 'taken' && at > from)
    await expect.poll(isServing, { timeout: 180_000 }).toBe(true)
    expect(await app.lost(180_000)).toEqual([])
    expect(app.living).toHaveLength(1)
  })
})
