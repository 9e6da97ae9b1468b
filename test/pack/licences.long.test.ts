import { expect, test } from 'vitest'
import { outputOf, ROOT, tarball } from './project.ts'

test('the package has one licence notice for each bundled package', async () => {
  const text = await outputOf(ROOT, ['tar', '-xzOf', await tarball(), 'package/dist/licences.txt'])
  const notices = text.split(`\n${'-'.repeat(80)}\n\n`).map(notice => notice.trim())
  const noticeOf = (name: string) => notices.find(notice => notice.startsWith(`${name} `))
  // The first two are in the dashboard, and pgpass has its licence in its README.
  for (const name of ['preact', 'uplot', 'pg', 'pgpass', 'redis', '@redis/client'])
    expect(noticeOf(name), name).toContain('Permission is hereby granted')
  expect(noticeOf('cassandra-driver')).toContain('The Apache Software Foundation')
  expect(noticeOf('node-zookeeper-client'), 'the ZooKeeper client is not bundled').toBeUndefined()
  // Users can update these packages only if no copy of them is bundled.
  for (const name of ['hono', '@hono/node-server', 'commander', 'yaml'])
    expect(noticeOf(name), name).toBeUndefined()
  const terms =
    /Permission (?:is hereby granted|to use)|Redistribution and use|END OF TERMS|at the end of this file/
  expect(notices.filter(notice => !terms.test(notice))).toEqual([])
  expect(notices.at(-1)).toMatch(/^Apache License.*END OF TERMS AND CONDITIONS/s)
  const sbom = await outputOf(ROOT, ['tar', '-xzOf', await tarball(), 'package/dist/sbom.cdx.json'])
  const { components } = JSON.parse(sbom) as { components: { name: string; version: string }[] }
  expect(notices.slice(0, -1).map(notice => notice.split(':')[0])).toEqual(
    components.map(({ name, version }) => `${name} ${version}`),
  )
  expect(new Set(notices).size).toBe(notices.length)
})
