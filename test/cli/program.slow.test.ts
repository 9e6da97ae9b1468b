import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { hostname, tmpdir } from 'node:os'
import { join } from 'node:path'
import fc from 'fast-check'
import { afterAll, describe, expect, test } from 'vitest'
import { COMMANDS } from '../../src/cli/specs/commands.ts'
import { formatDuration, relativeText, scheduleText, utcText, wallClockText } from '../../src/cli/texts.ts'
import { nearest } from '../../src/lib/nearest.ts'
import { formatExactDuration, parseDuration } from '../../src/model/task/schedule/duration.ts'
import { carillon, FakeNode, NOW, run } from './fake-node.ts'

const folder = mkdtempSync(join(tmpdir(), 'carillon-cli-'))
afterAll(() => rmSync(folder, { recursive: true }))

describe('help', () => {
  test.each(COMMANDS.map(({ name }) => name))(
    'of %s has examples, --help, and fits 100 columns',
    async name => {
      const { code, out, err } = await carillon([...name.split(' '), '--help'])
      expect(code).toBe(0)
      expect(err).toBe('')
      expect(out).toMatch(/\nExamples:\n {2}\$ .*carillon/)
      expect(out).toContain('--help')
      for (const line of out.split('\n')) expect(line.length).toBeLessThanOrEqual(100)
    },
  )

  test('at the top level lists every command', async () => {
    for (const argv of [[], ['--help']]) {
      const { code, out } = await carillon(argv)
      expect(code).toBe(0)
      for (const { name } of COMMANDS) expect(out).toContain(`\n  ${name.split(' ')[0]}`)
    }
    expect((await carillon(['--version'])).out).toBe(
      `${JSON.parse(readFileSync(join(import.meta.dirname, '..', '..', 'package.json'), 'utf8')).version}\n`,
    )
  })

  test.each(COMMANDS.flatMap(({ name, examples }) => examples.map(example => [name, example] as const)))(
    'of %s: the example `%s` parses',
    async (_, example) => {
      const part = example.split(' | ').find(each => /(?:^|\bxargs )carillon (?!completion)/.test(each))
      if (part === undefined) return expect(example).toContain('carillon completion')
      const argv = [...part.replace(/^.*?carillon /, '').matchAll(/'([^']*)'|(\S+)/g)].map(
        match => match[1] ?? match[2] ?? '',
      )
      if (argv[0] === 'up') argv.push('--handlers', join(folder, 'none.ts'))
      // These two commands write files. Give `init` a non-empty directory and `install-service` a temporary one.
      if (argv[0] === 'init') argv[1] = import.meta.dirname
      if (argv[0] === 'install-service') argv.push('--to', folder)
      if (part.includes('xargs')) argv.push('some-id')
      const node = new FakeNode()
      node.results = [run({})]
      const { err } = await carillon(argv, { stdin: '* * * * * x', node })
      expect(err).not.toMatch(/unknown|missing|too many|--help/)
    },
  )
})

describe('errors are one line with a remedy', () => {
  test.each([
    [
      ['import', 'tab', '--dry-run'],
      'carillon: missing subcommand: use `carillon import crontab FILE`, or replace crontab with one of: kubernetes, eventbridge, systemd, bullmq, pg-boss, graphile-worker, agenda; see `carillon import --help`\n',
    ],
    [
      ['import', '--dry-run', 'tab'],
      'carillon: missing subcommand: use `carillon import crontab FILE`, or replace crontab with one of: kubernetes, eventbridge, systemd, bullmq, pg-boss, graphile-worker, agenda; see `carillon import --help`\n',
    ],
    [['lss'], "carillon: unknown command 'lss' (did you mean ls?); see `carillon --help`\n"],
    [
      ['ls', '--stat', 'dead'],
      "carillon: unknown option '--stat' (did you mean --state?); see `carillon ls --help`\n",
    ],
    [
      ['ls', 'x'],
      "carillon: too many arguments for 'ls'. Expected 0 arguments but got 1: x; see `carillon ls --help`\n",
    ],
    [['show'], "carillon: missing required argument 'id'; see `carillon show --help`\n"],
    [['ls', '--limit'], "carillon: option '-n, --limit <n>' argument missing; see `carillon ls --help`\n"],
    [
      ['import'],
      /^carillon: missing subcommand: use `carillon import crontab FILE`, or replace crontab with one of: kubernetes, eventbridge, systemd, bullmq, pg-boss, graphile-worker, agenda; see/,
    ],
    [
      ['completion', 'tcsh'],
      /^carillon: .*'tcsh' is invalid for argument 'shell'\. Allowed choices are bash, zsh, fish; see/,
    ],
    [['ls', '--limit', 'x'], /^carillon: --limit is 'x'. Expected an integer/],
    [
      ['ls', '--url', 'http://127.0.0.1:7410/?x=1'],
      /^carillon: --url is 'http.*'\. Expected the URL of a node/,
    ],
    [
      ['ls', '--url', 'http://me:hidden@127.0.0.1:7410'],
      /^carillon: --url must not contain a user name or password\. (?!.*hidden)/,
    ],
    [['ls', '--url', 'nonsense'], /^carillon: --url is 'nonsense'\. Expected the URL of a node/],
  ])('%j', async (argv, why) => {
    const { code, out, err } = await carillon(argv)
    expect(code).toBe(2)
    expect(out).toBe('')
    if (typeof why === 'string') expect(err).toBe(why)
    else expect(err).toMatch(why)
    expect(err.split('\n')).toHaveLength(2)
    const json = await carillon([...argv, '--json'])
    if (argv[0] !== 'completion' && argv.at(-1) !== '--limit')
      expect(Object.keys(JSON.parse(json.err) as object)).toEqual(['error'])
  })

  test('an internal error has a stack trace only with CARILLON_DEBUG', async () => {
    const node = new FakeNode()
    node.status = async () => {
      throw new TypeError('x is not\na function')
    }
    const { code, err } = await carillon(['status'], { node })
    expect(code).toBe(1)
    expect(err).toBe(
      'carillon: Internal error: TypeError: x is not a function. Set CARILLON_DEBUG=1 to see the stack trace.\n',
    )
    const debug = await carillon(['status'], {
      node,
      env: { CARILLON_URL: 'http://127.0.0.1:1', CARILLON_DEBUG: '1' },
    })
    expect(debug.err).toMatch(/\n +at /)
  })
})

test.each([['preview 0 9 * * 1-5'], ['schedule mail --cron 0 9 * * 1-5']])(
  '%s: an unquoted pattern gets a hint about quoting',
  async line => {
    const { code, err } = await carillon(line.split(' '))
    expect([code, err]).toEqual([2, expect.stringContaining('quote values that contain spaces or *')])
  },
)

test.each([
  ['--delay', '--after'],
  ['--timezone', '--tz'],
  ['--attempts', '--retry'],
  ['--data-dir', undefined],
  ['--pattern', '--cron'],
  ['--unique-key', '--key'],
  ['--token', '--token-file, or set CARILLON_TOKEN'],
])('the unknown flag schedule %s gets the suggestion %s', async (flag, ours) => {
  const { code, err } = await carillon(['schedule', 'mail', flag, '5'])
  expect(code).toBe(2)
  expect(err).toContain(`unknown option '${flag}'`)
  if (ours === undefined) expect(err).not.toContain('use --')
  else expect(err).toContain(`use ${ours};`)
})

test.each([
  ['runs --task nightly', 'carillon runs nightly'],
  ['runs --state failed --task=nightly@17 --json', 'carillon runs nightly@17'],
  ['show --id nightly', 'carillon show nightly'],
  ['runs --task', 'carillon runs ID'],
  ['retry --run --wait', 'carillon retry ID'],
])('%s: the error says to pass the id as an argument', async (line, instead) => {
  const { code, err } = await carillon(line.split(' '))
  expect([code, err]).toEqual([
    2,
    expect.stringMatching(/unknown option '--(task|id|run)[^ ]*: pass the ID as an argument: /),
  ])
  expect(err).toContain(`: ${instead}; see`)
})

describe('node discovery', () => {
  const api = { url: 'http://127.0.0.1:7410', pid: 1, token: 'from-the-directory' }
  const findApi = async () => api
  const data = join(folder, 'data')
  mkdirSync(data)
  const tokenFile = join(folder, 'token')
  writeFileSync(tokenFile, 'from-a-file\n')

  test.each([
    [
      '--url goes first',
      ['--url', 'http://h:1'],
      { CARILLON_URL: 'http://e:1', CARILLON_TOKEN: 't' },
      'http://h:1',
      't',
    ],
    [
      'a line end behind a variable is none of it',
      [],
      { CARILLON_URL: 'http://e:1\r', CARILLON_TOKEN: 't\r\n' },
      'http://e:1',
      't',
    ],
    ['nor of the directory', [], { CARILLON_DATA: `${data}\n` }, api.url, api.token],
    ['then CARILLON_URL', [], { CARILLON_URL: 'http://e:1' }, 'http://e:1', undefined],
    ['then the data directory', ['--data', data], {}, api.url, api.token],
    ['CARILLON_DATA names it', [], { CARILLON_DATA: data }, api.url, api.token],
    ['a token file goes before all', ['--data', data, '--token-file', tokenFile], {}, api.url, 'from-a-file'],
    [
      'its token serves the same address',
      ['--url', `${api.url}/`, '--data', data],
      {},
      `${api.url}/`,
      api.token,
    ],
    [
      'and no other',
      ['--url', 'http://127.0.0.1:7411', '--data', data],
      {},
      'http://127.0.0.1:7411',
      undefined,
    ],
  ])('%s', async (_, flags, env, url, token) => {
    const { addresses, code, err } = await carillon(['ls', ...flags], { env, nodes: { findApi } })
    expect(err).toBe('')
    expect(code).toBe(0)
    expect(addresses).toMatchObject([{ url, token }])
  })

  test("never sends the token to a dead node's address", async () => {
    const nodes = { findApi, isAlive: () => false }
    const { addresses, code, err } = await carillon(['ls', '--data', data], { env: {}, nodes })
    expect(addresses).toEqual([])
    expect(code).toBe(3)
    expect(err).toBe(
      `carillon: No node is running in ${data}. Start a node with \`carillon up --data ${data}\`, or connect to one with --url.\n`,
    )
    const named = await carillon(['ls', '--url', api.url, '--data', data], { env: {}, nodes })
    expect(named.addresses).toMatchObject([{ url: api.url, token: undefined }])
  })

  describe('in a data directory with slots', () => {
    const slotted = (): string => join(folder, 'slotted')
    const slot = (n: number): string => join(slotted(), `slot-${n}`)
    const apiOf = (n: number) => ({
      url: `http://127.0.0.1:${7500 + n}`,
      pid: n,
      token: `token-of-slot-${n}-0000`,
    })
    const nodes = (living: readonly number[]) => ({
      findApi: async (dir: string) => {
        const n = [2, 9, 10].find(each => slot(each) === dir)
        return n === undefined ? undefined : apiOf(n)
      },
      isAlive: (pid: number) => living.includes(pid),
    })
    const ls = (living: readonly number[], ...flags: string[]) =>
      carillon(['ls', ...flags], { env: {}, nodes: nodes(living) })

    for (const n of [2, 9, 10]) mkdirSync(slot(n), { recursive: true })

    test('uses the first live node and reports the choice if there are several', async () => {
      const several = await ls([9, 10], '--data', slotted())
      expect(several.addresses).toMatchObject([{ url: apiOf(9).url, token: apiOf(9).token }])
      expect(several.err).toBe(
        `carillon: Using the node in ${slot(9)}. Another node is running in ${slot(10)}.\n`,
      )
      const one = await ls([10], '--data', slotted())
      expect([one.addresses, one.err]).toMatchObject([[{ url: apiOf(10).url }], ''])
      const named = await ls([9, 10], '--data', slot(10))
      expect([named.addresses, named.err]).toMatchObject([[{ url: apiOf(10).url }], ''])
    })

    test('sends an address only the token of its own slot', async () => {
      const { addresses } = await ls([9, 10], '--data', slotted(), '--url', apiOf(10).url)
      expect(addresses).toMatchObject([{ url: apiOf(10).url, token: apiOf(10).token }])
      const dead = await ls([9], '--data', slotted(), '--url', apiOf(10).url)
      expect(dead.addresses).toMatchObject([{ url: apiOf(10).url, token: undefined }])
    })

    test('requires an explicit node for drain', async () => {
      const { addresses, code, err } = await carillon(['drain', '--data', slotted()], {
        env: {},
        nodes: nodes([9, 10]),
      })
      expect([addresses, code]).toEqual([[], 2])
      expect(err).toBe(`carillon: Nodes are running in ${slot(9)} and ${slot(10)}. Select one with --data.\n`)
    })

    test('names a node that has no HTTP API', async () => {
      const owner = join(slot(9), 'OWNER')
      writeFileSync(owner, JSON.stringify({ pid: 4712, host: hostname() }))
      const { code, err } = await ls([4712], '--data', slotted())
      rmSync(owner)
      expect(code).toBe(3)
      expect(err).toContain(
        `${slot(9)} is in use by process 4712, which has no HTTP API. Start the node with http:`,
      )
    })

    test('reports that no node is running', async () => {
      const { code, err } = await ls([], '--data', slotted())
      expect([code, err]).toEqual([
        3,
        `carillon: No node is running in any slot of ${slotted()}. Start a node with \`carillon up --data ${slotted()}\`, or connect to one with --url.\n`,
      ])
    })
  })

  test('waits for the API of a starting node', async () => {
    const starting = join(folder, 'starting')
    mkdirSync(starting)
    const startedAt = new Date(NOW - 1000).toISOString()
    writeFileSync(join(starting, 'OWNER'), JSON.stringify({ pid: 4713, host: hostname(), startedAt }))
    const found = { url: 'http://127.0.0.1:7413', pid: 4713, token: 'token-of-the-node-4713' }
    let looks = 0
    const { addresses, err } = await carillon(['ls', '--data', starting], {
      env: {},
      nodes: { findApi: async () => (++looks > 3 ? found : undefined), isAlive: pid => pid === 4713 },
    })
    expect([addresses, err]).toMatchObject([[{ url: found.url, token: found.token }], ''])
  })

  test('explains why no node was found', async () => {
    const of = (...argv: string[]) => carillon(['ls', ...argv], { env: {} })
    const none = await of('--data', join(folder, 'none'))
    expect(none.code).toBe(3)
    expect(none.err).toMatch(
      /^carillon: No node was found, because the data directory .*none does not exist\. Start a node with `carillon up --data /,
    )
    const notDirectory = await of('--data', tokenFile)
    expect(notDirectory.code).toBe(2)
    expect(notDirectory.err).toContain('is not a directory')
    const noToken = await of('--url', 'http://h:1', '--token-file', join(folder, 'none'))
    expect(noToken.code).toBe(2)
    expect(noToken.err).toContain('the token file')
    const used = join(folder, 'used')
    mkdirSync(used)
    writeFileSync(join(used, 'OWNER'), JSON.stringify({ pid: 4711, host: hostname() }))
    const noApi = await of('--data', used)
    expect(noApi.code).toBe(3)
    expect(noApi.err).toContain(
      `${used} is in use by process 4711, which has no HTTP API. Start the node with http:`,
    )
    writeFileSync(join(used, 'OWNER'), JSON.stringify({ pid: 1, host: 'of-a-container' }))
    const elsewhere = await carillon(['ls', '--data', used], {
      env: {},
      nodes: { findApi: async () => api, isAlive: () => false },
    })
    expect([elsewhere.addresses, elsewhere.err]).toEqual([
      [],
      `carillon: ${used} is in use by process 1 on host of-a-container. Connect to that node with --url and --token-file. On its own host, its URL is ${api.url}\n`,
    ])
    const denied = await carillon(['ls', '--data', data], {
      env: {},
      nodes: {
        findApi: async () => {
          throw Object.assign(new Error('EACCES: permission denied'), { code: 'EACCES' })
        },
      },
    })
    expect(denied.code).toBe(3)
    expect(denied.err).toMatch(
      /^carillon: No permission to read the data directory .*\(EACCES\)\. Run this command as the user/,
    )
  })
})

describe('text helpers', () => {
  test('durations and relative times are formatted compactly', () => {
    const lengths = [0, 999, 1000, 1940, 9960, 12_600, 59_700, 61_000, 3_600_000, 93_784_000]
    expect(lengths.map(formatDuration)).toEqual([
      '0ms',
      '999ms',
      '1s',
      '1.9s',
      '10s',
      '13s',
      '1m',
      '1m 1s',
      '1h',
      '1d 2h',
    ])
    expect(relativeText(NOW - 90_000, NOW)).toBe('1m 30s ago')
    expect(relativeText(NOW + 5900, NOW)).toBe('in 5s')
    expect(relativeText(NOW + 10, NOW)).toBe('now')
    expect(wallClockText(NOW, 'Asia/Kolkata')).toBe('2026-11-27 17:30:00')
    expect(utcText(NOW + 5)).toBe('2026-11-27T12:00:00.005Z')
    expect(
      scheduleText(
        { kind: 'every', everyMs: 5_400_000, from: 'completion', anchor: 0, jitterMs: 500 },
        'UTC',
      ),
    ).toBe('every 1h30m after each run finishes, jitter up to 500ms')
  })

  test('formatExactDuration round-trips through parseDuration', () => {
    fc.assert(
      fc.property(fc.integer({ min: 0, max: 1e12 }), ms => {
        expect(parseDuration(formatExactDuration(ms), 'x')).toBe(ms)
      }),
    )
  })

  test('nearest suggests only similar names', () => {
    expect(nearest('hartbeat', ['report', 'heartbeat'])).toBe('heartbeat')
    expect(nearest('Report', ['report'])).toBe('report')
    expect(nearest('xyz', ['report', 'heartbeat'])).toBeUndefined()
  })
})
