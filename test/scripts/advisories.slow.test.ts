/** Runs the advisory check with npm against a mock registry. */

import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { gunzipSync } from 'node:zlib'
import { expect, onTestFinished, test } from 'vitest'
import { ROOT, run } from '../pack/project.ts'

const COMPONENTS = [
  { name: '@scope/safe', version: '1.0.0' },
  { name: 'twice', version: '1.0.0' },
  { name: 'twice', version: '2.0.0' },
]
const ADVISORY = {
  id: 1,
  title: 'Prototype pollution',
  severity: 'low',
  url: 'https://example.com/1',
  vulnerable_versions: '<2.0.0',
}

/** Without a `body`, the registry closes each connection unanswered. */
async function check(status: number, body?: string, env: NodeJS.ProcessEnv = {}) {
  const folder = await mkdtemp(join(tmpdir(), 'carillon-advisories-test-'))
  const queries: unknown[] = []
  const server = createServer(async (request, response) => {
    if (body === undefined) return void request.socket.destroy()
    if (!request.url?.endsWith('/advisories/bulk')) return void response.writeHead(404).end('{}')
    queries.push(JSON.parse(gunzipSync(await buffer(request)).toString()))
    response.writeHead(status).end(body)
  }).listen(0, '127.0.0.1')
  onTestFinished(async () => {
    server.close()
    await rm(folder, { recursive: true })
  })
  await once(server, 'listening')
  const sbom = join(folder, 'sbom.json')
  await writeFile(sbom, JSON.stringify({ components: COMPONENTS }))
  const ended = await run(process.execPath, ['scripts/advisories.ts', sbom], {
    cwd: ROOT,
    env: {
      npm_config_registry: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
      npm_config_noproxy: '127.0.0.1',
      npm_config_cache: join(folder, 'cache'),
      npm_config_fetch_retries: '0',
      npm_config_update_notifier: 'false',
      ...env,
    },
  })
  return { ...ended, queries }
}

test('asks about every bundled version, and passes if none has an advisory', async () => {
  expect(await check(200, '{}')).toMatchObject({
    code: 0,
    stdout: 'Checked 3 bundled packages. Advisories: 0.\n',
    queries: [{ '@scope/safe': ['1.0.0'], twice: ['1.0.0', '2.0.0'] }],
  })
})

test('fails on an advisory, even if npm is configured not to audit', async () => {
  const env = { npm_config_offline: 'true', npm_config_audit: 'false', npm_config_audit_level: 'critical' }
  const { code, stdout } = await check(200, JSON.stringify({ twice: [ADVISORY] }), env)
  expect(stdout).toContain('twice <2.0.0 (low): Prototype pollution https://example.com/1')
  expect(code).toBe(1)
})

test.each([
  ['cannot be reached', 200, undefined],
  ['does not exist', 404, '{}'],
  ['is replaced by a login page', 200, '<html>'],
])('fails if the advisory service %s', async (_, status, body) => {
  const { code, stdout, stderr } = await check(status, body)
  expect(stderr).toContain("not checked. npm got no report from the registry's advisory service.")
  expect({ code, stdout }).toEqual({ code: 2, stdout: '' })
})
