/**
 * Passes the sessions of a standby's TCP clients on to a scheduler, frame by frame. When either side ends a session, the
 * other side ends too, and the gateway client there resends its calls. That gateway client also bounds the frames that wait here.
 */

import type { WorkerChannel } from '../../ports/worker-channel.ts'

interface ForwardedSession {
  readonly client: WorkerChannel
  readonly frames: Uint8Array[]
  scheduler?: WorkerChannel
}

export class ForwardedSessions {
  readonly #open: () => WorkerChannel | undefined
  readonly #waiting = new Set<ForwardedSession>()

  /** `open` starts a session with a scheduler, or returns undefined during a handover. */
  constructor(open: () => WorkerChannel | undefined) {
    this.#open = open
  }

  accept(client: WorkerChannel): void {
    const session: ForwardedSession = { client, frames: [] }
    this.#waiting.add(session)
    client.start({
      frame: bytes => {
        if (session.scheduler === undefined) session.frames.push(bytes)
        else session.scheduler.send(bytes)
      },
      closed: () => {
        this.#waiting.delete(session)
        session.scheduler?.close()
      },
    })
    this.connectWaiting()
  }

  /** Call this when a scheduler may have become available. */
  connectWaiting(): void {
    for (const session of this.#waiting) {
      const scheduler = this.#open()
      if (scheduler === undefined) return
      const { client, frames } = session
      this.#waiting.delete(session)
      session.scheduler = scheduler
      scheduler.start({ frame: bytes => client.send(bytes), closed: () => client.close() })
      for (const bytes of frames.splice(0)) scheduler.send(bytes)
    }
  }
}
