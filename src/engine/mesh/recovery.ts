/**
 * Implements `recover`, which resumes strict tasks after members are permanently lost. It restores the Raft group's
 * quorum, and makes every owner abandon the commits that only the lost members stored.
 *
 * Invariant: only an operator's call abandons a commit. A timeout would repeat runs whose replicas are merely down.
 */

import { CarillonError } from '../../errors.ts'
import { shortNode } from '../../lib/text.ts'
import { waitUntil } from '../../lib/time/try-again.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import type { OtherNodes } from './peers/fan-out.ts'
import type { Ranges } from './ranges/ranges.ts'

interface RecoveryParts {
  readonly clock: Clock
  readonly ranges: Pick<Ranges, 'voters' | 'strict'>
  readonly others: Pick<OtherNodes, 'live' | 'askAll'>
}

/** Long enough for the owners to find the new voters, and then to regard a missing commit as lost. */
const RECOVERY_MS_MAX = 20_000
const POLL_MS = 500
const RESPONSE_TIMEOUT_MS = 2000

/**
 * Returns the unreachable former voters. Rejects with CONFLICT if it had nothing to repair, or if it could not finish on
 * every live node.
 */
export async function recover(parts: RecoveryParts): Promise<readonly string[]> {
  const { clock, ranges, others } = parts
  const missed = await ranges.voters.recover()
  let hasRepaired = missed.length > 0
  let obstacle: string | undefined
  const isSettled = async (): Promise<boolean> => {
    const request = { method: 'abandon-commits' } as const
    const { responses, unreachable, rejected } = await others.askAll(
      others.live,
      request,
      RESPONSE_TIMEOUT_MS,
    )
    const reports = [abandonLostCommits(ranges), ...responses.values()]
    hasRepaired ||= reports.some(({ abandoned }) => abandoned > 0)
    const isWaiting = reports.some(report => report.isWaiting)
    // A recovery of the voters succeeds even if the lost nodes have not been removed yet.
    obstacle = describeObstacle(unreachable, rejected, isWaiting && missed.length === 0)
    return !isWaiting && obstacle === undefined
  }
  await waitUntil(clock, isSettled, { pauseMs: POLL_MS, forMs: RECOVERY_MS_MAX })
  if (obstacle !== undefined)
    throw new CarillonError(
      'CONFLICT',
      `${hasRepaired ? 'The recovery is incomplete' : 'Cannot recover yet'}: ${obstacle}, and run the recovery again.`,
    )
  if (hasRepaired) return missed
  throw new CarillonError(
    'CONFLICT',
    'No recovery is needed: the nodes that coordinate at-most-once and exactly-once tasks are reachable.',
  )
}

function describeObstacle(
  unreachable: readonly string[],
  rejected: readonly string[],
  isWaiting: boolean,
): string | undefined {
  const list = (nodes: readonly string[]): string => nodes.map(node => shortNode(node)).join(', ')
  if (rejected.length > 0)
    return `${list(rejected)} rejected the request to check for lost changes. Check the logs of those nodes`
  if (unreachable.length > 0) return `${list(unreachable)} did not respond. Check those nodes`
  if (!isWaiting) return undefined
  return 'some at-most-once and exactly-once tasks wait for data from other nodes. Restart each stopped node or remove it with `carillon forget`'
}

/** This node's part of a recovery. */
export function abandonLostCommits({ strict }: RecoveryParts['ranges']): CallResponses['abandon-commits'] {
  return { abandoned: strict?.abandonLostCommits() ?? 0, isWaiting: strict?.isAcquiring === true }
}
