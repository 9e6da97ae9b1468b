/** A temporary PostgreSQL server on loopback, which stops when this process exits. */

import { execFileSync } from 'node:child_process'
import { chownSync, existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { freeAddress } from './kit.mjs'

const DEBIAN = '/usr/lib/postgresql'

export async function startPostgres() {
  const versions = existsSync(DEBIAN) ? readdirSync(DEBIAN).sort((a, b) => b - a) : []
  const bin = [
    ...versions.map(version => join(DEBIAN, version, 'bin')),
    ...process.env.PATH.split(delimiter),
  ].find(folder => existsSync(join(folder, 'initdb')))
  if (bin === undefined) throw new Error('PostgreSQL is not installed: initdb was not found')

  // PostgreSQL refuses to run as root, and its user may have no access to the scratch directory.
  const directory = mkdtempSync(join(tmpdir(), 'released-postgres-'))
  const idOf = flag => Number(execFileSync('id', [flag, 'nobody'], { encoding: 'utf8' }))
  const user = process.getuid() === 0 ? { uid: idOf('-u'), gid: idOf('-g') } : {}
  if (user.uid !== undefined) chownSync(directory, user.uid, user.gid)
  const options = { ...user, cwd: directory, env: { LC_ALL: 'C' }, encoding: 'utf8', maxBuffer: 2 ** 29 }
  const run = (program, args, input) => execFileSync(join(bin, program), args, { ...options, input })
  process.on('exit', () => {
    if (existsSync(join(directory, 'data/postmaster.pid')))
      run('pg_ctl', ['stop', '-D', 'data', '-m', 'immediate'])
    rmSync(directory, { recursive: true, force: true })
  })
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1))

  const address = await freeAddress()
  const [host, port] = address.split(':')
  run('initdb', ['-D', 'data', '-U', 'test', '-A', 'trust', '-E', 'UTF8', '--no-sync'])
  run('pg_ctl', ['start', '-D', 'data', '-l', 'log', '-o', `-h ${host} -p ${port} -k ''`])
  const urlOf = name => `postgres://test@${address}/${name}`
  const sql = (url, text) => run('psql', ['-XqAt', '-v', 'ON_ERROR_STOP=1', url], text)
  return {
    /** Creates a database, optionally from a dump, and returns its URL. */
    create(name, dump) {
      sql(urlOf('postgres'), `create database ${name}`)
      // Leases use the server's clock, which may be earlier than the date of the dump.
      if (dump !== undefined)
        sql(urlOf(name), `${dump}\nupdate carillon.places set held_until = now() where held_until > now()`)
      return urlOf(name)
    },
    /** Omits the comments and the `\restrict` lines, which older versions of psql reject. */
    dump: url => run('pg_dump', ['--no-owner', url]).replace(/^(--|\\(un)?restrict ).*\n/gm, ''),
  }
}
