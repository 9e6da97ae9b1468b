import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { ClientCredentials } from '../../../src/adapters/network/credentials.ts'

test('`saved` resolves only when the secret is on disk, and the key is never stored', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-credentials-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const credentials = new ClientCredentials(folder)
  await credentials.nodeKey()
  const kept = credentials.keep({ name: 'shop', secrets: ['the secret of the shop'] })
  await credentials.saved
  const files = readdirSync(folder).map(file => readFileSync(join(folder, file), 'utf8'))
  await kept
  expect(files).toEqual([expect.stringContaining('the secret of the shop')])
})
