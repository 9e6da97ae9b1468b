import { execFile } from 'node:child_process'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import {
  CommandFailed,
  type CommandResult,
  runCommand,
  type ShellCommand,
  shellHandler,
} from '../../../src/adapters/shell/shell.ts'
import { isPosix } from '../../support/platform.ts'

const never = new AbortController().signal

const run = (spec: ShellCommand, signal = never): Promise<CommandResult> => runCommand(spec, signal)

function handle(allow: boolean | readonly string[], payload: unknown): Promise<CommandResult> {
  return shellHandler({ allow })({ payload, signal: never })
}

async function rejection(promise: Promise<unknown>): Promise<Error & { retryable?: boolean }> {
  return promise.then(
    () => {
      throw new Error('it should have been refused')
    },
    (error: Error) => error,
  )
}

/** A command sends this signal to notify the test that it is ready. */
const READY = 'kill -USR2 $PPID'

function abortWhenReady(): AbortSignal {
  const abort = new AbortController()
  process.once('SIGUSR2', () => abort.abort())
  return abort.signal
}

/** A killed process keeps its pid as a zombie (state Z) until its parent reaps it. */
function isRunning(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return !existsSync('/proc/self/stat') || !readFileSync(`/proc/${pid}/stat`, 'utf8').includes(') Z ')
  } catch {
    return false
  }
}

/** Runs the shell code `before`, then the module in a child process. Returns the output. */
function inProcess(module: string, before = ''): Promise<string> {
  const source = `import { runCommand } from ${JSON.stringify(import.meta.resolve('../../../src/adapters/shell/shell.ts'))}
    const run = (command, signal = new AbortController().signal, more = {}) => runCommand({ command, ...more }, signal)
    ${module}`
  const args = [process.execPath, '--input-type=module', '-e', source]
  return new Promise((resolve, reject) => {
    execFile('/bin/sh', ['-c', `${before}\nexec "$@"`, 'sh', ...args], (error, stdout) =>
      error === null ? resolve(stdout) : reject(error),
    )
  })
}

describe.runIf(isPosix)('a command', () => {
  test('gives its output, its exit code and how long it took', async () => {
    const from = performance.now()
    const result = await run({ command: 'echo out; echo err >&2' })
    const { durationMs, ...rest } = result
    expect(rest).toEqual({
      exitCode: 0,
      signal: null,
      stdout: 'out\n',
      stderr: 'err\n',
      stdoutTruncated: false,
      stderrTruncated: false,
    })
    expect(Number.isInteger(durationMs)).toBe(true)
    expect(durationMs).toBeGreaterThanOrEqual(0)
    expect(durationMs).toBeLessThanOrEqual(Math.ceil(performance.now() - from))
  })

  test('that fails resolves with its exit code', async () => {
    expect(await run({ command: 'exit 7' })).toMatchObject({ exitCode: 7, signal: null })
  })

  test('that is not found exits with 127 and is named on stderr', async () => {
    const { exitCode, stderr } = await run({ command: 'no-such-command-here --now' })
    expect(exitCode).toBe(127)
    expect(stderr).toContain('no-such-command-here')
  })

  test('that is killed reports the signal', async () => {
    expect(await run({ command: 'kill -9 $$' })).toMatchObject({ exitCode: null, signal: 'SIGKILL' })
  })

  test('receives optional stdin and may ignore it', async () => {
    expect((await run({ command: 'cat', stdin: 'é\nlast' })).stdout).toBe('é\nlast')
    expect((await run({ command: 'cat' })).stdout).toBe('')
    expect((await run({ command: 'true', stdin: 'x'.repeat(1_000_000) })).exitCode).toBe(0)
  })

  test('honours env, cwd and shell', async () => {
    const { stdout } = await run({
      command: 'echo "$GREETING in $PWD, $(test -n "$PATH" && echo path)"',
      env: { GREETING: 'hi' },
      cwd: '/',
    })
    expect(stdout).toBe('hi in /, path\n')
    expect((await run({ command: 'ignored', shell: '/bin/echo' })).stdout).toBe('-c ignored\n')
  })

  test('fails with a clear error if its shell or directory is missing', async () => {
    expect((await rejection(run({ command: 'ls', shell: '/no/such/shell' }))).message).toMatch(
      /^Cannot start \/no\/such\/shell: /,
    )
    expect((await rejection(run({ command: 'ls', cwd: '/no/such/folder' }))).message).toMatch(
      /^Cannot start \S+ in \/no\/such\/folder/,
    )
  })
})

describe.runIf(isPosix)('the start of a command', () => {
  test('passes on no file descriptors except the standard streams', async () => {
    // Like the database, Bash opens files without O_CLOEXEC. Node passes such descriptors on to its children.
    const files = await inProcess(
      `process.stdout.write((await run('for file in /dev/fd/*; do [ -e "$file" ] && echo "\${file##*/}"; done')).stdout)`,
      'exec 7</dev/null',
    )
    expect(files.trim().split('\n').slice(0, 3)).toEqual(['0', '1', '2'])
    expect(files).not.toContain('7')
  })

  test.each([
    [130_000, 'a'],
    [131_071, 'a'],
    [131_072, 'a'],
    [60_000, '€'],
  ])('supports a quoted command with %d repetitions of %s', async (count, letter) => {
    const long = letter.repeat(count)
    const { stdout, stderr, exitCode } = await run({
      command: `text='${long}'\necho "\${#text} $0 $#"; cat; (exit 3)`,
      stdin: 'input',
    })
    expect([stderr, exitCode]).toEqual(['', 3])
    expect(stdout).toMatch(/^\d+ \/bin\/sh 0\ninput$/)
  })

  test('fails permanently if a variable exceeds the system limit', async () => {
    const error = await rejection(run({ command: 'true', env: { LONG: 'x'.repeat(3_000_000) } }))
    expect(error.message).toContain('E2BIG')
    expect(error.retryable).toBe(false)
  })

  test('waits for file descriptors and fails with a retryable error if aborted', async () => {
    const said = await inProcess(
      `import { closeSync, openSync } from 'node:fs'
      await run('true')
      const taken = []
      try { for (;;) taken.push(openSync('/dev/null')) } catch {}
      const given = new AbortController()
      const refused = run('echo never', given.signal).catch(error => error)
      const waiting = run('echo late')
      setTimeout(() => given.abort(), 300)
      const error = await refused
      console.log(/EMFILE/.test(error.message), error.retryable)
      for (const file of taken) closeSync(file)
      console.log((await waiting).stdout)`,
      'ulimit -n 100',
    )
    expect(said).toBe('true undefined\nlate\n\n')
  })
})

describe.runIf(isPosix)('process exit', () => {
  test('by SIGKILL ends running commands too', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'carillon-shell-'))
    const file = join(folder, 'pid')
    const killed = inProcess(
      `process.once('SIGUSR2', () => process.kill(process.pid, 'SIGKILL'))
      await run('sleep 100 & echo $! > ${file}; kill -USR2 $PPID; wait')`,
    )
    await expect(killed).rejects.toMatchObject({ signal: 'SIGKILL' })
    const pid = Number(readFileSync(file, 'utf8'))
    rmSync(folder, { recursive: true })
    await expect.poll(() => isRunning(pid)).toBe(false)
  })

  test('kills running commands, even if they ignore SIGTERM', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'carillon-shell-'))
    const file = join(folder, 'pid')
    await inProcess(
      `process.once('SIGUSR2', () => process.exit(0))
      await run('trap "" TERM; echo $$ > ${file}; kill -USR2 $PPID; while :; do sleep 1; done')`,
    )
    const pid = Number(readFileSync(file, 'utf8'))
    rmSync(folder, { recursive: true })
    expect(isRunning(pid)).toBe(true)
    await expect.poll(() => isRunning(pid)).toBe(false)
  })
})

describe.runIf(isPosix)('output', () => {
  test('above the limit keeps its head and tail, separately for each stream', async () => {
    const command = 'printf "begin"; head -c 300000 /dev/zero | tr "\\0" x; printf "end"; echo short >&2'
    const result = await run({ command, outputMaxBytes: 100 })
    expect(result).toMatchObject({ stdoutTruncated: true, stderrTruncated: false, stderr: 'short\n' })
    expect(result.stdout).toBe(`begin${'x'.repeat(45)}\n[...]\n${'x'.repeat(47)}end`)
  })

  test.each([
    [9, false],
    [10, false],
    [11, true],
  ])('of %d bytes with a limit of 10 is truncated: %s', async (length, cut) => {
    const text = 'abcdefghijk'.slice(0, length)
    const { stdout, stdoutTruncated } = await run({ command: `printf ${text}`, outputMaxBytes: 10 })
    expect(stdoutTruncated).toBe(cut)
    expect(stdout).toBe(cut ? 'abcde\n[...]\nghijk' : text)
  })

  test('within the limit keeps a multibyte character at its midpoint intact', async () => {
    const result = await run({ command: 'printf abcdéfg', outputMaxBytes: 10 })
    expect([result.stdout, result.stdoutTruncated]).toEqual(['abcdéfg', false])
  })

  test('of a background job is awaited and captured', async () => {
    const { stdout, exitCode } = await run({ command: '(sleep 0.3; echo late) & echo soon' })
    expect([stdout, exitCode]).toEqual(['soon\nlate\n', 0])
  })

  test('that a background job redirects does not delay the run', async () => {
    const { stdout } = await run({ command: 'sleep 600 >/dev/null 2>&1 & echo $!' })
    // It is alive, and no longer a child of the test.
    expect(process.kill(Number(stdout), 'SIGTERM')).toBe(true)
  })
})

describe.runIf(isPosix)('an abort', () => {
  test('ends the whole process group', async () => {
    // A child that lived on would keep the output open, and the end would wait for it.
    const command = `sh -c "trap : INT; sleep 600" & sleep 600 & ${READY}; wait`
    const result = await run({ command, killAfterMs: 600_000 }, abortWhenReady())
    expect(result).toMatchObject({ exitCode: null, signal: 'SIGTERM' })
  })

  test('sends SIGKILL to a command that ignores SIGTERM', async () => {
    const command = `trap "" TERM; ${READY}; sleep 30; sleep 30`
    const result = await run({ command, killAfterMs: 50 }, abortWhenReady())
    expect(result).toMatchObject({ exitCode: null, signal: 'SIGKILL' })
    expect(result.durationMs).toBeGreaterThanOrEqual(50)
  })

  test('kills the rest of the process group after the shell exits', async () => {
    const stubborn = `(trap "" TERM; echo $$; ${READY}; exec sh -c 'echo $$; exec sleep 30 >/dev/null 2>&1')`
    const { stdout } = await run({ command: `${stubborn}; true`, killAfterMs: 300 }, abortWhenReady())
    const [, left] = stdout.split('\n')
    await expect.poll(() => isRunning(Number(left))).toBe(false)
  })

  test('does not hang on a detached process that holds stdout open', async () => {
    const gone = `set -m; sleep 600 & echo $!; ${READY}; wait`
    const { stdout, signal } = await run({ command: gone, killAfterMs: 100 }, abortWhenReady())
    const pid = Number.parseInt(stdout, 10)
    if (isRunning(pid)) process.kill(pid)
    expect(signal).toBe('SIGTERM')
  })

  test('before the start prevents the command', async () => {
    await expect(run({ command: 'true' }, AbortSignal.abort())).rejects.toMatchObject({ name: 'AbortError' })
  })

  test.runIf(process.platform === 'linux')(
    'while the pipes are being opened prevents the command',
    async () => {
      const abort = new AbortController()
      const result = run({ command: 'true' }, abort.signal)
      abort.abort()
      await expect(result).rejects.toBe(abort.signal.reason)
    },
  )

  test('after the end does nothing', async () => {
    const abort = new AbortController()
    const result = await run({ command: 'true' }, abort.signal)
    abort.abort()
    expect(result.exitCode).toBe(0)
  })
})

describe.runIf(isPosix)('the handler', () => {
  test('gives the result of a command that succeeds', async () => {
    expect(await handle(true, { command: 'echo hi', env: { A: 'b' } })).toMatchObject({
      exitCode: 0,
      stdout: 'hi\n',
    })
  })

  test('fails with a retryable error that quotes the last stderr line', async () => {
    const error = await rejection(handle(true, { command: 'echo first >&2; echo "the last" >&2; exit 3' }))
    expect(error).toBeInstanceOf(CommandFailed)
    expect(error.message).toBe('exit code 3: the last')
    expect((error as CommandFailed).result.exitCode).toBe(3)
    expect(error.retryable).toBeUndefined()
    expect((await rejection(handle(true, { command: 'kill -9 $$' }))).message).toBe('signal SIGKILL')
  })

  test('quotes stdout in the error if stderr is empty', async () => {
    const error = await rejection(handle(true, { command: 'echo checking; echo "3 rows damaged"; exit 1' }))
    expect(error.message).toBe('exit code 1: 3 rows damaged')
    expect(error).toMatchObject({ stdout: 'checking\n3 rows damaged\n', stderr: '' })
  })

  test.each<[boolean | readonly string[], string, boolean]>([
    [true, 'true', true],
    [false, 'true', false],
    [[], 'true', false],
    [['true', 'echo hi'], 'true', true],
    [['echo hi'], 'echo hi there', false],
    [['echo *'], 'echo hi there', true],
    [['echo *'], 'echo', false],
    [['true'], ' true', false],
  ])('if %j is allowed: does %j run? %s', async (allow, command, runs) => {
    if (runs) return expect(await handle(allow, { command })).toMatchObject({ exitCode: 0 })
    const error = await rejection(handle(allow, { command }))
    expect(error.message).toContain(`The command ${JSON.stringify(command)} is not allowed`)
    expect(error.retryable).toBe(false)
  })

  test("runs a crontab's line as its user, or not at all", async () => {
    const payload = { command: 'id -un >/dev/stdout; echo $LOGNAME', as: 'cron', user: 'nobody' }
    if (process.getuid?.() !== 0) return expect(handle(true, payload)).rejects.toThrow('only root can')
    expect((await handle(true, payload)).stdout).toBe('nobody\nnobody\n')
    for (const user of ['no-such-user', 'a;b'])
      await expect(handle(true, { ...payload, user })).rejects.toThrow(`Cannot run the command as ${user}`)
  })

  test.runIf(process.platform === 'linux' && process.getuid?.() === 0)(
    "gives a command its user's supplementary groups, and its variables only as that user",
    async () => {
      // This `id` adds groups, so that the test need not change the machine's accounts.
      const bin = mkdtempSync(join(tmpdir(), 'carillon-id-'))
      const id = '#!/bin/sh\nif [ "$1" = -G ]; then echo 4001 4002; else exec /usr/bin/id "$@"; fi\n'
      writeFileSync(join(bin, 'id'), id, { mode: 0o755 })
      vi.stubEnv('PATH', `${bin}:${process.env.PATH}`)
      onTestFinished(() => {
        vi.unstubAllEnvs()
        rmSync(bin, { recursive: true })
      })
      // The dynamic loader of each process that has these variables creates a file, which only root could do here.
      const env = { TEXT: "it's\n$HOME", LD_DEBUG: 'statistics', LD_DEBUG_OUTPUT: join(bin, 'loaded') }
      const command = 'grep ^Groups /proc/$$/status; echo "$LOGNAME $TEXT $EXPORTS."'
      const { stdout } = await handle(true, { command, as: 'cron', user: 'nobody', env })
      expect(stdout).toMatch(/^Groups:\s+4001 4002 ?$/m)
      expect(stdout).toContain("nobody it's\n$HOME .")
      expect(readdirSync(bin)).toEqual(['id'])
    },
  )

  test("runs a stored task with the current variables of its crontab's line", async () => {
    const payload = { command: 'echo $A', as: 'cron', env: { A: 'new' } } as const
    const handler = shellHandler({ allow: [{ crontab: 'tab', payload, owner: { task: 'line', host: 'a' } }] })
    const stored = { payload: { ...payload, env: { A: 'old' } }, signal: never }
    expect((await handler({ ...stored, taskId: 'line' })).stdout).toBe('new\n')
    await expect(handler({ ...stored, taskId: 'other' })).rejects.toThrow('is not allowed')
  })

  test.each<[unknown, RegExp]>([
    [undefined, /needs a command/],
    [{}, /needs a command/],
    [{ command: '' }, /needs a command/],
    [{ command: ['ls'] }, /needs a command/],
    [{ command: 'ls', cwd: 5 }, /cwd of a shell task must be a string, not number/],
    [{ command: 'ls', shell: null }, /shell of a shell task must be a string/],
    [{ command: 'ls', stdin: {} }, /stdin of a shell task must be a string/],
    [{ command: 'ls', env: 'A=b' }, /env of a shell task/],
    [{ command: 'ls', env: { A: 1 } }, /env of a shell task/],
  ])('rejects the payload %j without a retry', async (payload, why) => {
    const error = await rejection(handle(true, payload))
    expect(error.message).toMatch(why)
    expect(error.retryable).toBe(false)
  })
})
