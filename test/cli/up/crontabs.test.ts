import { expect, test, vi } from 'vitest'
import { CrontabDamaged } from '../../../src/cli/crontab/read-crontab.ts'
import { applyCrontabsAtStart, createHangUpCheck } from '../../../src/cli/up/crontabs.ts'

test.each([
  ['without a crontab there is nothing to read again', false, {}, [false, false], true],
  ['a node without a terminal reads its crontab again', true, {}, [false, false], false],
  ['so does one whose terminal is there', true, { _: '/usr/bin/node' }, [true, true], false],
  ['a closed terminal ends it', true, {}, [true, false], true],
  ['but not what was started with nohup', false, { _: '/usr/bin/nohup' }, [true, false], false],
])('%s', (_, hasCrontabs, env, terminals, ends) => {
  const left = [...terminals]
  expect(createHangUpCheck(hasCrontabs, env, () => left.shift() ?? false)()).toBe(ends)
})

test.each([
  ['./carillon-data', undefined],
  ['./other', '--data ./other'],
])('the hint for a damaged crontab names only a custom data directory: %s', async (dataDir, flag) => {
  const report = { name: vi.fn(), warn: vi.fn(), printJson: vi.fn() }
  const node = { tasks: () => [{ id: 'backup' }] }
  const crontab = { file: 'jobs', name: 'jobs', read: new CrontabDamaged('The file is empty.') }
  await applyCrontabsAtStart({} as never, node as never, [crontab], { report, dataDir } as never)
  expect(report.warn).toHaveBeenCalledOnce()
  expect(String(report.warn.mock.lastCall).match(/--data [^`]+/)?.[0]).toBe(flag)
})
