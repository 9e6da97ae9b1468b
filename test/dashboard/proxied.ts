/**
 * Uses the dashboard mounted in Express behind a reverse proxy, with the application's login and with a token. Run with
 * `node test/dashboard/proxied.ts`. Needs Chromium (`apt-get install chromium`) and an npm registry.
 */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer, type RequestListener, request, type Server } from 'node:http'
import { createRequire } from 'node:module'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buildPage } from '../../scripts/dashboard.ts'
import { createNode } from '../../src/index.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import { checkCount, click, holds, signIn, typeKeys } from '../support/dashboard-helpers.ts'
import '../support/bundled-threads.ts'

const TOKEN = 'a-token-that-only-this-test-knows'
/** The proxy removes this prefix and replaces the Host header, as nginx does by default. */
const PREFIX = '/ops'

interface Express {
  (): RequestListener & { use(...handlers: unknown[]): void }
  json(): unknown
}

if (chromiumPath === undefined) throw new Error('Chromium is not there: install it')
await buildPage()
const express = installExpress()
const node = await createNode({ store: 'memory', log: false, handlers: { report: () => 'ok' } })
const app = express()
app.use(express.json())
app.use('/login', node.dashboard({ authorize: () => 'admin' }))
app.use('/token', node.dashboard({ token: TOKEN }))
const application = await listen(app)
const proxy = await listen((incoming, outgoing) => {
  const { method, url = '', headers } = incoming
  const target = originOf(application) + url.slice(PREFIX.length)
  const forwarded = request(
    target,
    { method, headers: { ...headers, host: new URL(target).host } },
    response => {
      outgoing.writeHead(response.statusCode ?? 502, response.headers).flushHeaders()
      response.pipe(outgoing)
    },
  )
  forwarded.on('error', () => outgoing.destroy())
  outgoing.on('close', () => forwarded.destroy())
  incoming.pipe(forwarded)
})
const page = await Chromium.open(chromiumPath)
try {
  page.origins.push(originOf(proxy) + PREFIX)
  for (const id of ['login', 'token']) {
    await node.schedule({ id, name: 'report', cron: '0 9 1 1 *', tenant: 'acme' })
    const before = await node.task(id)
    await page.show(`${originOf(proxy)}${PREFIX}/${id}#/schedule/${id}`)
    if (id === 'token') await signIn(page, TOKEN)
    await typeKeys(page, '#of-payload', '{"to":"ann"}')
    await click(page, 'form', 'Save')
    await holds(page, `text('.said') === 'Task saved'`)
    assert.deepEqual(
      { ...(await node.task(id)), version: before?.version },
      { ...before, payload: { to: 'ann' } },
    )
    await click(page, '.top', 'Run now')
    await holds(page, `text('.why').includes('completed') && text('.live').includes('connected to')`)
  }
  assert.deepEqual(page.complaints, [])
} catch (error) {
  console.error(`FAILED: ${error instanceof Error ? error.stack : String(error)}`)
  process.exitCode = 1
} finally {
  await page.close()
  for (const server of [proxy, application]) server.close().closeAllConnections()
  await node.close({ graceMs: 0 })
}
console.log(`${checkCount()} looks at the dashboard behind a proxy`)

/** Installs the version that the Express example uses. */
function installExpress(): Express {
  const example = new URL('../../examples/frameworks/express/package.json', import.meta.url)
  const { dependencies } = JSON.parse(readFileSync(example, 'utf8'))
  const folder = mkdtempSync(join(tmpdir(), 'carillon-express-'))
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }))
  execFileSync('npm', [
    'install',
    '--prefix',
    folder,
    '--ignore-scripts',
    '--no-audit',
    `express@${dependencies.express}`,
  ])
  return createRequire(join(folder, 'package.json'))('express')
}

async function listen(listener: RequestListener): Promise<Server> {
  const server = createServer(listener).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return server
}

function originOf(server: Server): string {
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}
