/** The commands that write files to begin with: a project, a service. */

import { longFlag } from '../flags.ts'
import type { CommandSpec } from './command.ts'
import { UP_COMMANDS } from './up.ts'

/** Of `up`, and not for a unit: it has its own data directory, runs for good, and is no place for a password. */
const NOT_OF_SERVICES = ['--data', '--store', '--memory', '--slots', '--repair', '--for', '--json']

export const DEPLOY_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'init',
    summary: 'make a small project: a handler, its test, a Dockerfile, three nodes',
    details: `It has handlers.ts, a test in virtual time, a Dockerfile, a Compose file of three nodes,
their secret in .env, and this Carillon in vendor/. npm installs its packages; then
\`npm start\` runs it. The folder has to be new or empty.`,
    words: [{ name: 'folder', text: 'where (default: here)', optional: true, completion: 'directory' }],
    options: [
      { flags: '--helm', text: 'with a Helm chart, in chart/' },
      {
        flags: '--package <spec>',
        text: 'take Carillon from there: a tarball, a URL, or a version in your registry',
      },
      { flags: '--skip-install', text: 'only write the files' },
    ],
    examples: ['carillon init jobs', 'carillon init jobs --helm --skip-install'],
    load: async () => (await import('../deploy/init.ts')).init,
  },
  {
    name: 'install-service',
    summary: 'write a unit of systemd that runs a node',
    details: `The service runs \`carillon up\` with the flags that are given here, in this folder, with
this Node and this Carillon. It is ready when it takes work, and starts again after a
crash. It may write to /var/lib/NAME, its data directory, and to what --writable names.

Variables like CARILLON_SECRET and CARILLON_STORE go into /etc/carillon/NAME.env. Nothing
is started: the commands for that are printed.`,
    words: [],
    options: [
      { flags: '--name <name>', text: 'name of the service (default: carillon)' },
      { flags: '--user <account>', text: 'run as this account (default: one that systemd makes)' },
      { flags: '--writable <dir>', text: 'handlers may write there', many: true, completion: 'directory' },
      {
        flags: '--to <dir>',
        text: 'folder of the unit (default: /etc/systemd/system)',
        completion: 'directory',
      },
      { flags: '--print', text: 'print the unit, and write nothing' },
      { flags: '--force', text: 'replace a unit that is there' },
      ...UP_COMMANDS.flatMap(({ name, options }) => (name === 'up' ? options : [])).filter(
        option => !NOT_OF_SERVICES.includes(longFlag(option)),
      ),
    ],
    examples: [
      'carillon install-service --handlers handlers.ts',
      'carillon install-service --name nightly --crontab crontab --user backup --writable /srv/backup',
      'carillon install-service --handlers handlers.ts --join 10.0.0.1:7400 --print',
    ],
    load: async () => (await import('../deploy/install-service.ts')).installService,
  },
]
