import { spawnSync } from 'node:child_process'
import fc from 'fast-check'
import { expect, test } from 'vitest'
import { DatabaseProcessProbe } from '../../../src/adapters/instance/process-probe.ts'
import { isLinux } from '../../support/platform.ts'

const REMOTE = '7 42 another machine'
const ignore = (): void => undefined

test.runIf(isLinux)('finds an exited process on this machine, but not a live one', async () => {
  const probe = new DatabaseProcessProbe({}, ignore)
  const exited = probe.self.replace(/^\d+/, `${spawnSync(process.execPath, ['-v']).pid}`)
  expect(await probe.findEnded([probe.self, exited, REMOTE], false)).toEqual([exited])
})

test('does not report a process that reconnects within the grace period', async () => {
  const responses = [[42, 43], [42]]
  const probe = new DatabaseProcessProbe({ withoutSessions: async () => responses.shift() ?? [] }, ignore)
  expect(await probe.findEnded([REMOTE, '8 43 a third machine'], true)).toEqual([REMOTE])
})

test('ignores closed sessions after an outage or the loss of its own connection', async () => {
  let loseConnection = ignore
  const watchConnection = (onLost: () => void): (() => void) => {
    loseConnection = onLost
    return ignore
  }
  const probe = new DatabaseProcessProbe(
    { withoutSessions: async keys => [...keys], watchConnection },
    ignore,
  )
  expect(await probe.findEnded([REMOTE], false)).toEqual([])
  loseConnection()
  expect(await probe.findEnded([REMOTE], true)).toEqual([])
})

test('ignores fuzzed descriptions', async () => {
  const probe = new DatabaseProcessProbe({}, ignore)
  const descriptions = fc.sample(
    fc.array(fc.oneof(fc.string(), fc.integer())).map(parts => parts.join(' ')),
    500,
  )
  expect(await probe.findEnded(descriptions, true)).toEqual([])
})
