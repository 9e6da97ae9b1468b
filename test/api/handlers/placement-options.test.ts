import { expect, test } from 'vitest'
import {
  parseContainerOptions,
  parseFileOptions,
  parseHttpOptions,
} from '../../../src/api/handlers/placement-options.ts'

const options = { concurrency: 2, limit: { concurrency: 5 }, version: 3, broadcast: true }

test.each([
  ['a thread', () => parseFileOptions({ run: 'thread', ...options })],
  ['a container', () => parseContainerOptions('alpine', { run: 'container', ...options })],
  ['a service', () => parseHttpOptions({ run: 'http', ...options })],
])('%s accepts the common handler options', (_, check) => {
  expect(check().options).toMatchObject(options)
})
