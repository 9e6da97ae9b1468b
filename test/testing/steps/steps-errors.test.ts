/**
 * A step or child task error is stored if the handler continues past it. An error that ends the attempt is not stored.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { meshOf } from '../meshes.ts'

describe('the next attempt retries', () => {
  const both = async (run: Run, fails: () => void) => {
    const other = async () => {
      await run.step('other', () => sleep(20))
      await run.step('last', () => sleep(20))
    }
    return [run.step('one', fails), other()]
  }
  const ways: Record<string, (run: Run, fails: () => void) => Promise<unknown>> = {
    'beside others that go on': async (run, fails) => Promise.all(await both(run, fails)),
    'that was thrown after the others had ended': async (run, fails) => {
      const ends = await Promise.allSettled(await both(run, fails))
      for (const end of ends) if (end.status === 'rejected') throw end.reason
    },
    'that was the cause of another, behind a wait': async (run, fails) => {
      const error = await run.step('one', fails).then(
        () => undefined,
        (cause: unknown) => cause,
      )
      await run.sleep('1m')
      if (error !== undefined) throw new Error('it failed', { cause: error })
    },
  }
  test.each(Object.entries(ways))('a step %s', async (_, way) => {
    let tries = 0
    const fails = () => {
      if (++tries <= 2) throw new Error(`try ${tries}`)
    }
    const mesh = await meshOf({ handlers: { work: (run: Run) => way(run, fails) } })
    await mesh.node.schedule({ id: 'a', name: 'work', retry: { kind: 'fixed', base: '10m', max: 3 } })
    for (let i = 0; i < 12; i++) {
      await mesh.advance('5m')
      // Parallel steps of a failed handler continue in real time.
      await sleep(50)
    }
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed' }])
    expect(tries).toBe(3)
  })
})

test('a caught step error is replayed unchanged in the next attempt', async () => {
  const seen: string[] = []
  let tries = 0
  const work = async (run: Run) => {
    const fails = () => {
      throw new Error(`try ${++tries}`)
    }
    seen.push(await run.step('one', fails).catch(({ message }: Error) => message))
    await run.step('two', () => undefined)
    if (run.attempt === 1) throw new Error('later')
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ name: 'work', retry: { kind: 'fixed', base: '1m', max: 2 } })
  await mesh.advance('10m')
  expect(seen).toEqual(['try 1', 'try 1'])
})

describe('after a failing child task is fixed', () => {
  const parts = ['frame', 'wheel', 'bell'].map(payload => ({ name: 'part', payload, retry: false as const }))
  const ways: Record<string, (run: Run) => Promise<unknown>> = {
    all: run => run.all<string>(parts),
    'first-failure': run => run.all<string>(parts, { until: 'first-failure' }),
    settled: async run => {
      const ends = await run.all<string>(parts, { until: 'settled' })
      return ends.map(end => {
        if (end.status === 'rejected') throw end.reason
        return end.value
      })
    },
  }
  describe.each(Object.entries(ways))('with `%s`', (_, way) => {
    test.each(['a retry of the parent', 'a retry of the child'])(
      'the parent completes through %s',
      async by => {
        let isBroken = true
        const made: string[] = []
        const part = (run: Run<string>) => {
          if (run.payload === 'wheel' && isBroken) throw new Error('no wheels')
          made.push(run.payload)
          return run.payload
        }
        const mesh = await meshOf({ handlers: { part, bike: way } })
        await mesh.node.schedule({ id: 'a', name: 'bike' })
        await mesh.advance('10m')
        isBroken = false
        if (by === 'a retry of the child') {
          const [child] = await Array.fromAsync(mesh.node.tasks({ name: 'part' }))
          await mesh.node.retry(child?.id as string)
          await mesh.advance('1m')
          expect(made).toContain('wheel')
        }
        if (by === 'a retry of the parent') await mesh.node.retry('a')
        await mesh.advance('2h')
        const result = ['frame', 'wheel', 'bell']
        expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed', result }])
        expect(made.toSorted()).toEqual(result.toSorted())
      },
    )
  })
})
