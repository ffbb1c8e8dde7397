//go:build accept && linux

package vaulthttp

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	difference "github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// step is a request as both edges are to make it. Names in braces stand for what the cluster itself
// has answered before, such as tokens.
type step struct {
	who, verb, path, input string
	// keep is the name under which the token, accessor or id of the answer is remembered.
	keep string
}

// outcome is what a caller learns, in a form that both edges can give.
type outcome struct {
	Status  int
	Message string
	Content string
}

// side is a cluster that is spoken to through one edge.
type side struct {
	*harness.Cluster
	ask func(t testing.TB, node int, token string, s step) outcome
	// kept are the names in braces.
	kept map[string]string
}

func (s *side) do(t testing.TB, i int, x step) outcome {
	fill := func(text string) string {
		for name, value := range s.kept {
			text = strings.ReplaceAll(text, "{"+name+"}", value)
		}
		return text
	}
	x.path, x.input = fill(x.path), fill(x.input)
	out := s.ask(t, i%len(s.Nodes), s.kept[x.who], x)
	// As in Vault, HTTP gives no advice on check-and-set, and no data for an update of a group.
	if strings.HasPrefix(out.Message, "check-and-set parameter") {
		out.Message, _, _ = strings.Cut(out.Message, ":")
	}
	if x.verb == "write" && strings.HasPrefix(x.path, "identity/group/") {
		out.Content = ""
	}
	if x.keep != "" {
		s.kept[x.keep] = token.FindString(out.Content)
	}
	return out
}

// masked hides what two clusters never share, and the words that HTTP puts before every 403.
func (o outcome) masked() outcome {
	return outcome{o.Status, mask(strings.TrimPrefix(o.Message, "permission denied: ")), mask(o.Content)}
}

var (
	token      = regexp.MustCompile(`cv[a-z]_[A-Za-z0-9_-]{20,}`)
	credential = regexp.MustCompile(`cv[a-z]_[A-Za-z0-9_-]{20,}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{20,}`)
	times      = regexp.MustCompile(`\d{4}-\d\d-\d\dT[0-9:.]+(Z|[+-]\d\d:\d\d)|\b1[789]\d{8}\b`)
	left       = regexp.MustCompile(`"ttl":\d+`) // the seconds that a token has left, at a moment that is not quite the same
	accessors  = regexp.MustCompile(`_[0-9a-f]{8}\b`)
)

// mask hides ids, times and keyed hashes.
func mask(text string) string {
	text = left.ReplaceAllString(text, `"ttl":"<left>"`)
	return accessors.ReplaceAllString(times.ReplaceAllString(credential.ReplaceAllString(text, "<id>"), "<time>"), "_<id>")
}

// TestParity drives two clusters with the same requests, one through each edge. They must say the
// same, hold the same in the end, and have the same on record.
func TestParity(t *testing.T) {
	t.Parallel()
	sides := []*side{overHTTP(t), overGRPC(t)}
	began := time.Now()
	n := testsize.Rounds(12_000, 3_000)
	random := &script{rand.New(rand.NewPCG(testsize.Seed(t), 0))}
	verdicts := map[string]int{}
	succeeded, differences := 0, 0
	play := func(i int, x step) outcome {
		outcomes := make([]outcome, len(sides))
		var group sync.WaitGroup
		for j, s := range sides {
			group.Go(func() { outcomes[j] = s.do(t, i, x).masked() })
		}
		group.Wait()
		if outcomes[0] != outcomes[1] {
			differences++
			t.Errorf("%s %s by %s with %s:\n%s", x.verb, x.path, x.who, x.input, difference.Diff(outcomes[0], outcomes[1]))
		}
		return outcomes[0]
	}
	for i, x := range setUp {
		if out := play(i, x); out.Status/100 != 2 {
			t.Fatalf("setting up, %s %s answers %v", x.verb, x.path, out)
		}
	}
	for i := 0; i < n && differences < 20; i++ {
		x := random.next()
		out := play(i, x)
		verdicts[fmt.Sprintf("%-7s %-22s %d", x.verb, domain(x.path), out.Status)]++
		if out.Status/100 == 2 {
			succeeded++
		}
	}
	for _, v := range slices.Sorted(maps.Keys(verdicts)) {
		t.Logf("%s  %6d", v, verdicts[v])
	}
	held := []string{contents(t, sides[0]), contents(t, sides[1])}
	if d := difference.Diff(strings.Split(held[0], "\n"), strings.Split(held[1], "\n")); d != "" {
		t.Errorf("the clusters hold different things (HTTP -, gRPC +):\n%s", d)
	}
	records := compare(t, sides, began)
	if 100*succeeded < 40*n {
		t.Errorf("only %d of %d requests have succeeded, which proves little", succeeded, n)
	}
	harness.Report(t, "no difference, >= 40 % succeed", "%d requests over both edges, %d %% successful: same verdicts and texts, %d equal lines of content, %d equal audit records",
		n, 100*succeeded/n, strings.Count(held[0], "\n"), records)
}

// domain is the engine or part of the API that a path belongs to.
func domain(path string) string {
	parts := strings.SplitN(path, "/", 4)
	return strings.Join(parts[:min(2, len(parts))], "/")
}

// compare holds the audit records since a time against each other and returns how many there are.
func compare(t *testing.T, sides []*side, since time.Time) int {
	all := make([][]string, len(sides))
	for i, s := range sides {
		all[i] = records(t, s.Cluster, since)
	}
	for i := range min(len(all[0]), len(all[1])) {
		if all[0][i] != all[1][i] {
			t.Errorf("audit record %d differs (HTTP -, gRPC +):\n%s", i, difference.Diff(all[0][i], all[1][i]))
			break
		}
	}
	if len(all[0]) != len(all[1]) {
		t.Errorf("there are %d audit records over HTTP and %d over gRPC", len(all[0]), len(all[1]))
	}
	return len(all[0])
}

func audited(t *testing.T, n *harness.Node) (lines []string) {
	files, err := filepath.Glob(filepath.Join(n.Dir, "audit", "*.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, strings.Split(strings.TrimSpace(string(b)), "\n")...)
	}
	return lines
}

// records are those of all nodes in the order of time. Requests came one after the other, so the
// order is theirs.
func records(t *testing.T, c *harness.Cluster, since time.Time) (lines []string) {
	type record struct {
		at   time.Time
		text string
	}
	var found []record
	for _, n := range c.Nodes {
		for _, line := range audited(t, n) {
			var r map[string]any
			if err := json.Unmarshal([]byte(line), &r); err != nil {
				t.Fatal(err)
			}
			at, err := time.Parse(time.RFC3339Nano, fmt.Sprint(r["time"]))
			if err != nil {
				t.Fatal(err)
			}
			if edge, _ := r["edge"].(string); edge != "http" && edge != "grpc" || at.Before(since) {
				continue
			}
			for _, own := range []string{"time", "edge", "remote", "duration_us", "revision", "node", "n", "prev", "sum", "requested", "requested_verb"} {
				delete(r, own)
			}
			delete(r, "request_fields") // copies of what the request record has
			delete(r, "request_hashed")
			if r["decision"] == "denied" { // what nobody has looked at is one hash, or one for each field of a message
				if told, ok := r["fields"].(map[string]any); ok {
					maps.DeleteFunc(told, func(name string, _ any) bool { return name != "reason" && name != "entity" })
					if len(told) == 0 {
						delete(r, "fields")
					}
				}
				delete(r, "hashed")
			}
			if hashed, ok := r["hashed"].(map[string]any); ok {
				r["hashed"] = slices.Sorted(maps.Keys(hashed))
			}
			text, err := json.Marshal(r)
			if err != nil {
				t.Fatal(err)
			}
			found = append(found, record{at, mask(string(text))})
		}
	}
	slices.SortStableFunc(found, func(a, b record) int { return cmp.Or(a.at.Compare(b.at)) })
	for _, r := range found {
		lines = append(lines, r.text)
	}
	return lines
}
