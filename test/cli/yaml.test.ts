/** Reading YAML: no value changes silently, and each rejection names its cause. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { stringify } from 'yaml'
import { strictYamlDocuments, yamlDocuments } from '../../src/cli/yaml.ts'
import { fileOf } from './commands/real-node.ts'
import { carillon } from './fake-node.ts'

const read = (text: string) => strictYamlDocuments(text, 'f', path => path.includes('payload'))

test.each([
  '012345678901',
  '+15550100',
  '1.10',
  '1.0',
  '12e3',
  '0x1F',
  '0o17',
  '.inf',
  '.nan',
  '1e999',
  '0.12345678901234567891',
  '#ops',
  'Order #5',
  'notify "see #ops"',
  '{ sum: 1,000 }',
  '{{ name }}',
  '“ann”',
  'Re: hello',
  '"C:\\data"',
])('the ambiguous value %s is rejected with the advice to quote it', async value => {
  await expect(read(`a: 1\npayload: ${value}\n`)).rejects.toThrow(/^f:2: .*quotes/)
})

test.each<[string, unknown]>([
  [
    'payload: [1.5, -3, 0, 0.0000001, no, 12:30, 2030-01-01]',
    { payload: [1.5, -3, 0, 1e-7, 'no', '12:30', '2030-01-01'] },
  ],
  ['payload: { 007: a, 1.10: b, null: c }', { payload: { '007': 'a', '1.10': 'b', null: 'c' } }],
  ['payload: 10\u00a0kg # weight', { payload: '10\u00a0kg' }],
  ['{"payload": 1.0}', { payload: 1 }],
  [`payload: echo "a" # says "a"`, { payload: 'echo "a"' }],
  ['factor: 2.0', { factor: 2 }],
  ['a: 1\rb: 2\r', { a: 1, b: 2 }],
  ['---\n---\na: 1\n---\n# end\n', { a: 1 }],
  ['[&a 1, *a, &a 2, *a]', [1, 1, 2, 2]],
  ['{ a: 0, <<: [{ a: 1, b: 1, c: 1 }, { b: 2, d: 2 }], c: 0 }', { a: 0, b: 1, c: 0, d: 2 }],
])('%j is read as written', async (text, value) => {
  expect(await read(text)).toEqual([value])
})

test.each<[string, string | RegExp]>([
  ['x: &v 1.10\npayload: *v', 'f:1: 1.10 would be read as'],
  ['a:\n\u00a0\u00a0b: 1', 'f:2: This line has a no-break space'],
  ['a: 1\nb:\u00a02\nc: 3', /^f:2: .*no-break space/],
  ['a: b\u200b', /^f:1: .*invisible character/],
  ['```yaml\na: 1\n```\n', /^f:1: .*Markdown code fence/],
  ['// note\n{\n  "a": 1\n}', /^f:1: .*Neither YAML nor JSON has \/\//],
  ['{\n  "a": 1 // note\n}', /^f:2: .*JSON has no comments/],
  ['{ "a": NaN }', 'NaN is not a JSON value'],
  ['a: &a [*a]', 'contains itself'],
  ['a: &a { <<: *a }', 'contains itself'],
  ['a: *b', /Unresolved alias.*: b/],
  ['a: !!set { b }', 'Unresolved tag'],
  ['a: !secret b', 'Unresolved tag'],
])('%j is rejected with its cause', async (text, cause) => {
  await expect(read(text)).rejects.toThrow(cause)
})

test('an anchor may have any number of aliases, but may not expand exponentially', async () => {
  expect((await read(`- &a { b: 1 }\n${'- *a\n'.repeat(12_000)}`))[0]).toHaveLength(12_001)
  const levels = Array.from({ length: 40 }, (_, i) => `- &a${i + 1} [*a${i}, *a${i}]\n`)
  await expect(read(`- &a0 x\n${levels.join('')}`)).rejects.toThrow('too many values')
  await expect(read(`- &a0 []\n${levels.join('')}`)).rejects.toThrow('too many values')
})

test('an alias refers to the latest anchor of its name, also inside a merge key', async () => {
  expect(await read('a: &x 1\nb: { <<: &x { c: 2 } }\nd: *x')).toEqual([{ a: 1, b: { c: 2 }, d: { c: 2 } }])
})

test('the limit on aliases covers all documents of a file, and merge keys', async () => {
  const levels = Array.from({ length: 16 }, (_, i) => `- &a${i + 1} [*a${i}, *a${i}]\n`)
  const document = `---\n- &a0 x\n${levels.join('')}`
  expect(await read(document)).toHaveLength(1)
  await expect(read(document.repeat(10))).rejects.toThrow('too many values')
  const keys = Array.from({ length: 10_000 }, (_, i) => `k${i}: 1`)
  await expect(read(`- &big { ${keys.join(', ')} }\n${'- <<: *big\n'.repeat(10_000)}`)).rejects.toThrow(
    'too many values',
  )
})

test("another tool's file is read as that tool reads it", async () => {
  const text = 'a: 1\na: yes\nb: !If [c, !Ref d, 12:30]\nc: &c !Sub x\nd: *c\ne: 0644'
  expect(await yamlDocuments(text, { isYaml11: true, hasFunctionTags: true })).toMatchObject([
    {
      value: { a: true, b: { 'Fn::If': ['c', { Ref: 'd' }, '12:30'] }, d: { 'Fn::Sub': 'x' }, e: 0o644 },
      warnings: [{ kind: 'duplicate', line: 2 }],
    },
  ])
})

test('any JSON value survives being written as YAML', async () => {
  await fc.assert(
    fc.asyncProperty(fc.json(), async json => {
      fc.pre(!json.includes('"<<"'))
      const value: unknown = JSON.parse(json)
      expect(await yamlDocuments(stringify(value))).toEqual([{ value, warnings: expect.any(Array) }])
    }),
  )
})

test('arbitrary text is either read or rejected with a line number', async () => {
  const token = fc.constantFrom(
    ...'a|: |- |\n|  |&a |*a|<<|{|}|[|]|,|? |---|!!set |!x |01|"|#|\u00a0'.split('|'),
  )
  await fc.assert(
    fc.asyncProperty(fc.array(token, { maxLength: 20 }), async tokens => {
      await read(tokens.join('')).catch(error => expect(error.message).toMatch(/^f:[1-9]\d*: /))
    }),
    { numRuns: 1000 },
  )
})

test('a command in a schedule file is not cut off at a #', async () => {
  const { code, err } = await carillon([
    'plan',
    fileOf('name: a\ntasks:\n- id: b\n  every: 1h\n  command: notify "see #ops"\n'),
  ])
  expect(err).toContain(':5: #ops" is read as a comment')
  expect(code).toBe(2)
})
