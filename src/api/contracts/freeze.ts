/** Validates `freeze()` options and waits until no handler is running. Shared by nodes, clients and the CLI. */

import { CarillonError, TRANSIENT_REMOTE_CODES } from '../../errors.ts'
import { backoffMs, sleep } from '../../lib/time/try-again.ts'
import {
  FREEZE_MS_MAX,
  FREEZE_REASON_LENGTH_MAX,
  type FreezeProgress,
  type FreezeView,
  nodesText,
} from '../../model/task/controls/freeze.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import type { Clock } from '../../ports/clock.ts'
import type { CommonCalls, FreezeOptions } from './common-calls.ts'

/** How long a node has to confirm the freeze. This is long enough for the node to restart. */
const CONFIRM_TIMEOUT_MS = 10_000
const POLL_BACKOFF = { firstMs: 20, maxMs: 250 }

/** Validates the options of `freeze()`. Throws INVALID. */
export function checkedFreeze(options: FreezeOptions | undefined): {
  forMs: number
  why: string | undefined
} {
  const { for: length, why, wait } = options ?? ({} as Partial<FreezeOptions>)
  if (length === undefined) throw invalid('for', length, "the maximum duration of the freeze, such as '1h'")
  const forMs = parseDuration(length, 'for')
  if (forMs < 1000 || forMs > FREEZE_MS_MAX) throw invalid('for', length, 'a duration from 1 s to 30 days')
  if (why !== undefined && (typeof why !== 'string' || why === '' || why.length > FREEZE_REASON_LENGTH_MAX))
    throw invalid('why', why, `a string of 1 to ${FREEZE_REASON_LENGTH_MAX} characters`)
  if (wait !== undefined && typeof wait !== 'boolean') throw invalid('wait', wait, 'true or false')
  return { forMs, why }
}

interface FreezeWaitOptions {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly signal?: AbortSignal | undefined
  /** Called after each poll that shows that the freeze is not complete yet. */
  readonly onProgress?: (progress: FreezeProgress) => Promise<void>
}

/**
 * Resolves once all nodes are frozen until at least `wanted.until` and no handler is running. A rejection does not
 * cancel the freeze.
 */
export async function waitUntilFrozen(
  node: Pick<CommonCalls, 'frozen'>,
  wanted: FreezeView,
  { clock, signal, onProgress }: FreezeWaitOptions,
): Promise<FreezeView> {
  let allRespondedAt = clock.monotonic()
  for (let pauses = 0; ; pauses++) {
    const progress = await node.frozen({ signal }).catch((error: unknown) => {
      // Tolerate transient errors, because the node being polled may be restarting.
      const isTransient = error instanceof CarillonError && TRANSIENT_REMOTE_CODES.has(error.code)
      if (
        !isTransient ||
        signal?.aborted === true ||
        clock.monotonic() - allRespondedAt >= CONFIRM_TIMEOUT_MS
      )
        throw error
    })
    if (progress !== undefined) {
      const { freeze, isStill, running, silent } = progress
      if (freeze === null || freeze.until < wanted.until) throw freezeEndedError(freeze)
      if (isStill) return freeze
      if (silent.length === 0) allRespondedAt = clock.monotonic()
      else if (running === 0 && clock.monotonic() - allRespondedAt >= CONFIRM_TIMEOUT_MS)
        throw unconfirmedError(silent)
      await onProgress?.(progress)
    }
    await sleep(clock, backoffMs(POLL_BACKOFF, pauses), signal)
  }
}

function freezeEndedError(freeze: FreezeView | null): CarillonError {
  return new CarillonError(
    'CONFLICT',
    freeze === null
      ? 'The freeze expired or was thawed before all runs had finished. The mesh is not frozen.'
      : 'A concurrent call replaced this freeze with a shorter one. Freeze the mesh again.',
  )
}

function unconfirmedError(silent: readonly string[]): CarillonError {
  return new CarillonError(
    'UNCONFIRMED',
    `The freeze was not confirmed by ${nodesText(silent)}. An unreachable node may still start runs. All other nodes are frozen and idle. ` +
      'Reconnect each missing node, or remove it with `carillon forget` if it is permanently lost, and then freeze again. To end the freeze, run `carillon thaw`.',
  )
}
