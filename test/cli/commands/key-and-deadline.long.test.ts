import { expect, test } from 'vitest'
import { fileOf, realNode } from './real-node.ts'

const TASKS = [
  { key: 'cust "5" é', cron: '0 3 29 2 *', tz: 'Asia/Tokyo' },
  { key: 'cust-6', after: '1d', tz: 'Asia/Tokyo', meta: { taskKey: 'other' } },
  { key: 'cust-7', after: '1d', tenant: 'acme', inOrder: true },
].map(task => ({ name: 'mail', doneBy: '06:00', payload: 'before', ...task }))

test('a backup and an edited export preserve keys and deadlines', async () => {
  const [source, restored, imported] = await Promise.all([realNode({}), realNode({}), realNode({})])
  const tasks = await source.node.schedule(TASKS)
  const backup = `${fileOf('')}.carillon`
  await source.cli('backup', backup)
  await restored.cli('restore', backup)
  await imported.cli(
    'schedule',
    '--force',
    '--file',
    fileOf((await source.cli('export')).out.replaceAll('"before"', '"after"')),
  )
  for (const [i, { id }] of tasks.entries()) {
    const expected = { key: TASKS[i]?.key, policy: { doneBy: i === 1 ? '06:00 Asia/Tokyo' : '06:00' } }
    expect(await restored.node.task(id)).toMatchObject({ ...expected, payload: 'before' })
    expect(await imported.node.task(id)).toMatchObject({ ...expected, payload: 'after' })
  }
})
