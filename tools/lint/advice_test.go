package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	// suggestedCommand matches a command in quotes, or one that begins a line or follows a colon.
	suggestedCommand = regexp.MustCompile("'conclave [a-z\x00][^'\\n]*'|`conclave [^`\\n]*`|\"conclave [^\"\\n]*\"|(?m)(?:^ *|: +)conclave [a-z]+ .*$")
	formatVerb       = regexp.MustCompile(`%[-+#.\d]*(?:\[(\d+)\])?([a-zA-Z%])`)
)

// template is a string with a NUL in place of each of its variable parts.
type template struct {
	text  string
	parts []ast.Expr
}

func concatenated(e ast.Expr) template {
	if sum, ok := e.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		x, y := concatenated(sum.X), concatenated(sum.Y)
		return template{x.text + y.text, append(x.parts, y.parts...)}
	}
	if literal, ok := e.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		text, _ := strconv.Unquote(literal.Value)
		return template{text: strings.ReplaceAll(text, "\x00", "")}
	}
	return template{"\x00", []ast.Expr{e}}
}

// formatted applies the arguments that follow a format. Numbers are no variable parts.
func formatted(format template, args []ast.Expr) (t template) {
	next, own := 0, format.parts
	t.text = regexp.MustCompile("\x00|"+formatVerb.String()).ReplaceAllStringFunc(format.text, func(verb string) string {
		m := formatVerb.FindStringSubmatch(verb)
		if m == nil {
			t.parts, own = append(t.parts, own[0]), own[1:]
			return verb
		}
		if n, err := strconv.Atoi(m[1]); err == nil {
			next = n - 1
		}
		if m[2] != "%" {
			next++
		}
		if !strings.Contains("svq", m[2]) || next > len(args) {
			return "0"
		}
		t.parts = append(t.parts, args[next-1])
		return "\x00"
	})
	return t
}

// inCommands returns the variable parts of the commands in a template.
func (t template) inCommands() (parts []ast.Expr) {
	for _, at := range suggestedCommand.FindAllStringIndex(t.text, -1) {
		parts = append(parts, t.parts[strings.Count(t.text[:at[0]], "\x00"):strings.Count(t.text[:at[1]], "\x00")]...)
	}
	return parts
}

// unquotedNames returns the variable parts of suggested commands that bypass the package advice.
func unquotedNames(file *ast.File) (all []ast.Expr) {
	done := map[ast.Expr]bool{}
	ast.Inspect(file, func(n ast.Node) bool {
		var parts []ast.Expr
		switch x := n.(type) {
		case *ast.CallExpr:
			for i, arg := range x.Args {
				t := concatenated(arg)
				if strings.HasSuffix(types.ExprString(x.Fun), "CommandLine") && i == 1 {
					parts = t.parts
				} else if strings.Contains(t.text, "conclave ") && strings.Contains(t.text, "%") {
					parts = append(parts, formatted(t, x.Args[i+1:]).inCommands()...)
				}
			}
		case *ast.BinaryExpr:
			if !done[x] {
				parts = concatenated(x).inCommands()
			}
			done[x.X] = true // a part of this sum
		}
		for _, part := range parts {
			if !strings.HasPrefix(types.ExprString(part), "advice.") && !slices.Contains(all, part) {
				all = append(all, part)
			}
		}
		return true
	})
	return all
}

// notNames has the variable parts that must not be quoted, by the end of their file's path.
var notNames = map[string][]string{
	// These are labels of keys and signatures, which only look like commands.
	"crypto/keyring/keyring.go":            {"use"},
	"core/operate/member/address_proof.go": {"server", "p.Address"},
	"core/operate/namespace/seal.go":       {"scope"},
	"core/operate/snapshot/sealed.go":      {"id"},
	"core/operate/unseal/handover.go":      {"u.cluster()", "id", "server"},
	"seal/wrapper.go":                      {"b.Cluster", "b.Node", "b.Seal"},
	"cmd/conclave/version.go":              {"version.String()"},
	// These are prose.
	"operator/upgrade_programs.go": {"secret.path", "placesOf(processes)"},
	// These are words of the command itself, or arguments that are already quoted.
	"access/invite.go":                {"revoke"},
	"breakglass/breakglass_text.go":   {"command"},
	"engines/mount.go":                {"field", "required(m.RequiredMetadata)"},
	"engines/rotation.go":             {"name"},
	"env/leaked.go":                   {`strings.TrimPrefix(p.Command, "conclave ")`},
	"env/schedule.go":                 {`strings.TrimPrefix(x.suggest().Command("env %s %s", verb, x.name), "conclave ")`},
	"findings/text.go":                {"text"},
	"internal/govern/review.go":       {"decision"},
	"kv/kv_copy.go":                   {"name"},
	"kv/kv_delete.go":                 {"use"},
	"operator/ceremonies.go":          {"group.Name()", "name"},
	"operator/operator_rekey.go":      {"command"},
	"operator/operator_restart.go":    {"acceptSteps"},
	"pki/setup.go":                    {"flags", "role"},
	"scan/adopt.go":                   {"deliver"},
	"team/text.go":                    {`strings.TrimPrefix(command, "conclave ")`},
	"transit/keys.go":                 {"verb"},
	"core/mount/router.go":            {"verb"},
	"engine/pki/unlisted.go":          {"request"},
	"govern/checklist/secrets.go":     {"flags"},
	"govern/checklist/suggestions.go": {"s.Fix"},
}

// A name with a space or a $ changes what a pasted command does.
func TestSuggestedCommandsQuoteTheirNames(t *testing.T) {
	t.Parallel()
	const planted = `package p
		var _ = []any{f("run 'conclave kv get %[2]s' for %[1]s", a, b), "see: conclave kv get " + c, f("'conclave kv get %s --version %d'", advice.Quote(d), e)}`
	file, err := parser.ParseFile(token.NewFileSet(), "", planted, 0)
	if found := unquotedNames(file); err != nil || len(found) != 2 || types.ExprString(found[0])+types.ExprString(found[1]) != "bc" {
		t.Fatalf("the check finds %v: %v", found, err)
	}
	isSkipped := regexp.MustCompile(`_test\.go$|^(e2e|tools|examples|internal/advice|internal/testsupport)/`)
	repository(t).files(func(path string, file *ast.File, set *token.FileSet) {
		if isSkipped.MatchString(path) {
			return
		}
		var allowed []string
		for end, parts := range notNames {
			if strings.HasSuffix(path, end) {
				allowed = append(allowed, parts...)
			}
		}
		for _, part := range unquotedNames(file) {
			if text := types.ExprString(part); !slices.Contains(allowed, text) {
				t.Errorf("%s:%d: a suggested command has %s; use advice.Command or advice.Quote", path, set.Position(part.Pos()).Line, text)
			}
		}
	})
}
