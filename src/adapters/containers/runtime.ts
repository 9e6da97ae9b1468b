/** Describes a handler's container and builds the docker, podman or runc commands that run it. */

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

export const RUNTIMES = ['docker', 'podman', 'runc'] as const
/** The command-line tool that runs containers. */
export type RuntimeName = (typeof RUNTIMES)[number]

export interface ContainerSpec {
  readonly runtime: RuntimeName
  /** An image name for docker and podman, or the path of a root file system for runc. */
  readonly image: string
  /** Defaults to the image's command. */
  readonly command: readonly string[] | undefined
  readonly memoryMb: number | undefined
  readonly cpus: number | undefined
  /** A network name, `true` for the default network, or `false` for no network. */
  readonly network: boolean | string
  readonly env: Readonly<Record<string, string>>
  /** Extra command-line flags for docker and podman. */
  readonly flags: readonly string[]
}

interface ContainerCommands {
  /** Arguments that start the container. The runtime exits with the container's exit code. */
  readonly run: readonly string[]
  /** Environment variables for the `run` command. */
  readonly env: Readonly<Record<string, string>>
  readonly terminate: readonly string[]
  /** Arguments that kill and remove the container immediately. */
  readonly remove: readonly string[]
  /** A temporary folder to delete after the run, or an empty string if none was created. */
  readonly folder: string
}

/** Docker cannot read an env file with longer lines. */
const ENV_FILE_LINE_BYTES_MAX = 60 * 1024

/**
 * Builds the runtime commands for one run. `env` is added to the handler's environment. `folder` is a temporary path,
 * which is created if needed.
 */
export function buildContainerCommands(
  spec: ContainerSpec,
  name: string,
  env: Readonly<Record<string, string>>,
  folder: string,
): ContainerCommands {
  if (spec.runtime === 'runc') return runcCommands(spec, name, { ...spec.env, ...env }, folder)
  const { image, command = [], memoryMb, cpus, network, flags } = spec
  const limits = [
    // Without --memory-swap, the container could use the same amount again in swap.
    ...(memoryMb === undefined ? [] : [`--memory=${memoryMb}m`, `--memory-swap=${memoryMb}m`]),
    ...(cpus === undefined ? [] : [`--cpus=${cpus}`]),
    ...(network === true ? [] : [`--network=${network === false ? 'none' : network}`]),
  ]
  // Pass the handler's variables in a file. A command line is visible to all users, and the runtime's own environment
  // affects its PATH, daemon host and registry credentials. Only values that do not fit on one line use that
  // environment.
  const lines = Object.entries(spec.env).filter(([, value]) => fitsEnvFileLine(value))
  const own = {
    ...Object.fromEntries(Object.entries(spec.env).filter(([, value]) => !fitsEnvFileLine(value))),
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

function fitsEnvFileLine(value: string): boolean {
  return !/[\r\n]/.test(value) && Buffer.byteLength(value) <= ENV_FILE_LINE_BYTES_MAX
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
/** The period of the CPU quota, in microseconds. */
const CPU_PERIOD_US = 100_000
const CAPABILITIES = ['CAP_AUDIT_WRITE', 'CAP_KILL', 'CAP_NET_BIND_SERVICE']
const PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
const TMPFS_OPTIONS = ['nosuid', 'nodev', 'mode=1777']

/** Builds runc's config.json (OCI runtime specification 1.0) from the `runc spec` defaults and the handler's limits. */
function bundleConfig(
  { image, command = ['sh'], memoryMb, cpus, network }: ContainerSpec,
  hostname: string,
  env: Readonly<Record<string, string>>,
): object {
  // runc does not set up networks, so a container with network access shares the host's network.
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
      { destination: '/dev/shm', type: 'tmpfs', source: 'shm', options: TMPFS_OPTIONS },
      { destination: '/tmp', type: 'tmpfs', source: 'tmp', options: TMPFS_OPTIONS },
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
