/**
 * Fills a store with run history, with waiting tasks and with inbox rows. Each time, every acknowledged task runs, and the
 * store accepts new tasks again without an operator.
 */

import { randomBytes } from 'node:crypto'
import { expect, test } from 'vitest'
import { type Client, createClient, createNode, type Run } from '../../src/index.ts'
import { isShortRun } from '../support/matrix.ts'

export interface SmallStore {
  readonly location: { readonly store: string } | { readonly dataDir: string }
  /** Undefined if the store reports no size. Such a store gets a fixed amount, and never rejects a task. */
  readonly capacityBytes?: number
}

const TASK_BYTES = 50_000
const TASKS_PER_ROUND = 10
const UNLIMITED_STORE_BYTES = 2 ** 20
const PATIENCE = { timeout: 120_000, interval: 100 }
/** The record of an ended task from the inbox is dropped after two sweeps, which are a minute apart. */
const RECLAIM_PATIENCE = { ...PATIENCE, timeout: PATIENCE.timeout + 120_000 }

type Scheduler = Pick<Client, 'schedule'>

/** `start` is called inside the test, and stops its server when the test has finished. */
export function fullStoreConformance(start: () => Promise<SmallStore>): void {
  test('a full store runs every acknowledged task, and recovers by itself', async () => {
    const { location, capacityBytes } = await start()
    const countMax = (capacityBytes ?? UNLIMITED_STORE_BYTES) / TASK_BYTES
    const unfinished = new Set<number>()
    const finished = new Set<number>()
    let count = 0
    const work = ({ payload: [n, text] }: Run<[number, string]>): string => {
      finished.add(n)
      return text
    }

    /** Returns false if the store is full. */
    async function offer(to: Scheduler, name: string): Promise<boolean> {
      const n = count++
      try {
        await to.schedule({ name, payload: [n, randomBytes(0.75 * TASK_BYTES).toString('base64')] })
      } catch (error) {
        if ((error as { code?: string }).code === 'STORE_FULL') return false
        throw error
      }
      unfinished.add(n)
      return true
    }

    async function fill(to: Scheduler, name: string, shareMin: number): Promise<void> {
      let accepted = 0
      const fillOnce = async (): Promise<number> => {
        while (accepted < countMax && (await offer(to, name))) accepted++
        return accepted
      }
      await expect.poll(fillOnce, RECLAIM_PATIENCE).toBeGreaterThan(countMax * shareMin)
      expect(accepted < countMax, name).toBe(capacityBytes !== undefined)
    }

    async function expectRecovery(node: Scheduler): Promise<void> {
      // A larger store needs longer to drain, so the patience applies to each further task.
      const left = (): number => unfinished.difference(finished).size
      while (left() > 0) {
        const before = left()
        await expect.poll(left, PATIENCE).toBeLessThan(before)
      }
      await expect.poll(() => offer(node, 'history'), PATIENCE).toBe(true)
    }

    async function expectFreedSpace(node: Pick<Client, 'status'>): Promise<void> {
      const freeBytes = async (): Promise<number> =>
        (await node.status()).freeBytes ?? Number.POSITIVE_INFINITY
      await expect.poll(freeBytes, PATIENCE).toBeGreaterThan(0.6 * (capacityBytes ?? 0))
    }

    const options = { ...location, ...('store' in location && { listen: 'database' }), log: false } as const
    {
      await using node = await createNode({ ...options, handlers: { history: work } })
      // The reserve is half of a small store.
      while (finished.size < 0.6 * countMax) {
        for (let i = 0; i < TASKS_PER_ROUND; i++) await offer(node, 'history')
        await expectRecovery(node)
      }
      // The tasks get this share only if the history yields.
      await fill(node, 'waiting', 1 / 4)
      node.handle('waiting', work)
      await expectRecovery(node)
      await expectFreedSpace(node)
    }
    if (!('store' in location)) return
    async function fillInbox(): Promise<void> {
      await using client = await createClient({ ...location, log: false })
      await fill(client, 'inbox', 1 / 20)
    }
    await fillInbox()
    {
      const inbox = (run: Run<[number, string]>): void => void work(run)
      await using node = await createNode({ ...options, handlers: { history: work, inbox } })
      await expectRecovery(node)
      await expectFreedSpace(node)
    }
    // The records of these tasks have their results, and yield only after up to two minutes.
    if (isShortRun) return
    await fillInbox()
    await using node = await createNode({ ...options, handlers: { history: work, inbox: work } })
    await expectRecovery(node)
    await fill(node, 'waiting', 1 / 4)
  }, 900_000)
}
