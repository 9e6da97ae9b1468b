/**
 * Database servers of a check's own: each on a free port of the loopback, with its data in a temporary folder, and gone with the process.
 * They need Debian's `postgresql` and `redis-server`; where one is missing its `start` gives undefined.
 */

import { execFileSync, spawn } from 'node:child_process'
import { chownSync, existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { freePort } from '../shared/early-kit.mjs'

const DEBIAN = '/usr/lib/postgresql'
const FOLDERS = [
  ...(existsSync(DEBIAN) ? readdirSync(DEBIAN) : [])
    .sort((a, b) => Number(b) - Number(a))
    .map(version => join(DEBIAN, version, 'bin')),
  ...(process.env.PATH ?? '').split(delimiter),
  '/usr/sbin',
]
const programOf = name => FOLDERS.map(folder => join(folder, name)).find(path => existsSync(path))

/** The scratch directory may be closed to the users that servers run as. */
export function serverFolder(name) {
  const folder = mkdtempSync(join(tmpdir(), `carillon-${name}-`))
  process.once('exit', () => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }))
  return folder
}

/** PostgreSQL refuses to run as root. */
function serverUser() {
  if (process.getuid?.() !== 0) return {}
  const idOf = flag => Number(execFileSync('id', [flag, 'nobody'], { encoding: 'utf8' }))
  return { uid: idOf('-u'), gid: idOf('-g') }
}

/** Resolves once it says that it is ready. */
async function up(program, args, options, ready) {
  const child = spawn(program, args, { ...options, stdio: ['ignore', 'pipe', 'pipe'] })
  process.prependOnceListener('exit', () => child.kill('SIGKILL'))
  const said = []
  await new Promise((resolve, reject) => {
    for (const stream of [child.stdout, child.stderr])
      createInterface(stream).on('line', line => {
        said.push(line)
        if (line.includes(ready)) resolve()
      })
    child.once('exit', () => reject(new Error(`${program} did not start: ${said.slice(-3).join(' ')}`)))
  })
  return child
}

/** { url(name), sql(text, name), run(program, args, input), database() }: the last makes an empty one. */
export async function startPostgres() {
  const [initdb, postgres] = ['initdb', 'postgres'].map(programOf)
  if (initdb === undefined || postgres === undefined) return undefined
  const directory = serverFolder('postgres')
  const user = serverUser()
  if (user.uid !== undefined) chownSync(directory, user.uid, user.gid)
  const options = { ...user, cwd: '/', encoding: 'utf8', env: { ...process.env, LC_ALL: 'C' } }
  const run = (program, args, input = '') =>
    execFileSync(programOf(program), args, { ...options, input, stdio: 'pipe', maxBuffer: 2 ** 28 }).trim()
  const kind = ['--encoding=UTF8', '--locale=C', '--username=test', '--auth=trust', '--no-sync']
  run('initdb', ['--pgdata', join(directory, 'data'), ...kind])
  const port = await freePort()
  const settings = [
    '--listen_addresses=127.0.0.1',
    `--port=${port}`,
    '--unix_socket_directories=',
    '--fsync=off',
  ]
  await up(postgres, ['-D', join(directory, 'data'), ...settings], options, 'ready to accept connections')
  const url = name => `postgres://test@127.0.0.1:${port}/${name}`
  const sql = (text, name = 'postgres') =>
    run('psql', ['--no-psqlrc', '-qAt', '--set=ON_ERROR_STOP=1', '--command', text, url(name)])
  let databases = 0
  const database = () => {
    const name = `test_${++databases}`
    sql(`create database ${name}`)
    return url(name)
  }
  return { url, sql, run, database }
}

/** `folder`: with what it has to begin with. */
export async function startRedis({ folder = serverFolder('redis'), settings = {} } = {}) {
  const program = programOf('redis-server')
  if (program === undefined) return undefined
  const port = await freePort()
  const all = {
    ...{ port, bind: '127.0.0.1', dir: folder, save: '', databases: 16 },
    ...{ appendonly: 'yes', appendfsync: 'always', ...settings },
  }
  const args = Object.entries(all).flatMap(([name, value]) => [`--${name}`, String(value)])
  await up(program, args, {}, 'Ready to accept connections')
  const cli = (...given) =>
    execFileSync(programOf('redis-cli'), ['-p', String(port), ...given], { encoding: 'utf8' }).trim()
  return { url: `redis://127.0.0.1:${port}`, cli, folder }
}
