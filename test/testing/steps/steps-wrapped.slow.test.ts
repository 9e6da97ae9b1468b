/** A deploy has the same outcome however the handler is wrapped. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { renameText } from '../../support/hold-texts.ts'
import { meshOf } from '../meshes.ts'

type Work = (run: Run) => Promise<unknown>

describe.each<[string, (work: Work) => Work]>([
  ['a bare function', work => work],
  ['a bound function', work => work.bind(null)],
  [
    'an asynchronous wrapper',
    work => async run => {
      await Promise.resolve()
      return await work(run)
    },
  ],
])('%s', (_, wrap) => {
  let did: string[]
  const does = (name: string) => () => did.push(name)
  const notifies: Work = async run => {
    await run.step('notify', does('notify'))
    await run.step('notify', does('notify'))
    await run.waitFor('go')
  }

  async function deploy(before: Work, after: Work) {
    did = []
    const mesh = await meshOf({ handlers: { part: (run: Run) => run.payload } })
    mesh.node.handle('work', wrap(before))
    await mesh.node.schedule({ id: 'a', name: 'work' })
    await mesh.advance('1m')
    did = []
    const { goOn } = await mesh.check({ work: wrap(after) })
    mesh.crash(0)
    ;(await mesh.restart(0)).handle('work', wrap(after))
    await mesh.node.send('a', 'go')
    await mesh.advance('1m')
    return { goOn, did, held: (await mesh.node.runs('a'))[0]?.held?.text }
  }

  test.each<[string, Work]>([
    [
      'before stored steps',
      async run => {
        await run.step('screen', does('screen'))
        await run.step('notify', does('notify'))
        await run.step('notify', does('notify'))
      },
    ],
    [
      'together with a rename',
      async run => {
        await run.step('screen', does('screen'))
        await run.step('mail', does('mail'), { was: 'notify' })
        await run.step('text', does('text'), { was: ['sms', 'notify'] })
      },
    ],
    [
      'in a promise chain',
      run =>
        run
          .step('notify', does('notify'))
          .then(() => run.step('screen', does('screen')))
          .then(() => run.step('notify', does('notify'))),
    ],
    [
      'before an endless loop',
      async run => {
        await run.step('screen', does('screen'))
        for (let i = 0; ; i++) {
          if (i === 2) await run.waitFor('never')
          await run.step('notify', () => 1)
        }
      },
    ],
  ])('accepts a step that is inserted %s', async (_, after) => {
    expect(await deploy(notifies, after)).toEqual({ goOn: 1, did: ['screen'], held: undefined })
  })

  test('holds the run if the second of two steps with one name is renamed', async () => {
    const outcome = await deploy(notifies, async run => {
      await run.step('notify', does('notify'))
      await run.step('remind', does('remind'))
    })
    const held = renameText('remind', 'notify').replace("'notify' was", "'notify#2' was")
    expect(outcome).toEqual({ goOn: 0, did: [], held })
  })

  test('holds the run if a child task is replaced', async () => {
    const { held } = await deploy(
      run => run.all([{ name: 'part', payload: 'price' }]).then(() => run.waitFor('go')),
      run => run.all([{ name: 'part', payload: 'stock' }]).then(() => run.waitFor('go')),
    )
    expect(held).toContain('different child tasks in place of 1')
  })
})
