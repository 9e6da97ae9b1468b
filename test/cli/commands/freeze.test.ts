/** `carillon freeze` and `thaw`, and the same over HTTP. */

import { expect, test } from 'vitest'
import { createHttpClient } from '../../../src/index.ts'
import { realNode } from './real-node.ts'

test('freeze lists the runs it waits for, status shows the freeze, and thaw starts waiting tasks', async () => {
  const [entered, held] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const hold = (): Promise<void> => {
    entered.resolve()
    return held.promise
  }
  const { node, cli } = await realNode({ hold, work: () => 7 })
  await node.schedule({ id: 'long', name: 'hold' })
  await entered.promise
  const frozen = node.frozen.bind(node)
  node.frozen = options => frozen(options).finally(held.resolve)
  const { out, code } = await cli('freeze', '--for', '1h', '--reason', 'the database moves')
  expect(out).toMatch(
    /^frozen until .* \(the database moves\): no new runs will start\nwaiting for 1 run to finish: long@\d+\nNo runs are in flight\. /,
  )
  expect(code).toBe(0)
  const task = await node.schedule({ id: 'waits', name: 'work' })
  expect((await cli('status')).out).toMatch(/^frozen until .* \(the database moves\)/)
  expect((await cli('explain', 'waits')).out).toMatch(/due and waiting\n {2}The mesh is frozen until/)
  expect((await cli('thaw')).out).toMatch(/^The freeze has ended /)
  expect(await task.result()).toBe(7)
  expect((await cli('thaw')).out).toBe('The mesh was not frozen.\n')
})

test('a freeze with a missing or excessive duration is rejected with a hint', async () => {
  const { cli } = await realNode({})
  expect(await cli('freeze')).toMatchObject({ code: 2, err: expect.stringContaining('--for 1h') })
  expect(await cli('freeze', '--for', '5w')).toMatchObject({
    code: 2,
    err: expect.stringContaining('30 days'),
  })
})

test('the HTTP client supports freeze, frozen and thaw', async () => {
  const { node } = await realNode({})
  const client = createHttpClient({ url: node.http?.url ?? '', token: node.http?.token ?? '' })
  const freeze = await client.freeze({ for: '1h', why: 'a test' })
  expect(await client.frozen()).toEqual({ freeze, isStill: true, running: 0, runs: [], silent: [] })
  expect(await client.thaw()).toEqual({ thawed: true, silent: [] })
})

test('schedule, backfill, trigger, ls and export warn about a freeze', async () => {
  const { node, cli } = await realNode({ work: () => 7 })
  await node.freeze({ for: '1h', why: 'the database moves' })
  for (const command of [
    'schedule work --id t --cron @yearly',
    'backfill t --since 2020-01-01 --until 2020-01-01',
    'trigger t',
    'ls',
    'export',
  ])
    expect(await cli(...command.split(' '))).toMatchObject({
      code: 0,
      err: expect.stringMatching(/The mesh is frozen until .* \(the database moves\)/),
    })
})
