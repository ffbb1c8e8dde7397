package rotationreport

import (
	_ "embed"
	"html/template"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/span"
)

//go:embed page.html
var source string

var page = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("page").Parse(source))
})

// section has the secrets whose worst note is the same, so that each secret is listed once.
type section struct {
	Note
	Count count // with this note at all
	Rows  []row
}

// Elsewhere is how many secrets with the note are in sections of worse ones.
func (s section) Elsewhere() count { return s.Count - count(len(s.Rows)) }

type row struct {
	*conclavev1.RotationState
	now time.Time
}

// HTML writes one page that needs no other file and no script. Only are the notes that the
// report was filtered by.
func HTML(w io.Writer, r *conclavev1.RotationReport, only ...string) error {
	var data struct {
		Report                 *conclavev1.RotationReport
		Only                   string
		Time                   string
		Total, Attention, Well count
		Sections               []section
		Rest                   []row
	}
	now := r.GetTime().AsTime()
	data.Time, data.Total = now.Format("2006-01-02 15:04:05 UTC"), count(len(r.GetSecrets()))
	data.Report, data.Only = r, strings.Join(only, ", ")
	sections := map[string]*section{}
	for _, s := range WorstFirst(r.GetSecrets()) {
		for _, name := range s.GetNotes() {
			if sections[name] == nil {
				sections[name] = &section{Note: noteOf(name)}
			}
			sections[name].Count++
		}
		if len(s.GetNotes()) == 0 {
			data.Rest = append(data.Rest, row{s, now})
			continue
		}
		worst := sections[s.GetNotes()[0]]
		worst.Rows = append(worst.Rows, row{s, now})
	}
	for _, s := range sections {
		data.Sections = append(data.Sections, *s)
	}
	slices.SortFunc(data.Sections, func(a, b section) int { return heavier(a.Name, b.Name) })
	data.Well = count(len(data.Rest))
	data.Attention = data.Total - data.Well
	return page().Execute(w, data)
}

// count is a number of secrets, written with commas.
type count int

func (c count) String() string {
	digits := strconv.Itoa(int(c))
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

func (c count) Secrets() string {
	if c == 1 {
		return "1 secret"
	}
	return c.String() + " secrets"
}

// Kind is what a secret is and where it is used.
func (r row) Kind() string {
	return strings.Join(slices.DeleteFunc([]string{r.GetClass(), r.GetEnvironment(), r.GetSensitivity()}, func(s string) bool { return s == "" }), " · ")
}

// Others are the titles of the notes besides the worst.
func (r row) Others() string {
	var titles []string
	for _, name := range r.GetNotes()[min(1, len(r.GetNotes())):] {
		titles = append(titles, strings.ToLower(noteOf(name).Title))
	}
	return strings.Join(titles, ", ")
}

type moment struct {
	Day, Full, Distance string
	Past                bool
}

// When returns nothing for a time that is not known.
func (r row) When(t *timestamppb.Timestamp) *moment {
	if t == nil {
		return nil
	}
	at := t.AsTime()
	m := &moment{Day: at.Format(time.DateOnly), Full: at.Format("2006-01-02 15:04:05 UTC"), Past: at.Before(r.now)}
	if distance := rough(at.Sub(r.now).Abs()); m.Past {
		m.Distance = distance + " ago"
	} else {
		m.Distance = "in " + distance
	}
	return m
}

// rough leaves the largest unit of a duration.
func rough(d time.Duration) string {
	for _, unit := range []time.Duration{24 * time.Hour, time.Hour} {
		if d >= unit {
			return span.String(d.Truncate(unit))
		}
	}
	return span.String(max(d.Truncate(time.Minute), time.Minute))
}
