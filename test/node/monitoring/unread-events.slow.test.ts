/** Handlers in other threads keep finishing runs while the application's event loop is blocked. */

import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, onTestFinished, test } from 'vitest'
import { createNode, handlerAt } from '../../../src/index.ts'

const BUDGET_BYTES = 32 * 2 ** 20
const RESULT_BYTES = 200_000
const RUN_COUNT = 250
const BLOCKED_MS_MAX = 60_000

/** Each run waits for the file `blocked`, and then creates a file that a blocked thread can see. */
const HANDLER = `
import { existsSync, writeFileSync } from 'node:fs'
import { setTimeout } from 'node:timers/promises'
export default async run => {
  while (!existsSync(new URL('blocked', import.meta.url))) await setTimeout(10)
  writeFileSync(new URL(run.payload + '.ran', import.meta.url), '')
  return 'x'.repeat(${RESULT_BYTES})
}`

function blockUntil(condition: () => boolean): void {
  const deadline = performance.now() + BLOCKED_MS_MAX
  const cell = new Int32Array(new SharedArrayBuffer(4))
  while (!condition() && performance.now() < deadline) Atomics.wait(cell, 0, 0, 10)
  expect(condition()).toBe(true)
}

test('the run events that wait for a blocked event loop stay within the memory budget', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-events-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const file = join(folder, 'large.mjs')
  writeFileSync(file, HANDLER)
  const large = handlerAt(pathToFileURL(file), { run: 'thread', concurrency: 1 })
  await using node = await createNode({
    store: 'memory',
    maxMemory: BUDGET_BYTES,
    handlers: { large },
    log: false,
  })
  let receivedBytes = 0
  node.on('run', event => {
    receivedBytes += JSON.stringify(event).length
  })
  await node.schedule(Array.from({ length: RUN_COUNT }, (_, payload) => ({ name: 'large', payload })))

  writeFileSync(join(folder, 'blocked'), '')
  blockUntil(() => readdirSync(folder).filter(name => name.endsWith('.ran')).length === RUN_COUNT)
  // The response arrives after the events that have waited.
  await node.status()
  expect(receivedBytes).toBeGreaterThan(BUDGET_BYTES / 4)
  expect(receivedBytes).toBeLessThan(BUDGET_BYTES)
})
