/**
 * Applies each deploy in deploys.ts to 1,000 unfinished runs on three nodes with power failures. A side effect repeats
 * only if a crash interrupted it. No result is mixed up, lost or compensated, and `check` predicts the outcome. Set
 * RUNS to change the number of runs.
 */

import { expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { isShortRun } from '../../support/matrix.ts'
import { meshOf } from '../meshes.ts'
import { deploysOf } from './deploys.ts'

const RUNS = Number(process.env.RUNS ?? (isShortRun ? 50 : 1000))
const EFFECT_MS = 300

let mesh: TestMesh
/** The start times of each side effect. */
let effects: Map<string, number[]>

async function effect(run: Pick<Run, 'taskId'>, what: string): Promise<string> {
  const proof = `${run.taskId} ${what}`
  effects.set(proof, [...(effects.get(proof) ?? []), mesh.now])
  await mesh.sleep(EFFECT_MS)
  return proof
}

const part = ({ payload }: Run<{ of: string; item: string }>) => effect({ taskId: payload.of }, payload.item)

test.each(Object.entries(deploysOf(effect)))(
  'unfinished runs survive the deploy: %s',
  async (name, { before, after, verdict, mended }) => {
    effects = new Map()
    mesh = await meshOf({ nodes: 3, seed: name, handlers: { part } })
    const crashes: number[] = []
    let work = before
    const deploy = (next: typeof work) => {
      work = next
      for (const node of mesh.nodes) node.handle('work', work)
    }
    /** Crashes the node that most recently started a run, shortly after that start. */
    const crashInWork = async () => {
      const begun = effects.size
      await mesh.until(() => effects.size > begun + RUNS / 10, { within: '6m' }).catch(() => undefined)
      const node = mesh.runs.at(-1)?.node ?? 0
      crashes.push(mesh.now)
      mesh.crash(node, { powerCut: true })
      await mesh.advance('8s')
      ;(await mesh.restart(node)).handle('work', work)
      await mesh.advance('20s')
    }
    const tasks = () => Array.fromAsync(mesh.node.tasks({ name: 'work' }))

    deploy(before)
    const ids = Array.from({ length: RUNS }, (_, i) => `run-${i}`)
    await mesh.node.schedule(ids.map(id => ({ id, name: 'work', after: '2s' })))
    await Promise.all(ids.map(id => mesh.node.send(id, 'verified', `${id} verified`)))
    await crashInWork()
    await mesh.advance('90s')

    const { runs, goOn, findings } = await mesh.check({ work: after })
    expect([runs, goOn, findings.map(each => each.verdict)]).toEqual(
      verdict === 'held' ? [RUNS, 0, ['held']] : [RUNS, RUNS, []],
    )
    const done = effects.size
    deploy(after)
    if (verdict === 'held') {
      await mesh.advance('6m')
      const held = (await tasks()).filter(({ open }) => open[0]?.held !== undefined)
      expect([held.length, effects.size]).toEqual([RUNS, done])
      if (mended === undefined)
        await Promise.all(ids.map(id => mesh.node.retry(id, { ignoreStepChanges: true })))
      else deploy(mended)
    }
    await crashInWork()
    await mesh.advance('8m')

    expect(await tasks()).toEqual([])
    const completed = new Set(mesh.ran({ handler: 'work', outcome: 'completed' }).map(({ task }) => task))
    expect([completed.size, mesh.ran({ outcome: 'failed' })]).toEqual([RUNS, []])
    const wasCutOff = (at: number) => crashes.some(crash => crash >= at && crash <= at + EFFECT_MS + 10)
    const twice = [...effects].filter(
      ([what, times]) => what.endsWith('REFUND') || !times.slice(0, -1).every(wasCutOff),
    )
    expect(twice).toEqual([])
    // Every run performed the same number of side effects.
    expect(effects.size % RUNS).toBe(0)
  },
)
