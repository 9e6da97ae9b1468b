import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { globSync } from 'node:fs'
import { rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { freePort } from '../support/free-port.ts'
import { cleanEnvironment, copyProject, installProject, outputOf } from './project.ts'

test('a Next.js standalone build runs without the project that built it', async () => {
  const project = await installProject('next')
  await outputOf(project, ['next', 'build'], { NEXT_TELEMETRY_DISABLED: '1' })
  const cwd = join(await copyProject(), 'standalone')
  await rename(join(project, '.next', 'standalone'), cwd)
  await rm(project, { recursive: true })
  // A node also starts without this addon, but with a weaker lock on its data directory.
  expect(globSync('node_modules/fs-native-extensions/**/*.node', { cwd })).not.toEqual([])

  const port = await freePort()
  const env = { ...cleanEnvironment(), HOSTNAME: '127.0.0.1', PORT: String(port) }
  const server = spawn(process.execPath, ['server.js'], { cwd, env, stdio: ['ignore', 'ignore', 'inherit'] })
  const exited = once(server, 'exit')
  onTestFinished(async () => {
    server.kill('SIGKILL')
    await exited
  })
  const response = await vi.waitFor(() => fetch(`http://127.0.0.1:${port}/run`, { method: 'POST' }), 120_000)
  expect(await response.json()).toEqual({ result: 42, dashboard: 200 })
})
