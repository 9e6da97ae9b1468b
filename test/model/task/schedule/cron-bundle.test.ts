import { join } from 'node:path'
import { runInNewContext } from 'node:vm'
import { rolldown } from 'rolldown'
import { expect, test } from 'vitest'
import { cronFieldsOnly } from '../../../../scripts/cron-parser-plugin.ts'
import { parseCron } from '../../../../src/model/task/schedule/cron.ts'

test('a bundle evaluates cron-parser on first use, and parses like the source without Luxon or Node.js', async () => {
  const bundle = await rolldown({
    input: join(import.meta.dirname, '../../../../src/model/task/schedule/cron.ts'),
    platform: 'browser',
    plugins: [cronFieldsOnly()],
  })
  const [chunk] = (await bundle.generate({ format: 'iife', name: 'cron', esModule: false })).output
  await bundle.close()
  expect(chunk.code).not.toMatch(/luxon|fromMillis|__commonJS/i)

  // Each module of cron-parser marks its exports when it is evaluated.
  const code = chunk.code.replaceAll('"__esModule"', '(isEvaluated = true, "__esModule")')
  const context = { isEvaluated: false }
  const parseBundled: typeof parseCron = runInNewContext(`${code}\ncron.parseCron`, context)
  expect(context.isEvaluated).toBe(false)
  for (const pattern of ['7/15 9-17 * feb-oct sat-sun', '0 0 31 * *', '5 0 0 15W * fri#2'])
    expect(parseBundled(pattern).nextLocal(1)).toBe(parseCron(pattern).nextLocal(1))
  expect(context.isEvaluated).toBe(true)
  expect(() => parseBundled('60 * * * *')).toThrow('Expected 0-59')
})
