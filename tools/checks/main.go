// Command checks runs the tests behind the Makefile's targets, and evaluates their JSON output. Run
// it in the root of the repository:
//
//	checks LEVEL [-run=REGEXP] [TARGET...]
//
// LEVEL is unit, ci, soak, bench or stress. A target is a guarantee such as G4, a directory of e2e
// such as follower, or a package pattern such as ./govern/... .
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

var errFailed = errors.New("the checks failed")

func main() {
	if err := run(os.Stdout, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// request is a parsed command line.
type request struct {
	level   testsize.Level
	pattern string
	targets []string
}

// isWhole reports whether the request is for all tests of its level.
func (q request) isWhole() bool { return q.pattern == "" && len(q.targets) == 0 }

func parseRequest(args []string) (q request, err error) {
	if len(args) == 0 || testsize.Level(args[0]).Command() == "" {
		return q, errors.New("the level must be unit, ci, soak, bench or stress")
	}
	flags := flag.NewFlagSet("checks", flag.ContinueOnError)
	pattern := flags.String("run", "", "run only the matching tests")
	err = flags.Parse(args[1:])
	return request{testsize.Level(args[0]), *pattern, flags.Args()}, err
}

func run(out io.Writer, args []string) error {
	q, err := parseRequest(args)
	if err != nil {
		return err
	}
	code, err := readSource(os.DirFS("."))
	if err != nil {
		return err
	}
	table, err := readTable(".", code.tests)
	if err != nil {
		return err
	}
	chosen, err := selectTests(q, code, table)
	if err != nil {
		return err
	}
	if q.level.FullSize() {
		printMachine(out)
	}
	r := newResults()
	v := verdict{q, code, r}
	err = runJobs(out, v, chosen.jobs)
	if q.level != testsize.LevelUnit {
		printPromises(out, v, table, chosen.tests)
		printSlowest(out, r)
	}
	if q.level.FullSize() {
		printNotes(out, r)
	}
	gaps := slices.Concat(v.gaps(chosen.tests), v.uncheckedGuarantees(table), v.unmatchedPattern())
	printSummary(out, r, gaps)
	if r.failed() || len(gaps) > 0 {
		err = errors.Join(err, errFailed)
	}
	return err
}
