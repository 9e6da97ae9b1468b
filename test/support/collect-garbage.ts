import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

setFlagsFromString('--expose-gc')
const gc = runInNewContext('gc') as () => void

/** Runs a full collection in the next turn, because a weak reference keeps its target alive until the turn ends. */
export async function collectGarbage(): Promise<void> {
  await setImmediate()
  gc()
}
