import { expect, test } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { Definition, writeDefinition } from '../../../src/model/task/definition.ts'
import { idOfKey } from '../../../src/model/task/derived-ids.ts'
import { defineTask } from '../../../src/model/task/options/validate.ts'

const defaults = { policy: {}, policyText: '', mintId: () => 'minted', idOfKey, now: () => 1000 }

function stored(options: object, trace?: string): Definition {
  const out = new ByteWriter()
  writeDefinition(out, { ...defineTask(options as never, defaults), trace }, new Uint8Array(8), 1)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

test('tasks of different tenants share one policy object', () => {
  const trace = `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`
  for (const more of [{}, { priority: 5, tags: ['a"b'] }])
    for (const traced of [undefined, trace]) {
      const plain = stored({ name: 'mail', ...more })
      const acme = stored({ name: 'mail', tenant: 'Acme, Ltd. ÄÖ', ...more }, traced)
      expect([plain.tenant, acme.tenant, acme.trace]).toEqual([undefined, 'Acme, Ltd. ÄÖ', traced])
      expect(acme.policy).toBe(stored({ name: 'mail', tenant: 'other', ...more }).policy)
      expect(acme.policy).toEqual(plain.policy)
    }
})

test('an invalid tenant is rejected', () => {
  for (const tenant of ['', 'a"b', 'a\\b', 'a\nb', 'x'.repeat(201), 7])
    expect(() => stored({ name: 'mail', tenant })).toThrow(/tenant.*1 to 200 characters/)
  expect(() => stored({ name: 'mail', group: { id: 'acme' } })).toThrow("write tenant: 'acme'")
})
