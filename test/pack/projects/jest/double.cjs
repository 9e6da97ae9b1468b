module.exports = run => run.payload * 2
