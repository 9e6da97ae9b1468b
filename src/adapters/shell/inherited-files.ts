/** Keeps the files of this process out of the shells that it starts. */

import { existsSync } from 'node:fs'

/** Prefer bash, because dash (Debian's `sh`) parses a two-digit file descriptor as a command and cannot close it. */
const BASH = '/bin/bash'

/**
 * Builds the command line for an internal script that first closes inherited file descriptors, except for `keepOpen`.
 * The caller may append the script's name and arguments.
 *
 * On Linux, child processes inherit LevelDB's files, which lack O_CLOEXEC, and Node cannot close them for the child. A
 * background command could otherwise keep the data volume busy or write to the database.
 */
export function shellWithoutInheritedFiles(
  script: string,
  keepOpen: readonly number[] = [0, 1, 2],
): { readonly file: string; readonly args: readonly string[] } {
  const close = `for carillon_file in /proc/self/fd/*; do
  case "\${carillon_file##*/}" in ${keepOpen.join('|')}|'*') ;; *) eval "exec \${carillon_file##*/}<&-" ;; esac
done
unset carillon_file
`
  // Without these flags, bash reads the user's startup files when stdin is a socket, as Node's pipes are.
  if (existsSync(BASH)) return { file: BASH, args: ['--norc', '-p', '-c', close + script] }
  return { file: '/bin/sh', args: ['-c', `if (exec 10<&0) 2>/dev/null; then ${close}fi\n${script}`] }
}
