package evidencepack

import (
	_ "embed"
	"html/template"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/internal/span"
)

// The report stays short enough to print. The CSV and JSON files have everything.
const (
	printedRows       = 25
	printedViolations = 100
	printedCell       = 300
	// lineWidth is about how many characters fit across a page.
	lineWidth = 150
)

//go:embed report.html
var reportText string

var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("report").Funcs(template.FuncMap{
		"time":       span.Date,
		"class":      func(result string) string { return strings.ReplaceAll(result, " ", "-") },
		"violations": func(all []Violation) []Violation { return all[:min(len(all), printedViolations)] },
		"gaps":       func(all []string) []string { return all[:min(len(all), printedRows)] },
		"words":      func(command string) []string { return strings.SplitAfter(command, " ") },
		"isFlag":     func(word string) bool { return strings.HasPrefix(word, "--") },
		"file":       (*Item).fileOf,
		"excerpt":    excerptOf,
		"runs":       runsOf,
		"isPolicy":   func(it *Item) bool { return it.Name == PolicyItem },
	}).Parse(reportText))
})

func (p *Pack) writeReport(w io.Writer) error { return templates().Execute(w, p) }
func (p *Pack) writePolicy(w io.Writer) error {
	return templates().ExecuteTemplate(w, "policy-page", p)
}

// excerpt is the printed part of a table.
type excerpt struct {
	Title, File string
	Total       int
	Columns     []string
	Rows        [][]cell
}

// cell is Short if it should not wrap.
type cell struct {
	Text  string
	Short bool
}

// excerptOf keeps the first rows, and the columns that have content in them.
func excerptOf(t *Table, file string) excerpt {
	var rows [][]string
	for row := range t.all {
		if rows = append(rows, row); len(rows) == printedRows {
			break
		}
	}
	e := excerpt{Title: t.Title, File: file, Total: t.Len(), Rows: make([][]cell, len(rows))}
	for i, name := range t.Columns[:len(t.Columns)-t.Unprinted] {
		if !slices.ContainsFunc(rows, func(row []string) bool { return row[i] != "" }) {
			continue
		}
		e.Columns = append(e.Columns, strings.ReplaceAll(name, "_", " "))
		for j, row := range rows {
			e.Rows[j] = append(e.Rows[j], cellOf(row[i], lineWidth/len(t.Columns)))
		}
	}
	return e
}

func cellOf(text string, width int) cell {
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return cell{t.UTC().Format(time.DateTime), true}
	}
	if len(text) > printedCell {
		text = strings.ToValidUTF8(text[:printedCell], "") + "…"
	}
	return cell{text, len(text) <= min(max(width, 16), 32)}
}

// run is consecutive days with the same result.
type run struct {
	Result, From, To string
	Days             int
}

func runsOf(days []Day) (runs []run) {
	for _, d := range days {
		if len(runs) == 0 || runs[len(runs)-1].Result != d.Result {
			runs = append(runs, run{Result: d.Result, From: d.Date})
		}
		last := &runs[len(runs)-1]
		last.To, last.Days = d.Date, last.Days+1
	}
	return runs
}
