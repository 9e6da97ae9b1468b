/**
 * Takes a consistent cut of a mesh for a backup.
 *
 * Each owner snapshots its ranges in one turn (engine/store/snapshots.ts). Ranges affect each other only through their outboxes, which carry
 * follow-ups, children, notices and `when` marks. The snapshots therefore form a consistent cut if no delivery is in flight between them.
 * The node that was called runs three rounds over all live nodes:
 *
 * 1. `hold`: stop sending new outbox entries, and wait until the existing entries are acknowledged.
 * 2. `snapshot`: every entry that is now in an outbox has never been sent.
 * 3. `release`: confirm that the hold lasted, and resume sending.
 *
 * Invariant: each entry is either in its source's outbox or has taken effect at its target, never both and never neither. A hold that
 * lapses or a range that changes its owner would break the invariant, so either voids the attempt. An entry that can't be delivered in
 * round 1 stays in the snapshot and is reported as in doubt. Tested by test/cli/backup/consistent-cut.long.test.ts.
 */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { sleep } from '../../../lib/time/try-again.ts'
import type { BackupPage, BackupSnapshotSet, BackupStep, NodeSnapshot } from '../../../model/wire/backup.ts'
import type { PeerRequest } from '../../../model/wire/calls/mesh-calls.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import type { BackupKey } from '../../../ports/store.ts'
import { snapshotLostError } from '../../store/snapshots.ts'
import type { InboxReader } from '../inbox/reader.ts'
import { BackupParticipant, type BackupParts, DRAIN_MS } from './backup-participant.ts'

/** How long a failed snapshot is retried. Together with DRAIN_MS, this stays below a client's call deadline. */
const RETRY_FOR_MS = 3000
const RETRY_PAUSE_MS = 250
const RESPONSE_TIMEOUT_MS = DRAIN_MS + 2000
const STANDALONE = 'standalone'

interface CoordinatorParts extends BackupParts {
  readonly inbox: Pick<InboxReader, 'waitForPass'> | undefined
  readonly newBackupKey: () => BackupKey | undefined
}

export class BackupCoordinator {
  readonly participant: BackupParticipant
  readonly #parts: CoordinatorParts
  #attempts = 0

  constructor(parts: CoordinatorParts) {
    this.#parts = parts
    this.participant = new BackupParticipant(parts)
  }

  /** Rejects with NOT_OWNER if a later call may succeed. */
  async open(): Promise<BackupSnapshotSet> {
    const { inbox } = this.#parts
    if (inbox === undefined || (await inbox.waitForPass())) return this.#openWithRetries()
    const cut = await this.#openWithRetries()
    return { ...cut, snapshots: cut.snapshots.map(each => ({ ...each, isUnsure: true })) }
  }

  async #openWithRetries(): Promise<BackupSnapshotSet> {
    const { clock, store } = this.#parts
    const { meta } = store.identity
    const until = clock.monotonic() + RETRY_FOR_MS
    for (;;) {
      const id = `${meta.store}-${meta.boot}-${++this.#attempts}`
      try {
        return await this.#takeSnapshots(id)
      } catch (error) {
        void this.close(id)
        if (!isCarillonError(error, 'NOT_OWNER') || clock.monotonic() >= until) throw error
      }
      // The pause differs by node, so two concurrent backups do not keep colliding.
      await sleep(clock, RETRY_PAUSE_MS * (1 + this.#nodes.indexOf(this.#self) / this.#nodes.length))
    }
  }

  /** Any node can forward a read, so a backup also works through a load balancer. */
  read(request: CallRequest<'backup-read'>): Promise<BackupPage> {
    return request.node === this.#self
      ? this.participant.read(request.backup, request)
      : this.#callNode<'backup-read'>(request.node, request)
  }

  /**
   * Asks all nodes to discard the backup's snapshots. Failures are ignored, because snapshots also expire by
   * themselves.
   */
  async close(id: string): Promise<Record<string, never>> {
    await Promise.allSettled(this.#nodes.map(node => this.#step(node, id, 'discard')))
    return {}
  }

  async #takeSnapshots(id: string): Promise<BackupSnapshotSet> {
    const nodes = this.#nodes
    const round = (step: BackupStep) => Promise.all(nodes.map(node => this.#step(node, id, step)))
    await round('hold')
    const snapshots = (await round('snapshot')).flatMap(({ snapshot }, i): NodeSnapshot[] =>
      snapshot === undefined ? [] : [{ ...snapshot, node: nodes[i] as string }],
    )
    await round('release')
    const covered = snapshots.flatMap(({ ranges }) => ranges)
    const { ranges } = this.#parts.store.identity.meta
    const missing = ranges - new Set(covered).size
    if (missing > 0)
      throw snapshotLostError(`some tasks are on unreachable nodes (${missing} of ${ranges} groups of tasks)`)
    if (covered.length > ranges)
      throw snapshotLostError('two nodes both claim responsibility for the same tasks')
    const key = this.#parts.newBackupKey()
    return { id, snapshots, ...(key && { key }) }
  }

  #step(node: string, backup: string, step: BackupStep): Promise<CallResponses['backup-step']> {
    return node === this.#self
      ? this.participant.step(backup, step)
      : this.#callNode<'backup-step'>(node, { method: 'backup-step', backup, step })
  }

  async #callNode<M extends 'backup-step' | 'backup-read'>(
    node: string,
    request: PeerRequest<M>,
  ): Promise<CallResponses[M]> {
    const others = this.#parts.mesh()?.others
    if (others === undefined)
      throw new CarillonError('NOT_FOUND', `Cannot back up node ${node}, because this node is standalone.`)
    try {
      return await others.ask<M>(node, request, RESPONSE_TIMEOUT_MS)
    } catch (error) {
      if (isCarillonError(error, 'NOT_OWNER') || isCarillonError(error, 'INVALID')) throw error
      // Wrap any other error as a lost snapshot. Rethrowing a peer's STORE_FAILED would stop this engine as if its own
      // store had failed.
      throw snapshotLostError((error as Error).message.replace(/\.$/, ''))
    }
  }

  get #self(): string {
    return this.#parts.mesh()?.others.self ?? STANDALONE
  }

  get #nodes(): string[] {
    return [this.#self, ...(this.#parts.mesh()?.others.live ?? [])].sort()
  }
}
