package dotenv

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var bareName = lazyregexp.New(`^[ \t]*(?:export[ \t]+)?([A-Za-z_]\w*)(?:[ \t]+#.*|[ \t]*)(?:\n|$)`)

// NamesIn returns the names in a file whose values are only examples. A line can also be just a
// name. It rejects a line whose names are not certain.
func NamesIn(text string) (names []string, err error) {
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text)
	p := parser{examples: true}
	for rest := text; rest != ""; {
		if skip := blank.FindString(rest); skip != "" {
			rest = rest[len(skip):]
			continue
		}
		if m := bareName.FindStringSubmatch(rest); m != nil {
			names, rest = append(names, m[1]), rest[len(m[0]):]
			continue
		}
		variables, after, err := p.line(rest)
		if err != nil && !errors.Is(err, errTrailing) {
			return nil, Explained(text, fmt.Errorf("line %d: %w", 1+strings.Count(text[:len(text)-len(rest)], "\n"), err))
		}
		for _, v := range variables {
			names = append(names, v.Name)
		}
		rest = after
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
