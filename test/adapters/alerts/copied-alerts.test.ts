import { expect, test, vi } from 'vitest'
import { muteCopiedAlerts } from '../../../src/adapters/alerts/copied-alerts.ts'
import { DEFAULT_ALERT } from '../../../src/model/task/monitoring/alert.ts'
import { applyEntryChange, NO_SETTING, settingText } from '../../../src/model/wire/settings.ts'

test('a copy logs an inherited alert instead of sending it, until the alert is set again', async () => {
  const change = { entry: 'on-call', value: DEFAULT_ALERT, version: null }
  let setting = NO_SETTING
  const [deliver, log] = [vi.fn(), vi.fn()]
  const parts = muteCopiedAlerts(
    { read: async () => ({ setting: settingText(setting) }), deliver },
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
  expect(deliver.mock.calls).toMatchObject([[{}, { at: 3000 }]])
  expect(log.mock.calls.flat()).toEqual([
    expect.stringContaining('is muted'),
    expect.stringContaining('mail failed'),
  ])
})
