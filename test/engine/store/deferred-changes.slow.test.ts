/** A replica may defer changes of ranges that it does not own. The result must match applying them immediately. */

import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { BatchWriter, type OpenBatch } from '../../../src/protocols/replication/change-batch.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { CALLER, StoreFixture } from './fixture.ts'
import { save } from './mesh-states.ts'
import { TaskDriver, type Verb } from './task-driver.ts'

const MESH = { ranges: 1, replicated: true, requestWindowMs: 1e14 }

/** A writer and two replicas. `prompt` applies changes immediately, and `late` defers them. */
class Trio {
  readonly writer = new StoreFixture(MESH, 'writer')
  readonly prompt = new StoreFixture(MESH, 'prompt')
  readonly late = new StoreFixture(MESH, 'late')
  readonly rooms = new TaskDriver(this.writer)
  readonly changes: Array<{ readonly startId: Uint8Array; readonly n: number; readonly bytes: Uint8Array }> =
    []
  delivered = 0
  known = 0

  async open(): Promise<void> {
    for (const bed of [this.writer, this.prompt, this.late]) {
      await bed.open()
      save(bed, 0)
    }
    this.writer.wrote = (_range, bytes, _dots, { actor, n }) => {
      this.changes.push({ startId: this.writer.tasks.actors.startIdOf(actor), n, bytes })
    }
  }

  deliver(count: number): void {
    const { prompt, late } = this
    const writer = new BatchWriter()
    let open: OpenBatch | undefined
    for (const { startId, n, bytes } of this.changes.slice(this.delivered, this.delivered + count)) {
      const there = prompt.tasks.actors.learn(startId)
      prompt.tasks.mesh.apply(0, there, n, bytes)
      prompt.states.change(0, there, n)
      const actor = late.tasks.actors.learn(startId)
      const next = writer.write(open, { actor, n }, [], bytes)
      if (open !== undefined && next !== open) late.tasks.mesh.defer(0, open)
      open = next
      late.states.change(0, actor, n)
    }
    if (open !== undefined) late.tasks.mesh.defer(0, open)
    this.delivered = Math.min(this.changes.length, this.delivered + count)
  }

  /** Marks the delivered changes as stored on all replicas, except for the last `but`. */
  stable(but: number): void {
    this.known = Math.max(this.known, this.delivered - but)
    for (const { tasks } of [this.prompt, this.late]) {
      const ns = new Map<number, number>()
      for (const { startId, n } of this.changes.slice(0, this.known)) ns.set(tasks.actors.learn(startId), n)
      tasks.mesh.stable(0, VersionVector.from([...ns].map(([actor, n]) => ({ actor, n }))))
    }
  }

  /** Reads a store's records, runs and requests, which forces it to apply deferred changes. */
  async show(bed: StoreFixture): Promise<object> {
    const { tasks } = bed
    const { heads } = await bed.run(tasks.mesh.pageOf(0, undefined, 1000))
    const records = heads.map(({ id, ended }) => {
      const record = tasks.recordIn(0, id)
      return `${ended} ${id} ${record === undefined ? 'not there' : tasks.mesh.canonical(record, true)}`
    })
    const requests: string[] = []
    for (let n = 0; n < this.rooms.requests; n++) {
      const dot = tasks.requests.find(CALLER, n, 1e6, 1e6)?.dot
      requests.push(dot === undefined ? 'unknown' : `${tasks.actors.nameOf(dot.actor)} ${dot.n}`)
    }
    const runs: string[] = []
    for (let i = 0; i < IDS; i++)
      for (const { taskId, life, run } of await bed.run(
        tasks.endedRuns(idOf(i), tasks.recordIn(0, idOf(i)), 10),
      ))
        runs.push(`${taskId} ${life} ${run.instant} ${run.state} ${run.endedAt} ${Buffer.from(run.body)}`)
    return { records, runs, requests }
  }

  async compare(): Promise<void> {
    expect(await this.show(this.late)).toEqual(await this.show(this.prompt))
  }
}

const IDS = 12
const idOf = (i: number): string => `${i % 4 === 3 ? 'named' : '0made'}${i}`

describe('deferred changes', () => {
  test('give the same state as immediate changes for any sequence of operations', async () => {
    const verbs: readonly Verb[] = [
      'finish',
      'finish',
      'finish',
      'reach',
      'start',
      'write started',
      'complete',
    ]
    const others: readonly Verb[] = ['fail', 'redrive', 'retry', 'requeue', 'pause', 'cancel', 'trigger']
    const step = fc.oneof(
      {
        weight: 8,
        arbitrary: fc.record({ verb: fc.constantFrom(...verbs, ...verbs, ...others), i: fc.nat(IDS - 1) }),
      },
      { weight: 4, arbitrary: fc.record({ deliver: fc.constantFrom(1, 4, 50) }) },
      { weight: 3, arbitrary: fc.record({ but: fc.constantFrom(0, 0, 1, 5) }) },
      { weight: 1, arbitrary: fc.constant('fresh actor' as const) },
      { weight: 1, arbitrary: fc.constant('make old' as const) },
    )
    let waited = 0
    await fc.assert(
      fc.asyncProperty(fc.array(step, { minLength: 20, maxLength: 90 }), async steps => {
        const trio = new Trio()
        await trio.open()
        for (const each of steps) {
          if (each === 'fresh actor') trio.writer.freshActor(0)
          else if (each === 'make old') {
            await trio.late.clock.advanceBy(700)
            trio.late.tasks.mesh.applyOverdue()
          } else if ('deliver' in each) trio.deliver(each.deliver)
          else if ('but' in each) trio.stable(each.but)
          else {
            const id = idOf(each.i)
            // A generated ID is never reused.
            const mayBeMade = id.startsWith('named') || trio.writer.tasks.peek(id) !== 'absent'
            if (mayBeMade) trio.rooms.carryOut('create', id, false, 0)
            trio.rooms.carryOut(each.verb, id, false, 0)
          }
        }
        const { late } = trio
        if (late.tasks.mesh.hasDeferred(0)) waited++
        await trio.compare()
        trio.deliver(1000)
        trio.stable(0)
        await trio.compare()
      }),
      { seed: 20_261_218, numRuns: 400 },
    )
    expect(waited).toBeGreaterThan(100)
  })

  test('create no record for a task that has already finished on all replicas', async () => {
    const trio = new Trio()
    await trio.open()
    for (const id of ['0made0', '0made1', '0made2']) trio.rooms.carryOut('create', id, false, 0)
    trio.rooms.carryOut('finish', '0made0', false, 0)
    trio.rooms.carryOut('finish', '0made2', false, 0)
    trio.deliver(50)
    const { tasks, states } = trio.late
    trio.stable(1)
    expect(trio.late.tasks.mesh.hasDeferred(0)).toBe(true)
    trio.stable(0)
    const records = (): string[][] => [
      [...tasks.rangeRecords(0)].map(({ id }) => id),
      tasks.mesh.endedRecordsIn(0).map(({ id }) => id),
    ]
    expect(records()).toEqual([[], []])
    expect(states.all.get(0)?.vector.life).toBeGreaterThan(0)
    await trio.late.run(tasks.mesh.pageOf(0, undefined, 10))
    expect(records()).toEqual([['0made1'], []])
    expect(tasks.mesh.hasDeferred(0)).toBe(false)
  })

  // A retried request creates the task on both sides of a partition. If a replica skipped the other side's creation and
  // completion, its own record would stay open and could run again.
  test('trace 69: finish a record that the other side of a partition created', async () => {
    const trio = new Trio()
    await trio.open()
    // Both sides created the task from the same retried request.
    const twin = new StoreFixture(MESH, 'twin')
    await twin.open()
    save(twin, 0)
    const { tasks, states } = trio.late
    twin.wrote = (_range, bytes, _dots, { actor, n }) => {
      const known = tasks.actors.learn(twin.tasks.actors.startIdOf(actor))
      tasks.mesh.apply(0, known, n, bytes)
      states.change(0, known, n)
    }
    for (const rooms of [new TaskDriver(twin), trio.rooms]) rooms.carryOut('create', '0made0', false, 0)
    trio.rooms.carryOut('finish', '0made0', false, 0)
    trio.deliver(50)
    tasks.mesh.stable(0, states.all.get(0)?.vector as VersionVector)
    await trio.late.run(tasks.mesh.pageOf(0, undefined, 10))
    expect([...tasks.rangeRecords(0)]).toEqual([])
  })

  // Both sides of a partition run the first occurrence of a task. If a replica pruned the finished run before applying
  // the other side's deferred start, that start would reopen the run.
  test('trace 71: do not reopen a run that finished on the other side of a partition', async () => {
    const trio = new Trio()
    await trio.open()
    const { writer, late, prompt, rooms } = trio
    const twin = new StoreFixture(MESH, 'twin')
    await twin.open()
    save(twin, 0)
    // The writer's version of the task is the later one.
    rooms.carryOut('create', 'other', true, 0)
    for (const verb of ['create', 'finish'] as const) rooms.carryOut(verb, 'named3', true, 0)
    trio.deliver(50)
    for (const bed of [late, prompt]) await bed.run(bed.tasks.mesh.pageOf(0, undefined, 10))
    twin.wrote = (_range, bytes, _dots, { actor, n }) => {
      for (const { tasks, states } of [late, prompt]) {
        const known = tasks.actors.learn(twin.tasks.actors.startIdOf(actor))
        if (tasks === prompt.tasks) tasks.mesh.apply(0, known, n, bytes)
        else tasks.mesh.defer(0, new BatchWriter().write(undefined, { actor: known, n }, [], bytes))
        states.change(0, known, n)
      }
    }
    const others = new TaskDriver(twin)
    for (const verb of ['drop', 'create', 'reach', 'start', 'write started'] as const)
      others.carryOut(verb, 'named3', true, 0)
    expect(others.record('named3')?.life).toBe(rooms.record('named3')?.life)
    for (const { tasks, states } of [late, prompt])
      tasks.mesh.stable(0, states.all.get(0)?.vector as VersionVector)
    await trio.compare()
    expect(late.tasks.recordIn(0, 'named3')).toMatchObject({ hlc: rooms.record('named3')?.hlc, runs: [] })
    expect(writer.tasks.recordIn(0, 'named3')?.lastAt).toBe(late.tasks.recordIn(0, 'named3')?.lastAt)
  })

  // A task finishes and is recreated, and a replica journals the drop of the first generation last. The drop must name
  // its generation, or replay would delete the new task.
  test('trace 68: apply to a later generation even after it was evicted from memory', async () => {
    const trio = new Trio()
    await trio.open()
    const { rooms, late, prompt } = trio
    for (const verb of ['create', 'finish', 'create', 'pause'] as const)
      rooms.carryOut(verb, 'named3', false, 0)
    trio.deliver(50)
    for (const bed of [late, prompt]) {
      await bed.run(bed.tasks.mesh.pageOf(0, undefined, 10))
      await bed.drain()
      bed.crash()
      await bed.open()
      await bed.settle()
      expect(bed.tasks.recordIn(0, 'named3')).toBeUndefined()
    }
    rooms.carryOut('create', 'named3', false, 0)
    await prompt.run(prompt.tasks.mesh.loadIn(0, ['named3']) ?? Promise.resolve())
    trio.deliver(50)
    await trio.compare()
    expect(late.tasks.recordIn(0, 'named3')).toMatchObject({ rev: 2, paused: true })
  })

  test('are reported if corrupt, and the others are still applied', async () => {
    const trio = new Trio()
    await trio.open()
    for (const id of ['0made0', 'named3', '0made1']) trio.rooms.carryOut('create', id, false, 0)
    const second = trio.changes[1]?.bytes
    second?.fill(255, 1)
    trio.prompt.tasks.mesh.apply = () => ({ record: undefined, ended: [], forgotten: [] })
    trio.deliver(3)
    trio.stable(0)
    const { heads } = await trio.late.run(trio.late.tasks.mesh.pageOf(0, undefined, 10))
    expect(heads.map(({ id }) => id)).toEqual(['0made0', '0made1'])
    expect(trio.late.spoiled).toEqual(['0 2'])
    // The corrupt change is still in the journal.
    await trio.late.drain()
    trio.late.crash()
    await trio.late.open()
    expect(trio.late.states.all.get(0)?.vector.holes.map(({ n }) => n)).toEqual([2])
    expect([...trio.late.tasks.rangeRecords(0)].map(({ id }) => id)).toEqual(['0made0', '0made1'])
  })

  test('are skipped for a finished task even if only their headers are readable', async () => {
    const trio = new Trio()
    await trio.open()
    trio.rooms.carryOut('create', '0made0', false, 0)
    const bytes = trio.changes[0]?.bytes as Uint8Array
    const at = Buffer.from(bytes).indexOf('mail')
    // Make the length of the handler name exceed the change.
    bytes.set([250, 0x85], at - 1)
    trio.rooms.carryOut('finish', '0made0', false, 0)
    trio.prompt.tasks.mesh.apply = () => ({ record: undefined, ended: [], forgotten: [] })
    trio.deliver(2)
    trio.stable(0)
    expect(trio.late.tasks.mesh.hasDeferred(0)).toBe(false)
  })

  test('are applied when they reach the age limit, while newer ones stay deferred', async () => {
    const trio = new Trio()
    await trio.open()
    const { clock, tasks } = trio.late
    const made = (): string[] => ['early', 'later'].filter(id => tasks.recordIn(0, id) !== undefined)
    for (const id of ['early', 'later']) {
      trio.rooms.carryOut('create', id, false, 0)
      trio.deliver(1)
      await clock.advanceBy(750)
      tasks.mesh.applyOverdue()
      expect(made()).toEqual([])
    }
    await clock.advanceBy(1)
    tasks.mesh.applyOverdue()
    await clock.advanceBy(10)
    expect([made(), tasks.mesh.hasDeferred(0)]).toEqual([['early'], true])
  })

  test('do not starve reads while more keep arriving', async () => {
    const trio = new Trio()
    await trio.open()
    const { late, rooms } = trio
    let [count, isOver] = [0, false]
    const more = (): void => {
      if (isOver) return
      rooms.carryOut('create', `named${count++}`, false, 0)
      trio.deliver(1)
      late.clock.setTimer(0.01, more)
    }
    trio.prompt.tasks.mesh.apply = () => ({ record: undefined, ended: [], forgotten: [] })
    more()
    await late.clock.advanceBy(1)
    let loadedAt = Number.POSITIVE_INFINITY
    const from = late.clock.monotonic()
    void late.tasks.load(['other']).then(() => {
      loadedAt = late.clock.monotonic()
    })
    await late.clock.advanceBy(20)
    isOver = true
    expect(count).toBeGreaterThan(1000)
    expect(loadedAt - from).toBeLessThan(10)
  })

  test('leave no runs behind when their range is deleted', async () => {
    const trio = new Trio()
    await trio.open()
    for (const verb of ['create', 'finish'] as const) trio.rooms.carryOut(verb, '0made0', false, 0)
    trio.deliver(2)
    trio.stable(0)
    const { tasks, states } = trio.late
    tasks.mesh.deleteState(0)
    tasks.mesh.deleteRecords(0)
    states.all.delete(0)
    tasks.mesh.applyOverdue()
    expect(tasks.history.find('0made0')).toBeUndefined()
  })
})
