import { expect, test } from 'vitest'
import { defineHandler } from '../../../src/index.ts'
import { realNode } from './real-node.ts'

test('update changes the named options over HTTP, and the audit log names them', async () => {
  const { node, cli } = await realNode({ report: () => undefined })
  const options = {
    cron: '0 3 * * *',
    tz: 'Asia/Tokyo',
    tags: ['a, b'],
    meta: { a: '1', b: '2' },
    timeout: '1m',
  }
  await node.schedule({ id: 'nightly', name: 'report', ...options })
  const before = await node.task('nightly')
  const version = String(before?.version)
  expect((await cli('show', 'nightly', '--json')).out).toContain(version)
  const flags = ['--end', '2090-01-01T09:00', '--retry', '9', '--reset', 'timeout,meta.a']
  expect((await cli('update', 'nightly', ...flags, '--if-unchanged', version)).out).toMatch(
    /^updated nightly, next /,
  )
  expect(await node.task('nightly')).toEqual({
    ...before,
    schedule: { ...before?.schedule, end: Date.UTC(2090, 0) },
    policy: { ...before?.policy, retry: { ...before?.policy.retry, max: 9 }, timeoutMs: 0 },
    meta: { b: '2' },
    version: expect.not.stringContaining(version),
    rescheduledAt: expect.any(Number),
  })
  expect((await cli('update', 'nightly', ...flags)).out).toContain('already has these values')
  expect(await cli('update', 'nightly', '--priority', '1', '--if-unchanged', version)).toMatchObject({
    code: 1,
    err: expect.stringContaining('has changed since it was read'),
  })
  const { entries } = await node.audit({ call: 'update' })
  expect(entries).toMatchObject([{ task: 'nightly', detail: 'end, retry, timeout, meta' }])
})

test('update rejects bad input', async () => {
  const validate = (value: unknown) =>
    typeof value === 'number' ? { value } : { issues: [{ message: 'not a number' }] }
  const payload = { '~standard': { version: 1, vendor: 'test', validate } } as const
  const { node, cli } = await realNode({ report: defineHandler({ payload }, () => undefined) })
  await node.schedule({ id: 'later', name: 'report', after: '1h', payload: 1 })
  const before = await node.task('later')
  for (const [flags, error] of [
    [[], 'at least one option'],
    [['--payload', '"text"'], 'not a number'],
    [['--reset', 'timeot'], 'timeout'],
    [['--reset', 'tenant'], 'cannot change tenant'],
    [['--priority', '1', '--reset', 'priority'], 'cannot be combined'],
    [['--priority', '1', '--if-unchanged', ''], 'version'],
  ] as const)
    expect(await cli('update', 'later', ...flags)).toMatchObject({
      code: 2,
      err: expect.stringContaining(error),
    })
  expect(await node.task('later')).toEqual(before)
  expect((await cli('update', 'absent', '--priority', '1')).err).toContain('does not exist')
})
