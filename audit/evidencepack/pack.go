// Package evidencepack is the file format of evidence packs: what a pack says, how the cluster
// writes and signs it, and how an auditor verifies it offline. See
// docs/internals/design/governance.md#pack-signatures.
package evidencepack

import (
	"slices"
	"time"
)

// The results of an item.
const (
	Met        = "met"
	Accepted   = "accepted"
	NoEvidence = "no evidence"
	NotMet     = "not met"
)

// Results are all results, from the best to the worst.
var Results = []string{Met, Accepted, NoEvidence, NotMet}

// Worse returns the worse of two results. An empty one is ignored.
func Worse(a, b string) string {
	if slices.Index(Results, a) > slices.Index(Results, b) {
		return a
	}
	return b
}

// Header identifies a pack.
type Header struct {
	ID        string    `json:"id"`
	Cluster   string    `json:"cluster"`
	Version   string    `json:"conclave_version"`
	Framework string    `json:"framework"`
	Title     string    `json:"title"`
	Author    string    `json:"author"`
	Since     time.Time `json:"since"`
	Created   time.Time `json:"created"`
}

// Pack is the content of an evidence pack.
type Pack struct {
	Header
	Items []*Item
	// Changes lists what was weakened during the period. It has no result.
	Changes *Item
	// Thresholds are those of the framework.
	Thresholds *Table
	// Policy is the generated key management policy, and Keys the cryptographic inventory. They are
	// empty if the framework has no such item.
	Policy []Section
	Keys   []Key
	// Checkpoint is the audit checkpoint at the end of the period. Earlier has those of the daily
	// results, by date.
	Checkpoint string
	Earlier    map[string]string
}

// Item is one subject of evidence.
type Item struct {
	Name  string `json:"name"`
	Title string `json:"title"`
	// Checks says what the result means.
	Checks string `json:"checks"`
	// Criteria are the sentences of Checks, each with its own result.
	Criteria []Criterion `json:"criteria,omitempty"`
	Controls []Control   `json:"controls,omitempty"`
	// Result is that at the end of the period.
	Result     string      `json:"result,omitempty"`
	Violations []Violation `json:"violations"`
	// Gaps are data that the item needs and could not get. With one, the item is never met.
	Gaps []string `json:"missing_evidence"`
	// Limits are what the item does not cover by design.
	Limits []string `json:"not_covered"`
	// Days has every day of the period, the oldest first.
	Days   []Day    `json:"days,omitempty"`
	Tables []*Table `json:"tables"`
}

// Criterion is the outcome of one check.
type Criterion struct {
	Text   string `json:"text"`
	Result string `json:"result"`
	// Examined is the number of objects that the check has evaluated.
	Examined int `json:"examined"`
}

// Control is a control of a framework that an item supports.
type Control struct {
	ID      string `json:"id"`
	Summary string `json:"summary"`
}

// Violation is an object that fails a check.
type Violation struct {
	// Namespace is empty for the root namespace and the cluster.
	Namespace string `json:"namespace"`
	Object    string `json:"object"`
	Problem   string `json:"problem"`
	Fix       string `json:"fix"`
	// Accepted describes the exception that applies, if there is one.
	Accepted string `json:"accepted,omitempty"`
}

// Result is that of an item with only this violation.
func (v Violation) Result() string {
	if v.Accepted != "" {
		return Accepted
	}
	return NotMet
}

// Day is the result of an item on one day in UTC.
type Day struct {
	Date       string `json:"date"`
	Result     string `json:"result"`
	Violations uint32 `json:"violations"`
}

// Section is a part of the key management policy.
type Section struct {
	Title      string
	Statements []string
}

// Conclude sets the result, and puts the violations without an exception first.
func (it *Item) Conclude() {
	if it.Result = Met; len(it.Gaps) > 0 {
		it.Result = NoEvidence
	}
	for _, v := range it.Violations {
		it.Result = Worse(it.Result, v.Result())
	}
	slices.SortStableFunc(it.Violations, func(a, b Violation) int { return min(len(a.Accepted), 1) - min(len(b.Accepted), 1) })
}

// Unmet counts the violations without an exception.
func (it *Item) Unmet() (n uint32) {
	for _, v := range it.Violations {
		if v.Accepted == "" {
			n++
		}
	}
	return n
}

// Stamp formats a time for a table. The zero time is empty.
func Stamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}
