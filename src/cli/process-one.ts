/**
 * PID 1 in a container inherits orphaned processes and must reap them, or zombies eventually fill the process table.
 * Node.js reaps only its own children. A node that runs as PID 1 therefore replaces itself with a shell, which starts
 * the node, reaps orphans, forwards signals and exits with the node's exit code.
 */

import { existsSync } from 'node:fs'

const SHELL = '/bin/sh'
/**
 * The script loops because a signal also interrupts `wait`. The last `wait` returns 127 if the shell has already
 * collected the exit code.
 */
const INIT_SCRIPT = `"$@" <&0 &
node=$!
for signal in HUP INT QUIT TERM USR1 USR2; do trap "kill -$signal $node 2>/dev/null" "$signal"; done
while wait "$node"; code=$?; kill -0 "$node" 2>/dev/null; do :; done
wait "$node"
last=$?
[ "$last" -eq 127 ] || code=$last
exit "$code"`

/**
 * Replaces this process with a shell that runs the program as its child. Returns only if there is no shell or no
 * `process.execve`.
 */
export function restartUnderInitShell(): void {
  if (process.execve === undefined || !existsSync(SHELL)) return
  const program = [process.execPath, ...process.execArgv, ...process.argv.slice(1)]
  process.execve(SHELL, [SHELL, '-c', INIT_SCRIPT, SHELL, ...program], process.env)
}
