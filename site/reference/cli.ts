/** The CLI reference, from the command specifications that also produce `--help`. */

import type { OptionSpec } from '../../src/cli/flags.ts'
import type { CommandSpec } from '../../src/cli/specs/command.ts'
import { COMMAND_GROUPS } from '../../src/cli/specs/groups.ts'
import { CONNECTION_OPTIONS } from '../../src/cli/specs/options.ts'
import { code, escaped, fence, type Pages, page, sentence, table } from './markdown.ts'

const CONVENTIONS = `## How a command finds its node

A command uses the first of these that is set:

1. \`--store URL\`. The command connects through a shared database and does not need the HTTP API.
2. \`--join HOST:PORT\`. The command connects to the mesh as a client and does not need the HTTP API. Set \`CARILLON_SECRET\`, or pass a join token instead of the address. New tasks default to the \`balanced\` profile, regardless of the nodes' profile.
3. \`--url URL\`. The token comes from \`--token-file\`, then from \`CARILLON_TOKEN\`, then from the data directory if that directory's node has the same address.
4. \`CARILLON_URL\`, with a token from the same sources.
5. The data directory: \`--data DIR\`, then \`CARILLON_DATA\`, then \`./carillon-data\` if it exists. A node writes the address and token of its HTTP API there. Only the user that runs the node can read them.
6. \`CARILLON_STORE\`, which works like \`--store\`.

## Date and time formats

Every option that takes a time accepts these formats:

| Format | Examples |
| --- | --- |
| Date or timestamp | \`2030-01-31T09:00:00Z\`, \`'2030-01-31 09:00'\`, \`2030-01-31\`, epoch milliseconds |
| Time of day | \`22:00\`, \`9am\`, \`'22:00 UTC'\`, \`'22:00 Europe/Paris'\` |
| Relative time | \`'yesterday 22:00'\`, \`'friday 18:00'\`, \`'2 hours ago'\`, \`'in 10m'\`, \`24h\` |

Values such as \`22:00\` and \`24h\` refer to the past with \`--since\` and to the future with \`--at\`.
A time without a time zone uses \`--tz\`, or the local time zone if \`--tz\` is not set.

## Exit codes

| Code | Meaning |
| --- | --- |
| 0 | The command succeeded. |
| 1 | The operation failed or was rejected. For example, the task does not exist or an awaited run failed. |
| 2 | The input is invalid. For example, a flag is unknown or a file cannot be read. |
| 3 | No node was reachable, or authentication failed. |
| 130, 143 | A second SIGINT or SIGTERM stopped \`carillon up\` immediately. |

Errors go to stderr as one line that starts with \`carillon:\`. With \`--json\`, the format is \`{"error":{"code","message"}}\`.

## Environment variables

| Variable | Meaning |
| --- | --- |
| \`CARILLON_URL\` | URL of the node's HTTP API. |
| \`CARILLON_TOKEN\` | Token for the HTTP API. \`carillon up\` uses it as the token of its own API. |
| \`CARILLON_DATA\` | Path of the data directory. |
| \`CARILLON_STORE\` | Database URL for \`carillon up\`, used when \`--data\` is not set. |
| \`CARILLON_ENCRYPTION_KEYS\` | Comma-separated encryption keys for \`carillon up\`, newest first. |
| \`CARILLON_SECRET\` | Mesh secret for \`--join\` and \`carillon up --listen\`. |
| \`CARILLON_PREVIOUS_SECRET\` | Old mesh secret, which is also accepted during a rotation. |
| \`CARILLON_METRICS_TOKEN\` | Token for the \`/metrics\` endpoint. |
| \`CARILLON_DEBUG\` | Set to \`1\` to print a stack trace after an error. |
| \`NO_COLOR\` | Disables coloured output. |
| \`FORCE_COLOR\` | Enables coloured output outside a terminal. |`

export function cliPages(): Pages {
  const list = COMMAND_GROUPS.map(
    ({ id, title, commands }) =>
      `- [${title}](${id}.md): ${commands.map(({ name }) => code(name)).join(', ')}`,
  )
  const pages: Pages = {
    'cli/README.md': page(
      'CLI reference',
      'Run `carillon <command> --help` to read about a command in your terminal.',
      list.join('\n'),
      '## Shared options',
      'Commands that connect to a node accept these options.',
      optionTable(CONNECTION_OPTIONS),
      CONVENTIONS,
    ),
  }
  for (const { id, title, summary, commands } of COMMAND_GROUPS)
    pages[`cli/${id}.md`] = page(`CLI: ${title}`, summary, ...commands.flatMap(section))
  return pages
}

function section({
  name,
  summary,
  details = '',
  words,
  options,
  examples,
  also = [],
}: CommandSpec): string[] {
  const hasShared = CONNECTION_OPTIONS.every(option => options.includes(option))
  const usage = words.map(word => {
    const text = word.many ? `${word.name}...` : word.name
    return word.optional ? `[${text}]` : `<${text}>`
  })
  return [
    `## carillon ${name}`,
    sentence(summary),
    `Usage: ${code(['carillon', name, '[options]', ...usage].join(' '))}`,
    fence('sh', examples.join('\n')),
    // A paragraph with indentation or columns depends on its layout.
    ...details.split('\n\n').map(text => (text.includes('  ') ? fence('text', text) : escaped(text))),
    table(
      ['Argument', 'Description'],
      words.map(word => [code(word.name), describe(word)]),
    ),
    optionTable(options.filter(option => !hasShared || !CONNECTION_OPTIONS.includes(option))),
    hasShared ? 'This command also accepts the [shared options](README.md#shared-options).' : '',
    also.length > 0 ? `Aliases: ${also.map(alias).join(', ')}.` : '',
  ]
}

function alias(text: string): string {
  const [name = '', flags] = text.split(/ (--.*)/)
  return flags === undefined ? code(name) : `${code(name)} (implies ${code(flags)})`
}

function optionTable(options: readonly OptionSpec[]): string {
  return table(
    ['Option', 'Description'],
    options.map(option => [code(option.flags), describe(option)]),
  )
}

function describe({ text, choices }: Pick<OptionSpec, 'text' | 'choices'>): string {
  return choices === undefined
    ? sentence(text)
    : `${sentence(text)} Choices: ${choices.map(code).join(', ')}.`
}
