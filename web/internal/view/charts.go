package view

import (
	"fmt"
)

// Progress is a bar that fills.
type Progress struct {
	Label     string
	Done, All int
}

// Bars is a bar chart. Its horizontal positions are percentages, so its text keeps its size.
type Bars struct {
	Label string
	Bars  []Bar
}

// Bar is a labeled count.
type Bar struct {
	Label string
	Count int
}

// Shape is the geometry of a bar.
type Shape struct {
	Bar
	X, Width, Middle  string
	Y, Height, CountY int
	Tick              bool
}

// Shapes lays the bars out.
func (b Bars) Shapes() (all []Shape) {
	const baseline, tallest = 104, 84
	most, step := 1, 100/float64(len(b.Bars))
	for _, bar := range b.Bars {
		most = max(most, bar.Count)
	}
	percent := func(steps float64) string { return fmt.Sprintf("%.2f%%", steps*step) }
	for i, bar := range b.Bars {
		height := max(bar.Count*tallest/most, 2)
		all = append(all, Shape{
			Bar: bar, X: percent(float64(i) + .16), Width: percent(.68), Middle: percent(float64(i) + .5),
			Y: baseline - height, Height: height, CountY: baseline - height - 6, Tick: i%3 == 0,
		})
	}
	return all
}

// Calendar is whole weeks that start on Monday.
type Calendar []Day

// Day is a day of a Calendar. It is a link if it has a count.
type Day struct {
	Date, Href  string
	Count       int
	Past, Today bool
}

// Map shows nodes by their location.
type Map []Site

// Site is a datacenter or zone.
type Site struct {
	Name    string
	Outcome Span
	Nodes   []Node
}

// Node is a node on a Map.
type Node struct {
	Name, State string
	Tone        Tone
	Leader      bool
}

// Picture is a PNG image in base64, such as a QR code.
type Picture struct{ Label, PNG string }

func (Progress) template() string { return "progress" }
func (Bars) template() string     { return "bars" }
func (Calendar) template() string { return "calendar" }
func (Map) template() string      { return "map" }
func (Picture) template() string  { return "picture" }
