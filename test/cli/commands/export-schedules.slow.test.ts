/**
 * Tests export and import of tasks with RRULEs, calendars, skips, first runs, automatic jitter, backfills and `when`.
 */

import { expect, test } from 'vitest'
import { fileOf, realNode } from './real-node.ts'

const DATES = ['2050-12-25 Noël', '2050-12-31T12:00..18:00', '2050-07-14T10:00Z..2050-07-14T11:00Z']

test('an import reproduces the schedules but not the freeze', async () => {
  const ran: string[] = []
  const [from, to] = [
    await realNode({ work: () => undefined }),
    await realNode({ work: run => void ran.push(`${run.taskId.split('/')[0]} ${run.backfilled}`) }),
  ]
  await from.node.calendars.set('france', { dates: DATES, tz: 'Europe/Paris' })
  await from.node.calendars.set('office', { hours: 'mon-fri 09:00-17:00' })
  await from.node.calendars.set('unused', { hours: 'sun' })
  const later = { name: 'work', start: '2050-12-01T00:00Z', tz: 'Europe/Paris' }
  await from.node.schedule([
    {
      ...later,
      id: 'rule',
      rrule: 'FREQ=WEEKLY;BYDAY=SU;BYHOUR=9',
      except: 'france',
      otherwise: 'next',
      jitter: 'auto',
    },
    { ...later, id: 'quartz', cron: '0 9 LW * *' },
    { ...later, id: 'hourly', every: '1h', only: 'office', except: 'france' },
    { id: 'past', name: 'work', cron: '0 9 1 1 *' },
    { id: 'report', name: 'work', when: { all: ['rule', 'quartz'] } },
    { ...later, id: 'begun', cron: '@daily', first: 'now' },
  ])
  await expect.poll(async () => (await from.node.task('begun'))?.lastRun?.state).toBe('completed')
  await from.node.freeze({ for: '1h' })
  await from.node.schedule({ ...later, id: 'owed', rrule: 'FREQ=DAILY', first: 'now' })
  await from.node.skip('rule', '2050-12-11')
  await from.node.backfill('past', { since: '2020-01-01', until: '2020-01-01' })

  const { out } = await from.cli('export')
  expect(out.match(/(?<=^{"calendar":")\w+/gm)?.sort()).toEqual(['france', 'office'])
  expect(await to.cli('schedule', '--file', fileOf(out))).toMatchObject({ code: 0, err: '' })
  await expect.poll(() => ran.length).toBeGreaterThan(1)
  expect((await to.cli('schedule', '--file', fileOf(out))).out).toBe(
    '8 tasks: 0 scheduled, 0 replaced, 8 unchanged\n',
  )
  expect(await to.node.calendars.list()).toEqual((await from.node.calendars.list()).slice(0, 2))
  for (const id of ['rule', 'quartz', 'hourly', 'report', 'begun']) {
    expect((await to.node.task(id))?.schedule).toEqual((await from.node.task(id))?.schedule)
    expect((await to.cli('preview', id, '--json')).out).toBe((await from.cli('preview', id, '--json')).out)
  }
  expect(ran.sort()).toEqual(['owed false', 'past true'])
})

test('an import keeps an existing calendar and warns that it differs', async () => {
  const { node, cli } = await realNode({ work: () => undefined })
  await node.calendars.set('france', { dates: '2050-07-14' })
  const lines = [
    { calendar: 'france', dates: ['2050-12-25'], hours: [] },
    { id: 'a', name: 'work', cron: '@daily', except: 'france' },
    { id: 'b', name: 'work', cron: 'never' },
  ]
  const { err } = await cli('schedule', '--file', fileOf(lines.map(line => JSON.stringify(line)).join('\n')))
  expect(err).toMatch(/calendar france differs from.*\n.*Task 2 of .* \(line 3\) was rejected/)
  expect(await node.calendars.list()).toMatchObject([{ dates: ['2050-07-14'] }])
})
