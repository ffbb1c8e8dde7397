//go:build linux

package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// suggested is a command line in the source. An argument that is not constant is the word X.
type suggested struct {
	at, line string
	// inHelp says that it describes a command, and suggests nothing for a particular service.
	inHelp bool
}

var (
	formatVerb     = regexp.MustCompile(`%[-+#.\d\[\]]*[a-z]`)
	quotedCommand  = regexp.MustCompile("'(conclave (?: '[^'\\n]*'|[^'\\n])*)'|`(conclave [^`\\n]*)`|\"(conclave [^\"\\n]*)\"|(?m)(?:^|: +)(conclave [a-z].*)$")
	optionalFlag   = regexp.MustCompile(`\{[^}?]*\?(--[a-z-]+)(=?)\}`)
	formField      = regexp.MustCompile(`\{[^}]*\}`)
	shellWord      = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\S)+`)
	endOfArguments = regexp.MustCompile(` (--|[|<>#]|&&|2>\S*)( .*)?$`)
)

var topLevel = sync.OnceValue(func() map[string]bool {
	names := map[string]bool{}
	for _, c := range rootCommand().Commands() {
		names[c.Name()] = true
	}
	return names
})

// textOf joins the constant parts of a concatenation.
func textOf(e ast.Expr) string {
	switch x := e.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(x.Value); err == nil {
			return text
		}
	case *ast.BinaryExpr:
		if x.Op == token.ADD {
			return textOf(x.X) + textOf(x.Y)
		}
	}
	return "X"
}

// builtCommand returns the line that a call of a builder returns, or "".
func builtCommand(call *ast.CallExpr) string {
	f, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || len(call.Args) == 0 {
		return ""
	}
	argument := func(i int) string {
		format := optionalFlag.ReplaceAllString(formatVerb.ReplaceAllString(textOf(call.Args[i]), "X"), " $1$2")
		return strings.ReplaceAll(formField.ReplaceAllString(format, "X"), "= ", "=X ")
	}
	switch receiver, scope := fmt.Sprint(f.X), advice.For("X/X", "X", ""); {
	case f.Sel.Name == "CommandLine" && len(call.Args) == 2:
		return "conclave " + argument(1)
	case f.Sel.Name == "envCommand":
		return scope.Command("env " + argument(1))
	case slices.Contains([]string{"advice.Command", "r.command"}, receiver+"."+f.Sel.Name):
		return "conclave " + argument(0)
	case f.Sel.Name == "Command" && (strings.HasPrefix(argument(0), "env ") || strings.HasPrefix(argument(0), "app ")):
		return scope.Command(argument(0))
	}
	return ""
}

func suggestionsIn(files *token.FileSet, root ast.Node, inHelp bool) (all []suggested) {
	ast.Inspect(root, func(n ast.Node) bool {
		switch x := n.(type) {
		case *ast.KeyValueExpr:
			if key := fmt.Sprint(x.Key); key == "Long" || key == "Example" {
				all = append(all, suggestionsIn(files, x.Value, true)...)
				return false
			}
		case *ast.AssignStmt:
			if field, ok := x.Lhs[0].(*ast.SelectorExpr); ok && field.Sel.Name == "Long" {
				all = append(all, suggestionsIn(files, x.Rhs[0], true)...)
				return false
			}
		case *ast.ValueSpec: // the words that people try, and the tests of hints parse their replacements
			return !slices.Contains([]string{"CommandHints", "otherFlags", "unattended", "AnySchedule"}, x.Names[0].Name)
		case *ast.CallExpr:
			if line := builtCommand(x); line != "" {
				all = append(all, suggested{files.Position(x.Pos()).String(), line, inHelp})
			}
		case *ast.BinaryExpr, *ast.BasicLit:
			if sum, ok := x.(*ast.BinaryExpr); ok && sum.Op != token.ADD {
				return true
			}
			text := formatVerb.ReplaceAllString(textOf(x.(ast.Expr)), "X")
			for _, m := range quotedCommand.FindAllStringSubmatch(text, -1) {
				if isLabel := m[4] != "" && !topLevel()[strings.Fields(m[4])[1]]; isLabel { // such as a label of a key derivation
					continue
				}
				isPolicyHeader := strings.HasPrefix(text, "# Written by") // its digest is stored
				all = append(all, suggested{files.Position(x.Pos()).String(), strings.Join(m[1:], ""), inHelp || isPolicyHeader})
			}
			ast.Inspect(x, func(inner ast.Node) bool {
				call, isCall := inner.(*ast.CallExpr)
				if isCall {
					all = append(all, suggestionsIn(files, call, inHelp)...)
				}
				return !isCall
			})
			return false
		}
		return true
	})
	return all
}

// problemOf parses a command line. Constant text can omit arguments, which the help then names.
func problemOf(root *cobra.Command, s suggested) string {
	line := endOfArguments.ReplaceAllString(strings.Join(strings.Fields(s.line), " "), "")
	c, words := root, shellWord.FindAllString(line, -1)[1:]
	for len(words) > 0 && c.HasSubCommands() {
		next := lookup(c, words[0])
		if strings.Contains(words[0], "X") {
			return "" // the program chooses the command
		}
		if next == nil || next == c {
			looksLikeCommand := !strings.HasPrefix(words[0], "-") && words[0] != "help" && words[0] != strings.ToUpper(words[0])
			if c.Use == c.Name() && looksLikeCommand {
				return "has the unknown command " + words[0]
			}
			break
		}
		if isOmitted := next.Name() != words[0] || cli.Hidden[cli.Path(next)] != ""; isOmitted && !s.inHelp {
			return "has a spelling that the help omits: " + words[0]
		}
		c, words = next, words[1:]
	}
	flags, arguments := map[string]bool{}, 0
	for i := 0; i < len(words); i++ {
		written, _, hasValue := strings.Cut(words[i], "=")
		if !strings.HasPrefix(written, "-") || written == "-" {
			arguments++
			continue
		}
		name := strings.TrimLeft(written, "-")
		f := c.Flag(name)
		if len(name) == 1 {
			f = cmp.Or(c.Flags().ShorthandLookup(name), root.PersistentFlags().ShorthandLookup(name))
		}
		switch {
		case name == "help" || strings.Contains(name, "X"):
			return ""
		case f == nil || f.Hidden:
			return "has the unknown or hidden flag " + written
		case f.NoOptDefVal == "" && !hasValue:
			i++
		}
		flags[f.Name] = true
	}
	if s.inHelp {
		return ""
	}
	return problemOfScope(c, flags, arguments)
}

// problemOfScope requires that no directory or default selects what a command works on.
func problemOfScope(c *cobra.Command, flags map[string]bool, arguments int) string {
	path := cli.Path(c)
	namesEnvironment := flags["env"] || path == "env diff"
	switch {
	case c.HasSubCommands(), slices.Contains([]string{"env init", "env services", "env find", "app list"}, path):
	case strings.HasPrefix(path, "env ") && (!flags["service"] || !namesEnvironment):
		return "names no service and environment; use advice.Scope, or suggest --help"
	case strings.HasPrefix(path, "app ") && (arguments == 0 || !flags["env"]):
		return "names no service and environment; use advice.Scope, or suggest --help"
	case strings.HasPrefix(path, "env ") || strings.HasPrefix(path, "app "):
		if err := c.ValidateArgs(slices.Repeat([]string{"X"}, arguments)); err != nil {
			return err.Error()
		}
	}
	return ""
}

func TestEverySuggestedCommandParses(t *testing.T) {
	t.Parallel()
	root, files, count := rootCommand(), token.NewFileSet(), 0
	for line, want := range map[string]string{
		"conclave env unset A": "no service", "conclave env unset A --service X/X": "no service", "conclave env unset --service X/X --env X": "NAME",
		"conclave app remove X --env X": "spelling", "conclave kv get --nothing": "flag", "conclave kv nothing": "unknown command",
	} {
		if got := problemOf(root, suggested{line: line}); !strings.Contains(got, want) {
			t.Errorf("the check says %q of %s, want %q", got, line, want)
		}
	}
	err := filepath.WalkDir("../..", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && slices.Contains([]string{"e2e", "tools", "bin", "node_modules", "testsupport", "testdata", ".git"}, d.Name()) {
			return fs.SkipDir
		}
		isSource := strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") && !strings.HasSuffix(name, ".pb.go")
		if err != nil || !isSource {
			return err
		}
		file, err := parser.ParseFile(files, name, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, s := range suggestionsIn(files, file, false) {
			count++
			if problem := problemOf(root, s); problem != "" {
				t.Errorf("%s: %q %s", s.at, s.line, problem)
			}
		}
		return nil
	})
	if err != nil || count < 1000 {
		t.Errorf("found only %d commands: %v", count, err)
	}
}
