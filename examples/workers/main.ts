/**
 * Runs handlers inline, in a worker thread, in a child process and in an HTTP service. Run it with `node
 * examples/workers/main.ts`.
 */

import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { createNode, handlerAt, type Run } from '../../src/index.ts'
import { countingService } from './service.ts'

type Primes = typeof import('./primes.ts')
type Count = (run: Run<{ words: string }>) => { count: number }

const SECRET = 'example shared secret'
const service = countingService(SECRET).listen(0, '127.0.0.1')
await once(service, 'listening')
const { port } = service.address() as AddressInfo

const file = new URL('./primes.ts', import.meta.url)
const node = await createNode({
  store: 'memory',
  handlers: {
    here: handlerAt<Primes>(file),
    'in-a-thread': handlerAt<Primes>(file, { run: 'thread', concurrency: 2, memoryMb: 256 }),
    'in-a-process': handlerAt<Primes>(file, { run: 'process', concurrency: 1, memoryMb: 256, grace: '2s' }),
    'at-a-service': handlerAt<Count>(new URL(`http://127.0.0.1:${port}/`), { run: 'http', secret: SECRET }),
  },
})

for (const name of ['here', 'in-a-thread', 'in-a-process'] as const) {
  const task = await node.schedule({ name, payload: { below: 100_000 }, timeout: '1m' })
  const { count, isMainThread } = await task.result()
  console.log(`${name}: ${count} primes, on the main thread: ${isMainThread}`)
}
const task = await node.schedule({ name: 'at-a-service', payload: { words: 'one two three' } })
console.log(`at-a-service: ${(await task.result()).count} words`)

await node.close()
service.close()
