/**
 * Data directories in earlier formats must open without loss. The archives are in test/released.
 *
 * format-2.tgz comes from a killed process of the first version with that format. It contains an early message,
 * and runs that wait for a message, for an unhandled child task and for the year 2050.
 *
 * lane-index.tgz comes from a closed node of the first version with a lane index. Its 24 tasks differ in handler,
 * tenant, priority, due time and `inOrder`. Never regenerate these archives.
 */

import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { laneEntryOf, moveLaneEntry, tryDecodeStored } from '../../../src/engine/store/indexes/lane-index.ts'
import { createNode, type Run } from '../../../src/index.ts'
import type { StoreOp } from '../../../src/ports/store.ts'
import { isPosix } from '../../support/platform.ts'

let scratch: string
beforeEach(() => {
  scratch = mkdtempSync(join(tmpdir(), 'carillon-formats-'))
})
afterEach(() => rmSync(scratch, { recursive: true, force: true }))

test.runIf(isPosix)('workflow runs stored in format 2 resume without repeating steps', async () => {
  execFileSync('tar', [
    '-xzf',
    join(import.meta.dirname, '../../released/0.2.0/data/format-2.tgz'),
    '-C',
    scratch,
  ])
  const again: string[] = []
  const once = (name: string) => (): void => void again.push(name)
  await using node = await createNode({
    dataDir: join(scratch, 'format-2'),
    log: false,
    handlers: {
      order: async (run: Run<{ sum: number }>) => {
        const charge = await run.step('charge', once('charge'))
        return { charge, answer: await run.waitFor('approved') }
      },
      parent: (run: Run) => run.all([{ name: 'child' }, { name: 'nobody' }]),
      nobody: () => 'at last',
      trip: async (run: Run) => {
        await run.step('car', once('car'), { undo: once('undo car') })
        await run.sleep('30 years')
      },
    },
  })
  await node.send('order', 'approved', 'yes')
  const results = async (id: string): Promise<unknown> => {
    const waiting = async (): Promise<boolean> => (await node.runs(id))[0]?.state !== 'completed'
    while (await waiting()) await new Promise(resolve => setTimeout(resolve, 20))
    return (await node.runs(id))[0]?.result
  }
  expect(await results('order')).toEqual({ charge: { paid: 7 }, answer: 'yes' })
  expect(await results('parent')).toEqual([10, 'at last'])
  expect(await node.runs('trip')).toMatchObject([{ state: 'waiting', wakeAt: Date.UTC(2050, 0, 1) }])
  expect(await node.task('early')).toMatchObject({
    nextAt: Date.UTC(2050, 0, 1),
    open: [{ state: 'waiting' }],
  })
  expect(again).toEqual([])
})

test.runIf(isPosix)('a stored lane index has the keys that this version computes for its tasks', async () => {
  execFileSync('tar', [
    '-xzf',
    join(import.meta.dirname, '../../released/0.6.1/data/lane-index.tgz'),
    '-C',
    scratch,
  ])
  const dataDir = join(scratch, 'lane-index')
  const db = new ClassicLevel<Buffer, Buffer>(join(dataDir, 'db'), {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
  })
  const entries = await db
    .iterator()
    .all()
    .finally(() => db.close())
  const withPrefix = (prefix: string) => entries.filter(([key]) => key[0] === prefix.charCodeAt(0))
  const ops: StoreOp[] = []
  for (const [key, value] of withPrefix('t')) {
    const record = tryDecodeStored(key, value, { isOutbox: () => false })
    if (record !== undefined) moveLaneEntry(record, laneEntryOf(record), ops)
  }
  expect(ops).toHaveLength(24)
  expect(ops.map(({ key }) => Buffer.from(key)).sort(Buffer.compare)).toEqual(
    withPrefix('l').map(([key]) => key),
  )
  await using node = await createNode({ dataDir, log: false })
  expect(await Array.fromAsync(node.tasks())).toHaveLength(24)
})
