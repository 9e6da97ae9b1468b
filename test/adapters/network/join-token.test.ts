/** Admission by a join token, over a stream that may break at any message. */

import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import {
  type AdmissionContext,
  type AdmissionOutcome,
  admitAsDialler,
  admitAsListener,
} from '../../../src/adapters/network/admission.ts'
import { type JoinToken, tokenKey, UsedTokens } from '../../../src/adapters/network/join-token.ts'
import type { ByteStream } from '../../../src/adapters/network/libp2p.ts'
import { deriveMeshKeys } from '../../../src/adapters/network/mesh-secret.ts'

const NOW = 1_000_000
const random = new SeededRandom(1)
const keys = await deriveMeshKeys({ name: 'mail', secrets: ['a secret of the whole mesh'] })
const claim = { id: random.bytes(16), expiresAt: NOW + 1000 }
const token: JoinToken = {
  ...{ ...claim, mesh: 'mail', issuer: 'issuer', addresses: [] },
  key: tokenKey(keys.keys[0]!, claim.id, claim.expiresAt),
}

/** Returns both ends of a stream that breaks when the issuer sends message number `breaksAt`. */
function streams(breaksAt: number): [ByteStream, ByteStream] {
  type End = ByteStream & { events?: Parameters<ByteStream['listen']>[0] }
  const ends: End[] = []
  const close = () => {
    for (const { events } of ends) queueMicrotask(() => events?.closed())
  }
  let sent = 0
  for (const at of [0, 1])
    ends.push({
      isFull: false,
      listen: events => void Object.assign(ends[at]!, { events }),
      send: bytes => {
        if (at === 1 && ++sent >= breaksAt) close()
        else queueMicrotask(() => ends[1 - at]?.events?.data(bytes))
      },
      close: () => {},
    })
  return ends as [End, End]
}

async function join(
  used: UsedTokens,
  joiner: string,
  breaksAt = 99,
  issuerKeys = keys,
): Promise<AdmissionOutcome> {
  const [dialled, accepted] = streams(breaksAt)
  const context = (self: string, peer: string, more: Partial<AdmissionContext>): AdmissionContext => ({
    ...{ random, self, peer, keys: undefined, token: undefined, proven: () => {} },
    hello: () => expect.unreachable(),
    decide: () => expect.unreachable(),
    useToken: async each => ((await used.use(each, peer, NOW)) ? undefined : 'token used'),
    ...more,
  })
  const [outcome] = await Promise.all([
    admitAsDialler(context(joiner, 'issuer', { token }), dialled),
    admitAsListener(context('issuer', joiner, { keys: issuerKeys }), accepted),
  ])
  return outcome
}

test('only the same node can reuse a token after an interrupted join, even if the issuer restarts', async () => {
  let saved: Parameters<NonNullable<ConstructorParameters<typeof UsedTokens>[0]>['save']>[0] = []
  const store = {
    load: async () => saved,
    save: async (used: typeof saved) => {
      saved = used
    },
  }
  const first = new UsedTokens(store)
  expect(await join(first, 'early', 1)).toEqual({ kind: 'broken' })
  expect(await join(first, 'joiner', 2)).toEqual({ kind: 'broken' })
  const restarted = new UsedTokens(store)
  await restarted.load(NOW)
  for (const used of [first, restarted]) {
    expect(await join(used, 'joiner')).toEqual({ kind: 'secrets', secrets: keys.secrets })
    expect(await join(used, 'another')).toMatchObject({ kind: 'refused', reason: 'token used' })
  }
})

test('a token that an older version marked as used is rejected', async () => {
  const id = Buffer.from(claim.id).toString('hex')
  const used = new UsedTokens({ load: async () => [{ ...claim, id }], save: async () => {} })
  await used.load(NOW)
  expect(await join(used, 'joiner')).toMatchObject({ kind: 'refused', reason: 'token used' })
})

test('a join is rejected as temporary while the issuer cannot store the used token', async () => {
  let isFull = true
  const save = async (): Promise<void> => {
    if (isFull) throw new Error('The disk is full.')
  }
  const used = new UsedTokens({ load: async () => [], save })
  expect(await join(used, 'joiner')).toMatchObject({ kind: 'refused', reason: 'not ready' })
  isFull = false
  expect(await join(used, 'joiner')).toEqual({ kind: 'secrets', secrets: keys.secrets })
})

test('a token of the old secret does not reveal the new secret during a rotation', async () => {
  const rotating = await deriveMeshKeys({
    name: 'mail',
    secrets: ['the next secret of the mesh', ...keys.secrets],
  })
  expect(await join(new UsedTokens(undefined), 'joiner', 99, rotating)).toEqual({
    kind: 'secrets',
    secrets: keys.secrets,
  })
})
