/** Tests mesh admission by secret and by token over real loopback connections. */

import { readFile, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { createNode, type Run } from '../../../src/index.ts'
import {
  eventually,
  type LoopbackNode,
  type LoopbackNodeOptions,
  LoopbackNodes,
  liveOf,
  SECRET,
} from '../../support/loopback-nodes.ts'

let all: LoopbackNodes

beforeEach(async () => {
  all = await LoopbackNodes.make()
})

afterEach(() => all.close())

const start = (wanted: LoopbackNodeOptions): Promise<LoopbackNode> => all.start(wanted)

describe('a new node', () => {
  test('with a wrong secret is rejected, and both sides report the reason', async () => {
    const member = await start({ name: 'a' })
    const stranger = await start({ name: 'b', to: [member.address], secret: 'what nobody else knows' })
    await eventually(() => stranger.refusals.includes('SECRET_DIFFERS'), 'the stranger is told')
    await eventually(() => member.refusals.includes('SECRET_DIFFERS'), 'the member is told')
    expect(await liveOf(member)).toBe(1)
    const refused = { code: 'NOT_OWNER', message: expect.stringContaining('the secrets for the mesh') }
    await expect(stranger.node.schedule({ name: 'work' })).rejects.toMatchObject(refused)
  })

  test('fails with INVALID if it joins without a secret', async () => {
    const member = await start({ name: 'a' })
    const joined = start({ name: 'b', to: [member.address], secret: undefined })
    await expect(joined).rejects.toMatchObject({ code: 'INVALID', field: 'mesh.secret' })
  })

  test('fails with LISTEN_FAILED if its address is in use', async () => {
    const member = await start({ name: 'a' })
    const again = start({ name: 'b', address: member.address })
    await expect(again).rejects.toMatchObject({
      code: 'LISTEN_FAILED',
      message: expect.stringContaining(member.address.split(':')[1] as string),
    })
  })
})

describe('a join token', () => {
  test('admits only one node, which stores the secret for its next start', async () => {
    const member = await start({ name: 'a' })
    const token = await member.node.token({ ttl: '1m' })
    const joined = await start({ name: 'b', to: [token], secret: undefined })
    await eventually(async () => (await liveOf(joined)) === 2, 'two live nodes')
    const { secrets } = JSON.parse(await readFile(join(all.directory, 'b', 'MESH_SECRET'), 'utf8'))
    expect(secrets).toEqual([SECRET])
    await all.stop(joined)
    const again = await start({ name: 'b', to: [token], secret: undefined })
    await eventually(async () => (await liveOf(again)) === 2, 'two live nodes again')
    const late = await start({ name: 'c', to: [token], secret: undefined })
    await eventually(() => late.refusals.includes('TOKEN_REFUSED'), 'the second to use it is refused')
  })

  test.each(['carillon', 'other'])(
    'replaces a saved secret of the mesh "%s" only if the token is valid',
    async mesh => {
      const member = await start({ name: 'a' })
      const saved = `${JSON.stringify({ mesh, secrets: ['the secret of an earlier mesh'] })}\n`
      const pathOf = (name: string): string => join(all.directory, name, 'MESH_SECRET')
      for (const name of ['b', 'c']) {
        await (await createNode({ dataDir: join(all.directory, name) })).close()
        await writeFile(pathOf(name), saved, { mode: 0o600 })
      }
      const token = await member.node.token({ ttl: '1m' })
      const joined = await start({ name: 'b', to: [token], secret: undefined })
      await eventually(async () => (await liveOf(joined)) === 2, 'two live nodes')
      expect(joined.refusals).toEqual([])
      expect(JSON.parse(await readFile(pathOf('b'), 'utf8'))).toEqual({ mesh: 'carillon', secrets: [SECRET] })

      const late = await start({ name: 'c', to: [token], secret: undefined })
      await eventually(() => late.refusals.includes('TOKEN_REFUSED'), 'the used token is rejected')
      expect(await readFile(pathOf('c'), 'utf8')).toBe(saved)
    },
  )

  test("of a member's own mesh replaces its outdated secret", async () => {
    const issuer = await start({ name: 'a' })
    const member = await start({ name: 'b', to: [await issuer.node.token()], secret: undefined })
    await eventually(async () => (await member.node.status()).mesh?.ready === true, 'the node has joined')
    await member.node.close()
    const path = join(all.directory, 'b', 'MESH_SECRET')
    await writeFile(path, JSON.stringify({ mesh: 'carillon', secrets: ['the secret before a rotation'] }))
    const again = await start({ name: 'b', to: [await issuer.node.token()], secret: undefined })
    await eventually(async () => (await readFile(path, 'utf8')).includes(SECRET), 'the secret is replaced')
    for (const each of [issuer, again])
      await eventually(async () => (await liveOf(each)) === 2, 'two live nodes')
  })

  test("of another mesh does not replace a member's saved secret", async () => {
    const stranger = await start({ name: 'a' })
    const member = await start({ name: 'b', secret: undefined })
    await member.node.schedule({ name: 'work', after: '1h' })
    await member.node.close()
    const path = join(all.directory, 'b', 'MESH_SECRET')
    const saved = await readFile(path, 'utf8')
    const again = await start({ name: 'b', to: [await stranger.node.token()], secret: undefined })
    await eventually(() => again.refusals.length > 0, 'the member is rejected')
    expect(again.refusals[0]).toBe('SECRET_DIFFERS')
    expect(await readFile(path, 'utf8')).toBe(saved)
  })

  test('cannot be created by a standalone node or last longer than a week', async () => {
    const alone = all.add(await createNode({ store: 'memory', handlers: { work: (_: Run<unknown>) => '' } }))
    await expect(alone.token()).rejects.toMatchObject({ code: 'CONFLICT' })
    await expect(alone.token({ ttl: '8d' })).rejects.toMatchObject({ code: 'INVALID', field: 'ttl' })
  })
})

describe('a mesh whose first node was given no secret', () => {
  test('generates a secret, stores it with mode 0600 and reuses it after a restart', async () => {
    const path = join(all.directory, 'a', 'MESH_SECRET')
    const first = await start({ name: 'a', secret: undefined })
    const text = await readFile(path, 'utf8')
    const { mesh, secrets } = JSON.parse(text)
    expect([mesh, secrets.length]).toEqual(['carillon', 1])
    if (process.platform !== 'win32') expect((await stat(path)).mode & 0o777).toBe(0o600)
    const second = await start({ name: 'b', to: [first.address], secret: secrets[0] })
    await eventually(async () => (await liveOf(second)) === 2, 'two live nodes')
    await all.stop(first)
    await start({ name: 'a', secret: undefined })
    expect(await readFile(path, 'utf8')).toBe(text)
  })
})
