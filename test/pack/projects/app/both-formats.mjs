// Uses the package through `import` and `require` at the same time, and prints the number of loaded copies.
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import * as esm from 'carillon'
import { sharedNode } from 'carillon/shared'

const require = createRequire(import.meta.url)
const cjs = require('carillon')

for (const path of Object.keys(require('carillon/package.json').exports)) {
  if (path.endsWith('.json')) continue
  const entry = `carillon${path.slice(1)}`
  for (const [name, imported] of Object.entries(await import(entry))) {
    const required = require(entry)[name]
    assert.equal(typeof required, typeof imported, name)
    if (!/^class\b/.test(String(imported))) continue
    assert.ok(Object.create(imported.prototype) instanceof required, name)
    assert.ok(Object.create(required.prototype) instanceof imported, name)
  }
}

const payload = { '~standard': { version: 1, vendor: 'test', validate: text => ({ value: Number(text) }) } }
const double = cjs.defineHandler({ payload }, run => run.step('double', () => run.payload * 2))
const node = await sharedNode({ store: 'memory', handlers: { double } })()
assert.equal(await require('carillon/shared').sharedNode({ store: 'memory' })(), node)
assert.equal(await (await node.schedule({ name: 'double', payload: '21' })).result(), 42)
await assert.rejects(node.schedule({ name: 'double', after: 'soon' }), error =>
  cjs.isCarillonError(error, 'INVALID'),
)
await node.close()
console.log(new Set([esm.createNode, cjs.createNode]).size)
