/**
 * Creates pipes for a command's standard streams on Linux. Node's own "pipes" are sockets, which Linux cannot open by
 * path, so `>> /dev/stdout` fails on them.
 *
 * Node has no pipe(2). A short-lived shell therefore creates the pipes, and this process opens them through /proc.
 */

import { spawn } from 'node:child_process'
import { closeSync, constants, openSync } from 'node:fs'
import { Socket } from 'node:net'
import { isMainThread } from 'node:worker_threads'
import { runtimeName } from '../system/platform.ts'

interface Ends {
  readonly read: number
  readonly write: number
}

interface Pipe {
  /** This process's end. */
  readonly stream: Socket
  /** The command's end. The caller closes this descriptor after spawning. */
  readonly childFd: number
}

interface StandardPipes {
  readonly stdin?: Pipe
  readonly stdout: Pipe
  readonly stderr: Pipe
}

/** Prints the PID of a subshell that holds pipes on descriptors 4, 5 and 6 until the script's input ends. */
const HOLD_PIPES_SCRIPT = `exec 3<&0
: | { exec 4<&0; : | { exec 5<&0; : | { exec 6<&0
  read -r pid rest </proc/self/stat && [ -p /proc/self/fd/6 ] && echo "$pid" && read -r rest <&3
}; }; }`

/** Rejects if the system cannot provide the pipes. Resolves to undefined if the runtime cannot use them. */
export async function openPipes(hasInput: boolean): Promise<StandardPipes | undefined> {
  // A worker thread does not notice that a socket closes its descriptor, and closes that number again on exit.
  if (!isMainThread || runtimeName() !== 'Node.js') return undefined
  const holder = spawn('/bin/sh', ['-c', HOLD_PIPES_SCRIPT], {
    cwd: '/',
    env: {},
    detached: true,
    stdio: ['pipe', 'pipe', 'ignore'],
  })
  try {
    const pid = await new Promise<number>((resolve, reject) => {
      holder.once('error', reject)
      holder.once('close', () => reject(new Error('The shell created no pipes.')))
      holder.stdout?.once('data', (line: Buffer) => resolve(Number(line.toString())))
    })
    return openHeldPipes(pid, hasInput)
  } finally {
    holder.stdin?.destroy()
  }
}

function openHeldPipes(pid: number, hasInput: boolean): StandardPipes {
  const opened: number[] = []
  const open = (held: number, flags: number): number => {
    const fd = openSync(`/proc/${pid}/fd/${held}`, flags)
    opened.push(fd)
    return fd
  }
  // The holder is a reader, so opening the write end first can never block.
  const openEnds = (held: number): Ends => ({
    write: open(held, constants.O_WRONLY),
    read: open(held, constants.O_RDONLY),
  })
  let ends: readonly [Ends | undefined, Ends, Ends]
  try {
    ends = [hasInput ? openEnds(6) : undefined, openEnds(4), openEnds(5)]
  } catch (error) {
    for (const fd of opened) closeSync(fd)
    throw error
  }
  const [stdin, stdout, stderr] = ends
  return { ...(stdin && { stdin: inputPipe(stdin) }), stdout: outputPipe(stdout), stderr: outputPipe(stderr) }
}

function inputPipe({ read, write }: Ends): Pipe {
  return { stream: new Socket({ fd: write, readable: false, writable: true }), childFd: read }
}

function outputPipe({ read, write }: Ends): Pipe {
  return { stream: new Socket({ fd: read, readable: true, writable: false }), childFd: write }
}
