/** The version of this package, for people: nodes and programs of different ones work together. A test holds it to package.json. */

export const VERSION = '0.4.0'
