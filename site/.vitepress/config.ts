import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type DefaultTheme, defineConfig, type Plugin } from 'vitepress'
import { contentsOf, type Entry, slugOf } from '../contents.ts'
import { API_GUIDE, API_INDEX, asIndex, githubMarkdown } from './markdown.ts'
import { SEARCH } from './search.ts'

const site = fileURLToPath(new URL('..', import.meta.url))
const docs = join(site, '..', 'docs')
const read = (page: string): string => readFileSync(join(docs, page), 'utf8')
const { version, description } = JSON.parse(read('../package.json'))

export default defineConfig({
  title: 'Carillon',
  description,
  srcDir: docs,
  srcExclude: [API_GUIDE],
  rewrites: asIndex,
  // Without this, every page embeds the whole sidebar configuration.
  metaChunk: true,
  head: [['link', { rel: 'icon', href: 'data:,' }]],
  // Tutorials link to servers that the reader starts.
  ignoreDeadLinks: 'localhostLinks',
  markdown: {
    anchor: { slugify: slugOf },
    // Braces are ordinary text, as in `GET /v1/tasks/{id}`.
    attrs: { disable: true },
    config: md => githubMarkdown(md, docs),
  },
  themeConfig: {
    siteTitle: `Carillon ${version}`,
    sidebar: contentsOf(page => read(page).replace(API_GUIDE, API_INDEX)).map(entry => sidebarItem(entry, 0)),
    outline: [2, 3],
    search: { provider: 'local', options: SEARCH },
  },
  vite: {
    plugins: [dependenciesFromSite()],
    esbuild: { tsconfigRaw: '{}' },
    // Vite would take the root install's version of this package for the one that Vue needs.
    ssr: { noExternal: ['estree-walker'] },
    // The search index is one large chunk, which loads on the first search.
    build: { chunkSizeWarningLimit: 3000 },
  },
})

function sidebarItem({ title, page, children }: Entry, depth: number): DefaultTheme.SidebarItem {
  return {
    text: title,
    ...(page !== undefined && { link: `/${asIndex(page).replace(/(?:index)?\.md$/, '')}` }),
    // Deeper levels would add hundreds of API types to every page.
    ...(depth < 2 &&
      children.length > 0 && {
        collapsed: true,
        items: children.map(child => sidebarItem(child, depth + 1)),
      }),
  }
}

/** Vite looks for packages from docs/, where site/node_modules is not visible. */
function dependenciesFromSite(): Plugin {
  return {
    name: 'dependencies-from-site',
    enforce: 'pre',
    resolveId(id, _importer, options) {
      return /^vue(?:\/|$)/.test(id) ? this.resolve(id, join(site, 'package.json'), options) : null
    },
    configResolved({ optimizeDeps }) {
      // Pre-bundling would fail for the same reason. These packages are ES modules, and work without it.
      Object.assign(optimizeDeps, { include: [], noDiscovery: true })
    },
  }
}
