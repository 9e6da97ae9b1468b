import { dirname } from 'node:path'
import fc from 'fast-check'
import { expect, test } from 'vitest'
import { addShellFunctions, appendWords, loadEnvironment } from '../../../src/cli/imports/unit-environment.ts'
import { isPosix } from '../../support/platform.ts'
import { carillon } from '../fake-node.ts'
import { commandOf, dryRun, filesOf, shell, strictRun } from './dry-run.ts'

const TIMER = '[Timer]\nOnCalendar=daily\n'
const unit = (service: string) => ({ 'a.timer': TIMER, 'a.service': `[Service]\nType=oneshot\n${service}` })
const run = async (service: string) => shell(commandOf((await dryRun('systemd', unit(service))).tasks[0]))

test.runIf(isPosix)(
  'parses environment files at each run, and neither executes nor copies them',
  async () => {
    const [path = ''] = filesOf({
      '1.env': `A=Tr0ub$dor&x; $(show no)\r\n; B=no\n B = it's "so" \nshow no\nexport C=no\nD="x\\"\\n" 'y'\nE=old`,
      '2.env': `E=a\\\nb\nWORDS=-x '* y' "" *`,
    })
    const service = `Environment=E=unit\nEnvironmentFile=${dirname(path)}/*.env\nExecStart=show \${A} \${B} $C \${D} $WORDS $E`
    expect(JSON.stringify(await dryRun('systemd', unit(service)))).not.toContain('Tr0ub')
    expect((await run(service)).lines).toEqual([
      `[Tr0ub$dor&x; $(show no)][it's "so"][x"\\ny][-x][* y][][*][ab]`,
    ])
  },
)

test.runIf(isPosix)('any list of words survives quoting in an environment file', () => {
  const word = fc.string({ unit: fc.constantFrom(...'aé \t\n"\'\\$`;#=*()') })
  const quote = (text: string): string => `"${text.replace(/["\\]/g, '\\$&')}"`
  const command = addShellFunctions(
    `${loadEnvironment('"$FILE"', false)} && ${appendWords('A')} && show "$@"`,
  )
  fc.assert(
    fc.property(fc.array(word, { minLength: 1 }), words => {
      const [FILE = ''] = filesOf({ env: `A=${quote(words.map(quote).join(' '))}\n` })
      expect(shell(command, { FILE }).lines.join('\n')).toBe(words.map(each => `[${each}]`).join(''))
    }),
    { numRuns: 25 },
  )
})

test.runIf(isPosix).each([
  ['ExecStart=eval show no', 127, ['']],
  ['ExecStart=A=b show no', 127, ['']],
  [
    'ExecStart=-show fail ; show \\; \\xc3\\xa9\\u00e9 \\\\\nExecStart=show fail',
    3,
    ['[fail]', '[;][éé][\\]', '[fail]'],
  ],
  ['WorkingDirectory=-/missing\nExecStart=show a', 0, ['[a]']],
  ['EnvironmentFile=/missing\nExecStart=-show a', 1, ['']],
  ['ExecCondition=sh -c "exit 255"\nExecStart=show a', 255, ['']],
])('runs %j as systemd does', async (service, status, lines) => {
  expect(await run(service)).toEqual({ status, lines })
})

test.each([
  ['a.service:4', 'ExecStart=/bin/a\n  --flag'],
  ['does not start a comment', 'ExecStart=/bin/a # daily'],
  ["'Oneshot' instead of", 'ExecStart=/bin/a\nType=Oneshot'],
  ['Servce', 'ExecStart=/bin/a\n[Servce]\nUser=a'],
  ['spelling Environment', 'ExecStart=/bin/a\nenvironment=A=b'],
  ['not NAME=VALUE', 'ExecStart=/bin/a\nEnvironment=A=b c'],
  ['expands to nothing', 'ExecStart=/bin/a $HOME/b'],
  ['{{ folder }}', 'ExecStart=/bin/a {{ folder }}'],
  ['no-break space', 'ExecStart=/bin/a\u00a0b'],
])('--strict fails and names %s', async (cause, service) => {
  expect(await strictRun('systemd', unit(service))).toEqual([1, expect.stringContaining(cause)])
})

test.runIf(isPosix)('applies the overrides, masks and enablement in /etc to packaged units', async () => {
  const paths = filesOf({
    'usr/lib/systemd/system/db-on.timer': TIMER,
    'usr/lib/systemd/system/off.timer': TIMER,
    'usr/lib/systemd/system/masked.timer': TIMER,
    'etc/systemd/system/masked.timer': '',
    'etc/systemd/system/timers.target.wants/db-on.timer': TIMER,
    'etc/systemd/system/db-.timer.d/a.conf': '[Timer]\rOnCalendar=\rOnCalendar=03:00\rDeferReactivation=yes',
  })
  const { out } = await carillon(['import', 'systemd', ...paths.slice(0, 3), '--dry-run', '--json'])
  const { tasks, notTaken } = JSON.parse(out)
  expect(tasks.map(({ options }) => [options.cron, options.overlap, options.paused])).toEqual([
    ['0 3 * * *', 'skip', undefined],
    ['0 0 * * *', 'queue-one', true],
  ])
  expect(notTaken).toMatchObject([{ name: 'masked', reason: expect.stringContaining('is empty or masked') }])
})

test('names a trailing comment in a calendar event', async () => {
  const { notTaken } = await dryRun('systemd', { 'a.timer': '[Timer]\nOnCalendar=daily # checked' })
  expect(notTaken[0]?.reason).toContain('trailing comment')
})
