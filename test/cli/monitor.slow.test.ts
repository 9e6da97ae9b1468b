import { spawn } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { expect, onTestFinished, test } from 'vitest'

const MAIN = join(import.meta.dirname, '../../src/cli/main.ts')

/** Starts `carillon up --json` and returns its `started` event or its stderr. */
async function up(...flags: string[]): Promise<{ dir: string; monitor?: string; errors: string }> {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-monitor-'))
  const child = spawn(
    process.execPath,
    [MAIN, 'up', '--data', join(dir, 'data'), '--http', 'off', '--json', ...flags],
    { stdio: ['ignore', 'pipe', 'pipe'] },
  )
  const ended = new Promise<void>(resolve => child.once('close', () => resolve()))
  onTestFinished(async () => {
    child.kill('SIGTERM')
    await ended
    rmSync(dir, { recursive: true, force: true })
  })
  let errors = ''
  child.stderr.on('data', chunk => {
    errors += chunk
  })
  for await (const line of createInterface(child.stdout)) {
    const { type, monitor } = JSON.parse(line) as { type: string; monitor?: string }
    if (type === 'started') return { dir, errors, ...(monitor === undefined ? {} : { monitor }) }
  }
  await ended
  return { dir, errors }
}

test('the token of the metrics is in the data directory', async () => {
  const { dir, monitor } = await up('--monitor', '127.0.0.1:0')
  expect((await fetch(`${monitor}/metrics`)).status).toBe(401)
  const token = readFileSync(join(dir, 'data/METRICS_TOKEN'), 'utf8').trim()
  const answer = await fetch(`${monitor}/metrics`, { headers: { authorization: `Bearer ${token}` } })
  expect(await answer.text()).toContain('\ncarillon_takes_work 1\n')
})

test('--public-metrics serves metrics without a token and requires --monitor', async () => {
  const { monitor } = await up('--monitor', '0', '--public-metrics')
  expect((await fetch(`${monitor}/metrics`)).status).toBe(200)
  expect((await up('--public-metrics')).errors).toContain('requires --monitor')
})
