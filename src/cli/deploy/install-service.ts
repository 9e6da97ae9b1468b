/**
 * `carillon install-service`: writes a systemd unit that runs `carillon up` with the given flags, the current directory
 * and the current Node.js binary. The command does not start the service. Unit files are world-readable, so secrets
 * belong in a separate environment file.
 */

import { existsSync, realpathSync, statSync } from 'node:fs'
import { readFile, stat, writeFile } from 'node:fs/promises'
import { dirname, extname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { DEFAULT_GRACE_MS } from '../../api/contracts/constants.ts'
import { TOKEN_PREFIX } from '../../api/options/mesh-options.ts'
import { redact } from '../../lib/redact.ts'
import { CliError, EXIT, usageError } from '../arguments.ts'
import { type CommandContext, unreadableFileError } from '../context.ts'
import type { Flag, Flags } from '../flags.ts'
import { checkUpFlags } from '../up/up-settings.ts'

const UNIT_DIRECTORY = '/etc/systemd/system'
const INSTALLER_FLAGS: readonly Flag[] = ['--name', '--user', '--writable', '--to', '--print', '--force']
const KEYS_CREDENTIAL = 'encryption-keys'
/** Extra shutdown time after the grace period. Shell commands get 5 s to exit, and replication gets another 5 s. */
const SHUTDOWN_MARGIN_S = 20

/**
 * The systemd sandboxing settings of the unit. MemoryDenyWriteExecute is omitted because it breaks V8's JIT compiler.
 * AF_NETLINK is needed to list the machine's addresses.
 */
const HARDENING = `UMask=0077
NoNewPrivileges=yes
CapabilityBoundingSet=
ProtectSystem=strict
ProtectHome=read-only
PrivateTmp=yes
PrivateDevices=yes
ProtectClock=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
ProtectControlGroups=yes
ProtectProc=invisible
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM`

export async function installService(context: CommandContext): Promise<number> {
  const { flags } = context
  if (process.platform !== 'linux' && !flags.has('--print'))
    throw usageError(
      "Cannot install a systemd service, because systemd runs only on Linux. Run `carillon up` under this system's service manager, or pass --print to see the unit.",
    )
  const name = flags.text('--name') ?? 'carillon'
  if (!/^[a-z_][\w-]{0,30}$/i.test(name))
    throw usageError(
      `--name is '${name}'. Expected up to 31 letters, digits, underscores or hyphens, starting with a letter.`,
    )
  const user = flags.text('--user')
  if (user !== undefined && !/^\w[\w.-]*$/.test(user))
    throw usageError(`--user is '${user}'. Expected the name of a user account.`)
  // Validate the flags now, because invalid flags would make the service fail on every start.
  checkUpFlags(flags, INSTALLER_FLAGS)
  if (flags.list('--join')?.some(each => each.trim().startsWith(TOKEN_PREFIX)))
    throw usageError(
      `Cannot put a join token in a unit file: the token is for a single start, and unit files are world-readable. Pass a node's address to --join, and set CARILLON_SECRET in ${envFilePath(name)}.`,
    )
  const exposed = upArguments(flags).find(word => redact(word) !== word)
  if (exposed !== undefined)
    throw usageError(
      `${exposed.split('=')[0]} contains a password or a token, and unit files are world-readable. Move the secret to an upper-case environment variable in ${envFilePath(name)}.`,
    )
  const files = await requiredFilesOf(flags)
  const program = [process.execPath, mainFile()]
  const unit = renderUnit(flags, name, program)

  const closed = user === undefined ? [process.cwd(), ...program, ...files].find(isPrivatePath) : undefined
  if (closed !== undefined)
    context.warn(
      `carillon: The service runs as its own user, who cannot read ${closed}. Pass --user, or move the files to a world-readable directory such as /opt if they contain no secrets.`,
    )
  const hidden = [process.cwd(), ...files].find(path => /^(?:\/var)?\/tmp(?:\/|$)/.test(resolve(path)))
  if (hidden !== undefined)
    context.warn(
      `carillon: The service has a private /tmp and cannot see ${hidden}. Move the files to a directory such as /opt.`,
    )
  for (const path of flags.list('--writable') ?? [])
    if (!existsSync(path))
      context.warn(`carillon: --writable ${path} does not exist. Create it before you start the service.`)
  if (flags.has('--print')) {
    await context.print(unit.trimEnd())
    return EXIT.done
  }
  const path = join(flags.text('--to') ?? UNIT_DIRECTORY, `${name}.service`)
  await write(path, unit, flags.has('--force'))
  const status = flags.has('--worker') ? '' : `\n  carillon status --data /var/lib/${name}`
  await context.print(`Wrote ${path}. Put any environment variables and secrets in ${envFilePath(name)} (mode 0600). Then run:

  systemctl daemon-reload
  systemctl enable --now ${name}
  journalctl --follow --unit ${name}${status}`)
  return EXIT.done
}

function renderUnit(flags: Flags, name: string, program: readonly string[]): string {
  const user = flags.text('--user')
  const command = [...program, 'up', ...upArguments(flags)].map(word =>
    quoteUnitWord(word).replaceAll('$', '$$$$'),
  )
  // systemd passes the keys to the service as a credential, so only root needs access to the file.
  const keys = flags.text('--encryption-keys')
  if (keys !== undefined) command.push(`--encryption-keys=\${CREDENTIALS_DIRECTORY}/${KEYS_CREDENTIAL}`)
  const stopS = Math.ceil((flags.duration('--grace') ?? DEFAULT_GRACE_MS) / 1000) + SHUTDOWN_MARGIN_S
  const service = [
    'Type=notify',
    'NotifyAccess=all',
    `WorkingDirectory=${escapeUnitValue(process.cwd())}`,
    `ExecStart=${command.join(' ')}`,
    // Offer reloading only with a crontab. Without one, SIGHUP stops the node.
    ...(flags.has('--crontab') ? ["ExecReload=/bin/sh -c 'kill -HUP $MAINPID'"] : []),
    `StateDirectory=${name}`,
    'StateDirectoryMode=0700',
    `Environment=CARILLON_DATA=%S/${name}`,
    `EnvironmentFile=-${envFilePath(name)}`,
    ...(keys === undefined ? [] : [`LoadCredential=${KEYS_CREDENTIAL}:${escapeUnitValue(resolve(keys))}`]),
    '# A mesh node reports ready only after it has connected to the other nodes.',
    'TimeoutStartSec=5min',
    '# Send SIGTERM only to the node, so that runs in flight have time to finish.',
    'KillMode=mixed',
    '# A job that runs out of memory must not stop the node.',
    'OOMPolicy=continue',
    `TimeoutStopSec=${stopS}`,
    '# A drained node exits with 0 and must not be restarted.',
    'Restart=on-failure',
    'RestartSec=2',
    'LimitNOFILE=65536',
    '',
    user === undefined ? 'DynamicUser=yes' : `User=${user}`,
    ...(flags.list('--writable') ?? []).map(path => `ReadWritePaths=${quoteUnitWord(resolve(path))}`),
    HARDENING,
  ]
  return `# Written by \`carillon install-service\`. Use \`systemctl edit ${name}\` for changes that survive a reinstall.
[Unit]
Description=Carillon (${name})
Wants=network-online.target
After=network-online.target time-sync.target
StartLimitIntervalSec=0

[Service]
${service.join('\n')}

[Install]
WantedBy=multi-user.target
`
}

/** Returns the arguments for `carillon up`. The `--flag=value` form also works for values that start with a dash. */
function upArguments({ given }: Flags): string[] {
  return [...given]
    .filter(([flag]) => !INSTALLER_FLAGS.includes(flag) && flag !== '--encryption-keys')
    .flatMap(([flag, value]) => [value ?? []].flat().map(each => (each === true ? flag : `${flag}=${each}`)))
}

/** Returns the files that the node reads at startup. Rejects if a file is missing. */
async function requiredFilesOf(flags: Flags): Promise<string[]> {
  const files: string[] = []
  for (const flag of ['--handlers', '--crontab', '--http-cert', '--http-key', '--encryption-keys'] as const)
    for (const path of [flags.value(flag) ?? []].flat().map(String)) {
      await stat(path).catch(error => Promise.reject(unreadableFileError(error, path, `the ${flag} file`)))
      if (flag !== '--encryption-keys') files.push(path)
    }
  return files
}

async function write(path: string, unit: string, mayReplace: boolean): Promise<void> {
  try {
    await writeFile(path, unit, { flag: mayReplace ? 'w' : 'wx', mode: 0o644 })
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    if (code !== 'EEXIST')
      throw new CliError(
        EXIT.failed,
        'INVALID',
        `Cannot write the unit file (${message}). Run the command as root on a machine with systemd, or pass --print to show the unit.`,
      )
    if ((await readFile(path, 'utf8').catch(() => undefined)) !== unit)
      throw new CliError(
        EXIT.failed,
        'CONFLICT',
        `${path} already exists with different content. Pass --force to replace it, or --name to create a separate service.`,
      )
  }
}

function envFilePath(name: string): string {
  return `/etc/carillon/${name}.env`
}

function mainFile(): string {
  return fileURLToPath(new URL(`../main${extname(import.meta.url)}`, import.meta.url))
}

/** Returns true if an unprivileged user cannot read the path. */
function isPrivatePath(path: string): boolean {
  const real = realpathSync(path)
  for (let folder = real; folder !== dirname(folder); folder = dirname(folder))
    if ((statSync(dirname(folder)).mode & 0o001) === 0) return true
  return (statSync(real).mode & 0o004) === 0
}

/** Escapes a value for a unit file, where `%` starts a specifier and a newline starts another setting. */
function escapeUnitValue(text: string): string {
  if (/\p{Cc}/u.test(text))
    throw usageError(
      `${JSON.stringify(text)} contains a control character, which a unit file cannot hold. Remove the character.`,
    )
  return text.replaceAll('%', '%%')
}

function quoteUnitWord(word: string): string {
  return /^[\w@+=:,./-]+$/.test(word) ? word : `"${escapeUnitValue(word).replace(/["\\]/g, '\\$&')}"`
}
