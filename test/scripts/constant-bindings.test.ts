import { expect, test } from 'vitest'
import { withConstantBindings } from '../../scripts/package/constant-bindings.ts'

const urlOf = code => `data:text/javascript,${encodeURIComponent(code)}`
const wrap = code => withConstantBindings('chunk.js', code, source => source === 'node:path')

test('a wrapped chunk keeps its imports and its renamed exports', async () => {
  const chunk = await import(
    urlOf(
      wrap(`import { basename as nameOf } from "node:path";
        import { EOL } from "node:os";
        let calls = 0;
        var File = class { name = nameOf("a/b") + EOL.slice(-1); };
        function count() { return ++calls; }
        export { File as t, count };`),
    )
  )
  expect([new chunk.t().name, chunk.count(), chunk.count()]).toEqual(['b\n', 1, 2])
})

test.each(['let shared = 0;', 'var shared;'])('a chunk that exports `%s` is rejected', declaration => {
  expect(() => wrap(`${declaration}\nexport { shared };`)).toThrow(
    'exports "shared", which must be a constant',
  )
})

test('a wrapped chunk can export one of its imports', async () => {
  const chunk = await import(urlOf(wrap('import { basename } from "node:path";\nexport { basename as n };')))
  expect(chunk.n('a/b')).toBe('b')
})
