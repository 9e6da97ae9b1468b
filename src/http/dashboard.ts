/**
 * Serves the dashboard at `/`. The HTML file is static and needs no token, but its API calls do. To prevent XSS, the
 * Content-Security-Policy allows only the file's own script and style, and connections to mesh members.
 */

import { createHash } from 'node:crypto'
import { readFile, stat } from 'node:fs/promises'
import { gzip } from 'node:zlib'
import { loadEmbeddedFiles } from '../adapters/system/embedded-files.ts'
import type { MemberApi } from '../api/contracts/access.ts'
import type { SignInKind } from './contract.ts'

/** The built dashboard of a source checkout. The package has only the embedded copy. */
const DASHBOARD_FILE = new URL('../../dist/page/index.html', import.meta.url)

interface DashboardResponse {
  readonly status: 200 | 304 | 503
  readonly headers: Readonly<Record<string, string>>
  readonly body: Uint8Array<ArrayBuffer> | null
}

interface DashboardAsset {
  readonly plain: Uint8Array<ArrayBuffer>
  readonly gzipped: Uint8Array<ArrayBuffer>
  readonly hash: string
  readonly policy: readonly string[]
}

const cache = new Map<SignInKind, { readonly key: string; readonly page: Promise<DashboardAsset> }>()

/** Returns the cached dashboard, and reloads it if the file has been rebuilt. */
async function currentDashboard(file: URL, signIn: SignInKind): Promise<DashboardAsset> {
  const key = `${file} ${(await stat(file).catch(() => undefined))?.mtimeMs}`
  const known = cache.get(signIn)
  const page = known?.key === key ? known.page : readDashboard(file, signIn)
  cache.set(signIn, { key, page })
  return page
}

export async function dashboardResponse(
  request: Headers,
  members: readonly Pick<MemberApi, 'urls'>[] = [],
  { file = DASHBOARD_FILE, signIn = 'file' }: { readonly file?: URL; readonly signIn?: SignInKind } = {},
): Promise<DashboardResponse> {
  let found: DashboardAsset
  try {
    found = await currentDashboard(file, signIn)
  } catch {
    const text = 'The dashboard is not built. Run `npm run build`. The API at /v1 works without it.\n'
    const headers = { 'content-type': 'text/plain; charset=utf-8', 'cache-control': 'no-store' }
    return { status: 503, headers, body: new TextEncoder().encode(text) }
  }
  const { plain, gzipped } = found
  const headers = headersOf(found, members)
  if (request.get('if-none-match') === headers.etag) return { status: 304, headers, body: null }
  if (!/\bgzip\b/.test(request.get('accept-encoding') ?? '')) return { status: 200, headers, body: plain }
  return { status: 200, headers: { ...headers, 'content-encoding': 'gzip' }, body: gzipped }
}

async function readDashboard(file: URL, signIn: SignInKind): Promise<DashboardAsset> {
  const built = await readFile(file, 'utf8').catch(async error => {
    const embedded = await loadEmbeddedFiles()
    if (embedded === undefined) throw error
    return embedded.dashboard()
  })
  const html = signIn === 'file' ? built : built.replace('<html', `<html data-sign-in="${signIn}"`)
  const bytes = Buffer.from(html)
  const gzipped = await new Promise<Buffer>((resolve, reject) =>
    gzip(bytes, (error, result) => (error === null ? resolve(result) : reject(error))),
  )
  return {
    plain: new Uint8Array(bytes),
    gzipped: new Uint8Array(gzipped),
    hash: hashOf(html),
    policy: contentSecurityPolicyOf(html),
  }
}

function headersOf(
  { hash, policy }: DashboardAsset,
  members: readonly Pick<MemberApi, 'urls'>[],
): Readonly<Record<string, string>> {
  // A Content-Security-Policy cannot list IPv6 addresses.
  const urls = members.flatMap(member => member.urls).filter(url => !url.includes('['))
  const connectSrc = ["connect-src 'self'", ...urls.sort()].join(' ')
  // Include the allowed URLs in the ETag, so that browsers do not keep an outdated policy.
  const version = hashOf(hash + connectSrc).slice(0, 22)
  return {
    'content-type': 'text/html; charset=utf-8',
    'cache-control': 'no-cache',
    vary: 'accept-encoding',
    etag: `"${version}"`,
    // Server-Timing is the only response header that the dashboard can read. It uses the version to detect that it is
    // outdated.
    'server-timing': `page;desc="${version}"`,
    'content-security-policy': [...policy, connectSrc].join('; '),
    'cross-origin-opener-policy': 'same-origin',
    'cross-origin-resource-policy': 'same-origin',
    'permissions-policy': 'camera=(), geolocation=(), microphone=()',
    'referrer-policy': 'no-referrer',
    'x-content-type-options': 'nosniff',
    'x-frame-options': 'DENY',
  }
}

function contentSecurityPolicyOf(html: string): readonly string[] {
  const [, style = ''] = /<style>(.*?)<\/style>/s.exec(html) ?? []
  const [, script = ''] = /<script type="module">(.*?)<\/script>/s.exec(html) ?? []
  return [
    "default-src 'none'",
    `script-src 'sha256-${hashOf(script)}'`,
    `style-src 'sha256-${hashOf(style)}'`,
    'img-src data:',
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
  ]
}

function hashOf(text: string): string {
  return createHash('sha256').update(text).digest('base64')
}
