/** The choice between configured secrets, stored secrets and a join token. */

import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { FileCredentials } from '../../../src/adapters/network/credentials.ts'
import { writeToken } from '../../../src/adapters/network/join-token.ts'
import {
  type ChosenAccess,
  chooseMeshAccess,
  type JoinSettings,
} from '../../../src/adapters/network/mesh-access.ts'
import type { MeshAccess } from '../../../src/adapters/network/mesh-secret.ts'

const [OLD, NEW, OTHER] = [
  'the old secret of the mesh',
  'the new secret of the mesh',
  'the secret of another mesh',
]
const token = writeToken({
  ...{ id: new Uint8Array(16), key: new Uint8Array(32), expiresAt: 1 },
  ...{ mesh: 'mail', issuer: 'issuer', addresses: ['10.0.0.1:7400'] },
})

/** Returns a function that starts a node with the token, always on the same storage. */
function nodeWith(
  secrets?: string[],
  isInDatabase = false,
): (given?: Partial<JoinSettings>) => Promise<ChosenAccess> {
  let stored: MeshAccess | undefined = secrets && { name: 'mail', secrets }
  const credentials = {
    access: async () => stored,
    discardRotated: async () => undefined,
    keep: async (access: MeshAccess) => {
      if (!isInDatabase) stored = access
      return stored ?? access
    },
  }
  return given =>
    chooseMeshAccess(
      { join: [], token, name: undefined, secrets: undefined, ...given },
      credentials,
      isInDatabase,
    )
}

test('the secret option wins over a token, which still names the mesh', async () => {
  for (const start of [nodeWith(), nodeWith([OLD])])
    expect(await start({ secrets: [NEW] })).toEqual({ access: { name: 'mail', secrets: [NEW] } })
})

test('an unused token is redeemed, whatever the environment holds', async () => {
  expect(await nodeWith()({ environmentSecrets: [OTHER] })).toEqual({ access: undefined })
})

test.each([false, true])(
  'the environment rotates the secret of a redeemed token (database: %s)',
  async isInDatabase => {
    const start = nodeWith([OLD], isInDatabase)
    for (const secrets of [[NEW, OLD], [NEW], [NEW]])
      expect(await start({ environmentSecrets: secrets })).toEqual({ access: { name: 'mail', secrets } })
  },
)

test('an unrelated secret in the environment does not lock out a node that joined with a token', async () => {
  const start = nodeWith([OLD])
  expect(await start({ environmentSecrets: [OTHER] })).toEqual({
    access: { name: 'mail', secrets: [OLD] },
    fallsBackToToken: true,
    remedy: expect.stringContaining('ignores CARILLON_SECRET'),
  })
  expect((await start()).access?.secrets).toEqual([OLD])
})

test('a rotation deletes the stored secret, and other configured secrets do not', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-rotation-'))
  onTestFinished(() => rmSync(dir, { recursive: true }))
  const credentials = new FileCredentials(dir)
  await credentials.keep({ name: 'mail', secrets: [OLD] })
  const files: string[][] = []
  for (const secrets of [[OLD], [OTHER], [NEW, OLD]]) {
    await chooseMeshAccess({ join: [], token: undefined, name: 'mail', secrets }, credentials, false)
    files.push(readdirSync(dir))
  }
  expect(files).toEqual([['MESH_SECRET'], ['MESH_SECRET'], []])
})
