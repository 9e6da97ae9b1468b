/**
 * The admission handshake. After Noise has authenticated both node IDs, each node proves that it knows the mesh secret.
 * No other traffic is served until then. Each proof covers the version, the mesh, both IDs in their roles and both
 * nonces. It therefore cannot be replayed on another connection, reflected, or forwarded by a man in the middle.
 *
 *     dialler                          listener
 *     open: version, mesh, nonce  ->                     (or the ID of a join token)
 *                                 <-   challenge: nonce  (or refuse)
 *     prove: one for each secret  ->
 *                                 <-   welcome: proof    (or refuse; or the secrets, for a token)
 *     hello, verdict or both      ->
 *                                 <-   verdict           (sent by the node with the lower ID)
 *
 * The dialler sends its proof first, so an unauthenticated caller learns nothing about the mesh. If two nodes have
 * duplicate connections, the node with the lower ID decides which one both keep. Either node refuses the
 * connection, even after the verdict, if another running process has the peer's ID.
 */

import { CorruptBytes, hexOf } from '../../lib/bytes.ts'
import type { Random } from '../../ports/random.ts'
import {
  ADMISSION_VERSION,
  type AdmissionMessage,
  CONNECTION_ID_BYTES,
  type ConnectionHello,
  decodeAdmission,
  encodeAdmission,
  MESSAGE_BYTES_MAX,
  NONCE_BYTES,
  type RejectionReason,
  type TokenClaim,
} from './admission-messages.ts'
import { type JoinToken, timestampBytes, tokenKey } from './join-token.ts'
import type { ByteStream } from './libp2p.ts'
import { constantTimeEqual, hashOf, type MeshKeys, proofOf } from './mesh-secret.ts'

export interface AdmissionContext {
  readonly random: Random
  readonly self: string
  readonly peer: string
  /** The keys derived from the mesh secrets, or undefined while this node has no secret. */
  readonly keys: MeshKeys | undefined
  /** A join token, which is used only if there are no keys. */
  readonly token: JoinToken | undefined
  /** Called with the new connection's ID once the peer has proved that it knows the secret. */
  proven(id: string): void
  hello(): ConnectionHello
  /**
   * Resolves to a rejection reason if this connection would replace one to another running process with the peer's ID,
   * or if the peer runs on a copy of this node's database. `theirs` is undefined if a dialler with the lower ID has sent no hello.
   */
  checkUnique(theirs?: ConnectionHello): Promise<RejectionReason | undefined>
  /** Whether the peer checks this node's hello, even if this node sends the verdict (lease-check.ts). */
  expectsHello?(theirs: ConnectionHello): boolean
  /** Decides whether to keep this connection, with immediate effect. Called only on the node with the lower ID. */
  decide(id: string, theirs: ConnectionHello): boolean
  /** Redeems the peer's join token. Resolves to a rejection reason, or undefined on success. */
  useToken(claim: TokenClaim): Promise<RejectionReason | undefined>
}

export type AdmissionOutcome =
  | { kind: 'taken'; id: string }
  /** The nodes keep a different connection instead of this one. */
  | { kind: 'duplicate' }
  | { kind: 'refused'; reason: RejectionReason; byThem: boolean; version: number }
  | { kind: 'secrets'; secrets: readonly string[] }
  /** The join token was valid. The peer has received the secrets and will dial again. */
  | { kind: 'token taken' }
  /** The stream closed or delivered an unexpected message. */
  | { kind: 'broken' }

/** Runs the dialler's side of the handshake. Protocol failures and a closed stream resolve to an outcome. */
export async function admitAsDialler(
  context: AdmissionContext,
  stream: ByteStream,
): Promise<AdmissionOutcome> {
  return runHandshake(stream, messages => dial(context, messages))
}

/** Runs the listener's side of the handshake. Protocol failures and a closed stream resolve to an outcome. */
export async function admitAsListener(
  context: AdmissionContext,
  stream: ByteStream,
): Promise<AdmissionOutcome> {
  return runHandshake(stream, messages => listen(context, messages))
}

async function runHandshake(
  stream: ByteStream,
  role: (messages: AdmissionStream) => Promise<AdmissionOutcome>,
): Promise<AdmissionOutcome> {
  const messages = new AdmissionStream(stream)
  try {
    return await role(messages)
  } catch (error) {
    if (error instanceof AdmissionRejected) {
      const { reason, byThem, version } = error
      if (!byThem) messages.write({ type: 'refuse', version: ADMISSION_VERSION, reason })
      return { kind: 'refused', reason, byThem, version }
    }
    if (error instanceof CorruptBytes || error instanceof StreamClosed) return { kind: 'broken' }
    throw error
  } finally {
    stream.close()
  }
}

async function dial(context: AdmissionContext, messages: AdmissionStream): Promise<AdmissionOutcome> {
  const { keys, token, random, self, peer } = context
  const usesToken = keys === undefined || keys.keys.length === 0
  const nameHash =
    usesToken && token !== undefined ? hashOf('carillon mesh', Buffer.from(token.mesh)) : keys?.nameHash
  if (nameHash === undefined || (usesToken && token === undefined)) return { kind: 'broken' }
  const nonce = random.bytes(NONCE_BYTES)
  const claim = usesToken ? token : undefined
  messages.write({ type: 'open', version: ADMISSION_VERSION, nameHash, nonce, token: claim })
  const challenge = expectType(await messages.read(), 'challenge')
  if (challenge.version !== ADMISSION_VERSION)
    throw new AdmissionRejected('version', false, challenge.version)
  const transcript = hashHandshakeTranscript(nameHash, self, peer, nonce, challenge.nonce, claim)
  if (claim !== undefined) return redeemJoinToken(claim, transcript, messages)
  const known = keys?.keys ?? []
  messages.write({ type: 'prove', proofs: known.map(key => proofOf(key, 'dialler', transcript)) })
  const welcome = expectType(await messages.read(), 'welcome')
  if (!known.some(key => constantTimeEqual(proofOf(key, 'listener', transcript), welcome.proof))) {
    throw new AdmissionRejected('secret', false)
  }
  const id = connectionId(transcript)
  context.proven(id)
  const decides = self < peer
  if (!decides || context.expectsHello?.(welcome.hello) === true)
    messages.write({ type: 'hello', hello: context.hello() })
  return (decides ? sendVerdict : receiveVerdict)(context, messages, id, welcome.hello)
}

async function sendVerdict(
  context: AdmissionContext,
  messages: AdmissionStream,
  id: string,
  theirs: ConnectionHello,
): Promise<AdmissionOutcome> {
  const reason = await context.checkUnique(theirs)
  if (reason !== undefined) throw new AdmissionRejected(reason, false)
  const isTaken = context.decide(id, theirs)
  messages.write({ type: 'verdict', isTaken })
  if (!isTaken) return { kind: 'duplicate' }
  // The peer accepts the verdict by closing the stream.
  const answer = await messages.read().catch(() => undefined)
  if (answer?.type === 'refuse' && answer.reason !== undefined)
    throw new AdmissionRejected(answer.reason, true, answer.version)
  return { kind: 'taken', id }
}

async function receiveVerdict(
  context: AdmissionContext,
  messages: AdmissionStream,
  id: string,
  theirs?: ConnectionHello,
): Promise<AdmissionOutcome> {
  const message = await messages.read()
  if (message.type === 'hello' && theirs === undefined)
    return receiveVerdict(context, messages, id, message.hello)
  if (!expectType(message, 'verdict').isTaken) return { kind: 'duplicate' }
  const reason = await context.checkUnique(theirs)
  if (reason !== undefined) throw new AdmissionRejected(reason, false)
  return { kind: 'taken', id }
}

/** Exchanges a join token for the mesh secrets. */
async function redeemJoinToken(
  token: JoinToken,
  transcript: Uint8Array,
  messages: AdmissionStream,
): Promise<AdmissionOutcome> {
  messages.write({ type: 'prove', proofs: [proofOf(token.key, 'joiner', transcript)] })
  const { proof, secrets } = expectType(await messages.read(), 'secrets')
  if (!constantTimeEqual(proofOf(token.key, 'issuer', transcript), proof))
    throw new AdmissionRejected('token unknown', false)
  return { kind: 'secrets', secrets }
}

async function listen(context: AdmissionContext, messages: AdmissionStream): Promise<AdmissionOutcome> {
  const { keys, random, self, peer } = context
  const first = await messages.read()
  if (first.type === 'foreign') throw new AdmissionRejected('version', false, first.version)
  const open = expectType(first, 'open')
  if (keys === undefined || keys.keys.length === 0) throw new AdmissionRejected('not ready', false)
  if (!constantTimeEqual(open.nameHash, keys.nameHash)) throw new AdmissionRejected('mesh', false)
  const nonce = random.bytes(NONCE_BYTES)
  messages.write({ type: 'challenge', version: ADMISSION_VERSION, nonce })
  const transcript = hashHandshakeTranscript(keys.nameHash, peer, self, open.nonce, nonce, open.token)
  const { proofs } = expectType(await messages.read(), 'prove')
  if (open.token !== undefined) return admitToken(context, keys, open.token, { proofs, transcript, messages })
  const key = keys.keys.find(each =>
    proofs.some(proof => constantTimeEqual(proofOf(each, 'dialler', transcript), proof)),
  )
  if (key === undefined) throw new AdmissionRejected('secret', false)
  const id = connectionId(transcript)
  context.proven(id)
  messages.write({ type: 'welcome', proof: proofOf(key, 'listener', transcript), hello: context.hello() })
  if (self < peer) return sendVerdict(context, messages, id, expectType(await messages.read(), 'hello').hello)
  return receiveVerdict(context, messages, id)
}

/** Verifies a peer's join token and sends it the mesh secrets. */
async function admitToken(
  context: AdmissionContext,
  keys: MeshKeys,
  claim: TokenClaim,
  {
    proofs,
    transcript,
    messages,
  }: { proofs: readonly Uint8Array[]; transcript: Uint8Array; messages: AdmissionStream },
): Promise<AdmissionOutcome> {
  const tokenKeys = keys.keys.map(key => tokenKey(key, claim.id, claim.expiresAt))
  const key = tokenKeys.find(each =>
    proofs.some(proof => constantTimeEqual(proofOf(each, 'joiner', transcript), proof)),
  )
  if (key === undefined) throw new AdmissionRejected('token unknown', false)
  // If the redemption cannot be stored, for example on a full disk, the peer tries again later.
  const reason = await context.useToken(claim).catch((): RejectionReason => 'not ready')
  if (reason !== undefined) throw new AdmissionRejected(reason, false)
  // Whoever knows the old secret can compute a token from it, and must not learn the new secret that way.
  const secrets = keys.secrets.slice(tokenKeys.indexOf(key))
  messages.write({ type: 'secrets', proof: proofOf(key, 'issuer', transcript), secrets })
  return { kind: 'token taken' }
}

function hashHandshakeTranscript(
  nameHash: Uint8Array,
  dialler: string,
  listener: string,
  diallersNonce: Uint8Array,
  listenersNonce: Uint8Array,
  token: TokenClaim | undefined,
): Uint8Array {
  const ids = [Buffer.from(dialler), Buffer.from(listener)]
  const claim = token === undefined ? [] : [token.id, timestampBytes(token.expiresAt)]
  const version = Uint8Array.of(ADMISSION_VERSION)
  return hashOf('carillon admission', version, nameHash, ...ids, diallersNonce, listenersNonce, ...claim)
}

function connectionId(transcript: Uint8Array): string {
  return hexOf(hashOf('carillon connection', transcript).subarray(0, CONNECTION_ID_BYTES))
}

class AdmissionRejected extends Error {
  readonly reason: RejectionReason
  /** True if the peer rejected this node, and false if this node rejected the peer. */
  readonly byThem: boolean
  /** The peer's version. */
  readonly version: number

  constructor(reason: RejectionReason, byThem: boolean, version: number = ADMISSION_VERSION) {
    super(reason)
    this.reason = reason
    this.byThem = byThem
    this.version = version
  }
}

class StreamClosed extends Error {}

function expectType<T extends AdmissionMessage['type']>(
  message: AdmissionMessage,
  type: T,
): Extract<AdmissionMessage, { type: T }> {
  if (message.type === type) return message as Extract<AdmissionMessage, { type: T }>
  if (message.type === 'refuse' && message.reason !== undefined) {
    throw new AdmissionRejected(message.reason, true, message.version)
  }
  throw new CorruptBytes(`expected the handshake message "${type}", but received "${message.type}"`)
}

/** Reads and writes length-prefixed admission messages. Reading fails if the peer sends too many bytes. */
class AdmissionStream {
  readonly #stream: ByteStream
  readonly #messages: AdmissionMessage[] = []
  #unparsedBytes: Uint8Array = new Uint8Array(0)
  #receivedByteCount = 0
  #fault: Error | undefined
  #wakeReader: () => void = () => {}

  constructor(stream: ByteStream) {
    this.#stream = stream
    stream.listen({
      data: bytes => this.#onData(bytes),
      drain: () => {},
      closed: () => this.#fail(new StreamClosed()),
    })
  }

  write(message: Exclude<AdmissionMessage, { type: 'foreign' }>): void {
    this.#stream.send(encodeAdmission(message))
  }

  /**
   * Returns the next message. After all buffered messages, a failed stream rejects with StreamClosed or CorruptBytes.
   */
  async read(): Promise<AdmissionMessage> {
    for (;;) {
      const message = this.#messages.shift()
      if (message !== undefined) return message
      if (this.#fault !== undefined) throw this.#fault
      await new Promise<void>(resolve => {
        this.#wakeReader = resolve
      })
    }
  }

  #onData(bytes: Uint8Array): void {
    this.#receivedByteCount += bytes.length
    if (this.#fault !== undefined) return
    if (this.#receivedByteCount > HANDSHAKE_BYTES_MAX) {
      this.#fail(
        new CorruptBytes(
          `the handshake has ${this.#receivedByteCount} bytes (the limit is ${HANDSHAKE_BYTES_MAX})`,
        ),
      )
      return
    }
    this.#unparsedBytes = Buffer.concat([this.#unparsedBytes, bytes])
    try {
      for (
        let message = this.#takeCompleteMessage();
        message !== undefined;
        message = this.#takeCompleteMessage()
      ) {
        this.#messages.push(decodeAdmission(message))
      }
    } catch (error) {
      if (!(error instanceof CorruptBytes)) throw error
      this.#fail(error)
    }
    this.#wakeReader()
  }

  #takeCompleteMessage(): Uint8Array | undefined {
    if (this.#unparsedBytes.length < 2) return undefined
    const length = ((this.#unparsedBytes[0] as number) << 8) | (this.#unparsedBytes[1] as number)
    if (length === 0 || length > MESSAGE_BYTES_MAX)
      throw new CorruptBytes(`a handshake message has ${length} bytes (expected 1 to ${MESSAGE_BYTES_MAX})`)
    if (this.#unparsedBytes.length < 2 + length) return undefined
    const message = this.#unparsedBytes.subarray(2, 2 + length)
    this.#unparsedBytes = this.#unparsedBytes.subarray(2 + length)
    return message
  }

  #fail(error: Error): void {
    this.#fault ??= error
    this.#wakeReader()
  }
}

/** Maximum number of bytes that one side may send during admission. */
const HANDSHAKE_BYTES_MAX = 1024
