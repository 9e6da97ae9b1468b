/** An attempt on an unreachable node still counts after a new owner has failed its run as lost. */

import { describe, expect, test } from 'vitest'
import type { Node } from '../../../src/api/types.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import { BEGAN_AT, MeshFixture, RANGES } from './fixture.ts'

interface Scenario {
  readonly fault: 'suspension' | 'partition'
  /** The fault ends 15 to 20 s into the attempt. */
  readonly runMs: number
  readonly task: 'poison' | 'recurring' | 'exhausted'
  readonly pausesDuringFault?: boolean
}

async function deadTasksOf(node: Node): Promise<string[]> {
  const ids: string[] = []
  for await (const { id } of node.tasks({ state: 'dead' })) ids.push(id)
  return ids
}

async function failWhileUnreachable({ fault, runMs, task, pausesDuringFault }: Scenario) {
  const bed = new MeshFixture(3, { routed: true })
  bed.handle('follow-up')
  bed.handle('work', async (run, node) => {
    if (task === 'exhausted' && run.attempt < 5) throw new Error('not yet')
    await node.sleep(runMs)
    run.signal.throwIfAborted()
    await run.schedule({ name: 'follow-up' })
    return 'done'
  })
  await bed.found()
  const first = bed.ownerOf('a')
  const start = BEGAN_AT + bed.now + 100
  const options = {
    poison: {},
    recurring: { every: 600_000, start },
    exhausted: { retry: { max: 5, base: 10 } },
  }
  await bed.done(first.api.schedule({ id: 'a', name: 'work', ...options[task] }))
  await bed.advance(2000)
  if (task !== 'exhausted') {
    first.crash()
    await bed.clock.runUntil(() => bed.entered.length === 2, 20_000)
    await bed.advance(100)
  }
  const survivor = bed.ownerOf('a')
  if (fault === 'suspension') survivor.pause(true)
  else bed.isolate(survivor)
  if (pausesDuringFault === true) {
    // The isolated node applies the pause, but cannot replicate it yet.
    await expect(bed.done(survivor.api.pause('a'), 20_000)).rejects.toThrow('Too few replicas')
  }
  await bed.advance(15_000)
  if (!first.isUp) {
    await bed.restart(first)
    await bed.advance(5000)
  }
  const { api } = bed.actingFor(rangeOf('a', RANGES)).find(node => node !== survivor)!
  const [failed] = await bed.done(api.runs('a'))
  const name = task === 'exhausted' ? 'AttemptLost' : 'SetAside'
  expect(failed).toMatchObject({ state: 'failed', error: { name } })
  expect(await bed.done(api.task('a'))).toMatchObject({ state: task === 'recurring' ? 'paused' : 'dead' })
  const recover = async (): Promise<void> => {
    if (fault === 'suspension') survivor.pause(false)
    else bed.switch.heal()
    await bed.advance(20_000)
  }
  return { bed, api, survivor, recover, runId: failed!.id }
}

describe.each([
  ['suspension', 10_000],
  ['suspension', 30_000],
  ['partition', 10_000],
  ['partition', 30_000],
] as const)('after a %s, an attempt of %i ms', (fault, runMs) => {
  test.each(['poison', 'recurring', 'exhausted'] as const)('completes its %s task', async task => {
    const { bed, survivor, recover, runId } = await failWhileUnreachable({ fault, runMs, task })
    const starts = bed.entered.filter(each => each.task === 'a').length
    await recover()
    const expectCompleted = async (): Promise<void> => {
      expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'completed' }])
      expect(await bed.call(node => node.result(runId))).toMatchObject({ state: 'completed', result: 'done' })
      const state = task === 'recurring' ? 'scheduled' : undefined
      expect((await bed.call(node => node.task('a')))?.state).toBe(state)
      expect(await bed.call(deadTasksOf)).toEqual([])
    }
    await expectCompleted()
    expect(bed.entered.filter(each => each.task === 'a')).toHaveLength(starts)
    expect(bed.entered.filter(each => each.task !== 'a')).toHaveLength(1)
    await bed.expectConverged()
    await survivor.stop()
    await expectCompleted()
  })
})

test.each(['owner', 'survivor'])('a manual pause at the %s stays in effect', async side => {
  const { bed, api, recover } = await failWhileUnreachable({
    fault: 'partition',
    runMs: 30_000,
    task: 'recurring',
    pausesDuringFault: side === 'survivor',
  })
  if (side === 'owner') await bed.done(api.pause('a'))
  await recover()
  expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'completed' }])
  expect(await bed.call(node => node.task('a'))).toMatchObject({ state: 'paused' })
  await bed.expectConverged()
})

test('a task that was cancelled after the failure stays cancelled', async () => {
  const { bed, api, recover } = await failWhileUnreachable({
    fault: 'partition',
    runMs: 30_000,
    task: 'poison',
  })
  await bed.done(api.cancel('a'))
  await recover()
  expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'cancelled' }])
  expect(bed.entered.filter(each => each.task !== 'a')).toEqual([])
  await bed.expectConverged()
})
