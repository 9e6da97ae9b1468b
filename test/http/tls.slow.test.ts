/** The HTTP API with a certificate. Those in ./certificates are self-signed, for 127.0.0.1, and used by this test alone. */

import { once } from 'node:events'
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { request } from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TLSSocket } from 'node:tls'
import { afterAll, expect, test } from 'vitest'
import { findApi } from '../../src/adapters/system/api-files.ts'
import { createNode } from '../../src/index.ts'

const folder = mkdtempSync(join(tmpdir(), 'carillon-tls-'))
afterAll(() => rmSync(folder, { recursive: true }))

const given = (name: string): string => join(import.meta.dirname, 'certificates', name)
const cert = join(folder, 'cert.pem')
const key = join(folder, 'key.pem')
const ca = ['first', 'second'].map(name => readFileSync(given(`${name}.cert.pem`)))

/** The name of the certificate, and the status. */
async function call(url: string, token: string): Promise<[unknown, number | undefined]> {
  const headers = { authorization: `Bearer ${token}` }
  const asked = request(`${url}/v1/status`, { ca, headers, agent: false }).end()
  const [answer] = await once(asked, 'response')
  const name = (answer.socket as TLSSocket).getPeerCertificate().subject.CN
  answer.resume()
  return [name, answer.statusCode]
}

test('the API serves TLS and reloads a renewed certificate', async () => {
  copyFileSync(given('first.cert.pem'), cert)
  copyFileSync(given('first.key.pem'), key)
  const dataDir = join(folder, 'data')
  await using node = await createNode({ dataDir, http: { listen: '127.0.0.1:0', cert, key } })
  const { url, token } = node.http!
  expect(url).toMatch(/^https:\/\/127\.0\.0\.1:\d+$/)
  expect(await call(url, token)).toEqual(['first', 200])

  // Local CLI commands use plain HTTP and need no certificate.
  const api = await findApi(dataDir)
  expect(api?.url).toMatch(/^http:/)
  expect(
    (await fetch(`${api?.url}/v1/status`, { headers: { authorization: `Bearer ${token}` } })).status,
  ).toBe(200)

  // A new certificate without its key is ignored.
  copyFileSync(given('second.cert.pem'), cert)
  await new Promise(resolve => setTimeout(resolve, 2500))
  expect(await call(url, token)).toEqual(['first', 200])
  copyFileSync(given('second.key.pem'), key)
  for (let left = 100; (await call(url, token))[0] !== 'second'; left--) {
    if (left === 0) throw new Error('the new certificate was not taken')
    await new Promise(resolve => setTimeout(resolve, 100))
  }
})

test('a missing, invalid or mismatched TLS file is named in the error', async () => {
  const refused = (http: object) => createNode({ store: 'memory', http: { listen: '127.0.0.1:0', ...http } })
  const right = { cert: given('first.cert.pem'), key: given('first.key.pem') }
  const wrong = join(folder, 'wrong.pem')
  writeFileSync(wrong, 'nonsense')
  await expect(refused({ cert: right.cert })).rejects.toMatchObject({ code: 'INVALID', field: 'http.key' })
  await expect(refused({ ...right, key: join(folder, 'none') })).rejects.toMatchObject({ field: 'http.key' })
  await expect(refused({ ...right, cert: wrong })).rejects.toMatchObject({ field: 'http.cert' })
  await expect(refused({ ...right, key: given('second.key.pem') })).rejects.toThrow(
    /not a matching certificate and key/,
  )
})
