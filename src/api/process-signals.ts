/**
 * Handles the signals that stop a process. The first signal closes every registered node gracefully, and the process
 * exits when the last one has closed. A second signal exits immediately. A terminal and a process manager often both send the same signal, so duplicates within 100 ms are ignored.
 *
 * Node.js delivers signals on the main thread. Two identical signals that arrive while a handler blocks that thread are
 * delivered together, and therefore count as one.
 */

import { monotonicNow } from '../adapters/system/native-time.ts'
import { whenClosed } from './when-closed.ts'

const DUPLICATE_SIGNAL_MS = 100
/** nodemon stops a process with SIGUSR2. */
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGUSR2'] as const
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

/** One function per registered node. It closes the node, and returns the exit code. */
const closers = new Set<(signal: StopSignal) => Promise<number>>()
let first: { readonly signal: StopSignal; readonly at: number } | undefined

/** Handles the stop signals until the node closes. Returns the listener, so that callers can forward other signals. */
export function closeOnSignals(
  node: {
    readonly closed: Promise<void>
    close(options?: { readonly graceMs?: number | undefined }): Promise<void>
  },
  options: SignalOptions = {},
): (signal: StopSignal) => void {
  const { graceMs, onStop, onClosed = error => (error === undefined ? 0 : 1) } = options
  const close = (signal: StopSignal): Promise<number> => {
    onStop?.(signal)
    return node.close(graceMs === undefined ? {} : { graceMs }).then(() => onClosed(undefined), onClosed)
  }
  if (closers.size === 0) for (const signal of SIGNALS) process.on(signal, onSignal)
  closers.add(close)
  const remove = (): void => {
    // If a signal started the shutdown, keep the listeners so that a second signal can still force an exit.
    if (first !== undefined) return
    closers.delete(close)
    if (closers.size === 0) for (const signal of SIGNALS) process.off(signal, onSignal)
  }
  whenClosed(node).then(remove, remove)
  return onSignal
}

function onSignal(signal: StopSignal): void {
  // With another listener, SIGUSR2 has another purpose and would not end the process.
  if (closers.size === 0 || (signal === 'SIGUSR2' && process.listenerCount(signal) > 1)) return
  const now = monotonicNow()
  if (first === undefined) {
    first = { signal, at: now }
    void Promise.all(Array.from(closers, close => close(signal))).then(codes =>
      process.exit(Math.max(...codes)),
    )
    return
  }
  // Both the shell and the kernel send SIGHUP when a terminal closes, and nodemon repeats SIGUSR2 at each file change.
  if (signal === 'SIGHUP' || signal === 'SIGUSR2') return
  if (signal !== first.signal || now - first.at > DUPLICATE_SIGNAL_MS) process.exit(EXIT_CODES[signal])
}
