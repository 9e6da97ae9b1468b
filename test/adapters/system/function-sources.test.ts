import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { captureStack } from '../../../src/adapters/system/call-stack.ts'
import { callersOf, functionText } from '../../../src/adapters/system/function-sources.ts'

test.each([
  ['async function a({b}){CALL("{",/[(]\\(/,`{`);c()', '}function d(){}'],
  ['function a(): Map<b, { c: 1 }> {\n  CALL()\n\n// (\n  d()', '\n}\ne()'],
  ['run=>CALL().then(()=>{a()})', ',b=()=>c()'],
  ['run =>\n  CALL()\n    .then(a)', '\nconst b = c()'],
  ['run=>CALL()', ').then(a)'],
])('the function %j excludes the code after it', (text, rest) => {
  expect(functionText(text + rest, text.indexOf('CALL'), 0)).toBe(text)
})

test.each(['cjs', 'mjs'])('a %s file is read only while it matches the loaded code', extension => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-sources-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const path = join(folder, `work.${extension}`)
  const text = `// é😀\r\n${extension === 'cjs' ? 'exports.' : 'export const '}both = [a => a(1), b => b(2)]`
  writeFileSync(path, text)
  const [first, second] = createRequire(path)(path).both
  expect(callersOf([first(captureStack)[1]])).toEqual([{ source: 'a => a(1)', call: 'a(1)' }])
  writeFileSync(path, text.replace('2', '3'))
  expect(callersOf([second(captureStack)[1]])).toEqual([])
})
