import { mkdtempSync, realpathSync, rmSync } from 'node:fs'
import { homedir, tmpdir, userInfo } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { runCommand } from '../../../src/adapters/shell/shell.ts'
import { isPosix } from '../../support/platform.ts'

const never = new AbortController().signal
const folder = realpathSync(mkdtempSync(join(tmpdir(), 'carillon-home-')))

beforeAll(() => {
  vi.stubEnv('CARILLON_SECRET', 'a secret of many characters')
  vi.stubEnv('CARILLON_PREVIOUS_SECRET', 'an old secret of many characters')
  vi.stubEnv('CARILLON_TOKEN', 'a token of many characters')
  vi.stubEnv('OF_THE_NODE', 'yes')
  vi.stubEnv('LOGNAME', undefined)
  vi.stubEnv('USER', undefined)
})

afterAll(() => {
  vi.unstubAllEnvs()
  rmSync(folder, { recursive: true })
})

async function around(spec: object): Promise<{ cwd: string | undefined; env: Record<string, string> }> {
  const { stdout } = await runCommand({ command: 'pwd -P; env', ...spec }, never)
  const [cwd, ...lines] = stdout.trimEnd().split('\n')
  const env = Object.fromEntries(lines.map(line => line.split(/=(.*)/s, 2))) as Record<string, string>
  return { cwd, env }
}

describe.runIf(isPosix)('a command scheduled through the API', () => {
  test("inherits the node's environment and working directory, but not its secrets", async () => {
    // The test runner sets this variable, which is not a secret.
    const watchdog = process.env.CARILLON_WATCHDOG
    vi.stubEnv('CARILLON_WATCHDOG', undefined)
    onTestFinished(() => void vi.stubEnv('CARILLON_WATCHDOG', watchdog))
    const { cwd, env } = await around({ env: { OWN: 'too' } })
    expect(cwd).toBe(realpathSync('.'))
    expect(env).toMatchObject({ OF_THE_NODE: 'yes', OWN: 'too' })
    expect(Object.keys(env).filter(name => name.startsWith('CARILLON_'))).toEqual([])
  })

  test('can use the database URL, which is redacted from its output', async () => {
    const url = 'postgres://app:hush@db/app'
    vi.stubEnv('CARILLON_STORE', url)
    onTestFinished(() => void vi.stubEnv('CARILLON_STORE', undefined))
    const command = `test "$CARILLON_STORE" = ${url} && env | grep STORE= && echo "no $CARILLON_STORE" >&2`
    expect(await runCommand({ command }, never)).toMatchObject({
      exitCode: 0,
      stdout: expect.stringContaining('CARILLON_STORE=[CARILLON_STORE]\n'),
      stderr: 'no [CARILLON_STORE]\n',
    })
  })

  test('receives a token that is set in its own env', async () => {
    const { env } = await around({ env: { CARILLON_TOKEN: 'of another node' } })
    expect(env.CARILLON_TOKEN).toBe('of another node')
  })
})

describe.runIf(isPosix)('a command as cron runs it', () => {
  test("starts in HOME with only cron's environment variables", async () => {
    const { cwd, env } = await around({ as: 'cron', env: { MAILTO: 'ann' } })
    const { username } = userInfo()
    expect(cwd).toBe(realpathSync(homedir()))
    expect(env).toMatchObject({
      MAILTO: 'ann',
      HOME: homedir(),
      LOGNAME: username,
      USER: username,
      SHELL: '/bin/sh',
      PATH: expect.stringMatching(/^\/usr\/bin:\/bin(?::|$)/) as string,
    })
    // The last three are the shell's own.
    const others = Object.keys(env).filter(name => !/^(?:MAILTO|HOME|LOGNAME|USER|SHELL|PATH)$/.test(name))
    expect(others.filter(name => !/^(?:PWD|OLDPWD|SHLVL|_)$/.test(name))).toEqual([])
  })

  test("uses the crontab's variables, except LOGNAME", async () => {
    const own = { HOME: folder, PATH: '/bin:/usr/bin', LOGNAME: 'another', LANG: 'C' }
    const { cwd, env } = await around({ as: 'cron', env: own, shell: '/bin//sh' })
    expect(cwd).toBe(folder)
    expect(env).toMatchObject({ ...own, LOGNAME: userInfo().username, SHELL: '/bin//sh' })
  })

  test('honours cwd and falls back to / if HOME does not exist', async () => {
    expect((await around({ as: 'cron', cwd: folder })).cwd).toBe(folder)
    vi.stubEnv('HOME', join(folder, 'none'))
    expect((await around({ as: 'cron' })).cwd).toBe('/')
  })
})
