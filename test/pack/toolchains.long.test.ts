/** Tests the packed package with compilers, bundlers and package linters. */

import { cp, mkdir, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { freePort } from '../support/free-port.ts'
import { hasMongo, MongoServer } from '../support/mongo-server.ts'
import { hasPostgres, PostgresServer } from '../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../support/redis-server.ts'
import { APP_OUTPUT, ON_DISK, runApp } from './app.ts'
import { copyProject, installProject, outputOf, tarball } from './project.ts'

let tools: string
beforeAll(async () => {
  tools = await installProject('app', 'tools')
})

test('publint finds no problem', async () => {
  expect(await outputOf(tools, ['publint', '--strict', '--level=warning', await tarball()])).toContain(
    'All good',
  )
})

test('attw finds no problem', async () => {
  expect(await outputOf(tools, ['attw', await tarball()])).toContain('No problems found')
})

test.each([
  ['one copy', [], '1'],
  ['two copies', ['--no-experimental-require-module'], '2'],
])('import and require work together as %s', async (_, flags, copies) => {
  expect(await outputOf(tools, ['node', ...flags, 'both-formats.mjs'])).toBe(copies)
})

test.each([
  ['commonjs', 'node10', ['cts']],
  ['node16', 'node16', ['cts', 'mts']],
  ['nodenext', 'nodenext', ['cts', 'mts']],
  ['preserve', 'bundler', ['mts']],
])('TypeScript 5 compiles every entry point with module %s', async (module, resolution, extensions) => {
  const files = extensions.map(extension => `${module}.${extension}`)
  for (const file of files) await cp(join(tools, 'typed.ts'), join(tools, file))
  // The node16 mode loads the declarations of both formats, so the other modes need not check them again.
  const flags = `--strict --target es2022 --lib es2022 --module ${module} --moduleResolution ${resolution} --skipLibCheck ${module !== 'node16'}`
  await outputOf(tools, ['tsc', ...flags.split(' '), ...files])
  for (const file of files) expect(await outputOf(tools, ['node', file.replace(/ts$/, 'js')])).toBe('42')
})

describe('an esbuild bundle', () => {
  /** Bundles the application into a directory without node_modules. */
  async function bundle(file: string, ...flags: string[]): Promise<string> {
    const folder = await copyProject('app')
    await outputOf(tools, [
      'esbuild',
      'app.mjs',
      '--bundle',
      '--platform=node',
      `--outfile=${join(folder, file)}`,
      ...flags,
    ])
    return folder
  }

  test.each([
    ['esm', 'bundle.mjs'],
    ['cjs', 'bundle.cjs'],
  ])('in %s format runs a mesh and a client, and needs only classic-level', async (format, file) => {
    const folder = await bundle(file, `--format=${format}`, '--minify', '--keep-names')
    await expect(runApp(folder, { dataDir: 'unused' }, file)).rejects.toThrow(
      'Run `npm install classic-level@3`',
    )
    await mkdir(join(folder, 'node_modules'))
    const level = join('node_modules', 'classic-level')
    await symlink(join(tools, level), join(folder, level), 'junction')
    const network = {
      listen: `127.0.0.1:${await freePort()}`,
      mesh: { secret: 'the secret of the bundled mesh, for tests' },
    }
    expect(await runApp(folder, { ...ON_DISK, ...network }, file)).toBe(APP_OUTPUT)
  })

  test('runs workflows and the HTTP API when its names are minified', async () => {
    const folder = await copyProject()
    const flags = ['--bundle', '--minify', '--platform=node', `--outdir=${folder}`]
    await outputOf(tools, ['esbuild', 'features.cjs', ...flags])
    await writeFile(
      join(folder, 'main.cjs'),
      "require('./features.js').useFeatures({ store: 'memory' }).then(() => console.log('ok'))",
    )
    expect(await outputOf(folder, ['node', 'main.cjs'])).toBe('ok')
  })

  for (const [name, isInstalled, start] of [
    ['PostgreSQL', hasPostgres, () => PostgresServer.start()],
    ['Redis', hasRedis, () => RedisServer.start()],
    ['MongoDB', hasMongo, () => MongoServer.start()],
  ] as const)
    test.runIf(isInstalled)(`runs on ${name} without node_modules`, async () => {
      const server = await start()
      onTestFinished(() => server.stop())
      expect(await runApp(await bundle('bundle.cjs'), { store: await server.database() }, 'bundle.cjs')).toBe(
        APP_OUTPUT,
      )
    })

  test('of the HTTP client needs no Node.js module, so it runs in browsers', async () => {
    await writeFile(join(tools, 'browser.mjs'), "export { createHttpClient } from 'carillon/http'")
    const code = await outputOf(tools, [
      'esbuild',
      'browser.mjs',
      '--bundle',
      '--platform=browser',
      '--format=esm',
    ])
    expect(code).toContain('function createHttpClient(')
  })

  test('prefers a database driver that is installed beside it', async () => {
    const folder = await bundle('bundle.cjs')
    await mkdir(join(folder, 'node_modules'))
    await writeFile(join(folder, 'node_modules', 'pg.js'), 'process.exit(17)')
    const store = `postgres://127.0.0.1:${await freePort()}/jobs`
    await expect(runApp(folder, { store }, 'bundle.cjs')).rejects.toThrow('exited with code 17')
  })
})
