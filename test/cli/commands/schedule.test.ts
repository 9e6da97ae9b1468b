import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, test } from 'vitest'
import { CarillonError } from '../../../src/errors.ts'
import { carillon, FakeNode, NOW, run } from '../fake-node.ts'

const folder = mkdtempSync(join(tmpdir(), 'carillon-cli-'))
afterAll(() => rmSync(folder, { recursive: true }))

const file = (name: string, text: string | Uint8Array): string => {
  const path = join(folder, name)
  writeFileSync(path, text)
  return path
}

describe('scheduling one task', () => {
  test('applies the flags', async () => {
    const node = new FakeNode()
    const { code, out, err } = await carillon(
      [
        ...['schedule', 'report', '--id', 'nightly', '--cron', '30 2 * * *', '--tz', 'Europe/Paris'],
        ...['--payload', '{"n":1}', '--retry', '3', '--retry-kind', 'fixed', '--retry-base', '5s'],
        ...['--timeout', '1m', '--overlap', 'skip', '--misfire', 'all', '--tag', 'a', '--tag', 'b'],
        ...['--dst-gap', 'skip', '--priority', '-5', '--precision', 'high', '--jitter', '10s', '--max', '7'],
      ],
      { node },
    )
    expect(err).toBe('')
    expect(code).toBe(0)
    expect(out).toMatch(/^scheduled nightly, next in 13h 30m \(2026-11-28 01:30:0\d\)\n$/)
    expect(node.tasksById.get('nightly')).toMatchObject({
      name: 'report',
      payload: { n: 1 },
      schedule: { kind: 'cron', pattern: '30 2 * * *', tz: 'Europe/Paris', max: 7, jitterMs: 10_000 },
      policy: {
        retry: { kind: 'fixed', baseMs: 5000, max: 3 },
        timeoutMs: 60_000,
        overlap: 'skip',
        misfire: { kind: 'all' },
        tags: ['a', 'b'],
        priority: -5,
        precision: 'high',
      },
    })
  })

  test('rejects a pattern that may use Quartz weekday numbers', async () => {
    const { err, code } = await carillon(['preview', '0 0 9 ? * 2-6'])
    expect([code, err]).toEqual([2, expect.stringContaining("Sunday is 1, write '0 9 * * 1-5'")])
    expect((await carillon(['preview', '0 0 9 ? * MON'])).err).toBe('')
  })

  test('suggests only valid duration formats', async () => {
    const { err } = await carillon(['schedule', 'report', '--after', '10x'], { node: new FakeNode() })
    expect(err).toMatch(
      /^carillon: --after is '10x'\. Expected a duration like '500ms', .* \(ISO 8601\)\.\n$/,
    )
  })

  test('reports a due time in the past', async () => {
    const at = (text: string) => carillon(['schedule', 'report', '--at', text], { node: new FakeNode() })
    expect((await at('yesterday')).out).toMatch(/^scheduled \S+, due 1d 12h ago \(2026-11-26 00:00:00\)\n/)
    expect((await at('now')).out).not.toContain('due')
  })

  test('reads its payload from a file or from stdin', async () => {
    const node = new FakeNode()
    const path = file('payload.json', '{"from":"file"}')
    await carillon(['schedule', 'report', '--id', 'a', '--payload-file', path], { node })
    await carillon(['schedule', 'report', '--id', 'b', '--payload-file', '-'], { node, stdin: '["stdin"]' })
    expect(node.tasksById.get('a')?.payload).toEqual({ from: 'file' })
    expect(node.tasksById.get('b')?.payload).toEqual(['stdin'])
  })

  test('accepts a payload file with a BOM and never alters the payload', async () => {
    const node = new FakeNode()
    const bom = file('bom.json', '\ufeff{"to":"M\u00fcller"}\r\n')
    await carillon(['schedule', 'report', '--id', 'a', '--payload-file', bom], { node })
    expect(node.tasksById.get('a')?.payload).toEqual({ to: 'M\u00fcller' })
    const latin1 = file('latin1.json', Buffer.from('{"to":"M\u00fcller"}', 'latin1'))
    const wrong = await carillon(['schedule', 'report', '--payload-file', latin1], { node })
    expect(wrong.err).toBe(
      `carillon: the payload file ${latin1} is not UTF-8 (line 1 has an invalid byte). Save or send it as UTF-8.\n`,
    )
    const long = await carillon(['schedule', 'report', '--payload', '{"chat":1234567890123456789}'], { node })
    expect(long.err).toMatch(
      /^carillon: --payload: chat is 1234567890123456789, which would become 1234567890123456800 as /,
    )
    expect([wrong.code, long.code, node.tasksById.size]).toEqual([2, 2, 1])
  })

  test("reports that it uses the machine's time zone unless an offset or --tz is given", async () => {
    const node = new FakeNode()
    const local = await carillon(['schedule', 'report', '--id', 'a', '--at', '2026-12-01T09:00'], {
      node,
      zone: 'America/New_York',
    })
    expect(local.out).toContain("Times without an offset use this machine's time zone, America/New_York")
    expect(node.tasksById.get('a')?.nextAt).toBe(Date.UTC(2026, 11, 1, 14))
    const zoned = await carillon(
      ['schedule', 'report', '--id', 'b', '--at', '2026-12-01T09:00', '--tz', 'Asia/Tokyo'],
      { node, zone: 'America/New_York' },
    )
    expect(zoned.out).not.toContain('offset')
    expect(node.tasksById.get('b')?.nextAt).toBe(Date.UTC(2026, 11, 1, 0))
    await carillon(['schedule', 'report', '--id', 'c', '--at', '2026-12-01T09:00:00+02:00'], { node })
    expect(node.tasksById.get('c')?.nextAt).toBe(Date.UTC(2026, 11, 1, 7))
    await carillon(['schedule', 'report', '--id', 'd', '--at', String(NOW + 5000)], { node })
    expect(node.tasksById.get('d')?.nextAt).toBe(NOW + 5000)
  })

  test('reports whether the task was created, replaced or unchanged', async () => {
    const node = new FakeNode()
    const of = (every: string) => carillon(['schedule', 'report', '--id', 'x', '--every', every], { node })
    expect((await of('1h')).out).toContain('scheduled x')
    expect((await of('1h')).out).toContain('already exists, unchanged: x')
    expect((await of('2h')).out).toContain('replaced x')
  })

  test('accepts a shell command', async () => {
    const node = new FakeNode()
    const { code } = await carillon(['schedule', '--command', 'uname -s', '--id', 'u'], { node })
    expect(code).toBe(0)
    expect(node.tasksById.get('u')).toMatchObject({ name: 'command', payload: { command: 'uname -s' } })
  })

  test('rejects an unknown handler with a suggestion, unless --force is passed', async () => {
    const node = new FakeNode()
    const { code, err } = await carillon(['schedule', 'email.sned'], { node })
    expect(code).toBe(1)
    expect(err).toBe(
      "carillon: No handler is registered for 'email.sned'. Did you mean email.send? Registered handlers: command, email.send, report. Pass --force to schedule the task and let it wait for a worker.\n",
    )
    expect(node.tasksById.size).toBe(0)
    expect((await carillon(['schedule', 'email.sned', '--force'], { node })).code).toBe(0)
    expect(node.tasksById.size).toBe(1)
    node.handlers = ['report']
    const command = await carillon(['schedule', '--command', 'true'], { node })
    expect(command.code).toBe(1)
    expect(command.err).toContain(
      'Shell commands are disabled on this node. Start it with `carillon up --commands`',
    )
  })

  test.each([
    [['--every', '5 parsecs'], /--every is '5 parsecs'/],
    [['--payload', '{to: 1}'], /--payload is not valid JSON/],
    [['--payload', '1', '--payload-file', 'x'], /--payload cannot be combined with --payload-file/],
    [['--payload-file', '/nowhere/x'], /Cannot find the payload file \/nowhere\/x/],
    [['--payload-file', tmpdir()], /is a directory\. Pass a file/],
    [['--retry', 'many'], /--retry is 'many'/],
    [['--retry', 'off', '--retry-base', '1s'], /--retry off cannot be combined with other/],
    [['--priority', '200'], /--priority is '200'. Expected an integer from -100 to 100/],
    [['--cron', '61 * * * *'], /minute '61'/],
    [['--every', '1h', '--cron', '@daily'], /only one of/],
    [['--command', 'ls'], /schedule needs exactly one of/],
    [['--wait-max', 'x'], /--wait-max is 'x'/],
  ])('%j is rejected with a one-line error and exit code 2', async (flags, why) => {
    const { code, out, err } = await carillon(['schedule', 'report', ...flags])
    expect(err).toMatch(why)
    expect(err).toMatch(/^carillon: [^\n]+\n$/)
    expect(out).toBe('')
    expect(code).toBe(2)
  })

  test('--wait prints the result, and fails with the run', async () => {
    const node = new FakeNode()
    node.results = [undefined, run({ result: { sent: true } })]
    const well = await carillon(['schedule', 'report', '--wait'], { node })
    expect(well.out).toMatch(/completed in 1\.5s\n\{"sent":true\}\n$/)
    expect(well.code).toBe(0)
    node.results = [run({ state: 'failed', attempt: 5, error: { name: 'Error', message: 'no\nroute' } })]
    const failed = await carillon(['schedule', 'report', '--wait'], { node })
    expect(failed.out).toMatch(/failed in 1\.5s, 5 attempts\nno\\nroute\n$/)
    expect(failed.code).toBe(1)
    const json = await carillon(['schedule', 'report', '--wait', '--json'], { node })
    expect(JSON.parse(json.out)).toMatchObject({ state: 'failed', attempt: 5 })
  })

  test('--wait-max ends the wait', async () => {
    let now = NOW
    const { code, err } = await carillon(['schedule', 'report', '--wait', '--wait-max', '90s'], {
      node: new FakeNode(),
      now: () => {
        now += 10_000
        return now
      },
    })
    expect(code).toBe(1)
    expect(err).toContain('did not finish within 1m 30s. It has not been cancelled')
  })
})

describe('a file of tasks', () => {
  test('can be a JSON array or NDJSON, and each rejected task is reported', async () => {
    const node = new FakeNode()
    const array = file(
      'a.json',
      JSON.stringify([
        { id: 'a', name: 'report' },
        { command: 'true', id: 'b' },
      ]),
    )
    const first = await carillon(['schedule', '--file', array], { node })
    expect(first.out).toBe('2 tasks: 2 scheduled, 0 replaced, 0 unchanged\n')
    const lines = '{"id":"c","name":"report"}\n\n{"id":"d","name":"report","every":"never"}\n'
    const second = await carillon(['schedule', '--file', '-'], { node, stdin: lines })
    expect(second.out).toContain('2 tasks: 1 scheduled, 0 replaced, 0 unchanged, 1 rejected')
    expect(second.err).toMatch(/Task 2 of - \(line 3\) was rejected: every is 'never'/)
    expect(second.code).toBe(1)
    expect([...node.tasksById.keys()]).toEqual(['a', 'b', 'c'])
  })

  test('can contain pretty-printed tasks', async () => {
    const node = new FakeNode()
    const task = (id: string) => ({ id, name: 'report', payload: { lines: ['a', 'b'] }, after: '1h' })
    const pretty = ['a', 'b'].map(id => JSON.stringify(task(id), null, 2)).join('\n')
    const { code, err } = await carillon(['schedule', '--file', '-'], { node, stdin: `${pretty}\n` })
    expect([code, err]).toEqual([0, ''])
    const flat = JSON.stringify(task('c'), null, 1).replace(/\n +/g, '\r\n')
    await carillon(['schedule', '--file', file('one.json', `\ufeff${flat}`)], { node })
    expect([...node.tasksById.keys()]).toEqual(['a', 'b', 'c'])
    expect(node.tasksById.get('c')?.payload).toEqual({ lines: ['a', 'b'] })
  })

  test('with many invalid tasks reports only the first 20', async () => {
    const stdin = '{"name":"report","every":"never"}\n'.repeat(30)
    const { code, err, out } = await carillon(['schedule', '--file', '-'], { stdin })
    expect([code, out]).toEqual([1, expect.stringContaining('30 rejected')])
    expect(err.trim().split('\n')).toHaveLength(21)
    expect(err).toMatch(/carillon: 10 more tasks were rejected\. Use --json to list them all\.\n$/)
  })

  test('gets per-task errors even if the node rejects whole batches', async () => {
    const node = new FakeNode()
    const one = node.schedule.bind(node)
    node.schedule = async tasks => {
      const answers = await one(tasks.length === 1 ? tasks : [])
      const bad = tasks.findIndex(task => 'every' in task)
      if (bad >= 0) throw new CarillonError('INVALID', `[${bad}].every is 'never': allowed is a duration`)
      return tasks.length === 1 ? answers : one(tasks)
    }
    const lines =
      '{"id":"c","name":"report"}\n{"id":"d","name":"report","every":"never"}\n{"id":"e","name":"report"}'
    const { out, err, code } = await carillon(['schedule', '--file', '-'], { node, stdin: lines })
    expect(err).toBe("carillon: Task 2 of - was rejected: every is 'never': allowed is a duration\n")
    expect(out).toBe('3 tasks: 2 scheduled, 0 replaced, 0 unchanged, 1 rejected\n')
    expect(code).toBe(1)
    expect([...node.tasksById.keys()]).toEqual(['c', 'e'])
  })

  test.each([
    ['', /contains no tasks/],
    ['[]', /contains no tasks/],
    ['{"name":"report"}\nnope', /:2 is not valid JSON/],
    ['[1]', /Task 1 of .* must be a JSON object/],
    ['[{"name":"reprot"}]', /Did you mean report/],
  ])('%j is rejected', async (text, why) => {
    const { code, err } = await carillon(['schedule', '--file', file('bad.json', text)])
    expect(err).toMatch(why)
    expect(code).toBeGreaterThan(0)
  })

  test('is sent in batches, with a progress bar on a terminal if it is slow', async () => {
    const node = new FakeNode()
    const tasks = Array.from({ length: 1200 }, (_, i) => ({ id: `t${i}`, name: 'report' }))
    let now = NOW
    const { out, err } = await carillon(['schedule', '--file', file('many.json', JSON.stringify(tasks))], {
      node,
      columns: 100,
      env: { CARILLON_URL: 'http://127.0.0.1:1' },
      now: () => {
        now += 700
        return now
      },
    })
    expect(node.calls).toEqual(['schedule 500', 'schedule 500', 'schedule 200'])
    expect(out).toBe('1200 tasks: 1200 scheduled, 0 replaced, 0 unchanged\n')
    expect(err).toMatch(/scheduling \[#+-*\] 1000\/1200, .* left/)
    expect(err.endsWith('\r\x1b[K')).toBe(true)
  })
})
