/** Calls other nodes and validates their responses (model/wire/responses.ts). */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { tryDecode } from '../../../lib/bytes.ts'
import type { PeerRequest, PeerResponses } from '../../../model/wire/calls/mesh-calls.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import { parseJson } from '../../../model/wire/frame.ts'
import { type PeerMethod, RESPONSES } from '../../../model/wire/responses.ts'
import type { Shape } from '../../../model/wire/shapes.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { PeerLink } from './links.ts'

export interface Peers {
  readonly clock: Clock
  readonly link: (node: string) => PeerLink | undefined
}

/**
 * Calls one node. Rejects with the node's own error, or with one of these codes:
 *
 * - UNREACHABLE if the node is disconnected, is too slow or sends a malformed response.
 * - TOO_MANY if the link to the node is full.
 */
export async function ask<M extends PeerMethod>(
  peers: Peers,
  node: string,
  request: PeerRequest<M>,
  withinMs: number,
): Promise<CallResponses[M]> {
  return (await askWithSize<M>(peers, node, request, withinMs)).response
}

/** Like `ask`, but also returns the length of the response's JSON. */
export async function askWithSize<M extends PeerMethod>(
  { clock, link }: Peers,
  node: string,
  request: PeerRequest<M>,
  withinMs: number,
): Promise<{ readonly response: CallResponses[M]; readonly size: number }> {
  const method: M = request.method
  const json = await callWithTimeout(clock, node, link(node), request as CallRequest, withinMs)
  const response = decodeResponse(node, method, json)
  if (response instanceof CarillonError) throw response
  return { response, size: json.length }
}

/** Calls several nodes concurrently, and waits until each has responded or failed. */
export async function askAll<M extends PeerMethod>(
  peers: Peers,
  nodes: readonly string[],
  request: PeerRequest<M>,
  withinMs: number,
): Promise<PeerResponses<M>> {
  const outcomes = await Promise.allSettled(nodes.map(node => ask<M>(peers, node, request, withinMs)))
  const responses = new Map<string, CallResponses[M]>()
  const unreachable: string[] = []
  const rejected: string[] = []
  for (const [i, outcome] of outcomes.entries()) {
    const node = nodes[i] as string
    if (outcome.status === 'fulfilled') responses.set(node, outcome.value)
    else if (!isCarillonError(outcome.reason)) throw outcome.reason
    else if (['UNREACHABLE', 'TOO_MANY'].includes(outcome.reason.code)) unreachable.push(node)
    else rejected.push(node)
  }
  return { responses, unreachable, rejected }
}

/**
 * Calls a node without a timeout, for protocols that must handle the response in the turn in which it arrives. `done`
 * receives undefined if the call fails. The link must not be full.
 */
export function askOnLink<M extends PeerMethod>(
  link: PeerLink,
  request: PeerRequest<M>,
  done: (response: CallResponses[M] | undefined) => void,
): void {
  const failed = (): void => done(undefined)
  link.call(request as CallRequest, {
    answered: json => {
      const response = decodeResponse<M>(link.node, request.method, json)
      done(response instanceof CarillonError ? undefined : response)
    },
    refused: failed,
    lost: failed,
  })
}

/** The annotation proves at compile time that each shape accepts every response of the declared type. */
const SHAPES: { readonly [M in PeerMethod]: Shape<CallResponses[M]> } = RESPONSES

/**
 * Parses and validates a response. A malformed response counts as a lost one, so it returns an UNREACHABLE error. `node`
 * is undefined if the call was routed to a task's owner.
 */
export function decodeResponse<M extends PeerMethod>(
  node: string | undefined,
  method: M,
  json: string,
): CallResponses[M] | CarillonError {
  const response = tryDecode(() => parseJson(json))
  const mismatch =
    response === undefined ? { path: '', problem: 'is not valid JSON' } : SHAPES[method](response)
  if (mismatch === undefined) return response as CallResponses[M]
  const sender = node === undefined ? 'The node responsible for the task' : `Node ${node}`
  return new CarillonError(
    'UNREACHABLE',
    `${sender} sent a malformed response to the "${method}" call: response${mismatch.path} ${mismatch.problem}.`,
  )
}

function callWithTimeout(
  clock: Clock,
  node: string,
  link: PeerLink | undefined,
  request: CallRequest,
  withinMs: number,
): Promise<string> {
  return new Promise((resolve, reject) => {
    if (link === undefined) return reject(unreachableError(node))
    if (link.isFullForQueries)
      return reject(
        new CarillonError('TOO_MANY', `Too many calls are in flight to node ${node}. Retry later.`),
      )
    let call = 0
    const timer = clock.setTimer(withinMs, () => {
      link.forget(call)
      reject(unreachableError(node))
    })
    const settle = (end: () => void): void => {
      timer.cancel()
      end()
    }
    call = link.call(request, {
      answered: json => settle(() => resolve(json)),
      refused: error => settle(() => reject(error)),
      lost: () => settle(() => reject(unreachableError(node))),
    })
  })
}

function unreachableError(node: string): CarillonError {
  return new CarillonError('UNREACHABLE', `Node ${node} is not responding.`)
}
