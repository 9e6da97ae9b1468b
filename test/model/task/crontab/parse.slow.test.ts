import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import {
  CRONTAB_LINE_LENGTH_MAX,
  CRONTAB_LINES_MAX,
  type Crontab,
  parseCrontab,
} from '../../../../src/model/task/crontab/parse.ts'
import type { CrontabForm } from '../../../../src/model/task/crontab/user-column.ts'
import { occurrences, recurrenceOf } from '../../../../src/model/task/schedule/recurrence.ts'
import { cpuMsOf } from '../../../support/cpu-time.ts'
import { runs } from '../../../support/tasks.ts'

const user = (...lines: string[]): Crontab => parseCrontab(lines.join('\n'), { form: 'user' })
const system = (...lines: string[]): Crontab => parseCrontab(lines.join('\n'), { form: 'system' })

describe('crontab time fields', () => {
  test.each([
    ['* * * * *', '* * * * *'],
    ['00 07 01 01 *', '0 7 1 1 *'],
    ['0,30 0-23/2 * JAN-Mar MON,fri', '0,30 0-23/2 * jan-mar mon,fri'],
    ['\t5   4\t* * 7 ', '5 4 * * 7'],
    ['-5 4 * * *', '5 4 * * *'],
    ['@yearly', '0 0 1 1 *'],
    ['@annually', '0 0 1 1 *'],
    ['@Monthly', '0 0 1 * *'],
    ['@weekly', '0 0 * * 0'],
    ['@DAILY', '0 0 * * *'],
    ['@midnight', '0 0 * * *'],
    ['@hourly', '0 * * * *'],
    ['@every_minute', '* * * * *'],
  ])('%s parses as %s in user and system crontabs', (time, pattern) => {
    for (const { entries, refused } of [user(`${time} ls`), system(`${time} nobody ls`)]) {
      expect(refused).toEqual([])
      expect(entries[0]).toMatchObject({
        command: 'ls',
        schedule: { kind: 'cron', pattern, tz: 'UTC' },
        overlap: 'allow',
      })
    }
  })

  test('@reboot runs once, and @N waits N seconds after each run', () => {
    expect(user('@reboot ls', '@Reboot ls').entries.map(({ schedule }) => schedule)).toEqual([
      { kind: 'reboot' },
      { kind: 'reboot' },
    ])
    const { entries } = user('@every_second ls', '@90 ls')
    expect(entries.map(({ schedule, overlap }) => [schedule, overlap])).toEqual([
      [{ kind: 'every', everyMs: 1000, from: 'completion' }, 'skip'],
      [{ kind: 'every', everyMs: 90_000, from: 'completion' }, 'skip'],
    ])
  })

  test('a random time lies in its range for every line', () => {
    const time = fc.record({
      low: fc.integer({ min: 0, max: 30 }),
      width: fc.integer({ min: 0, max: 29 }),
      step: fc.option(fc.integer({ min: 1, max: 40 }), { nil: undefined }),
      command: fc.string({ unit: fc.constantFrom(...'abc/'), minLength: 1 }),
    })
    fc.assert(
      fc.property(time, ({ low, width, step, command }) => {
        const high = low + width
        const line = `${low}~${high}${step === undefined ? '' : `/${step}`} 3 * * * ${command}`
        const [entry] = user(line).entries
        expect(user('# above', line).entries[0]?.schedule).toEqual(entry?.schedule)
        if (entry?.schedule.kind !== 'cron') throw new Error(`refused: ${line}`)
        const field = entry.schedule.pattern.split(' ')[0] as string
        const first = Number(/^\d+/.exec(field)?.[0])
        expect(first).toBeGreaterThanOrEqual(low)
        expect(first).toBeLessThanOrEqual(step === undefined ? high : Math.min(high, low + step - 1))
        expect(field).toBe(step === undefined ? String(first) : `${first}-${high}/${step}`)
      }),
      runs(300),
    )
  })
})

describe('the command', () => {
  test.each<[string, string, string | undefined]>([
    ['date +\\%F', 'date +%F', undefined],
    ['cat%one', 'cat', 'one\n'],
    ['cat%one%two%', 'cat', 'one\ntwo\n'],
    ['cat%100\\% of it', 'cat', '100% of it\n'],
    ['cat%', 'cat', ''],
    ['printf "\\\\%"', 'printf "\\\\', '"\n'],
    ['echo \\n # no comment', 'echo \\n # no comment', undefined],
    ['a=b ls', 'a=b ls', undefined],
    ['ls  -l  ', 'ls  -l  ', undefined],
  ])('%s is %s with the input %j', (text, command, stdin) => {
    for (const [entry] of [user(`0 0 * * * ${text}`).entries, system(`0 0 * * * root ${text}`).entries]) {
      expect([entry?.command, entry?.stdin]).toEqual([command, stdin])
    }
  })

  test('has BSD flags stripped, and -s prevents overlapping runs', () => {
    const { entries } = system('* * * * * root -n -q ls', '* * * * * root -ns ls', '* * * * * root -x ls')
    expect(entries.map(({ command, overlap }) => [command, overlap])).toEqual([
      ['ls', 'allow'],
      ['ls', 'skip'],
      ['-x ls', 'allow'],
    ])
  })

  test('follows a user name of any style in a system crontab', () => {
    const names = [
      'root',
      '_apt',
      'www-data',
      'a.b',
      'DOMAIN\\me',
      'me@example.com',
      'pc$',
      'root:wheel/daemon',
    ]
    const { entries, refused } = system(...names.map(name => `0 0 * * *\t${name}\tls -l`))
    expect(refused).toEqual([])
    expect(entries.map(entry => [entry.user, entry.command])).toEqual(names.map(name => [name, 'ls -l']))
    expect(user('0 0 * * * root ls').entries[0]).toMatchObject({ command: 'root ls' })
    expect(user('0 0 * * * root ls').entries[0]).not.toHaveProperty('user')
  })
})

describe('variables', () => {
  test('apply to later lines, and the latest assignment wins', () => {
    const { entries } = user('A=1', '* * * * * one', 'A=2', 'SHELL=/bin/zsh', '* * * * * two')
    expect(entries.map(({ env, shell }) => [env, shell])).toEqual([
      [{ A: '1' }, '/bin/sh'],
      [{ A: '2', SHELL: '/bin/zsh' }, '/bin/zsh'],
    ])
  })

  test.each([
    ['A=b', 'A', 'b'],
    ['  A  =  b c  ', 'A', 'b c'],
    ['A=', 'A', ''],
    ['A="  b "', 'A', '  b '],
    ["'A' = 'b\"c'", 'A', 'b"c'],
    ['"A"=b=c', 'A', 'b=c'],
    ['A=* * * * * ls', 'A', '* * * * * ls'],
    ['A=b # no comment', 'A', 'b # no comment'],
  ])('%s', (line, name, value) => {
    expect(user(line)).toMatchObject({ variables: [{ line: 1, name, value }], refused: [], entries: [] })
  })

  test('CRON_TZ is the zone of what follows, until the next one', () => {
    const times = '0 9 * * * ls'
    const { entries } = parseCrontab(
      [times, 'CRON_TZ=Asia/Tokyo', times, 'CRON_TZ=:America/New_York', times, 'CRON_TZ=', times].join('\n'),
      { form: 'user', tz: 'Europe/Paris' },
    )
    const firsts = entries.map(({ schedule }) => {
      if (schedule.kind !== 'cron') throw new Error('not a pattern')
      const next = recurrenceOf({ ...schedule, dst: { gap: 'auto', overlap: 'auto' } }, '').next(
        Date.UTC(2025, 0, 1),
      )
      return [schedule.tz, new Date(next as number).toISOString().slice(5, 16)]
    })
    expect(firsts).toEqual([
      ['Europe/Paris', '01-01T08:00'],
      ['Asia/Tokyo', '01-02T00:00'],
      ['America/New_York', '01-01T14:00'],
      ['Europe/Paris', '01-01T08:00'],
    ])
  })

  test('an invalid CRON_TZ rejects cron patterns until the next CRON_TZ', () => {
    const { entries, refused } = user(
      'CRON_TZ=Mars/Base',
      '0 0 * * * a',
      '@reboot b',
      '@60 c',
      'CRON_TZ=UTC',
      '0 0 * * * d',
    )
    expect(entries.map(({ command }) => command)).toEqual(['b', 'c', 'd'])
    expect(refused.map(({ line }) => line)).toEqual([1, 2])
    expect(refused[1]?.reason).toBe('has no time zone, because CRON_TZ on line 1 is invalid')
  })

  test('LOGNAME and USER assignments are ignored with a warning', () => {
    const { entries, variables, warnings } = user('LOGNAME=me', 'USER=me', 'HOME=/srv', '* * * * * ls')
    expect(entries[0]?.env).toEqual({ HOME: '/srv' })
    expect(variables).toHaveLength(3)
    expect(warnings.map(({ line }) => line)).toEqual([1, 2])
  })

  test('RANDOM_DELAY sets jitter in minutes, and an invalid value disables it with a warning', () => {
    const { entries, warnings } = user(
      'RANDOM_DELAY=45',
      '@daily a',
      'RANDOM_DELAY=often',
      '@daily b',
      'RANDOM_DELAY=1441',
    )
    expect(entries.map(({ jitterMs }) => jitterMs)).toEqual([2_700_000, 0])
    expect(warnings.map(({ line }) => line)).toEqual([3, 5])
  })
})

describe('a step wider than its field', () => {
  test.each([
    ['*/90 * * * *', '*/60 * * * *', '90 minutes'],
    ['0 */48 * * *', '0 */24 * * *', '48 hours'],
    ['0 0 */45 * *', '0 0 */31 * *', '45 days'],
    ['0 0 1 */18 *', '0 0 1 */12 *', '18 months'],
    ['0 0 * * */14', '0 0 * * */7', '14 days'],
    ['5-50/100,59 1/1440 * * *', '5-50/60,59 1/24 * * *', '100 minutes'],
  ])('%s matches only the first value, as in cron, and warns', (time, pattern, step) => {
    const { entries, refused, warnings } = user(`${time} ls`)
    expect(refused).toEqual([])
    expect(entries[0]?.schedule).toMatchObject({ pattern })
    expect(warnings[0]).toMatchObject({ line: 1, reason: expect.stringContaining(`a step of ${step}`) })
  })

  test('produces the same occurrences as cron', () => {
    const [each] = user('*/90 * * * * ls').entries
    if (each?.schedule.kind !== 'cron') throw new Error('no pattern')
    const from = new Date('2026-03-10T00:30:00Z')
    expect(
      occurrences({ cron: each.schedule.pattern }, { from, count: 2 }).map(at => new Date(at).toISOString()),
    ).toEqual(['2026-03-10T01:00:00.000Z', '2026-03-10T02:00:00.000Z'])
  })
})

describe('ids', () => {
  test('stay when lines move, and differ when the task does', () => {
    const ids = (text: string): string[] => user(...text.split('\n')).entries.map(({ id }) => id)
    const [id] = ids('0 0 * * * ls')
    expect(ids('# moved\nA=1\n0 0 * * * ls')).toEqual([id])
    expect(ids('0 0 * * * ls -l')).not.toEqual([id])
    expect(ids('1 0 * * * ls')).not.toEqual([id])
    expect(ids('0 0 * * * ls\n0 0 * * * ls')).toEqual([id, `${id}-2`])
    expect(system('0 0 * * * a ls').entries[0]?.id).not.toBe(system('0 0 * * * b ls').entries[0]?.id)
  })
})

describe('invalid crontab input', () => {
  test.each<[CrontabForm, string, RegExp]>([
    ['user', '60 * * * * ls', /the minute '60'. Expected 0-59/],
    ['user', '* * 0 * * ls', /the day of month '0'\. Expected 1-31/],
    ['user', '* * * foo * ls', /the month 'foo'\. Expected 1-12, jan-dec/],
    ['user', '1,,2 * * * * ls', /An item of the list is empty/],
    ['user', '*/0 * * * * ls', /step must be 1-60/],
    ['user', '0 0 30 feb * ls', /never fires/],
    ['user', '1~2~3 * * * * ls', /invalid random range/],
    ['user', '@ ls', /unknown time '@'/],
    ['user', '@99999999999 ls', /1 to 316224000 seconds/],
    ['user', '*/5 * * * * * ls', /no field for seconds, years/],
    ['user', '５ * * * * ls', /invalid character in its time/],
    ['user', '* * * * *', /no command after the time/],
    ['user', '0\u00a03\u00a0*\u00a0*\u00a0*\u00a0backup', /Column 2 has a no-break space/],
    ['system', '0 3 * * * root\u202fbackup', /no-break space.*U\+202F/],
    ['user', '* * *', /3 of the 5 time fields/],
    ['user', '* * * * * %x', /no command/],
    ['user', '* * * * * a\0b', /NUL/],
    ['user', 'MY-VAR!=x', /a variable with an invalid name/],
    ['user', '1A=x', /a variable with an invalid name/],
    ['user', 'A="x', /no closing quote/],
    ['system', '* * * * * root', /no command after the user 'root'/],
    ['system', '@daily', /no command after the time/],
    ['system', '* * * * * ro%ot ls', /'ro%ot' where a system crontab needs a user name/],
    ['system', '* * * * * -n root ls', /'-n' where a system crontab/],
  ])('in the %s form: %j', (form, line, reason) => {
    const crontab = parseCrontab(`# first\n${line}\n@daily root ls`, { form })
    expect(crontab.refused).toEqual([{ line: 2, text: line, reason: expect.stringMatching(reason) }])
    expect(crontab.entries.map(each => each.line)).toEqual([3])
  })

  test('an oversized line is truncated in the report', () => {
    const [long] = user(`* * * * * ${'x'.repeat(CRONTAB_LINE_LENGTH_MAX)}`).refused
    expect(long?.reason).toBe(
      `has ${CRONTAB_LINE_LENGTH_MAX + 10} characters, but the maximum is ${CRONTAB_LINE_LENGTH_MAX}`,
    )
    expect(long?.text).toHaveLength(200)
  })

  test('parsing stops at the line limit', () => {
    const { refused, entries } = user(...new Array<string>(CRONTAB_LINES_MAX + 5).fill(''), '@daily ls')
    expect([refused.map(({ line }) => line), entries]).toEqual([[CRONTAB_LINES_MAX + 1], []])
  })

  test('lines beyond the variable, zone or pattern limit are rejected', () => {
    const many = (count: number, line: (i: number) => string): Crontab =>
      user(...Array.from({ length: count }, (_, i) => line(i)))
    expect(many(101, i => `V${i}=1`).refused).toMatchObject(
      [{ line: 101, reason: /exceeds the limit of 100 variables/ }].map(each => ({
        ...each,
        reason: expect.stringMatching(each.reason),
      })),
    )
    const zones = Intl.supportedValuesOf('timeZone').slice(0, 201)
    expect(many(201, i => `CRON_TZ=${zones[i]}`).refused.map(({ line }) => line)).toEqual([201])
    const patterns = many(40_000, i => `${i % 60} ${Math.floor(i / 60) % 24} ${(i % 28) + 1},1 * * ls`)
    expect(patterns.refused.every(({ reason }) => reason.includes('limit on distinct cron patterns'))).toBe(
      true,
    )
    expect(patterns.entries.length + patterns.refused.length).toBe(40_000)
  })

  test('an invalid default zone or an unknown option throws', () => {
    expect(() => parseCrontab('', { form: 'user', tz: 'Mars/Base' })).toThrow(/not an IANA time zone/)
    expect(() => parseCrontab('', { form: 'user', zone: 'UTC' } as never)).toThrow(
      /^zone is not a known option/,
    )
  })

  test('an invalid form or text argument throws', () => {
    const loose = parseCrontab as (text: unknown, options?: unknown) => unknown
    expect(() => loose('')).toThrow(/form is undefined\. Expected 'auto'/)
    expect(() => loose('', { form: 'usr' })).toThrow(/form is "usr"/)
    expect(() => loose(undefined, { form: 'auto' })).toThrow(/text is undefined/)
  })
})

describe('crontab format detection', () => {
  test.each<[CrontabForm, string]>([
    ['user', ''],
    ['user', '0 0 * * * root ls\n0 1 * * * /srv/a b\n0 2 * * * /srv/b c'],
    ['system', '@daily www-data ls'],
  ])('detects the %s form: %j', (form, text) => {
    expect(parseCrontab(text, { form: 'auto' }).form).toBe(form)
  })
})

describe('arbitrary crontab text', () => {
  const word = fc.constantFrom(
    ...[
      '*',
      '*/5',
      '1-5',
      '0',
      '59',
      'jan',
      'mon-fri',
      '@daily',
      '@',
      '@60',
      '@reboot',
      '%',
      '\\%',
      '#',
      '=',
      '"',
      "'",
    ],
    ...[
      'root',
      'A=1',
      'CRON_TZ=UTC',
      'CRON_TZ=x',
      '~',
      '1~9/2',
      'L',
      '5#2',
      '-',
      ' ',
      '\t',
      '\n',
      '\r\n',
      '\0',
      '\u00a0',
      '\ufeff',
      '🙂',
    ],
  )
  const text = fc.oneof(
    fc.string({ unit: 'binary', maxLength: 300 }),
    fc
      .array(fc.tuple(word, fc.constantFrom(' ', '\t', '', '\n')), { maxLength: 80 })
      .map(list => list.flat().join('')),
  )

  test('parses without throwing, and every line is accounted for', () => {
    fc.assert(
      fc.property(text, fc.constantFrom<CrontabForm | 'auto'>('user', 'system', 'auto'), (given, form) => {
        const { entries, refused, variables, warnings, form: found } = parseCrontab(given, { form })
        if (form !== 'auto') expect(found).toBe(form)
        const lines = given.replace(/^\ufeff/, '').split(given.includes('\n') ? '\n' : '\r')
        const said = lines.filter(line => line.trim() !== '' && !/^[ \t]*#/.test(line))
        const all = [...entries, ...refused, ...variables]
        expect(all).toHaveLength(said.length)
        expect(new Set(all.map(({ line }) => line)).size).toBe(all.length)
        for (const { line } of [...all, ...warnings]) expect(lines[line - 1]).toBeDefined()
        for (const { command, schedule } of entries) {
          expect(command.trim()).not.toBe('')
          if (schedule.kind !== 'cron') continue
          const { next } = recurrenceOf({ ...schedule, dst: { gap: 'auto', overlap: 'auto' } }, '')
          expect(next(0)).toBeGreaterThan(0)
        }
      }),
      runs(1500),
    )
  })

  test.each([
    ['blanks', ' '.repeat(60_000)],
    ['commas', `${','.repeat(60_000)} * * * * ls`],
    ['tildes', `${'1~2,'.repeat(15_000)}1 * * * * ls`],
    ['percents', `* * * * * a${'\\%%'.repeat(20_000)}`],
    ['flags', `* * * * * ${'-n '.repeat(20_000)}`],
    ['quotes', `"${'a'.repeat(60_000)}`],
    ['zeros', `${'0'.repeat(60_000)} * * * * ls`],
  ])('a long line of %s parses quickly', (_, line) => {
    const forms = ['user', 'system', 'auto'] as const
    expect(cpuMsOf(() => forms.map(form => parseCrontab(`${line}\n${line}`, { form })))).toBeLessThan(1000)
  })
})
