/** A lazy journal entry has no waiting caller, so it waits briefly to share a write with other entries. */

import { beforeEach, expect, test } from 'vitest'
import type { Journal } from '../../../src/engine/store/journal/journal.ts'
import { OPTIONS, StoreFixture } from './fixture.ts'

const { lazyMs } = OPTIONS.journal

let bed: StoreFixture
let journal: Journal
/** The number of synced writes. */
let commits: number

beforeEach(async () => {
  bed = new StoreFixture()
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

/** Ends the turn and advances the clock. */
async function turn(ms = 0): Promise<void> {
  bed.tasks.flush()
  await bed.clock.advanceBy(ms)
}

test('a lazy entry shares a write with the next regular entry', async () => {
  lazily(change)
  await turn(1)
  expect([commits, journal.isLazy]).toEqual([0, true])
  change()
  expect(journal.isLazy).toBe(false)
  await turn(20)
  expect([commits, journal.isLazy]).toEqual([1, false])
})

test('lazy entries are written on their own after lazyMs', async () => {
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

test('a lazy entry still waits after an in-flight write finishes', async () => {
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
  ['waits for replication', () => journal.endLazyWait()],
])('a lazy entry is written immediately if a caller %s', async (_, ask) => {
  lazily(() => {
    change()
    ask()
  })
  await turn()
  expect(commits).toBe(1)
})

test('draining the journal writes lazy entries', async () => {
  lazily(change)
  await turn()
  await bed.run(journal.drain())
  expect(commits).toBe(1)
})
