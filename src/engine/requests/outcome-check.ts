/**
 * Tells a closing client whether the owners of all tasks have received its outcomes (client/outcome-confirmation.ts).
 * A scheduler on a shared database stops without waiting for the attempts on clients, so it can miss an outcome. Its successor
 * then asks the client again, which requires the client to stay.
 *
 * The query travels behind the client's outcomes, and its response travels behind any request to send an outcome again.
 */

import type { MeshCalls } from '../../model/wire/calls/mesh-calls.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import type { MemberView } from '../../protocols/membership/view.ts'
import type { DueRun } from '../dispatch/due-run.ts'
import type { AttemptReconciler } from '../dispatch/remote/attempt-reconciler.ts'

/** The client repeats its call if a scheduler does not respond in this time. */
const RESPONSE_TIMEOUT_MS = 1000

type ClientSession = Omit<CallRequest<'confirm-outcomes'>, 'method'>

interface CheckedMesh extends Pick<MeshCalls, 'others'> {
  readonly membership: { readonly view: MemberView }
  readonly ranges: { readonly owners: { readonly count: number; readonly isAcquiringEpochs: boolean } }
}

interface OutcomeCheckParts {
  /** Returns undefined on a standalone node. */
  readonly mesh: () => CheckedMesh | undefined
  /** Returns true if the engine has loaded its tasks, and still stores the outcomes that arrive. */
  readonly isReceiving: () => boolean
  readonly reconciler: Pick<AttemptReconciler<DueRun>, 'hasRuledOut'>
  /** Names the attempts of this engine's tasks that have no connection to a worker. */
  readonly orphanedAttempts: () => readonly string[]
}

export class OutcomeCheck {
  readonly #parts: OutcomeCheckParts

  constructor(parts: OutcomeCheckParts) {
    this.#parts = parts
  }

  /** Asks every scheduler. Outside a shared database, a stopping owner waits for its attempts, so nothing needs confirming. */
  async confirm({ worker, session }: ClientSession): Promise<boolean> {
    const mesh = this.#parts.mesh()
    if (mesh?.membership.view.isKeptOnce !== true) return true
    const { others } = mesh
    const { stores, ranges } = mesh.membership.view
    if (stores.some(({ state }) => state === 'away')) return false
    const request = { method: 'confirmed-ranges', worker, session } as const
    const { responses, unreachable, rejected } = await others.askAll(
      others.live,
      request,
      RESPONSE_TIMEOUT_MS,
    )
    const counts = [this.countConfirmedRanges(request), ...[...responses.values()].map(({ count }) => count)]
    if (unreachable.length > 0 || rejected.length > 0 || counts.includes(null)) return false
    return counts.reduce((sum: number, count) => sum + (count ?? 0), 0) >= ranges
  }

  /** Counts the ranges that this engine owns. Returns null if the engine may still need an outcome from the client. */
  countConfirmedRanges(client: ClientSession): number | null {
    const { mesh, isReceiving, reconciler, orphanedAttempts } = this.#parts
    const owners = mesh()?.ranges.owners
    if (!isReceiving() || owners?.isAcquiringEpochs === true) return null
    return reconciler.hasRuledOut(client, orphanedAttempts()) ? (owners?.count ?? 0) : null
  }
}
