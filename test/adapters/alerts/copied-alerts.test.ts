import { expect, test, vi } from 'vitest'
import { muteCopiedAlerts } from '../../../src/adapters/alerts/copied-alerts.ts'
import { DEFAULT_ALERT } from '../../../src/model/task/monitoring/alert.ts'
import { applyEntryChange, NO_SETTING, settingText } from '../../../src/model/wire/settings.ts'

test('a copy logs an inherited alert instead of sending it, until the alert is set again', async () => {
  const change = { entry: 'on-call', value: DEFAULT_ALERT, version: null }
  let setting = NO_SETTING
  const [deliver, log] = [vi.fn(), vi.fn()]
  const parts = muteCopiedAlerts(
    {
      read: async name => ({ setting: settingText(name === 'alerts' ? setting : NO_SETTING) }),
      change: vi.fn(async () => undefined),
      deliver,
    },
    2000,
    log,
  )
  for (const at of [1000, 3000]) {
    setting = applyEntryChange(setting, change, String(at), at)
    await parts.read('alerts')
    await parts.deliver(DEFAULT_ALERT, {
      alert: 'on-call',
      kind: 'failed',
      subject: '',
      text: 'mail failed',
      at,
    })
  }
  expect(deliver.mock.calls.map(([, { text, at }]) => [text, at])).toEqual([
    [expect.stringContaining('is muted'), 2000],
    ['mail failed', 3000],
  ])
  expect(log.mock.calls.flat()).toEqual([
    expect.stringContaining('is muted'),
    expect.stringContaining('mail failed'),
  ])
})

test('the destination of a muted alert is notified once per copy, also after a failed delivery and a restart', async () => {
  const alerts = applyEntryChange(
    NO_SETTING,
    { entry: 'on-call', value: DEFAULT_ALERT, version: null },
    '1',
    1000,
  )
  let told = NO_SETTING
  const deliver = vi.fn().mockRejectedValueOnce(new Error('down'))
  const deliveriesAfterStart = async (copiedAt: number): Promise<number> => {
    const parts = muteCopiedAlerts(
      {
        read: async name => ({ setting: settingText(name === 'alerts' ? alerts : told) }),
        change: async (_, change) => {
          told = applyEntryChange(told, change, String(copiedAt), copiedAt)
        },
        deliver,
      },
      copiedAt,
      () => undefined,
    )
    for (let check = 0; check < 3; check++) await parts.read('alerts').then(() => new Promise(setImmediate))
    return deliver.mock.calls.length
  }
  expect(await deliveriesAfterStart(2000)).toBe(2)
  expect(await deliveriesAfterStart(2000)).toBe(2)
  expect(await deliveriesAfterStart(5000)).toBe(3)
})
