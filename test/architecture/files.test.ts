import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { leftOutViolations, leftOverViolations, machinePathViolations } from './files.ts'
import { filesUnder, ROOT } from './source.ts'

const CODE = ['src', 'sim', 'testing', 'test', 'benchmarks', 'examples', 'scripts'].flatMap(folder =>
  filesUnder(folder),
)
/** These files contain deliberate violations as test input. */
const OURS = ['test/architecture/files.test.ts']
const TEXTS = [
  ...CODE,
  ...filesUnder('docs', '.md'),
  ...filesUnder('site/reference'),
  ...['site/package.json', 'site/package-lock.json', 'site/.npmrc'],
  ...['README.md', 'package.json', 'package-lock.json', 'tsconfig.json', 'biome.json', '.ci/run', '.npmrc'],
].filter(path => existsSync(join(ROOT, path)) && !OURS.includes(path))

const read = (path: string) => readFileSync(join(ROOT, path), 'utf8')

test('no file contains a marker of unfinished work', () => {
  expect(TEXTS.flatMap(path => leftOverViolations(path, read(path)))).toEqual([])
})

test('no test is skipped or focused', () => {
  const paths = CODE.filter(path => path.startsWith('test/') && !OURS.includes(path))
  expect(paths.flatMap(path => leftOutViolations(path, read(path)))).toEqual([])
})

test('no file contains a machine-specific path', () => {
  expect(TEXTS.flatMap(path => machinePathViolations(path, read(path)))).toEqual([])
})

test.each(['package-lock.json', 'site/package-lock.json'])(
  '%s names no registry, so that each machine uses its own',
  path => {
    expect(read(path)).not.toMatch(/"resolved"\s*:\s*"https?:/)
  },
)

test('each file check detects sample violations', () => {
  expect(leftOverViolations('a.ts', 'a\n// TODO: b\n/* FIXME */ HACK\nconst todoList = 1')).toEqual([
    'a.ts:2 has TODO',
    'a.ts:3 has FIXME',
  ])

  const tests =
    "test.only('a')\nit.each([1]).skip\ndescribe.concurrent.skip('b')\ntest.todo('c')\nxit('d')\n// test.skip\nitems.skip(2)"
  expect(leftOutViolations('a.ts', tests)).toEqual([
    'a.ts:1 has test.only',
    'a.ts:3 has describe.concurrent.skip',
    'a.ts:4 has test.todo',
    'a.ts:5 has xit(',
  ])

  const paths =
    "a = '/work/example-project/x'\nsee /home/example-user/x\ncd /root/.example-tool\nC:\\Users\\example-user\n../work/run.ts\nsrc/work/run.ts\n}/work/b"
  expect(machinePathViolations('a.ts', paths).map(found => found.split(' ')[0])).toEqual([
    'a.ts:1',
    'a.ts:2',
    'a.ts:3',
    'a.ts:4',
  ])
})
