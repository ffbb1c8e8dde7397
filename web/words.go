package web

import (
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

type integer interface{ ~int | ~uint32 | ~uint64 }

func number[N integer](n N) string { return humanize.Comma(int64(n)) }

func plural[N integer](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return number(n) + " " + noun
}

var firstWord = lazyregexp.New(`^[a-z]+([ :,]|$)`)

// capitalize leaves a text alone if it starts with a path or an identifier.
func capitalize(text string) string {
	if !firstWord.MatchString(text) {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

func duration(seconds uint64) string { return span.String(time.Duration(seconds) * time.Second) }

// lines returns the lines of a text that are not blank.
func lines(text string) []string {
	all := []string{}
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			all = append(all, line)
		}
	}
	return all
}

// statesByTone has the states of all kinds of objects. Other states are neutral.
var statesByTone = map[view.Tone][]string{
	view.Bad: strings.Fields("compromised expired failed overdue live denied unauthenticated unreachable revoked disabled " +
		"missing deny drifted conflict rejected removed remove leaked broken rotation-failed stopped unhealthy restoring"),
	view.Warn: strings.Fields("expiring due unproven rotation-postponed no-rotator weakened exception-requested open unmanaged outdated pending running " +
		"residual incomplete manual waiting sealed changed stale unread updating held not-responding"),
	view.Good: strings.Fields("ok done serving valid current passed added approved applied signed-off keep complete"),
}

func toneOf(state string) view.Tone {
	for tone, states := range statesByTone {
		if slices.Contains(states, state) {
			return tone
		}
	}
	return view.Neutral
}

var spaced = strings.NewReplacer("-", " ", "_", " ")

func labelOf(identifier string) string { return capitalize(spaced.Replace(identifier)) }

func badge(state string) view.Span { return view.Badge(toneOf(state), labelOf(state)) }

// each makes a cell with a span for each word.
func each(words []string, show func(string) view.Span) (all view.Cell) {
	for _, word := range words {
		all = append(all, show(word))
	}
	return all
}

func warnings(texts []string) (all []view.Block) {
	for _, text := range texts {
		all = append(all, view.Notice{Tone: view.Warn, Text: capitalize(text)})
	}
	return all
}

// tile has the tone only if it counts something.
func tile[N integer](label string, n N, tone view.Tone, note, href string) view.Tile {
	if n == 0 {
		tone = ""
	}
	return view.Tile{Label: label, Value: number(n), Tone: tone, Note: note, Href: href}
}

// weekly sums counts for each day from a start.
func weekly(label string, start time.Time, days []uint32) view.Bars {
	chart := view.Bars{Label: label}
	for week := range slices.Chunk(days, 7) {
		bar := view.Bar{Label: start.AddDate(0, 0, 7*len(chart.Bars)).Format("Jan 2")}
		for _, n := range week {
			bar.Count += int(n)
		}
		chart.Bars = append(chart.Bars, bar)
	}
	return chart
}
