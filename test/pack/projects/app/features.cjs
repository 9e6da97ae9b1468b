// Uses the features that Carillon loads on demand. A bundler or a test runner can break each of them separately.
const assert = require('node:assert/strict')
const { createNode, handlerAt, NonRetryableError } = require('carillon')
const { createHttpClient } = require('carillon/http')

const handlers = {
  echo: run => run.payload,
  async sum(run) {
    const fetchPage = (from = 1) => ({ items: [from, from + 1], cursor: from < 3 ? from + 2 : undefined })
    await run.sleep(1)
    let sum = 0
    for await (const item of run.each('items', fetchPage)) sum += await run.step('double', () => item * 2)
    return sum
  },
  fail: run => run.step('fail', () => Promise.reject(new NonRetryableError('declined'))),
}

exports.useFeatures = async options => {
  assert.throws(() => handlerAt('file.js'), /import\.meta\.url/)
  const limits = { partner: { name: 'partner', rate: '20/s' } }
  const node = await createNode({ ...options, http: '127.0.0.1:0', log: false, handlers, limits })
  try {
    assert.equal(await (await node.schedule({ name: 'sum', guarantee: 'exactly-once' })).result(), 20)
    assert.equal(await node.withLimit('partner', () => 42), 42)

    const failed = await node.schedule({ name: 'fail' })
    await assert.rejects(failed.result(), { name: 'CarillonError', code: 'RUN_FAILED' })
    assert.equal((await node.runs(failed.id))[0].error.name, 'NonRetryableError')

    const { key } = await node.keys.add({ name: 'test', role: 'admin' })
    const client = createHttpClient({ url: node.http.url, token: key })
    assert.equal(await (await client.schedule({ name: 'echo', payload: 42 })).result(), 42)
    for (const path of ['/', '/v1/openapi.json']) {
      const response = await fetch(node.http.url + path, { headers: { authorization: `Bearer ${key}` } })
      assert.equal(response.status, 200, `${path}: ${await response.text()}`)
    }
  } finally {
    await node.close()
  }
}
