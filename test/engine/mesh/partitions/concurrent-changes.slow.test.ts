/** Both sides of a partition change the same at-least-once task. The outcome must equal that of the same calls without a partition. */

import { expect, onTestFinished, test } from 'vitest'
import { SeededRandom } from '../../../../sim/seeded-random.ts'
import type { Node } from '../../../../src/api/types.ts'
import { isCarillonError } from '../../../../src/errors.ts'
import { BEGAN_AT, type FixtureNode, MeshFixture } from '../fixture.ts'

const hour = (n: number) => BEGAN_AT + n * 3_600_000

/** Executes a call such as `skip2`. Equal calls that end with `!` have the same request ID. */
function execute(node: Node, id: string, call: string): Promise<unknown> {
  const [, method, digits, mark] = /^([a-z]+)(\d*)(!?)$/.exec(call) as string[]
  const options = mark === '' ? {} : { requestId: `${id}-${method}${digits}` }
  const task = { id, name: 'work', payload: Number(digits) }
  if (method === 'define') return node.schedule({ ...task, cron: '0 * * * *', tz: 'UTC' }, options)
  if (method === 'now') return node.schedule(task, options)
  if (method === 'later') return node.schedule({ ...task, at: hour(1) }, options)
  if (method === 'cancel' || method === 'pause' || method === 'resume') return node[method](id, options)
  return node.skip(id, digits === '' ? undefined : hour(Number(digits)), {
    ...options,
    undo: method === 'undo',
  })
}

/** A script has the calls before the partition, and then the calls of each side in turn. Returns the merged tasks. */
async function play(scripts: readonly string[], exchanged: string) {
  const bed = new MeshFixture(2, { routed: true, replicas: 2, segmentChangesMax: 64 })
  onTestFinished(() => bed.stop())
  bed.handle('work')
  await bed.found()
  const accepted = scripts.map((): string[] => [])
  async function playTurn(turn: number): Promise<void> {
    const playing = scripts.map(async (script, i) => {
      const node = bed.nodes[turn % 2] as FixtureNode
      for (const call of script.split('|')[turn]?.match(/\S+/g) ?? []) {
        const response = await execute(node.api, `t${i}`, call).catch(error => {
          if (isCarillonError(error, 'NOT_FOUND')) return 'missing'
          throw error
        })
        if (response !== 'missing' && !(call.startsWith('cancel') && response === false))
          accepted[i]?.push(call)
        await node.sleep(20)
      }
    })
    await bed.done(Promise.all(playing), 100_000)
  }
  await playTurn(0)
  await bed.advance(1000)
  bed.isolate(bed.nodes[0] as FixtureNode)
  await bed.advance(50_000)
  for (let turn = 1; turn <= 4; turn++) await playTurn(turn)
  if (exchanged === 'records') {
    await bed.advance(300_000)
    // A restart empties the send log.
    for (const node of bed.nodes) {
      node.crash()
      await bed.restart(node)
    }
  }
  const runCount = bed.entered.length
  bed.switch.heal()
  await bed.advance(40_000)
  await bed.expectConverged()
  expect.soft(bed.entered.slice(runCount)).toEqual([])
  const tasks = await bed.call(node => Promise.all(scripts.map((_, i) => node.task(`t${i}`))))
  return { bed, tasks, accepted }
}

const PAUSED = { state: 'paused' }
const SCHEDULED = { state: 'scheduled' }
const series = (method: string, from: number, count: number, step = 1) =>
  Array.from({ length: count }, (_, i) => `${method}${from + i * step}`).join(' ')

const CASES: Record<string, object | null> = {
  'define0 skip1 | cancel | skip2': null,
  'define0 skip1 | skip2 skip3 | cancel': null,
  'define0 skip1 | define1 define2 | cancel': null,
  'define0 skip1 | cancel | define1': { payload: 1, nextAt: hour(1) },
  'define0 skip1 | skip2 | skip3': { nextAt: hour(4) },
  'define0 skip1 | skip2 skip4 skip6 | skip3 skip5': { nextAt: hour(7) },
  'define0 skip1 | skip2 | define1': { payload: 1, nextAt: hour(3) },
  'define0 skip1 | undo | skip1': { nextAt: hour(2) },
  'define0 skip1 | skip2 | undo': { nextAt: hour(1) },
  // The latest request wins, even if it changed nothing on its own side.
  'define0 | define1 define2 define3 | define4': { payload: 4 },
  'define0 | define1 | skip1 skip2': { payload: 1, nextAt: hour(3) },
  'define0 | define1 | define0': { payload: 0 },
  'define0 | pause resume | pause': PAUSED,
  'define0 | pause | resume': SCHEDULED,
  'define0 | cancel define1 | define2': { payload: 2 },
  'define0 | cancel define1 | cancel': null,
  'define0 skip1 | undo1 | define1': { payload: 1, nextAt: hour(1) },
  'define0 skip1 | undo1 | skip3 skip4': { nextAt: hour(1) },
  'later0 | cancel | later1': { payload: 1, nextAt: hour(1) },
  'later0 | later1 later2 | now3': null,
  // A retry counts at its first execution.
  'define0 pause | resume! pause | resume!': PAUSED,
  'define0 pause | resume! | pause resume!': PAUSED,
  'define0 | pause! resume | pause!': SCHEDULED,
  'define0 | define1! | cancel define1!': null,
  'define0 | define1! cancel | define1!': null,
  'define0 | define1! define2 | define1!': { payload: 2 },
  'define0 | define1! | define2 define1!': { payload: 2 },
  'define0 | cancel! | define1 pause cancel!': { payload: 1, ...PAUSED },
  'define0 | cancel! define1 | cancel!': { payload: 1 },
  'define0 skip1 | undo! skip1 | undo!': { nextAt: hour(2) },
  '| define1! define2 skip1 | define1!': { payload: 2, nextAt: hour(2) },
  '| define1! cancel define2 | define1!': { payload: 2 },
  '| now1! later2 | now1!': { payload: 2 },
  '| later1! now2 | later1!': null,
  // More requests than the log retains.
  [`define0 | pause skip1 | ${series('define', 1, 20)} | define99`]: { payload: 99, ...PAUSED },
  [`define0 | define1 | ${'pause resume '.repeat(10)} | pause`]: { payload: 1, ...PAUSED },
  [`define0 | ${series('skip', 1, 30, 2)} | ${series('skip', 2, 30, 2)}`]: { nextAt: hour(51) },
}

test.each(['changes', 'records'])('the latest request wins a merge of %s', async exchanged => {
  const scripts = Object.keys(CASES)
  // The second set swaps the sides.
  const { bed, tasks } = await play([...scripts, ...scripts.map(each => each.replace('|', '||'))], exchanged)
  for (const [i, task] of tasks.entries()) {
    const script = scripts[i % scripts.length] as string
    expect.soft({ task }, script).toMatchObject({ task: CASES[script] })
  }
  // The overridden cancellation must not have consumed the only occurrence.
  const runs = await bed.call(node => node.runs(`t${scripts.indexOf('later0 | cancel | later1')}`))
  expect(runs.filter(({ state }) => state === 'cancelled')).toEqual([])
})

test.each(['changes', 'records'])(
  'random calls have their sequential outcome after a merge of %s',
  async exchanged => {
    const random = new SeededRandom(exchanged)
    const calls = 'define1! define2! define3 pause! pause resume! resume skip1! skip2 undo! undo1'.split(' ')
    const turn = () => [0, 1].map(() => calls[Math.floor(random.float() * calls.length)]).join(' ')
    const scripts = Array.from({ length: 60 }, (_, i) =>
      [i % 3 === 0 ? '' : 'define0', turn(), turn(), turn(), turn()].join('|'),
    )
    const { tasks, accepted } = await play(scripts, exchanged)
    for (const [i, all] of accepted.entries()) {
      const originals = all.filter((call, at) => !call.endsWith('!') || all.indexOf(call) === at)
      const last = (pattern: RegExp) => originals.findLast(call => pattern.test(call)) ?? ''
      const next = [/skip1|undo/, /skip2|undo!/, /^$/].findIndex(each => !last(each).startsWith('skip')) + 1
      const state = last(/pause|resume/).startsWith('pause') ? PAUSED : { ...SCHEDULED, nextAt: hour(next) }
      const task = all.length === 0 ? null : { payload: Number(last(/define/)[6]), ...state }
      expect.soft({ task: tasks[i] }, scripts[i]).toMatchObject({ task })
    }
  },
)

test('a request ID that is reused after its window counts as a new request', async () => {
  const { bed } = await play(['define0 | resume! | pause'], 'changes')
  await bed.advance(700_000)
  // Request IDs expire during a flush.
  await bed.call(node => node.schedule(Array.from({ length: 100 }, () => ({ name: 'work' }))))
  bed.isolate(bed.ownerOf('t0'))
  await bed.advance(50_000)
  await bed.call(node => execute(node, 't0', 'resume!'))
  bed.switch.heal()
  await bed.advance(20_000)
  expect(await bed.call(node => node.task('t0'))).toMatchObject(SCHEDULED)
})

test.each([0, 1])(
  'a retried call does not displace the last payload of a throttled key (owner on side %i)',
  async side => {
    const bed = new MeshFixture(2, { routed: true, replicas: 2 })
    onTestFinished(() => bed.stop())
    const payloads: unknown[] = []
    bed.handle('work', ({ payload }) => void payloads.push(payload))
    await bed.found()
    const [first, second] = (side === 0 ? bed.nodes : bed.nodes.toReversed()) as [FixtureNode, FixtureNode]
    const call = (node: FixtureNode, payload: number) =>
      bed.done(
        node.api.schedule(
          { name: 'work', id: 'key', payload, throttle: '5s' },
          { requestId: `call ${payload}` },
        ),
      )
    bed.isolate(first)
    await bed.advance(20_000)
    await call(first, 0)
    // The task expires with its throttle period, and the next call creates it again.
    await bed.advance(10_000)
    await call(first, 1)
    await bed.advance(100)
    for (const payload of [2, 3, 0]) await call(second, payload)
    bed.switch.heal()
    await bed.advance(30_000)
    expect(payloads.at(-1)).toBe(3)
    await bed.expectConverged()
  },
)
