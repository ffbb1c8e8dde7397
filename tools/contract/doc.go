// Package contract has the tests of make contract. Each compares names with the newest release, and
// accepts a removed or changed one only if the changelog has its upgrade step.
package contract
