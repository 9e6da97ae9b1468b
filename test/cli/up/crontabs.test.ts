import { expect, test } from 'vitest'
import { createHangUpCheck } from '../../../src/cli/up/crontabs.ts'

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
