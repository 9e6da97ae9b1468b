/** The routes that `carillon backup` reads a consistent cut with, and the route that restores pending messages. */

import { Type } from '../../lib/json-schema.ts'
import type { Inbox } from '../../wire/backup.ts'
import { route } from '../route.ts'
import { after, CURSOR, text } from '../schemas/shared.ts'

const internal = (what: string) => Type.Array(Type.Unknown(), `${what}, in an internal format`)

export const BACKUP_ROUTES = [
  route('POST /v1/backups', 'openBackup', {
    role: 'viewer',
    summary: 'Start a backup',
    description: 'Takes consistent snapshots on all nodes. Used by `carillon backup`.',
    answer: Type.Object({ id: Type.String(), snapshots: internal('the snapshot of each node') }),
    handle: (node, { signal }) => node.openBackup({ signal }),
  }),
  route('GET /v1/backups/{id}', 'readBackup', {
    role: 'viewer',
    summary: "Read a page of one node's backup snapshot",
    query: {
      node: text(200, 'the node that has the snapshot'),
      after: after(300),
      piece: text(255, 'read only this result chunk'),
    },
    answer: Type.Object({
      tasks: internal('tasks'),
      notices: internal('pending messages between parents and children'),
      completions: internal('completions collected by `when`'),
      lastRuns: internal('last runs that the run history lacks'),
      after: CURSOR,
    }),
    handle: (node, { id, query, signal }) =>
      node.readBackup(id, { ...query, node: query.node ?? '' }, { signal }),
  }),
  route('DELETE /v1/backups/{id}', 'closeBackup', {
    role: 'viewer',
    summary: 'Discard the snapshots of a backup',
    answer: Type.Object({}),
    handle: (node, { id, signal }) => node.closeBackup(id, { signal }).then(() => ({})),
  }),
  route('POST /v1/tasks/{id}/inbox', 'restoreInbox', {
    role: 'operator',
    summary: "Restore a task's pending notifications",
    description:
      'Restores undelivered messages between parent and child tasks, and the completions that `when` has collected. Used by `carillon restore`.',
    body: Type.Closed({
      notices: Type.Optional(internal('pending messages between parents and children')),
      when: Type.Optional(Type.Any('completions collected by `when`, in an internal format')),
    }),
    answer: Type.Object({}),
    handle: (node, { id, body, signal }) => node.restoreInbox(id, body as Inbox, { signal }).then(() => ({})),
  }),
]
