import { expect, test } from 'vitest'
import {
  checkedContainerPlace,
  checkedFilePlace,
  checkedHttpPlace,
} from '../../../src/api/handlers/place-options.ts'

const options = { concurrency: 2, limit: { concurrency: 5 }, version: 3, broadcast: true }

test.each([
  ['a thread', () => checkedFilePlace({ run: 'thread', ...options })],
  ['a container', () => checkedContainerPlace('alpine', { run: 'container', ...options })],
  ['a service', () => checkedHttpPlace({ run: 'http', ...options })],
])('%s accepts the common handler options', (_, check) => {
  expect(check().options).toMatchObject(options)
})
