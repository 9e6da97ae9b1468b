import fc from 'fast-check'
import { expect, test } from 'vitest'
import { FunctionSource } from '../../../src/api/steps/handler-source.ts'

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
