/** Checks the public names of version 0.6.1. */

import { checkSurface } from '../shared/surface.mjs'

/** Add a name only if CHANGELOG.md gives its upgrade step. */
const REMOVED = [
  'type carillon:PageHandler',
  'type carillon:PageOptions',
  'type carillon:PageUser',
  'type carillon:Node.page',
  'type carillon:Node.closePages',
  'type carillon/testing:TestMesh.node.page',
  'type carillon/testing:TestMesh.node.closePages',
  'type carillon/fastify:CarillonPluginOptions.page',
  'type carillon:RetryRunOptions.asItIs',
  'type carillon:Client.retry(1).asItIs',
  'POST /v1/tasks/{id}/retry request application/json:.asItIs',
  'carillon alert set --again <value>',
  'carillon apply --anyway',
  'carillon freeze --why <value>',
  'carillon import crontab --anyway',
  'carillon retry --as-it-is',
  'carillon schedule --anyway',
]

/** The OpenAPI document describes these response fields more exactly than in 0.6.1. Their values have not changed. */
const NARROWED = [
  'GET /v1/tasks/{id} 200 application/json:.isUntold can no longer be boolean',
  'GET /v1/tasks/{id} 200 application/json:.policy.guarantee can no longer be string',
]

await checkSurface(import.meta.dirname, [...REMOVED.map(name => `${name} is gone`), ...NARROWED])
