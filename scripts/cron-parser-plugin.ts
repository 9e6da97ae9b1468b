/** Bundles `cron-parser` for the package and the dashboard. docs/internals/dependencies.md has the measurements. */

import { createRequire } from 'node:module'
import { type Plugin, rolldown } from 'rolldown'

const PARSER = createRequire(import.meta.url).resolve('cron-parser/dist/CronExpressionParser.js')
/** A virtual module. Its path is inside the package, so that the build lists the package's licence. */
const LOADER = PARSER.replace(/\.js$/, '.lazy.mjs')

/**
 * Replaces load-cron-parser.cjs with an ES module that contains the field parser and evaluates it on first use.
 *
 * A CommonJS module would make every entry point import rolldown's runtime. That runtime needs Node.js, but
 * `carillon/http` must also run in browsers.
 */
export function cronFieldsOnly(): Plugin {
  return {
    name: 'cron-fields-only',
    resolveId: { filter: { id: /load-cron-parser\.cjs$/ }, handler: () => LOADER },
    load: {
      filter: { id: /CronExpressionParser\.lazy\.mjs$/ },
      async handler() {
        const bundle = await rolldown({
          input: PARSER,
          platform: 'browser',
          plugins: [withoutDateIterator()],
        })
        const { output } = await bundle.generate({ format: 'iife', name: 'library', minify: true })
        await bundle.close()
        return `let parser
          export function loadCronParser() {
            if (parser !== undefined) return parser
            ${output[0].code}
            return parser = library.CronExpressionParser
          }`
      },
    },
  }
}

/** Carillon computes occurrences itself, so it needs neither the package's date iterator nor Luxon, which only that iterator calls. */
function withoutDateIterator(): Plugin {
  return {
    name: 'without-date-iterator',
    transform(source, id) {
      if (id.endsWith('CronExpression.js'))
        return 'exports.CronExpression = class { constructor(fields) { this.fields = fields } }'
      if (!id.endsWith('CronDate.js')) return null
      const monthLengths = /^exports\.DAYS_IN_MONTH = Object.+$/m.exec(source)
      if (monthLengths === null) throw new Error(`${id} no longer defines DAYS_IN_MONTH`)
      return monthLengths[0]
    },
  }
}
