import { globSync, lstatSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { beforeAll, describe, expect, test } from 'vitest'
import { APP_OUTPUT, ON_DISK, runApp } from './app.ts'
import { copyProject, installProject, npm, outputOf, ROOT, tarball } from './project.ts'

let managers: string
let registry: string
beforeAll(async () => {
  managers = await copyProject('managers')
  await npm(['install', '--prefer-offline', '--ignore-scripts', '--no-audit'], managers)
  registry = await outputOf(managers, ['npm', 'config', 'get', 'registry'])
})

describe('an installation', () => {
  test('with npm stays within 26 packages and 31 MB on disk', async () => {
    const folder = await installProject('app')
    const packages = (await outputOf(folder, ['npm', 'ls', '--all', '--parseable'])).split('\n').slice(1)
    expect(packages.length).toBeLessThanOrEqual(26)
    // Count whole 4 KiB blocks, as `du` does on common file systems.
    const sizes = globSync('node_modules/**', { cwd: folder }).map(
      file => Math.ceil(lstatSync(join(folder, file)).size / 4096) * 4096,
    )
    expect(sizes.reduce((sum, size) => sum + size)).toBeLessThanOrEqual(31_000_000)
  })

  test('with pnpm runs tasks', async () => {
    const folder = await copyProject('app')
    const pnpm = join(managers, 'node_modules', '@pnpm', `exe.${process.platform}-${process.arch}`, 'pnpm')
    await writeFile(join(folder, 'pnpm-workspace.yaml'), 'allowBuilds:\n  classic-level: false\n')
    await outputOf(folder, [pnpm, 'add', `--registry=${registry}`, '--store-dir=store', await tarball()])
    expect(await runApp(folder, ON_DISK)).toBe(APP_OUTPUT)
  })

  test("with Yarn Plug'n'Play runs tasks", async () => {
    const folder = await copyProject('app')
    const yarn = join(managers, 'node_modules', '.bin', 'yarn')
    const env = {
      YARN_NPM_REGISTRY_SERVER: registry,
      YARN_UNSAFE_HTTP_WHITELIST: new URL(registry).hostname,
      YARN_GLOBAL_FOLDER: join(folder, 'global'),
      YARN_ENABLE_TELEMETRY: '0',
    }
    await writeFile(join(folder, 'yarn.lock'), '')
    await outputOf(folder, [yarn, 'add', `carillon@file:${await tarball()}`], env)
    expect(await outputOf(folder, [yarn, 'node', 'app.mjs', JSON.stringify(ON_DISK)], env)).toBe(APP_OUTPUT)
  })

  // npm installs every development dependency for this build, which takes minutes.
  test.runIf(process.env.TEST_GIT_INSTALL === '1')(
    'from a git URL builds the last commit and runs tasks',
    async () => {
      const folder = await copyProject('app')
      const commit = await outputOf(ROOT, ['git', 'rev-parse', 'HEAD'])
      await npm(['install', '--prefer-offline', '--no-audit', `git+${pathToFileURL(ROOT)}#${commit}`], folder)
      expect(await runApp(folder, ON_DISK)).toBe(APP_OUTPUT)
    },
  )
})
