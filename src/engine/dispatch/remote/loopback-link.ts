/**
 * Links an engine to itself. A node can become the owner of a run that it executes for a lost owner. The engine then finds and
 * resumes that attempt over this link, as any other engine would. The link offers no handler, so it gets no new runs.
 */

import { InvariantError } from '../../../errors.ts'
import { ByteReader, ByteWriter } from '../../../lib/bytes.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { LinkWorker } from './forwarding-link.ts'

export type LinkEnd = Pick<LinkWorker, 'handleMessage' | 'takeOutgoing'>

interface LoopbackParts {
  readonly clock: Pick<Clock, 'defer'>
  readonly requestTurnEnd: () => void
}

export class LoopbackLink {
  readonly #parts: LoopbackParts
  readonly #owner: LinkEnd
  readonly #worker: LinkEnd
  readonly #out = new ByteWriter(1024)

  constructor(parts: LoopbackParts, owner: LinkEnd, worker: LinkWorker) {
    this.#parts = parts
    this.#owner = owner
    this.#worker = worker
    worker.opened(responded => responded())
  }

  /** Called at the end of each turn. The messages arrive in a later turn. */
  flush(): void {
    this.#transmit(this.#owner, this.#worker)
    this.#transmit(this.#worker, this.#owner)
  }

  #transmit(from: LinkEnd, to: LinkEnd): void {
    from.takeOutgoing(this.#out)
    if (this.#out.position === 0) return
    const reader = new ByteReader(this.#out.take())
    this.#out.reset()
    this.#parts.clock.defer(() => {
      while (reader.remaining > 0) {
        const type = reader.u8()
        if (!to.handleMessage(type, reader))
          throw new InvariantError(`an engine sent itself a message of the unknown type ${type}`)
      }
      this.#parts.requestTurnEnd()
    })
  }
}
