/**
 * Writes one.tgz, with the version whose package is named:
 *
 *     node make.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 *
 * It has the same twice: `closed` in an orderly way, when all was in the index, and `killed` by SIGKILL, when it was in the journal. Beside each,
 * in expected.json, is what its node answered just before. To make it anew is to forget what an older version wrote: add a new archive instead.
 */

import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { load, root, scratch, sleep, until } from '../../shared/early-kit.mjs'
import { ALL_YEARS, CALENDARS, DONE_YEARS, handlersOf, OTHERS, OWED, SKIPS, WEEK, WHY } from './contents.mjs'

const { END, FOLDER } = process.env
/** The journal's segments are closed when nothing comes for 5 s, and moved to the index a second later. */
const IDLE_MS = 8000

/** Each in a process of its own, on a host called `example`. */
function makeAll() {
  for (const end of ['closed', 'killed']) {
    const env = { ...process.env, END: end, FOLDER: join(scratch, end) }
    mkdirSync(env.FOLDER)
    const node = [process.execPath, import.meta.filename, root, scratch]
    const named = ['--uts', 'sh', '-c', 'hostname example && exec "$0" "$@"', ...node]
    const { status, signal } = spawnSync('unshare', named, { env, stdio: 'inherit' })
    if ((signal ?? status) !== (end === 'killed' ? 'SIGKILL' : 0))
      throw new Error(`${end} ended with ${signal ?? status}`)
  }
  const same = ['--sort=name', '--owner=0', '--group=0', '--numeric-owner', '--mtime=2000-01-01']
  const script = 'tar "$@" -cf - closed killed | gzip -9n > "$0"'
  execFileSync('sh', ['-c', script, join(import.meta.dirname, 'one.tgz'), ...same, '-C', scratch])
}

async function make() {
  const { createNode } = await load()
  const done = []
  const handlers = handlersOf(what => done.push(what))
  const node = await createNode({ dataDir: join(FOLDER, 'data'), handlers, log: false })
  for (const [name, calendar] of Object.entries(CALENDARS)) await node.calendars.set(name, calendar)
  await node.schedule([...WEEK.map(({ task }) => task), ...OTHERS])
  for (const at of SKIPS) await node.skip('skipping', at)
  await node.trigger('load')
  await node.backfill('past', DONE_YEARS)
  for (const id of ['order', 'order:told', 'order:early']) await node.send(id, 'note', `for ${id}`)
  // first:done, load, two years, and two charges.
  await until(() => done.length === 6)
  await sleep(1000)

  await node.freeze({ for: '1h', why: WHY })
  await node.schedule(OWED)
  await node.backfill('past', ALL_YEARS)
  await node.send('order:told', 'approved', { by: 'Zoë' })
  await sleep(END === 'closed' ? IDLE_MS : 500)

  const { now, store, freeze } = await node.status()
  const [tasks, calendars] = [await Array.fromAsync(node.tasks()), await node.calendars.list()]
  const backfilled = await Array.fromAsync(node.runs({ tag: 'backfill:past' }))
  const expected = { now, store, freeze, calendars, tasks, backfilled }
  writeFileSync(join(FOLDER, 'expected.json'), `${JSON.stringify(expected)}\n`)
  if (END === 'killed') process.kill(process.pid, 'SIGKILL')
  await node.close({ graceMs: 0 })
}

if (END === undefined) makeAll()
else await make()
