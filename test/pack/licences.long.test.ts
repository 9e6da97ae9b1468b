import { expect, test } from 'vitest'
import { outputOf, ROOT, tarball } from './project.ts'

test('the package has one licence notice for each bundled package', async () => {
  const text = await outputOf(ROOT, ['tar', '-xzOf', await tarball(), 'package/dist/licences.txt'])
  const notices = text.split(`\n${'-'.repeat(80)}\n\n`).map(notice => notice.trim())
  const noticeOf = (name: string) => notices.find(notice => notice.startsWith(`${name} `))
  // The first two are in the dashboard, and pgpass has its licence in its README.
  for (const name of ['preact', 'uplot', 'pg', 'pgpass'])
    expect(noticeOf(name), name).toContain('Permission is hereby granted')
  expect(noticeOf('cassandra-driver')).toContain('The Apache Software Foundation')
  expect(notices.filter(notice => !notice.includes('\n'))).toEqual([])
  expect(new Set(notices).size).toBe(notices.length)
})
