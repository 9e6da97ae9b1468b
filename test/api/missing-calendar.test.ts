/** Tests the warning about a task that a handler created with an unknown calendar. */

import { expect, onTestFinished, test } from 'vitest'
import { createNode, type Run } from '../../src/index.ts'

test('the node warns once per unknown calendar, long before the task is due', async () => {
  const lines: string[] = []
  const order = (run: Run): void => {
    run.schedule({ name: 'sms', after: '1d', only: 'office' })
    run.schedule({ name: 'sms', after: '1d', only: 'ofice' })
    run.schedule({ name: 'sms', cron: '0 9 1 1 *', except: String(run.payload) })
  }
  const node = await createNode({
    store: 'memory',
    handlers: { order, sms: () => undefined },
    log: line => lines.push(line),
  })
  onTestFinished(() => node.close())
  await node.calendars.set('office', { hours: 'mon-fri' })
  const named = (): string[] =>
    lines.flatMap(line => /calendar "(\w+)" does not exist/.exec(line)?.[1] ?? []).sort()
  for (const payload of ['first', 'second']) {
    await (await node.schedule({ name: 'order', payload })).result()
    await expect.poll(named, { timeout: 30_000 }).toContain(payload)
  }
  expect(named()).toEqual(['first', 'ofice', 'second'])
}, 60_000)
