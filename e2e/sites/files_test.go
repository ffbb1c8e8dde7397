//go:build accept && linux

package sites

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/canary"
)

type record struct{ Kind, ID, Path, Error string }

// judgeAudit holds G5: the logs verify, and over all nodes each answer has its records.
func (u *users) judgeAudit() (answers int) {
	records := map[string][]record{}
	for _, n := range u.Nodes {
		if report, err := audit.Verify(auditDir(n)); err != nil || report.Bad != nil {
			u.violated("G5: the log of %s does not verify: %v %v", n.ID, report.Bad, err)
		}
		for _, r := range u.records(n) {
			records[r.ID] = append(records[r.ID], r)
		}
	}
	for _, a := range u.http.answers {
		if !explains(records[a.id], a) {
			u.violated("G5: the answer of %s at %s to a call of %s has the records %v", a.node.ID, a.until.Format("15:04:05.000"), a.path, records[a.id])
		}
	}
	return len(u.http.answers)
}

// explains reports whether records are those of an answer: one request and one response. A node
// that loses the leader repeats the call under its id, so each attempt that is on record as failed
// or unknown allows one more.
func explains(records []record, a answer) bool {
	var requests, successes, failures, unknown int
	for _, r := range records {
		switch {
		case r.Kind == "relay-unknown":
			unknown++
		case r.Path != a.path:
		case r.Kind == "request":
			requests++
		case r.Kind == "response" && r.Error == "":
			successes++
		case r.Kind == "response":
			failures++
		}
	}
	return successes > 0 && successes+failures <= requests && requests <= 1+failures+unknown
}

func auditDir(n *harness.Node) string { return filepath.Join(n.Dir, "audit") }

func (u *users) records(n *harness.Node) (all []record) {
	files, _ := filepath.Glob(filepath.Join(auditDir(n), "*.jsonl"))
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			u.t.Fatal(err)
		}
		for line := range bytes.Lines(text) {
			var r record
			if json.Unmarshal(line, &r) == nil { // Verify judges the others
				all = append(all, r)
			}
		}
	}
	return all
}

// judgeFiles holds G6 against all that the nodes have written.
func (u *users) judgeFiles() (canaries int) {
	all := slices.Concat(u.secrets, u.names)
	secrets, everything := canary.New(u.secrets...), canary.New(all...)
	scan := func(s *canary.Scanner, path string, skip ...string) {
		hits, err := s.Dir(path, func(path string) bool { return slices.Contains(skip, path) })
		if err != nil {
			u.t.Fatal(err)
		}
		for _, h := range hits {
			u.violated("G6: a canary in %s at byte %d of %s", h.Encoding, h.Offset, h.File)
		}
	}
	for _, n := range u.Nodes {
		scan(everything, n.Dir, auditDir(n))
		scan(everything, n.Log)
		scan(secrets, auditDir(n))
	}
	return len(all)
}
