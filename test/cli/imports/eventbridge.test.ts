import { expect, test } from 'vitest'
import { dryRun, remarked, strictRun } from './dry-run.ts'

const CRON = 'cron(0 4 * * ? *)'
const rule = (expression = `"${CRON}"`) =>
  `resource "aws_cloudwatch_event_rule" "tags" {\n schedule_expression = ${expression}\n}\n`
const target = (line = '') =>
  `resource "aws_cloudwatch_event_target" "purge" {\n ${line}\n rule = aws_cloudwatch_event_rule.tags.name\n arn = aws_lambda_function.purge.arn\n}\n`
const sam = (stage: string) => `
Parameters: { Stage: { ${stage} } }
Conditions: { IsProd: !Equals [!Ref Stage, prod] }
Resources:
  Purge:
    Condition: IsProd
    Properties: { Events: { Night: { Type: Schedule, Properties: { Schedule: "${CRON}" } } } }
`
const schedule = (fields: object) =>
  JSON.stringify({ Name: 'a', ScheduleExpression: CRON, Target: { Arn: 'arn:aws:sqs:eu:1:work' }, ...fields })

test.each<[string, Record<string, string>]>([
  ['target.count', { 'a.tf': rule() + target('count = 0') }],
  ['target.count', { 'a.tf': rule() + target('count = lookup({ dev = 0 }, terraform.workspace, 1)') }],
  ['target.for_each', { 'a.tf': rule() + target('for_each = {}') }],
  ['targets', { 'a.tf': rule() }],
  ['module', { 'a.tf': 'module "m" {\n source = "./m"\n count = 0\n}', 'm/a.tf': rule() + target() }],
  [
    'create',
    { 'a.tf': `module "m" {\n create = false\n schedules = { a = { schedule_expression = "${CRON}" } }\n}` },
  ],
  ['Condition', { 'a.yaml': sam('Default: dev') }],
  ['Condition', { 'a.yaml': sam('Type: String') }],
  ['when', { 'a.tfvars': `when = "${CRON}"` }],
])('pauses a schedule that may not be deployed, and names %s (%#)', async (field, files) => {
  const { tasks } = await dryRun('eventbridge', files)
  expect(tasks.map(({ options }) => options.paused)).toEqual([true])
  expect(remarked(tasks[0])).toContain(field)
})

test('imports deployed schedules without a remark', async () => {
  const { tasks } = await dryRun('eventbridge', {
    'a.tf': rule() + target('count = 1'),
    'a.yaml': sam('Default: prod'),
  })
  expect(tasks.map(({ options, remarks }) => [options.paused, remarks])).toEqual([
    [undefined, []],
    [undefined, []],
  ])
})

test('applies a variable file from another folder, and makes no task of the overridden values', async () => {
  const { tasks } = await dryRun('eventbridge', {
    'env/prod.tfvars.json': `{ "when": "${CRON}" }`,
    'a.tf': `variable "when" { default = "rate(1 minute)" }\n${rule('var.when')}${target('input = format("%s-%02d", "a", 7)')}`,
    'terraform.tfvars': 'when = "rate(1 hour)"',
  })
  expect(tasks.map(({ options }) => options)).toMatchObject([{ cron: '0 4 * * *', payload: 'a-07' }])
})

test('reads dates in epoch seconds, as the AWS API returns them', async () => {
  const { tasks } = await dryRun('eventbridge', {
    'a.json': schedule({ StartDate: 1893456000, EndDate: 1924992000.5 }),
  })
  expect(tasks[0]?.options).toMatchObject({ start: Date.UTC(2030, 0, 1), end: Date.UTC(2031, 0, 1) + 500 })
})

test.each([
  ['epoch seconds', schedule({ EndDate: 1924992000000 })],
  ['NextToken', `{ "Rules": [${schedule({})}], "NextToken": "x" }`],
  ['get-schedule', '{ "Schedules": [{ "Name": "a" }] }'],
  ['different targets', schedule({}) + schedule({ Name: 'b', Target: { Arn: 'arn:aws:sqs:us:1:work' } })],
  [
    'start of the window',
    schedule({
      ScheduleExpression: 'at(2090-01-01T00:00:00)',
      FlexibleTimeWindow: { Mode: 'FLEXIBLE', MaximumWindowInMinutes: 5 },
    }),
  ],
  ['functions.b', `functions:\n a: { events: [{ schedule: "${CRON}" }] }\n b: \${file(b.yml)}`],
  [
    'lose digits',
    `functions:\n a: { events: [{ schedule: { rate: "${CRON}", input: { id: 9007199254740993 } } }] }`,
  ],
])('--strict fails and names %s', async (cause, text) => {
  expect(await strictRun('eventbridge', { 'a.yaml': text })).toEqual([1, expect.stringContaining(cause)])
})

test.each(['007', '12345678901234567891'])('keeps the digits of the Serverless fallback %s', async digits => {
  const { tasks } = await dryRun('eventbridge', {
    'a.yml': `functions: { a: { events: [{ schedule: { rate: "${CRON}", input: { id: "\${opt:id, ${digits}}" } } }] } }`,
  })
  expect(tasks[0]?.options.payload).toEqual({ id: digits })
})
