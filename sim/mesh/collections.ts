/**
 * Counts the entries of every map, set and array in an engine, for leak detection. It reads private fields through an
 * inspector session. The engine therefore needs no instrumentation, and new collections are covered automatically.
 */

import { Session } from 'node:inspector'
import { Deque } from '../../src/lib/collections/deque.ts'
import { ChurnMap } from '../../src/lib/collections/fast-maps.ts'
import { IdMap } from '../../src/lib/collections/id-map.ts'
import { Run, TaskRecord } from '../../src/model/task/record.ts'

/** Entry counts keyed by `Class.#field`, summed over all instances of the class. */
export type CollectionSizes = ReadonlyMap<string, number>

/**
 * The entries of a collection are searched for nested collections only up to this size. Larger collections hold plain
 * data.
 */
const TRAVERSED_ENTRIES_MAX = 64

/** Walks the engine's object graph, and stops at objects for which `isExternal` is true. */
export function measureCollections(engine: object, isExternal: (each: object) => boolean): CollectionSizes {
  const found = new Map<string, number>()
  const seen = new Set<unknown>()
  const fields = new FieldReader()
  const visit = (value: unknown, name: string): void => {
    if (typeof value !== 'object' || value === null || seen.has(value)) return
    seen.add(value)
    if (value instanceof TaskRecord || value instanceof Run || ArrayBuffer.isView(value) || isExternal(value))
      return
    if (
      value instanceof Map ||
      value instanceof ChurnMap ||
      value instanceof IdMap ||
      value instanceof Set ||
      Array.isArray(value)
    ) {
      // Do not count empty array slots.
      const entries = [...value.values()].filter(entry => entry !== undefined)
      found.set(name, (found.get(name) ?? 0) + entries.length)
      if (entries.length <= TRAVERSED_ENTRIES_MAX) for (const entry of entries) visit(entry, `${name}[]`)
      return
    }
    const { name: owner = 'Object' } = value.constructor ?? {}
    // Plain objects and deques are named after the field that holds them.
    const path = owner === 'Object' || value instanceof Deque ? name : owner
    for (const [field, each] of fields.of(value)) visit(each, `${path}.${field}`)
  }
  visit(engine, '')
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

/** Reads an object's fields, including private ones, through the inspector. */
class FieldReader {
  readonly #session = new Session()
  /** A shared object that passes values to and from the inspector. */
  readonly #bridge: { values: unknown[] } = { values: [] }
  readonly #bridgeId: string | undefined

  constructor() {
    this.#session.connect()
    Object.assign(globalThis, { carillonHand: this.#bridge })
    const { result } = this.#post<{ result: RemoteObject }>('Runtime.evaluate', {
      expression: 'carillonHand',
    })
    this.#bridgeId = result.objectId
  }

  of(object: object): [string, unknown][] {
    this.#bridge.values = [object]
    const { objectId } = this.#callOnBridge('function () { return this.values[0] }', [])
    const { result, privateProperties = [] } = this.#post<{
      result: Property[]
      privateProperties?: Property[]
    }>('Runtime.getProperties', { objectId, ownProperties: true })
    const objects = [...result, ...privateProperties].filter(
      ({ value }) => value?.type === 'object' && value.objectId !== undefined,
    )
    this.#callOnBridge(
      'function (...values) { this.values = values }',
      objects.map(({ value }) => ({ objectId: value?.objectId })),
    )
    return objects.map(({ name }, i) => [name, this.#bridge.values[i]])
  }

  /** Makes the debugger release all objects. */
  close(): void {
    this.#session.disconnect()
    Reflect.deleteProperty(globalThis, 'carillonHand')
  }

  #callOnBridge(functionDeclaration: string, values: readonly object[]): RemoteObject {
    const params = { objectId: this.#bridgeId, functionDeclaration, arguments: values }
    return this.#post<{ result: RemoteObject }>('Runtime.callFunctionOn', params).result
  }

  /** Sends an inspector command and returns its result. A session on the same thread responds synchronously. */
  #post<Answer>(method: string, params: object): Answer {
    let answer: unknown
    this.#session.post(method, params, (error, result) => {
      if (error !== null) throw error
      answer = result
    })
    return answer as Answer
  }
}
