/** Runs the program of the PostgreSQL tutorial with each documented TLS setting. */

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chownSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { afterAll, beforeAll, describe, type TestContext, test } from 'vitest'
import { freePort } from '../support/free-port.ts'
import { hasPostgres, PostgresServer, serverUser } from '../support/postgres-server.ts'
import { TESTED_PAGES } from './baseline.ts'
import { blocksOf } from './blocks.ts'
import { textOf } from './pages.ts'

const TUTORIALS = TESTED_PAGES.filter(({ path }) => path === 'docs/tutorials/postgresql.md')
const PAGE = textOf('docs/databases/postgresql.md')
const OWN_NAME = join(import.meta.dirname, '../support/own-name.ts')

describe.runIf(hasPostgres).concurrent.each(TUTORIALS)('the program of $page', tutorial => {
  let directory: string
  let server: PostgresServer
  const file = (name: string): string => join(directory, name)

  beforeAll(async () => {
    directory = mkdtempSync(join(tmpdir(), 'carillon-tls-'))
    writeFileSync(file('app.mts'), blocksOf(tutorial.text)[0]?.code as string)
    const certify = (name: string, ...more: string[]): unknown =>
      execFileSync(
        'openssl',
        [
          ...['req', '-x509', '-newkey', 'rsa:2048', '-nodes', '-days', '2', '-subj', `/CN=${name}`],
          ...['-keyout', file(`${name}.key`), '-out', file(`${name}.pem`), ...more],
        ],
        { stdio: 'ignore' },
      )
    certify('root')
    certify(
      'localhost',
      '-CA',
      file('root.pem'),
      '-CAkey',
      file('root.key'),
      '-addext',
      'subjectAltName=DNS:localhost',
    )
    const { uid, gid } = serverUser()
    if (uid !== undefined) for (const name of ['.', 'localhost.key']) chownSync(file(name), uid, gid)
    const settings = { ssl: 'on', ssl_cert_file: file('localhost.pem'), ssl_key_file: file('localhost.key') }
    server = await PostgresServer.start({ settings })
  })

  afterAll(async () => {
    await server.stop()
    rmSync(directory, { recursive: true })
  })

  async function started(query: string, env: object, { onTestFinished }: TestContext) {
    const url = server.database().replace('127.0.0.1', 'localhost')
    const port = await freePort()
    const child = spawn(process.execPath, ['--import', OWN_NAME, file('app.mts')], {
      env: { ...process.env, DATABASE_URL: url + query, PORT: String(port), ...env },
      stdio: ['ignore', 'ignore', 'pipe'],
    })
    onTestFinished(() => void child.kill('SIGKILL'))
    const ended = Promise.all([once(child, 'exit'), text(child.stderr)]).then(([[code], said]) => ({
      code,
      said,
    }))
    return { child, ended, port, database: new URL(url).pathname.slice(1) }
  }

  test.for([
    ['?sslmode=verify-full', { NODE_EXTRA_CA_CERTS: '/app/root.pem' }],
    ['?sslmode=verify-full&sslrootcert=/app/root.pem', {}],
    ['', { PGSSLMODE: 'no-verify' }],
    ['?sslmode=require&uselibpqcompat=true', {}],
  ] as const)(
    'uses three encrypted connections and exits silently with "%s" and %o',
    async ([query, env], context) => {
      const { expect } = context
      expect(PAGE).toContain(query.slice(1) || 'PGSSLMODE=no-verify')
      const here = (given: string): string => given.replace('/app/root.pem', file('root.pem'))
      const { child, ended, port, database } = await started(
        here(query),
        JSON.parse(here(JSON.stringify(env))),
        context,
      )
      await expect.poll(() => fetch(`http://127.0.0.1:${port}/`).then(({ status }) => status)).toBe(200)
      const sessions = `select ssl from pg_stat_ssl join pg_stat_activity using (pid) where datname = '${database}' and usename = 'test'`
      expect(server.sql(sessions)).toBe('t\nt\nt')
      child.kill('SIGTERM')
      expect(await ended).toEqual({ code: 0, said: '' })
    },
  )

  test.for([
    ['?sslmode=require', /STORE_UNREACHABLE/, /unable to verify the first certificate/],
    ['?sslmode=verify-full&sslrootcert=/no/root.pem', /INVALID/, /no such file/],
  ] as const)('explains its startup failure with "%s"', async ([query, errorCode, why], context) => {
    const { code, said } = await (await started(query, {}, context)).ended
    context.expect([code, said]).toEqual([1, context.expect.stringMatching(why)])
    context.expect(said).toMatch(errorCode)
  })
})
