package injector

import (
	"fmt"
	"strings"
	"unicode"
)

// agentConfig returns the configuration of the agent in HCL. The connection is in its environment.
func (r *request) agentConfig(directory string) string {
	var b strings.Builder
	set := func(indent, name, value string) {
		if value != "" {
			fmt.Fprintf(&b, "%s%s = %s\n", indent, name, quote(value))
		}
	}
	set("", "directory", directory)
	fmt.Fprintf(&b, "shared_directory = true\nprogram_rereads = %t\n", r.rereads)
	if r.removeOnDenial {
		set("", "on_denial", "remove")
	}
	if r.signal != "" {
		fmt.Fprintf(&b, "on_change {\n  signal = %s\n  pid_file = %s\n}\n", quote(r.signal), quote(r.pidFile))
	}
	for i, f := range r.files {
		switch t := f.Template; {
		case t != nil:
			fmt.Fprintf(&b, "template %s {\n", quote(f.Name))
			if f.source != "" {
				set("  ", "source", templateFile(i))
			} else {
				set("  ", "contents", t.Text)
			}
			set("  ", "left_delimiter", t.LeftDelimiter)
			set("  ", "right_delimiter", t.RightDelimiter)
			if t.ErrorOnMissingKey != nil {
				fmt.Fprintf(&b, "  error_on_missing_key = %t\n", *t.ErrorOnMissingKey)
			}
		case f.Fields:
			fmt.Fprintf(&b, "fields %s {\n", quote(f.Name))
		default:
			fmt.Fprintf(&b, "file %s {\n", quote(f.Name))
		}
		set("  ", "path", f.Path)
		set("  ", "field", f.Field)
		set("  ", "mode", fmt.Sprintf("%04o", uint32(f.Mode)))
		if f.command != "" {
			fmt.Fprintf(&b, "  on_change { command = [\"sh\", \"-c\", %s] }\n", quote(f.command))
		}
		b.WriteString("}\n")
	}
	return b.String()
}

// templateFile names the template of a file, relative to the configuration.
func templateFile(i int) string { return fmt.Sprintf("template-%d", i) }

// quote returns an HCL string. It writes $ and % as escapes, so that they start no interpolation.
func quote(text string) string {
	var b strings.Builder
	for _, r := range text {
		switch {
		case r == '"' || r == '\\':
			b.WriteString(`\` + string(r))
		case r == '\n':
			b.WriteString(`\n`)
		case r == '$' || r == '%' || unicode.IsControl(r):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteRune(r)
		}
	}
	return `"` + b.String() + `"`
}
