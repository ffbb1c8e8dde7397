package dotenv

import (
	"fmt"
	"runtime"
	"strings"

	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

func (m Mapping) source() string {
	if m.Field == "" {
		return m.Path
	}
	return m.Path + "#" + m.Field
}

var notInName = lazyregexp.New(`[^A-Z0-9_]`)

// check validates a name that was derived from a field.
func (m Mapping) check() error {
	switch {
	case !IsName(m.Name):
		return fmt.Errorf("%s is not a valid variable name: add %s", m.source(), m.flag(suggest(m.Field)))
	case Steers(m.Name), runtime.GOOS == "windows" && Steers(strings.ToUpper(m.Name)):
		return fmt.Errorf("%s would set %s, which changes how the command runs: add %s to allow that, or %s to rename it",
			m.source(), m.Name, m.flag(m.Name), m.flag(m.longerName()))
	}
	return nil
}

func (m Mapping) collision(other Mapping) error {
	advice := m.flag(m.longerName())
	if other.Path == m.Path && strings.EqualFold(other.Field, m.Field) && runtime.GOOS != "windows" {
		advice = "--keep-case or " + advice
	}
	return fmt.Errorf("%s and %s would both set %s: add %s", other.source(), m.source(), m.Name, advice)
}

func (m Mapping) flag(name string) string { return MapFlag(runtime.GOOS, name, m.source()) }

// MapFlag returns the flag that gives a source a name, quoted for the shells of a system.
func MapFlag(system, name, source string) string {
	if system != "windows" {
		return "--map " + advice.Quote(name+"="+source)
	}
	if strings.ContainsAny(source, "\"“”„$%`\\") { // cmd.exe and PowerShell escape these differently
		source = "PATH#FIELD"
	}
	return `--map "` + name + "=" + source + `"`
}

func (m Mapping) longerName() string { return suggest(lastPart(m.Path) + "_" + m.Field) }

func lastPart(path string) string { return path[strings.LastIndex(path, "/")+1:] }

// suggest makes a name that a shell takes.
func suggest(text string) string {
	name := notInName.ReplaceAllString(strings.ToUpper(text), "_")
	if !IsName(name) {
		name = "_" + name
	}
	return name
}
