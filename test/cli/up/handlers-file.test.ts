import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, test } from 'vitest'
import { getHandlerPlacement } from '../../../src/api/handlers/handler-at.ts'
import { loadHandlers, REAL_MODULE_LOADER } from '../../../src/cli/up/handlers-file.ts'

const folder = mkdtempSync(join(tmpdir(), 'carillon-handlers-'))
afterAll(() => rmSync(folder, { recursive: true }))
const path = join(folder, 'handlers.ts')
writeFileSync(path, '')

const load = (module: Record<string, unknown>) =>
  loadHandlers(path, { ...REAL_MODULE_LOADER, load: async () => module })
const names = async (module: Record<string, unknown>) => Object.keys((await load(module)).handlers).sort()
const fn = () => 1

describe('a handlers file', () => {
  test('has its functions as handlers, or those of a default or `handlers` object', async () => {
    expect(await names({ one: fn, two: fn, three: 3 })).toEqual(['one', 'two'])
    expect(await names({ default: { 'email.send': fn }, sendEmail: fn })).toEqual(['email.send'])
    expect(await names({ handlers: { a: fn }, default: { b: fn } })).toEqual(['a', 'b'])
    // This is the shape that import() returns for a CommonJS module.
    expect(await names({ default: { c: fn }, c: fn, 'module.exports': { c: fn } })).toEqual(['c'])
  })

  test('can define a handler by module location and execution mode', async () => {
    const at = new URL('resize.ts', import.meta.url)
    const { handlers } = await load({
      one: fn,
      resize: { at, run: 'thread', concurrency: 2 },
      more: { run: 1 },
    })
    expect(Object.keys(handlers)).toEqual(['one', 'resize'])
    expect(getHandlerPlacement(handlers.resize)).toMatchObject({
      options: { concurrency: 2 },
      workers: { run: 'thread', file: at.href },
    })
    expect(await names({ default: { a: { at } } })).toEqual(['a'])
    await expect(load({ resize: { at, run: 'threads' } })).rejects.toThrow(/run is "threads"/)
  })

  test('may have tasks', async () => {
    expect((await load({ a: fn, tasks: [{ id: 'x', name: 'a' }] })).tasks).toEqual([{ id: 'x', name: 'a' }])
    await expect(load({ a: fn, tasks: 5 })).rejects.toThrow('must be an array of task options')
  })

  test('without handlers is rejected with a hint', async () => {
    await expect(load({ default: 5 })).rejects.toThrow(/exports no handlers\. Use `export function/)
  })

  test('with ESM syntax in a CommonJS package is rejected with a remedy', async () => {
    const failed = new SyntaxError("Unexpected token 'export'")
    await expect(
      loadHandlers(path, { ...REAL_MODULE_LOADER, load: () => Promise.reject(failed) }),
    ).rejects.toThrow(`makes this file CommonJS. Rename the file to ${path.replace('.ts', '.mts')}, or run`)
  })

  test('that is not UTF-8 is rejected', async () => {
    const latin1 = join(folder, 'latin1.mjs')
    writeFileSync(latin1, Buffer.from("export const a = () => 'M\u00fcller'", 'latin1'))
    await expect(loadHandlers(latin1)).rejects.toThrow(
      /latin1\.mjs is not UTF-8 \(line 1 has an invalid byte\)/,
    )
  })

  test('in TypeScript needs a Node that strips types', async () => {
    await expect(
      loadHandlers(path, { load: async () => ({ a: fn }), stripsTypes: false, nodeVersion: 'v22.12.0' }),
    ).rejects.toThrow(
      `${path} is TypeScript, and this Node.js version (v22.12.0) cannot strip types. Use Node 22.18 or newer, set NODE_OPTIONS=--experimental-strip-types, or compile the file to JavaScript.`,
    )
  })
})
