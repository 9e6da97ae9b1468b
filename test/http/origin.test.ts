/**
 * Tests the recorded origin of a recurring task. The origin matters because an application overwrites manual changes to
 * its tasks at its next start.
 */

import { afterEach, beforeEach, expect, test } from 'vitest'
import { HttpNode } from '../../src/cli/http-node.ts'
import { ApiFixture } from './api-fixture.ts'

let bed: ApiFixture
beforeEach(async () => {
  bed = await ApiFixture.open({ log: false })
})
afterEach(() => bed.close())

const nightly = { id: 'nightly', name: 'report', cron: '0 3 * * *' }
const origin = async (): Promise<unknown> => (await bed.node.task('nightly'))?.origin

test('tasks created over HTTP or by the CLI record that origin', async () => {
  await bed.request('POST', '/v1/tasks', nightly)
  expect(await origin()).toBe('http')
  await bed.node.cancel('nightly')
  const { url, token } = bed.node.http as { url: string; token: string }
  const command = new HttpNode({ url, token, timeoutMs: 5000 })
  await command.scheduleTasks([nightly], true)
  expect(await origin()).toBe('cli')
  await command.scheduleTasks([{ ...nightly, id: 'of-a-crontab' }])
  expect(await bed.node.task('of-a-crontab')).not.toHaveProperty('origin')
})

test('a task that the application schedules stays application-owned after manual changes', async () => {
  await bed.request('POST', '/v1/tasks', nightly)
  expect(await bed.node.schedule(nightly)).toMatchObject({ status: 'replaced' })
  expect(await origin()).toBeUndefined()
  expect(await bed.node.schedule(nightly)).toMatchObject({ status: 'exists' })
  await bed.request('POST', '/v1/tasks', { ...nightly, cron: '0 4 * * *' })
  expect(await bed.node.task('nightly')).toMatchObject({ schedule: { pattern: '0 4 * * *' } })
  expect(await origin()).toBeUndefined()
})
