//go:build linux

package adopt

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/rotator/account"
)

// part is literal text, or the place of a value.
type part struct {
	Text   []byte   `json:",omitempty"`
	Secret location `json:",omitzero"`
	Field  string   `json:",omitempty"`
	// Key is the name of the value in the file.
	Key string `json:",omitempty"`
	// Address is set for a database password.
	Address account.Address `json:",omitzero"`
	// Quoting is empty if the value is the whole file.
	Quoting string `json:",omitempty"`
}

func (p part) isValue() bool { return p.Field != "" }

func (p part) encode(value string) (string, error) {
	if p.Quoting == "" {
		return value, nil
	}
	return codec.Encode(p.Quoting, value)
}

// template writes all original text as string constants, so that none of it is evaluated.
func (f *file) template() []byte {
	var b bytes.Buffer
	for _, p := range f.Parts {
		for line := range bytes.Lines(p.Text) {
			fmt.Fprintf(&b, "{{ %q -}}\n", line)
		}
		if !p.isValue() {
			continue
		}
		function := ""
		if p.Quoting != "" {
			function = fmt.Sprintf("encode %q ", p.Quoting)
		} else if p.Field == binaryField {
			function = "base64Decode "
		}
		value := fmt.Sprintf("{{ %s.Data.data.%s }}", function, p.Field)
		// With reread, the agent reads a static role again before it confirms
		// that version.
		if p.Field == passwordField {
			value = fmt.Sprintf("{{ if .Data.data.%s }}{{ with secret (print .Data.data.%[1]s \"?reread=\" .Data.metadata.version) }}{{ %s.Data.password }}{{ end }}{{ else }}%s{{ end }}", roleField, function, value)
		}
		fmt.Fprintf(&b, "{{ with secret %q }}%s{{ end -}}\n", p.Secret.dataPath(), value)
	}
	return b.Bytes()
}

// render returns what the agent must write, and where the values are in it.
func (f *file) render(secrets map[location]*secret) (data []byte, places []codec.Field, err error) {
	for _, p := range f.Parts {
		if data = append(data, p.Text...); !p.isValue() {
			continue
		}
		value := secrets[p.Secret].value
		text, err := p.encode(value)
		if err != nil {
			return nil, nil, fmt.Errorf("%q cannot hold the value of %s: %w", f.Path, p.Secret, err)
		}
		places = append(places, codec.Field{Start: len(data), End: len(data) + len(text), Value: value, Quoting: p.Quoting})
		data = append(data, text...)
	}
	return data, places, nil
}

// keyOf names a field without revealing its value.
func keyOf(f codec.Field) string {
	if f.Name == "" || strings.Contains(f.Name, f.Value) {
		return fmt.Sprintf("line %d", f.Line)
	}
	return f.Name
}
