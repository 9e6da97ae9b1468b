import fc from 'fast-check'
import { expect, test } from 'vitest'
import { countRaces, FunctionSource } from '../../../src/api/steps/handler-source.ts'

test.each([
  ["await get('https://a.example'); await run.step('charge', pay)", 1],
  ["run.step('pay', pay, { was: ['bill', 'charge'] })", 1],
  ["// run.step('charge', pay)", 0],
  ["/* { was: 'charge' } */", 0],
  ["run.step('charge' + suffix, pay)", 0],
  ["run.waitFor('charge')", 0],
])('%s names the step %i times', (source, count) => {
  expect(new FunctionSource(source).callsOf('step', 'charge')).toHaveLength(count)
})

test('arbitrary text never names a step that it does not contain', () => {
  const token = fc.constantFrom('run.step(', 'was:', '${', '/*', '*/', '//', ...'\'"`\\[](){},.*+?|^$\nxé😀')
  fc.assert(
    fc.property(fc.array(token, { maxLength: 60, size: 'max' }), tokens => {
      const text = tokens.join('')
      expect(new FunctionSource(`run.step(\`${text}\`, f); ${text}`).callsOf('step', 'ZZ')).toEqual([])
    }),
    { numRuns: 2000 },
  )
})

test.each([
  ["Promise.race([run.waitFor('a, b'), run.sleep('1d')])", 0],
  ["Promise.race([\n  run.step('a', async () => { await f(1, 2) }),\n  run.all([a, b]),\n])", 0],
  ["Promise.race([run.waitFor('a').then(() => true), run.sleep(1)])", 0],
  ['trace(branches)', 0],
  ['Promise.race(items.map(branch))', 1],
  ['Promise.race<string>(branches), Promise.race        (branches)', 2],
  ['Promise.race([run.sleep(1), branch(a), branch(b)])', 1],
  ['Promise.race([Promise.all(branches), run.sleep(1)])', 1],
  ["Promise.race([run.step('a', f).then(branch), run.sleep(1)])", 1],
])('%j has %i races between branches', (source, count) => {
  expect(countRaces(source)).toBe(count)
})
