/**
 * Virtual machines on a LAN: each process has its own network namespace, and a bridge between them can drop frames in
 * either direction. Everything lives in the user, net and PID namespaces of one process. Root is therefore not
 * required, and the kernel cleans up however that process ends.
 *
 * The bridge drops frames silently with nftables. Requires Linux with unshare (util-linux), ip (iproute2) and nft
 * (nftables).
 */

import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

export type Family = 'IPv4' | 'IPv6'

/** The percentage of frames to drop from one machine to another. */
export interface Loss {
  readonly from: number
  readonly to: number
  readonly percent: number
}

const INSIDE = 'CARILLON_TEST_NAMESPACES'
const TOOLS = ['unshare', 'ip', 'nft'] as const
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
const PORT = 7400
/** A shell script that waits to be attached to the switch and then executes the program. */
const WAITING =
  'echo apart; read -r address; ip link set lo up && ip address add $address dev eth0 && ip link set eth0 up && exec "$@"'

/**
 * Reruns the current program in new namespaces with a temporary folder, and resolves with its exit code. Throws if the
 * machine does not support this.
 */
export async function againInNamespaces(args: readonly string[]): Promise<number> {
  for (const tool of TOOLS)
    if (spawnSync(tool, ['-V'], { stdio: 'ignore' }).error !== undefined)
      throw new Error(`${tool} is not installed: install util-linux, iproute2 and nftables`)
  const flags = [...userNamespace(), '--net', '--pid', '--fork', '--kill-child']
  const scratch = mkdtempSync(join(tmpdir(), 'carillon-namespaces-'))
  const child = spawn('unshare', [...flags, '--', process.execPath, process.argv[1] as string, ...args], {
    // The child exits when its stdin closes, so it cannot outlive this process.
    stdio: ['pipe', 'inherit', 'inherit'],
    env: { ...process.env, [INSIDE]: scratch },
  })
  const end = (): void => void child.kill('SIGKILL')
  for (const signal of SIGNALS) process.on(signal, end)
  try {
    const [code] = (await once(child, 'exit')) as [number | null]
    return code ?? 130
  } finally {
    for (const signal of SIGNALS) process.off(signal, end)
    rmSync(scratch, { recursive: true, force: true, maxRetries: 10, retryDelay: 200 })
  }
}

/** Returns the temporary folder, or undefined if this process is not inside the test namespaces. */
export function ownNamespaces(): string | undefined {
  const scratch = process.env[INSIDE]
  if (scratch !== undefined) process.stdin.once('end', () => process.exit(130)).resume()
  return scratch
}

/** Returns the unshare flags for a user namespace. Root can do without one if they are disabled. */
function userNamespace(): string[] {
  const flags = ['--user', '--map-root-user']
  const tried = spawnSync('unshare', [...flags, '--net', 'true'], { encoding: 'utf8' })
  if (tried.status === 0) return flags
  if (process.getuid?.() === 0) return []
  throw new Error(`this needs root, or a kernel that lets users have namespaces: ${tried.stderr.trim()}`)
}

/** A bridge that connects numbered machines. */
export class Switch {
  readonly #family: Family
  readonly #placed = new Set<number>()

  constructor(family: Family) {
    this.#family = family
    ip('link', 'add', 'switch', 'type', 'bridge', 'stp_state', '0', 'mcast_snooping', '0')
    ip('link', 'set', 'switch', 'up')
    this.lose([])
  }

  /** Returns the listen address of a machine. */
  address(machine: number): string {
    return this.#family === 'IPv4' ? `${this.#ip(machine)}:${PORT}` : `[${this.#ip(machine)}]:${PORT}`
  }

  /**
   * Starts a Node.js program with an IPC channel on a machine, whose previous program must have exited. The program can
   * use stdout. `placed` resolves once the machine is attached to the switch.
   */
  start(
    machine: number,
    script: string,
    args: readonly string[],
  ): { readonly child: ChildProcess; readonly placed: Promise<void> } {
    const command = ['--net', '--', 'sh', '-c', WAITING, 'sh', process.execPath, script, ...args]
    const child = spawn('unshare', command, { stdio: ['pipe', 'pipe', 'inherit', 'ipc'] })
    return { child, placed: this.#place(machine, child) }
  }

  async #place(machine: number, child: ChildProcess): Promise<void> {
    await once(child.stdout as NodeJS.ReadableStream, 'data')
    const port = `port${machine}`
    // The kernel removes a network namespace only some time after its process exits.
    if (this.#placed.has(machine)) spawnSync('ip', ['link', 'delete', port])
    this.#placed.add(machine)
    ip('link', 'add', port, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', `${child.pid}`)
    ip('link', 'set', port, 'master', 'switch', 'up')
    // Addresses are unique, so skip IPv6 duplicate address detection, which takes up to 2 s.
    const address = this.#family === 'IPv4' ? `${this.#ip(machine)}/24` : `${this.#ip(machine)}/64 nodad`
    child.stdin?.write(`${address}\n`)
  }

  /** Replaces the loss rules. Returns the number of frames that the previous rules dropped. */
  lose(losses: readonly Loss[]): number {
    const lost = this.#lost()
    const rules = losses.map(({ from, to, percent }) => {
      const chance = percent < 100 ? `numgen random mod 100 < ${percent} ` : ''
      return `    iifname "port${from}" oifname "port${to}" ${chance}counter drop\n`
    })
    const table = `table bridge losses {
  chain forward {
    type filter hook forward priority 0; policy accept;
${rules.join('')}  }
}
`
    // Declare the table first so that the delete cannot fail. All three statements form one transaction.
    run('nft', ['-f', '-'], `table bridge losses\ndelete table bridge losses\n${table}`)
    return lost
  }

  #lost(): number {
    let frames = 0
    for (const [, count] of run('nft', ['list', 'ruleset']).matchAll(/counter packets (\d+)/g))
      frames += Number(count)
    return frames
  }

  #ip(machine: number): string {
    return this.#family === 'IPv4' ? `10.77.0.${machine + 1}` : `fd77::${machine + 1}`
  }
}

function ip(...args: readonly string[]): void {
  run('ip', args)
}

function run(command: string, args: readonly string[], input = ''): string {
  const { status, stdout, stderr, error } = spawnSync(command, args, { input, encoding: 'utf8' })
  if (status !== 0)
    throw new Error(`${command} ${args.join(' ')}: ${error?.message ?? stderr.trim()}`, { cause: error })
  return stdout
}
