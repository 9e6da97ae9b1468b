/**
 * Handles SIGINT and SIGTERM. The first signal closes the node gracefully, and a second signal exits immediately. A
 * terminal and a process manager often both send the same signal, so duplicates within 100 ms are ignored.
 *
 * Node.js delivers signals on the main thread. Two identical signals that arrive while a handler blocks that thread are
 * delivered together, and therefore count as one.
 */

import { monotonicNow } from '../adapters/system/native-time.ts'
import { whenClosed } from './when-closed.ts'

const DUPLICATE_SIGNAL_MS = 100
const SIGNALS = ['SIGINT', 'SIGTERM'] as const
const EXIT_CODES = { SIGINT: 130, SIGTERM: 143 } as const

/** SIGHUP is not handled automatically, because its meaning varies. A caller may forward it as a stop signal. */
type StopSignal = (typeof SIGNALS)[number] | 'SIGHUP'

interface SignalOptions {
  /** How long running handlers may continue after the first signal. Defaults to the grace period of `close()`. */
  readonly graceMs?: number | undefined
  /** Called at the first signal, before anything is closed. */
  readonly onStop?: ((signal: StopSignal) => void) | undefined
  /** Called when the node has closed or failed to close. Returns the exit code, by default 0 or 1 after an error. */
  readonly onClosed?: ((error: unknown) => number) | undefined
}

/**
 * Handles SIGINT and SIGTERM until the node closes. Returns the listener, so that callers can forward other signals.
 */
export function closeOnSignals(
  node: {
    readonly closed: Promise<void>
    close(options?: { readonly graceMs?: number | undefined }): Promise<void>
  },
  options: SignalOptions = {},
): (signal: StopSignal) => void {
  const { graceMs, onStop, onClosed = error => (error === undefined ? 0 : 1) } = options
  let first: { signal: string; at: number } | undefined
  const onSignal = (signal: StopSignal): void => {
    const now = monotonicNow()
    if (first === undefined) {
      first = { signal, at: now }
      onStop?.(signal)
      node.close(graceMs === undefined ? {} : { graceMs }).then(
        () => process.exit(onClosed(undefined)),
        error => process.exit(onClosed(error)),
      )
    } else if (signal === 'SIGHUP') return
    // SIGHUP never forces an exit, because both the shell and the kernel send it when a terminal closes.
    else if (signal !== first.signal || now - first.at > DUPLICATE_SIGNAL_MS) process.exit(EXIT_CODES[signal])
  }
  for (const signal of SIGNALS) process.on(signal, onSignal)
  // If a signal started the shutdown, keep the listeners so that a second signal can still force an exit.
  const stop = (): void => {
    if (first === undefined) for (const signal of SIGNALS) process.off(signal, onSignal)
  }
  whenClosed(node).then(stop, stop)
  return onSignal
}
