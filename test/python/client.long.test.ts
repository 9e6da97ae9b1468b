/** Runs each test in `client_test.py` against a real node whose API is mounted in an application. */

import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, test } from 'vitest'
import { createNode, type Node } from '../../src/index.ts'
import { hasPython } from '../support/python.ts'

const FILE = join(import.meta.dirname, 'client_test.py')
const NAMES = readFileSync(FILE, 'utf8').match(/(?<=def test_)\w+/g) ?? []
const TOKEN = 'a-token-for-the-python-tests'

describe.runIf(hasPython('unittest'))('the Python client', () => {
  const app = createServer()
  let node: Node

  beforeAll(async () => {
    node = await createNode({ store: 'memory', log: false })
    const api = node.dashboard({ path: '/jobs', token: TOKEN })
    app.on('request', (request, response) =>
      request.url?.startsWith('/jobs/')
        ? api(request, response)
        : response.writeHead(404).end('{"error":"Not Found"}'),
    )
    await once(app.listen(0, '127.0.0.1'), 'listening')
  })

  afterAll(async () => {
    await node.close({ graceMs: 0 })
    app.close().closeAllConnections()
  })

  test.concurrent.for(NAMES)('%s', async (name, { expect }) => {
    const env = {
      ...process.env,
      PYTHONPATH: join(import.meta.dirname, '../../python'),
      CARILLON_URL: `http://127.0.0.1:${(app.address() as AddressInfo).port}/jobs/`,
      CARILLON_TOKEN: TOKEN,
    }
    const options = { env, timeout: 120_000, killSignal: 'SIGKILL' } as const
    const { stderr } = await promisify(execFile)('python3', [FILE, `ClientTest.test_${name}`], options)
    expect(stderr).toContain('Ran 1 test')
  })
})
