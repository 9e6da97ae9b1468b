/** What nobody is to be told of waits a moment for something to be written with. */

import { beforeEach, expect, test } from 'vitest'
import type { Journal } from '../../../src/engine/store/journal.ts'
import { OPTIONS, StoreBed } from './test-bed.ts'

const { lazyMs } = OPTIONS.journal

let bed: StoreBed
let journal: Journal
/** Writes of the journal. */
let commits: number

beforeEach(async () => {
  bed = new StoreBed()
  await bed.open()
  journal = bed.tasks.journal
  bed.onWrite = (_, sync) => void (sync && commits++)
  commits = 0
})

function change(): void {
  journal.begin(0).u8(0)
  journal.end(0)
}

function lazily(write: () => void): void {
  const before = journal.beginLazy()
  write()
  journal.endLazy(before)
}

/** The end of a turn. */
async function turn(ms = 0): Promise<void> {
  bed.tasks.flush()
  await bed.clock.advanceBy(ms)
}

test('it goes with what comes next, in one write', async () => {
  lazily(change)
  await turn(1)
  expect([commits, journal.isLazy]).toEqual([0, true])
  change()
  expect(journal.isLazy).toBe(false)
  await turn(20)
  expect([commits, journal.isLazy]).toEqual([1, false])
})

test('if nothing comes it goes alone, when its time is over', async () => {
  lazily(change)
  await turn(lazyMs - 1)
  lazily(change)
  await turn(0.5)
  expect(commits).toBe(0)
  await turn(5)
  expect(commits).toBe(1)
  await turn(100)
  expect(commits).toBe(1)
})

test('it waits behind a write that is under way, too', async () => {
  change()
  await turn()
  lazily(change)
  await turn(lazyMs / 2)
  expect(commits).toBe(1)
  await turn(20)
  expect(commits).toBe(2)
})

test.each([
  ['waits for the sync', () => journal.afterSync(() => {})],
  ['is to be told when others have it', () => journal.endLazyWait()],
])('it goes at once if somebody %s', async (_, ask) => {
  lazily(() => {
    change()
    ask()
  })
  await turn()
  expect(commits).toBe(1)
})

test('a stop writes it', async () => {
  lazily(change)
  await turn()
  await bed.run(journal.drain())
  expect(commits).toBe(1)
})
