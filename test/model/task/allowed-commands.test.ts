/** Tests which payloads an allowlist admits, and that its announced form routes them in the same way. */

import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import fc from 'fast-check'
import { expect, onTestFinished, test } from 'vitest'
import {
  type AllowedCommand,
  type CommandPayload,
  whyForbidden,
} from '../../../src/model/task/allowed-commands.ts'
import { CommandAllowlist, encodeAllowlist } from '../../../src/model/wire/command-allowlist.ts'

const admits = (entry: AllowedCommand, payload: CommandPayload): boolean =>
  whyForbidden(payload, [entry]) === undefined
const routes = (entry: AllowedCommand, payload: CommandPayload): boolean =>
  new CommandAllowlist(encodeAllowlist([entry])).allows(payload)

test.each([
  ['echo *', `echo 'a; b' "c $HOME \\" 5$" d\\;e *.txt ~ a#b # note`, true],
  ['echo *', "echo 'two\nlines'", true],
  ['cd /srv && make *', 'cd /srv && make all', true],
  ['/opt/jobs/*', '/opt/jobs/daily/report.sh ../out', true],
  ['A=* echo *', 'echo a', true],
  ['*', 'a | b', true],
  ...['; b', '| b', '& b', '> b', '< b', '\nb', '$(b)', '`b`', '"$(b)"', "'", "$'\\'';b #'", "#'\nb #'"].map(
    (rest): [string, string, boolean] => ['echo *', `echo a ${rest}`, false],
  ),
  ['echo "*', `echo "'$(b)'"`, false],
  ['/opt/jobs/*', '/opt/jobs/../../bin/sh', false],
  ['/opt/jobs/*', '/opt/jobs/.""./b', false],
  ['SHELL=/bin/bash /opt/jobs/*', 'SHELL=/bin/bash /opt/jobs/../../bin/sh', false],
  ['cd /srv && ./jobs/*', 'cd /srv && ./jobs/../../bin/sh', false],
  ['cd /srv && ./jobs/*', 'cd /srv && ./jobs/report ../out', true],
])('the entry %j admits %j: %s', (entry, command, isAdmitted) => {
  expect([admits(entry, { command }), routes(entry, { command })]).toEqual([isAdmitted, isAdmitted])
})

test.each<[string, Omit<CommandPayload, 'command'>, boolean]>([
  ['job $A', { env: { A: '1' }, shell: '/bin/sh', cwd: '/', stdin: 'text' }, true],
  ['job $AB', { env: { A: '1' } }, false],
  ['$HOME/job', { env: { HOME: '/tmp' } }, false],
  ['job', { shell: '/bin/bash' }, false],
  ['job', { as: 'cron', shell: '/bin/bash', env: { PATH: '/usr/local/bin:/bin', MAILTO: '' } }, true],
  ['job', { as: 'cron', env: { PATH: '/bin:' } }, false],
  ['job', { as: 'cron', env: { BASH_ENV: '/tmp/x' } }, false],
])('the entry %j admits the settings %j: %s', (command, settings, isAdmitted) => {
  const payload = { command, ...settings }
  expect([admits(command, payload), routes(command, payload)]).toEqual([isAdmitted, isAdmitted])
})

test("routing uses any entry's declarations, and leaves a malformed payload to the worker", () => {
  const list = new CommandAllowlist(encodeAllowlist(['A=* job *', 'SHELL=/opt/a:b B=* job *']))
  const allows = (settings: object): boolean => list.allows({ command: 'job 1', ...settings })
  const declared = [{ env: { A: '' } }, { env: { B: '' }, shell: '/opt/a:b' }]
  const malformed = [{ env: null }, { env: 'C=1' }, { env: { C: 1 } }, { shell: null }]
  expect([...declared, ...malformed].filter(each => !allows(each))).toEqual([])
  expect([{ env: { A: '', B: '' } }, { shell: '/bin/zsh' }].filter(allows)).toEqual([])
})

test('a rejection names the entry that would admit the payload', () => {
  const payload = { command: 'job 1', shell: '/bin/bash', env: { A: '1' } }
  const entry = 'SHELL=/bin/bash A=* job *'
  expect(whyForbidden(payload, ['job *'])).toContain(JSON.stringify(entry))
  expect([admits(entry, payload), admits(entry, { ...payload, shell: '/bin/zsh' })]).toEqual([true, false])
})

test("a crontab's line admits only its own payload", () => {
  const line = { command: 'rm cache/*', env: { A: '1' }, as: 'cron', user: 'nobody' } as const
  const job = { crontab: 'tab', payload: line }
  const changes = [{}, { user: undefined }, { env: { A: '2' } }, { shell: '/x' }, { command: 'rm cache/a' }]
  for (const check of [admits, routes])
    expect(changes.map(change => check(job, { ...line, ...change }))).toEqual([
      true,
      false,
      false,
      false,
      false,
    ])
  expect(admits(job, { command: line.command })).toBe(false)
})

test.for(['/bin/sh', '/bin/bash'].filter(existsSync))('%s runs only one program for admitted text', shell => {
  const pieces = [...' \n\t\'"\\$`(){}[];&|<>#*=!', 'x', ' x', '$x', '$(x)', '`x`', ';x', '\nx', "'", '"']
  const suffixes = fc.sample(fc.array(fc.constantFrom(...pieces), { maxLength: 7 }), {
    numRuns: 20_000,
    seed: 115,
  })
  const commands = ['a ', 'a "', "a '", 'a $', 'a \\'].flatMap(prefix =>
    suffixes.map(each => prefix + each.join('')).filter(command => admits(`${prefix}*`, { command })),
  )
  expect(commands.length).toBeGreaterThan(3000)
  const cwd = mkdtempSync(join(tmpdir(), 'carillon-allowlist-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))
  const lines = commands.map(command => `eval '${command.replaceAll("'", "'\\''")}'`)
  const input = ['a() { printf .; }', 'x() { echo x ran >&2; }', ...lines, ''].join('\n')
  const { stdout, stderr } = spawnSync(shell, ['-s'], { cwd, input, env: { PATH: cwd }, encoding: 'utf8' })
  expect([stderr, stdout.length, readdirSync(cwd)]).toEqual(['', commands.length, []])
})
