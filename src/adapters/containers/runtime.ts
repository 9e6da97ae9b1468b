/**
 * The containers of a handler: what they are made of and may use, and the commands by which docker, podman and runc run
 * one.
 */

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

export const RUNTIMES = ['docker', 'podman', 'runc'] as const
/** The command-line tool that runs containers. */
export type RuntimeName = (typeof RUNTIMES)[number]

export interface ContainerSpec {
  readonly runtime: RuntimeName
  /** Of docker and podman an image, of runc the folder of a root file system. */
  readonly image: string
  /** Undefined: what the image says. */
  readonly command: readonly string[] | undefined
  readonly memoryMb: number | undefined
  readonly cpus: number | undefined
  /** False: none. */
  readonly network: boolean | string
  readonly env: Readonly<Record<string, string>>
  /** For docker and podman. */
  readonly flags: readonly string[]
}

interface ContainerCommands {
  /** Starts it, and ends with its exit code. */
  readonly run: readonly string[]
  /** The environment of that command. */
  readonly env: Readonly<Record<string, string>>
  readonly terminate: readonly string[]
  /** Ends it at once, with all that is left of it. */
  readonly remove: readonly string[]
  /** Made for that command, and to be removed after it; '': none. */
  readonly folder: string
}

/** Of a longer line docker reads nothing. */
const LINE_BYTES_MAX = 60 * 1024

/** `env`: of this run, beside that of the handler. `folder`: a name in a folder for temporary files. */
export function commandsOf(
  spec: ContainerSpec,
  name: string,
  env: Readonly<Record<string, string>>,
  folder: string,
): ContainerCommands {
  if (spec.runtime === 'runc') return runcCommands(spec, name, { ...spec.env, ...env }, folder)
  const { image, command = [], memoryMb, cpus, network, flags } = spec
  const limits = [
    // As much with swap: otherwise it gets that much again.
    ...(memoryMb === undefined ? [] : [`--memory=${memoryMb}m`, `--memory-swap=${memoryMb}m`]),
    ...(cpus === undefined ? [] : [`--cpus=${cpus}`]),
    ...(network === true ? [] : [`--network=${network === false ? 'none' : network}`]),
  ]
  // Everybody on the machine can read a command line. What the command has in its own environment is also for itself: its PATH, the host that
  // it calls, and keys for registries. So the handler's variables come by a file, but for those that a line can't hold.
  const lines = Object.entries(spec.env).filter(([, value]) => isLine(value))
  const own = {
    ...Object.fromEntries(Object.entries(spec.env).filter(([, value]) => !isLine(value))),
    ...env,
  }
  const names = Object.keys(own).map(key => `--env=${key}`)
  const file = join(folder, 'env')
  if (lines.length > 0) {
    mkdirSync(folder, { mode: 0o700 })
    writeFileSync(file, lines.map(([key, value]) => `${key}=${value}\n`).join(''), { mode: 0o600 })
    names.unshift(`--env-file=${file}`)
  }
  return {
    run: ['run', '--rm', '--interactive', `--name=${name}`, ...limits, ...names, ...flags, image, ...command],
    env: own,
    terminate: ['kill', '--signal=TERM', name],
    remove: ['rm', '--force', name],
    folder: lines.length > 0 ? folder : '',
  }
}

function isLine(value: string): boolean {
  return !/[\r\n]/.test(value) && Buffer.byteLength(value) <= LINE_BYTES_MAX
}

function runcCommands(
  spec: ContainerSpec,
  name: string,
  env: Readonly<Record<string, string>>,
  folder: string,
): ContainerCommands {
  mkdirSync(folder, { mode: 0o700 })
  writeFileSync(join(folder, 'config.json'), JSON.stringify(bundleConfig(spec, name, env)), { mode: 0o600 })
  return {
    run: ['run', '--bundle', folder, name],
    env: {},
    terminate: ['kill', name, 'TERM'],
    remove: ['delete', '--force', name],
    folder,
  }
}

const MIB = 1024 * 1024
/** The time over which CPU is shared out, microseconds. */
const CPU_PERIOD_US = 100_000
const CAPABILITIES = ['CAP_AUDIT_WRITE', 'CAP_KILL', 'CAP_NET_BIND_SERVICE']
const PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
const TEMPORARY = ['nosuid', 'nodev', 'mode=1777']

/**
 * The configuration of a container for runc (OCI runtime specification 1.0): that of `runc spec`, within the limits of the
 * handler.
 */
function bundleConfig(
  { image, command = ['sh'], memoryMb, cpus, network }: ContainerSpec,
  hostname: string,
  env: Readonly<Record<string, string>>,
): object {
  // With a network it is that of this machine, as runc makes none.
  const namespaces = ['pid', 'ipc', 'uts', 'mount', ...(network === false ? ['network'] : [])]
  return {
    ociVersion: '1.0.2',
    process: {
      terminal: false,
      user: { uid: 0, gid: 0 },
      args: command,
      env: Object.entries({ PATH, ...env }).map(([key, value]) => `${key}=${value}`),
      cwd: '/',
      capabilities: { bounding: CAPABILITIES, effective: CAPABILITIES, permitted: CAPABILITIES },
      noNewPrivileges: true,
    },
    root: { path: image, readonly: true },
    hostname,
    mounts: [
      { destination: '/proc', type: 'proc', source: 'proc' },
      { destination: '/dev', type: 'tmpfs', source: 'tmpfs', options: ['nosuid', 'mode=755', 'size=65536k'] },
      { destination: '/dev/shm', type: 'tmpfs', source: 'shm', options: TEMPORARY },
      { destination: '/tmp', type: 'tmpfs', source: 'tmp', options: TEMPORARY },
      ...(network === false
        ? [
            {
              destination: '/sys',
              type: 'sysfs',
              source: 'sysfs',
              options: ['nosuid', 'noexec', 'nodev', 'ro'],
            },
          ]
        : []),
    ],
    linux: {
      namespaces: namespaces.map(type => ({ type })),
      resources: {
        devices: [{ allow: false, access: 'rwm' }],
        ...(memoryMb === undefined ? {} : { memory: { limit: memoryMb * MIB } }),
        ...(cpus === undefined
          ? {}
          : { cpu: { period: CPU_PERIOD_US, quota: Math.round(cpus * CPU_PERIOD_US) } }),
      },
      maskedPaths: ['/proc/acpi', '/proc/kcore', '/proc/keys', '/proc/timer_list', '/sys/firmware'],
      readonlyPaths: ['/proc/bus', '/proc/fs', '/proc/irq', '/proc/sys', '/proc/sysrq-trigger'],
    },
  }
}
