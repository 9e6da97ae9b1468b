/**
 * Runs PgBouncer in front of a test server. In the default transaction mode, each statement may use a different
 * pooled connection.
 */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { freePort } from './free-port.ts'
import { serverUser } from './postgres-server.ts'

const command = [...(process.env.PATH ?? '').split(delimiter), '/usr/sbin']
  .map(folder => join(folder, 'pgbouncer'))
  .find(path => existsSync(path))

/** Whether the PgBouncer tests run. */
export const hasPgBouncer = command !== undefined || process.env.CI === 'true'

export interface PgBouncer {
  readonly port: number
  stop(): Promise<void>
}

export async function startPgBouncer(
  serverPort: number,
  { mode = 'transaction', size = 2 } = {},
): Promise<PgBouncer> {
  if (command === undefined) throw new Error('PgBouncer is not installed: apt-get install pgbouncer')
  const directory = mkdtempSync(join(tmpdir(), 'carillon-pgbouncer-'))
  // PgBouncer reads its files as another user.
  chmodSync(directory, 0o755)
  const port = await freePort()
  const users = join(directory, 'users')
  const config = join(directory, 'config')
  writeFileSync(users, '"test" ""\n')
  writeFileSync(
    config,
    `[databases]
* = host=127.0.0.1 port=${serverPort}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = ${port}
unix_socket_dir =
auth_type = trust
auth_file = ${users}
pool_mode = ${mode}
default_pool_size = ${size}
`,
  )
  const user = serverUser()
  const child = spawn(command, [config], { ...user, stdio: ['ignore', 'ignore', 'pipe'] })
  const end = (): void => void child.kill('SIGKILL')
  process.once('exit', end)
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const said: string[] = []
  createInterface(child.stderr).on('line', line => {
    said.push(line)
    if (line.includes('process up')) resolve()
  })
  child.once('exit', () => reject(new Error(`PgBouncer did not start:\n${said.join('\n')}`)))
  await promise
  return {
    port,
    stop: async () => {
      const exited = once(child, 'exit')
      end()
      await exited
      process.off('exit', end)
      rmSync(directory, { recursive: true })
    },
  }
}
