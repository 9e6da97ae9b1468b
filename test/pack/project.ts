/**
 * Installs the packed package into copies of the projects in `projects/`, and runs commands in them. Set TEST_TARBALL
 * to test an existing tarball instead of building one.
 */

import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { cp, mkdir, mkdtemp, writeFile } from 'node:fs/promises'
import { delimiter, dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { VERSION } from '../../src/package-version.ts'

export const ROOT = join(import.meta.dirname, '..', '..')
const RUN_DIRECTORY = process.env.TEST_RUN_DIRECTORY as string

interface RunOptions {
  readonly cwd: string
  readonly env?: NodeJS.ProcessEnv
}

interface Ended {
  readonly code: number | null
  readonly stdout: string
  readonly stderr: string
}

/** A command that takes this long is killed. */
const HANG_MS = 240_000

/** Returns the path of the packed package. The first caller in a test run builds it, and the others wait. */
export async function tarball(runDirectory = RUN_DIRECTORY): Promise<string> {
  if (process.env.TEST_TARBALL !== undefined) return process.env.TEST_TARBALL
  const folder = process.env.TEST_PACK_DIRECTORY ?? join(runDirectory, 'packed')
  const finished = join(folder, 'finished')
  const isFirst = await mkdir(folder).then(
    () => true,
    () => false,
  )
  if (isFirst) await npm(['pack', '--pack-destination', folder], ROOT).finally(() => writeFile(finished, ''))
  for (const deadline = Date.now() + HANG_MS; !existsSync(finished); await sleep(50))
    if (Date.now() > deadline) throw new Error(`Another test did not finish packing within ${HANG_MS} ms.`)
  return join(folder, `carillon-${VERSION}.tgz`)
}

/** Merges the named folders of `projects/` into a new directory, which is removed after the test run. */
export async function copyProject(...names: string[]): Promise<string> {
  const folder = await mkdtemp(join(RUN_DIRECTORY, 'project-'))
  for (const name of names) await cp(join(import.meta.dirname, 'projects', name), folder, { recursive: true })
  return folder
}

/** Copies a project, and installs its dependencies and the packed package without running install scripts. */
export async function installProject(...names: string[]): Promise<string> {
  const folder = await copyProject(...names)
  await npm(['install', '--prefer-offline', '--ignore-scripts', '--no-audit', await tarball()], folder)
  return folder
}

/** Runs a command with the project's tools on the PATH, and returns its stdout. Rejects if the command fails. */
export async function outputOf(
  cwd: string,
  [command, ...args]: readonly [string, ...string[]],
  env: NodeJS.ProcessEnv = {},
): Promise<string> {
  const PATH = [join(cwd, 'node_modules', '.bin'), cleanEnvironment().PATH].join(delimiter)
  const { code, stdout, stderr } = await run(command, args, { cwd, env: { PATH, ...env } })
  if (code !== 0) throw new Error(`${command} ${args.join(' ')} ended with ${code}\n${stdout}\n${stderr}`)
  return stdout.trim()
}

/** Runs the npm that started this test, or else the npm on the PATH. */
export async function npm(args: readonly string[], cwd: string): Promise<void> {
  const script = process.env.npm_execpath
  const known = script !== undefined && /npm-cli\.c?js$/.test(script) && existsSync(script)
  const [command, first] = known ? [process.execPath, [script]] : ['npm', []]
  const { code, stdout, stderr } = await run(command, [...first, ...args], { cwd })
  if (code !== 0) throw new Error(`npm ${args.join(' ')} ended with ${code}\n${stdout}\n${stderr}`)
}

/** Runs a command to completion. On timeout the command is killed and its exit code is null. */
export function run(command: string, args: readonly string[], { cwd, env }: RunOptions): Promise<Ended> {
  const { promise, resolve, reject } = Promise.withResolvers<Ended>()
  const child = spawn(command, args, {
    cwd,
    env: { ...cleanEnvironment(), ...env },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  let stdout = ''
  let stderr = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    stdout += text
  })
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    stderr += text
  })
  const limit = setTimeout(() => {
    stderr += `\nkilled: no end after ${HANG_MS} ms`
    child.kill('SIGKILL')
  }, HANG_MS)
  child.once('error', reject)
  child.once('close', code => resolve({ code, stdout, stderr }))
  return promise.finally(() => clearTimeout(limit))
}

/**
 * Returns the environment without npm's and vitest's variables. CA settings are kept because the registry may need
 * them.
 */
export function cleanEnvironment(): NodeJS.ProcessEnv {
  const clean: NodeJS.ProcessEnv = {}
  for (const [name, value] of Object.entries(process.env)) {
    if (
      /^(?:npm_(?!config_)|npm_config_local_prefix$|VITEST|NODE_(?!EXTRA_CA_CERTS$)|INIT_CWD$|TEST$|PROD$|DEV$)/.test(
        name,
      )
    )
      continue
    clean[name] = value
  }
  clean.PATH = [dirname(process.execPath), process.env.PATH].join(delimiter)
  return clean
}
