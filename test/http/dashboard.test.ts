import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { gunzipSync, gzipSync } from 'node:zlib'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { buildPage } from '../../scripts/dashboard.ts'
import { dashboardResponse } from '../../src/http/dashboard.ts'
import { renderedText } from '../dashboard/minimal-browser.ts'
import { ApiFixture } from './api-fixture.ts'

const PACKED_BYTES_MAX = 170 * 1024

let folder: string
let file: URL

beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), 'carillon-page-'))
  file = pathToFileURL(await buildPage(join(folder, 'index.html')))
})

afterAll(() => rmSync(folder, { recursive: true, force: true }))

test('the dashboard is one small self-contained file', async () => {
  const html = readFileSync(file, 'utf8')
  expect(gzipSync(html).length).toBeLessThan(PACKED_BYTES_MAX)
  expect(html.match(/<script/g)).toHaveLength(1)
  expect(html.match(/<style/g)).toHaveLength(1)
  expect(html).not.toMatch(/<(?:script|img|iframe)[^>]* src=|@import|<link[^>]*stylesheet/)
  expect(/<style>.*<\/style>/s.exec(html)?.[0]).not.toContain('url(')
})

test('the dashboard renders its sign-in form without Node.js globals', async () => {
  const html = readFileSync(file, 'utf8')
  expect(await renderedText(html)).toContain('Token or access key')
  const broken = html.replace('<script type="module">', '$&Buffer.alloc(0);')
  await expect(renderedText(broken)).rejects.toThrow('Buffer is not defined')
})

test('the dashboard is served gzipped, cacheable and with a strict CSP', async () => {
  const { status, headers, body } = await dashboardResponse(
    new Headers({ 'accept-encoding': 'gzip, br' }),
    [],
    {
      file,
    },
  )
  expect(status).toBe(200)
  expect(gunzipSync(body as Uint8Array).toString()).toBe(readFileSync(file, 'utf8'))
  const policy = headers['content-security-policy']
  expect(policy).toContain("default-src 'none'")
  expect(policy).toMatch(/script-src 'sha256-[\w+/=]{44}';/)
  expect(policy).not.toContain('unsafe')
  expect(policy).toMatch(/connect-src 'self'$/)
  const again = await dashboardResponse(new Headers({ 'if-none-match': headers.etag as string }), [], {
    file,
  })
  expect(again).toMatchObject({ status: 304, body: null })
})

test('the CSP allows connections only to mesh nodes', async () => {
  const request = (etag = '') => new Headers({ 'if-none-match': etag })
  const alone = await dashboardResponse(request(), [], { file })
  const members = [
    { urls: ['https://b.example.com', 'http://[::1]:7411'] },
    { urls: ['http://10.0.0.1:7410'] },
  ]
  const { status, headers } = await dashboardResponse(request(alone.headers.etag), members, { file })
  expect(status).toBe(200)
  expect(headers['content-security-policy']).toMatch(
    /connect-src 'self' http:\/\/10\.0\.0\.1:7410 https:\/\/b\.example\.com$/,
  )
  expect((await dashboardResponse(request(headers.etag), members, { file })).status).toBe(304)
  // The dashboard uses this header to detect that its list of allowed nodes has changed.
  expect(headers['server-timing']).toBe(`page;desc=${headers.etag}`)
  expect(headers['server-timing']).not.toBe(alone.headers['server-timing'])
})

test('a missing dashboard build returns 503 with a remedy', async () => {
  const { status, body } = await dashboardResponse(new Headers(), [], { file: new URL('none.html', file) })
  expect(status).toBe(503)
  expect(new TextDecoder().decode(body as Uint8Array)).toContain('npm run build')
})

test('the dashboard loads without a token, but the API still requires one', async () => {
  const bed = await ApiFixture.open()
  try {
    const page = await fetch(`${bed.url}/`)
    // The tests may run before a build.
    expect([200, 503]).toContain(page.status)
    expect(page.headers.get('content-type')).toMatch(/^text\/(?:html|plain); charset=utf-8$/)
    expect((await fetch(`${bed.url}/v1/tasks`)).status).toBe(401)
    expect((await fetch(`${bed.url}/other`)).status).toBe(404)
  } finally {
    await bed.close()
  }
})
