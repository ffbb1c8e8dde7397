package rotationreport

import (
	"bytes"
	"encoding/csv"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

var rewrite = flag.Bool("rewrite", false, "write the expected files anew")

var now = time.Date(2026, 12, 24, 9, 30, 0, 0, time.UTC)

func days(n float64) *timestamppb.Timestamp {
	return timestamppb.New(now.Add(time.Duration(n * 24 * float64(time.Hour))))
}

// sample has each note, and text that would be a formula, markup or another line elsewhere.
func sample() *conclavev1.RotationReport {
	return &conclavev1.RotationReport{Time: timestamppb.New(now), Cluster: "c1", Namespace: "shop", Caller: "auditor", NotCovered: []string{"Child namespaces: <a>."}, Secrets: []*conclavev1.RotationState{
		{Path: "database/static-roles/billing", Class: "database", Owner: "payments", Environment: "production", Policy: "databases", Rotated: days(-3), Due: days(27), LastRead: days(-0.01)},
		{Path: "secret/api/maps", Class: "api-key", Owner: "web", Policy: "api-keys", Rotated: days(-91), Due: days(-1), Notes: []string{"due"}},
		{Path: "secret/api/old", Class: "api-key", Rotated: days(-412), Notes: []string{"no-owner", "no-policy"}},
		{Path: "secret/app/db", Class: "password", Owner: "web", Environment: "production", Policy: "passwords", Rotated: days(-120), Due: days(-30), LastRead: days(-0.2), Notes: []string{"overdue"}},
		{Path: "secret/app/mail", Class: "password", Owner: "web", Policy: "passwords", Rotated: days(-95), Due: days(-5), Notes: []string{"failed", "overdue"}, Failure: "the webhook mail answers 503"},
		{Path: "secret/app/session", Class: "encryption-key", Owner: "web", Policy: "keys", Rotated: days(-0.02), Due: days(90), Notes: []string{"rotating"}, Step: "grace", FormerUntil: days(1)},
		{Path: "secret/legacy/mainframe", Class: "password", Owner: "core banking", Environment: "production", Policy: "passwords", Rotated: days(-800), Due: days(-710), Notes: []string{"exempt"}, Exception: &conclavev1.RotationException{
			Path: "secret/legacy/mainframe", Reason: "Its vendor changes passwords once a year.", Expires: days(60), RequestedBy: "alice", ApprovedBy: "bob",
		}},
		{Path: "secret/tls/old", Class: "tls-cert", Environment: "production", Policy: "certificates", Rotated: days(-370), Due: days(-35), Expires: days(-5), Notes: []string{"expired", "overdue", "no-owner"}},
		{Path: "secret/tls/shop", Class: "tls-cert", Owner: "web", Environment: "production", Policy: "certificates", Rotated: days(-350), Due: days(5), Expires: days(15), Notes: []string{"expiring", "paused"}},
		{Path: `=HYPERLINK("http://example.com")`, Class: "+1", Owner: "<script>alert(1)</script>", Environment: "@x;=2", Policy: "\t=3", Rotated: days(-2), Expires: days(400), Failure: "first line,\nsecond; \\ and\x07 the end"},
		{Path: "secret/längere/" + strings.Repeat("Größe-", 20), Class: "password", Owner: "-", Rotated: days(-1), Due: days(1)},
	}}
}

var formats = map[string]func(*bytes.Buffer, *conclavev1.RotationReport) error{
	"report.csv":  func(b *bytes.Buffer, r *conclavev1.RotationReport) error { return CSV(b, r) },
	"report.html": func(b *bytes.Buffer, r *conclavev1.RotationReport) error { return HTML(b, r) },
	"report.ics": func(b *bytes.Buffer, r *conclavev1.RotationReport) error {
		return Calendar(b, r, "10.0.0.1:8300", time.Time{})
	},
}

func render(t *testing.T, name string, r *conclavev1.RotationReport) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := formats[name](&b, r); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestFiles(t *testing.T) {
	t.Parallel()
	for name := range formats {
		t.Run(name, func(t *testing.T) {
			got, path := render(t, name, sample()), "testdata/"+name
			if *rewrite {
				if err := os.WriteFile(path, got, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(got, want) {
				t.Errorf("%s differs; see it with -args -rewrite and git diff. It is\n%s", path, got)
			}
		})
	}
}

// TestNoFormulas reads the file as spreadsheets do that split cells at commas, semicolons or tabs.
func TestNoFormulas(t *testing.T) {
	t.Parallel()
	file := bytes.TrimPrefix(render(t, "report.csv", sample()), []byte(byteOrderMark))
	for _, comma := range ",;\t" {
		in := csv.NewReader(bytes.NewReader(file))
		in.Comma, in.LazyQuotes, in.FieldsPerRecord = comma, true, -1
		rows, err := in.ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		for _, row := range rows {
			for _, cell := range row {
				if text := strings.TrimLeft(cell, " \t\r\n\""); text != "" && strings.ContainsAny(text[:1], "=+-@") {
					t.Errorf("split at %q a cell is %q", comma, cell)
				}
			}
		}
	}
}

// TestCalendarLines joins the folded lines again.
func TestCalendarLines(t *testing.T) {
	t.Parallel()
	file := string(render(t, "report.ics", sample()))
	for line := range strings.SplitSeq(strings.TrimSuffix(file, "\r\n"), "\r\n") {
		if len(line) > 75 || strings.ContainsAny(line, "\r\n\x07") {
			t.Errorf("the line %q has %d bytes", line, len(line))
		}
	}
	whole := strings.ReplaceAll(file, "\r\n ", "")
	for _, want := range []string{"SUMMARY:Rotation due: secret/längere/" + strings.Repeat("Größe-", 20) + "\r\n", "Environment: @x\\;=2\\nPolicy:  =3"} {
		if !strings.Contains(whole, want) {
			t.Errorf("it lacks %q", want)
		}
	}
	if ids := strings.Count(whole, "UID:"); ids != 12 {
		t.Errorf("%d events, want 12", ids)
	}
}

// An empty calendar had no component, a moved event no higher SEQUENCE, and Saturday 03:00 in Tokyo
// was an all-day event on Friday.
func TestCalendarFollowsRFC5545(t *testing.T) {
	t.Parallel()
	r := &conclavev1.RotationReport{Time: days(0)}
	if empty := string(render(t, "report.ics", r)); strings.Count(empty, "BEGIN:") < 2 {
		t.Errorf("no component in %q", empty)
	}
	r.Secrets = []*conclavev1.RotationState{{Path: "secret/a", Planned: timestamppb.New(time.Date(2026, 12, 25, 18, 0, 0, 0, time.UTC)), Expires: days(40)}}
	sequence := func() (n int) {
		_, after, _ := strings.Cut(string(render(t, "report.ics", r)), "SEQUENCE:")
		_, _ = fmt.Sscanf(after, "%d", &n)
		return n
	}
	first := sequence()
	if r.Time = days(0.001); sequence() <= first {
		t.Errorf("SEQUENCE went from %d to %d", first, sequence())
	}
	var b bytes.Buffer
	if err := Calendar(&b, r, "c", days(30).AsTime()); err != nil || !strings.Contains(b.String(), "DTSTART:20261225T180000Z") || strings.Contains(b.String(), "Expires") {
		t.Errorf("for 30 days: %v\n%s", err, &b)
	}
}

// The page named no cluster, caller or filter, and showed an unapproved exception as "approved by
// .".
func TestThePageSaysWhatItCovers(t *testing.T) {
	t.Parallel()
	r := sample()
	r.Secrets[0].Exception = &conclavev1.RotationException{Reason: "Freeze.", Expires: days(3), RequestedBy: "carol"}
	var b bytes.Buffer
	if err := HTML(&b, r, "overdue"); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Cluster c1, namespace shop", "that auditor has", "Child namespaces: &lt;a&gt;.", "Filtered by the findings overdue", "carol, not approved."} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("the page lacks %q", want)
		}
	}
}

func TestWorstFirst(t *testing.T) {
	t.Parallel()
	var got []string
	for _, s := range WorstFirst(sample().Secrets) {
		got = append(got, strings.Join(append(s.Notes, "-"), " "))
	}
	want := []string{
		"expired overdue no-owner -", "failed overdue -", "overdue -", "expiring paused -", "due -", "exempt -", "rotating -", "no-owner no-policy -", "-", "-", "-",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// large has many secrets, with notes as they would be.
func large(n int) *conclavev1.RotationReport {
	r, notes := &conclavev1.RotationReport{Time: timestamppb.New(now)}, sample().Secrets
	for i := range n {
		s := &conclavev1.RotationState{
			Path: fmt.Sprintf("secret/team-%02d/service-%05d", i%40, i), Class: "password", Owner: fmt.Sprintf("team-%02d", i%40), Environment: "production",
			Policy: "passwords", Rotated: days(float64(-i % 80)), Due: days(float64(90 - i%80)), LastRead: days(float64(-i%7) / 5),
		}
		if i%12 == 0 {
			like := notes[i/12%len(notes)]
			s.Notes, s.Failure, s.Exception = like.Notes, like.Failure, like.Exception
		}
		r.Secrets = append(r.Secrets, s)
	}
	return r
}

func BenchmarkHTML(b *testing.B) {
	r := large(10_000)
	for b.Loop() {
		var page bytes.Buffer
		if err := HTML(&page, r); err != nil {
			b.Fatal(err)
		}
		b.SetBytes(int64(page.Len()))
		if path := os.Getenv("PAGE"); path != "" {
			_ = os.WriteFile(path, page.Bytes(), 0o600)
		}
	}
}
