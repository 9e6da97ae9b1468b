/** A test mesh whose handler `deadly` crashes the node that executes it. */

import type { Run } from '../../../src/index.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

export const POISON = { state: 'failed', error: { name: 'SetAside' } }

interface DeadlyMesh {
  readonly mesh: TestMesh
  /** For each crash, the number of nodes that were down afterwards. */
  readonly crashes: readonly number[]
  /** The handlers whose step was compensated. */
  readonly undone: readonly string[]
  /** Advances the time by `ms`, and restarts the crashed nodes after `downtime`. */
  supervise(ms: number, downtime?: string): Promise<void>
  /** Restarts the crashed nodes without the handlers of `deadlyAt`. */
  restartCrashed(): Promise<void>
  /** Gives the node `deadlyAt` its handlers. */
  register(): void
}

/** Only the node `deadlyAt` has handlers, if it is given. */
export async function deadlyMesh(
  nodes: number,
  afterMs: number | ((crashCount: number) => number),
  deadlyAt?: number,
): Promise<DeadlyMesh> {
  const crashes: number[] = []
  const down = new Set<number>()
  const undone: string[] = []
  const reserve = (run: Run, handler: string): Promise<unknown> =>
    run.step('reserve', () => 1, { undo: () => void undone.push(handler) })
  const saga = async (run: Run): Promise<void> => {
    await reserve(run, 'saga')
    await run.all([
      {
        name: 'deadly',
        payload: 'in each replay',
        guarantee: run.payload as 'at-least-once' | 'exactly-once',
      },
    ])
  }
  const deadly = async (run: Run): Promise<void> => {
    if (run.payload === 'in each replay' && run.attempt > 1) return crash()
    if (run.payload === 'reserves' || run.payload === 'in each replay') await reserve(run, 'deadly')
    if (run.payload === 'in even hours' && new Date(run.scheduledAt).getUTCHours() % 2 === 1) return
    if (run.payload === '1h') return mesh.sleep('1h')
    if (run.payload === 'sleeps') await run.sleep('2m')
    if (run.payload !== 'in a step' && run.payload !== 'in an undo') return crash()
    await reserve(run, 'deadly')
    if (run.payload === 'in an undo') await run.step('charge', () => 1, { undo: crash })
    await run.step('crash', crash)
  }
  const crash = async (): Promise<void> => {
    // An `undo` function can execute after its handler has thrown.
    const invocation = mesh.ran({ handler: 'deadly', outcome: 'running' }).at(-1) ?? mesh.ran('deadly').at(-1)
    const here = invocation?.node as number
    const ms = typeof afterMs === 'number' ? afterMs : afterMs(crashes.length)
    if (ms > 0) await mesh.sleep(ms)
    if (!down.has(here)) {
      crashes.push(down.add(here).size)
      mesh.crash(here)
    }
    await mesh.sleep('1h')
  }
  const slow = ({ payload }: Run): Promise<void> => mesh.sleep(typeof payload === 'string' ? payload : '5s')
  const handlers = { deadly, saga, slow }
  const mesh: TestMesh = await meshOf({ nodes, handlers: deadlyAt === undefined ? handlers : {} })
  const register = (): void => {
    if (deadlyAt === undefined) return
    for (const [name, handler] of Object.entries(handlers)) mesh.nodes[deadlyAt]?.handle(name, handler)
  }
  register()
  const restartCrashed = async (afterEach?: () => void): Promise<void> => {
    for (const node of [...down]) {
      down.delete(node)
      await mesh.restart(node)
      afterEach?.()
    }
  }
  const supervise = async (ms: number, downtime = '5s'): Promise<void> => {
    let isOver = false
    void mesh.sleep(ms).then(() => {
      isOver = true
    })
    while (!isOver) {
      await mesh.until(() => isOver || down.size > 0)
      await mesh.advance(downtime)
      await restartCrashed(register)
    }
  }
  return { mesh, crashes, undone, supervise, restartCrashed, register }
}

export async function lastRunOf(mesh: TestMesh, id: string): Promise<RunView | undefined> {
  return (await mesh.node.runs(id))[0]
}
