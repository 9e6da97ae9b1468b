/** Which failures of an engine end its instance, and which standby takes over. */

import { expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { Candidacy } from '../../../src/engine/instance/candidacy.ts'
import { chooseSuccessor } from '../../../src/engine/instance/succession.ts'
import { CarillonError } from '../../../src/errors.ts'

function failingWith(code, isStarting) {
  const clock = new VirtualClock()
  const fail = () => Promise.reject(new CarillonError(code, 'It failed.'))
  const launcher = { prepare: fail, launch: vi.fn(fail) }
  const host = { isStarting: () => isStarting, launched() {}, changed() {}, failed: vi.fn(), log: vi.fn() }
  const candidacy = new Candidacy({ clock, random: new SeededRandom('candidacy') }, launcher, host)
  async function offerSlotForAMinute() {
    while (clock.monotonic() < 60_000 && host.failed.mock.calls.length === 0) {
      candidacy.consider(true, true)
      await clock.advanceBy(500)
    }
    return { launches: launcher.launch.mock.calls.length, hasFailed: host.failed.mock.calls.length > 0 }
  }
  return { clock, candidacy, host, offerSlotForAMinute }
}

test.each([
  ['STORE_UNREACHABLE', 'during', 3, true],
  ['ENGINE_STOPPED', 'during', 1, true],
  ['STORE_FORMAT', 'after', 1, true],
  ['ENGINE_STOPPED', 'after', 6, false],
])('%s %s startup leads to %i launches (the instance fails: %s)', async (code, when, launches, hasFailed) => {
  expect(await failingWith(code, when === 'during').offerSlotForAMinute()).toEqual({ launches, hasFailed })
})

test('a standby that cannot load the engine keeps running until it has to take over', async () => {
  const { clock, candidacy, host, offerSlotForAMinute } = failingWith('ENGINE_STOPPED', false)
  candidacy.prepare()
  await clock.settle()
  expect(host.log).toHaveBeenCalledWith(expect.stringContaining('cannot become a scheduler'))
  expect(host.failed).not.toHaveBeenCalled()
  expect(await offerSlotForAMinute()).toEqual({ launches: 1, hasFailed: true })
})

test('the successor is the youngest eligible standby of the newest version', () => {
  const standby = (version, startedAt, more) => ({ role: 'standby', version, startedAt, ...more })
  const states = new Map([
    ['old version', standby('0.9.0', 9)],
    ['older', standby('0.10.0', 1)],
    ['younger', standby('0.10.0', 2)],
    ['draining', standby('0.10.0', 3, { isIneligible: true })],
    ['closing', standby('0.10.0', 4, { isClosing: true })],
  ])
  expect(chooseSuccessor(states, 'draining')).toBe('younger')
  expect(chooseSuccessor(states, 'older')).toBe('older')
})
