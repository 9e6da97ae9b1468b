/**
 * The package version, for display only: different versions interoperate. A test checks that it matches package.json.
 */

export const VERSION = '0.7.0'
