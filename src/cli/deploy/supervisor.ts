/**
 * Tells whoever started `carillon up` that it takes work: systemd (`Type=notify`) or PM2 (`wait_ready`). systemd listens at a datagram socket,
 * which Node can't write to, so its own program does that; the unit allows it by `NotifyAccess=all`.
 */

import { execFile } from 'node:child_process'

const NOTIFY_MS_MAX = 30_000

/** Returns what says it. To be called before anything is started: a command that inherited the socket could speak for the service. */
export function takeSupervisor(warn: (text: string) => void): () => void {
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
