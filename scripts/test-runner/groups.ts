/**
 * The test groups, whose complete matrices take too long for CI. CI runs the short tests of every group, and every test
 * that is in no group. A pattern is a glob that matches the path of a slow or long test file, or the name of a step.
 */

export interface Group {
  readonly name: string
  /** The tests that CI runs. A group whose tools CI does not install has none. Some tests have more cases in a complete run (test/support/matrix.ts). */
  readonly short: readonly string[]
  /** The tests that a complete run adds. These patterns may also match the short tests. */
  readonly rest: readonly string[]
}

const RELEASED_DATABASES = 'test/released/0.3.0/databases.*'

export const GROUPS: readonly Group[] = [
  { name: 'mongodb', short: [], rest: ['test/**/mongodb*', 'crash:mongodb*', RELEASED_DATABASES] },
  { name: 'etcd', short: [], rest: ['test/**/etcd*', 'crash:etcd*', RELEASED_DATABASES] },
  { name: 'cassandra', short: [], rest: ['test/**/cassandra*', RELEASED_DATABASES] },
  { name: 'zookeeper', short: [], rest: ['test/**/zookeeper*', 'crash:zookeeper*'] },
  {
    name: 'redis-failover',
    short: ['test/**/redis-{sentinel,cluster}.*'],
    rest: ['test/**/redis-sentinel*'],
  },
  {
    name: 'toolchains',
    short: ['test/pack/{install,prepare}.*'],
    rest: ['test/pack/{jest,next,runtimes,simulator,toolchains,vitest}.*', 'test/testing/simulator/*'],
  },
  { name: 'windows', short: [], rest: ['windows:*'] },
  { name: 'frameworks', short: ['test/integrations/frameworks/**'], rest: [] },
  { name: 'containers', short: ['test/cli/deploy/deploy.*'], rest: ['test/containers/**'] },
  {
    name: 'shared-databases',
    short: ['test/node/*/failover.*'],
    rest: [
      'test/node/databases/{database,database-environments,database-mesh,instances,postgres-full-disk,standbys}.long.*',
      'test/api/database-client.long.*',
      'test/conformance/database-network.*',
      'test/soak/deploy.*',
    ],
  },
  {
    name: 'real-nodes',
    short: ['test/node/mesh/{ready,three-nodes}.long.*'],
    rest: [
      'test/node/{local,handlers/context,queries/run-history,runs/poison,storage/slots}.long.*',
      'test/node/mesh/{clients,joining,mesh-operations}.long.*',
      'test/{adapters/stores/encrypted-store,http/members}.long.*',
    ],
  },
  {
    name: 'large-workloads',
    short: ['test/node/backlog/backlog-{misfire,order}.slow.*'],
    rest: [
      'test/node/backlog/{backlog-startup,backlog-tenants,in-order-paging}.slow.*',
      'test/testing/{missing-data,one-side-decides,steps/differential,steps/steps-fan-out}.slow.*',
    ],
  },
  {
    name: 'cli',
    short: ['test/cli/remote.*'],
    rest: ['test/cli/{check,join,process}.*', 'test/cli/up/{three-hosts,worker}.long.*'],
  },
  {
    name: 'workers',
    short: ['test/node/*/isolated-workers.*'],
    rest: ['test/node/*/{mixed-workers,preloads,watchdog}.*'],
  },
  { name: 'discovery', short: ['test/node/*/two-meshes.*'], rest: ['test/node/*/{lan,wrong-secret}.*'] },
  {
    name: 'backups',
    short: ['test/cli/backup/scheduler-change.long.*'],
    rest: ['test/cli/backup/{backup.long,consistent-cut}.*', 'test/node/*/database-copy.*'],
  },
  { name: 'imports', short: ['test/cli/imports/databases.*'], rest: ['test/cli/imports/key-mappings.*'] },
  { name: 'python', short: ['test/pack/python.*'], rest: ['test/python/**'] },
  {
    name: 'manual',
    short: ['terminal', 'test/readme/cluster.*'],
    rest: ['test/readme/**', 'test/start/start.long.*'],
  },
  {
    name: 'calendars',
    short: ['test/model/task/schedule/recurrence-zones.*'],
    rest: ['test/model/task/schedule/**/*.long.test.ts', 'test/testing/schedules/calendars-faults.*'],
  },
  { name: 'browser', short: ['browser:nodes'], rest: ['browser:*'] },
  {
    name: 'older-releases',
    short: ['released:core'],
    rest: ['released:*', 'test/released/0.[1-4].*/*', 'test/soak/backlog-upgrade.*'],
  },
  {
    name: 'workflow-deploys',
    short: ['test/testing/steps/steps-deploys.*'],
    rest: ['test/testing/steps/steps-capacity.*'],
  },
  { name: 'combinations', short: ['test/testing/combinations.*'], rest: ['test/testing/operator-actions.*'] },
]
