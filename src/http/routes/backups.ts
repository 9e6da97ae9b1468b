/** The routes with which `carillon backup` reads consistent snapshots, and the route that restores pending messages. */

import { Type } from '../../lib/json-schema.ts'
import type { PendingNotices } from '../../model/wire/backup.ts'
import { route } from '../route.ts'
import { CURSOR, cursorParam, text } from '../schemas/shared.ts'

const opaqueArraySchema = (what: string) => Type.Array(Type.Unknown(), `${what}, in an internal format`)

export const BACKUP_ROUTES = [
  route('POST /v1/backups', 'openBackup', {
    role: 'viewer',
    summary: 'Start a backup',
    description: 'Takes consistent snapshots on all nodes. Used by `carillon backup`.',
    answer: Type.Object({
      id: Type.String(),
      snapshots: opaqueArraySchema('the snapshot of each node'),
      key: Type.Optional(
        Type.Any('the key for the backup file if the node is encrypted, in an internal format'),
      ),
      rates: Type.Optional(opaqueArraySchema('the rates that were set at run time')),
    }),
    handle: (node, { signal }) => node.openBackup({ signal }),
  }),
  route('GET /v1/backups/{id}', 'readBackup', {
    role: 'viewer',
    summary: "Read a page of one node's backup snapshot",
    query: {
      node: text(200, 'the node that has the snapshot'),
      after: cursorParam(300),
      piece: text(255, 'the id of one chunk of a large step result, to read only that chunk'),
    },
    answer: Type.Object({
      tasks: opaqueArraySchema('tasks'),
      notices: opaqueArraySchema('pending messages between parent and child tasks'),
      completions: opaqueArraySchema('the dependencies (`when`) that have already completed'),
      lastRuns: opaqueArraySchema('the latest run of each task, if it is missing from the run history'),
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
      'Restores undelivered messages between parent and child tasks, and the list of completed dependencies (`when`) of each task. Used by `carillon restore`.',
    body: Type.Closed({
      notices: Type.Optional(opaqueArraySchema('pending messages between parent and child tasks')),
      when: Type.Optional(
        Type.Any('the dependencies (`when`) that have already completed, in an internal format'),
      ),
    }),
    answer: Type.Object({}),
    handle: (node, { id, body, signal }) =>
      node.restoreInbox(id, body as PendingNotices, { signal }).then(() => ({})),
  }),
]
