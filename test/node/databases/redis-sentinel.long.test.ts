/** Tests Sentinel failovers under load through the public API (docs/internals/redis-failover.md). */

import { describe, type TestContext, test } from 'vitest'
import { createClient, createNode, type Run } from '../../../src/index.ts'
import { eventually } from '../../support/loopback-nodes.ts'
import { matrix } from '../../support/matrix.ts'
import { hasSentinel, SentinelSet } from '../../support/redis-sentinels.ts'
import type { RedisServer } from '../../support/redis-server.ts'

interface Caller {
  schedule(task: { name: 'work'; payload: string; id?: string; after?: string }): Promise<unknown>
}

/** Schedules tasks without a pause. Every second task is due in an hour, and the others are due immediately. */
class Load {
  /** The acknowledged tasks. A later task's ID is its payload. */
  readonly later: string[] = []
  readonly immediate: string[] = []
  readonly errorCodes = new Set<string>()
  readonly #counts: number[]
  readonly #loops: Promise<void>[]
  #isStopped = false

  constructor(callers: readonly Caller[]) {
    this.#counts = callers.map(() => 0)
    this.#loops = callers.map(async (caller, at) => {
      for (let n = 0; !this.#isStopped; n++) {
        const payload = `task-${at}-${n}-end`
        const isLater = n % 2 === 0
        try {
          await caller.schedule({ name: 'work', payload, ...(isLater && { id: payload, after: '1h' }) })
          this[isLater ? 'later' : 'immediate'].push(payload)
          this.#counts[at] = (this.#counts[at] as number) + 1
        } catch (error) {
          this.errorCodes.add((error as { code: string }).code)
          await new Promise(resolve => setTimeout(resolve, 50))
        }
      }
    })
  }

  /** Resolves to the later tasks that were acknowledged while every caller made progress. */
  async progress(): Promise<string[]> {
    const [before, from] = [[...this.#counts], this.later.length]
    const isDone = (): boolean => this.#counts.every((count, at) => count >= (before[at] as number) + 30)
    await eventually(isDone, 'every caller has scheduled more tasks')
    // The first calls may have been stored before this method was called.
    return this.later.slice(from + this.#counts.length)
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await Promise.all(this.#loops)
  }
}

/** Returns the texts that occur in the first slot's data. */
function storedOn(server: RedisServer, texts: readonly string[]): string[] {
  const script = `local all, found = table.concat(redis.call('hvals', KEYS[1])), {}
    for _, text in ipairs(ARGV) do if string.find(all, text, 1, true) then found[#found + 1] = text end end
    return found`
  return server
    .cli('eval', script, '1', '{carillon:1}:values', ...texts)
    .split('\n')
    .filter(Boolean)
}

type Failure = (set: SentinelSet, load: Load) => Promise<void>

const kill: Failure = async set => {
  await set.primary.crash()
  set.allowFailover()
}

const killWithSentinel: Failure = async set => {
  const [first, ...others] = set.sentinels
  await Promise.all([first.stop(), set.primary.crash()])
  set.allowFailover(others)
}

const pause: Failure = async (set, load) => {
  set.primary.pause()
  set.allowFailover()
  await set.promoted()
  await load.progress()
  set.primary.resume()
}

const failOverManually: Failure = set => set.failOverManually()

async function survives(
  { expect, onTestFinished }: TestContext,
  failure: Failure,
  isShared: boolean,
): Promise<void> {
  const set = await SentinelSet.start(2)
  const opened: Array<{ close(): Promise<unknown> }> = []
  onTestFinished(async () => {
    await Promise.allSettled(opened.map(each => each.close()))
    await set.stop()
  })
  const ran = new Set<string>()
  const lines: string[] = []
  const onWarning = ({ message }: Error): void => void lines.push(message)
  process.on('warning', onWarning)
  onTestFinished(() => void process.off('warning', onWarning))
  const options = {
    store: set.url,
    ...(isShared && { listen: 'database' }),
    handlers: { work: (run: Run<string>) => void ran.add(run.payload) },
  }
  const callers = []
  for (let n = 0; n < (isShared ? 2 : 1); n++) callers.push(await createNode(options))
  if (isShared) callers.push(await createClient({ store: set.url }))
  opened.push(...callers)
  const holder = (server: RedisServer): string => server.cli('hget', '{carillon:1}:holder', 'token')
  const token = holder(set.primary)
  const load = new Load(callers)
  onTestFinished(() => load.stop())

  await load.progress()
  await set.stopReplication()
  const unreplicated = (await load.progress()).slice(0, 100)
  expect(unreplicated).not.toEqual([])
  expect(storedOn(set.primary, unreplicated)).toEqual(unreplicated)
  expect(storedOn(set.replicas[0], unreplicated)).toEqual([])

  await failure(set, load)
  const primary = await set.promoted()
  await eventually(() => lines.some(line => line.includes('has written them again')), 'writes are restored')
  await load.progress()
  await load.stop()
  expect(holder(primary)).toBe(token)
  expect([...load.errorCodes].filter(code => code !== 'STORE_UNREACHABLE')).toEqual([])
  await expect.poll(() => load.immediate.filter(payload => !ran.has(payload))).toEqual([])
  await Promise.all(callers.map(each => each.close()))

  // A new node has only the data of the new primary.
  const next = await createNode({ ...options, store: primary.url })
  opened.push(next)
  const found = await Promise.all(load.later.map(id => next.task(id)))
  expect(load.later.filter((_, at) => found[at]?.name !== 'work')).toEqual([])
}

describe.runIf(hasSentinel)('a failover to a lagging replica loses no acknowledged task', () => {
  describe('of one node', () => {
    test.for(
      matrix([
        ['the primary and a sentinel are killed', killWithSentinel],
        ['the primary is suspended and returns', pause],
        ['an operator starts the failover', failOverManually],
      ] as const),
    )('when %s', ([, failure], context) => survives(context, failure, false))
  })

  describe('of a scheduler, a standby and a client', () => {
    test.for(
      matrix([
        ['the primary is killed', kill],
        ['the primary is suspended and returns', pause],
        ['an operator starts the failover', failOverManually],
      ] as const),
    )('when %s', ([, failure], context) => survives(context, failure, true))
  })

  test('of a client that stored it while no node was running', async ({ expect, onTestFinished }) => {
    const set = await SentinelSet.start()
    onTestFinished(() => set.stop())
    const client = await createClient({ store: set.url, log: () => undefined })
    onTestFinished(() => client.close())
    const task = await client.schedule({ name: 'work', payload: 21 })
    const rows = (server: RedisServer): string => server.cli('hlen', '{carillon:mesh}:inbox-values')
    expect([rows(set.primary), rows(set.replicas[0])]).toEqual(['1', '1'])
    await set.primary.crash()
    set.allowFailover()
    await set.promoted()
    const handlers = { work: (run: Run<number>) => 2 * run.payload }
    const node = await createNode({ store: set.url, listen: 'database', handlers })
    onTestFinished(() => node.close())
    expect(await task.result()).toBe(42)
  })
})
