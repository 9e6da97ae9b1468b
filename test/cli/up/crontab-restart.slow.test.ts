/** Tests what a real daemon does with its crontab when it restarts. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, type TestContext, test, vi } from 'vitest'
import { freePort } from '../../support/free-port.ts'

const MAIN = join(import.meta.dirname, '../../../src/cli/main.ts')
const until = (check: () => void): Promise<void> => vi.waitFor(check, { timeout: 30_000, interval: 50 })

function newDir({ onTestFinished }: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-restart-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  return dir
}

/** Runs a daemon until it has started and `check` passes. Returns its output. */
async function runDaemon(cwd: string, flags: string[], check = (): void => {}): Promise<string> {
  const env = {
    ...process.env,
    NODE_COMPILE_CACHE: join(cwd, 'cache'),
    CARILLON_SECRET: 'the-secret-of-this-restart',
  }
  const child = spawn(process.execPath, [MAIN, 'up', '--http', 'off', '--grace', '500ms', ...flags], {
    cwd,
    env,
  })
  const closed = once(child, 'close')
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', chunk => {
      output += chunk
    })
  try {
    await until(() => expect(output).toContain('fired'))
    await until(check)
  } finally {
    child.kill('SIGTERM')
    await closed
  }
  return output
}

test.concurrent('an interrupted @reboot job runs once after a restart, with the current variables', async context => {
  const dir = newDir(context)
  const marks = (): string => readFileSync(join(dir, 'marks'), 'utf8')
  for (const start of ['first', 'second']) {
    writeFileSync(join(dir, 'crontab'), `START=${start}\n@reboot echo $START >> '${dir}/marks'; sleep 60\n`)
    await runDaemon(dir, ['--crontab', 'crontab'], () => expect(marks()).toContain(start))
  }
  expect(marks()).toBe('first\nsecond\n')
}, 90_000)

test.concurrent('the summary counts @reboot lines', async context => {
  const dir = newDir(context)
  writeFileSync(join(dir, 'crontab'), '@reboot true\n')
  expect(await runDaemon(dir, ['--crontab', 'crontab'])).toContain('0 unchanged, 1 @reboot line\n')
}, 90_000)

test.concurrent('an older copy of a shared crontab restores a deleted line, with a warning', async context => {
  const dir = newDir(context)
  const listen = `127.0.0.1:${await freePort()}`
  const startWith = (copy: string) => runDaemon(dir, ['--listen', listen, '--crontab', `${copy}/crontab`])
  const write = (copy: string, jobs: string[]): void => {
    mkdirSync(join(dir, copy), { recursive: true })
    writeFileSync(join(dir, copy, 'crontab'), jobs.map(job => `0 3 29 2 * echo ${job}\n`).join(''))
  }
  write('old', ['a', 'b'])
  expect(await startWith('old')).toContain('2 added')
  write('new', ['a'])
  expect(await startWith('new')).toContain('1 removed')
  const output = await startWith('old')
  expect(output).toContain('is older than the cancellation of crontab:crontab:')
  expect(output).toContain('carillon import crontab old/crontab --prune --force')
  expect(output).toMatch(/Added crontab:\S+ for all hosts, from old\/crontab:2/)
}, 90_000)
