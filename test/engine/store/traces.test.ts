/** Sequences of events in the store that broke earlier designs. */

import { beforeEach, describe, expect, test } from 'vitest'
import { firstDueKey, taskIdOfDueKey, taskKey } from '../../../src/engine/store/keys.ts'
import { MeshRequestLog } from '../../../src/engine/store/requests/mesh-request-log.ts'
import { RequestLog } from '../../../src/engine/store/requests/request-log.ts'
import { isCarillonError } from '../../../src/errors.ts'
import type { Run, TaskRecord } from '../../../src/model/task/record.ts'
import { StoreChecker } from './checker.ts'
import { CALLER, Crashed, OPTIONS, StoreFixture } from './fixture.ts'
import { carryOut, IDS } from './scripts.ts'

describe('store regression scenarios', () => {
  let bed: StoreFixture
  let judge: StoreChecker

  beforeEach(async () => {
    bed = new StoreFixture()
    await bed.open()
    judge = new StoreChecker(bed, IDS)
  })

  async function restart(): Promise<void> {
    bed.crash()
    await bed.open()
    await judge.restarted()
  }

  async function lifeOf(id: string): Promise<number | undefined> {
    return (await bed.run(bed.tasks.load([id])))[0]?.life
  }

  test("trace 10: a recreated task survives the replay of its previous generation's completion", async () => {
    await carryOut(bed, judge, [
      ['+a', 'sync'],
      ['>a', 'sync'],
      ['.a', 'sync'],
      ['+a', 'sync'],
    ])
    await restart()
    expect(await lifeOf('a')).toBeDefined()
    await bed.settle()
    await restart()
    expect(await lifeOf('a')).toBeDefined()
  })

  test('trace 10: generations increase after the clock is set back, even if the last one is only in the index', async () => {
    await carryOut(bed, judge, [['+a', 'sync']])
    const first = (await lifeOf('a')) ?? Number.NaN
    await carryOut(bed, judge, [
      ['>a', 'sync'],
      ['.a', 'settle'],
      ['+b =b =b =b =b', 'settle'],
    ])
    await restart()
    await bed.settle()
    await restart()
    expect(bed.tasks.history.find('a')).toHaveProperty('stored')
    bed.clock.jump(-100_000)
    await carryOut(bed, judge, [['+a', 'sync']])
    expect(await lifeOf('a')).toBe(first + 1)
    await restart()
    expect(await lifeOf('a')).toBe(first + 1)
  })

  test('trace 10: ending a generation whose creation has left the journal does not revive the previous one', async () => {
    // The first generation is in the index.
    await carryOut(bed, judge, [
      ['+a', 'settle'],
      ['>a', 'settle'],
      ['!a', 'settle'],
    ])
    await restart()
    await bed.settle()
    expect((await bed.dump('t')).length).toBe(1)
    // The second generation starts in one segment and ends in the next, before the earlier segment is flushed.
    bed.disk.full(false)
    const spills: string[] = []
    bed.onWrite = call => {
      spills.push(call)
      if (call === 'clear') queueMicrotask(() => bed.crash({ powerCut: false }))
    }
    const turns = carryOut(bed, judge, [
      ['+a +b =b =b =b', 'flush'],
      ['-a', 'sync'],
      ['+c', 'settle'],
    ])
    await expect(turns).rejects.toBeInstanceOf(Crashed)
    bed.onWrite = () => undefined
    expect(spills).toContain('clear')
    await bed.open()
    await judge.restarted()
    expect(await lifeOf('a')).toBeUndefined()
    await bed.settle()
    expect((await bed.dump('t')).map(([key]) => Buffer.from(key).toString('latin1')).join()).not.toMatch(/a$/)
  })

  test('trace 11: a request is remembered after its task is dropped, across restarts and flushes', async () => {
    await carryOut(bed, judge, [
      ['+a', 'sync'],
      ['>a', 'sync'],
      ['.a', 'sync'],
    ])
    const knows = (): unknown => bed.tasks.requests.find(CALLER, 0, bed.clock.now(), bed.clock.now())
    expect(knows()).toBeDefined()
    await restart()
    expect([knows() !== undefined, await lifeOf('a')]).toEqual([true, undefined])
    await bed.settle()
    expect(await bed.dump('j')).toEqual([])
    await restart()
    expect([knows() !== undefined, await lifeOf('a')]).toEqual([true, undefined])
  })

  test('trace 11: a request lost in a crash is not treated as a duplicate', async () => {
    judge.create('a', undefined)
    expect(bed.tasks.requests.find(CALLER, 0, bed.clock.now(), bed.clock.now())).toBeDefined()
    await restart()
    expect(bed.tasks.requests.find(CALLER, 0, bed.clock.now(), bed.clock.now())).toBeUndefined()
  })

  test('trace 11: requests and outcomes never reach the index before the journal', async () => {
    let chunks = 0
    bed.onWrite = (call, sync) => {
      // During the flush, create one task and cancel another without ending the turn.
      if (call === 'write' && !sync && chunks++ === 0) {
        judge.create('f', undefined)
        const [record] = bed.tasks.records()
        judge.cancel(record as TaskRecord<Run>)
      }
      if (call === 'clear') bed.crash()
    }
    await expect(carryOut(bed, judge, [['+a +b +c +d +e', 'settle']])).rejects.toBeInstanceOf(Crashed)
    expect(chunks).toBe(1)
    bed.onWrite = () => undefined
    await bed.open()
    await judge.restarted()
    expect(await lifeOf('f')).toBeDefined()
  })

  test('trace 11: a stored response is recovered with its request', async () => {
    await carryOut(bed, judge, [['+a', 'sync']])
    const [record] = (await bed.run(bed.tasks.load(['a']))) as [TaskRecord<Run>]
    const request = { caller: CALLER, n: 7, answer: '{"id":"a"}' }
    record.setPaused(true, 1, bed.tasks.identity.actor.index)
    bed.tasks.updated(record, { register: 'paused', times: true, request })
    bed.tasks.requests.add(CALLER, 7, 7, bed.clock.now(), request.answer)
    await bed.drain()
    bed.crash()
    await bed.open()
    expect(bed.tasks.requests.find(CALLER, 7, bed.clock.now(), bed.clock.now())).toEqual({
      answer: '{"id":"a"}',
    })
  })

  test('trace 22: a record due within the load window is read by the cursor or stays in memory', async () => {
    // At each step of a flush, raise the horizon, wait for the in-flight batch and open the cursor.
    for (let steps = 0; steps < 60; steps++) {
      const each = new StoreFixture({}, steps)
      await each.open()
      const judgeOf = new StoreChecker(each, IDS)
      await carryOut(each, judgeOf, [
        ['+a +b +c', 'sync'],
        ['+d +e +f +g', 'flush'],
      ])
      for (let step = 0; step < steps; step++) await each.clock.step()
      const horizonEnd = each.clock.now() + 60_000
      each.holds = record => record.dueAt < horizonEnd
      await each.run(each.tasks.flushBatchWritten())
      const read = new Set<string>()
      for (const range of [0, 1]) {
        const cursor = each.tasks.dueCursor(range, firstDueKey(range))
        for (const [key] of await each.run(cursor.next(100))) read.add(taskIdOfDueKey(key))
        await cursor.close()
      }
      await each.settle()
      for (const record of each.tasks.records()) read.add(record.id)
      expect([...read].sort(), `after ${steps} steps`).toEqual(['a', 'b', 'c', 'd', 'e', 'f', 'g'])
    }
  })

  test('trace 23: a crash between flush and segment deletion does not replay old changes over newer state', async () => {
    await carryOut(bed, judge, [['+a +b', 'sync']])
    const left: number[] = []
    bed.onWrite = call => {
      if (call === 'clear') bed.crash()
    }
    // The crash happens after the segment is flushed and before its blobs are deleted.
    await expect(
      carryOut(bed, judge, [
        ['=a =a =a', 'sync'],
        ['=a', 'settle'],
      ]),
    ).rejects.toBeInstanceOf(Crashed)
    left.push((await bed.dump('j')).length)
    expect(await bed.dump('t')).not.toEqual([])
    bed.onWrite = () => undefined
    await bed.open()
    await judge.restarted()
    expect((await bed.run(bed.tasks.load(['a'])))[0]?.pausedVersion?.rev).toBe(4)
    // Startup deletes the obsolete blobs.
    await bed.settle()
    expect(left[0]).toBeGreaterThan((await bed.dump('j')).length)
  })

  test('trace 23: an update to a record missing from both journal and index is reported as corruption', async () => {
    await carryOut(bed, judge, [
      ['+a +b', 'settle'],
      ['=a =b =a', 'settle'],
      ['=a', 'sync'],
    ])
    expect((await bed.dump('t')).length).toBe(2)
    bed.crash()
    await bed.overwrite(taskKey(bed.tasks.rangeOf('a'), 'a'), undefined)
    await expect(bed.open()).rejects.toMatchObject({
      code: 'STORE_CORRUPT',
      message: expect.stringContaining('"a"'),
    })
    bed.crash()
    await bed.open({ repair: true })
    expect(await lifeOf('a')).toBeUndefined()
    expect(await lifeOf('b')).toBeDefined()
  })

  test.each([{ isInDatabase: true }, { journal: { ...OPTIONS.journal, durability: 'interval' as const } }])(
    'a store with a journal gap opens and reports the loss once: %j',
    async options => {
      await carryOut(bed, judge, [
        ['+a', 'sync'],
        ['+b', 'sync'],
        ['=b', 'sync'],
        ['+c', 'sync'],
      ])
      bed.crash()
      const [, second] = await bed.dump('j')
      await bed.overwrite(second?.[0] as Uint8Array, undefined)
      await expect(bed.open()).rejects.toMatchObject({ code: 'STORE_CORRUPT' })
      bed.crash()
      const { lack } = await bed.open(options)
      expect(lack?.until).toBeGreaterThanOrEqual(lack?.from as number)
      expect([await lifeOf('a'), await lifeOf('b'), await lifeOf('c')]).toEqual([
        expect.any(Number),
        undefined,
        expect.any(Number),
      ])
      await bed.settle()
      await bed.close()
      expect((await bed.open()).lack).toBeUndefined()
      expect([await lifeOf('a'), await lifeOf('b'), await lifeOf('c')]).toEqual([
        expect.any(Number),
        undefined,
        expect.any(Number),
      ])
    },
  )
})

describe('the request log', () => {
  test('rejects requests below the mark or outside the window with TOO_OLD', () => {
    const log = new RequestLog(1000)
    const code = (n: number, madeAt: number, now: number): string => {
      try {
        return log.find(CALLER, n, madeAt, now) === undefined ? 'new' : 'known'
      } catch (error) {
        if (!isCarillonError(error)) throw error
        return error.code
      }
    }
    log.add(CALLER, 0, 9, 100)
    log.add(CALLER, 20, 29, 100)
    expect([code(0, 100, 100), code(9, 100, 100), code(10, 100, 100), code(25, 100, 100)]).toEqual([
      'known',
      'known',
      'new',
      'known',
    ])
    log.raiseMark(CALLER, 15, 200)
    expect([code(9, 100, 200), code(14, 100, 200), code(15, 100, 200), code(20, 100, 200)]).toEqual([
      'TOO_OLD',
      'TOO_OLD',
      'new',
      'known',
    ])
    log.add(CALLER, 40, 40, 900)
    log.sweep(1500)
    expect([code(29, 1400, 1500), code(30, 1400, 1500), code(40, 1400, 1500)]).toEqual([
      'TOO_OLD',
      'new',
      'known',
    ])
    // The log cannot know whether a request from before the window was executed.
    expect(code(50, 400, 1500)).toBe('TOO_OLD')
  })

  test('drops callers without retained requests when there are too many', () => {
    for (const log of [new RequestLog(1000), new MeshRequestLog(1000)]) {
      for (let i = 0; i < 10_001; i++) log.add(i.toString(16).padStart(16, '0'), 0, 0, 100, 'x')
      log.add(CALLER, 0, 0, 1000, 'x')
      log.sweep(1500)
      // A dropped caller's request looks new instead of TOO_OLD.
      expect(log.find('0000000000000000', 0, 1500, 1500)).toBeUndefined()
      expect(log.find(CALLER, 0, 1500, 1500)).toMatchObject({ answer: 'x' })
    }
  })
})
