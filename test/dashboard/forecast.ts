/** Checks the forecast on a task's page. Run with `node test/dashboard/forecast.ts`. Needs Chromium. */

import assert from 'node:assert/strict'
import { mock } from 'node:test'
import { buildPage } from '../../scripts/dashboard.ts'
import { Forecaster } from '../../src/engine/requests/forecast/forecaster.ts'
import type { NodeCalls } from '../../src/http/route.ts'
import { startHttp } from '../../src/http/server.ts'
import { createTestMesh } from '../../testing/index.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import { checkCount, expectAccessible, holds, signIn } from '../support/dashboard-helpers.ts'
import { SCENE_TOKEN } from './scene.ts'

const HOUR_MS = 3_600_000
const CARD = `text('[aria-labelledby=run-forecast]')`

assert(chromiumPath !== undefined, 'Install Chromium to run this test.')
await buildPage()
const mesh = await createTestMesh({ startAt: Date.now() - 60_000 })
const node = mesh.node
node.handle('mail', () => 'sent', { limit: { rate: '1/h' } })
const doneBy = new Date(Date.now() + HOUR_MS).toISOString().slice(11, 16)
for (const id of ['a', 'b', 'c', 'd']) await node.schedule({ id, name: 'mail', doneBy })
await mesh.advance('1m')
const server = await startHttp(node as unknown as NodeCalls, {
  host: '127.0.0.1',
  port: 0,
  token: SCENE_TOKEN,
})
const estimates = mock.method(Forecaster.prototype, 'estimate').mock
const forecasts = mock.method(Forecaster.prototype, 'forecast').mock
const page = await Chromium.open(chromiumPath)
try {
  page.origins.push(server.url)
  await page.show(server.url)
  await page.until(`document.querySelector('#token') !== null`)
  await signIn(page, SCENE_TOKEN)
  await page.evaluate(`location.hash = '#/tasks/d'`)
  await holds(page, `/queue position\\s*3\\s*estimated start\\s*in [23] ?h/.test(${CARD})`)
  await holds(page, `/rate limit of 1.h.*expected to be missed/s.test(${CARD})`)
  await holds(page, `/rate limit of 1.h/.test(text('.why'))`)
  // Only the card computes a forecast.
  assert.ok(estimates.callCount() <= forecasts.callCount())
  await expectAccessible(page, 'the forecast of a queued task')
  await node.cancel('b')
  await holds(page, `/queue position\\s*2/.test(${CARD})`)
  assert.deepEqual(page.complaints, [])
} finally {
  await page.close()
  await server.close()
  await mesh.close()
}
console.log(`${checkCount()} checks of a task's forecast`)
process.exit()
