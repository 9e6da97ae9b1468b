/** The API reference, which TypeDoc generates from the doc comments of the package's entry points. */

import { globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, sep } from 'node:path'
import {
  Application,
  Converter,
  type DeclarationReflection,
  ReflectionKind,
  type TypeDocOptions,
} from 'typedoc'
import type { PluginOptions } from 'typedoc-plugin-markdown'
import { NOTICE, type Pages, page } from './markdown.ts'

const root = join(import.meta.dirname, '../..').replaceAll(sep, '/')

/** Collects the types that appear in public signatures but are not exported. */
const SUPPORTING = 'supporting-types'

const OPTIONS: TypeDocOptions & PluginOptions & { internalModule: string } = {
  plugin: ['typedoc-plugin-markdown', 'typedoc-plugin-missing-exports'],
  tsconfig: `${root}/tsconfig.build.json`,
  // `npm run types` checks the source with the project's own compiler.
  skipErrorChecking: true,
  logLevel: 'Warn',
  readme: 'none',
  // The site does not serve source files.
  disableSources: true,
  excludeExternals: true,
  excludeInternal: true,
  excludeProtected: true,
  internalModule: SUPPORTING,
  hideBreadcrumbs: true,
  hidePageHeader: true,
  useCodeBlocks: true,
  expandParameters: true,
  expandObjects: true,
  // Many defaults are prose, which must not become a code block.
  jsDocCompatibility: { defaultTag: false },
  parametersFormat: 'table',
  typeDeclarationFormat: 'table',
  pageTitleTemplates: { member: ({ rawName }) => rawName.replace(/<.*/, '') },
}

const INTRODUCTION = `Start with [createNode](carillon/functions/createNode.md) and its [options](carillon/interfaces/CreateNodeOptions.md).
[Node](carillon/interfaces/Node.md) lists the methods of a node, [TaskOptions](carillon/interfaces/TaskOptions.md) lists the options of a task, and [Run](carillon/interfaces/Run.md) describes the argument of a handler.

The package has the following entry points. Types listed under "supporting-types" appear in signatures, but cannot be imported by name.`

export async function apiPages(): Promise<Pages> {
  const entries = entryPoints()
  if (entries.size === 0) throw new Error('No entry in the `exports` of package.json declares its types.')
  const out = mkdtempSync(join(tmpdir(), 'carillon-api-'))
  try {
    const entryPoints = [...entries.keys()].map(path => `${root}/${path}.ts`)
    const app = await Application.bootstrapWithPlugins({ ...OPTIONS, entryPoints, out })
    app.converter.on(Converter.EVENT_RESOLVE_BEGIN, ({ project }) => {
      for (const module of project.children ?? [])
        module.name = entries.get(module.name) ?? entries.get(`${module.name}/index`) ?? module.name
      // Generic aliases that users cannot import exist only for type inference.
      for (const alias of project.getReflectionsByKind(ReflectionKind.TypeAlias) as DeclarationReflection[])
        if (alias.parent?.name === SUPPORTING && alias.typeParameters?.length) project.removeReflection(alias)
    })
    const project = await app.convert()
    if (project !== undefined) await app.generateOutputs(project)
    if (app.logger.hasErrors()) throw new Error('TypeDoc failed. See its errors above.')
    const pages: Pages = {}
    for (const path of globSync('**/*.md', { cwd: out }))
      pages[`api/${path.replaceAll(sep, '/')}`] =
        `${tidy(readFileSync(join(out, path), 'utf8'))}\n\n${NOTICE}\n`
    const list = [...entries.values()].map(name => `- [${name}](${name}/README.md)`)
    return { ...pages, 'api/README.md': page('API reference', INTRODUCTION, list.join('\n')) }
  } finally {
    rmSync(out, { recursive: true, force: true })
  }
}

/** Import specifiers by source path (without extension), from `exports` in package.json. */
function entryPoints(): Map<string, string> {
  const { name, exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  return new Map(
    Object.entries<{ default?: { types: string } }>(exports).flatMap(([subpath, conditions]) => {
      const types = conditions.default?.types
      if (types === undefined) return []
      const path = types.slice('./dist/'.length, -'.d.ts'.length)
      return [[path.startsWith('testing/') ? path : `src/${path}`, name + subpath.slice(1)] as const]
    }),
  )
}

/** Drops inheritance notes, and turns labels such as "Returns" into bold text so that each member is one search result. */
function tidy(markdown: string): string {
  return markdown
    .replace(/^#+ Default\n\n/gm, '**Default:** ')
    .replace(/^#+ (?:Inherited from|Overrides)\n\n(?:```[^`]*```|.+)\n*/gm, '')
    .replace(
      /^#+ (Call Signature|Deprecated|Examples?|(?:Type )?Parameters|Returns|Throws|Type Declaration)$/gm,
      '**$1**',
    )
    .trim()
}
