/**
 * Runs the programs of a docs page on virtual time. `createNode` returns a test mesh node, and waiting for a result
 * advances the clock. Each printed value is compared with the trailing comment on its line.
 */

import { stripTypeScriptTypes } from 'node:module'
import { inspect, isDeepStrictEqual } from 'node:util'
import * as carillon from '../../src/index.ts'
import * as guard from '../../src/integrations/guard/index.ts'
import { createTestMesh, type TestMesh } from '../../testing/index.ts'

export interface Block {
  /** 1-based line number in the page. */
  readonly line: number
  readonly language: string
  readonly code: string
}

/** Every TypeScript or JavaScript block. */
export function allBlocksOf(markdown: string): Block[] {
  return Array.from(markdown.matchAll(/^```(ts|js)\n([\s\S]*?)^```$/gm), match => {
    const [, language = '', code = ''] = match
    return { line: markdown.slice(0, match.index).split('\n').length, language, code }
  })
}

/** The blocks that import `carillon` or `carillon/testing`. */
export function blocksOf(markdown: string): Block[] {
  return allBlocksOf(markdown).filter(({ code }) => /(?:from |require\()'carillon(?:\/testing)?'/.test(code))
}

/** Runs a block and rejects on a mismatch. Returns the number of compared values and executed tests. */
export async function runBlock({ code, language }: Block): Promise<{ compared: number; tests: number }> {
  const meshes: Array<Promise<TestMesh>> = []
  const tests: Array<() => Promise<void>> = []
  const printed: unknown[][] = []
  const modules: Record<string, unknown> = {
    carillon: {
      ...carillon,
      createNode: async ({
        handlers,
        middleware,
        meta,
      }: carillon.CreateNodeOptions<carillon.Handlers> = {}) => {
        const mesh = createTestMesh({ handlers, middleware, meta })
        meshes.push(mesh)
        return patient(await mesh)
      },
    },
    'carillon/guard': guard,
    'carillon/testing': { createTestMesh },
    pino: await import('pino'),
    'node:async_hooks': await import('node:async_hooks'),
    'node:sqlite': await import('node:sqlite'),
    'node:test': { test: (_: string, body: () => Promise<void>) => tests.push(body) },
    'node:assert/strict': await import('node:assert/strict'),
  }
  const plain = language === 'ts' ? stripTypeScriptTypes(code) : code
  const body = plain.replace(
    /^import (?:(\w+)|(\{.*?\})) from ('.*?')$/gm,
    (_, whole: string | undefined, names: string | undefined, from: string) =>
      `const ${names ?? `{ default: ${whole} }`} = modules[${from}]`,
  )
  const AsyncFunction = (async () => {}).constructor as new (
    ...parts: string[]
  ) => (...args: unknown[]) => Promise<void>
  const program = new AsyncFunction('modules', 'require', 'console', body)
  await program(modules, (name: string) => modules[name], { log: (...what: unknown[]) => printed.push(what) })
  for (const each of tests) await each()
  // Wait for the nodes to close, which also covers work that the program did not await.
  for (const mesh of meshes) await (await mesh).node.closed
  return { compared: compare(code, printed), tests: tests.length }
}

/** Wraps the node so that waiting for a task's result advances virtual time. */
function patient(mesh: TestMesh): unknown {
  return new Proxy(mesh.node, {
    get(node, property) {
      const value: unknown = Reflect.get(node, property, node)
      if (property === 'watch') return (filter?: object) => patientEvents(mesh, node.watch(filter))
      if (property === 'result') return (id: string) => mesh.until(node.result(id), { within: '30 days' })
      if (property !== 'schedule' || typeof value !== 'function') return value
      return async (...args: unknown[]) => {
        const made = (await value.apply(node, args)) as carillon.Task | carillon.Task[]
        const waiting = (task: carillon.Task) => ({
          ...task,
          result: () => mesh.until(task.result(), { within: '30 days' }),
        })
        return Array.isArray(made) ? made.map(waiting) : waiting(made)
      }
    },
  })
}

function patientEvents<T>(mesh: TestMesh, events: AsyncIterable<T>): AsyncIterable<T> {
  const iterator = events[Symbol.asyncIterator]()
  const next = (): Promise<IteratorResult<T>> => mesh.until(iterator.next())
  return { [Symbol.asyncIterator]: () => ({ next, return: () => iterator.return?.() ?? next() }) }
}

/** Checks each `console.log(...) // value` line whose comment is a value. Each such line must print once. */
export function compare(code: string, printed: readonly unknown[][]): number {
  const left = [...printed]
  let compared = 0
  for (const [, text = ''] of code.matchAll(/console\.log\(.*\) \/\/ (.+)$/gm)) {
    if (!/^[[{\d]|^(?:'[^']*'|true|false)$/.test(text)) continue
    const expected: unknown = new Function(`return (${text})`)()
    const at = left.findIndex(([first]) => isDeepStrictEqual(first, expected))
    if (at === -1) throw new Error(`nothing printed is ${text}; there is ${inspect(printed, { depth: 5 })}`)
    left.splice(0, at + 1)
    compared++
  }
  return compared
}
