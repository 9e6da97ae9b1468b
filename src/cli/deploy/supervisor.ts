/**
 * Notifies systemd (`Type=notify`) or PM2 (`wait_ready`) that `carillon up` is ready. Node.js cannot write to systemd's
 * Unix datagram socket, so `systemd-notify` sends the message. The unit permits this with `NotifyAccess=all`.
 */

import { execFile } from 'node:child_process'

const NOTIFY_MS_MAX = 30_000

/**
 * Returns a function that reports readiness. Call this before starting any child process, because a child that inherits
 * NOTIFY_SOCKET could send notifications on behalf of the service.
 */
export function createReadyNotifier(warn: (text: string) => void): () => void {
  const { NOTIFY_SOCKET, wait_ready } = process.env
  delete process.env.NOTIFY_SOCKET
  return () => {
    if (wait_ready === 'true' && process.connected) process.send?.('ready')
    if (!NOTIFY_SOCKET) return
    const options = { env: { ...process.env, NOTIFY_SOCKET }, timeout: NOTIFY_MS_MAX }
    execFile('systemd-notify', ['--ready'], options, error => {
      if (error !== null) warn(`Could not notify systemd that this node is ready: ${error.message.trim()}`)
    })
  }
}
