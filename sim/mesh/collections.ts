/**
 * Counts the entries of each map, set and list of an engine. They are in private fields, which only a debugger can read; so
 * this is a debugger of its own process. Engines need no counters for the checkers, and none of their maps can be forgotten
 * here.
 */

import { Session } from 'node:inspector'
import { Deque } from '../../src/lib/deque.ts'
import { ChurnMap } from '../../src/lib/fast-maps.ts'
import { Run, TaskRecord } from '../../src/model/task/record.ts'

/** Entries by `Class.#field`, of all instances of the class together. */
export type Collections = ReadonlyMap<string, number>

/** Longer lists have data rather than parts of the engine. */
const PARTS_MAX = 64

/** `isBeyond`: whether an object does not belong to the engine. */
export function collectionsOf(engine: object, isBeyond: (each: object) => boolean): Collections {
  const found = new Map<string, number>()
  const seen = new Set<unknown>()
  const fields = new Fields()
  const look = (value: unknown, name: string): void => {
    if (typeof value !== 'object' || value === null || seen.has(value)) return
    seen.add(value)
    if (value instanceof TaskRecord || value instanceof Run || ArrayBuffer.isView(value) || isBeyond(value))
      return
    if (value instanceof Map || value instanceof ChurnMap || value instanceof Set || Array.isArray(value)) {
      // Free places of a list are no entries.
      const entries = [...value.values()].filter(entry => entry !== undefined)
      found.set(name, (found.get(name) ?? 0) + entries.length)
      if (entries.length <= PARTS_MAX) for (const entry of entries) look(entry, `${name}[]`)
      return
    }
    const { name: owner = 'Object' } = value.constructor ?? {}
    // A queue is named after its owner.
    const path = owner === 'Object' || value instanceof Deque ? name : owner
    for (const [field, each] of fields.of(value)) look(each, `${path}.${field}`)
  }
  look(engine, '')
  fields.close()
  return found
}

interface RemoteObject {
  readonly type: string
  readonly objectId?: string
}

interface Property {
  readonly name: string
  readonly value?: RemoteObject
}

/** The fields of an object with their values, also the private ones. */
class Fields {
  readonly #session = new Session()
  /** Passes values to the debugger, and back. */
  readonly #hand: { values: unknown[] } = { values: [] }
  readonly #handId: string | undefined

  constructor() {
    this.#session.connect()
    Object.assign(globalThis, { carillonHand: this.#hand })
    const { result } = this.#post<{ result: RemoteObject }>('Runtime.evaluate', {
      expression: 'carillonHand',
    })
    this.#handId = result.objectId
  }

  of(object: object): [string, unknown][] {
    this.#hand.values = [object]
    const { objectId } = this.#call('function () { return this.values[0] }', [])
    const { result, privateProperties = [] } = this.#post<{
      result: Property[]
      privateProperties?: Property[]
    }>('Runtime.getProperties', { objectId, ownProperties: true })
    const objects = [...result, ...privateProperties].filter(
      ({ value }) => value?.type === 'object' && value.objectId !== undefined,
    )
    this.#call(
      'function (...values) { this.values = values }',
      objects.map(({ value }) => ({ objectId: value?.objectId })),
    )
    return objects.map(({ name }, i) => [name, this.#hand.values[i]])
  }

  /** Makes the debugger release all objects. */
  close(): void {
    this.#session.disconnect()
    Reflect.deleteProperty(globalThis, 'carillonHand')
  }

  #call(functionDeclaration: string, values: readonly object[]): RemoteObject {
    const params = { objectId: this.#handId, functionDeclaration, arguments: values }
    return this.#post<{ result: RemoteObject }>('Runtime.callFunctionOn', params).result
  }

  /** Within one thread the answer arrives synchronously. */
  #post<Answer>(method: string, params: object): Answer {
    let answer: unknown
    this.#session.post(method, params, (error, result) => {
      if (error !== null) throw error
      answer = result
    })
    return answer as Answer
  }
}
