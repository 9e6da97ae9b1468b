/**
 * Crashes the node in the middle of an index flush. The index is then ahead of its recorded journal position, so replay
 * finds records that already contain the replayed changes. Random crashes rarely hit this window.
 */

import type { SimulatedDisk } from '../simulated-store.ts'
import type { Fault } from './fault.ts'

/** The first byte of a record's key in the index. */
const RECORD_KEY_PREFIX = 0x74
const FLUSH_WAIT_MS_MAX = 4000

export const crashInFlush: Fault = {
  name: 'crash-in-spill',
  meanMs: 12_000,
  hitCounter: 'flushes interrupted',
  inject({ history, disk, node, random, clock }) {
    if (Object.hasOwn(disk, 'carryOut')) return undefined // The previous hook is still installed.
    const { carryOut } = disk
    const end = (): void => {
      Reflect.deleteProperty(disk, 'carryOut')
    }
    disk.carryOut = (...args) => {
      const failed = carryOut.apply(disk, args)
      if (failed === undefined && isIndexFlush(...args)) {
        end()
        history.count('flushes interrupted')
        const powerCut = random.float() < 0.5
        clock.defer(() => node.crash({ powerCut }))
      }
      return failed
    }
    return { lastsMs: FLUSH_WAIT_MS_MAX, end }
  },
}

function isIndexFlush(...[parts]: Parameters<SimulatedDisk['carryOut']>): boolean {
  return parts.some(part => part.some(op => op.type === 'put' && op.key[0] === RECORD_KEY_PREFIX))
}
