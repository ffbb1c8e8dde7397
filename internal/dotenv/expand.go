package dotenv

import (
	"errors"
	"fmt"
	"strings"
)

// Expansion says what happens to references in the values of a JSON or YAML file.
type Expansion struct {
	// Expands selects the variables whose references are replaced.
	Expands func(name string) bool
	// Compose makes $$ one dollar sign in every value.
	Compose bool
}

// Apply changes the values in place, and returns the variables in which a reference stays text.
//
// These formats have no quotes that protect a password such as a$b. So an undefined $NAME inside a
// value stays text, and only ${NAME} or a value that is all reference must be defined.
func (e Expansion) Apply(all []Variable) (unexpanded []string, err error) {
	p := &parser{defined: map[string]string{}}
	for i, v := range all {
		p.expand = e.Expands(v.Name)
		value, staysText, err := e.value(p, v.Value)
		switch {
		case errors.Is(err, errUndefined):
			return nil, fmt.Errorf("%.80q refers to a variable that no earlier line defines; define it above, or import the file without expanding it", v.Name)
		case errors.Is(err, errOperator):
			return nil, fmt.Errorf("%.80q has a form such as ${NAME:-default}, but only $NAME and ${NAME} can be expanded; write out the value", v.Name)
		case err != nil:
			return nil, err
		case staysText:
			unexpanded = append(unexpanded, v.Name)
		}
		all[i].Value, p.defined[v.Name] = value, value
	}
	return unexpanded, nil
}

func (e Expansion) value(p *parser, written string) (value string, staysText bool, err error) {
	var b strings.Builder
	for text := written; ; {
		i := strings.IndexByte(text, '$')
		if i < 0 {
			return b.String() + text, staysText, nil
		}
		b.WriteString(text[:i])
		text = text[i:]
		found, isDoubled, hasBrace := reference.FindString(text), strings.HasPrefix(text, "$$"), strings.HasPrefix(text, "${")
		_, isDefined := p.defined[strings.TrimPrefix(found, "$")]
		mustResolve := hasBrace || found == written || found != "" && isDefined
		part, length := "$", 1
		switch {
		case isDoubled && e.Compose:
			length = 2
		case isDoubled:
			part, length, staysText = "$$", 2, true
		case mustResolve && p.expand:
			if part, length, err = p.resolve(text); err != nil {
				return "", false, err
			}
		case hasBrace || found != "":
			staysText = true
		}
		b.WriteString(part)
		text = text[length:]
	}
}
