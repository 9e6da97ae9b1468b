import { expect, test } from 'vitest'
import { commandOf, dryRun, strictRun } from './dry-run.ts'

const cronJob = ({ metadata = '', spec = '', container = '', image = 'tool:1' }) => `kind: CronJob
metadata:
  name: a
  ${metadata}
spec:
  schedule: 0 9 * * *
  ${spec}
  jobTemplate:
    spec:
      template:
        spec:
          containers:
          - image: ${image}
            ${container}
`
const taskOf = async (text: string) => (await dryRun('kubernetes', { 'a.yaml': text })).tasks[0]

test.each([
  ['tool', true],
  ['host:5000/tool', true],
  ['tool:latest', true],
  ['tool:latest-1', false],
  ['tool@sha256:ab', false],
])('the image %s is pulled for each run: %s', async (image, isPulled) => {
  expect(commandOf(await taskOf(cronJob({ image }))).includes('--pull always')).toBe(isPulled)
})

test('Forbid starts the run that became due during a long run', async () => {
  expect((await taskOf(cronJob({ spec: 'concurrencyPolicy: Forbid' })))?.options.overlap).toBe('queue-one')
})

test.each([
  ['helm template', cronJob({ container: 'args: [{{ .Values.a }}]' })],
  ['.Values.b', cronJob({ container: 'env: [{ name: A, value: "{{ .Values.b }}" }]' })],
  ['helm template', cronJob({ metadata: 'namespace: {{ .Release.Namespace }}' })],
  ['sufficiently indented', cronJob({ container: 'args: [\n  "x"\n]' })],
  ['BUCKET', cronJob({ container: `args: ["\${BUCKET}"]` })],
  ['where a string belongs', cronJob({ container: 'args: [echo a: b]' })],
  ['1.10', cronJob({ container: 'args: [1.10]' })],
  ['resources', cronJob({ container: 'resources: small' })],
  ['imagePullPolicy', cronJob({ container: 'imagePullPolicy: always' })],
  ['runAsGroup', cronJob({ container: 'securityContext: { runAsGroup: 5 }' })],
  [
    'allowPrivilegeEscalation',
    cronJob({ container: 'securityContext: { allowPrivilegeEscalation: false }' }),
  ],
  ['spelling timeZone', cronJob({ spec: 'timezone: Asia/Tokyo' })],
  ['helm.sh/hook', cronJob({ metadata: 'annotations: { helm.sh/hook: test }' })],
  ['suspend', `${cronJob({})}suspend: true`],
  ['--- missing', cronJob({}).repeat(2)],
  ['CronWorkflow', 'kind: CronWorkflow'],
  ['one page', 'kind: List\nitems: []\nmetadata: { continue: abc }'],
  ['no manifest', ''],
])('--strict fails and names %s', async (cause, text) => {
  expect(await strictRun('kubernetes', { 'a.yaml': text })).toEqual([1, expect.stringContaining(cause)])
})

test('accepts repeated labels, as Kubernetes does', async () => {
  const text = cronJob({ metadata: 'labels: { a: b, a: c }', container: 'args: [x, y z]' })
  expect(commandOf(await taskOf(text))).toBe("docker run --rm --init tool:1 x 'y z'")
  expect(
    (
      await strictRun('kubernetes', { 'a.yaml': `${text}---\nkind: Service\nspec: { a: 1, a: 2 }\n---\n` })
    )[0],
  ).toBe(0)
})
