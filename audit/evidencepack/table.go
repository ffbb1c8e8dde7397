package evidencepack

import (
	"io"
	"iter"
	"slices"
	"strconv"

	"github.com/conclave-secrets/conclave/internal/rotationreport"
)

// Table holds the data behind a result.
type Table struct {
	// Name is part of the name of its CSV file.
	Name    string     `json:"name"`
	Title   string     `json:"title"`
	Columns []string   `json:"columns"`
	Rows    [][]string `json:"rows"`
	// Unprinted is how many of the last columns the report leaves out, such as signatures.
	Unprinted int `json:"-"`

	// generated are the rows that follow Rows, and generatedCount is their number.
	generated      []iter.Seq[[]string]
	generatedCount int
}

// NewTable returns a table without rows.
func NewTable(name, title string, columns ...string) *Table {
	return &Table{Name: name, Title: title, Columns: columns, Rows: [][]string{}}
}

// Add appends a row with one cell for each column.
func (t *Table) Add(cells ...string) { t.Rows = append(t.Rows, cells) }

// Generate appends count rows that are made while the pack is written, so that they take no memory.
// The sequence must yield the same rows each time.
func (t *Table) Generate(count int, rows iter.Seq[[]string]) {
	t.generated, t.generatedCount = append(t.generated, rows), t.generatedCount+count
}

// Len returns the number of rows, including the generated ones.
func (t *Table) Len() int { return len(t.Rows) + t.generatedCount }

func (t *Table) all(yield func([]string) bool) {
	for _, rows := range append([]iter.Seq[[]string]{slices.Values(t.Rows)}, t.generated...) {
		for row := range rows {
			if !yield(row) {
				return
			}
		}
	}
}

func (t *Table) writeCSV(w io.Writer) error { return rotationreport.TableCSV(w, t.Columns, t.all) }

// resultTable has a row for each violation and gap of an item, or one row that says met.
func (it *Item) resultTable() *Table {
	t := NewTable("", "", "result", "namespace", "object", "problem", "fix", "accepted")
	for _, v := range it.Violations {
		t.Add(v.Result(), v.Namespace, v.Object, v.Problem, v.Fix, v.Accepted)
	}
	for _, gap := range it.Gaps {
		t.Add(NoEvidence, "", "", gap, "", "")
	}
	if it.Result == Met {
		t.Add(Met, "", "", "", "", "")
	}
	return t
}

func (p *Pack) daysTable() *Table {
	t := NewTable("", "", "date", "item", "result", "violations")
	for _, it := range p.Items {
		for _, d := range it.Days {
			t.Add(d.Date, it.Name, d.Result, strconv.Itoa(int(d.Violations)))
		}
	}
	return t
}
