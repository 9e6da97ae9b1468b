import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../sim/seeded-random.ts'
import {
  classOf,
  encodeHistoryRun,
  encodePosition,
  HISTORY_META_KEY,
  historyPositionOf,
} from '../../../../src/engine/store/history/history-format.ts'
import type { HistoryReader, HistoryScan } from '../../../../src/engine/store/history/history-reader.ts'
import { decodeHistoryPage } from '../../../../src/engine/store/history/history-transfer.ts'
import { RUN_HISTORY_DEFAULTS, type RunHistoryOptions } from '../../../../src/engine/store/history/options.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../../../src/lib/checksum.ts'
import { Run, TaskRecord } from '../../../../src/model/task/record.ts'
import type { RunState } from '../../../../src/model/task/states.ts'
import { definition, StoreFixture } from '../fixture.ts'

const HOUR = 3_600_000
const DAY = 24 * HOUR

describe('run history', () => {
  let bed: StoreFixture
  let isOpen: boolean

  async function open(past: Partial<RunHistoryOptions> = {}): Promise<void> {
    await bed.open({ past: { ...RUN_HISTORY_DEFAULTS, ...past } })
    isOpen = true
  }

  beforeEach(() => {
    bed = new StoreFixture()
    isOpen = false
  })

  afterEach(async () => {
    if (isOpen && bed.isAlive) await bed.close()
  })

  /** Creates a task and finishes its only run. */
  function end(
    id: string,
    state: RunState = 'completed',
    { at = bed.clock.now(), name = 'mail', retryRound = 0, resultBytes = 0 } = {},
  ): void {
    const { tasks } = bed
    const record = new TaskRecord<Run>(id, tasks.rangeOf(id), 7, true, definition(id, { name }))
    tasks.created(record)
    const ended = { state, attempt: 1, retryRound, startedAt: at + 1, endedAt: at + 2 }
    const run = Object.assign(new Run(at, false), ended, { body: Buffer.alloc(resultBytes, '1') })
    record.addRun(run)
    tasks.updated(record, { runs: [run], dropped: true })
    tasks.history.add(record, run, true)
  }

  async function listed(query: Partial<HistoryScan> = {}): Promise<string[]> {
    const ids: string[] = []
    let after: Uint8Array | undefined
    do {
      const page = await bed.run(
        bed.tasks.readHistory(
          (past: HistoryReader) =>
            past.page({
              ...{ since: 0, until: 1e15, state: undefined, ranges: undefined, limit: 3, fits: () => true },
              ...{ ...query, after },
            }),
          { runs: [], after: undefined },
        ),
      )
      ids.push(...page.runs.map(({ ended }) => ended.taskId))
      after = page.after
    } while (after !== undefined)
    return ids
  }

  test('a transfer includes every last success once, followed by the runs', async () => {
    await open()
    end('finished')
    const { successes } = bed.tasks.history.runHistory
    const success = { life: 1, startedAt: 1, endedAt: 2, took: [1] }
    const keys = Array.from({ length: 31_000 }, (_, i) => ({ range: i % 2, id: `task-${i}` }))
    for (const key of keys.slice(0, 24_000)) successes.merge(key, success)
    await bed.run(successes.load())
    const { ops, stored } = successes.takeOps()
    await bed.run(bed.tasks.shared.write(ops, { sync: true }))
    stored()
    for (const key of keys.slice(23_000)) successes.merge(key, success)
    for (const key of keys.splice(0, 100)) successes.forget(key)
    successes.merge({ range: 999, id: 'in-another-range' }, success)

    const ranges = new Set([0, 1, bed.tasks.rangeOf('finished')])
    const pages = []
    do pages.push(await bed.run(bed.tasks.historyTransfer.page(ranges, 0, pages.at(-1)?.after)))
    while (pages.at(-1).after !== undefined)
    const ids = pages.flatMap(page => page.successes.map(([, id]) => id))
    expect(ids.sort()).toEqual(keys.map(({ id }) => id).sort())
    expect(pages.flatMap(page => page.runs)).toHaveLength(1)
  })

  /** Returns the size of each task's large result, or 0 if the history no longer has it. */
  function largeResultBytes(ids: readonly string[]): Promise<number[]> {
    const sizeOf = async (past: HistoryReader, id: string): Promise<number> => {
      const [run] = await past.runsOfTask(bed.tasks.rangeOf(id), id, 1)
      return (run && (await past.withLargeResult(historyPositionOf(run.ended)))?.ended.run.body.length) ?? 0
    }
    return bed.run(bed.tasks.readHistory(past => Promise.all(ids.map(id => sizeOf(past, id))), []))
  }

  test('a transfer includes large results, in pages of limited size', async () => {
    await open()
    const ids = Array.from({ length: 12 }, (_, i) => `large-${i}`)
    for (const id of ids) end(id, 'completed', { resultBytes: 200_000 })
    const ranges = new Set(ids.map(id => bed.tasks.rangeOf(id)))
    const pages = []
    do pages.push(await bed.run(bed.tasks.historyTransfer.servePage(ranges, 0, pages.at(-1)?.after)))
    while (pages.at(-1).after !== undefined)
    expect(Math.max(...pages.map(({ runs }) => runs.length))).toBe(6)
    await bed.close()
    bed = new StoreFixture()
    await open()
    for (const page of pages) await bed.run(bed.tasks.historyTransfer.adopt({ ...page, after: null }))
    expect(await largeResultBytes(ids)).toEqual(ids.map(() => 200_000))
    expect((await listed()).sort()).toEqual(ids.toSorted())
  })

  test('stores a run outside the sample for an hour, and only if it has a result', async () => {
    await open({ hourMax: 1, minuteMax: 0 })
    for (const id of ['sampled', 'empty']) end(id)
    end('result', 'completed', { resultBytes: 1 })
    expect((await listed()).sort()).toEqual(['result', 'sampled'])
    await bed.clock.advanceBy(HOUR + 61_000)
    bed.tasks.history.runHistory.sweep(bed.clock.now())
    expect(await listed()).toEqual(['sampled'])
  })

  test('the size limit deletes the oldest large results, and keeps their runs', async () => {
    await open({ bytesMax: 250_000 })
    const ids = ['a', 'b', 'c', 'd']
    for (const [i, id] of ids.entries())
      end(id, 'completed', { resultBytes: 100_000, at: bed.clock.now() + i })
    const { runHistory } = bed.tasks.history
    await bed.run(runHistory.writeReplayed())
    await bed.clock.advanceBy(61_000)
    runHistory.sweep(bed.clock.now())
    await bed.clock.advanceBy(1000)
    expect(await largeResultBytes(ids)).toEqual([0, 0, 100_000, 100_000])
    expect(await listed()).toEqual(ids.toReversed())
  })

  async function completed(): Promise<number> {
    let count = 0
    const all = bed.tasks.history.runHistory?.counts.between(0, 1e9)
    for await (const { counts } of all ?? []) for (const [sum = 0] of counts.values()) count += sum
    return count
  }

  test('writes the latest notes in slices, or in one batch without a slice size', async () => {
    await open()
    const { runHistory: past } = bed.tasks.history
    const note = (id: string, text: string) =>
      past.queueNotes(
        { range: 0, instant: 1, id },
        () => ({ attempts: [], lines: [{ at: 1, line: text }] }),
        true,
      )
    const slices = []
    past.onNotesWritten = notes => {
      if (slices.length === 0) for (const id of ['t0', 't199']) note(id, 'newer')
      slices.push(notes.map(({ value }) => parseChecksummedJson(value, 'notes', read => read.lines[0].line)))
    }
    for (let i = 0; i < 200; i++) note(`t${i}`, 'first')
    await bed.run(past.writeNotes(64))
    expect(slices.map(({ length }) => length)).toEqual([64, 64, 64, 8])
    expect(slices.flat()).toEqual([...Array(199).fill('first'), 'newer'])
    for (let i = 1; i < 200; i++) note(`t${i}`, 'last')
    await bed.run(past.writeNotes())
    expect(slices.slice(4)).toEqual([['newer', ...Array(199).fill('last')]])
  })

  test('keeps a run that finishes during a flush', async () => {
    await open()
    end('a')
    const { runHistory: past } = bed.tasks.history
    await bed.run(past?.counts.load() ?? Promise.resolve())
    const { stored } = past?.takeOps(1) ?? { stored: () => undefined }
    end('b')
    stored()
    expect(await listed()).toEqual(['b'])
  })

  test('lists runs newest first from memory, the index and the replayed journal', async () => {
    await open()
    const ids = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h', 'i', 'j']
    for (const id of ids) {
      end(id, id === 'c' ? 'failed' : 'completed')
      await bed.settle()
    }
    const newest = ids.toReversed()
    expect(await listed()).toEqual(newest)
    expect(await listed({ state: 'failed' })).toEqual(['c'])
    expect(await listed({ state: 'cancelled' })).toEqual([])
    const counted = await bed.run(completed())
    expect(counted).toBe(9)
    bed.crash()
    await open()
    expect(await listed()).toEqual(newest)
    expect(await bed.run(completed())).toBe(9)
  })

  test('filters runs by range', async () => {
    await open()
    const ids = ['a', 'b', 'c', 'd', 'e', 'f']
    for (const id of ids) end(id)
    await bed.settle()
    const of = (range: number): string[] => ids.filter(id => bed.tasks.rangeOf(id) === range).sort()
    for (const range of [0, 1]) expect((await listed({ ranges: new Set([range]) })).sort()).toEqual(of(range))
  })

  test('expires old runs, and keeps failures and counts longest', async () => {
    await open({ othersMs: 2 * HOUR, failedMs: DAY })
    end('done')
    end('failed', 'failed')
    await bed.settle()
    const sweep = async (): Promise<void> => {
      for (let i = 0; i < 5; i++) {
        bed.tasks.history.runHistory?.sweep(bed.clock.now())
        await bed.clock.advanceBy(60_000)
      }
    }
    await bed.clock.advanceBy(3 * HOUR)
    await sweep()
    expect(await listed()).toEqual(['failed'])
    expect(await bed.run(completed())).toBe(1)
    await bed.clock.advanceBy(DAY)
    await sweep()
    expect(await listed()).toEqual([])
    expect(await bed.run(completed())).toBe(0)
  })

  test('retains the notes of a run that is still only in the journal', async () => {
    await open({ othersMs: 365 * DAY, failedMs: HOUR })
    const { runHistory: past } = bed.tasks.history
    const place = { range: bed.tasks.rangeOf('done'), id: 'done', instant: bed.clock.now() }
    end('done')
    past.queueNotes(place, () => ({ attempts: [], lines: [{ at: 1, line: 'sent' }] }), true)
    await bed.clock.advanceBy(3 * HOUR)
    past.sweep(bed.clock.now())
    await bed.clock.advanceBy(60_000)
    expect(past.unflushed).toHaveLength(1)
    const notes = await bed.run(bed.tasks.readHistory(reader => reader.allNotesOf(place), undefined))
    expect(notes?.lines).toEqual([{ at: 1, line: 'sent' }])
  })

  test('samples a busy handler beyond the hourly limit, but counts every run', async () => {
    await open({ hourMax: 4, minuteMax: 1 })
    const at = Math.ceil(bed.clock.now() / HOUR) * HOUR
    await bed.clock.advanceBy(at - bed.clock.now())
    for (let i = 0; i < 10; i++) end(`first${i}`)
    for (let i = 0; i < 3; i++) end(`other${i}`, 'completed', { name: 'other' })
    for (let i = 0; i < 7; i++) end(`bad${i}`, 'failed')
    await bed.settle()
    await bed.clock.advanceBy(60_000)
    for (let i = 0; i < 3; i++) end(`later${i}`)
    await bed.settle()
    const ids = await listed()
    const count = (head: string): number => ids.filter(id => id.startsWith(head)).length
    expect({
      first: count('first'),
      other: count('other'),
      bad: count('bad'),
      later: count('later'),
    }).toEqual({
      first: 5,
      other: 3,
      bad: 7,
      later: 1,
    })
    expect(await bed.run(completed())).toBe(16)
  })

  test('always retains manually retried runs', async () => {
    await open({ hourMax: 1, minuteMax: 0 })
    for (const id of ['a', 'b', 'c']) end(id)
    end('again', 'completed', { retryRound: 1 })
    expect((await listed()).toSorted()).toEqual(['a', 'again'])
  })

  test('migrates last successes from an older store before its runs expire', async () => {
    await open({ othersMs: HOUR })
    const { tasks, clock } = bed
    const made = definition('backup', { recurring: true })
    const record = new TaskRecord<Run>('backup', tasks.rangeOf('backup'), 7, true, made)
    record.next = 2e12
    tasks.created(record)
    const startedAt = clock.now()
    const run = Object.assign(new Run(5, false), {
      ...{ state: 'completed', attempt: 1, startedAt, endedAt: startedAt + 400 },
    })
    record.addRun(run)
    tasks.updated(record, { times: true, runs: [run] })
    tasks.history.add(record, run, false)
    for (let i = 0; i < 20; i++) {
      end(`other${i}`)
      await bed.settle()
    }
    const written = { gte: Uint8Array.of(0x68, 0x6c), lt: Uint8Array.of(0x68, 0x6d) }
    expect(await bed.run(bed.store.cursor(written).next(9))).toHaveLength(1)
    await bed.run(bed.store.clear(written))
    const [meta] = (await bed.run(bed.store.getMany([HISTORY_META_KEY]))) as [Uint8Array]
    const { hasSuccesses: _, ...earlier } = parseChecksummedJson(
      meta,
      '',
      value => value as Record<string, unknown>,
    )
    const ops = [{ type: 'put', key: HISTORY_META_KEY, value: toChecksummedJson(earlier) }] as const
    await bed.run(bed.store.write(ops, { sync: true }))
    bed.crash()
    await open({ othersMs: HOUR })
    await clock.advanceBy(2 * HOUR)
    for (let i = 0; i < 3; i++) {
      bed.tasks.history.runHistory?.sweep(clock.now())
      await clock.advanceBy(60_000)
    }
    expect(await listed()).toEqual([])
    const found = bed.tasks.history.runHistory?.successes.of([record]) ?? Promise.resolve([])
    expect(await bed.run(found)).toMatchObject([{ startedAt, took: [400] }])
  })

  test('stays within its size limit and evicts failures last', async () => {
    await open({ bytesMax: 3000 })
    for (let i = 0; i < 40; i++) end(`task${i}`, i % 10 === 0 ? 'failed' : 'completed')
    await bed.settle()
    for (let i = 0; i < 5; i++) {
      bed.tasks.history.runHistory?.sweep(bed.clock.now())
      await bed.clock.advanceBy(60_000)
    }
    const ids = await listed()
    expect(ids.length).toBeLessThan(30)
    expect(ids.filter(id => Number(id.slice(4)) % 10 === 0)).toHaveLength(4)
    const sizes = [...(bed.tasks.history.runHistory?.classes.values() ?? [])]
    expect(sizes.reduce((sum, bytes) => sum + bytes, 0)).toBeLessThanOrEqual(3000)
  })

  test('rejects corrupt or inconsistent runs from another node', () => {
    const random = new SeededRandom('past runs')
    const run = Object.assign(new Run(5, false), { state: 'completed', endedAt: 9 })
    const ended = { taskId: 'a', name: 'mail', range: 1, life: 7, firstLife: true, recurring: false, run }
    const place = encodePosition(historyPositionOf(ended))
    const value = encodeHistoryRun({ ended, start: new Uint8Array(4) })
    const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64')
    const given = (kind: number, at: Uint8Array, of: Uint8Array): unknown => ({
      ...{ runs: [[kind, text(at), text(of), '']], starts: {}, counts: [], after: null },
    })
    expect(decodeHistoryPage(given(classOf(DAY, false), place, value)).runs).toHaveLength(1)
    expect(() => decodeHistoryPage(given(classOf(DAY, true), place, value))).toThrow('class')
    for (let i = 0; i < 300; i++) {
      const bytes = value.slice()
      const at = Math.floor(random.float() * bytes.length)
      bytes[at] = (bytes[at] as number) ^ (1 + Math.floor(random.float() * 255))
      try {
        decodeHistoryPage(given(classOf(DAY, false), place, bytes))
        // Only the start ID prefix is outside the checksum.
        expect(at).toBeLessThan(5)
      } catch (error) {
        expect((error as Error).name).toBe('CorruptBytes')
      }
    }
    for (const answer of [null, 1, {}, { runs: [[]] }, { runs: [], counts: [[1]], starts: {}, after: null }])
      expect(() => decodeHistoryPage(answer)).toThrow()
  })
})
