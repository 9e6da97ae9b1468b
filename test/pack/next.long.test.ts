import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { globSync } from 'node:fs'
import { rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { freePort } from '../support/free-port.ts'
import { cleanEnvironment, copyProject, installProject, outputOf } from './project.ts'

const SUCCESS = { results: [42, 42], dashboard: 200 }
const HANDLER_URL = new URL('./projects/app/double.mjs', import.meta.url).href

let external: string
let bundled: string
beforeAll(async () => {
  const project = await installProject('next')
  external = await buildStandalone(project, { EXTERNAL: '1' })
  bundled = await buildStandalone(project, { EXTERNAL: '' })
  await rm(project, { recursive: true })
}, 600_000)

describe('a Next.js standalone build', () => {
  test('runs tasks without any setting', async () => {
    expect(await runTasks(bundled)).toEqual(SUCCESS)
  })

  test('names the setting that a data directory needs', async () => {
    expect(await runTasks(bundled, 'data')).toContain("set serverExternalPackages: ['carillon']")
  })

  test('uses a data directory with that setting', async () => {
    // A node also starts without this addon, but with a weaker lock on its data directory.
    expect(globSync('node_modules/fs-native-extensions/**/*.node', { cwd: external })).not.toEqual([])
    expect(await runTasks(external, 'data')).toEqual(SUCCESS)
  })
})

async function buildStandalone(project: string, env: NodeJS.ProcessEnv): Promise<string> {
  await outputOf(project, ['next', 'build'], { NEXT_TELEMETRY_DISABLED: '1', ...env })
  const folder = join(await copyProject(), 'standalone')
  await rename(join(project, '.next', 'standalone'), folder)
  await rm(join(project, '.next'), { recursive: true })
  return folder
}

async function runTasks(cwd: string, dataDir?: string): Promise<unknown> {
  const port = await freePort()
  const env = {
    ...cleanEnvironment(),
    HOSTNAME: '127.0.0.1',
    PORT: String(port),
    DATA_DIR: dataDir,
    HANDLER_URL,
  }
  const server = spawn(process.execPath, ['server.js'], { cwd, env, stdio: ['ignore', 'ignore', 'inherit'] })
  const exited = once(server, 'exit')
  onTestFinished(async () => {
    server.kill('SIGKILL')
    await exited
  })
  const response = await vi.waitFor(() => fetch(`http://127.0.0.1:${port}/run`, { method: 'POST' }), 120_000)
  return response.json()
}
