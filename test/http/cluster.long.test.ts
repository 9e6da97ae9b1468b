import cluster, { type Worker } from 'node:cluster'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'

interface Told {
  readonly url?: string
  readonly token?: string
  readonly code?: string
}

/** A cluster worker that starts a node on each port it receives and reports the result. */
const WORKER = `import { createNode } from ${JSON.stringify(import.meta.resolve('../../src/index.ts'))}
process.on('message', http => createNode({ store: 'memory', http }).then(
  node => process.send(node.http),
  error => process.send({ code: error.code }),
))
process.send({})`

test('node:cluster workers do not share an API port', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-cluster-'))
  const exec = join(folder, 'worker.mjs')
  writeFileSync(exec, WORKER)
  cluster.setupPrimary({ exec, execArgv: [] })
  const workers = [cluster.fork(), cluster.fork()] as const
  const ask = async (worker: Worker, http: string): Promise<Told> => {
    worker.send(http)
    const [told] = (await once(worker, 'message')) as [Told]
    return told
  }
  try {
    await Promise.all(workers.map(worker => once(worker, 'message')))
    const [first, second] = workers
    const one = await ask(first, '127.0.0.1:0')
    const other = await ask(second, '127.0.0.1:0')
    expect(other.url).not.toBe(one.url)
    expect(await ask(second, new URL(one.url ?? '').host)).toEqual({ code: 'LISTEN_FAILED' })
    for (const { url, token } of [one, other, one, other]) {
      const headers = { authorization: `Bearer ${token}`, connection: 'close' }
      expect((await fetch(`${url}/v1/status`, { headers })).status).toBe(200)
    }
  } finally {
    for (const worker of workers) {
      worker.process.kill('SIGKILL')
      if (!worker.isDead()) await once(worker, 'exit')
    }
    rmSync(folder, { recursive: true })
  }
})
