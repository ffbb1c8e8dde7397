//go:build linux

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

func TestTeams(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 1)
	testscript.Run(t, testscript.Params{
		Files: []string{"testdata/script/teams.txtar"}, RequireExplicitExec: true,
		Setup: func(e *testscript.Env) error { return operatorHome(e, cluster) },
	})
}

func TestTeamChanges(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 1)
	testscript.Run(t, testscript.Params{
		Files: []string{"testdata/script/team_changes.txtar"}, RequireExplicitExec: true,
		Setup: func(e *testscript.Env) error { return operatorHome(e, cluster) },
	})
}

func TestLeaversReport(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 1)
	weigh := func(s *testscript.TestScript, _ bool, _ []string) {
		var results, caveats int
		for section := range strings.SplitSeq(s.ReadFile("stdout"), "\n\n") {
			if strings.HasPrefix(section, "Not covered") {
				caveats += len(strings.Fields(section))
			} else if !strings.Contains(section, "  conclave ") {
				results += len(strings.Fields(section))
			}
		}
		if results <= caveats {
			s.Fatalf("the report has %d words of results, and %d of caveats", results, caveats)
		}
		t.Attr("figure", fmt.Sprintf("%d words of results, and %d of caveats", results, caveats))
		t.Attr("target", "more words of results than of caveats")
		t.Attr("method", "the report of 'team remove' for a developer who has read one key in each of three environments, without its commands")
	}
	testscript.Run(t, testscript.Params{
		Files: []string{"testdata/script/leaver.txtar"}, RequireExplicitExec: true,
		Setup: func(e *testscript.Env) error { return operatorHome(e, cluster) },
		Cmds:  map[string]func(*testscript.TestScript, bool, []string){"weigh": weigh},
	})
}
