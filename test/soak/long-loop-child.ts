/** A node of long-loop.ts. It appends each row to a file, and sends itself a signal at a given row. */

import { fstatSync, openSync, writeSync } from 'node:fs'
import { setTimeout } from 'node:timers/promises'
import type { HandlerRun } from '../../src/api/handlers/run.ts'
import { createNode, type Run } from '../../src/index.ts'

const [folder, signal, ...numbers] = process.argv.slice(2)
const [rows = 0, pageSize = 0, stopAt] = numbers.map(Number)
const file = openSync(`${folder}/rows`, 'a')
const fetchPage = (from = 0) => ({
  items: Array.from({ length: pageSize }, (_, i) => ({ id: from + i })),
  cursor: from + pageSize < rows ? from + pageSize : undefined,
})

async function walk(run: Run): Promise<void> {
  const storedBytes = (run as HandlerRun).message.steps?.length ?? 0
  for await (const { id } of run.each('rows', fetchPage)) {
    writeSync(file, Uint32Array.of(id))
    if (id % 50_000 === 25_000) {
      globalThis.gc?.()
      writeSync(1, `${process.memoryUsage().heapUsed} ${storedBytes}\n`)
    }
    if (id !== stopAt) continue
    process.kill(process.pid, signal)
    await setTimeout(100)
  }
}

const node = await createNode({ dataDir: `${folder}/data`, log: false })
const close = () => node.close().then(() => process.exit(0))
process.on('SIGTERM', close)
if (fstatSync(file).size === 0) await node.schedule({ id: 'a', name: 'walk' })
node.handle('walk', walk)
if (stopAt !== undefined && stopAt >= rows) await node.result('a').then(close)
