/** The worker protocol messages with which an engine asks a worker to evaluate a handler's `cost` functions. */

import { type ByteReader, type ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { JSON_BYTES_MAX, MESSAGE } from './frame.ts'
import { areCosts, type LimitCosts } from './limits.ts'

export interface RunCostQuery {
  readonly handler: string
  readonly payload: Uint8Array
}

/** Null if a function failed, or if no worker can evaluate the functions. */
export type RunCostAnswer = LimitCosts | null

export function writeCostQuery(out: ByteWriter, id: number, { handler, payload }: RunCostQuery): void {
  out.u8(MESSAGE.costQuery)
  out.varuint(id)
  out.utf8(handler)
  out.lenBytes(payload)
}

/** Copies the payload, because the query can outlive its frame. */
export function readCostQuery(reader: ByteReader): [id: number, query: RunCostQuery] {
  const id = reader.varuint()
  const handler = reader.utf8(JSON_BYTES_MAX)
  return [id, { handler, payload: new Uint8Array(reader.lenBytes(JSON_BYTES_MAX)) }]
}

export function writeCostAnswer(out: ByteWriter, id: number, costs: RunCostAnswer): void {
  out.u8(MESSAGE.costAnswer)
  out.varuint(id)
  out.utf8(JSON.stringify(costs))
}

export function readCostAnswer(reader: ByteReader): [id: number, costs: RunCostAnswer] {
  return [reader.varuint(), parseCosts(reader.utf8(JSON_BYTES_MAX))]
}

/** Throws CorruptBytes. */
export function parseCosts(json: string): RunCostAnswer {
  let costs: unknown
  try {
    costs = JSON.parse(json)
  } catch (cause) {
    throw new CorruptBytes('the costs of a run are not valid JSON', { cause })
  }
  if (costs === null || areCosts(costs)) return costs
  throw new CorruptBytes('the costs of a run are not a list of limit names and whole numbers')
}
