export default run => run.payload * 2
