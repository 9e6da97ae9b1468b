import { totalmem } from 'node:os'
import { afterEach, expect, test, vi } from 'vitest'
import { memoryLimitBytes } from '../../../src/adapters/system/memory-limit.ts'

const LIMIT = 2 ** 28
const UNLIMITED = '9223372036854771712\n'

afterEach(() => void vi.restoreAllMocks())

function limitWith(groups: string, files: Record<string, string>): number {
  return memoryLimitBytes(path =>
    path === '/proc/self/cgroup' ? groups : (files[path.replace('/sys/fs/cgroup/', '')] ?? ''),
  )
}

test('the limit of a hidden parent applies with cgroup v1', () => {
  const files = {
    'memory/memory.limit_in_bytes': UNLIMITED,
    'memory/memory.stat': `cache 0\nhierarchical_memory_limit ${LIMIT}\n`,
  }
  expect(limitWith('4:memory:/ecs/task/app\n0::/\n', files)).toBe(LIMIT)
})

test('the lowest limit of all ancestors applies with cgroup v2', () => {
  const files = {
    'pods/memory.max': `${2 * LIMIT}\n`,
    'pods/pod/memory.max': `${LIMIT}\n`,
    'pods/pod/app/memory.max': 'max\n',
  }
  expect(limitWith('0::/pods/pod/app\n', files)).toBe(LIMIT)
})

test('a memory reservation is not a limit', () => {
  vi.spyOn(process, 'constrainedMemory').mockReturnValue(LIMIT)
  expect(limitWith('4:memory:/\n', { 'memory/memory.limit_in_bytes': UNLIMITED })).toBe(totalmem())
})

test.each([
  [LIMIT, LIMIT],
  [0, totalmem()],
  [2 ** 64, totalmem()],
])('without cgroup files, the limit of %d that Node.js reports is used if it is real', (reported, limit) => {
  vi.spyOn(process, 'constrainedMemory').mockReturnValue(reported)
  expect(limitWith('', {})).toBe(limit)
})
