// A mocha reporter that writes one line for each test: its result, a tab and its name.

module.exports = function Reporter(runner) {
    const results = new Map();
    const tests = [];
    runner.suite.eachTest((test) => tests.push(test.fullTitle()));
    runner.on("pass", (test) => results.set(test.fullTitle(), "pass"));
    runner.on("fail", (test) => results.set(test.fullTitle(), "fail"));
    runner.on("end", () => {
        for (const name of tests) {
            console.log(`${results.get(name) ?? "skip"}\t${name}`);
        }
    });
};
