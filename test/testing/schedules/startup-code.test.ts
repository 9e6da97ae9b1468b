/** Code that declares its recurring tasks must be safe to run at every deploy. */

import { describe, expect, test } from 'vitest'
import { createHttpClient } from '../../../src/http/index.ts'
import { createNode, type TaskOptions } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

const DAY_MS = 86_400_000
const handlers = { digest: () => undefined }

describe('a recurring task without an ID', () => {
  const DIGEST = { name: 'digest', cron: '0 9 * * *', payload: { team: 1 } }

  test('is created once, also across restarts and in a list', async () => {
    const mesh = await meshOf({ handlers })
    const { id } = await mesh.node.schedule(DIGEST)
    await mesh.until(mesh.node.close())
    const node = await mesh.restart(0)
    const reordered = { payload: { team: 1 }, tz: undefined, cron: DIGEST.cron, name: 'digest' }
    const existing = { id, status: 'exists' }
    expect(await node.schedule([DIGEST, reordered])).toMatchObject([existing, existing])
    expect(await node.schedule(DIGEST, { requestId: 'deploy 2' })).toMatchObject(existing)
    await mesh.advance('1d')
    expect(mesh.ran('digest')).toHaveLength(1)
  })

  test('differs from a task with any other option', async () => {
    const { node } = await meshOf({ handlers })
    const changes = [{}, { payload: 2 }, { tenant: 'a' }, { meta: { user: 'a' } }, { tags: ['a'] }]
    const starts = [{ start: '2020-01-06T00:00Z' }, { start: '2020-01-09T00:00Z' }]
    const tasks = await node.schedule([...changes, ...starts].map(each => ({ ...DIGEST, ...each })))
    expect(tasks.map(({ status }) => status)).toEqual(Array(7).fill('created'))
  })

  test('can be scheduled again after it has finished or was cancelled', async () => {
    const mesh = await meshOf({ handlers })
    const series = { name: 'digest', every: '1h', max: 2 }
    await mesh.node.schedule(series)
    await mesh.advance('150m')
    const { id, status } = await mesh.node.schedule(series)
    await mesh.node.cancel(id)
    expect([status, (await mesh.node.schedule(series)).status]).toEqual(['created', 'created'])
    await mesh.advance('3h')
    expect(mesh.ran('digest')).toHaveLength(4)
  })
})

describe('a time from the clock', () => {
  test.each<[string, (now: number) => Partial<TaskOptions>]>([
    ['start', now => ({ id: 'a', every: '7d', start: now - 5 })],
    ['an earlier start', now => ({ id: 'a', every: '7d', start: now - 3_600_000 })],
    ['anchor', now => ({ id: 'a', every: '7d', anchor: now - 5 })],
    ['the start of a rule', now => ({ id: 'a', rrule: 'FREQ=DAILY;INTERVAL=7', start: now - 5 })],
    ['start without an ID', now => ({ every: '7d', start: now - 5 })],
  ])('as %s keeps the rhythm of a weekly task through daily deploys', async (_, timing) => {
    const mesh = await meshOf({ handlers })
    const statuses: string[] = []
    for (let day = 0; day < 15; day++) {
      statuses.push((await mesh.node.schedule({ name: 'digest', ...timing(mesh.now) })).status)
      await mesh.advance('1d')
    }
    expect(statuses).toEqual(['created', ...Array(14).fill('exists')])
    expect(mesh.ran('digest')).toHaveLength(2)
  })

  test('does not keep a fixed anchor, an older start or a future start from moving the rhythm', async () => {
    const mesh = await meshOf({ handlers })
    const created = mesh.now
    const nextAt = async (timing: Partial<TaskOptions>) => {
      await mesh.node.schedule({ id: 'a', name: 'digest', every: '7d', ...timing })
      return (((await mesh.node.task('a'))?.nextAt ?? 0) - created) / DAY_MS
    }
    await nextAt({ start: created - 5 })
    await mesh.advance('2d')
    expect(await nextAt({ start: created - DAY_MS })).toBe(6)
    expect(await nextAt({ anchor: created + DAY_MS })).toBe(8)
    expect(await nextAt({ start: created + 3 * DAY_MS })).toBe(3)
  })
})

describe('an undefined schedule', () => {
  test.each(['cron', 'every', 'rrule'])('in %s is rejected and replaces nothing', async field => {
    const { node } = await meshOf({ handlers })
    await node.schedule({ id: 'a', name: 'digest', cron: '0 3 * * *' })
    const task = { id: 'a', name: 'digest', [field]: undefined }
    await expect(node.schedule(task)).rejects.toMatchObject({ code: 'INVALID', field })
    expect((await node.task('a'))?.schedule.kind).toBe('cron')
    expect(await node.schedule({ ...task, after: 0 })).toMatchObject({ status: 'replaced' })
  })

  test('is rejected by the HTTP client before JSON drops it', async () => {
    await using node = await createNode({ store: 'memory', http: '127.0.0.1:0' })
    const client = createHttpClient({ url: node.http?.url as string, token: node.http?.token as string })
    const scheduled = client.schedule({ id: 'a', name: 'digest', cron: undefined })
    await expect(scheduled).rejects.toMatchObject({ code: 'INVALID', field: 'cron' })
  })
})
