import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { expect, onTestFinished, test, vi } from 'vitest'
import { hasProcessExited, thisProcess } from '../../../src/adapters/system/process-identity.ts'

const UNUSED_PID = 2 ** 30

test('without a boot ID, a missing process counts as exited only if its holder is silent', () => {
  const readlink = vi.spyOn(fs, 'readlinkSync').mockImplementation(() => {
    throw new Error('There is no /proc.')
  })
  syncBuiltinESMExports()
  onTestFinished(() => {
    readlink.mockRestore()
    syncBuiltinESMExports()
  })
  const holder = { ...thisProcess(), pid: UNUSED_PID }
  expect([hasProcessExited(holder), hasProcessExited(holder, true)]).toEqual([false, true])
  expect(hasProcessExited({ ...holder, machine: holder.host }, true)).toBe(false)
})
