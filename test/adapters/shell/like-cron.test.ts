/** Runs crontab lines in a real shell. The expected behaviour is that of Debian's cron 3.0pl1-162. */

import { execSync } from 'node:child_process'
import { describe, expect, test } from 'vitest'
import { type CommandResult, shellHandler } from '../../../src/adapters/shell/shell.ts'
import { parseCrontab } from '../../../src/model/task/crontab/parse.ts'
import { RESULT_BYTES_MAX } from '../../../src/model/wire/worker-protocol.ts'
import { isLinux, isPosix } from '../../support/platform.ts'

function runLine(line: string, variables = ''): Promise<CommandResult> {
  const { command, stdin, env, shell } = parseCrontab(`${variables}\n@reboot ${line}\n`, { form: 'user' })
    .entries[0]!
  const payload = { command, stdin, env, shell, as: 'cron' }
  return shellHandler({ allow: true })({ payload, signal: new AbortController().signal })
}

describe.runIf(isPosix)('as in cron, a crontab line', () => {
  test.each([
    ['reads the text after %', String.raw`cat%a%b\%c\d\\e\\%f`, 'a\nb%c\\d\\\\e\\%f\n'],
    ['reads nothing after a final %', 'cat%', ''],
    ['reads its input from /dev/stdin', 'cat /dev/stdin%a', 'a\n'],
    ['reads an empty /dev/stdin if it has no input', 'cat /dev/stdin', ''],
    ['appends to /dev/stdout', 'echo a >> /dev/stdout 2>&1', 'a\n'],
    ['writes from the background after its shell exits', '(sleep 0.1; echo late) &', 'late\n'],
    ['gets SIGPIPE in a pipeline', 'exec 3>&1; (yes; echo $? >&3) | true', '141\n'],
  ])('%s', async (_, line, stdout) => {
    expect(await runLine(line)).toMatchObject({ stdout, stderr: '' })
  })

  test('gets its variables without expansion', async () => {
    const { stdout } = await runLine('echo "$A|$B|$C"', 'A = $HOME/x  \nB=~/x\nC=a # comment')
    expect(stdout).toBe('$HOME/x|~/x|a # comment\n')
  })

  test("inherits the daemon's umask", async () => {
    expect((await runLine('umask')).stdout).toBe(execSync('umask').toString())
  })

  test.runIf(isLinux)('leads its own session and has no terminal', async () => {
    const { stdout } = await runLine('set -- $(cat /proc/$$/stat); echo $(($1 == $6)) $7')
    expect(stdout).toBe('1 0\n')
  })

  test('succeeds with a large binary output', async () => {
    const result = await runLine('echo first; head -c 60000 /dev/zero | tee /dev/stderr; echo last')
    expect(Buffer.byteLength(JSON.stringify(result))).toBeLessThanOrEqual(RESULT_BYTES_MAX)
    expect(result).toMatchObject({ stdoutTruncated: true, stderrTruncated: true })
    expect(result.stdout.replaceAll('\0', '')).toBe('first\n\n[...]\nlast\n')
  })
})
